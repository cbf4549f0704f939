//! Minimal types for the Gateway API (v1.7) and meshgate's CRDs. The published Gateway API crate lags behind v1.7.
//!
//! The types have only the fields that meshgate reads, and they decode leniently: missing, null and empty values are
//! equivalent, and unknown enum values are retained as `Unsupported`. One malformed object therefore never stops a list
//! or a watch. Validation is left to [`crate::translation`].

pub(crate) mod authorization;
mod backend_tls;
mod class;
mod deferred;
pub(crate) mod egress_policy;
pub(crate) mod experimental;
mod external_auth;
mod gateway;
mod grant;
mod grpc;
pub(crate) mod lenient;
mod listener_set;
pub(crate) mod parameters;
mod route;
pub(crate) mod route_policy;
#[cfg(test)]
mod schema;
mod session;
mod stream;

pub use backend_tls::{
    BackendTlsPolicy, BackendTlsPolicySpec, BackendTlsValidation, LocalReference, PolicyTargetReference,
    SubjectAltName, SubjectAltNameType,
};
pub use class::{GatewayClass, GatewayClassSpec, ParametersReference};
pub(crate) use deferred::Deferred;
pub use external_auth::{BackendObjectReference, ExternalAuthFilter, ForwardBody, GrpcAuth, HttpAuth};
pub use gateway::{
    AllowedListeners, AllowedRoutes, BackendTls, ClientValidation, FromNamespaces, FrontendTls, Gateway,
    GatewayAddress, GatewaySpec, GatewayTls, Infrastructure, Listener, ListenerFilter, ListenerFilters,
    ListenerNamespaces, ListenerTls, PortTls, PortTlsConfig, RouteGroupKind, RouteNamespaces, SecretReference, TlsMode,
    ValidationMode,
};
pub use grant::{ReferenceGrant, ReferenceGrantFrom, ReferenceGrantSpec, ReferenceGrantTo};
pub use grpc::{GrpcMethodMatch, GrpcRoute, GrpcRouteMatch, GrpcRouteRule, GrpcRouteSpec};
pub use lenient::Present;
pub use listener_set::{ListenerSet, ListenerSetSpec};
pub use route::*;
pub use session::{CookieLifetimeType, SessionCookie, SessionHeader, SessionPersistence, SessionPersistenceType};
pub use stream::{StreamRouteSpec, StreamRule, TcpRoute, TlsRoute, UdpRoute};

#[doc(hidden)]
pub use crate::compat::{authorization::*, parameters::*};

/// The API group of the Gateway API.
pub const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// The longest name of an object.
pub(crate) const MAX_NAME: usize = 253;
/// The longest DNS label, such as a namespace.
pub(crate) const MAX_LABEL: usize = 63;
pub(crate) const MAX_HEADER_NAME: usize = 256;
pub(crate) const MAX_HEADER_VALUE: usize = 4096;
pub(crate) const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

/// Implements [`kube::Resource`] for a type that has a `metadata` field and is named like its `ObjectKind` variant.
macro_rules! resource {
    ($type:ident, $version:literal, $scope:ty) => {
        impl kube::Resource for $type {
            type DynamicType = ();
            type Scope = $scope;

            fn kind((): &()) -> std::borrow::Cow<'_, str> {
                meshgate_core::object::ObjectKind::$type.name().into()
            }

            fn group((): &()) -> std::borrow::Cow<'_, str> {
                meshgate_core::object::ObjectKind::$type.group().into()
            }

            fn version((): &()) -> std::borrow::Cow<'_, str> {
                $version.into()
            }

            fn plural((): &()) -> std::borrow::Cow<'_, str> {
                meshgate_core::object::ObjectKind::$type.plural().into()
            }

            fn meta(&self) -> &k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &self.metadata
            }

            fn meta_mut(&mut self) -> &mut k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta {
                &mut self.metadata
            }
        }
    };
}

/// Declares a string enum that retains unknown values. The first variant is the default.
macro_rules! open_enum {
    ($(#[$doc:meta])* $name:ident { $($variants:tt)* }) => {
        $crate::types::open_enum! { $(#[$doc])* pub enum $name { $($variants)* } }
    };
    ($(#[$doc:meta])* $vis:vis enum $name:ident { $first:ident, $($variant:ident),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        $vis enum $name {
            #[doc = concat!("`", stringify!($first), "`, the default.")]
            #[default]
            $first,
            $(#[doc = concat!("`", stringify!($variant), "`.")] $variant,)*
            /// A value that this version does not know.
            Unsupported(String),
        }

        impl $name {
            /// The values that this version knows.
            $vis const KNOWN: &'static [&'static str] = &[stringify!($first), $(stringify!($variant)),*];

            /// The value as it is written in a manifest.
            $vis fn as_str(&self) -> &str {
                match self {
                    Self::$first => stringify!($first),
                    $(Self::$variant => stringify!($variant),)*
                    Self::Unsupported(other) => other,
                }
            }
        }

        impl From<String> for $name {
            fn from(text: String) -> Self {
                match text.as_str() {
                    "" | stringify!($first) => Self::$first,
                    $(stringify!($variant) => Self::$variant,)*
                    _ => Self::Unsupported(text),
                }
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = <Option<String> as serde::Deserialize>::deserialize(deserializer)?;
                Ok(text.map_or_else(Self::default, Self::from))
            }
        }

        #[cfg(test)]
        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemars::json_schema!({"type": "string", "enum": Self::KNOWN})
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }
    };
}

/// Declares structs that only this crate decodes. A field that is missing or null has its default value.
macro_rules! internal_structs {
    ($($(#[$doc:meta])* struct $name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty,)* })*) => {$(
        $(#[$doc])*
        #[derive(Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {
            $(
                $(#[$attribute])*
                #[serde(deserialize_with = "crate::types::lenient::or_default")]
                pub(crate) $field: $type,
            )*
        }
    )*};
}

/// Declares structs that a CRD is generated from. A field's doc comment is its description. A field or struct may be
/// followed by `=> [constraints]`, which only tests compile.
macro_rules! schema_structs {
    ($($(#[$outer:meta])* struct $name:ident {
        $($(#[$attribute:meta])* $field:ident: $type:ty $(=> [$($of_field:expr),* $(,)?])?,)*
    } $(=> [$($of_struct:expr),* $(,)?])?)*) => {$(
        #[derive(Default, serde::Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(rename_all = "camelCase")]
        $(#[$outer])*
        $($(#[cfg_attr(test, schemars(transform = $of_struct))])*)?
        pub(crate) struct $name {$(
            $(#[$attribute])*
            $($(#[cfg_attr(test, schemars(transform = $of_field))])*)?
            pub(crate) $field: $type,
        )*}
    )*};
}

/// Like `schema_structs`, but every field that is missing or null has its default value.
macro_rules! crd_structs {
    ($(struct $name:ident {
        $($(#[$attribute:meta])* $field:ident: $type:ty $(=> $of_field:tt)?,)*
    } $(=> $of_struct:tt)?)*) => {
        $crate::types::schema_structs! {$(
            #[serde(default)]
            struct $name {$(
                $(#[$attribute])*
                #[serde(deserialize_with = "crate::types::lenient::or_default")]
                $field: $type $(=> $of_field)?,
            )*} $(=> $of_struct)?
        )*}
    };
}

/// Declares structs that retain their unknown fields in `rest`, because one might narrow what the known fields allow.
macro_rules! policy_structs {
    ($(struct $name:ident { $($fields:tt)* } $(=> $constraints:tt)?)*) => {
        $crate::types::schema_structs! {$(
            #[serde(default)]
            struct $name {
                $($fields)*
                #[serde(flatten)]
                #[cfg_attr(test, schemars(skip))]
                rest: std::collections::BTreeMap<String, serde_json::Value>,
            } $(=> $constraints)?
        )*}
    };
}

pub(crate) use {crd_structs, internal_structs, open_enum, policy_structs, resource, schema_structs};

#[cfg(test)]
mod tests {
    use kube::Resource as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn types_have_their_place_in_the_api() {
        let group = "/apis/gateway.networking.k8s.io";
        assert_eq!(HttpRoute::url_path(&(), Some("n")), format!("{group}/v1/namespaces/n/httproutes"));
        assert_eq!(Gateway::url_path(&(), Some("n")), format!("{group}/v1/namespaces/n/gateways"));
        assert_eq!(GatewayClass::url_path(&(), None), format!("{group}/v1/gatewayclasses"));
        assert_eq!(ReferenceGrant::url_path(&(), None), format!("{group}/v1beta1/referencegrants"));
        assert_eq!(HttpRoute::kind(&()), "HTTPRoute");
    }

    #[test]
    fn unknown_values_are_kept() {
        let filter: HttpRouteFilter = serde_json::from_value(json!({"type": "Teleport", "teleport": {}})).unwrap();
        assert_eq!(filter.kind, Some(FilterType::Unsupported("Teleport".to_owned())));
        assert_eq!(serde_json::to_value(&filter).unwrap()["type"], "Teleport");
        let filter: HttpRouteFilter = serde_json::from_value(json!({"type": ""})).unwrap();
        assert_eq!(filter.kind, None);
    }
}
