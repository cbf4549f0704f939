//! The experimental kinds of the Gateway API that configure backends and tracing, as declared.

use std::collections::BTreeMap;

use super::{BackendRef, BackendTlsPolicy, ObjectReference, PolicyTarget};
use crate::snapshot::{AppProtocol, RetryConstraint, SessionPersistence, Tracing};

/// An XBackend.
#[derive(Clone, Debug, PartialEq)]
pub struct XBackend {
    /// Where its requests go.
    pub destination: XBackendDestination,
    /// `port.number`.
    pub port: u16,
    /// `protocol`; `None` leaves it to the route.
    pub app: Option<AppProtocol>,
    /// `tls.validation`, unless `tls.mode` is `None`. It has no targets.
    pub tls: Option<BackendTlsPolicy>,
    /// `tls.clientCertificateRef`.
    pub client_certificate: Option<ObjectReference>,
    /// `sessionPersistence`.
    pub session: Option<SessionPersistence>,
    /// A setting that is not supported, as its field and the reason. Requests for the backend then get 500.
    pub unsupported: Option<(String, String)>,
}

/// The `type` of an XBackend.
#[derive(Clone, Debug, PartialEq)]
pub enum XBackendDestination {
    /// `externalHostname.hostname`, in lower case.
    Hostname(String),
    /// `endpointSelector.matchLabels`, which selects pods of the same namespace.
    Pods(BTreeMap<String, String>),
}

/// An XBackendTrafficPolicy.
#[derive(Clone, Debug, PartialEq)]
pub struct BackendTrafficPolicy {
    /// `targetRefs`.
    pub targets: Vec<PolicyTarget>,
    /// `retryConstraint`.
    pub retry: Option<RetryConstraint>,
    /// `sessionPersistence`.
    pub session: Option<SessionPersistence>,
}

/// An XTelemetryPolicy.
#[derive(Clone, Debug, PartialEq)]
pub struct TelemetryPolicy {
    /// `targetRefs`.
    pub targets: Vec<PolicyTarget>,
    /// `tracing.provider.backendRef`.
    pub collector: Option<BackendRef>,
    /// The rest of `tracing`. Its `collector` is not set.
    pub tracing: Tracing,
}
