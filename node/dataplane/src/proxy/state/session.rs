//! Sticky sessions: decrypts the token of a request, and encrypts a new one for the response.
//! [`meshgate_core::session`] defines what a token contains.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderMap;
use meshgate_core::session::{CookieOptions, SessionToken};
use meshgate_core::snapshot::{BackendTarget, SessionPersistence};
use meshgate_core::table::{Action, Endpoint};

/// Encrypts and decrypts session tokens. A token is valid only for the session name that it was made for.
pub(crate) struct TokenCipher(meshgate_identity::Seal);

impl TokenCipher {
    /// Derives the cipher from a private key that all peers have. Returns `None` if the derivation fails.
    pub(crate) fn new(private: &[u8]) -> Option<Self> {
        Some(TokenCipher(meshgate_identity::Seal::new("meshgate 2026-12 session tokens", private)?))
    }

    fn seal(&self, name: &str, session: SessionToken) -> Option<String> {
        Some(URL_SAFE_NO_PAD.encode(self.0.seal(name, session.to_bytes())?))
    }

    fn open(&self, name: &str, token: &[u8]) -> Option<SessionToken> {
        let mut bytes = URL_SAFE_NO_PAD.decode(token).ok()?;
        SessionToken::from_bytes(self.0.open(name, &mut bytes)?)
    }
}

/// The session state of one request to a rule with session persistence.
#[derive(Clone)]
pub(crate) struct StickySession<'a> {
    rule: &'a SessionPersistence,
    seal: Arc<TokenCipher>,
    /// The session from the request's token, if it has a valid one.
    pub session: Option<SessionToken>,
    /// Unix time in seconds.
    now: u64,
    tls: bool,
    /// The rule that writes a new token. `None` if it only follows the sessions that another has started.
    pub writer: Option<&'a Action>,
}

impl<'a> StickySession<'a> {
    /// Looks for an unexpired session in the request headers.
    pub(crate) fn new(rule: &'a SessionPersistence, seal: Arc<TokenCipher>, headers: &HeaderMap, tls: bool) -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let open = |token| seal.open(&rule.name, token).filter(|session| rule.holds(session, now));
        let session = rule.tokens(headers).find_map(open);
        StickySession { rule, seal, session, now, tls, writer: None }
    }

    /// Adds a token for `endpoint` to the response, unless the client's token is still current.
    pub(crate) fn set_token(&self, backend: &BackendTarget, endpoint: &Endpoint, headers: &mut HeaderMap) {
        let Some(writer) = self.writer else { return };
        let here = SessionToken::at(backend, endpoint, self.now);
        let Some(session) = self.rule.renewal(self.session, here) else { return };
        if let (Some(token), Some(rule)) = (self.seal.seal(&self.rule.name, session), writer.effective_session()) {
            let mut options = CookieOptions::default();
            options.tls = self.tls;
            options.format = writer.cookie_format();
            options.http_date = Some(|seconds| httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds)));
            rule.write_token(&session, &token, options, headers);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_tokens_of_the_same_name_and_key_open() {
        let (ours, others) = (TokenCipher::new(b"key").unwrap(), TokenCipher::new(b"other").unwrap());
        let session = SessionToken::from_bytes(&[7; 24]).unwrap();
        let token = ours.seal("a", session).unwrap();
        assert_eq!(
            TokenCipher::new(b"key").unwrap().open("a", token.as_bytes()),
            Some(session),
            "another peer reads it"
        );
        assert_eq!(ours.open("b", token.as_bytes()), None);
        assert_eq!(others.open("a", token.as_bytes()), None);
        for at in 0..token.len() {
            let mut forged = token.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            assert_eq!(ours.open("a", &forged), None, "{at}");
        }
        assert_eq!(ours.open("a", b""), None);
    }
}
