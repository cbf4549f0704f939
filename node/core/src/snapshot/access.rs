//! The settings of access filters, which can reject a request before it is forwarded. Each is a [`super::Filter`], so
//! that a peer which does not know it responds with 500 instead of serving the route unprotected.

use std::fmt;
use std::net::IpAddr;

use super::{AuthOptions, BackendTarget};
use crate::sanitize::Cidr;

/// A client IP allowlist and denylist (an Ingress's `allowlist-source-range` and `denylist-source-range`).
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct ClientRanges {
    /// The allowed ranges; empty allows all.
    pub allow: Vec<Cidr>,
    /// The denied ranges. They take precedence over `allow`.
    pub deny: Vec<Cidr>,
}

impl ClientRanges {
    /// Whether a client is allowed. `client` is the address reported by trusted proxies.
    pub fn admits(&self, client: IpAddr) -> bool {
        let among = |ranges: &[Cidr]| ranges.iter().any(|range| range.contains(client));
        !among(&self.deny) && (self.allow.is_empty() || among(&self.allow))
    }
}

/// HTTP basic authentication (an Ingress's `auth-type: basic`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BasicAuth {
    /// The realm sent to clients in the challenge.
    pub realm: String,
    /// The accepted users and their password hashes.
    pub users: Passwords,
    /// If set, a password is only one of several ways in: see [`AuthOptions::any_of`].
    pub any_of: Option<Vec<Cidr>>,
}

/// An htpasswd file: one `NAME:HASH` per line.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Passwords {
    /// The file as declared. It never leaves the leader.
    Plain(Vec<u8>),
    /// Sealed with a key that only peers of the mesh have. An empty value admits no user.
    Sealed(Vec<u8>),
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Passwords::Plain(_)) { "Passwords(redacted)" } else { "Passwords(sealed)" })
    }
}

/// Per-client limits (an Ingress's `limit-*`). They apply per peer, across all rules of the route. Zero disables a
/// limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct ClientLimits {
    /// Requests per second.
    pub per_second: u32,
    /// Requests per minute.
    pub per_minute: u32,
    /// The burst size, as a multiple of the rate limit.
    pub burst: u32,
    /// Concurrent requests.
    pub concurrent: u32,
    /// Clients that are exempt from all limits.
    pub exempt: Vec<Cidr>,
}

/// External authorization: another service decides whether a request may proceed (an Ingress's `auth-url`).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ExternalAuth {
    /// The authorization service; `None` routes `path` on the request's own host. [`AuthOptions::local`] comes first.
    pub target: Option<BackendTarget>,
    /// The `Host` of the subrequest; empty uses the request's host.
    pub host: String,
    /// The path of the subrequest, with an optional query.
    pub path: String,
    /// The method of the subrequest; `None` is GET.
    pub method: Option<String>,
    /// Headers copied from the authorization response to the request, replacing the client's.
    pub headers: Vec<String>,
    /// The URL template to which unauthenticated clients are redirected: the text of a [`crate::template::Template`].
    pub sign_in: Option<String>,
    /// The less common settings.
    pub options: Box<AuthOptions>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_is_denied_is_not_allowed_again() {
        let ranges = |texts: &[&str]| texts.iter().map(|text| text.parse().unwrap()).collect();
        let admits = |allow: &[&str], deny: &[&str], client: &str| {
            ClientRanges { allow: ranges(allow), deny: ranges(deny) }.admits(client.parse().unwrap())
        };
        assert!(admits(&[], &[], "192.0.2.1"));
        assert!(admits(&["10.0.0.0/8"], &[], "::ffff:10.1.2.3"));
        assert!(!admits(&["10.0.0.0/8"], &[], "192.0.2.1") && !admits(&["10.0.0.0/8"], &[], "fd00::1"));
        assert!(!admits(&["10.0.0.0/8"], &["10.1.0.0/16"], "10.1.2.3"));
        assert!(admits(&[], &["10.1.0.0/16"], "10.2.0.1"));
    }
}
