//! Client certificates: the filter that checks them for a rule, and how a Gateway passes them to pods.

use super::Key;

/// Checks the certificate that the client presented in the handshake, and reports the result to the pod in the
/// `ssl-client-*` headers (an Ingress's `auth-tls-*`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientCertificateCheck {
    /// The key of the [`TrustBundle`](super::TrustBundle) with the CAs and their revocation lists.
    pub trust: Key,
    /// The other settings.
    pub rules: ClientCertificateRules,
    /// Requests without TLS need no certificate. This is for HTTP-01 challenges.
    pub allow_plain: bool,
}

/// Which clients a [`ClientCertificateCheck`] admits, and what it tells the others and the pod.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct ClientCertificateRules {
    /// Whether a valid certificate is required.
    pub mode: ClientCertificateMode,
    /// The maximum number of intermediate CAs between the client's certificate and the root.
    pub depth: u32,
    /// A regex that must match within the subject, in the form of RFC 2253. Other clients get 403.
    pub subject: Option<String>,
    /// The URL to which a client without a valid certificate is redirected, in place of 400.
    pub error_page: Option<String>,
    /// The pod also gets the certificate itself.
    pub forward: bool,
}

/// How strictly a client's certificate is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum ClientCertificateMode {
    /// The client must present a valid certificate.
    #[default]
    Required,
    /// The client may present none, but not an invalid one.
    Optional,
    /// Like [`Self::Optional`], and a certificate from an unknown issuer is admitted and reported as failed.
    OptionalAnyIssuer,
}

impl ClientCertificateCheck {
    /// The headers that the filter sets or removes: the result, the subject, the issuer and the certificate.
    pub const HEADERS: [&str; 4] =
        ["ssl-client-verify", "ssl-client-subject-dn", "ssl-client-issuer-dn", "ssl-client-cert"];
}

/// What pods learn about a certificate that a listener verified (RFC 9440).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateForwarding {
    /// Nothing, and the client's own headers are left alone.
    Disabled,
    /// `Client-Cert`.
    Leaf,
    /// `Client-Cert` and `Client-Cert-Chain`.
    Chain,
}
