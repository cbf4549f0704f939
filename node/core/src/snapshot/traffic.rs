//! Settings that apply to all traffic of a Gateway, whichever route serves it.

use http::{HeaderMap, HeaderName, HeaderValue};

use super::{ClientLimits, Filter};
use crate::template::Template;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// What the controller's ConfigMap sets for the Gateway of an IngressClass.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrafficSettings {
    /// Filters for every request. Each runs before the rule's filters of the same stage.
    pub filters: Vec<Filter>,
    /// How trusted proxies report their clients, if not in the usual way.
    pub forwarding: Option<Forwarding>,
    /// Whether headers with `_` in their names are forwarded, whatever the peer's configuration says.
    pub keep_underscores: bool,
    /// Raises the peer's limit for a request head to so many bytes.
    pub head_size: usize,
    /// How long a client may pause in a request body.
    pub client_body_timeout: Option<std::time::Duration>,
    /// Whether a request without `X-Request-ID` stays without one.
    pub omit_request_id: bool,
    /// The status for a client over a rate limit, if it is not 503.
    pub rate_limit_status: Option<u16>,
    /// The status for a client over a concurrency limit, if it is not 503.
    pub concurrency_limit_status: Option<u16>,
    /// The TCP ports that have PROXY protocol settings of their own.
    pub ports: Vec<PortSettings>,
}

impl TrafficSettings {
    /// The status for a client that exceeds `limits`, if it is not 503.
    pub fn limit_status(&self, limits: &ClientLimits) -> Option<u16> {
        if limits.per_second > 0 || limits.per_minute > 0 {
            self.rate_limit_status
        } else {
            self.concurrency_limit_status
        }
    }

    /// The settings of a TCP port, if it has its own.
    pub fn port(&self, port: u16) -> Option<PortSettings> {
        self.ports.iter().find(|settings| settings.port == port).copied()
    }

    /// Whether a peer that ignores these settings could admit the wrong client, or forward a forged header.
    pub fn restricts(&self) -> bool {
        self.filters.iter().any(|filter| filter.is_guard() || matches!(filter, Filter::RequestDefaults(_)))
            || self.forwarding.as_ref().is_some_and(|it| it.client_header.is_some() || it.address_only)
    }
}

/// The PROXY protocol on one TCP port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PortSettings {
    /// The listener's port.
    pub port: u16,
    /// Whether every client must send a header. Otherwise none is read.
    pub reads_proxy_header: bool,
    /// Whether pods get a header, even if their Service does not ask for one.
    pub sends_proxy_header: bool,
}

/// What trusted proxies are trusted with, and what pods are told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forwarding {
    /// The header that has the client's address, if it is not `X-Forwarded-For`.
    pub client_header: Option<HeaderName>,
    /// Whether proxies are trusted only with the client's address, and not with its scheme, host and port.
    pub address_only: bool,
    /// Whether pods get only the client's address in `X-Forwarded-For`, and not the whole chain.
    pub hide_chain: bool,
}

impl Forwarding {
    /// Puts the headers from a trusted proxy into the usual form. This must come before anything reads them.
    pub fn normalize(&self, headers: &mut HeaderMap) {
        if let Some(name) = &self.client_header {
            let values: Vec<_> = headers.get_all(name).iter().cloned().collect();
            headers.remove(FORWARDED_FOR);
            for value in values {
                // This fails only for a head with far too many headers, which is rejected next.
                let _ = headers.try_append(FORWARDED_FOR, value);
            }
        }
        if self.address_only {
            for name in ["x-forwarded-proto", "x-forwarded-host", "x-forwarded-port"] {
                headers.remove(name);
            }
        }
    }
}

/// Changes to all responses. A rule's own header filters come later, and so take precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ResponseDefaults {
    /// Headers that are removed from backends' responses.
    pub hide: Vec<HeaderName>,
    /// `Strict-Transport-Security`, for connections whose TLS the Gateway terminates.
    pub hsts: Option<HeaderValue>,
    /// Headers that are set. An empty value removes the header.
    pub set: Vec<(HeaderName, Template)>,
}
