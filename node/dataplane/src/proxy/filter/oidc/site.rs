//! One policy's login on one host, and the encryption of its states and sessions.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::request;
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::Oidc;
use meshgate_identity::jwt::Claims;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::authentication::{Authentication, LoginSecrets, RecordId, unix_time};
use crate::proxy::state::context::{ConnectionInfo, LocalState};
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
    /// The claims that the route's rate limits count by.
    pub claims: Vec<String>,
    /// A Unix time.
    pub began: u64,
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
    pub refresh_token: Option<String>,
    /// Only if the backend gets it.
    pub access_token: Option<String>,
    /// Only as a hint for the logout.
    pub id_token: Option<String>,
}

/// A policy on the host of one request. It owns its parts, so that a refresh can outlive that request.
#[derive(Clone)]
pub(super) struct Site {
    pub oidc: Arc<Oidc>,
    pub local: Arc<LocalState>,
    pub connection: Arc<ConnectionInfo>,
    pub secrets: Arc<LoginSecrets>,
    pub host: String,
    /// The scheme, host and port that the browser uses.
    pub origin: String,
    pub is_secure: bool,
}

impl Site {
    /// Fails while this peer lacks the key that all peers share.
    pub(super) fn new(
        oidc: &Arc<Oidc>,
        (local, connection, view): (&Arc<LocalState>, &Arc<ConnectionInfo>, &View),
        canonical: &Canonical,
        parts: &request::Parts,
    ) -> Result<Self, LocalReply> {
        let secrets = view.authentication.login(&view.table, local.context().keys.as_deref(), oidc);
        Ok(Site {
            oidc: Arc::clone(oidc),
            local: Arc::clone(local),
            connection: Arc::clone(connection),
            secrets: secrets.ok_or(local_reply::RULE_BROKEN)?,
            host: canonical.host.clone(),
            origin: format!("{}://{}", connection.scheme(&parts.headers), canonical.authority()),
            is_secure: connection.is_secure(&parts.headers),
        })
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
    }

    pub(super) fn seal_state(&self, state: &LoginState) -> Option<String> {
        self.seal(&self.label("state", &self.origin), state)
    }

    /// Opens a state, if it was made by this policy for this origin.
    pub(super) fn open_state(&self, sealed: &str) -> Option<LoginState> {
        self.open(&self.label("state", &self.origin), sealed.as_bytes())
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
        let Oidc { policy, provider, client_id, .. } = &*self.oidc;
        [purpose, place, policy, &provider.url, client_id].join("\n")
    }

    fn seal(&self, label: &str, value: &impl Serialize) -> Option<String> {
        Some(URL_SAFE_NO_PAD.encode(self.secrets.seal.seal(label, serde_json::to_vec(value).ok()?)?))
    }

    fn open<T: DeserializeOwned>(&self, label: &str, sealed: &[u8]) -> Option<T> {
        let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        serde_json::from_slice(self.secrets.seal.open(label, &mut bytes)?).ok()
    }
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
