//! The task that fetches key sets on schedule while this process is the leader.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, KeySource, SnapshotId};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tracing::{info, warn};

use super::client::{FetchError, ProviderResolver};
use super::metrics::Metrics;
use super::schedule::Schedule;
use super::{Fetched, KeySetChannels, Wanted, provider};
use crate::elect::Term;

/// The longest sleep, if no fetch is due.
const IDLE: Duration = Duration::from_secs(60);

/// Fetches the key sets that the published policies need. [`LeaderHandle`](crate::LeaderHandle) creates it.
pub struct KeySetFetcher {
    channels: Arc<KeySetChannels>,
    terms: watch::Receiver<Option<Term>>,
    resolver: Arc<dyn ProviderResolver>,
    metrics: Metrics,
    failures: LogThrottle,
}

impl KeySetFetcher {
    pub(crate) fn new(
        channels: Arc<KeySetChannels>,
        terms: watch::Receiver<Option<Term>>,
        resolver: Arc<dyn ProviderResolver>,
        registry: &mut Registry,
    ) -> Self {
        KeySetFetcher { channels, terms, resolver, metrics: Metrics::register(registry), failures: LogThrottle::new() }
    }

    /// Runs until the process drains. Each term starts afresh, because another leader may have fetched newer keys.
    pub async fn run(self, drain: Drain) {
        let mut terms = self.terms.clone();
        loop {
            let epoch = terms.borrow_and_update().as_ref().map(|term| term.epoch);
            self.metrics.set_counts((0, 0));
            tokio::select! {
                () = self.lead(epoch.unwrap_or_default()), if epoch.is_some() => {}
                changed = terms.changed() => if changed.is_err() { return },
                () = drain.reached(Phase::Draining) => return,
            }
        }
    }

    /// Fetches for the term of `epoch`. Never returns.
    async fn lead(&self, epoch: u64) {
        self.channels.fetched.send_replace(Fetched { epoch, ..Fetched::default() });
        let (mut updates, mut wanted) = (self.channels.wanted.subscribe(), Wanted::default());
        updates.mark_changed();
        let (mut schedule, mut running) = (Schedule::default(), FuturesUnordered::new());
        loop {
            let now = Instant::now();
            let due = schedule.start_due(now);
            let sources = due.iter().filter_map(|key| wanted.sources.get(key));
            running.extend(sources.map(|source| self.fetch(source.clone(), wanted.head)));
            self.metrics.set_counts(schedule.counts());
            tokio::select! {
                Ok(()) = updates.changed() => {
                    let next = updates.borrow_and_update().clone();
                    if next.head.epoch == epoch {
                        wanted = next;
                        schedule.set_wanted(wanted.sources.keys(), Instant::now());
                        self.channels.fetched.send_if_modified(|fetched| {
                            fetched.results.retain(|key, _| wanted.sources.contains_key(key));
                            false
                        });
                    }
                }
                Some((key, result)) = running.next(), if !running.is_empty() => {
                    let failures = schedule.finish(&key, result.is_ok(), Instant::now());
                    if wanted.sources.contains_key(&key) {
                        self.record(key, result, failures);
                    }
                }
                () = self.channels.has_requests.notified() => {
                    let requested = std::mem::take(&mut *self.channels.requested.lock());
                    requested.iter().for_each(|key| schedule.request(key));
                }
                () = tokio::time::sleep_until(schedule.next_due(now).unwrap_or(now + IDLE).into()) => {}
            }
        }
    }

    async fn fetch(&self, source: KeySource, head: SnapshotId) -> (Key, Result<Resource, FetchError>) {
        self.resolver.catch_up(head).await;
        let result = provider::fetch(self.resolver.as_ref(), &source).await;
        (source.key, result)
    }

    /// Counts and logs a fetch that followed this many `failures`, and tells the session if its result is new.
    fn record(&self, key: Key, result: Result<Resource, FetchError>, failures: u32) {
        self.metrics.record_fetch(result.as_ref().err().map(|error| error.kind));
        match &result {
            Ok(_) if failures > 0 => info!(key_set = %key, "the keys of a token issuer can be fetched again"),
            Ok(_) => {}
            Err(FetchError { message, .. }) => {
                if let Some(suppressed) = self.failures.allow() {
                    warn!(key_set = %key, suppressed, "cannot fetch keys; any earlier ones stay in use: {message}");
                }
            }
        }
        let result = result.map(Arc::new).map_err(|error| error.message);
        self.channels.fetched.send_if_modified(|fetched| {
            let is_new =
                fetched.results.get(&key).is_none_or(|last| *last != result && (result.is_ok() || last.is_err()));
            if is_new {
                fetched.results.insert(key, result);
            }
            is_new
        });
    }
}
