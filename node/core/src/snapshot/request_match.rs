//! The conditions of an AuthorizationPolicy on HTTP requests.
//!
//! Backends differ in how they read a path or a repeated header. A rule that allows must hold for every reading, and
//! one that denies for any. A negated condition needs the opposite of its rule.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName};
use percent_encoding::percent_decode;
use serde::{Deserialize, Serialize};

use super::{HttpAttributes, PathRange, covers_host};
use crate::header_name::{is_covered, is_read_alike};
use crate::sanitize::PROXY_HEADERS;
use crate::sanitize::path::{hides_dots, is_unresolved, readings};

/// The headers from which common frameworks take a request's method.
const METHOD_OVERRIDES: [&str; 3] = ["x-http-method-override", "x-http-method", "x-method-override"];

/// For which readings of ambiguous traffic a condition must hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readings {
    All,
    Any,
}

impl Readings {
    pub(crate) fn negated(self) -> Readings {
        match self {
            Readings::All => Readings::Any,
            Readings::Any => Readings::All,
        }
    }
}

/// What policies inspect of a request.
#[derive(Clone, Copy, Debug)]
pub struct InspectedRequest<'a> {
    method: &'a str,
    path: &'a str,
    headers: Option<&'a HeaderMap>,
    host: Option<&'a str>,
    /// Patterns for the names of headers whose values count as the most favorable for the client.
    pending: &'a [&'a str],
    /// Patterns for the names of headers whose values count as the least favorable.
    unknown: &'a [&'a str],
}

impl<'a> InspectedRequest<'a> {
    /// `path` is normalized and has no query. Headers that are not known may be any, except that they must be given if
    /// they [override the method](Self::overrides_method).
    pub fn new(method: &'a str, path: &'a str, headers: Option<&'a HeaderMap>) -> Self {
        InspectedRequest { method, path, headers, host: None, pending: &[], unknown: &[] }
    }

    /// Adds the normalized host. Without a host, the request is denied if some host would be.
    #[must_use]
    pub fn with_host(self, host: Option<&'a str>) -> Self {
        InspectedRequest { host, ..self }
    }

    /// Names the headers that authentication has yet to set. No condition on them denies the request, so the caller must
    /// check the request again once they are set.
    #[must_use]
    pub fn with_pending_headers(self, pending: &'a [&'a str]) -> Self {
        InspectedRequest { pending, ..self }
    }

    /// Names headers whose values are not known. The request is denied if some value would be.
    pub(crate) fn with_unknown_headers(self, unknown: &'a [&'a str]) -> Self {
        InspectedRequest { unknown, ..self }
    }

    /// Says whether the proxy headers, such as `X-Forwarded-For`, are the client's own. If they are, the request is denied
    /// if some value would be.
    #[must_use]
    pub fn with_unverified_proxy_headers(self, are_unverified: bool) -> Self {
        if are_unverified { self.with_unknown_headers(&PROXY_HEADERS) } else { self }
    }

    /// Whether one of these headers asks the backend for another method.
    pub fn overrides_method(headers: &HeaderMap) -> bool {
        headers.keys().any(is_method_override)
    }
}

/// `httpAttributes`. An empty list is no condition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RequestMatch {
    /// One must match.
    pub methods: Vec<String>,
    /// None may match.
    pub not_methods: Vec<String>,
    /// One must match.
    pub paths: Vec<PathRange>,
    /// None may match.
    pub not_paths: Vec<PathRange>,
    /// All must match.
    pub headers: Vec<HeaderCondition>,
    /// None may match.
    pub not_headers: Vec<HeaderCondition>,
    /// Hostnames, which may start with `*.`. One must match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// None may match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_hosts: Vec<String>,
}

/// A request header that is present.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HeaderCondition {
    /// Its name, in lower case.
    pub name: String,
    /// Its value; `None` is any.
    pub value: Option<String>,
}

impl RequestMatch {
    /// Whether a header with this name, in any spelling, is in a condition.
    pub(crate) fn may_read_header(&self, name: &HeaderName) -> bool {
        let mut conditions = self.headers.iter().chain(&self.not_headers);
        conditions.any(|header| is_read_alike(&header.name, name.as_str()))
    }

    /// Whether it has a condition on headers.
    pub fn reads_headers(&self) -> bool {
        !self.headers.is_empty() || !self.not_headers.is_empty()
    }

    pub(crate) fn matches(&self, request: InspectedRequest<'_>, which: Readings) -> bool {
        let InspectedRequest { method, path, headers, .. } = request;
        let mut overrides = headers.into_iter().flat_map(method_overrides);
        let is_method = self.matches_method(method, which);
        let is_excluded = |other: String| has_method(&self.not_methods, &other, Readings::Any);
        let is_method = match which {
            Readings::Any => is_method || overrides.any(|other| self.matches_method(&other, which)),
            // `methods` keeps its released meaning.
            Readings::All => is_method && (self.not_methods.is_empty() || !overrides.any(is_excluded)),
        };
        is_method
            && (self.paths.is_empty() || has_path(&self.paths, path, which))
            && (self.not_paths.is_empty() || !has_path(&self.not_paths, path, which.negated()))
            && self.matches_host(request.host, which)
            && self.headers.iter().all(|header| header.matches(request, which))
            && !self.not_headers.iter().any(|header| header.matches(request, which.negated()))
    }

    /// Whether a request matches in a policy that `denies`, or else in one that allows.
    pub fn selects(&self, request: InspectedRequest<'_>, denies: bool) -> bool {
        self.matches(request, if denies { Readings::Any } else { Readings::All })
    }

    /// Whether it has a condition on the host.
    pub(crate) fn reads_host(&self) -> bool {
        !self.hosts.is_empty() || !self.not_hosts.is_empty()
    }

    pub(crate) fn matches_host(&self, host: Option<&str>, which: Readings) -> bool {
        let Some(host) = host else { return !self.reads_host() || which == Readings::Any };
        let is_among = |patterns: &[String]| patterns.iter().any(|pattern| covers_host(pattern, host));
        (self.hosts.is_empty() || is_among(&self.hosts)) && !is_among(&self.not_hosts)
    }

    fn matches_method(&self, method: &str, which: Readings) -> bool {
        (self.methods.is_empty() || has_method(&self.methods, method, which))
            && !has_method(&self.not_methods, method, which.negated())
    }

    /// The same conditions in the released form, if that can have them.
    pub(crate) fn released(&self) -> Option<HttpAttributes> {
        let released = HttpAttributes { methods: self.methods.clone(), paths: self.paths.clone() };
        (RequestMatch::from(&released) == *self).then_some(released)
    }
}

impl From<&HttpAttributes> for RequestMatch {
    fn from(HttpAttributes { methods, paths }: &HttpAttributes) -> Self {
        RequestMatch { methods: methods.clone(), paths: paths.clone(), ..RequestMatch::default() }
    }
}

impl HttpAttributes {
    /// Whether a request matches. `path` is normalized and has no query. If it hides dot segments, every path that
    /// they may lead to must match too.
    pub fn hold_for(&self, method: &str, path: &str) -> bool {
        (self.methods.is_empty() || has_method(&self.methods, method, Readings::All))
            && (self.paths.is_empty() || has_path(&self.paths, path, Readings::All))
    }
}

/// Runs for every header of every request, so it first checks the letters with which [`METHOD_OVERRIDES`] begin.
#[inline(always)]
pub(crate) fn is_method_override(name: &HeaderName) -> bool {
    names_method_override(name.as_str().as_bytes())
}

/// Like [`is_method_override`], for a name in lower case.
#[inline(always)]
pub(crate) fn names_method_override(name: &[u8]) -> bool {
    matches!(name, [b'x', _, b'h' | b'm', ..])
        && str::from_utf8(name).is_ok_and(|name| METHOD_OVERRIDES.iter().any(|known| is_read_alike(name, known)))
}

/// The methods that headers ask the backend for.
pub(crate) fn method_overrides(headers: &HeaderMap) -> impl Iterator<Item = String> {
    headers
        .iter()
        .filter(|(name, _)| is_method_override(name))
        .flat_map(|(_, line)| list_items(line.as_bytes()))
        .filter(|item| !item.is_empty())
        .map(|item| String::from_utf8_lossy(item).to_ascii_uppercase())
}

/// Common frameworks run the handler of GET for HEAD.
fn has_method(methods: &[String], method: &str, which: Readings) -> bool {
    let is_alike =
        |known: &str| known.eq_ignore_ascii_case(method) || known == "GET" && method.eq_ignore_ascii_case("HEAD");
    methods.iter().any(|known| known == method || which == Readings::Any && is_alike(known))
}

fn has_path(ranges: &[PathRange], path: &str, which: Readings) -> bool {
    let covered = |path: &str| ranges.iter().any(|range| covers(range, path, which));
    match which {
        // The request is older than the policy, and a backend may take its path for any other.
        _ if is_unresolved(path) => which == Readings::Any,
        // Only dot segments can lead out of a range.
        Readings::All => covered(path) && (!hides_dots(path) || readings(path).iter().all(|path| covered(path))),
        Readings::Any => covered(path) || readings(path).iter().any(|path| covered(path)),
    }
}

/// Common frameworks ignore the case of a path, and a slash at its end.
fn covers(range: &PathRange, path: &str, which: Readings) -> bool {
    let is_lenient = which == Readings::Any;
    let after = |start: &str| {
        let start = start.trim_end_matches('/');
        let (own, rest) = path.split_at_checked(start.len())?;
        (own == start || is_lenient && own.eq_ignore_ascii_case(start)).then_some(rest)
    };
    match range {
        PathRange::Exact(exact) => path == exact || is_lenient && matches!(after(exact), Some("" | "/")),
        PathRange::Prefix(prefix) => after(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
        PathRange::Unknown => is_lenient,
    }
}

impl HeaderCondition {
    /// A condition from its parts.
    pub fn new(name: String, value: Option<String>) -> Self {
        HeaderCondition { name, value }
    }

    fn matches(&self, request: InspectedRequest<'_>, which: Readings) -> bool {
        let is_among = |patterns: &[&str]| patterns.iter().any(|pattern| is_covered(pattern, &self.name));
        if is_among(request.pending) {
            return which == Readings::All;
        }
        let Some(headers) = request.headers.filter(|_| !is_among(request.unknown)) else {
            return which == Readings::Any;
        };
        let alike = headers.iter().filter(|(name, _)| is_read_alike(name.as_str(), &self.name));
        let mut lines = alike.map(|(_, line)| line.as_bytes());
        let is_value = |text: &[u8]| self.value.as_ref().is_none_or(|value| value.as_bytes() == text.trim_ascii());
        match which {
            Readings::All => headers.contains_key(&self.name) && lines.all(is_value),
            Readings::Any => {
                let items = Vec::from_iter(lines.flat_map(list_items));
                let mut wanted = self.value.iter().flat_map(|value| list_items(value.as_bytes()));
                // The header for a claim has escapes, such as for the commas in an item of a list.
                let is_escaped = |sent: &&[u8]| {
                    let decoded = Cow::<[u8]>::from(percent_decode(sent));
                    self.value.as_ref().is_some_and(|value| decoded.eq_ignore_ascii_case(value.as_bytes()))
                };
                !items.is_empty() && wanted.all(|item| items.iter().any(|sent| sent.eq_ignore_ascii_case(item)))
                    || items.iter().any(is_escaped)
            }
        }
    }
}

fn list_items(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_override_can_only_deny() {
        let all_but_delete = RequestMatch { not_methods: vec!["DELETE".to_owned()], ..RequestMatch::default() };
        let delete = RequestMatch { methods: vec!["DELETE".to_owned()], ..RequestMatch::default() };
        for name in ["x-http-method-override", "x-http-method", "x-method-override", "x_http_method"] {
            for (value, is_denied) in [("DELETE", true), ("put, delete", true), ("PUT", false), ("", false)] {
                let mut headers = HeaderMap::new();
                headers.insert(name, http::HeaderValue::from_static(value));
                let post = InspectedRequest::new("POST", "/", Some(&headers));
                assert_eq!(delete.matches(post, Readings::Any), is_denied, "{name}: {value}");
                assert_eq!(all_but_delete.matches(post, Readings::All), !is_denied, "{name}: {value}");
                assert!(!delete.matches(post, Readings::All), "{name}: {value}");
            }
        }
        assert!(!delete.matches(InspectedRequest::new("POST", "/", None), Readings::Any));
    }

    #[test]
    fn an_escaped_item_of_a_list_can_only_deny() {
        let group = HeaderCondition::new("x-groups".to_owned(), Some("cn=ext,dc=shop".to_owned()));
        let mut headers = HeaderMap::new();
        headers.insert("x-groups", http::HeaderValue::from_static("staff,CN=ext%2CDC=shop"));
        let request = InspectedRequest::new("GET", "/", Some(&headers));
        assert!(group.matches(request, Readings::Any) && !group.matches(request, Readings::All));
    }

    #[test]
    fn denying_get_denies_head_but_allowing_it_does_not_allow_head() {
        let get = RequestMatch { methods: vec!["GET".to_owned()], ..RequestMatch::default() };
        let head = InspectedRequest::new("HEAD", "/", None);
        assert!(get.matches(head, Readings::Any) && !get.matches(head, Readings::All));
    }
}
