//! Finds the credentials of a request, and removes those that are meant only for the gateway.

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, request};

use crate::cookie;
use crate::sanitize::Canonical;
use crate::snapshot::{CredentialSource, Filter, Jwt};
use crate::template::RequestVariables;

/// The start of the names of a login session's cookies.
pub const SESSION_COOKIE: &str = "meshgate-session-";

/// The start of the names of the cookies that tie a login to its browser.
pub const STATE_COOKIE: &str = "meshgate-login-";

static PASSWORD: [CredentialSource; 1] = [CredentialSource::Header { name: AUTHORIZATION, prefix: String::new() }];

/// A token or an API key that is not verified yet.
pub struct Credential(Text);

enum Text {
    /// Shares the bytes of the request head.
    Header {
        value: HeaderValue,
        start: usize,
    },
    Copied(Vec<u8>),
}

impl Credential {
    /// Its text.
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Text::Header { value, start } => value.as_bytes()[*start..].trim_ascii(),
            Text::Copied(bytes) => bytes,
        }
    }
}

/// A credential occurs more than once. A backend might read another one than the filter has verified.
pub(crate) struct Repeated;

/// The credential in the first of the sources that has one.
pub(crate) fn find(
    sources: &[CredentialSource],
    parts: &request::Parts,
    canonical: &Canonical,
) -> Result<Option<Credential>, Repeated> {
    for source in sources {
        let found = match source {
            CredentialSource::Header { name, prefix } => single(parts.headers.get_all(name).iter())?
                .filter(|value| has_prefix(value, prefix))
                .map(|value| Text::Header { value: value.clone(), start: prefix.len() }),
            CredentialSource::Cookie(name) => {
                let mut values = cookies(parts).filter(|(found, _)| *found == name.as_bytes());
                let first = values.next().map(|(_, value)| value);
                // A browser repeats a cookie that was set for several paths or domains, which is harmless if it is equal.
                if values.any(|(_, value)| Some(value) != first) {
                    return Err(Repeated);
                }
                first.map(|value| Text::Copied(value.to_vec()))
            }
            CredentialSource::Query(name) => {
                let query = canonical.query.as_deref().unwrap_or_default();
                single(form_urlencoded::parse(query.as_bytes()).filter(|(found, _)| found == name))?
                    .map(|(_, value)| Text::Copied(value.into_owned().into_bytes()))
            }
        };
        if let Some(found) = found.map(Credential).filter(|found| !found.as_bytes().is_empty()) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn single<T>(mut values: impl Iterator<Item = T>) -> Result<Option<T>, Repeated> {
    let first = values.next();
    if first.is_some() && values.next().is_some() { Err(Repeated) } else { Ok(first) }
}

/// Many backends split at any white space, so a tab matches a space.
fn has_prefix(value: &HeaderValue, prefix: &str) -> bool {
    let matches = |(found, wanted): (&u8, u8)| found.eq_ignore_ascii_case(&wanted) || *found == b'\t' && wanted == b' ';
    value.len() >= prefix.len() && value.as_bytes().iter().zip(prefix.bytes()).all(matches)
}

/// The cookies that filters have removed from a request. The filters of later policies still read them.
#[derive(Clone, Default)]
struct RemovedCookies(Vec<u8>);

/// The names and values of the cookies that the client sent, including those that were removed since.
pub fn cookies(parts: &request::Parts) -> impl Iterator<Item = (&[u8], &[u8])> {
    let removed = parts.extensions.get::<RemovedCookies>().map_or(&[][..], |removed| &removed.0);
    cookie::all(&parts.headers).chain(cookie::parse(removed))
}

/// Whether a request has a session cookie of any login.
pub(crate) fn has_session(parts: &request::Parts) -> bool {
    cookies(parts).any(|(name, _)| is_of_kind(name, SESSION_COOKIE))
}

fn is_of_kind(name: &[u8], kind: &str) -> bool {
    let name = name.strip_prefix(b"__Host-").or_else(|| name.strip_prefix(b"__Secure-")).unwrap_or(name);
    name.starts_with(kind.as_bytes())
}

fn is_login_cookie(name: &[u8]) -> bool {
    is_of_kind(name, SESSION_COOKIE) || is_of_kind(name, STATE_COOKIE)
}

/// Removes the cookies of all logins.
pub fn remove_login_cookies(headers: &mut HeaderMap) {
    cookie::remove(headers, &is_login_cookie);
}

/// The parts of a request that an authentication filter reserves for the gateway.
#[derive(Clone, Copy, Default)]
pub struct Reserved<'t> {
    /// The credentials that the backend does not get.
    sources: &'t [CredentialSource],
    login_cookies: bool,
    client_header: Option<&'t HeaderName>,
    /// Those of a token, and those of a login.
    claim_headers: [&'t [(String, HeaderName)]; 2],
}

impl<'t> Reserved<'t> {
    /// Returns `None` for a filter that reads no credential itself.
    pub(crate) fn by(filter: &'t Filter) -> Option<Self> {
        let none = Reserved::default();
        let of_token = |jwt: &'t Jwt| Reserved {
            sources: if jwt.forward_token { &[] } else { &jwt.from },
            claim_headers: [&jwt.claims.to_headers, &[]],
            ..none
        };
        Some(match filter {
            Filter::BasicAuth(_) => Reserved { sources: &PASSWORD, ..none },
            Filter::ApiKeys(keys) => Reserved { sources: &keys.from, client_header: Some(&keys.client_header), ..none },
            Filter::Jwt(jwt) => of_token(jwt),
            Filter::Oidc(login) => {
                let bearer = login.bearer.as_deref().map_or(none, of_token);
                let claim_headers = [bearer.claim_headers[0], &login.claims.to_headers];
                Reserved { login_cookies: true, claim_headers, ..bearer }
            }
            _ => return None,
        })
    }

    /// One more identity header.
    pub(crate) fn header(name: &'t HeaderName) -> Self {
        Reserved { client_header: Some(name), ..Reserved::default() }
    }

    /// The sources of a filter that hold anything other than the token that it has verified.
    pub fn unverified(jwt: &'t Jwt, verified: &[u8], parts: &request::Parts, canonical: &Canonical) -> Vec<Self> {
        if !jwt.forward_token || jwt.from.len() == 1 {
            return Vec::new();
        }
        let is_unverified = |source: &&[CredentialSource]| match find(source, parts, canonical) {
            Ok(found) => found.is_some_and(|token| token.as_bytes() != verified),
            Err(Repeated) => true,
        };
        jwt.from.chunks(1).filter(is_unverified).map(|sources| Reserved { sources, ..Reserved::default() }).collect()
    }

    /// The headers in which the filter tells the backend who the client is. A client must not set them.
    pub fn identity_headers(self) -> impl Iterator<Item = &'t HeaderName> {
        self.claim_headers.into_iter().flatten().map(|(_, name)| name).chain(self.client_header)
    }

    /// Whether a header may hold its credential.
    pub fn has_header(self, header: &HeaderName) -> bool {
        self.sources.iter().any(|source| matches!(source, CredentialSource::Header { name, .. } if name == header))
    }

    /// Whether another filter reads its credentials from the same places.
    pub fn has_same_credentials(self, other: Reserved<'_>) -> bool {
        self.sources == other.sources && self.login_cookies == other.login_cookies
    }

    /// Removes its credentials from a copy of a request's headers.
    pub fn redact(self, headers: &mut HeaderMap) {
        let mut withheld = Withheld::default();
        withheld.mark(self, headers);
        withheld.remove_headers(headers);
    }

    fn has_cookie(self, found: &[u8]) -> bool {
        self.login_cookies && is_login_cookie(found)
            || self.sources.iter().any(|it| matches!(it, CredentialSource::Cookie(name) if name.as_bytes() == found))
    }
}

/// The credentials of one request that only access filters may see.
#[derive(Clone, Default)]
pub struct Withheld {
    headers: Vec<WithheldHeader>,
    parameters: Vec<String>,
}

#[derive(Clone)]
struct WithheldHeader {
    name: HeaderName,
    value: HeaderValue,
    /// What remains of the value without the credential.
    redacted: Option<HeaderValue>,
}

impl Withheld {
    /// Whether nothing remains to be removed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.headers.is_empty() && self.parameters.is_empty()
    }

    /// Adds a filter's credentials. Cookies leave the head at once, so that no authorization service gets a session.
    pub fn add(&mut self, reserved: Reserved<'_>, parts: &mut request::Parts) {
        if let Some(cookies) = self.mark(reserved, &mut parts.headers) {
            let removed = &mut parts.extensions.get_or_insert_default::<RemovedCookies>().0;
            removed.push(b';');
            removed.extend(cookies);
        }
    }

    /// Returns the cookies that it has removed.
    fn mark(&mut self, reserved: Reserved<'_>, headers: &mut HeaderMap) -> Option<Vec<u8>> {
        let mut has_cookies = reserved.login_cookies;
        for source in reserved.sources {
            match source {
                CredentialSource::Header { name, prefix } => {
                    if headers.get_all(name).iter().any(|value| has_prefix(value, prefix)) {
                        self.add_header(name, headers, None);
                    }
                }
                CredentialSource::Cookie(_) => has_cookies = true,
                CredentialSource::Query(name) => self.add_parameter(name),
            }
        }
        has_cookies.then(|| cookie::remove(headers, &|name| reserved.has_cookie(name))).flatten()
    }

    fn add_header(&mut self, name: &HeaderName, headers: &HeaderMap, redacted: Option<HeaderValue>) {
        self.headers.extend(headers.get(name).cloned().map(|value| WithheldHeader {
            name: name.clone(),
            value,
            redacted,
        }));
    }

    /// Adds the headers into which a credential was copied: those that differ from their `redacted` form.
    pub fn add_copies(&mut self, headers: &HeaderMap, redacted: &HeaderMap) {
        for name in headers.keys().filter(|name| headers.get(*name) != redacted.get(*name)) {
            self.add_header(name, headers, redacted.get(name).cloned());
        }
    }

    /// Adds a query parameter.
    pub fn add_parameter(&mut self, name: &str) {
        self.parameters.push(name.to_owned());
    }

    /// Lets the backend have a header after all.
    pub fn keep_header(&mut self, name: &HeaderName) {
        self.headers.retain(|withheld| withheld.name != name);
    }

    /// Removes the headers, except those that a later filter has replaced with a value for the backend.
    pub fn remove_headers(&mut self, headers: &mut HeaderMap) {
        while let Some(WithheldHeader { name, value, redacted }) = self.headers.pop() {
            if headers.get(&name) == Some(&value) {
                match redacted {
                    Some(rest) => headers.insert(name, rest),
                    None => headers.remove(name),
                };
            }
        }
    }

    /// A query without the parameters, however their names are escaped. Returns `None` if it has none of them.
    pub fn strip_query(&self, query: &[u8]) -> Option<Vec<u8>> {
        let is_withheld =
            |pair: &[u8]| form_urlencoded::parse(pair).any(|(name, _)| self.parameters.iter().any(|it| *it == name));
        let pairs = || query.split(|byte| *byte == b'&');
        (!self.parameters.is_empty() && pairs().any(is_withheld))
            .then(|| pairs().filter(|pair| !is_withheld(pair)).collect::<Vec<_>>().join(&b'&'))
    }

    /// A request's target without the parameters. Returns `None` if it has none of them.
    pub fn strip_target(&self, request: &RequestVariables<'_>) -> Option<RedactedTarget> {
        let query = self.strip_query(request.canonical.query.as_ref()?.as_bytes())?;
        let query = (!query.is_empty()).then(|| String::from_utf8_lossy(&query).into_owned());
        let mut halves = request.target.splitn(2, |byte| *byte == b'?');
        let mut sent = halves.next().unwrap_or_default().to_vec();
        if let Some(rest) = halves.next().and_then(|query| self.strip_query(query)).filter(|rest| !rest.is_empty()) {
            sent.push(b'?');
            sent.extend(rest);
        }
        Some(RedactedTarget { canonical: Canonical { query, ..request.canonical.clone() }, sent })
    }
}

/// A request's target without its credentials.
#[derive(Clone)]
pub struct RedactedTarget {
    canonical: Canonical,
    /// In the client's spelling.
    sent: Vec<u8>,
}

impl RedactedTarget {
    /// Puts it in place of the request's own.
    pub fn apply<'r>(&'r self, request: RequestVariables<'r>) -> RequestVariables<'r> {
        RequestVariables { canonical: &self.canonical, target: &self.sent, ..request }
    }
}

/// A copy of a request without its credentials, for templates that are expanded while access filters still need them.
pub struct RedactedRequest {
    headers: HeaderMap,
    target: Option<RedactedTarget>,
}

impl RedactedRequest {
    /// Returns `None` if nothing is reserved.
    pub fn new<'t>(reserved: impl Iterator<Item = Reserved<'t>>, request: &RequestVariables<'_>) -> Option<Self> {
        let mut withheld = Withheld::default();
        let mut headers = None;
        for reserved in reserved {
            withheld.mark(reserved, headers.get_or_insert_with(|| request.headers.clone()));
        }
        let mut headers = headers?;
        withheld.remove_headers(&mut headers);
        Some(RedactedRequest { headers, target: withheld.strip_target(request) })
    }

    /// Puts it in place of the request itself.
    pub fn apply<'r>(&'r self, request: RequestVariables<'r>) -> RequestVariables<'r> {
        let request = RequestVariables { headers: &self.headers, ..request };
        self.target.as_ref().map_or(request, |target| target.apply(request))
    }
}
