//! The settings of the filters that identify a client by a token, a login or an API key.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderName;

use super::{KeySource, SecretValue};

/// Requires a JSON Web Token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Jwt {
    /// The accepted issuers; never empty.
    pub providers: Vec<JwtProvider>,
    /// Where to look for the token, in order; never empty.
    pub from: Vec<CredentialSource>,
    /// Whether a request without a token is admitted. One with an invalid token never is.
    pub optional: bool,
    /// Whether the backend gets the token too.
    pub forward_token: bool,
    /// What the claims must contain, and which of them the backend gets.
    pub claims: ClaimRules,
}

/// An issuer of tokens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JwtProvider {
    /// The `iss` of its tokens.
    pub issuer: String,
    /// A token's `aud` must contain one of these. If empty, `aud` is not checked.
    pub audiences: Vec<String>,
    /// Its public keys.
    pub keys: JwtKeys,
}

/// The public keys of an issuer.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum JwtKeys {
    /// A JSON Web Key Set from the policy itself.
    Inline(String),
    /// The leader fetches them, and publishes them as the resource [`KeySource::key`].
    Remote(KeySource),
}

/// The place of a token or an API key in a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CredentialSource {
    /// A header.
    Header {
        /// Its name.
        name: HeaderName,
        /// What precedes the credential, in any case: `Bearer `. It may be empty.
        prefix: String,
    },
    /// The cookie with this name.
    Cookie(String),
    /// The query parameter with this name.
    Query(String),
}

/// Rules on the claims of a verified token.
///
/// A claim's name is first looked up as it is, and then as a path of names that are separated by dots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClaimRules {
    /// All of these must hold, or the client gets 403.
    pub require: Vec<ClaimRequirement>,
    /// Claims that the backend gets as headers. Clients can never set these headers.
    pub to_headers: Vec<(String, HeaderName)>,
}

/// A claim that must have one of some values.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClaimRequirement {
    /// The claim. Of a list, one item must match, and so must one word of `scope` or `scp`.
    pub claim: String,
    /// The values. Numbers and booleans are compared as text. If empty, the claim only has to exist.
    pub values: Vec<String>,
}

/// Requires a login with OpenID Connect.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Oidc {
    /// The policy, as `namespace/name`. A session is valid only for the policy that created it.
    pub policy: String,
    /// The provider. Its URL is the issuer.
    pub provider: KeySource,
    /// The client's ID at the provider.
    pub client_id: String,
    /// The client's secret; `None` for a public client.
    pub client_secret: Option<SecretValue>,
    /// The scopes to ask for. They include `openid`.
    pub scopes: Vec<String>,
    /// The path to which the provider sends the browser back, on the host of the first request.
    pub callback_path: String,
    /// The path that ends the session.
    pub logout_path: String,
    /// The path, on the same host, to which the browser goes after a logout.
    pub after_logout_path: String,
    /// The `Domain` of the session cookie, if subdomains share the session.
    pub cookie_domain: Option<String>,
    /// The longest life of a session, however often it is refreshed.
    pub session_lifetime: Duration,
    /// Whether the backend gets the access token in `Authorization`.
    pub forward_access_token: bool,
    /// Rules on the ID token's claims.
    pub claims: ClaimRules,
    /// The `jwt` of the same policy. It decides about requests that carry a token, which then need no session.
    pub bearer: Option<Arc<Jwt>>,
}

/// Requires an API key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ApiKeys {
    /// Where to look for the key, in order; never empty. The backend does not get it.
    pub from: Vec<CredentialSource>,
    /// One line for each key: the client's name, a colon, and the key's SHA-256 in lower-case hexadecimal.
    pub digests: SecretValue,
    /// The header in which the backend gets the client's name. Clients can never set it.
    pub client_header: HeaderName,
}
