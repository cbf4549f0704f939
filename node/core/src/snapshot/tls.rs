//! TLS settings for clients and backends.

use super::Key;

/// Upstream TLS settings for the pods behind a Service's port (BackendTLSPolicy).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BackendTls {
    /// The SNI in lower case. If empty, no SNI is sent and certificates are not verified.
    pub hostname: String,
    /// The pod's certificate must contain one of these names; if empty, it must contain `hostname`.
    pub names: Vec<SubjectName>,
    /// The trusted issuers.
    pub authorities: Authorities,
    /// The key of the certificate that IngressClasses present to the pod (`proxy-ssl-secret`).
    pub client_certificate: Option<Key>,
    /// Every Gateway presents `client_certificate`, and never its own certificate, as for an XBackend.
    pub any_gateway: bool,
}

/// The CAs trusted to issue a pod's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Authorities {
    /// The system trust store of the peer.
    System,
    /// Keys of [`TrustBundle`]s. If empty, no CA is trusted and no request is forwarded.
    Bundles(Vec<Key>),
    /// Certificates are not verified (an Ingress's `backend-protocol: HTTPS` with no further settings).
    Anybody,
}

/// A subject alternative name (RFC 5280 4.2.1.6).
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SubjectName {
    /// A DNS name, lower case, perhaps with `*.` before it.
    Dns(String),
    /// A URI, for instance a SPIFFE id.
    Uri(String),
}

/// The TLS versions that a listener accepts; `None` is the peer's default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct TlsVersions {
    /// The oldest.
    pub min: Option<TlsVersion>,
    /// The newest, not older than `min`.
    pub max: Option<TlsVersion>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246).
    V12,
    /// TLS 1.3 (RFC 8446).
    V13,
}

/// How a listener checks client certificates (`spec.tls.frontend`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientValidation {
    /// Keys of the trusted [`TrustBundle`]s. If empty, every client is rejected, whatever the mode.
    pub trust: Vec<Key>,
    /// The handling of clients without a valid certificate.
    pub mode: ClientValidationMode,
}

/// `mode` of a client validation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum ClientValidationMode {
    /// Its handshake fails.
    #[default]
    AllowValidOnly,
    /// It is served anyway.
    AllowInsecureFallback,
}

/// A set of trusted CA certificates.
#[derive(Clone, Debug, PartialEq)]
pub struct TrustBundle {
    /// DER certificates, in declared order; never empty.
    pub certificates: Vec<Vec<u8>>,
    /// DER revocation lists, which apply only to the certificates of clients.
    pub revocations: Vec<Vec<u8>>,
}
