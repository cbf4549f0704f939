//! Fetches the public keys of token issuers on the leader, and publishes them as resources.
//!
//! The session's thread tells the fetcher which sources the published policies have, and publishes what it fetches.
//! Neither waits for the other. A failed fetch changes nothing, so the last good keys stay in the snapshot.

mod client;
mod fetcher;
mod metrics;
mod provider;
mod publish;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, KeySource, SnapshotId};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

pub use client::{Destination, ProviderResolver};
pub use fetcher::KeySetFetcher;
pub(crate) use publish::{KeySetChanges, KeySetPublisher};

/// The sources of the published policies.
#[derive(Clone, Default)]
struct Wanted {
    /// The head that brought them, along with their Services and CAs.
    head: SnapshotId,
    sources: Arc<BTreeMap<Key, KeySource>>,
}

/// What the fetcher has found in one term.
#[derive(Default)]
struct Fetched {
    epoch: u64,
    /// The last good keys of each source, or else the last error.
    results: BTreeMap<Key, Result<Arc<Resource>, String>>,
}

/// The channels between the session, the fetcher, and the peers that ask for a refresh.
#[derive(Default)]
pub(crate) struct KeySetChannels {
    wanted: watch::Sender<Wanted>,
    fetched: watch::Sender<Fetched>,
    /// The key sets that peers have asked for. It holds only wanted ones, which bounds it.
    requested: Mutex<BTreeSet<Key>>,
    has_requests: Notify,
}

impl KeySetChannels {
    /// Asks the fetcher to refresh a key set. A key that no policy uses is ignored.
    pub(crate) fn request(&self, key: Key) {
        let is_wanted = self.wanted.borrow().sources.contains_key(&key);
        if is_wanted && self.requested.lock().insert(key) {
            self.has_requests.notify_one();
        }
    }
}
