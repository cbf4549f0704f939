//! Values of the `reason` label and log field that several parts of the proxy report.

/// The `reason` of a request that the proxy served without an error.
pub const OK: &str = "ok";

/// A RoutePolicy responded in place of a backend.
pub(crate) const DIRECT_RESPONSE: &str = "direct_response";

/// A policy change ended a request or connection that was in progress.
pub(crate) const REVOKED: &str = "revoked";

/// The peer on the pod's node denied the request. It may have newer policies than this one.
pub(crate) const DENIED_BY_PEER: &str = "denied_by_peer";

/// TLS to a pod failed.
pub(crate) const UPSTREAM_TLS_FAILED: &str = "upstream_tls_failed";

/// The peer is near its memory limit, and sheds new work.
pub(crate) const LOW_MEMORY: &str = "low_memory";

/// The pod's peer is unavailable, and a strict pod at either end forbids plain text.
pub(crate) const STRICT_NO_TUNNEL: &str = "strict_no_tunnel";
