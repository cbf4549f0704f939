//! RoutePolicies, AuthorizationPolicies and EgressPolicies as declared.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{Meta, NewerFields, ObjectKind};
use crate::intent::{
    ApiKeysPolicy, BackendRef, DeclaredKeys, JwtPolicy, ObjectReference, PolicyTarget, ProviderUrl, SecretKey,
};
use crate::resource::{self, PolicySettings};
use crate::snapshot::{self, AccessRules, ClaimRules, ErrorPage, LabelSelector};

/// An AuthorizationPolicy: access rules for pods or Gateways in its namespace.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct AuthorizationPolicy {
    /// The policy as peers evaluate it.
    pub policy: resource::AuthorizationPolicy,
    /// The reason why it cannot be enforced as declared. If set, the policy denies everything.
    pub broken: Option<String>,
    /// Advice on values that are written like a pattern, for its status.
    pub misleading: Option<String>,
    /// Whether it has conditions on hosts or client addresses.
    pub newer_fields: NewerFields,
}

impl AuthorizationPolicy {
    /// The label of an IngressClass without parameters that names the namespace of its policies.
    pub const NAMESPACE_LABEL: &str = "meshgate.dev/policy-namespace";

    /// A policy that can be enforced as declared.
    pub fn new(policy: resource::AuthorizationPolicy) -> Self {
        AuthorizationPolicy { policy, broken: None, misleading: None, newer_fields: NewerFields::Unused }
    }
}

/// A RoutePolicy.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct RoutePolicy {
    /// `spec.targetRefs`. A section is a listener or a named rule.
    pub targets: Vec<PolicyTarget>,
    /// `spec.targetSelectors`.
    pub selectors: Vec<TargetSelector>,
    /// The objects that the compiler has found for `selectors`, sorted.
    pub(crate) selected_targets: Vec<PolicyTarget>,
    /// The filters that refer to no other object: `addresses`, the limits and `directResponse`. Also
    /// `externalAuth`, whose backend is `auth_backend`.
    pub filters: Vec<snapshot::Filter>,
    /// `spec.externalAuth.backendRef`.
    pub auth_backend: Option<BackendRef>,
    /// `spec.basicAuth`.
    pub basic_auth: Option<BasicAuthPolicy>,
    /// `spec.apiKeys`.
    pub api_keys: Option<ApiKeysPolicy>,
    /// `spec.jwt`.
    pub jwt: Option<JwtPolicy>,
    /// `spec.oidc`.
    pub oidc: Option<OidcPolicy>,
    /// The settings, except error pages.
    pub settings: PolicySettings,
    /// `spec.errorPages`, in order. If one has a backend, that replaces the page's content.
    pub error_pages: Vec<(ErrorPage, Option<BackendRef>)>,
    /// Why it cannot be enforced as declared. If set, it closes its targets.
    pub broken: Option<String>,
    /// Advice on values that are written like a pattern, for its status.
    pub misleading: Option<String>,
    /// To which requests the filters apply, how they combine, the rules on claims, and the options of a login.
    pub access: AccessRules,
    /// The [features](snapshot::feature) that a peer needs to enforce `access` and `settings`.
    pub needs: BTreeSet<u32>,
    /// Whether it restricts by `https.redirect`, `defaultMaxBodySize` or `maxConcurrentRequests`.
    pub newer_fields: NewerFields,
}

impl RoutePolicy {
    fn provider_urls(&self) -> impl Iterator<Item = &ProviderUrl> {
        let providers = self.jwt.iter().flat_map(|jwt| &jwt.providers);
        let urls = providers.filter_map(|provider| match &provider.keys {
            DeclaredKeys::Inline(_) => None,
            DeclaredKeys::Url(url) | DeclaredKeys::Discovery(url) => Some(url),
        });
        urls.chain(self.oidc.iter().map(|oidc| &oidc.issuer))
    }

    /// The Secrets and CA bundles that it names.
    pub(super) fn references(&self) -> impl Iterator<Item = ObjectReference> {
        let passwords = self.basic_auth.iter().map(|auth| &auth.secret);
        let keys = self.api_keys.iter().flat_map(|keys| &keys.secrets);
        let client = self.oidc.iter().flat_map(|oidc| &oidc.client_secret).map(|(secret, _)| secret);
        let authorities = self.provider_urls().flat_map(|url| &url.authorities);
        let client_id = self.oidc.iter().filter_map(|oidc| match &oidc.client_id {
            ClientId::Inline(_) => None,
            ClientId::Secret(entry) => Some(entry.secret()),
        });
        passwords.chain(keys).chain(client).chain(authorities).cloned().chain(client_id)
    }

    /// The Services and XBackends that it names.
    pub(super) fn backends(&self) -> impl Iterator<Item = &BackendRef> {
        let pages = self.error_pages.iter().filter_map(|(_, backend)| backend.as_ref());
        self.provider_urls().filter_map(|url| url.backend.as_ref()).chain(pages).chain(&self.auth_backend)
    }
}

/// Selects objects of one kind in a policy's namespace.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TargetSelector {
    /// The kind that it selects.
    pub kind: ObjectKind,
    /// The labels that an object must have.
    pub labels: LabelSelector,
}

impl TargetSelector {
    /// A selector from its parts.
    pub fn new(kind: ObjectKind, labels: LabelSelector) -> Self {
        TargetSelector { kind, labels }
    }

    /// Whether it selects an object of the policy's namespace.
    pub fn selects(&self, object: &Meta) -> bool {
        self.kind == object.object.kind && self.labels.selects_namespace(|name| object.labels.get(name))
    }
}

/// `spec.basicAuth`.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct BasicAuthPolicy {
    /// A Secret with an htpasswd file, or with one password hash for each user.
    pub secret: ObjectReference,
    /// The realm.
    pub realm: String,
    /// `secretRef.key`.
    pub key: Option<String>,
}

impl BasicAuthPolicy {
    /// Basic authentication with the password file under one of the Secret's usual keys.
    pub fn new(secret: ObjectReference, realm: String) -> Self {
        BasicAuthPolicy { secret, realm, key: None }
    }
}

/// `spec.oidc`. [`snapshot::Oidc`] describes the fields that are copied there.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct OidcPolicy {
    /// `issuer`.
    pub issuer: ProviderUrl,
    /// The client's ID at the provider.
    pub client_id: ClientId,
    /// `clientSecretRef`: a Secret, and the key in it.
    pub client_secret: Option<(ObjectReference, String)>,
    /// `scopes`.
    pub scopes: Vec<String>,
    /// `callbackPath`.
    pub callback_path: String,
    /// `logoutPath`.
    pub logout_path: String,
    /// `afterLogoutPath`.
    pub after_logout_path: String,
    /// `cookieDomain`.
    pub cookie_domain: Option<String>,
    /// `sessionLifetime`.
    pub session_lifetime: Duration,
    /// `forwardAccessToken`.
    pub forward_access_token: bool,
    /// `require` and `claimsToHeaders`.
    pub claims: ClaimRules,
    /// Whether `issuer` has the URL of the key set, so that no discovery document is fetched.
    pub skips_discovery: bool,
}

impl OidcPolicy {
    /// A login whose other fields are empty. Translation fills in their defaults.
    pub fn new(issuer: ProviderUrl, client_id: ClientId) -> Self {
        OidcPolicy {
            issuer,
            client_id,
            client_secret: None,
            scopes: Vec::new(),
            callback_path: String::new(),
            logout_path: String::new(),
            after_logout_path: String::new(),
            cookie_domain: None,
            session_lifetime: Duration::ZERO,
            forward_access_token: false,
            claims: ClaimRules::default(),
            skips_discovery: false,
        }
    }
}

/// The ID of an OpenID Connect client.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum ClientId {
    /// `clientID`.
    Inline(String),
    /// `clientIDRef`.
    Secret(SecretKey),
}

/// An EgressPolicy.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct EgressPolicy {
    /// The policy as peers evaluate it.
    pub policy: Arc<resource::EgressPolicy>,
    /// Why it cannot be enforced as written, in which case it has no rules.
    pub broken: Option<String>,
}

impl EgressPolicy {
    /// A policy from its parts.
    pub fn new(policy: Arc<resource::EgressPolicy>, broken: Option<String>) -> Self {
        EgressPolicy { policy, broken }
    }
}
