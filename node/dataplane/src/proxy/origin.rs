//! Tells edge traffic from mesh traffic.

use meshgate_core::snapshot::{Key, Kind};

/// Whether traffic to `gateway` was captured from a pod on its way to a Service, rather than sent to a Gateway.
pub(crate) fn is_captured(gateway: &Key) -> bool {
    gateway.kind != Kind::Gateway
}
