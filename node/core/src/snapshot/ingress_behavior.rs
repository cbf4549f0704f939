//! What an Ingress does as in ingress-nginx, and no filter can express.

use serde::{Deserialize, Serialize};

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
