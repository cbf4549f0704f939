//! The filters of a rule or backend. The proxy's filter pipeline enforces them.

use std::sync::Arc;

use super::ClientCertificateCheck;
use super::{ApiKeys, DirectResponse, Jwt, Oidc, RateLimit};
use super::{BackendTarget, BasicAuth, ClientLimits, ClientRanges, ExternalAuth};
use super::{Balancing, ErrorBackend, ErrorPages, Failover, MirrorRequest, ResponseRewrite};
use super::{Blocklist, Compression, ResponseDefaults};

/// A processing step for a request or its response.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Filter {
    /// Blocked addresses, user agents and referers. They get 403.
    Block(Box<Blocklist>),
    /// Response compression.
    Compress(Compression),
    /// HSTS, and hidden and added headers, for all responses.
    ResponseDefaults(Box<ResponseDefaults>),
    /// Headers that are set on all requests. An empty value removes the header.
    RequestDefaults(Vec<(http::HeaderName, crate::template::Template)>),
    /// `RequestHeaderModifier`.
    RequestHeaders(HeaderModifier),
    /// `ResponseHeaderModifier`.
    ResponseHeaders(HeaderModifier),
    /// `RequestRedirect`: responds with a local reply.
    Redirect(Redirect),
    /// `URLRewrite`.
    Rewrite(Rewrite),
    /// Conditions, replies, rewrites and header changes (an Ingress's snippets).
    Rules(Arc<super::rules::RequestRules>),
    /// `RequestMirror`; may occur more than once.
    Mirror(Mirror),
    /// Replaces error responses; may occur more than once.
    ErrorPages(Box<ErrorPages>),
    /// Serves the requests of a backend that is invalid or has no endpoint.
    Fallback(Box<ErrorBackend>),
    /// Chooses the endpoint.
    Balancing(Balancing),
    /// Tries other endpoints after a failure.
    Failover(Failover),
    /// Rewrites redirects and cookies in a backend's response.
    ResponseRewrite(Box<ResponseRewrite>),
    /// `CORS`.
    Cors(Cors),
    /// A check of the client's TLS certificate. Rejected clients get 400 or 403.
    ClientCertificate(Box<ClientCertificateCheck>),
    /// An IP allowlist and denylist. Rejected clients get 403.
    Clients(ClientRanges),
    /// Per-client rate and concurrency limits. Excess requests get 503.
    Limits(ClientLimits),
    /// Basic authentication. Clients without valid credentials get 401.
    BasicAuth(BasicAuth),
    /// External authorization. The response to a rejected client follows that of the authorization service.
    ExternalAuth(ExternalAuth),
    /// The maximum request body size in bytes (an Ingress's `proxy-body-size`). Larger requests get 413.
    BodySize(u64),
    /// Requires a JSON Web Token. Clients without a valid one get 401.
    Jwt(Arc<Jwt>),
    /// Requires a login with OpenID Connect.
    Oidc(Arc<Oidc>),
    /// Requires an API key. Clients without a valid one get 401.
    ApiKeys(Arc<ApiKeys>),
    /// A rate limit of a RoutePolicy. Excess requests get 429.
    RateLimit(Arc<RateLimit>),
    /// Responds in place of a backend.
    DirectResponse(Arc<DirectResponse>),
}

// A match here has a wildcard arm only if that is safe for any filter, so that a new one must be considered.
impl Filter {
    /// Whether it may change the path of a request.
    pub(crate) fn rewrites_path(&self) -> bool {
        match self {
            Filter::Rewrite(rewrite) => rewrite.path.is_some(),
            Filter::Rules(rules) => rules.host.iter().chain(&rules.path).any(super::rules::Statement::rewrites),
            _ => false,
        }
    }

    /// Whether this is an access filter: one that may reject a request before it is forwarded.
    pub fn is_guard(&self) -> bool {
        match self {
            Filter::Block(_) => true,
            Filter::Compress(_) | Filter::ResponseDefaults(_) | Filter::RequestDefaults(_) => false,
            Filter::ClientCertificate(_) => true,
            Filter::ErrorPages(_) | Filter::Fallback(_) => false,
            Filter::Balancing(_) | Filter::Failover(_) | Filter::ResponseRewrite(_) => false,
            Filter::Clients(_) | Filter::Limits(_) | Filter::BodySize(_) => true,
            Filter::BasicAuth(_) | Filter::ExternalAuth(_) => true,
            Filter::RequestHeaders(_) | Filter::ResponseHeaders(_) | Filter::Redirect(_) => false,
            Filter::Rewrite(_) | Filter::Mirror(_) | Filter::Cors(_) => false,
            Filter::Rules(rules) => rules.restricts(),
            Filter::Jwt(_) | Filter::Oidc(_) | Filter::ApiKeys(_) => true,
            Filter::RateLimit(limit) => !limit.count_only,
            Filter::DirectResponse(_) => false,
        }
    }

    /// Its limit on the size of request bodies, in bytes.
    pub fn body_limit(&self) -> Option<u64> {
        if let Filter::BodySize(bytes) = self { Some(*bytes) } else { None }
    }

    /// Whether it redirects only the requests without TLS.
    pub fn is_https_redirect(&self) -> bool {
        matches!(self, Filter::Redirect(to) if to.unless_tls)
    }

    /// Whether the filter asks who the client is, by a credential in the request.
    pub(crate) fn authenticates(&self) -> bool {
        matches!(
            self,
            Filter::BasicAuth(_) | Filter::ApiKeys(_) | Filter::Jwt(_) | Filter::Oidc(_) | Filter::ExternalAuth(_)
        )
    }

    /// Whether the filter admits only some clients. A limit does not.
    pub(crate) fn selects_clients(&self) -> bool {
        match self {
            Filter::Clients(_) | Filter::ClientCertificate(_) => true,
            Filter::Rules(rules) => rules.restricts(),
            other => other.authenticates(),
        }
    }

    /// Whether the filter can keep a request from the backend: an access filter, or a direct response.
    pub(crate) fn restricts(&self) -> bool {
        self.is_guard() || matches!(self, Filter::DirectResponse(_))
    }

    /// Whether a peer that does not know this filter may serve the rule without it.
    pub fn is_optional(&self) -> bool {
        match self {
            Filter::ErrorPages(_) | Filter::Fallback(_) => true,
            Filter::Balancing(_) | Filter::Failover(_) | Filter::ResponseRewrite(_) => true,
            Filter::Mirror(mirror) => mirror.request.is_some(),
            Filter::Rules(rules) => rules.is_optional,
            Filter::RateLimit(limit) => limit.count_only,
            // Skipping any other filter could open the rule, or send its requests astray.
            _ => false,
        }
    }

    /// The backend to which the filter sends requests of its own.
    pub(crate) fn target(&self) -> Option<&BackendTarget> {
        match self {
            Filter::Block(_) | Filter::Compress(_) | Filter::ResponseDefaults(_) | Filter::RequestDefaults(_) => None,
            Filter::ClientCertificate(_) => None,
            Filter::Mirror(mirror) => Some(&mirror.target),
            Filter::ErrorPages(errors) => Some(&errors.pages.target),
            Filter::Fallback(fallback) => Some(&fallback.target),
            Filter::Balancing(_) | Filter::Failover(_) | Filter::ResponseRewrite(_) => None,
            Filter::ExternalAuth(auth) => auth.target.as_ref(),
            Filter::RequestHeaders(_) | Filter::ResponseHeaders(_) | Filter::Redirect(_) | Filter::Rewrite(_) => None,
            Filter::Cors(_) | Filter::Clients(_) | Filter::Limits(_) | Filter::BasicAuth(_) => None,
            Filter::BodySize(_) | Filter::Rules(_) => None,
            Filter::Oidc(login) => login.provider.backend.as_ref(),
            // Only the leader fetches keys.
            Filter::Jwt(_) => None,
            Filter::ApiKeys(_) | Filter::RateLimit(_) | Filter::DirectResponse(_) => None,
        }
    }

    /// The settings of a client certificate filter.
    pub fn client_certificate(&self) -> Option<&ClientCertificateCheck> {
        if let Filter::ClientCertificate(check) = self { Some(check) } else { None }
    }

    /// Whether this is an access filter that cannot be enforced on a connection whose TLS is passed through. A body
    /// size limit is not one, because it keeps no client out. A direct response is one, because it keeps all of them out.
    pub(crate) fn needs_termination(&self) -> bool {
        matches!(self, Filter::DirectResponse(_))
            || self.is_guard() && !matches!(self, Filter::Clients(_) | Filter::BodySize(_))
    }

    /// The filter as `meshctl routes` shows it. `name` spells a backend.
    pub(crate) fn summary(&self, name: fn(&BackendTarget) -> String) -> String {
        match self {
            Filter::Block(_) => "blocklist".to_owned(),
            Filter::Compress(_) => "compression".to_owned(),
            Filter::ResponseDefaults(_) => "default response headers".to_owned(),
            Filter::RequestDefaults(_) => "default request headers".to_owned(),
            Filter::RequestHeaders(_) => "request headers".to_owned(),
            Filter::ResponseHeaders(_) => "response headers".to_owned(),
            Filter::Redirect(redirect) if redirect.unless_tls => format!("redirect {} unless TLS", redirect.status),
            Filter::Redirect(redirect) => format!("redirect {}", redirect.status),
            Filter::Rewrite(_) => "rewrite".to_owned(),
            Filter::Mirror(mirror) => format!("mirror {}{}", name(&mirror.target), mirror.share()),
            Filter::Rules(_) => "request rules".to_owned(),
            Filter::ErrorPages(errors) => format!("error pages {}", name(&errors.pages.target)),
            Filter::Fallback(fallback) => format!("fallback {}", name(&fallback.target)),
            Filter::Balancing(Balancing::LeastLoaded) => "least loaded".to_owned(),
            Filter::Balancing(Balancing::RoundRobin) => "round robin".to_owned(),
            Filter::Balancing(Balancing::Hash { key, .. }) => format!("hash by {key}"),
            Filter::Failover(_) => "failover".to_owned(),
            Filter::ResponseRewrite(_) => "response rewrite".to_owned(),
            Filter::Cors(_) => "CORS".to_owned(),
            Filter::ClientCertificate(_) => "client certificate".to_owned(),
            Filter::Clients(_) => "clients by address".to_owned(),
            Filter::Limits(_) => "limits by client".to_owned(),
            Filter::ExternalAuth(_) => "external auth".to_owned(),
            Filter::BasicAuth(_) => "basic auth".to_owned(),
            Filter::BodySize(most) => format!("body up to {most} B"),
            Filter::Jwt(_) => "JWT".to_owned(),
            Filter::Oidc(_) => "OIDC login".to_owned(),
            Filter::ApiKeys(_) => "API key".to_owned(),
            Filter::RateLimit(limit) => format!("rate limit {} per {:?}", limit.requests, limit.period),
            Filter::DirectResponse(response) => format!("direct response {}", response.status),
        }
    }
}

/// `RequestMirror`: a copy of some requests goes to another backend, whose response is ignored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Mirror {
    /// The mirror backend. Nothing is mirrored if it is invalid.
    pub target: BackendTarget,
    /// The denominator of the mirrored fraction.
    pub denominator: u32,
    /// The numerator of the mirrored fraction; at most the denominator.
    pub numerator: u32,
    /// How a copy differs from the request that the backend gets.
    pub request: Option<Box<MirrorRequest>>,
}

impl Mirror {
    /// Whether a request is copied. `random` must be uniformly distributed.
    pub fn samples(&self, random: u32) -> bool {
        (u64::from(random) * u64::from(self.denominator)) >> 32 < u64::from(self.numerator)
    }

    /// The mirrored fraction; empty if every request is mirrored.
    fn share(&self) -> String {
        match (self.numerator, self.denominator) {
            (numerator, denominator) if numerator == denominator => String::new(),
            (numerator, 100) => format!(" {numerator}%"),
            (numerator, denominator) => format!(" {numerator}/{denominator}"),
        }
    }
}

/// `CORS` (HTTPCORSFilter; the Fetch standard, HTTP CORS protocol).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Cors {
    /// Origins as declared: `*`, or `scheme://host[:port]` where a `*` in the host stands for any
    /// text. Lower case. Empty allows none.
    pub allow_origins: Vec<String>,
    /// Whether requests may carry credentials.
    pub allow_credentials: bool,
    /// Methods, or `*` alone.
    pub allow_methods: Vec<String>,
    /// Header names, or `*` alone.
    pub allow_headers: Vec<String>,
    /// Names of response headers that scripts may read, or `*` alone.
    pub expose_headers: Vec<String>,
    /// The time for which a preflight response may be cached, in seconds; 5 by default.
    pub max_age: u32,
    /// A `*` stands for one label in an origin, and is sent as it is in `expose_headers`.
    pub narrow_wildcards: bool,
}

/// Changes to headers, applied in the order set, add, remove.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct HeaderModifier {
    /// Replace or create.
    pub set: Vec<(String, String)>,
    /// Append as a further line. In a request, a `Cookie` is joined to the line of the client.
    pub add: Vec<(String, String)>,
    /// Remove by name.
    pub remove: Vec<String>,
}

/// `RequestRedirect`. A part that is `None` is taken from the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Redirect {
    /// `http` or `https`.
    pub scheme: Option<String>,
    /// Host without port.
    pub hostname: Option<String>,
    /// Path.
    pub path: Option<PathRewrite>,
    /// Port.
    pub port: Option<u16>,
    /// 301, 302, 303, 307 or 308.
    pub status: u16,
    /// The whole `Location`, in place of all other parts (an Ingress's `permanent-redirect`).
    pub location: Option<String>,
    /// Only for requests that came without TLS (an Ingress's `ssl-redirect`).
    pub unless_tls: bool,
}

/// `URLRewrite`. A part that is `None` is left unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Rewrite {
    /// Host sent to the backend.
    pub hostname: Option<String>,
    /// Path sent to the backend.
    pub path: Option<PathRewrite>,
}

/// How a path is rewritten.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PathRewrite {
    /// Replaced whole.
    Full(String),
    /// The matched prefix is replaced.
    Prefix(String),
    /// Replaced by a template in which `$1` to `$9` are the capture groups of the matching regex (an Ingress's
    /// `rewrite-target`).
    Template(String),
}
