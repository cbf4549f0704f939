//! CORS headers for preflight and ordinary responses (HTTPCORSFilter; the Fetch standard, "HTTP CORS protocol").

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method};

use crate::header_value;
use crate::snapshot::Cors;

/// The headers of a preflight response, which is a local 204. Returns `None` if the request is not a preflight
/// (`OPTIONS` with `WebOrigin` and `Access-Control-Request-Method`).
///
/// A preflight from a disallowed origin gets a response that allows nothing.
pub fn preflight(cors: &Cors, method: &Method, request: &HeaderMap) -> Option<HeaderMap> {
    let (origin, wanted) = (request.get(ORIGIN)?, request.get(ACCESS_CONTROL_REQUEST_METHOD)?);
    if method != Method::OPTIONS {
        return None;
    }
    let mut answer = HeaderMap::new();
    if varies(cors) {
        answer.append(VARY, HeaderValue::from_static("Origin"));
    }
    let Some(allowed) = allowed(cors, origin) else { return Some(answer) };
    answer.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    let headers = request.get(ACCESS_CONTROL_REQUEST_HEADERS);
    let lists = [
        (&cors.allow_methods, Some(wanted), ACCESS_CONTROL_ALLOW_METHODS, "Access-Control-Request-Method"),
        (&cors.allow_headers, headers, ACCESS_CONTROL_ALLOW_HEADERS, "Access-Control-Request-Headers"),
    ];
    for (list, wanted, name, asked) in lists {
        let value = if is_any(list) && cors.allow_credentials {
            // With credentials, browsers treat `*` as a literal name, so echo the request instead.
            answer.append(VARY, HeaderValue::from_static(asked));
            wanted.cloned()
        } else {
            joined(list)
        };
        answer.extend(value.map(|value| (name, value)));
    }
    // Browsers ignore this header in a preflight response, but the conformance suite expects it.
    if !exposes_any(cors) || !cors.allow_credentials {
        answer.extend(joined(&cors.expose_headers).map(|names| (ACCESS_CONTROL_EXPOSE_HEADERS, names)));
    }
    credentials(cors, &mut answer);
    answer.insert(ACCESS_CONTROL_MAX_AGE, cors.max_age.into());
    Some(answer)
}

/// Adds CORS headers to the response to a non-preflight request from `origin`. The backend's own CORS headers are
/// removed, because the rule's policy takes precedence.
pub fn allow_origin(cors: &Cors, origin: Option<&HeaderValue>, response: &mut HeaderMap) {
    for name in [ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_EXPOSE_HEADERS] {
        response.remove(name);
    }
    if varies(cors) {
        response.append(VARY, HeaderValue::from_static("Origin"));
    }
    let Some(allowed) = origin.and_then(|origin| allowed(cors, origin)) else { return };
    let exposed = if exposes_any(cors) && cors.allow_credentials {
        let names: Vec<String> = response.keys().map(ToString::to_string).collect();
        joined(&names)
    } else {
        joined(&cors.expose_headers)
    };
    response.extend(exposed.map(|names| (ACCESS_CONTROL_EXPOSE_HEADERS, names)));
    response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    credentials(cors, response);
}

/// Like [`preflight`], as in ingress-nginx: every `OPTIONS` request from an allowed origin is one, and no other.
pub(crate) fn nginx_preflight(cors: &Cors, method: &Method, request: &HeaderMap) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    (method == Method::OPTIONS && nginx_allow_origin(cors, request.get(ORIGIN), &mut headers)).then_some(headers)
}

/// Like [`allow_origin`], as in ingress-nginx: an allowed origin gets all headers of a preflight, and those that `cors`
/// lacks stay as the backend set them. Returns whether the origin is allowed.
pub fn nginx_allow_origin(cors: &Cors, origin: Option<&HeaderValue>, response: &mut HeaderMap) -> bool {
    let allowed = if varies(cors) {
        // Without it, a cache would give one origin the response for another.
        response.append(VARY, HeaderValue::from_static("Origin"));
        origin.and_then(|origin| allowed(cors, origin))
    } else {
        Some(HeaderValue::from_static("*"))
    };
    let Some(allowed) = allowed else { return false };
    response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    credentials(cors, response);
    for (name, list) in [
        (ACCESS_CONTROL_ALLOW_METHODS, &cors.allow_methods),
        (ACCESS_CONTROL_ALLOW_HEADERS, &cors.allow_headers),
        (ACCESS_CONTROL_EXPOSE_HEADERS, &cors.expose_headers),
    ] {
        if let Some(value) = joined(list) {
            response.insert(name, value);
        }
    }
    response.insert(ACCESS_CONTROL_MAX_AGE, cors.max_age.into());
    true
}

fn credentials(cors: &Cors, headers: &mut HeaderMap) {
    if cors.allow_credentials {
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
    }
}

/// The list may have other names besides `*`, which does not cover `Authorization`.
fn exposes_any(cors: &Cors) -> bool {
    !cors.narrow_wildcards && cors.expose_headers.iter().any(|name| name == "*")
}

fn is_any(list: &[String]) -> bool {
    matches!(list, [only] if only == "*")
}

/// Whether responses differ by origin.
fn varies(cors: &Cors) -> bool {
    cors.allow_credentials || !is_any(&cors.allow_origins)
}

fn joined(names: &[String]) -> Option<HeaderValue> {
    if names.is_empty() { None } else { header_value::from_text(names.join(", ")) }
}

/// The value of `Access-Control-Allow-Origin`, if the origin is allowed.
fn allowed(cors: &Cors, origin: &HeaderValue) -> Option<HeaderValue> {
    if !varies(cors) {
        return Some(HeaderValue::from_static("*"));
    }
    if is_any(&cors.allow_origins) {
        return Some(origin.clone());
    }
    let text = origin.to_str().ok()?.to_ascii_lowercase();
    let parts = WebOrigin::parse(&text);
    let matches = |declared: &String| match (WebOrigin::parse(declared), &parts) {
        (Some(declared), Some(parts)) => declared.covers(parts, cors.narrow_wildcards),
        _ => declared == "null" && text == "null",
    };
    cors.allow_origins.iter().any(matches).then(|| origin.clone())
}

/// `scheme://host[:port]`, the port defaulted.
#[derive(Debug)]
struct WebOrigin<'a> {
    scheme: &'a str,
    host: &'a str,
    port: &'a str,
}

impl<'a> WebOrigin<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, authority) = text.split_once("://")?;
        let default = match scheme {
            "http" => "80",
            "https" => "443",
            _ => "",
        };
        let (host, port) = match authority.rsplit_once(':') {
            // Not within the brackets of an IPv6 address.
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (authority, default),
        };
        (!host.is_empty()).then_some(WebOrigin { scheme, host, port })
    }

    /// `*` stands for one or more labels on the left, or for every host. If `narrow`, it stands for exactly one.
    fn covers(&self, origin: &WebOrigin<'_>, narrow: bool) -> bool {
        let is_label = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        let fits = |labels: &str| !labels.is_empty() && (!narrow || is_label(labels));
        let host = match self.host.strip_prefix('*') {
            Some(suffix) => origin.host.strip_suffix(suffix).is_some_and(fits),
            None => self.host == origin.host,
        };
        host && self.scheme == origin.scheme && self.port == origin.port
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderName;

    use super::*;

    fn list(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// Origins, methods, headers, exposed headers; credentials.
    fn policy(lists: [&str; 4], allow_credentials: bool) -> Cors {
        let [allow_origins, allow_methods, allow_headers, expose_headers] = lists.map(list);
        Cors {
            allow_origins,
            allow_credentials,
            allow_methods,
            allow_headers,
            expose_headers,
            max_age: 5,
            ..Cors::default()
        }
    }

    /// Headers as `name: value` lines.
    fn headers(lines: &[(&'static str, &'static str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value))).collect()
    }

    fn text(headers: &HeaderMap) -> Vec<String> {
        let mut lines: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        lines.sort();
        lines
    }

    #[test]
    fn origins() {
        let cases = [
            ("https://a.com", "https://a.com", true),
            ("https://a.com", "https://A.com", true),
            ("https://a.com", "https://a.com:443", true),
            ("http://a.com:80", "http://a.com", true),
            ("https://a.com", "http://a.com", false),
            ("https://a.com", "https://a.com:8443", false),
            ("https://a.com:8443", "https://a.com:8443", true),
            ("https://a.com", "https://b.a.com", false),
            ("https://*.a.com", "https://b.a.com", true),
            ("https://*.a.com", "https://c.b.a.com", true),
            ("https://*.a.com", "https://a.com", false),
            ("https://*.a.com", "https://xa.com", false),
            ("https://*.a.com", "https://a.com.evil.org", false),
            ("https://*.a.com:8443", "https://b.a.com", false),
            ("https://*", "https://any.org", true),
            ("https://*", "http://any.org", false),
            ("https://a.com", "null", false),
            ("http://b.com https://a.com", "https://a.com", true),
            ("", "https://a.com", false),
        ];
        for (declared, origin, expected) in cases {
            let cors = policy([declared, "", "", ""], false);
            let answer = allowed(&cors, &HeaderValue::from_static(origin));
            assert_eq!(answer.is_some(), expected, "{declared:?} allows {origin}");
            assert!(answer.is_none_or(|answer| answer == origin), "{declared:?} reflects {origin}");
        }
    }

    #[test]
    fn preflights() {
        let request = |origin: &'static str| {
            headers(&[
                ("origin", origin),
                ("access-control-request-method", "PUT"),
                ("access-control-request-headers", "x-a,x-b"),
            ])
        };
        let named = ["https://a.com", "PUT DELETE", "x-a x-c", "x-d"];
        let cases: [(Cors, &'static str, &[&str]); 5] = [
            (
                policy(named, true),
                "https://a.com",
                &[
                    "access-control-allow-credentials: true",
                    "access-control-allow-headers: x-a, x-c",
                    "access-control-allow-methods: PUT, DELETE",
                    "access-control-allow-origin: https://a.com",
                    "access-control-expose-headers: x-d",
                    "access-control-max-age: 5",
                    "vary: Origin",
                ],
            ),
            (policy(named, true), "https://evil.org", &["vary: Origin"]),
            (
                policy(["*", "*", "*", "*"], false),
                "https://a.com",
                &[
                    "access-control-allow-headers: *",
                    "access-control-allow-methods: *",
                    "access-control-allow-origin: *",
                    "access-control-expose-headers: *",
                    "access-control-max-age: 5",
                ],
            ),
            (
                policy(["*", "*", "*", "*"], true),
                "https://a.com",
                &[
                    "access-control-allow-credentials: true",
                    "access-control-allow-headers: x-a,x-b",
                    "access-control-allow-methods: PUT",
                    "access-control-allow-origin: https://a.com",
                    "access-control-max-age: 5",
                    "vary: Access-Control-Request-Headers",
                    "vary: Access-Control-Request-Method",
                    "vary: Origin",
                ],
            ),
            // Only the CORS-safelisted methods and headers remain allowed.
            (
                policy(["*", "", "", ""], false),
                "https://a.com",
                &["access-control-allow-origin: *", "access-control-max-age: 5"],
            ),
        ];
        for (cors, origin, expected) in cases {
            let answer = preflight(&cors, &Method::OPTIONS, &request(origin)).expect("a preflight");
            assert_eq!(text(&answer), expected, "{cors:?} {origin}");
        }
    }

    #[test]
    fn what_is_no_preflight_goes_on() {
        let cors = policy(["*", "*", "*", "*"], false);
        let full = headers(&[("origin", "https://a.com"), ("access-control-request-method", "PUT")]);
        assert!(preflight(&cors, &Method::GET, &full).is_none());
        assert!(preflight(&cors, &Method::OPTIONS, &headers(&[("origin", "https://a.com")])).is_none());
        let without = headers(&[("access-control-request-method", "PUT")]);
        assert!(preflight(&cors, &Method::OPTIONS, &without).is_none());
        let bare = headers(&[("origin", "https://a.com"), ("access-control-request-method", "PUT")]);
        let answer = preflight(&policy(["*", "*", "*", "*"], true), &Method::OPTIONS, &bare).expect("a preflight");
        assert!(!answer.contains_key(ACCESS_CONTROL_ALLOW_HEADERS), "nothing was asked for");
    }

    #[test]
    fn responses() {
        let cases: [(Cors, Option<&'static str>, &[&str]); 6] = [
            (
                policy(["https://a.com", "PUT", "x-a", "x-b x-c"], true),
                Some("https://a.com"),
                &[
                    "access-control-allow-credentials: true",
                    "access-control-allow-origin: https://a.com",
                    "access-control-expose-headers: x-b, x-c",
                    "vary: Accept",
                    "vary: Origin",
                ],
            ),
            (
                policy(["https://a.com", "", "", "x-b"], false),
                Some("https://evil.org"),
                &["vary: Accept", "vary: Origin"],
            ),
            (policy(["https://a.com", "", "", "x-b"], false), None, &["vary: Accept", "vary: Origin"]),
            (
                policy(["*", "", "", "*"], false),
                Some("https://a.com"),
                &["access-control-allow-origin: *", "access-control-expose-headers: *", "vary: Accept"],
            ),
            (
                policy(["*", "", "", "* authorization"], false),
                Some("https://a.com"),
                &["access-control-allow-origin: *", "access-control-expose-headers: *, authorization", "vary: Accept"],
            ),
            (
                policy(["*", "", "", "* authorization"], true),
                Some("https://a.com"),
                &[
                    "access-control-allow-credentials: true",
                    "access-control-allow-origin: https://a.com",
                    "access-control-expose-headers: vary",
                    "vary: Accept",
                    "vary: Origin",
                ],
            ),
        ];
        for (cors, origin, expected) in cases {
            let mut response = headers(&[("vary", "Accept"), ("access-control-allow-origin", "https://backend.org")]);
            allow_origin(&cors, origin.map(HeaderValue::from_static).as_ref(), &mut response);
            assert_eq!(text(&response), expected, "{cors:?} {origin:?}");
        }
    }
}
