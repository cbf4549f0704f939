//! Gateway.

use std::collections::BTreeMap;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::{Deserialize, Serialize};

use super::lenient::{Present, or_default, record_presence, required_enum, text};
use super::{ExternalAuthFilter, FilterType, LocalReference, ParametersReference, open_enum, resource};

/// A Gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Gateway {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: GatewaySpec,
}

resource!(Gateway, "v1", NamespaceResourceScope);

/// `spec` of a Gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewaySpec {
    /// The GatewayClass.
    #[serde(deserialize_with = "or_default")]
    pub gateway_class_name: String,
    /// Listeners.
    #[serde(deserialize_with = "or_default")]
    pub listeners: Vec<Listener>,
    /// The scope of routes for which this is a default Gateway (experimental).
    #[serde(deserialize_with = "text")]
    pub default_scope: Option<String>,
    /// Requested addresses.
    #[serde(deserialize_with = "or_default")]
    pub addresses: Vec<GatewayAddress>,
    /// TLS settings for all listeners.
    pub tls: Option<GatewayTls>,
    /// ListenerSets that may attach.
    #[serde(deserialize_with = "or_default")]
    pub allowed_listeners: AllowedListeners,
    /// Settings for the resources that are created for the Gateway.
    #[serde(deserialize_with = "or_default")]
    pub infrastructure: Infrastructure,
}

/// `spec.infrastructure`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Infrastructure {
    /// Implementation-specific parameters.
    pub parameters_ref: Option<ParametersReference>,
    /// Labels.
    #[serde(deserialize_with = "or_default")]
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    #[serde(deserialize_with = "or_default")]
    pub annotations: BTreeMap<String, String>,
}

/// `spec.allowedListeners`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AllowedListeners {
    /// The allowed namespaces.
    #[serde(deserialize_with = "or_default")]
    pub namespaces: ListenerNamespaces,
}

/// Namespaces whose ListenerSets may attach.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerNamespaces {
    /// The selection mode; by default no namespace is allowed.
    #[serde(deserialize_with = "required_enum")]
    pub from: Option<FromNamespaces>,
    /// Their labels, with `from: Selector`.
    pub selector: Option<LabelSelector>,
}

/// A requested address.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayAddress {
    /// `IPAddress`, `Hostname` or another.
    #[serde(rename = "type", deserialize_with = "text")]
    pub kind: Option<String>,
    /// The address.
    #[serde(deserialize_with = "text")]
    pub value: Option<String>,
    /// The scope from which the address should be reachable (experimental).
    #[serde(deserialize_with = "text")]
    pub routability: Option<String>,
}

/// `spec.tls`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct GatewayTls {
    /// Validation of client certificates.
    pub frontend: Option<FrontendTls>,
    /// TLS towards backends.
    pub backend: Option<BackendTls>,
}

/// `spec.tls.backend`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTls {
    /// The client certificate presented to TLS backends.
    pub client_certificate_ref: Option<SecretReference>,
}

/// `spec.tls.frontend`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FrontendTls {
    /// The settings for HTTPS listeners whose port is not in `per_port`.
    #[serde(deserialize_with = "or_default")]
    pub default: PortTlsConfig,
    /// Overrides for individual ports.
    #[serde(deserialize_with = "or_default")]
    pub per_port: Vec<PortTls>,
}

/// TLS of the listeners of one port.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortTls {
    /// Port.
    #[serde(deserialize_with = "or_default")]
    pub port: i64,
    /// TLS.
    #[serde(deserialize_with = "or_default")]
    pub tls: PortTlsConfig,
}

/// TLS towards clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PortTlsConfig {
    /// Client certificate validation; with `None`, no certificate is requested.
    pub validation: Option<ClientValidation>,
}

/// Validation of client certificates.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClientValidation {
    /// The objects that hold the CA certificates.
    #[serde(deserialize_with = "or_default")]
    pub ca_certificate_refs: Vec<SecretReference>,
    /// The handling of clients without a valid certificate.
    pub mode: ValidationMode,
}

open_enum! {
    /// `mode` of a validation.
    ValidationMode { AllowValidOnly, AllowInsecureFallback }
}

/// A listener.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self", default, rename_all = "camelCase")]
pub struct Listener {
    /// Name, unique within the Gateway.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// Host served; `None` is every host.
    #[serde(deserialize_with = "text")]
    pub hostname: Option<String>,
    /// Port.
    #[serde(deserialize_with = "or_default")]
    pub port: i64,
    /// `HTTP`, `HTTPS`, `TLS`, `TCP`, `UDP` or another.
    #[serde(deserialize_with = "or_default")]
    pub protocol: String,
    /// TLS.
    pub tls: Option<ListenerTls>,
    /// Routes that may attach.
    #[serde(deserialize_with = "or_default")]
    pub allowed_routes: AllowedRoutes,
    /// Filters of the listener (experimental).
    #[serde(rename = "filters")]
    pub filter_lists: Option<ListenerFilters>,
    /// Whether `filter_lists` was read.
    #[serde(skip)]
    pub filters: Option<Present>,
}

record_presence!(Listener { filters: filter_lists });

/// `filters` of a listener.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerFilters {
    /// The filters that run before a route is chosen, in order.
    #[serde(deserialize_with = "or_default")]
    pub requests: Vec<ListenerFilter>,
}

/// A filter of a listener.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerFilter {
    /// `ExternalAuth` or `ExtensionRef`; `None` if it is missing.
    #[serde(rename = "type", deserialize_with = "required_enum")]
    pub kind: Option<FilterType>,
    /// For `ExtensionRef`.
    pub extension_ref: Option<LocalReference>,
    /// For `ExternalAuth`.
    pub external_auth: Option<ExternalAuthFilter>,
}

/// `tls` of a listener.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerTls {
    /// The TLS mode; `None` is `Terminate`.
    pub mode: Option<TlsMode>,
    /// Certificates.
    #[serde(deserialize_with = "or_default")]
    pub certificate_refs: Vec<SecretReference>,
    /// Implementation-specific options.
    #[serde(deserialize_with = "or_default")]
    pub options: BTreeMap<String, String>,
}

open_enum! {
    /// Whether a listener terminates TLS or passes it through.
    TlsMode { Terminate, Passthrough }
}

/// A reference to a Secret, or to a ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SecretReference {
    /// API group; empty is core.
    #[serde(deserialize_with = "or_default")]
    pub group: String,
    /// Kind; `None` is `Secret`.
    #[serde(deserialize_with = "text")]
    pub kind: Option<String>,
    /// Name.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// Namespace; `None` is the Gateway's own.
    #[serde(deserialize_with = "text")]
    pub namespace: Option<String>,
}

/// Routes that may attach to a listener.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AllowedRoutes {
    /// The allowed namespaces.
    #[serde(deserialize_with = "or_default")]
    pub namespaces: RouteNamespaces,
    /// The allowed route kinds.
    #[serde(deserialize_with = "or_default")]
    pub kinds: Vec<RouteGroupKind>,
}

/// Namespaces whose routes may attach.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteNamespaces {
    /// The selection mode.
    pub from: FromNamespaces,
    /// Their labels, with `from: Selector`.
    pub selector: Option<LabelSelector>,
}

open_enum! {
    /// `from` of [`RouteNamespaces`].
    FromNamespaces { Same, All, Selector, None }
}

/// A kind of route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RouteGroupKind {
    /// API group; `None` is the Gateway API's.
    pub group: Option<String>,
    /// Kind.
    #[serde(deserialize_with = "or_default")]
    pub kind: String,
}
