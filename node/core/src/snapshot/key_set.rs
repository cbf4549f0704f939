//! The public keys of a token issuer, and where the leader fetches them.

use super::{Authorities, BackendTarget, ExternalAccess, Key};

/// Where an issuer publishes its keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct KeySource {
    /// The key of the [`KeySet`] resource. Within a namespace, sources whose other fields are equal share it.
    pub key: Key,
    /// The `http` or `https` URL of the key set or, with `discovery`, of the issuer.
    pub url: String,
    /// Whether the other URLs come from the issuer's `/.well-known/openid-configuration`.
    pub discovery: bool,
    /// The Service or XBackend that serves the host and port of `url`, if that is not simply a host outside the cluster.
    pub backend: Option<BackendTarget>,
    /// The CAs that are trusted for `https` URLs.
    pub authorities: Authorities,
    /// The addresses that hosts outside the cluster may have.
    pub access: ExternalAccess,
}

/// What the leader last fetched from a [`KeySource`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    /// A JSON Web Key Set with only the public keys that can verify signatures.
    pub jwks: String,
    /// The provider's endpoints, if the source uses discovery and the provider offers logins.
    pub login: Option<LoginEndpoints>,
}

/// The parts of an OpenID provider's metadata that a login needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginEndpoints {
    /// `authorization_endpoint`.
    pub authorization: String,
    /// `token_endpoint`.
    pub token: String,
    /// `end_session_endpoint`.
    pub end_session: Option<String>,
    /// The provider takes the client's secret in the request body, but not in `Authorization`.
    pub secret_in_body: bool,
}
