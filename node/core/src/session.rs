//! Session persistence (GEP-1619): a client returns to the endpoint that first served it.
//!
//! Peers store no session state. The client sends a token, in a cookie or header, that records its endpoint and start
//! time: a [`SessionToken`]. The proxy seals the token with a key that all peers share, so any peer can read it and nobody
//! else can read or forge one.

use std::net::SocketAddr;
use std::time::Duration;

use http::HeaderMap;
use http::header::SET_COOKIE;

use crate::filter::modifiable;
use crate::header_value;
use crate::snapshot::{Backend, BackendTarget, CookieFormat, Key, Kind, SameSite, SessionPersistence};
use crate::table::{Endpoint, Table};

#[doc(hidden)]
pub use crate::compat::session::*;

/// The key of the resource that identifies the token sealing key. That resource is a certificate without a chain.
pub fn sealing_key() -> Key {
    Key::new(Kind::Certificate, "", "session-tokens")
}

/// The contents of a session token. Times are Unix times in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionToken {
    backend: u64,
    /// [`Endpoint::id`] of the session's endpoint.
    pub endpoint: u64,
    began: u32,
    seen: u32,
}

impl SessionToken {
    /// Starts a session with an endpoint of a backend at `now`.
    pub fn at(backend: &BackendTarget, endpoint: &Endpoint, now: u64) -> Self {
        let now = u32::try_from(now).unwrap_or(u32::MAX);
        SessionToken { backend: backend_id(backend), endpoint: endpoint.id, began: now, seen: now }
    }

    /// Encodes the token for sealing.
    pub fn to_bytes(self) -> Vec<u8> {
        let (places, times) = ([self.backend, self.endpoint], [self.began, self.seen]);
        places.into_iter().flat_map(u64::to_be_bytes).chain(times.into_iter().flat_map(u32::to_be_bytes)).collect()
    }

    /// Decodes an unsealed token. Returns `None` for another version's format.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (backend, rest) = bytes.split_first_chunk()?;
        let (endpoint, rest) = rest.split_first_chunk()?;
        let (began, seen) = rest.split_first_chunk()?;
        Some(SessionToken {
            backend: u64::from_be_bytes(*backend),
            endpoint: u64::from_be_bytes(*endpoint),
            began: u32::from_be_bytes(*began),
            seen: u32::from_be_bytes(seen.try_into().ok()?),
        })
    }

    /// The index of the session's backend among a rule's backends. While the session's endpoint exists, weights are
    /// ignored. Once it is gone, the backend is used only if its weight is above zero.
    pub fn backend(&self, backends: &[Backend], table: &Table) -> Option<usize> {
        backends.iter().position(|backend| {
            let BackendTarget::Service { service, port } = &backend.target else {
                let is_external = matches!(backend.target, BackendTarget::External(_));
                return is_external && backend.weight > 0 && backend_id(&backend.target) == self.backend;
            };
            let endpoints = || table.service(service, *port).into_iter().flat_map(|port| &port.endpoints);
            backend_id(&backend.target) == self.backend
                && (backend.weight > 0 || endpoints().any(|endpoint| endpoint.id == self.endpoint))
        })
    }
}

/// What decides the attributes of a session cookie, besides its rule's [`SessionPersistence`].
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct CookieOptions {
    /// Whether the client uses TLS.
    pub tls: bool,
    /// The format that the route asks for.
    pub format: CookieFormat,
    /// Formats a Unix time for `Expires`.
    pub http_date: Option<fn(u64) -> String>,
}

impl SessionPersistence {
    /// The tokens in a request. A cookie may occur more than once (RFC 6265 5.4).
    pub fn tokens<'h>(&'h self, headers: &'h HeaderMap) -> impl Iterator<Item = &'h [u8]> {
        let field = if self.cookie.is_some() { "cookie" } else { &self.name };
        let parts = headers.get_all(field).iter().flat_map(|value| crate::cookie::pairs(value.as_bytes()));
        parts.filter_map(move |part| match &self.cookie {
            Some(_) => crate::cookie::name_and_value(part)
                .filter(|(name, _)| *name == self.name.as_bytes())
                .map(|(_, value)| value),
            None => Some(part),
        })
    }

    /// Whether a session is still valid at `now`.
    pub fn holds(&self, session: &SessionToken, now: u64) -> bool {
        let within = |since: u32, limit: Option<Duration>| {
            limit.is_none_or(|limit| Duration::from_secs(now.saturating_sub(since.into())) < limit)
        };
        within(session.began, self.absolute_timeout) && within(session.seen, self.idle_timeout)
    }

    /// The token to send to a client that presented `known` and was served by `here`; `None` if its token needs no
    /// update.
    pub fn renewal(&self, known: Option<SessionToken>, here: SessionToken) -> Option<SessionToken> {
        let same = |known: &SessionToken| (known.backend, known.endpoint) == (here.backend, here.endpoint);
        let Some(known) = known.filter(same) else { return Some(here) };
        let idled = self.idle_timeout.is_some() && known.seen != here.seen;
        // Clients without a cookie jar often echo the last response, so a header token is always sent.
        (idled || self.cookie.is_none()).then_some(SessionToken { began: known.began, ..here })
    }

    /// Adds a session token to the response headers.
    pub fn tell(&self, session: &SessionToken, token: &str, tls: bool, headers: &mut HeaderMap) {
        self.write_token(session, token, CookieOptions { tls, ..CookieOptions::default() }, headers);
    }

    /// Adds a session token to the response headers, with these options for a cookie.
    pub fn write_token(&self, session: &SessionToken, token: &str, options: CookieOptions, headers: &mut HeaderMap) {
        let Some(cookie) = &self.cookie else {
            if let (Some(name), Some(value)) = (modifiable(&self.name), header_value::from_text(token)) {
                headers.insert(name, value);
            }
            return;
        };
        let same_site = match cookie.same_site {
            SameSite::Lax => "Lax",
            SameSite::Strict => "Strict",
            SameSite::None => "None",
        };
        let mut text = format!("{}={token}; Path={}; HttpOnly", self.name, cookie.path);
        if !options.format.omits_same_site {
            text.push_str(&format!("; SameSite={same_site}"));
        }
        if let Some(domain) = &cookie.domain {
            text.push_str(&format!("; Domain={domain}"));
        }
        if cookie.secure.unwrap_or(options.tls) {
            text.push_str("; Secure");
        }
        if let Some(life) = self.absolute_timeout.filter(|_| cookie.permanent) {
            let left = life.as_secs().saturating_sub(session.seen.saturating_sub(session.began).into());
            text.push_str(&format!("; Max-Age={}", left.max(1)));
            if let Some(date) = options.http_date.filter(|_| options.format.has_expires) {
                text.push_str(&format!("; Expires={}", date(u64::from(session.seen) + left.max(1))));
            }
        }
        if let Some(value) = header_value::from_text(text) {
            headers.append(SET_COOKIE, value);
        }
    }
}

/// The default cookie or header name. It is stable for as long as the rule matches the same requests.
pub(crate) fn default_name(route: &Key, rule: &str) -> String {
    format!("session-{:016x}", digest(&[route.kind.name(), &route.namespace, &route.name, rule]))
}

/// Identifies an endpoint within its Service. The pod's name is used instead of its address: an unrelated pod may reuse
/// the address, and a StatefulSet's pod comes back with a new one.
pub fn endpoint_id(pod: Option<&str>, address: SocketAddr) -> u64 {
    match pod {
        Some(pod) => digest(&[pod]),
        None => digest(&["", &address.to_string()]),
    }
}

fn backend_id(backend: &BackendTarget) -> u64 {
    match backend {
        BackendTarget::Service { service, port } => digest(&[&service.namespace, &service.name, &port.to_string()]),
        BackendTarget::External(target) => digest(&[&target.to_string()]),
        BackendTarget::Invalid { .. } => 0,
    }
}

/// FNV-1a over terminated strings. It must be the same in every version, because tokens outlive upgrades.
fn digest(texts: &[&str]) -> u64 {
    let bytes = texts.iter().flat_map(|text| text.bytes().chain([0xff]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use http::header::COOKIE;

    use super::*;
    use crate::snapshot::SessionCookie;

    const HERE: SessionToken = SessionToken { backend: 1, endpoint: 2, began: 1_000, seen: 1_000 };

    fn cookie(permanent: bool) -> SessionPersistence {
        let cookie = Some(SessionCookie { path: "/".into(), permanent, ..SessionCookie::default() });
        SessionPersistence { name: "s".into(), cookie, ..SessionPersistence::default() }
    }

    fn at(seen: u32) -> SessionToken {
        SessionToken { began: seen, seen, ..HERE }
    }

    #[test]
    fn sessions_survive_the_way_through_bytes_and_others_are_none() {
        let session = SessionToken { seen: 1_060, ..HERE };
        let bytes = session.to_bytes();
        assert_eq!(SessionToken::from_bytes(&bytes), Some(session));
        assert_eq!(SessionToken::from_bytes(&bytes[1..]), None);
        assert_eq!(SessionToken::from_bytes(&[bytes, vec![0]].concat()), None);
    }

    #[test]
    fn tokens_are_found_among_other_cookies() {
        let mut headers = HeaderMap::new();
        headers.append(COOKIE, HeaderValue::from_bytes(b"a=\xff; s=one;ss=no; xs=no; s").unwrap());
        headers.append(COOKIE, HeaderValue::from_static("S=no; s=two"));
        headers.append("s", HeaderValue::from_static("three"));
        assert_eq!(cookie(false).tokens(&headers).collect::<Vec<_>>(), [b"one", b"two"]);
        let header = SessionPersistence { name: "S".into(), ..SessionPersistence::default() };
        assert_eq!(header.tokens(&headers).collect::<Vec<_>>(), [b"three"]);
    }

    #[test]
    fn sessions_end_by_age_and_by_silence() {
        let minute = Some(Duration::from_secs(60));
        let (aging, idle) = (
            SessionPersistence { absolute_timeout: minute, ..cookie(false) },
            SessionPersistence { idle_timeout: minute, ..cookie(false) },
        );
        let busy = SessionToken { seen: 1_050, ..HERE };
        assert!(aging.holds(&busy, 1_059) && !aging.holds(&busy, 1_060));
        assert!(idle.holds(&busy, 1_109) && !idle.holds(&busy, 1_110));
        assert!(cookie(false).holds(&busy, u64::MAX) && aging.holds(&busy, 0), "a peer's clock may be behind");
    }

    #[test]
    fn clients_are_told_what_is_new() {
        let (plain, header) = (cookie(false), SessionPersistence::default());
        let idle = SessionPersistence { idle_timeout: Some(Duration::from_secs(60)), ..cookie(false) };
        assert_eq!(plain.renewal(None, at(1_010)), Some(at(1_010)));
        assert_eq!(plain.renewal(Some(HERE), at(1_010)), None);
        let went_on = Some(SessionToken { seen: 1_010, ..HERE });
        assert_eq!(idle.renewal(Some(HERE), at(1_010)), went_on);
        assert_eq!(idle.renewal(went_on, at(1_010)), None);
        assert_eq!(header.renewal(Some(HERE), at(1_010)), went_on);
        let elsewhere = SessionToken { endpoint: 3, ..at(1_010) };
        assert_eq!(idle.renewal(Some(HERE), elsewhere), Some(elsewhere), "a new session begins there");
    }

    #[test]
    fn cookies_have_the_attributes_that_keep_them_safe() {
        let told = |persistence: &SessionPersistence, session: &SessionToken, tls| {
            let mut headers = HeaderMap::new();
            headers.append(SET_COOKIE, HeaderValue::from_static("backend=1"));
            persistence.tell(session, "T", tls, &mut headers);
            headers.get_all(SET_COOKIE).iter().next_back().unwrap().to_str().unwrap().to_owned()
        };
        assert_eq!(told(&cookie(false), &HERE, false), "s=T; Path=/; HttpOnly; SameSite=Lax");
        let permanent = SessionPersistence { absolute_timeout: Some(Duration::from_secs(300)), ..cookie(true) };
        let later = SessionToken { seen: 1_100, ..HERE };
        assert_eq!(told(&permanent, &later, true), "s=T; Path=/; HttpOnly; SameSite=Lax; Secure; Max-Age=200");
        let own = SessionCookie {
            path: "/a".into(),
            same_site: SameSite::None,
            secure: Some(true),
            domain: Some("a.com".into()),
            ..SessionCookie::default()
        };
        let own = SessionPersistence { cookie: Some(own), ..cookie(false) };
        assert_eq!(told(&own, &HERE, false), "s=T; Path=/a; HttpOnly; SameSite=None; Domain=a.com; Secure");
        let framing = SessionPersistence { name: "Content-Length".into(), ..SessionPersistence::default() };
        assert_eq!(told(&framing, &HERE, false), "backend=1", "a header that frames is left alone");
    }

    #[test]
    fn digests_never_change() {
        assert_eq!(digest(&["pod-1"]), 0xbd0f_fe5b_4afb_5f3b);
        assert_ne!(digest(&["ab", "c"]), digest(&["a", "bc"]));
    }
}
