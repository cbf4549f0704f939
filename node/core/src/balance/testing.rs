//! Helpers for the load balancing tests.

use std::net::SocketAddr;
use std::sync::Arc;

use crate::snapshot::{AppProtocol, SessionAffinity};
use crate::table::{Endpoint, ServicePort};

/// Nanoseconds per millisecond.
pub(super) const MS: u64 = 1_000_000;

/// Nanoseconds per second.
pub(super) const S: u64 = 1_000 * MS;

/// A deterministic, evenly spread sequence.
pub(super) fn spread(count: u64) -> impl Iterator<Item = u64> {
    (1..=count).map(|n| super::pick::mix(n.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}

/// A port with `count` endpoints and no topology preference.
pub(super) fn port(count: u8) -> ServicePort {
    let endpoint = |n| Endpoint {
        address: SocketAddr::from(([10, 0, 0, n], 80)),
        node: None,
        pod: None,
        id: u64::from(n),
        state: Arc::default(),
        ready_since: None,
    };
    let endpoints = (0..count).map(endpoint).collect();
    ServicePort {
        tls: None,
        proxy_protocol: false,
        app: AppProtocol::Http1,
        affinity: SessionAffinity::None,
        endpoints,
        preferred: usize::from(count),
        retries: Arc::default(),
        retry: None,
    }
}
