//! The authentication settings of an Ingress, and of all Ingresses of a class.

use super::{BackendRef, IngressOptions, ObjectReference};
use crate::snapshot::ExternalAuth;
use crate::template::Template;

/// How the access checks of an Ingress combine, and where they apply.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessOptions {
    /// `satisfy: any`.
    pub satisfy_any: bool,
    /// `enable-global-auth: "false"`.
    pub skips_global_auth: bool,
    /// The beginnings of declared paths that need no authentication. `None` is the path of ACME challenges.
    pub exempt: Option<Vec<String>>,
    /// The variables that `auth_request_set` sets in `configuration-snippet`.
    pub variables: Vec<(String, Template)>,
    /// `proxy-body-size` is invalid. Unless the class has a limit, that of nginx applies.
    pub has_invalid_body_size: bool,
}

/// External authorization settings (`auth-url`). With neither `service` nor `host`, the URL's path is routed on the
/// request's own host. With both, the name has two labels and could be either.
#[derive(Clone, Debug, PartialEq)]
pub struct ExternalAuthOptions {
    /// The Service that `auth-url` names.
    pub service: Option<BackendRef>,
    /// The host that `auth-url` names.
    pub host: Option<AuthHost>,
    /// `auth-proxy-set-headers`: a ConfigMap.
    pub header_map: Option<ObjectReference>,
    /// The custom variables that the headers in that ConfigMap may use.
    pub known_variables: Vec<String>,
    /// The settings are an operator's, for a whole class, so their Service needs no ReferenceGrant.
    pub is_global: bool,
    /// The other settings. The filter's target is not resolved yet.
    pub filter: ExternalAuth,
}

/// A host in `auth-url`.
#[derive(Clone, Debug, PartialEq)]
pub struct AuthHost {
    /// A DNS name in lower case and without a trailing dot, or an IP address.
    pub name: String,
    /// The port.
    pub port: u16,
}

/// Basic authentication settings.
#[derive(Clone, Debug, PartialEq)]
pub struct BasicAuthOptions {
    /// `auth-secret`.
    pub secret: ObjectReference,
    /// `auth-secret-type: auth-map`: the Secret has one key for each user.
    pub is_map: bool,
    /// `auth-realm`.
    pub realm: String,
}

/// The `global-auth-*` and `no-auth-locations` keys of a controller's ConfigMap.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GlobalAuth {
    /// The external authorization of Ingresses that have none of their own.
    pub auth: Option<Box<ExternalAuthOptions>>,
    /// The keys cannot be enforced, so those Ingresses respond with 500.
    pub broken: bool,
    /// `no-auth-locations`.
    pub exempt: Option<Vec<String>>,
}

impl GlobalAuth {
    /// The Service that `global-auth-url` names.
    pub fn service(&self) -> Option<&BackendRef> {
        self.auth.as_ref()?.service.as_ref()
    }

    /// Applies these settings to an Ingress of the class.
    pub fn apply(&self, options: &mut IngressOptions) {
        options.access.exempt.clone_from(&self.exempt);
        if options.auth.is_none() && !options.access.skips_global_auth {
            options.auth.clone_from(&self.auth);
            options.broken |= self.broken;
        }
    }
}
