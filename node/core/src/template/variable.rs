//! The nginx variables that templates can use, and their values for a request.

use std::borrow::Cow;
use std::net::IpAddr;

use http::{HeaderMap, Method};

use super::Variables;
use crate::cookie;
use crate::sanitize::Canonical;
use crate::sanitize::percent::{escape, is_escaped_in_component};
use crate::snapshot::Key;

/// A variable of nginx or ingress-nginx.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Variable {
    /// `$scheme`: `http` or `https`.
    Scheme,
    /// `$https`: `on` with TLS.
    Https,
    /// `$host`: in lower case, without a port.
    Host,
    /// `$http_host`: with the port that the client sent.
    Authority,
    /// `$server_port`.
    Port,
    /// `$request_method`.
    Method,
    /// `$request_uri`: the path and query as the client sent them.
    RequestUri,
    /// `$escaped_request_uri`: the same, percent-encoded for use in a query.
    EscapedRequestUri,
    /// `$uri`: the normalized path.
    Path,
    /// `$args`.
    Query,
    /// `$is_args`: `?` if there is a query.
    QueryMark,
    /// `$remote_addr`: the client's address, as reported by trusted proxies.
    Client,
    /// `$namespace` of the route.
    Namespace,
    /// `$ingress_name`.
    RouteName,
    /// `$http_NAME`, by the header's name in lower case and with hyphens.
    Header(String),
    /// `$cookie_NAME`.
    Cookie(String),
    /// `$arg_NAME`.
    Argument(String),
    /// `$upstream_http_NAME`: a header of the response.
    ResponseHeader(String),
    /// `$1` to `$9`: a group of the regex that matched last.
    Group(u8),
    /// Any other name, in lower case. It is valid only if something sets it.
    Custom(String),
}

/// The names of each variable without a parameter. The usual one comes first.
static NAMES: [(Variable, &[&str]); 14] = [
    (Variable::Scheme, &["scheme", "pass_access_scheme"]),
    (Variable::Https, &["https"]),
    (Variable::Host, &["host", "server_name"]),
    (Variable::Authority, &["http_host", "best_http_host"]),
    (Variable::Port, &["server_port", "pass_server_port", "pass_port"]),
    (Variable::Method, &["request_method"]),
    (Variable::RequestUri, &["request_uri"]),
    (Variable::EscapedRequestUri, &["escaped_request_uri"]),
    (Variable::Path, &["uri", "document_uri"]),
    (Variable::Query, &["args", "query_string"]),
    (Variable::QueryMark, &["is_args"]),
    (Variable::Client, &["remote_addr", "binary_remote_addr", "the_real_ip"]),
    (Variable::Namespace, &["namespace"]),
    (Variable::RouteName, &["ingress_name"]),
];

impl Variable {
    /// Its usual name, without the `$`. Returns `None` for a header, cookie, argument or group.
    pub fn name(&self) -> Option<&str> {
        match self {
            Variable::Custom(name) => Some(name),
            _ => NAMES.iter().find(|(variable, _)| variable == self)?.1.first().copied(),
        }
    }

    /// The variable with this name, which has no `$`.
    pub fn named(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        let header = |prefix| name.strip_prefix(prefix).map(|name: &str| name.replace('_', "-"));
        if let Some((variable, _)) = NAMES.iter().find(|(_, names)| names.contains(&name.as_str())) {
            return variable.clone();
        }
        match name.as_str() {
            "req_id" | "request_id" => Variable::Header("x-request-id".to_owned()),
            "proxy_add_x_forwarded_for" | "full_x_forwarded_for" => Variable::Header("x-forwarded-for".to_owned()),
            "content_type" | "content_length" => Variable::Header(name.replace('_', "-")),
            _ => (name.parse().ok().filter(|group| *group < 10).map(Variable::Group))
                .or_else(|| header("http_").map(Variable::Header))
                .or_else(|| header("upstream_http_").map(Variable::ResponseHeader))
                .or_else(|| name.strip_prefix("cookie_").map(|name| Variable::Cookie(name.to_owned())))
                .or_else(|| name.strip_prefix("arg_").map(|name| Variable::Argument(name.to_owned())))
                .unwrap_or_else(|| Variable::Custom(name.clone())),
        }
    }
}

/// The values of variables for one request.
#[derive(Clone, Copy, Debug)]
pub struct RequestVariables<'a> {
    /// Whether the client uses TLS, which a trusted proxy may have terminated.
    pub secure: bool,
    /// The port that the client dialled.
    pub port: u16,
    /// The client's address.
    pub client: IpAddr,
    /// The method.
    pub method: &'a Method,
    /// The normalized host, path and query, before any rewrite.
    pub canonical: &'a Canonical,
    /// The path and query as the client sent them.
    pub target: &'a [u8],
    /// The sanitized headers.
    pub headers: &'a HeaderMap,
    /// The route that matched.
    pub route: &'a Key,
    /// The headers of the response, once there is one.
    pub response: Option<&'a HeaderMap>,
    /// The variables that filters have set. The last value of each counts, and takes precedence over the request's.
    pub set: &'a [(Variable, Vec<u8>)],
}

impl Variables for RequestVariables<'_> {
    fn value(&self, variable: &Variable) -> Cow<'_, [u8]> {
        if let Some((_, value)) = self.set.iter().rfind(|(set, _)| set == variable) {
            return Cow::Borrowed(value);
        }
        let Canonical { host, path, query, .. } = self.canonical;
        let query = query.as_deref().unwrap_or_default();
        let owned = |text: String| Cow::Owned(text.into_bytes());
        let text: &str = match variable {
            Variable::Scheme if self.secure => "https",
            Variable::Scheme => "http",
            Variable::Https if self.secure => "on",
            Variable::Host => host,
            Variable::Authority => match self.canonical.authority() {
                Cow::Borrowed(host) => host,
                Cow::Owned(with_port) => return owned(with_port),
            },
            Variable::Port => return owned(self.port.to_string()),
            Variable::Method => self.method.as_str(),
            Variable::RequestUri => return Cow::Borrowed(self.target),
            Variable::EscapedRequestUri => return escape(self.target, is_escaped_in_component),
            Variable::Path => path,
            Variable::Query => query,
            Variable::QueryMark if !query.is_empty() => "?",
            Variable::Client => return owned(self.client.to_canonical().to_string()),
            Variable::Namespace => &self.route.namespace,
            Variable::RouteName => &self.route.name,
            Variable::Header(name) => return joined(self.headers, name),
            Variable::ResponseHeader(name) => return self.response.map(|all| joined(all, name)).unwrap_or_default(),
            Variable::Cookie(name) => {
                let found = cookie::all(self.headers).find(|(found, _)| found.eq_ignore_ascii_case(name.as_bytes()));
                return Cow::Borrowed(found.map(|(_, value)| value).unwrap_or_default());
            }
            Variable::Argument(name) => return Cow::Borrowed(named(query.split('&').map(str::as_bytes), name)),
            Variable::Https | Variable::QueryMark | Variable::Group(_) | Variable::Custom(_) => "",
        };
        Cow::Borrowed(text.as_bytes())
    }
}

/// All values of a header, as one list.
fn joined<'h>(headers: &'h HeaderMap, name: &str) -> Cow<'h, [u8]> {
    let values: Vec<&[u8]> = headers.get_all(name).iter().map(http::HeaderValue::as_bytes).collect();
    match values.as_slice() {
        [value] => Cow::Borrowed(value),
        _ => Cow::Owned(values.join(&b", "[..])),
    }
}

/// The value of the first `name=value` pair with this name. As in nginx, the case of names is ignored.
fn named<'p>(mut pairs: impl Iterator<Item = &'p [u8]>, name: &str) -> &'p [u8] {
    let value = |pair: &'p [u8]| {
        let (found, rest) = pair.trim_ascii().split_at_checked(name.len())?;
        rest.strip_prefix(b"=").filter(|_| found.eq_ignore_ascii_case(name.as_bytes()))
    };
    pairs.find_map(value).unwrap_or_default()
}
