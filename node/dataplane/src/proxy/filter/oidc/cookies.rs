//! The cookies of a login: state cookies, which tie a callback to its browser, and the parts of a session.

use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use http::{HeaderValue, request};
use meshgate_core::credential::{SESSION_COOKIE, STATE_COOKIE, cookies};
use meshgate_core::header_value;

use super::site::{Session, Site, random_text, tag};

/// How long a user may take to log in.
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// The most bytes of a session in one cookie. Browsers drop a cookie that has more than 4,096 with its name.
const COOKIE_BYTES: usize = 3_800;

/// The longest session that keeps an ID token only as a hint for the logout. Proxies often limit a header to 8 KiB.
pub(super) const MAX_BYTES_WITH_HINT: usize = 2 * COOKIE_BYTES;

/// The most cookies of one session.
const MAX_SESSION_COOKIES: usize = 8;

/// The most state cookies that a browser keeps for one policy.
const MAX_STATE_COOKIES: usize = 32;

/// How often a browser is sent back to start its login again, if each time is within a minute of the last.
const MAX_RESTARTS: u32 = 3;
const RESTART_SECONDS: u64 = 60;

/// The length of [`random_text`].
const RANDOM_LENGTH: usize = 43;

/// The value of the first cookie with this name.
fn cookie<'p>(parts: &'p request::Parts, name: &str) -> Option<&'p [u8]> {
    cookies(parts).find(|(found, _)| *found == name.as_bytes()).map(|(_, value)| value)
}

/// A policy's cookies of one kind. Their names differ only in a suffix.
struct CookieGroup<'s> {
    prefix: String,
    domain: Option<&'s str>,
    is_secure: bool,
}

impl<'s> CookieGroup<'s> {
    fn new(site: &Site, kind: &str, domain: Option<&'s str>) -> Self {
        // With these prefixes, a browser refuses the same name from plain HTTP, and `__Host-` from another subdomain.
        let protection = match (site.is_secure, domain) {
            (false, _) => "",
            (true, None) => "__Host-",
            (true, Some(_)) => "__Secure-",
        };
        CookieGroup { prefix: format!("{protection}{kind}{}-", tag(&site.oidc)), domain, is_secure: site.is_secure }
    }

    fn of_session(site: &'s Site) -> Self {
        CookieGroup::new(site, SESSION_COOKIE, site.cookie_domain())
    }

    fn of_state(site: &'s Site) -> Self {
        CookieGroup::new(site, STATE_COOKIE, site.shared_callback_domain())
    }

    /// The suffixes and values of those that the browser sent.
    fn sent<'p>(&self, parts: &'p request::Parts) -> Vec<(&'p str, &'p str)> {
        let text = |(name, value): (&'p [u8], &'p [u8])| {
            let suffix = name.strip_prefix(self.prefix.as_bytes())?;
            Some((std::str::from_utf8(suffix).ok()?, std::str::from_utf8(value).ok()?))
        };
        cookies(parts).filter_map(text).collect()
    }

    /// A `Set-Cookie` value. With zero seconds, it deletes the cookie.
    fn set(&self, suffix: &str, value: &str, seconds: u64) -> Option<HeaderValue> {
        let domain = self.domain.map(|domain| format!("; Domain={domain}")).unwrap_or_default();
        let (prefix, secure) = (&self.prefix, if self.is_secure { "; Secure" } else { "" });
        let text =
            format!("{prefix}{suffix}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{domain}{secure}");
        header_value::from_text(text)
    }
}

/// The value that identifies the browser in a new login, and the cookies to set.
///
/// Logins share a cookie that the browser already has. Only tabs that start at the same moment each get a new one, under
/// a name of its own, so that none overwrites another.
pub(super) fn bind_browser(site: &Site, parts: &request::Parts) -> (String, Vec<HeaderValue>) {
    let group = CookieGroup::of_state(site);
    let is_plain = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let mut sent = group.sent(parts);
    sent.retain(|&(suffix, value)| is_plain(suffix) && is_plain(value) && value.len() == RANDOM_LENGTH);
    let (suffix, value) = match sent.first() {
        Some(&(suffix, value)) => (suffix.to_owned(), value.to_owned()),
        None => (format!("{:08x}", rand::random::<u32>()), random_text()),
    };
    let excess = sent.iter().skip(MAX_STATE_COOKIES).take(MAX_STATE_COOKIES);
    let deleted = excess.filter_map(|(suffix, _)| group.set(suffix, "", 0));
    let cookies = group.set(&suffix, &value, LOGIN_TIMEOUT.as_secs()).into_iter().chain(deleted).collect();
    (value, cookies)
}

/// Whether the request comes from the browser that [`bind_browser`] gave this value.
pub(super) fn is_same_browser(site: &Site, value: &str, parts: &request::Parts) -> bool {
    let sent = CookieGroup::of_state(site).sent(parts);
    sent.iter().any(|(_, sent)| verify_slices_are_equal(sent.as_bytes(), value.as_bytes()).is_ok())
}

/// The cookie that counts one more restart of a login. Returns `None` if there have been too many, as in a loop.
pub(super) fn count_restart(site: &Site, parts: &request::Parts) -> Option<HeaderValue> {
    const SUFFIX: &str = "restarts";
    let group = CookieGroup::of_state(site);
    let sent = group.sent(parts).into_iter().find(|(suffix, _)| *suffix == SUFFIX);
    let restarts: u32 = sent.and_then(|(_, count)| count.parse().ok()).unwrap_or(0);
    (restarts < MAX_RESTARTS).then(|| group.set(SUFFIX, &(restarts + 1).to_string(), RESTART_SECONDS)).flatten()
}

/// The longest encrypted session. A quarter of the request head is left for other headers.
pub(super) fn max_session_bytes(site: &Site) -> usize {
    (MAX_SESSION_COOKIES * COOKIE_BYTES).min(site.local.context().max_header_bytes / 4 * 3)
}

/// The session in the request's cookies, which may have expired. The first cookie starts with the number of cookies.
pub(super) fn read_session(site: &Site, parts: &request::Parts) -> Option<Session> {
    let group = CookieGroup::of_session(site);
    let part = |index: usize| cookie(parts, &format!("{}{index}", group.prefix));
    let (count, first) = std::str::from_utf8(part(0)?).ok()?.split_once('.')?;
    let mut sealed = first.as_bytes().to_vec();
    for index in 1..count.parse::<usize>().ok()?.min(MAX_SESSION_COOKIES) {
        sealed.extend_from_slice(part(index)?);
    }
    site.open_session(&sealed)
}

/// The cookies that store a session, and delete the rest of a longer one.
pub(super) fn write_session(site: &Site, session: &Session, sealed: &str, parts: &request::Parts) -> Vec<HeaderValue> {
    let (group, count) = (CookieGroup::of_session(site), sealed.len().div_ceil(COOKIE_BYTES));
    let written = sealed.as_bytes().chunks(COOKIE_BYTES).enumerate().filter_map(|(index, part)| {
        let start = if index == 0 { format!("{count}.") } else { String::new() };
        group.set(&index.to_string(), &format!("{start}{}", std::str::from_utf8(part).ok()?), site.remaining(session))
    });
    written.chain(delete_from(&group, count, parts)).collect()
}

/// The cookies that delete a session.
pub(super) fn clear_session(site: &Site, parts: &request::Parts) -> Vec<HeaderValue> {
    delete_from(&CookieGroup::of_session(site), 0, parts)
}

fn delete_from(group: &CookieGroup<'_>, first: usize, parts: &request::Parts) -> Vec<HeaderValue> {
    let is_sent = |index: &usize| cookie(parts, &format!("{}{index}", group.prefix)).is_some();
    (first..MAX_SESSION_COOKIES).filter(is_sent).filter_map(|index| group.set(&index.to_string(), "", 0)).collect()
}
