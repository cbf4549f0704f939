//! The state of the rate limits of route policies, which all threads share, and the calls by which peers share them.
//!
//! Each key has one owner among the peers. The others borrow its tokens (`lending`). If the owner does not reply, they
//! ask the next peer in rank, which has half the rate, and then use a small share of their own.

mod lending;
mod message;
mod metrics;

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use meshgate_core::snapshot::{NodeSet, RateLimit};
use meshgate_identity::NodeName;
use meshgate_runtime::timer::within;
use parking_lot::{Mutex, RwLock};
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;

use super::context::{LocalState, ProxyContext};
use super::limits::keys::Keys;
use super::peer_calls::{self, CallError, Topic, stable_hash};
pub(crate) use lending::Verdict;
use lending::{Borrower, Rate};
use message::Call;
use metrics::{Metrics, Results};

/// The longest time for which one request waits for other peers, over all its limits.
pub(crate) const MAX_WAIT: Duration = Duration::from_millis(250);
/// The most concurrent calls for one limit, so that a flood of keys leaves the tunnel to other limits.
const MAX_CALLS: usize = 64;
/// The time for which a peer is not asked after a call to it has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// The most keys of one limit. With that many in each of its three maps, a limit takes under 3 MiB.
const MAX_KEYS: usize = 28_672;
/// The shards of one limit, each with its own lock.
const SHARDS: usize = 8;
/// The most limits that have state.
const MAX_LIMITS: usize = 16_384;
/// The interval, in nanoseconds, at which the state of limits without recent requests is dropped.
const SWEEP_INTERVAL: u64 = 10_000_000_000;

/// The state of all rate limits on this peer.
#[derive(Debug, Default)]
pub struct RateLimits {
    /// By the hash of the limit's ID.
    limits: RwLock<HashMap<u64, Arc<Limit>, foldhash::fast::RandomState>>,
    next_sweep: AtomicU64,
    /// The time of the last failed call to each peer that has failed lately.
    failures: Mutex<HashMap<NodeName, Instant>>,
    metrics: Metrics,
}

/// The state of one limit. No other limit shares its keys or its calls.
#[derive(Debug)]
struct Limit {
    id: u64,
    shards: [Mutex<Shard>; SHARDS],
    calls: Semaphore,
    /// The time at which all its buckets are full.
    full_at: AtomicU64,
    /// Not set on a peer that has only lent tokens.
    results: OnceLock<Arc<Results>>,
}

#[derive(Debug, Default)]
struct Shard {
    /// The buckets of keys that this peer owns.
    owned: Keys<u64, { MAX_KEYS / SHARDS }>,
    /// This peer's own shares of keys whose owners did not reply.
    shares: Keys<u64, { MAX_KEYS / SHARDS }>,
    borrowed: Keys<Borrower, { MAX_KEYS / SHARDS }>,
}

impl RateLimits {
    /// Registers the metrics of rate limits.
    pub fn register(&self, registry: &mut Registry) {
        self.metrics.register(registry);
    }

    fn limit(&self, id: u64, now: u64) -> Arc<Limit> {
        let due = self.next_sweep.load(Ordering::Relaxed);
        let claim = || self.next_sweep.swap(now + SWEEP_INTERVAL, Ordering::Relaxed) == due;
        if now >= due && claim() {
            let is_active = |limit: &Arc<Limit>| limit.full_at.load(Ordering::Relaxed) > now;
            self.limits.write().retain(|_, limit| is_active(limit) || Arc::strong_count(limit) > 1);
        }
        if let Some(limit) = self.limits.read().get(&id) {
            return Arc::clone(limit);
        }
        let mut limits = self.limits.write();
        if limits.len() >= MAX_LIMITS
            && let Some(idlest) = limits.values().min_by_key(|limit| limit.full_at.load(Ordering::Relaxed))
        {
            let idlest = idlest.id;
            limits.remove(&idlest);
        }
        Arc::clone(limits.entry(id).or_insert_with(|| Arc::new(Limit::new(id))))
    }

    fn has_failed(&self, node: &NodeName) -> bool {
        self.failures.lock().get(node).is_some_and(|at| at.elapsed() < FAILURE_PAUSE)
    }

    fn record_failure(&self, node: &NodeName) {
        let mut failures = self.failures.lock();
        failures.retain(|_, at| at.elapsed() < FAILURE_PAUSE);
        failures.insert(node.clone(), Instant::now());
    }
}

impl Limit {
    fn new(id: u64) -> Limit {
        let (shards, full_at, results) = Default::default();
        Limit { id, shards, calls: Semaphore::new(MAX_CALLS), full_at, results }
    }

    /// Runs `change` on the shard of a key, with the time at which it got the lock.
    fn with<T>(&self, context: &ProxyContext, key: u64, change: impl FnOnce(&mut Shard, u64) -> T) -> T {
        let mut shard = self.shards[key as usize % SHARDS].lock();
        let result = change(&mut shard, context.clock.now());
        let evicted = shard.owned.take_evicted() + shard.shares.take_evicted() + shard.borrowed.take_evicted();
        if evicted > 0 {
            context.policies.rate_limits.metrics.evictions.inc_by(evicted);
        }
        result
    }

    fn keep_until(&self, full_at: u64) {
        self.full_at.fetch_max(full_at, Ordering::Relaxed);
    }

    fn charge_owned(&self, context: &ProxyContext, key: u64, rate: Rate) -> Verdict {
        self.with(context, key, |shard, now| lending::charge(shard.owned.entry(key, now), rate, now))
    }

    /// Decides from an earlier loan or refusal, if there is one.
    fn decide_borrowed(&self, context: &ProxyContext, key: u64) -> Option<Verdict> {
        self.with(context, key, |shard, now| shard.borrowed.get_mut(key)?.decide(now))
    }

    /// Decides a request against the budget of all peers, or of those in `nodes`.
    async fn charge_shared(
        &self,
        context: &ProxyContext,
        nodes: Option<&Arc<NodeSet>>,
        key: u64,
        rate: Rate,
        wait: &mut Duration,
    ) -> Verdict {
        let (lenders, [whole, half, share]) = {
            let calls = &context.policies.peer_calls;
            let owners = calls.owners(nodes);
            let (ranked, (live, lost)) = (calls.ranked(&owners, key), owners.counts());
            (ranked.map(|node| node.unwrap_or(&context.node).clone()), rate.budgets(live, lost))
        };
        for (rank, (lender, rate)) in lenders.iter().zip([whole, half]).enumerate() {
            if *lender == context.node {
                return self.charge_owned(context, key, rate);
            }
            if let Some(verdict) = self.decide_borrowed(context, key) {
                return verdict;
            }
            if !wait.is_zero() && !context.policies.rate_limits.has_failed(lender) {
                let started = Instant::now();
                let verdict = Box::pin(self.borrow(context, lender, (key, rate), started + *wait)).await;
                *wait = wait.saturating_sub(started.elapsed());
                if let Some(verdict) = verdict {
                    return verdict;
                }
            }
            if rank == 0 {
                context.policies.rate_limits.metrics.fallbacks.inc();
            }
        }
        let verdict = self.with(context, key, |shard, now| lending::charge(shard.shares.entry(key, now), share, now));
        // The owner may be back long before this small bucket has a token.
        Verdict { retry_in: verdict.retry_in.min(rate.interval), ..verdict }
    }

    /// Asks `lender` for tokens. Returns `None` if there is no reply by `deadline`.
    async fn borrow(
        &self,
        context: &ProxyContext,
        lender: &NodeName,
        (key, rate): (u64, Rate),
        deadline: Instant,
    ) -> Option<Verdict> {
        let time_left = || deadline.saturating_duration_since(Instant::now());
        let _permit = within(time_left(), self.calls.acquire()).await?.ok()?;
        // A call that ended meanwhile may have settled it.
        if let Some(verdict) = self.decide_borrowed(context, key) {
            return Some(verdict);
        }
        let (limits, timeout) = (&context.policies.rate_limits, time_left());
        if timeout.is_zero() || limits.has_failed(lender) {
            return None;
        }
        let ask = self.with(context, key, |shard, now| shard.borrowed.entry(key, now).ask(rate, now));
        let body = Call { limit: self.id, key, ask }.encode();
        let loan = match peer_calls::call(
            &context.policies.peer_calls,
            &*context.remote,
            lender,
            Topic::RateLimit,
            body,
            timeout,
        )
        .await
        {
            Ok(reply) => message::decode_loan(reply),
            // The request used most of its time elsewhere, so this says nothing about the lender.
            Err(CallError::Timeout) if timeout < MAX_WAIT / 2 => return None,
            Err(error) => {
                tracing::debug!(%lender, %error, "cannot borrow tokens of a rate limit");
                None
            }
        };
        if loan.is_none() {
            limits.record_failure(lender);
        }
        let loan = loan?;
        Some(self.with(context, key, |shard, now| shard.borrowed.entry(key, now).receive(rate, loan, now)))
    }
}

/// Charges one request to `key` of a limit, and counts the result. `key` must be a hash that includes the limit's ID.
/// Waits for other peers for at most `wait`, and subtracts the time that it took.
pub(crate) async fn charge(
    context: &ProxyContext,
    config: &RateLimit,
    nodes: Option<&Arc<NodeSet>>,
    key: u64,
    wait: &mut Duration,
) -> Verdict {
    let (limits, now) = (&context.policies.rate_limits, context.clock.now());
    let limit = limits.limit(stable_hash(&[config.id.as_bytes()]), now);
    let interval = config.period.as_nanos() / u128::from(config.requests.max(1));
    let rate = Rate::new(u64::try_from(interval).unwrap_or(u64::MAX), config.burst);
    let verdict = match config.per_peer {
        true => limit.charge_owned(context, key, rate),
        false => limit.charge_shared(context, nodes, key, rate, wait).await,
    };
    limit.keep_until(context.clock.now().saturating_add(verdict.full_in));
    let results = limit.results.get_or_init(|| limits.metrics.results(&config.id));
    match (verdict.admitted, config.count_only) {
        (true, _) => results.admitted.inc(),
        (false, false) => results.limited.inc(),
        (false, true) => results.counted.inc(),
    };
    verdict
}

/// Lends tokens to another peer. It does not check who owns the key, because member lists can differ for a moment. The
/// reply to a call that cannot be read is empty.
pub(crate) fn serve_call(local: &LocalState, body: Bytes) -> Bytes {
    let Some(Call { limit, key, ask }) = Call::decode(body) else { return Bytes::new() };
    let context = local.context();
    let limit = context.policies.rate_limits.limit(limit, context.clock.now());
    let loan = limit.with(context, key, |shard, now| lending::lend(shard.owned.entry(key, now), ask, now));
    limit.keep_until(context.clock.now().saturating_add(loan.full_in));
    message::encode_loan(loan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_dropped_once_its_buckets_are_full_and_nobody_uses_it() {
        let limits = RateLimits::default();
        limits.limit(1, 1).keep_until(SWEEP_INTERVAL);
        limits.limit(2, 1).keep_until(3 * SWEEP_INTERVAL);
        let _in_use = limits.limit(3, 1);
        limits.limit(4, 2 * SWEEP_INTERVAL);
        let mut kept: Vec<u64> = limits.limits.read().keys().copied().collect();
        kept.sort_unstable();
        assert_eq!(kept, [2, 3, 4]);
    }
}
