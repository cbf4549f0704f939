//! The pure part of route filters: functions that read and modify request and response heads.

use std::borrow::Cow;

use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TE, TRAILER, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};

use crate::header_name::remove_other_spellings;
use crate::header_value;
use crate::route_regex::RouteRegex;
use crate::sanitize::path::{assembled, decoded, hides_dots, rewritten};
use crate::sanitize::{Refused, join_cookies};
use crate::snapshot::{HeaderModifier, PathRewrite, Redirect, Rewrite};

mod auth;
mod cors;
mod response_rewrite;
mod sign_in;

#[doc(hidden)]
pub use crate::compat::filter::*;
pub use auth::{auth_header, auth_template, remove_lookalikes};
pub(crate) use cors::nginx_preflight;
pub use cors::{allow_origin, nginx_allow_origin, preflight};
pub use response_rewrite::{rewrite_cookies, rewrite_redirects};
#[doc(hidden)]
pub use sign_in::{VARIABLES, sign_in};

/// The rejection for a path whose captured groups would escape the rewrite template.
const ESCAPES_REWRITE: Refused =
    Refused { status: StatusCode::BAD_REQUEST, reason: "path_leaves_rewrite", close: false };

/// How a request's path was matched.
#[derive(Clone, Copy, Debug)]
pub enum MatchedPath<'a> {
    /// By an exact match.
    Exact,
    /// By this prefix.
    Prefix(&'a str),
    /// By this regex.
    Regex(&'a RouteRegex),
}

/// The request data needed to build a redirect.
#[derive(Clone, Copy, Debug)]
pub struct RedirectContext<'a> {
    /// The client's scheme: `http` or `https`.
    pub scheme: &'a str,
    /// Canonical host, without port.
    pub host: &'a str,
    /// Port of the listener (logical).
    pub listener_port: u16,
    /// Normalised path.
    pub path: &'a str,
    /// Query without `?`.
    pub query: Option<&'a str>,
    /// How the path was matched.
    pub matched: MatchedPath<'a>,
}

/// The `Location` of a redirect (HTTPRouteFilter RequestRedirect: scheme, port and path rules).
///
/// The port is the filter's port, else the well-known port of the filter's scheme, else the listener's. The port in the
/// request's authority is never used. The default port of the scheme is omitted.
pub fn redirect_location(redirect: &Redirect, context: &RedirectContext<'_>) -> String {
    if let Some(location) = &redirect.location {
        return location.clone();
    }
    let scheme = redirect.scheme.as_deref().unwrap_or(context.scheme);
    let host = redirect.hostname.as_deref().unwrap_or(context.host);
    let well_known = match scheme {
        "http" => Some(80),
        "https" => Some(443),
        _ => None,
    };
    let implied = redirect.scheme.as_ref().and(well_known).unwrap_or(context.listener_port);
    let port = redirect.port.unwrap_or(implied);
    let path = redirect.path.as_ref().and_then(|path| rewrite_path(path, context.path, context.matched).ok()?);
    let path = path.as_deref().unwrap_or(context.path);
    let mut location = format!("{scheme}://{host}");
    if well_known != Some(port) {
        location.push_str(&format!(":{port}"));
    }
    location.push_str(path);
    if let Some(query) = context.query {
        location.push('?');
        location.push_str(query);
    }
    location
}

/// Rewrites a path. The result is normalised and has no dot segments. Returns `None` if a prefix is to be replaced but
/// none matched, and an error if the captured groups would escape a template.
fn rewrite_path(rewrite: &PathRewrite, path: &str, matched: MatchedPath<'_>) -> Result<Option<String>, Refused> {
    let is_dots = |segment: &str| matches!(segment, "." | "..");
    let within = |template: &str| assembled(&expand_template(template, path, matched)).ok_or(ESCAPES_REWRITE);
    match rewrite {
        PathRewrite::Full(full) => Ok(Some(rewritten(full))),
        // The template may have dot segments of its own. Any that remain without those came from the client.
        PathRewrite::Template(template) if template.split('/').any(is_dots) => {
            let without: Vec<&str> = template.split('/').filter(|segment| !is_dots(segment)).collect();
            within(&without.join("/"))?;
            Ok(Some(rewritten(&expand_template(template, path, matched))))
        }
        PathRewrite::Template(template) => within(template).map(Some),
        // Access rules were checked for where the dots lead from the old prefix, not from the new one.
        PathRewrite::Prefix(_) if hides_dots(path) => Err(ESCAPES_REWRITE),
        PathRewrite::Prefix(replacement) => Ok(replace_prefix(replacement, path, matched)),
    }
}

/// The spelling of a path that a rule's regex has matched. A class that replaces ingress-nginx routes by the decoded one.
pub(crate) fn as_matched<'p>(regex: &RouteRegex, path: &'p str) -> Cow<'p, str> {
    let is_decoded = (path.contains('%') || path.contains("//")) && !regex.is_match(path);
    is_decoded.then(|| decoded(path)).flatten().map_or(Cow::Borrowed(path), Cow::Owned)
}

fn replace_prefix(replacement: &str, path: &str, matched: MatchedPath<'_>) -> Option<String> {
    let MatchedPath::Prefix(prefix) = matched else { return None };
    let rest = path.strip_prefix(prefix.trim_end_matches('/'))?;
    // `rest` is part of a normalised path, so only the replacement needs normalising.
    let replacement = rewritten(replacement);
    if rest.is_empty() {
        return Some(replacement);
    }
    rest.starts_with('/').then(|| format!("{}{rest}", replacement.trim_end_matches('/')))
}

/// Replaces `$1` to `$9` in a template with the regex's capture groups in `path`. Missing groups are empty. Any other
/// `$` is literal.
fn expand_template(template: &str, path: &str, matched: MatchedPath<'_>) -> String {
    let spelling;
    let groups = match matched {
        MatchedPath::Regex(regex) => {
            spelling = as_matched(regex, path);
            Some(regex.groups(&spelling))
        }
        MatchedPath::Exact | MatchedPath::Prefix(_) => None,
    };
    let mut filled = String::with_capacity(template.len() + path.len());
    let mut rest = template;
    while let Some((before, after)) = rest.split_once('$') {
        filled.push_str(before);
        match after.chars().next().and_then(|digit| digit.to_digit(10)) {
            Some(number) if number > 0 => {
                filled.push_str(groups.as_ref().and_then(|groups| groups.get(number as usize)).unwrap_or_default());
                rest = after.get(1..).unwrap_or_default();
            }
            _ => {
                filled.push('$');
                rest = after;
            }
        }
    }
    filled.push_str(rest);
    filled
}

/// Applies a header modifier in the order set, add, remove. Invalid names and values are skipped. So are framing
/// headers and `Host`: a route that could set `Transfer-Encoding` could smuggle requests.
pub fn modify_headers(modifier: &HeaderModifier, headers: &mut HeaderMap) {
    for (name, value) in &modifier.set {
        if let Some((name, value)) = field(name, value) {
            headers.insert(name, value);
        }
    }
    for (name, value) in &modifier.add {
        if let Some((name, value)) = field(name, value) {
            headers.append(name, value);
        }
    }
    for name in modifier.remove.iter().filter_map(|name| modifiable(name)) {
        headers.remove(name);
    }
}

/// Like [`modify_headers`], and removes the other spellings of the headers that the modifier sets or removes.
/// An added `Cookie` is joined to the client's, because many servers read only one such line (RFC 6265 5.4).
pub fn modify_request_headers(modifier: &HeaderModifier, headers: &mut HeaderMap) {
    for name in modifier.set.iter().map(|(name, _)| name).chain(&modifier.remove) {
        remove_other_spellings(headers, name);
    }
    modify_headers(modifier, headers);
    if adds_cookie(modifier) {
        join_cookies(headers);
    }
}

/// Whether a modifier may read or replace the field with this lower-case name. Any other field can stay out of its map.
pub fn needs_field(modifier: &HeaderModifier, name: &[u8]) -> bool {
    let mut names = modifier.set.iter().map(|(name, _)| name).chain(&modifier.remove);
    names.any(|it| it.as_bytes().eq_ignore_ascii_case(name)) || name == b"cookie" && adds_cookie(modifier)
}

fn adds_cookie(modifier: &HeaderModifier) -> bool {
    modifier.add.iter().any(|(name, _)| name.eq_ignore_ascii_case("cookie"))
}

fn field(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    Some((modifiable(name)?, header_value::from_text(value.trim())?))
}

/// Parses a header name, and returns it only if routes may modify that header.
pub fn modifiable(name: &str) -> Option<HeaderName> {
    const OURS: [HeaderName; 7] = [CONNECTION, CONTENT_LENGTH, HOST, TE, TRAILER, TRANSFER_ENCODING, UPGRADE];
    HeaderName::from_bytes(name.as_bytes()).ok().filter(|name| !OURS.contains(name))
}

/// Applies a rewrite: puts a new host into `Host`, and returns the new path if there is one.
///
/// # Errors
/// The client's path would escape from the rewrite's template.
pub fn apply_rewrite(
    rewrite: &Rewrite,
    path: &str,
    matched: MatchedPath<'_>,
    headers: &mut HeaderMap,
) -> Result<Option<String>, Refused> {
    if let Some(host) = &rewrite.hostname
        && let Some(value) = header_value::from_text(host.as_str())
    {
        headers.insert(HOST, value);
    }
    rewrite.path.as_ref().map_or(Ok(None), |new| rewrite_path(new, path, matched))
}

/// Makes the `ETag` of a changed body weak, because a strong one promises the same bytes (RFC 9110 8.8.1).
pub fn weaken_etag(headers: &mut http::HeaderMap) {
    if let Some(tag) = headers.get_mut(http::header::ETAG).filter(|tag| !tag.as_bytes().starts_with(b"W/"))
        && let Ok(weak) = http::HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat())
    {
        *tag = weak;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::route_regex::{RegexCache, RegexContext};
    use crate::snapshot::{BackendTarget, Filter};

    const REDIRECT: Redirect = Redirect {
        scheme: None,
        hostname: None,
        path: None,
        port: None,
        status: 302,
        location: None,
        unless_tls: false,
    };

    fn context(scheme: &'static str, listener_port: u16) -> RedirectContext<'static> {
        RedirectContext {
            scheme,
            host: "example.org",
            listener_port,
            path: "/a/b",
            query: Some("q=1"),
            matched: MatchedPath::Prefix("/a"),
        }
    }

    #[test]
    fn the_port_of_a_redirect_follows_the_specification() {
        // Columns: client scheme, listener port, redirect scheme, redirect port, start of the Location.
        let cases = [
            ("http", 80, None, None, "http://example.org/"),
            ("http", 80, None, Some(80), "http://example.org/"),
            ("http", 80, None, Some(8080), "http://example.org:8080/"),
            ("http", 80, Some("https"), None, "https://example.org/"),
            ("http", 80, Some("https"), Some(443), "https://example.org/"),
            ("http", 80, Some("https"), Some(8443), "https://example.org:8443/"),
            ("http", 8080, None, None, "http://example.org:8080/"),
            ("http", 8080, None, Some(80), "http://example.org/"),
            ("http", 8080, Some("https"), None, "https://example.org/"),
            ("https", 443, None, None, "https://example.org/"),
            ("https", 443, None, Some(443), "https://example.org/"),
            ("https", 443, None, Some(8443), "https://example.org:8443/"),
            ("https", 443, Some("http"), None, "http://example.org/"),
            ("https", 443, Some("http"), Some(80), "http://example.org/"),
            ("https", 443, Some("http"), Some(8080), "http://example.org:8080/"),
            ("http", 80, Some("http"), Some(443), "http://example.org:443/"),
        ];
        for (client, listener_port, scheme, port, expected) in cases {
            let redirect = Redirect { scheme: scheme.map(Into::into), port, ..REDIRECT };
            let location = redirect_location(&redirect, &context(client, listener_port));
            assert_eq!(location, format!("{expected}a/b?q=1"), "{client} {listener_port} {scheme:?} {port:?}");
        }
    }

    #[test]
    fn a_redirect_replaces_host_and_path_and_keeps_the_query() {
        let to = |path| Redirect { hostname: Some("example.com".into()), path: Some(path), ..REDIRECT };
        let full = redirect_location(&to(PathRewrite::Full("/x".into())), &context("http", 80));
        assert_eq!(full, "http://example.com/x?q=1");
        let prefix = redirect_location(&to(PathRewrite::Prefix("/x".into())), &context("http", 80));
        assert_eq!(prefix, "http://example.com/x/b?q=1");
    }

    #[test]
    fn prefixes_are_replaced_by_whole_segments() {
        // The specification's table (HTTPPathModifier), then the cases that it leaves open.
        let cases = [
            ("/foo/bar", "/foo", "/xyz", "/xyz/bar"),
            ("/foo/bar", "/foo", "/xyz/", "/xyz/bar"),
            ("/foo/bar", "/foo/", "/xyz", "/xyz/bar"),
            ("/foo/bar", "/foo/", "/xyz/", "/xyz/bar"),
            ("/foo", "/foo", "/xyz", "/xyz"),
            ("/foo/", "/foo", "/xyz", "/xyz/"),
            ("/foo/bar", "/foo", "", "/bar"),
            ("/foo/", "/foo", "", "/"),
            ("/foo", "/foo", "", "/"),
            ("/foo/", "/foo", "/", "/"),
            ("/foo", "/foo", "/", "/"),
            ("/foo/bar", "/foo", "/", "/bar"),
            ("/bar", "/", "/xyz", "/xyz/bar"),
            ("/", "/", "/xyz", "/xyz/"),
            ("/foo/bar", "/foo", "/a/../b", "/b/bar"),
        ];
        for (path, prefix, replacement, expected) in cases {
            let new = replace_prefix(replacement, path, MatchedPath::Prefix(prefix));
            assert_eq!(new.as_deref(), Some(expected), "{path} {prefix} {replacement}");
        }
        assert_eq!(replace_prefix("/x", "/foo", MatchedPath::Exact), None);
    }

    fn modifier(set: &[(&str, &str)], add: &[(&str, &str)], remove: &[&str]) -> HeaderModifier {
        let pairs = |list: &[(&str, &str)]| list.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        HeaderModifier { set: pairs(set), add: pairs(add), remove: remove.iter().map(|&name| name.into()).collect() }
    }

    #[test]
    fn headers_are_set_added_and_removed_in_any_case() {
        let mut headers = HeaderMap::new();
        headers.append("x-set", HeaderValue::from_static("old"));
        headers.append("x-set", HeaderValue::from_static("older"));
        headers.append("x-add", HeaderValue::from_static("one"));
        headers.append("x-gone", HeaderValue::from_static("x"));
        modify_headers(&modifier(&[("X-Set", "new")], &[("x-ADD", "two")], &["X-Gone"]), &mut headers);
        let values = |name: &str| headers.get_all(name).iter().map(HeaderValue::as_bytes).collect::<Vec<_>>().concat();
        assert_eq!(values("x-set"), b"new");
        assert_eq!(values("x-add"), b"onetwo");
        assert_eq!(values("x-gone"), b"");
    }

    #[test]
    fn framing_and_nonsense_are_left_alone() {
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("3"));
        let bad =
            modifier(&[("Transfer-Encoding", "chunked"), ("a b", "x"), ("x-a", "a\r\nb: c")], &[], &["content-length"]);
        modify_headers(&bad, &mut headers);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers.get(CONTENT_LENGTH), Some(&HeaderValue::from_static("3")));
    }

    #[test]
    fn a_rewrite_changes_host_and_path() {
        let rewrite = Rewrite { hostname: Some("one.example".into()), path: Some(PathRewrite::Full("/x".into())) };
        let filters = [Filter::RequestHeaders(modifier(&[("x-a", "b")], &[], &[])), Filter::Rewrite(rewrite)];
        let mut headers = HeaderMap::new();
        let result = apply_request(&filters, "/foo", MatchedPath::Exact, &mut headers).expect("no template");
        assert_eq!(result.as_deref(), Some("/x"));
        assert_eq!(headers.get(HOST), Some(&HeaderValue::from_static("one.example")));
        assert_eq!(headers.get("x-a"), Some(&HeaderValue::from_static("b")));
    }

    #[test]
    fn a_mirror_gets_its_fraction() {
        let mirror = |numerator, denominator| {
            let target = BackendTarget::Invalid { reason: format!("{numerator}/{denominator}") };
            Filter::Mirror(crate::snapshot::Mirror { target, numerator, denominator, request: None })
        };
        let filters = [mirror(0, 100), mirror(35, 100), mirror(1, 3), mirror(1, 1)];
        let copies = |random: u32| mirrors(&filters, || random).count();
        assert_eq!([0, 0x4000_0000, 0x5555_5556, 0x7fff_ffff, u32::MAX].map(copies), [3, 3, 2, 1, 1]);
        let share = (0..1000).filter(|n| copies(n * (u32::MAX / 1000)) == 3).count();
        assert!((330..=336).contains(&share), "{share} of 1000 had a third");
    }

    #[test]
    fn a_template_is_filled_and_normalised() {
        let regex = RegexCache::default().compile("/App(/|$)(.*)", RegexContext::PathPrefix).expect("it parses");
        let cases = [
            ("/$2", "/app/x/y", "/x/y"),
            ("/$2", "/APP", "/"),
            ("/new/$2/$9", "/app/x", "/new/x/"),
            ("/$2/../etc", "/app/x", "/etc"),
            ("/$2/../../etc", "/app/x", "/"),
            ("/$2/../etc", "/app/x/y", "/x/etc"),
            ("$1$2", "/app/.x", "/.x"),
            ("/cost$/$0", "/app/", "/cost$/$0"),
        ];
        for (template, path, expected) in cases {
            let template = PathRewrite::Template(template.into());
            let new = rewrite_path(&template, path, MatchedPath::Regex(&regex)).ok().flatten().expect("a path");
            assert!(new.eq_ignore_ascii_case(expected), "{template:?} {path}: {new}");
        }
        let plain = rewrite_path(&PathRewrite::Template("/x$1".into()), "/a", MatchedPath::Prefix("/a"));
        assert_eq!(plain, Ok(Some("/x".into())));
    }

    #[test]
    fn a_clients_dots_are_told_from_those_of_the_template() {
        let regex = RegexCache::default().compile("/api(.*)", RegexContext::PathPrefix).expect("it parses");
        let template = PathRewrite::Template("/a/../public/$1".into());
        let new = |path| rewrite_path(&template, path, MatchedPath::Regex(&regex));
        assert_eq!(new("/apix"), Ok(Some("/public/x".into())));
        assert_eq!(new("/api../secret"), Err(ESCAPES_REWRITE));
        let prefix = PathRewrite::Prefix("/public".into());
        assert_eq!(rewrite_path(&prefix, "/api/..%2Fsecret", MatchedPath::Prefix("/api")), Err(ESCAPES_REWRITE));
    }

    #[test]
    fn a_redirect_may_be_for_requests_without_tls_only() {
        let to_https = Redirect { scheme: Some("https".into()), status: 308, unless_tls: true, ..REDIRECT };
        let verbatim = Redirect { location: Some("https://b.org/?x".into()), ..REDIRECT };
        let filters = [Filter::Redirect(to_https.clone()), Filter::Redirect(verbatim.clone())];
        assert_eq!(redirect(&filters, || false), Some(&to_https));
        assert_eq!(redirect(&filters, || true), Some(&verbatim));
        assert_eq!(redirect(&filters[..1], || true), None);
        assert_eq!(redirect_location(&verbatim, &context("http", 80)), "https://b.org/?x");
    }
}
