//! The annotations of an Ingress that change how TLS is handled for its hosts.

use super::ObjectReference;
use crate::snapshot::ClientCertificateRules;

/// The host-wide TLS settings of an Ingress.
#[derive(Clone, Debug, PartialEq, Default)]
pub struct HostTlsOptions {
    /// `auth-tls-secret` and its related annotations.
    pub clients: Option<Box<ClientCertificateOptions>>,
    /// `auth-tls-verify-client: off`: pods are told that the client has no certificate.
    pub clients_off: bool,
    /// `ssl-passthrough`.
    pub passthrough: bool,
}

impl HostTlsOptions {
    /// Whether it asks for client certificates, or turns that off.
    pub(crate) fn concerns_clients(&self) -> bool {
        self.clients.is_some() || self.clients_off
    }
}

/// Client certificate settings (`auth-tls-*`).
#[derive(Clone, Debug, PartialEq)]
pub struct ClientCertificateOptions {
    /// `auth-tls-secret`.
    pub secret: ObjectReference,
    /// The other annotations.
    pub rules: ClientCertificateRules,
}
