//! One policy's login on one host, and the encryption of its states and sessions.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request;
use http::uri::Authority;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::{LoginOptions, Oidc};
use meshgate_identity::jwt::Claims;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::{Authentication, LoginSecrets, RecordId, unix_time};
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::session::TokenCipher;
use crate::proxy::state::view::View;

/// What the `state` parameter carries from the start of a login to its callback.
#[derive(Deserialize, Serialize)]
pub(super) struct LoginState {
    /// The ID token must repeat this.
    pub nonce: String,
    /// The PKCE code verifier.
    pub verifier: String,
    /// The value of the state cookie, which only the browser that began the login has.
    pub browser: String,
    /// The path and query to return to. It starts with a slash.
    pub target: String,
    /// The claims that the session keeps besides those of its own policy.
    pub claims: Vec<String>,
    /// A Unix time.
    pub began: u64,
    /// The origin to return to, if the callback has another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
}

/// What the session cookies contain. Times are Unix times.
#[derive(Deserialize, Serialize)]
pub(super) struct Session {
    /// Changes with each refresh.
    pub id: RecordId,
    /// The host of the login.
    pub host: String,
    pub began: u64,
    /// When it has to be refreshed.
    pub expires: u64,
    pub claims: Claims,
    /// The claims that the ID token lacked, and for which the UserInfo endpoint was asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from_user_info: Vec<String>,
    pub refresh_token: Option<String>,
    /// Only if the backend gets it.
    pub access_token: Option<String>,
    /// Only if the backend gets it, or as a hint for the logout.
    pub id_token: Option<String>,
}

/// A policy on the host of one request. It owns its parts, so that a refresh can outlive that request.
#[derive(Clone)]
pub(super) struct Site {
    pub oidc: Arc<Oidc>,
    pub local: Arc<LocalState>,
    pub connection: Arc<ConnectionInfo>,
    pub secrets: Arc<LoginSecrets>,
    cipher: Arc<TokenCipher>,
    pub host: String,
    /// The scheme, host and port that the browser uses.
    pub origin: String,
    pub is_secure: bool,
    /// The claims that other policies of the request's rule require.
    pub required_claims: Vec<String>,
    /// The claims that its rate limits count by.
    pub counted_claims: Vec<String>,
}

impl Site {
    /// Fails while this peer lacks the Gateway's sealing key.
    pub(super) fn new(
        oidc: &Arc<Oidc>,
        (local, connection, view): (&Arc<LocalState>, &Arc<ConnectionInfo>, &View),
        canonical: &Canonical,
        parts: &request::Parts,
    ) -> Result<Self, LocalReply> {
        let secrets = view.authentication.login(&view.table, local.context().keys.as_deref(), oidc);
        let public = connection.trusted.as_ref().and_then(|_| forwarded_host(parts));
        let authority = public.as_ref().map_or_else(|| canonical.authority(), |public| public.as_str().into());
        Ok(Site {
            oidc: Arc::clone(oidc),
            local: Arc::clone(local),
            connection: Arc::clone(connection),
            secrets: secrets.ok_or(local_reply::RULE_BROKEN)?,
            cipher: view.seal(local.context().keys.as_deref(), &connection.gateway).ok_or(local_reply::RULE_BROKEN)?,
            host: public
                .as_ref()
                .map_or(canonical.host.as_str(), |public| public.host().trim_end_matches('.'))
                .to_owned(),
            origin: format!("{}://{authority}", connection.scheme(&parts.headers)),
            is_secure: connection.is_secure(&parts.headers),
            required_claims: Vec::new(),
            counted_claims: Vec::new(),
        })
    }

    pub(super) fn options(&self) -> &LoginOptions {
        &self.secrets.access.login
    }

    /// The `iss` of the provider's tokens. It may contain [`LoginOptions::TENANT`].
    pub(super) fn issuer(&self) -> &str {
        self.options().issuer.as_deref().unwrap_or(&self.oidc.provider.url)
    }

    /// The cookie domain, if all its hosts have one redirect URI.
    pub(super) fn shared_callback_domain(&self) -> Option<&str> {
        self.cookie_domain().filter(|_| self.options().redirect_uri.is_some())
    }

    pub(super) fn redirect_uri(&self) -> String {
        let shared = self.shared_callback_domain().and_then(|_| self.options().redirect_uri.clone());
        shared.unwrap_or_else(|| self.url(&self.oidc.callback_path))
    }

    /// Logs why a login or refresh has failed, at a bounded rate.
    pub(super) fn report(&self, problem: &str) {
        if self.state().may_log(&self.oidc.policy) {
            tracing::warn!(policy = %self.oidc.policy, problem, "an OIDC login or refresh failed");
        }
    }

    pub(super) fn state(&self) -> &Authentication {
        &self.local.context().policies.authentication
    }

    /// The URL of a path on this host. The path must start with a slash.
    pub(super) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.origin)
    }

    /// The policy's cookie domain, if the host is within it. A browser would refuse the cookie otherwise.
    pub(super) fn cookie_domain(&self) -> Option<&str> {
        let domain = self.oidc.cookie_domain.as_deref()?.trim_start_matches('.');
        let subdomain = self.host.strip_suffix(domain)?;
        (subdomain.is_empty() || subdomain.ends_with('.')).then_some(domain)
    }

    /// The claims that the policy needs.
    pub(super) fn claim_names(&self) -> impl Iterator<Item = &str> {
        let rules = &self.oidc.claims;
        let required = rules.require.iter().map(|requirement| requirement.claim.as_str());
        required.chain(rules.to_headers.iter().map(|(claim, _)| claim.as_str())).chain(["sub"])
    }

    /// The seconds until a session reaches its longest life.
    pub(super) fn remaining(&self, session: &Session) -> u64 {
        session.began.saturating_add(self.oidc.session_lifetime.as_secs()).saturating_sub(unix_time())
    }

    /// Whether a session is within its lifetime and has all that the policy needs, which may have changed since the login.
    pub(super) fn accepts(&self, session: &Session) -> bool {
        self.remaining(session) > 0
            && self.claim_names().all(|name| session.claims.names().any(|kept| kept == name))
            && (session.access_token.is_some() || !self.oidc.forward_access_token)
            && (session.id_token.is_some() || self.options().id_token_header.is_none())
    }

    /// Whether a session knows the claims that other policies of the rule require, even if only as absent.
    pub(super) fn has_required_claims(&self, session: &Session) -> bool {
        self.required_claims.iter().all(|name| session.claims.names().any(|kept| kept == name))
    }

    fn state_label(&self) -> String {
        self.label("state", self.shared_callback_domain().unwrap_or(&self.origin))
    }

    pub(super) fn seal_state(&self, state: &LoginState) -> Option<String> {
        self.seal(&self.state_label(), state)
    }

    /// Opens a state, if it was made by this policy for this origin.
    pub(super) fn open_state(&self, sealed: &str) -> Option<LoginState> {
        self.open(&self.state_label(), sealed.as_bytes())
    }

    pub(super) fn seal_session(&self, session: &Session) -> Option<String> {
        self.seal(&self.session_label(), session)
    }

    /// Opens a session, if it was made by this policy for this host or its cookie domain.
    pub(super) fn open_session(&self, sealed: &[u8]) -> Option<Session> {
        self.open(&self.session_label(), sealed)
    }

    fn session_label(&self) -> String {
        self.label("session", self.cookie_domain().unwrap_or(&self.host))
    }

    fn label(&self, purpose: &str, place: &str) -> String {
        [purpose, place, &self.oidc.policy, self.issuer(), &self.oidc.client_id].join("\n")
    }

    fn seal(&self, label: &str, value: &impl Serialize) -> Option<String> {
        self.cipher.logins.seal(label, serde_json::to_vec(value).ok()?)
    }

    fn open<T: DeserializeOwned>(&self, label: &str, sealed: &[u8]) -> Option<T> {
        Some(self.cipher.logins.open(label, sealed, |bytes| serde_json::from_slice(bytes).ok())?.value)
    }
}

/// The host that the browser uses, if a trusted proxy has replaced it. Sanitizing has set the header if that has not.
fn forwarded_host(parts: &request::Parts) -> Option<Authority> {
    let forwarded = parts.headers.get("x-forwarded-host").filter(|value| Some(*value) != parts.headers.get("host"))?;
    let first = forwarded.to_str().ok()?.split(',').next()?.trim().to_ascii_lowercase();
    let is_plain = first.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte));
    first.parse().ok().filter(|_| is_plain)
}

/// Tells the cookies and states of policies apart. It is long enough that no team can choose a name with another's tag.
pub(super) fn tag(oidc: &Oidc) -> String {
    let domain = oidc.cookie_domain.as_deref().unwrap_or_default();
    URL_SAFE_NO_PAD.encode(&blake3::hash(format!("{}\n{domain}", oidc.policy).as_bytes()).as_bytes()[..12])
}

/// 256 random bits as text.
pub(super) fn random_text() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}
