//! Remembers which Gateways led to each Service until a moment ago.
//!
//! When a route moves to another Service, this peer may learn that before the sender does. The sender's last requests to
//! the old Service are still those of the Gateway.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use meshgate_core::snapshot::{Key, Transport};
use meshgate_core::table::{GatewaysByService, Table};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a sender may still use routes that this peer has replaced.
const MAX_LAG: Duration = Duration::from_secs(10);
const MAX_VERSIONS: usize = 64;

struct Version {
    index: GatewaysByService,
    replaced_at: Option<Instant>,
}

impl Version {
    fn is_recent(&self) -> bool {
        self.replaced_at.is_none_or(|at| at.elapsed() < MAX_LAG)
    }
}

/// The versions of the routes, oldest first.
#[derive(Default)]
pub(super) struct RecentRoutes(Mutex<VecDeque<Version>>);

impl RecentRoutes {
    /// Records the routes of the current table.
    pub(super) fn follow(&self, table: &Table) {
        let mut versions = self.0.lock();
        versions.retain(Version::is_recent);
        let index = table.gateways_by_service();
        if let Some(last) = versions.back_mut() {
            if last.index.is_same(index) {
                return;
            }
            last.replaced_at = Some(Instant::now());
        }
        if versions.len() >= MAX_VERSIONS {
            versions.pop_front();
        }
        versions.push_back(Version { index: index.clone(), replaced_at: None });
    }

    /// The Gateways that lead to an endpoint of this node, or did so recently.
    pub(super) fn gateways_to(&self, table: &Table, node: &str, to: SocketAddr, transport: Transport) -> Vec<Key> {
        let versions = self.0.lock();
        let recent = versions.iter().filter(|version| version.is_recent()).map(|version| &version.index);
        table.gateways_with_former(recent, node, to, transport)
    }
}
