//! The parts of a RoutePolicy's restrictions that its released filters have no field for.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

/// Says to which requests a policy's filters apply and how they combine, and completes their settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccessRules {
    /// The requests to which the policy's filters do not apply.
    pub exemptions: Vec<Exemption>,
    /// A request needs only one of these methods.
    pub any_of: Vec<AccessMethod>,
    /// Rules on the claims that this policy or a less specific one has verified.
    pub claims: Vec<ClaimRule>,
    /// Further rules of the JWT filter.
    pub token_claims: Vec<ClaimRule>,
    /// The header in which the backend gets the user's name from basic authentication.
    pub user_header: Option<String>,
    /// Further settings of the login.
    pub login: LoginOptions,
    /// The names of the key sets whose provider has an `https` URL, but a Service that speaks plain HTTP.
    pub plain_providers: Vec<String>,
    /// Whether `externalAuth` has the protocol `IngressNginx`, and so works like an Ingress's `auth-url`.
    pub has_nginx_auth: bool,
}

impl AccessRules {
    /// The rules of a policy that sets none.
    pub(crate) fn none() -> &'static AccessRules {
        static NONE: LazyLock<AccessRules> = LazyLock::new(AccessRules::default);
        &NONE
    }

    /// Whether a peer that ignored these rules would admit more requests, or pass on a forged header.
    pub fn are_binding(&self) -> bool {
        !(self.claims.is_empty() && self.token_claims.is_empty() && self.login.claims.is_empty())
            || self.user_header.is_some()
            || self.login.id_token_header.is_some()
    }

    /// The lower-case names of the headers that these rules fill, and that a client must therefore not set.
    pub(crate) fn identity_headers(&self) -> impl Iterator<Item = &str> {
        // It may carry the client's token for another filter, and a session overwrites it.
        let id_token = self.login.id_token_header.as_deref().filter(|name| *name != "authorization");
        self.user_header.as_deref().into_iter().chain(id_token)
    }
}

/// Selects requests by host, method and path. An empty list selects all, but one of the lists must have an entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Exemption {
    /// Hostnames, which may start with `*.`.
    pub hosts: Vec<String>,
    /// HTTP methods.
    pub methods: Vec<String>,
    /// Normalized paths.
    pub exact_paths: Vec<String>,
    /// Normalized prefixes of whole segments. They are alternatives to `exact_paths`.
    pub path_prefixes: Vec<String>,
}

/// A way in which a policy can admit a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum AccessMethod {
    /// `addresses.allow`.
    Addresses,
    /// `basicAuth`.
    Password,
    /// `apiKeys`.
    ApiKey,
    /// `jwt`.
    Token,
    /// `oidc`.
    Login,
    /// `externalAuth`.
    ExternalAuth,
}

impl AccessMethod {
    /// Each method with its field in a RoutePolicy.
    pub const FIELDS: &[(&str, AccessMethod)] = &[
        ("addresses", AccessMethod::Addresses),
        ("basicAuth", AccessMethod::Password),
        ("apiKeys", AccessMethod::ApiKey),
        ("jwt", AccessMethod::Token),
        ("oidc", AccessMethod::Login),
        ("externalAuth", AccessMethod::ExternalAuth),
    ];

    /// Its field in a RoutePolicy.
    pub fn field(self) -> &'static str {
        Self::FIELDS.iter().find(|(_, method)| *method == self).map_or("", |(field, _)| field)
    }

    /// The inverse of [`AccessMethod::field`].
    pub fn of_field(field: &str) -> Option<Self> {
        Self::FIELDS.iter().find(|(known, _)| *known == field).map(|(_, method)| *method)
    }
}

/// A claim that must have one of some values, beginnings or endings. Without any, it only has to exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClaimRule {
    /// The claim, as in a [`ClaimRequirement`](super::ClaimRequirement).
    pub claim: String,
    /// Whole values.
    pub values: Vec<String>,
    /// Beginnings.
    pub prefixes: Vec<String>,
    /// Endings.
    pub suffixes: Vec<String>,
}

impl ClaimRule {
    /// Whether the claim only has to exist.
    pub fn accepts_all(&self) -> bool {
        self.values.is_empty() && self.prefixes.is_empty() && self.suffixes.is_empty()
    }

    /// Whether one value of the claim matches.
    pub fn accepts(&self, value: &str) -> bool {
        self.values.iter().any(|wanted| wanted == value)
            || self.prefixes.iter().any(|prefix| value.starts_with(prefix))
            || self.suffixes.iter().any(|suffix| value.ends_with(suffix))
    }
}

/// The settings of a login that [`Oidc`](super::Oidc) lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LoginOptions {
    /// The `iss` of ID tokens, if the URL of the provider is that of its discovery document or key set.
    pub issuer: Option<String>,
    /// Endpoints that replace those of the discovery document.
    pub endpoints: ProviderEndpoints,
    /// Further parameters of the authorization request.
    pub parameters: Vec<(String, String)>,
    /// Whether the client's secret goes in the request body; `None` follows the discovery document.
    pub secret_in_body: Option<bool>,
    /// The redirect URI of all hosts.
    pub redirect_uri: Option<String>,
    /// Where a logout leads in place of the provider's endpoint: a URL, or a path on the same host.
    pub logout_url: Option<String>,
    /// The header in which the backend gets the ID token.
    pub id_token_header: Option<String>,
    /// Further rules on claims.
    pub claims: Vec<ClaimRule>,
}

impl LoginOptions {
    /// Stands for the claim `tid` in the issuer of a provider with many tenants.
    pub const TENANT: &str = "{tenantid}";
}

/// The URLs of an OpenID provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProviderEndpoints {
    /// `authorization_endpoint`.
    pub authorization: Option<String>,
    /// `token_endpoint`.
    pub token: Option<String>,
    /// `userinfo_endpoint`.
    pub user_info: Option<String>,
    /// `end_session_endpoint`.
    pub end_session: Option<String>,
    /// `revocation_endpoint`.
    pub revocation: Option<String>,
}
