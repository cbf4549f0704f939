//! Sticky sessions: decrypts the token of a request, and encrypts a new one for the response.
//! [`meshgate_core::session`] defines what a token contains.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use meshgate_core::session::{CookieOptions, SessionToken};
use meshgate_core::snapshot::{BackendTarget, SessionPersistence};
use meshgate_core::table::{Action, Endpoint};

use super::keyring::{Keyring, Opened};

/// Encrypts and decrypts session tokens and logins. A token is valid only for the session name that it was made for.
pub(crate) struct TokenCipher {
    tokens: Keyring,
    /// For login states and sessions.
    pub logins: Keyring,
}

impl TokenCipher {
    /// Derives the cipher from the sealing keys of a Gateway. Returns `None` if the derivation fails.
    pub(crate) fn new(keys: &[&[u8]]) -> Option<Self> {
        Some(TokenCipher {
            tokens: Keyring::new("meshgate 2026-12 session tokens", keys)?,
            logins: Keyring::new("meshgate 2026-12 OIDC logins", keys)?,
        })
    }

    fn seal(&self, name: &str, session: SessionToken) -> Option<String> {
        self.tokens.seal(name, session.to_bytes())
    }

    fn open(&self, name: &str, token: &[u8]) -> Option<Opened<SessionToken>> {
        self.tokens.open(name, token, SessionToken::from_bytes)
    }
}

/// The session state of one request to a rule with session persistence.
#[derive(Clone)]
pub(crate) struct StickySession<'a> {
    rule: &'a SessionPersistence,
    seal: Arc<TokenCipher>,
    /// The session from the request's token, if it has a valid one.
    pub session: Option<SessionToken>,
    /// Its token is not sealed with the current key.
    needs_resealing: bool,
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
        let open = |token| seal.open(&rule.name, token).filter(|opened| rule.holds(&opened.value, now));
        let opened = rule.tokens(headers).find_map(open);
        let needs_resealing = opened.is_some_and(|it| !it.is_current);
        StickySession { rule, seal, session: opened.map(|it| it.value), needs_resealing, now, tls, writer: None }
    }

    /// Adds a token for `endpoint` to the response, unless the client's token is still current.
    pub(crate) fn set_token(&self, backend: &BackendTarget, endpoint: &Endpoint, headers: &mut HeaderMap) {
        let Some(writer) = self.writer else { return };
        let here = SessionToken::at(backend, endpoint, self.now);
        let Some(session) = self.rule.renewal(self.session, here).or(self.session.filter(|_| self.needs_resealing))
        else {
            return;
        };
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
        let (ours, others) = (TokenCipher::new(&[b"key"]).unwrap(), TokenCipher::new(&[b"other"]).unwrap());
        let session = SessionToken::from_bytes(&[7; 24]).unwrap();
        let token = ours.seal("a", session).unwrap();
        assert_eq!(
            TokenCipher::new(&[b"key"]).unwrap().open("a", token.as_bytes()),
            Some(Opened { value: session, is_current: true }),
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
