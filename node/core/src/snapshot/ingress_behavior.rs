//! What an Ingress does as in ingress-nginx, and no filter can express.

use serde::{Deserialize, Serialize};

use super::AppProtocol;

/// The settings of an Ingress's route. None of them restricts access.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IngressBehavior {
    /// `proxy-request-buffering`. Without it, only a class that replaces ingress-nginx buffers requests.
    pub request_buffering: Option<bool>,
    /// How its session cookie is written.
    pub cookie: CookieFormat,
    /// Its prefixes to which a request that lacks only the last slash is redirected.
    pub directories: Vec<String>,
    /// Whether `enable-access-log` is false.
    #[serde(default)]
    pub is_unlogged: bool,
    /// The settings of its rules that a RoutePolicy overrides.
    #[serde(default)]
    pub inherited: Inherited,
    /// The indexes of the rules that speak HTTP/1.1 to a port for which another Ingress selects HTTP/2.
    #[serde(default)]
    pub http1_rules: Vec<u32>,
    /// The indexes of the rules that speak HTTP/2 to a port for which another Ingress selects HTTP/1.1.
    #[serde(default)]
    pub http2_rules: Vec<u32>,
}

impl IngressBehavior {
    /// The protocol of the rule with this index, if it is not that of its backend's port.
    pub fn protocol_of(&self, rule: usize) -> Option<AppProtocol> {
        let rule = u32::try_from(rule).ok()?;
        let lists = [(&self.http1_rules, AppProtocol::Http1), (&self.http2_rules, AppProtocol::H2c)];
        lists.into_iter().find(|(rules, _)| rules.contains(&rule)).map(|(_, protocol)| protocol)
    }
}

/// The settings that the rules of an Ingress have only as defaults, and not from an annotation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inherited {
    /// The read timeout.
    pub idle_timeout: bool,
    /// The send timeout.
    pub send_timeout: bool,
    /// The load balancing.
    pub balancing: bool,
}

/// The attributes of a session cookie that [`SessionCookie`](super::SessionCookie) does not decide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CookieFormat {
    /// It has no `SameSite`.
    pub omits_same_site: bool,
    /// A permanent cookie has `Expires` besides `Max-Age`.
    pub has_expires: bool,
}
