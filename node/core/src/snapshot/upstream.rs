//! The filters that decide which endpoint gets a request, and what happens when a backend fails.

use std::time::Duration;

use super::BackendTarget;
use crate::template::Template;

/// Replaces error responses with a page from another backend. If a rule has several, the first whose backend has an
/// endpoint is used. If none has, the response is 404.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ErrorPages {
    /// The statuses to replace.
    pub codes: Vec<u16>,
    /// Whether the responses of backends are replaced too, and not only local replies.
    pub intercept: bool,
    /// The backend that serves the pages.
    pub pages: ErrorBackend,
}

impl ErrorPages {
    /// The status by which the page for a local reply is chosen. It is the one that nginx has for the same failure.
    pub fn code(status: u16, reason: &str) -> u16 {
        match reason {
            "endpoints_refused" | "upstream_tls_failed" => 502,
            "backend_invalid" => 503,
            _ => status,
        }
    }
}

/// A backend that responds in place of one that failed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ErrorBackend {
    /// A Service, or else [`ErrorBackend::no_target`].
    pub target: BackendTarget,
    /// The name of the rule's own Service, for `X-Service-Name`.
    pub service_name: String,
    /// Its port, for `X-Service-Port`.
    pub service_port: String,
}

impl ErrorBackend {
    /// The target of error pages for which no Service is named.
    pub fn no_target() -> BackendTarget {
        BackendTarget::Invalid { reason: "NoDefaultBackend".to_owned() }
    }
}

/// How an endpoint is chosen for a request without a session.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Balancing {
    /// By requests in flight and latency. This is the default.
    LeastLoaded,
    /// Each endpoint in turn.
    RoundRobin,
    /// Requests with the same key go to the same endpoints, from every peer.
    Hash {
        /// The key.
        key: Template,
        /// The number of endpoints that share a key; at least 1.
        subset: u32,
    },
}

/// Tries another endpoint after a failure, without a pause (an Ingress's `proxy-next-upstream`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Failover {
    /// The failures that lead to another attempt.
    pub on: FailoverConditions,
    /// The most attempts, including the first; 0 is the peer's maximum.
    pub tries: u32,
    /// No attempt begins later than this after the request; zero is no limit.
    pub within: Duration,
}

/// The failures that lead to another attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FailoverConditions {
    /// The connection was refused or lost.
    pub error: bool,
    /// The attempt timed out.
    pub timeout: bool,
    /// The response was malformed.
    pub invalid_response: bool,
    /// The response had one of these statuses.
    pub codes: Vec<u16>,
    /// POST, PATCH and LOCK are repeated too, even if a pod has received them.
    pub non_idempotent: bool,
}

impl Default for FailoverConditions {
    fn default() -> Self {
        FailoverConditions { error: true, timeout: true, ..FailoverConditions::OFF }
    }
}

impl FailoverConditions {
    const OFF: Self = FailoverConditions {
        error: false,
        timeout: false,
        invalid_response: false,
        codes: Vec::new(),
        non_idempotent: false,
    };

    /// Parses the words of nginx's `proxy_next_upstream`. `off` overrides all others.
    pub fn parse(text: &str) -> Option<Self> {
        let (mut on, mut is_off) = (FailoverConditions::OFF, false);
        for word in text.split_whitespace() {
            match word {
                "off" => is_off = true,
                "error" => on.error = true,
                "timeout" => on.timeout = true,
                "invalid_header" => on.invalid_response = true,
                "non_idempotent" => on.non_idempotent = true,
                word => {
                    let code = word.strip_prefix("http_")?.parse().ok();
                    on.codes.push(code.filter(|code| [403, 404, 429, 500, 502, 503, 504].contains(code))?);
                }
            }
        }
        on.codes.sort_unstable();
        on.codes.dedup();
        Some(if is_off { FailoverConditions::OFF } else { on })
    }
}

/// Rewrites the URLs and cookie scopes in a backend's response. Each pair is the text to find and its replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ResponseRewrite {
    /// The start of the URL in `Location` and `Refresh`.
    pub redirect: Option<(Template, Template)>,
    /// The whole `Domain` of a cookie, in any case.
    pub cookie_domain: Option<(String, String)>,
    /// The start of a cookie's `Path`.
    pub cookie_path: Option<(String, String)>,
}

/// How a mirrored copy differs from the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MirrorRequest {
    /// Its `Host`.
    pub host: Template,
    /// Its path and query.
    pub target: Template,
    /// Whether it has the request's body.
    pub body: bool,
}
