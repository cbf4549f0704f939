//! The API keys and token providers of a RoutePolicy, as declared.

use super::{BackendRef, ObjectReference};
use crate::snapshot::{self, CredentialSource};

/// `spec.apiKeys`.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiKeysPolicy {
    /// Secrets in which each entry is a client's name and its key.
    pub secrets: Vec<ObjectReference>,
    /// Where to look for the key.
    pub from: Vec<CredentialSource>,
    /// The header for the client's name.
    pub client_header: http::HeaderName,
}

/// `spec.jwt`.
#[derive(Clone, Debug, PartialEq)]
pub struct JwtPolicy {
    /// `providers`.
    pub providers: Vec<JwtProviderPolicy>,
    /// The other settings. Its `providers` are empty.
    pub filter: snapshot::Jwt,
}

/// One of `spec.jwt.providers`.
#[derive(Clone, Debug, PartialEq)]
pub struct JwtProviderPolicy {
    /// `issuer`.
    pub issuer: String,
    /// `audiences`.
    pub audiences: Vec<String>,
    /// Its keys.
    pub keys: DeclaredKeys,
}

/// The keys of a JWT provider.
#[derive(Clone, Debug, PartialEq)]
pub enum DeclaredKeys {
    /// `jwks.inline`.
    Inline(String),
    /// `jwks.url`.
    Url(ProviderUrl),
    /// Neither is set, so the keys are discovered from the issuer.
    Discovery(ProviderUrl),
}

/// A URL of an identity provider, and how to reach it.
#[derive(Clone, Debug, PartialEq)]
pub struct ProviderUrl {
    /// The `http` or `https` URL.
    pub url: String,
    /// `backendRef`, or else the Service whose cluster DNS name is the URL's host.
    pub backend: Option<BackendRef>,
    /// `caCertificateRefs`; empty trusts the system's roots.
    pub authorities: Vec<ObjectReference>,
}
