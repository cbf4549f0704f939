//! The [`Tunnel`] handle and its status queries. `client` and `stream` add the methods that open streams.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meshgate_identity::NodeName;
use meshgate_runtime::migration::{Migration, Saved};

use crate::pool::class::Class;
use crate::protocol::options::Resumable;
use crate::resume::Description;
use crate::shared::Shared;
use crate::{TunnelMetrics, TunnelStats};

/// A handle for opening streams to other nodes. Cheap to clone, and usable from any thread.
#[derive(Clone)]
pub struct Tunnel {
    pub(super) shared: Arc<Shared>,
}

impl Tunnel {
    /// Whether an HTTP connection to the node is open and has shown a sign of life within 1.5 s.
    pub fn alive(&self, node: &NodeName) -> bool {
        self.shared.peers.get(node).is_some_and(|peer| peer.has_usable(Class::Http))
    }

    /// The address that a node announces for its tunnel.
    pub fn address_of(&self, node: &NodeName) -> Option<std::net::IpAddr> {
        self.shared.config.peers.borrow().get(node).map(std::net::SocketAddr::ip)
    }

    /// Statistics of the connections to a node, or `None` if there are none.
    pub fn stats(&self, node: &NodeName) -> Option<TunnelStats> {
        self.shared.peers.get(node)?.stats(self.shared.gso.load(Ordering::Relaxed))
    }

    /// The number of inbound streams being served. A drain waits for it to reach zero.
    pub fn hosted(&self) -> usize {
        self.shared.inbound_permits.used()
    }

    /// Lets new TCP connections wait this long for another QUIC connection when theirs has failed, if the other peer does
    /// so too. With zero, the default, they end with it.
    pub fn set_resume_timeout(&self, timeout: Duration) {
        self.shared.resume_millis.store(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Lets resumable streams move to other processes of this node. Only the first call has an effect.
    pub fn set_migration(&self, migration: Migration) {
        let _ = self.shared.migration.set(migration);
    }

    /// What [`Tunnel::set_migration`] was given, or one that moves nothing.
    pub fn migration(&self) -> Migration {
        self.shared.migration.get().cloned().unwrap_or_default()
    }

    /// What this process says about a resumable stream. `None` if it resumes no streams.
    pub(crate) fn resume_options(&self, id: u64, window: u32, is_of_pod: bool) -> Option<Resumable> {
        let is_protected = is_of_pod && self.shared.migration.get().is_some_and(Migration::has_keeper);
        let window = meshgate_runtime::memory::buffers::window(window);
        (!self.shared.resume_timeout().is_zero()).then_some(Resumable { id, window, is_protected })
    }

    /// The stream of another process, unless this one resumes none.
    pub(crate) fn resumable_stream(&self, saved: &Saved) -> Option<Description> {
        Description::of(saved).filter(|_| !self.shared.resume_timeout().is_zero())
    }

    /// The tunnel's metrics.
    pub fn metrics(&self) -> &TunnelMetrics {
        &self.shared.metrics
    }
}

impl fmt::Debug for Tunnel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tunnel").finish_non_exhaustive()
    }
}
