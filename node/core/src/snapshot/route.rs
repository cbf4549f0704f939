//! Route resources: attachments, matches and backends.

use std::sync::Arc;
use std::time::Duration;

use super::{ExternalTarget, Filter, HostPattern, Key};

/// A route on a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    /// The Gateway.
    pub gateway: Key,
    /// The listener's name.
    pub listener: String,
    /// Hosts served, sorted, each once.
    pub hosts: Vec<RouteHost>,
}

/// A host that a route serves on a listener.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RouteHost {
    /// The intersection of the route's hostname and the listener's.
    pub served: HostPattern,
    /// The route's own hostname, which decides between routes that serve the same host (`HTTPRoute.spec.hostnames`). It
    /// is the most specific one if there are several, and `Any` if there is none.
    pub declared: HostPattern,
}

impl RouteHost {
    /// A host that the route itself names.
    pub fn named(host: HostPattern) -> Self {
        RouteHost { served: host.clone(), declared: host }
    }
}

impl Rule {
    /// The name of an Ingress's default backend rule that is limited to one host pattern.
    pub const DEFAULT_BACKEND: &str = "defaultBackend";
}

/// A rule of a route.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// Its name, if it has one.
    pub name: Option<String>,
    /// Any of these matches; never empty.
    pub matches: Vec<HttpMatch>,
    /// Limits the rule to these hosts of the attachment (an Ingress rule's host); `None` is all.
    pub host: Option<HostPattern>,
    /// Filters, in order.
    pub filters: Vec<Filter>,
    /// Weighted backends.
    pub backends: Vec<Backend>,
    /// Timeouts.
    pub timeouts: Timeouts,
    /// The retry policy; `None` uses the peer's default.
    pub retry: Option<Retry>,
    /// Session persistence: a client returns to the endpoint that first served it.
    pub session: Option<SessionPersistence>,
    /// The rule can't be served as declared (an unsupported filter): every request gets 500.
    pub broken: bool,
}

impl Rule {
    /// A rule that sends every request to `target` unchanged.
    pub(crate) fn catch_all(target: BackendTarget) -> Self {
        let (path, headers, query) = (PathMatch::Prefix("/".to_owned()), Vec::new(), Vec::new());
        Rule {
            name: None,
            matches: vec![HttpMatch { path, method: None, headers, query }],
            host: None,
            filters: Vec::new(),
            backends: vec![Backend { target, weight: 1, filters: Vec::new() }],
            timeouts: Timeouts::default(),
            retry: None,
            session: None,
            broken: false,
        }
    }
}

/// One way to match a request. All of its conditions must be met.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HttpMatch {
    /// The path; defaulted to the prefix `/`.
    pub path: PathMatch,
    /// Method, upper case.
    pub method: Option<String>,
    /// Headers, names lower case, only the first of equal names kept.
    pub headers: Vec<ValueMatch>,
    /// Query parameters, only the first of equal names kept.
    pub query: Vec<ValueMatch>,
}

/// How a path is matched.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PathMatch {
    /// The whole path.
    Exact(String),
    /// Whole `/`-separated elements; a trailing `/` is ignored. `/` matches everything.
    Prefix(String),
    /// The whole path matches this regular expression (anchored at both ends).
    Regex(String),
    /// The path starts with a case-insensitive match of this regex (ingress-nginx's `use-regex`; Ingress only). It is
    /// ranked among prefixes by its length.
    RegexPrefix(String),
    /// The path starts with this string, which need not end at a segment boundary (ingress-nginx's reading of
    /// `pathType: ImplementationSpecific`; Ingress only). It is ranked among prefixes.
    TextPrefix(String),
    /// The path is `/SERVICE/METHOD` of a gRPC call. Only from a GRPCRoute.
    Rpc(Box<RpcMatch>),
}

/// A match on gRPC calls. `None` matches any name; at least one field is set.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RpcMatch {
    /// The service with its package. A regex must match the whole name.
    pub service: Option<StringMatch>,
    /// The method. A regex must match the whole name.
    pub method: Option<StringMatch>,
}

/// A named value: header or query parameter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ValueMatch {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: StringMatch,
}

/// How a value is matched.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum StringMatch {
    /// Equal.
    Exact(String),
    /// Matched by this regular expression, anywhere.
    Regex(String),
}

/// The retry policy of a rule (`retry`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Retry {
    /// Statuses, 400 to 599, that trigger a retry. A request that was never processed (no connection, a refused stream)
    /// is retried regardless.
    pub codes: Vec<u16>,
    /// The maximum number of retries after the first attempt; 0 disables them.
    pub attempts: u32,
    /// The initial delay before a retry; `None` is the peer's default.
    pub backoff: Option<Duration>,
}

/// `sessionPersistence` (GEP-1619): clients send a token that identifies their endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct SessionPersistence {
    /// The name of the cookie, or of the header if `cookie` is `None`.
    pub name: String,
    /// The cookie's attributes; `None` carries the token in a header.
    pub cookie: Option<SessionCookie>,
    /// The maximum lifetime of a session.
    pub absolute_timeout: Option<Duration>,
    /// The time without a request after which a session expires.
    pub idle_timeout: Option<Duration>,
}

/// The cookie of a session.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct SessionCookie {
    /// Its `Path`.
    pub path: String,
    /// The cookie persists until `absolute_timeout` (`lifetimeType: Permanent`), instead of until the browser closes.
    pub permanent: bool,
    /// Its `SameSite`.
    pub same_site: SameSite,
    /// Its `Secure` flag; `None` sets the flag if the connection uses TLS.
    pub secure: Option<bool>,
    /// Its `Domain`, if the host's subdomains get it too.
    pub domain: Option<String>,
}

/// `SameSite` of a cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum SameSite {
    /// The default. With `Strict`, a client returning from a login or link on another site would lose its session.
    #[default]
    Lax,
    /// Never sent with cross-site requests.
    Strict,
    /// Always sent.
    None,
}

/// Timeouts of a rule; `Some(0)` means none, `None` means the peer's default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Timeouts {
    /// From the request's first byte to the response's last.
    pub request: Option<Duration>,
    /// One attempt at one backend.
    pub backend_request: Option<Duration>,
    /// The maximum time between two reads from a backend (an Ingress's `proxy-read-timeout`).
    pub idle: Option<Duration>,
    /// The maximum time between two writes to a backend (an Ingress's `proxy-send-timeout`); `None` is as `idle`.
    pub send: Option<Duration>,
}

/// A weighted target.
#[derive(Clone, Debug, PartialEq)]
pub struct Backend {
    /// The destination.
    pub target: BackendTarget,
    /// Share of the requests, relative to the sum of all weights.
    pub weight: u32,
    /// Filters of this backend only.
    pub filters: Vec<Filter>,
}

/// The resolved target of a backend reference.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum BackendTarget {
    /// A port of a Service.
    Service {
        /// The Service.
        service: Key,
        /// Its port.
        port: u16,
    },
    /// A host outside the cluster.
    External(Arc<ExternalTarget>),
    /// A reference that does not resolve: its share of the requests gets 500.
    Invalid {
        /// The cause, as a status reason (`BackendNotFound`, `RefNotPermitted`, `InvalidKind`).
        reason: String,
    },
}

/// The reason in [`BackendTarget::no_paths`].
const NO_PATHS: &str = "NoPaths";

impl BackendTarget {
    /// The backend of an Ingress's host without paths. Its requests go to the rule's fallback, or else get 404.
    pub fn no_paths() -> Self {
        BackendTarget::Invalid { reason: NO_PATHS.to_owned() }
    }

    /// Whether it is [`BackendTarget::no_paths`].
    pub fn is_no_paths(&self) -> bool {
        matches!(self, BackendTarget::Invalid { reason } if reason == NO_PATHS)
    }

    /// The target as meshctl spells it: `service/shop/cart:80`.
    pub(crate) fn reference(&self) -> String {
        match self {
            BackendTarget::Service { service, port } => {
                let declared = |(kind, suffix)| Some((kind, service.name.strip_suffix::<&str>(suffix)?));
                let found = Key::SERVICE_SUFFIXES.into_iter().find_map(declared);
                let (kind, name) = found.unwrap_or(("Service", &service.name));
                format!("{}/{}/{name}:{port}", kind.to_ascii_lowercase(), service.namespace)
            }
            other => other.short_name(),
        }
    }

    /// The Service that stands for an InferencePool, if the target is one.
    #[inline]
    pub(crate) fn inference_pool(&self) -> Option<&Key> {
        let BackendTarget::Service { service, .. } = self else { return None };
        service.name.ends_with(Key::POOL_SUFFIX).then_some(service)
    }

    /// The target without its namespace, as the JSON output has it: `cart:80`.
    pub(crate) fn short_name(&self) -> String {
        match self {
            BackendTarget::Service { service, port } => format!("{}:{port}", service.name),
            BackendTarget::External(target) => target.to_string(),
            BackendTarget::Invalid { reason } => format!("({reason})"),
        }
    }
}
