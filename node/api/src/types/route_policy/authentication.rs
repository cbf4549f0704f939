//! The `basicAuth`, `apiKeys`, `jwt` and `oidc` of a RoutePolicy, with their bounds.

use std::collections::BTreeMap;

use super::*;

pub(crate) const MAX_KEY_SECRETS: usize = 16;
pub(crate) const MAX_CREDENTIAL_SOURCES: usize = 8;
pub(crate) const MAX_JWT_PROVIDERS: usize = 8;
pub(crate) const MAX_CLAIM_RULES: usize = 16;
pub(crate) const MAX_AUDIENCES: usize = 16;
pub(crate) const MAX_AUTHORITIES: usize = 8;
pub(crate) const MAX_CLAIM_VALUES: usize = 64;
pub(crate) const MAX_SCOPES: usize = 32;
/// The longest URL, issuer, audience or claim value.
pub(crate) const MAX_URL: usize = 2048;
pub(crate) const MAX_PARAMETERS: usize = 16;
/// Each with whether the secret goes in the body.
pub(crate) const CLIENT_AUTH_METHODS: [(&str, bool); 2] =
    [("client_secret_basic", false), ("client_secret_post", true)];
#[cfg(test)]
const URL: &str = r"^https?://[^\s#@/?]+([/?][^\s#]*)?$";
pub(crate) const MAX_PREFIX: usize = 64;
pub(crate) const AUTHORITY_KINDS: [ObjectKind; 2] = [ObjectKind::ConfigMap, ObjectKind::Secret];

crd_structs! {
    struct SecretRef {
        /// Its name.
        name: String => [text(MAX_NAME)],
        /// The default is the policy's. Another one needs a ReferenceGrant.
        namespace: Option<String> => [text(MAX_LABEL)],
    } => [required(&["name"])]

    struct SecretKeyRef {
        /// Its name.
        name: String => [text(MAX_NAME)],
        /// The default is the policy's. Another one needs a ReferenceGrant.
        namespace: Option<String> => [text(MAX_LABEL)],
        /// The entry of the Secret.
        key: Option<String> => [text(MAX_NAME)],
    } => [required(&["name"])]

    struct AuthorityRef {
        /// Empty, for the core API group.
        group: String => [max_length(0)],
        /// The default is ConfigMap.
        kind: String => [one_of(&AUTHORITY_KINDS.map(ObjectKind::name))],
        /// Its name.
        name: String => [text(MAX_NAME)],
    } => [required(&["name"])]

    struct BasicAuth {
        /// A Secret with an htpasswd file in the key auth, or with a password hash for each user. The file may also be in
        /// the key .htpasswd or users, or in the key that is named here.
        secret_ref: SecretKeyRef,
        /// The header in which the backend gets the user's name. Clients cannot set it.
        user_header: Option<String> => [text(MAX_HEADER_NAME)],
        /// The realm of the challenge. The default is Authentication Required.
        realm: Option<String> => [matching(MAX_TEXT, r#"^[^"\\]+$"#)],
    } => [required(&["secretRef"])]

    struct ApiKeys {
        /// Opaque Secrets in which each entry is a client's name and its key.
        secret_refs: Vec<SecretRef> => [some_items(MAX_KEY_SECRETS)],
        /// Where to look for the key, in order. The default is the header X-API-Key.
        from: Option<Vec<CredentialSource>> => [some_items(MAX_CREDENTIAL_SOURCES)],
        /// The header in which the backend gets the client's name. The default is X-API-Client.
        client_header: Option<String> => [text(MAX_HEADER_NAME)],
    } => [required(&["secretRefs"])]

    struct CredentialSource {
        /// The name of a header.
        header: Option<String> => [text(MAX_HEADER_NAME)],
        /// The text before the credential in the header. Its case is ignored.
        prefix: Option<String> => [max_length(MAX_PREFIX)],
        /// The name of a cookie.
        cookie: Option<String> => [text(MAX_HEADER_NAME)],
        /// The name of a query parameter.
        query: Option<String> => [text(MAX_NAME)],
    } => [
        rule("(has(self.header) ? 1 : 0) + (has(self.cookie) ? 1 : 0) + (has(self.query) ? 1 : 0) == 1",
             "exactly one of header, cookie and query must be set"),
        rule("!has(self.prefix) || has(self.header)", "prefix needs header"),
    ]

    struct Jwt {
        /// The accepted issuers, each at most once.
        providers: Vec<JwtProvider> => [some_items(MAX_JWT_PROVIDERS), unique_by("issuer")],
        /// Where to look for the token, in order. The default is the header Authorization with the prefix "Bearer ".
        from: Option<Vec<CredentialSource>> => [some_items(MAX_CREDENTIAL_SOURCES)],
        /// Whether a request without a token is admitted. One with an invalid token never is.
        optional: bool,
        /// Whether the backend gets the token. The default is true.
        forward_token: Option<bool>,
        /// Rules on claims. All must hold, or the client gets 403.
        require: Vec<ClaimRequirement> => [max_items(MAX_CLAIM_RULES)],
        /// Claims that the backend gets as headers. Clients cannot set these headers.
        claims_to_headers: Vec<ClaimHeader> => [max_items(MAX_CLAIM_RULES)],
    } => [required(&["providers"])]

    struct JwtProvider {
        /// The exact iss of its tokens.
        issuer: String => [text(MAX_URL)],
        /// A token's aud must contain one of these. If there are none, aud is not checked.
        audiences: Vec<String> => [max_items(MAX_AUDIENCES), each(text(MAX_URL))],
        /// The issuer's public keys. By default, they are found by OpenID discovery.
        jwks: Option<Jwks>,
        /// The backend that serves the host of the provider's URL. A host of the form NAME.NAMESPACE.svc needs none.
        backend_ref: Option<BackendRef>,
        /// Objects in the policy's namespace whose key ca.crt has the CAs that are trusted for the provider. The
        /// default is the system's CAs.
        ca_certificate_refs: Vec<AuthorityRef> => [max_items(MAX_AUTHORITIES)],
    } => [
        required(&["issuer"]),
        rule("has(self.jwks) || self.issuer.startsWith('https://') || self.issuer.startsWith('http://')",
             "without jwks, issuer must be a URL"),
        rule("!has(self.jwks) || !has(self.jwks.inline) || !has(self.backendRef) && !has(self.caCertificateRefs)",
             "backendRef and caCertificateRefs are not allowed with jwks.inline"),
    ]

    struct Jwks {
        /// The URL of a JSON Web Key Set.
        url: Option<String> => [matching(MAX_URL, URL)],
        /// A JSON Web Key Set without private or symmetric keys.
        inline: Option<String> => [text(MAX_INLINE)],
    } => [rule("has(self.url) != has(self.inline)", "exactly one of url and inline must be set")]

    struct ClaimRequirement {
        /// The name of a claim, or a path such as realm_access.roles.
        claim: String => [text(MAX_TEXT)],
        /// The claim, one of its items, or one word of scope or scp must be among these. Without values, prefixes and
        /// suffixes, the claim only has to exist.
        values: Option<Vec<String>> => [some_items(MAX_CLAIM_VALUES), each(text(MAX_URL))],
        /// It may also begin with one of these.
        prefixes: Option<Vec<String>> => [some_items(MAX_CLAIM_VALUES), each(text(MAX_URL))],
        /// It may also end with one of these, such as @example.com.
        suffixes: Option<Vec<String>> => [some_items(MAX_CLAIM_VALUES), each(text(MAX_URL))],
    } => [required(&["claim"])]

    struct ClaimHeader {
        /// The name of a claim, or a path such as realm_access.roles.
        claim: String => [text(MAX_TEXT)],
        /// The name of the header.
        header: String => [text(MAX_HEADER_NAME)],
    } => [required(&["claim", "header"])]

    struct Endpoints {
        /// The discovery document, if it is not below the issuer. Its own issuer is not compared.
        discovery: Option<String> => [matching(MAX_URL, URL)],
        /// The key set, for a provider without discovery. It needs authorization and token too.
        jwks: Option<String> => [matching(MAX_URL, URL)],
        /// Where the browser logs in.
        authorization: Option<String> => [matching(MAX_URL, URL)],
        /// Where codes and refresh tokens are exchanged.
        token: Option<String> => [matching(MAX_URL, URL)],
        /// Where the user's claims are fetched.
        user_info: Option<String> => [matching(MAX_URL, URL)],
        /// Where the browser logs out.
        end_session: Option<String> => [matching(MAX_URL, URL)],
        /// Where tokens are revoked.
        revocation: Option<String> => [matching(MAX_URL, URL)],
    }

    struct Oidc {
        /// The provider's issuer URL, exactly as its ID tokens have it. With endpoints.discovery or endpoints.jwks, {tenantid}
        /// in it stands for the token's claim tid.
        issuer: String => [matching(MAX_URL, r"^https?://[^\s#@/?]+(/[^\s#?]*)?$")],
        /// The backend that serves the host of the provider's URL. A host of the form NAME.NAMESPACE.svc needs none.
        backend_ref: Option<BackendRef>,
        /// Objects in the policy's namespace whose key ca.crt has the CAs that are trusted for the provider. The
        /// default is the system's CAs.
        ca_certificate_refs: Vec<AuthorityRef> => [max_items(MAX_AUTHORITIES)],
        /// The client's ID at the provider.
        #[serde(rename = "clientID")]
        client_id: String => [text(MAX_URL)],
        /// An Opaque Secret with the client's ID, in place of clientID. The default key is client-id.
        #[serde(rename = "clientIDRef")]
        client_id_ref: Option<SecretKeyRef>,
        /// An Opaque Secret with the client's secret. The default key is client-secret. A public client has none.
        client_secret_ref: Option<SecretKeyRef>,
        /// How the client's secret is sent. The default is client_secret_basic, unless the provider lacks that.
        token_endpoint_auth_method: Option<String> => [one_of(&CLIENT_AUTH_METHODS.map(|(name, _)| name))],
        /// URLs that replace those of the provider's discovery document.
        endpoints: Endpoints,
        /// Further parameters of the authorization request, such as audience or access_type.
        extra_parameters: BTreeMap<String, String>,
        /// The one redirect URI of all hosts within cookieDomain, in place of callbackPath on each host.
        #[serde(rename = "redirectURI")]
        redirect_uri: Option<String> => [matching(MAX_URL, URL)],
        /// Where a logout leads in place of the provider's endpoint: a URL, or a path on the same host.
        #[serde(rename = "logoutURL")]
        logout_url: Option<String> => [text(MAX_URL)],
        /// The header in which the backend gets the ID token. Clients cannot set it. In Authorization, it follows Bearer.
        id_token_header: Option<String> => [text(MAX_HEADER_NAME)],
        /// The default is openid, email and profile. openid is always requested.
        scopes: Option<Vec<String>> => [max_items(MAX_SCOPES), each(matching(MAX_TEXT, r"^\S+$"))],
        /// The path of the redirect URI. The default is /oauth2/callback.
        callback_path: Option<String> => [matching(MAX_PATH, r"^/[^/\\?#\s][^\\?#\s]*$")],
        /// The path that ends the session. The default is /oauth2/logout.
        logout_path: Option<String> => [matching(MAX_PATH, r"^/[^/\\?#\s][^\\?#\s]*$")],
        /// The path on the same host to which the browser goes after a logout. The default is /.
        after_logout_path: Option<String> => [matching(MAX_PATH, r"^/([^/\\#\s][^\\#\s]*)?$")],
        /// The domain whose subdomains share a session. By default, each host has its own.
        cookie_domain: Option<String> => [matching(MAX_NAME, "^[-a-z0-9.]+$")],
        /// The longest life of a session, from 1s to 8760h. The default is 24h.
        session_lifetime: Option<String> => [duration()],
        /// Whether the backend gets the access token in the header Authorization.
        forward_access_token: bool,
        /// Rules on claims. All must hold, or the client gets 403.
        require: Vec<ClaimRequirement> => [max_items(MAX_CLAIM_RULES)],
        /// Claims that the backend gets as headers. Clients cannot set these headers.
        claims_to_headers: Vec<ClaimHeader> => [max_items(MAX_CLAIM_RULES)],
    } => [
        required(&["issuer"]),
        rule("has(self.clientID) != has(self.clientIDRef)", "exactly one of clientID and clientIDRef must be set"),
        rule("(has(self.callbackPath) ? self.callbackPath : '/oauth2/callback') != (has(self.logoutPath) ? \
              self.logoutPath : '/oauth2/logout')",
             "callbackPath and logoutPath must differ"),
    ]
}
