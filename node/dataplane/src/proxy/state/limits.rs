//! The state of per-client rate and concurrency limits. All threads share it, because a client's connections are spread
//! over them. Only rules with limits use it.

pub(crate) mod keys;

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::limit::spend;
use meshgate_core::snapshot::{ClientLimits, Key};
use parking_lot::Mutex;

use keys::Keys;

/// The number of shards, each with its own lock.
const SHARDS: usize = 64;

/// The most clients in one shard. All shards together take 6 MiB.
const MAX_CLIENTS: usize = 4_096;

const SECOND: u64 = 1_000_000_000;

/// Enforces per-client rate and concurrency limits.
#[derive(Debug, Default)]
pub struct ClientLimiter(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    hasher: RandomState,
    shards: [Mutex<Shard>; SHARDS],
}

#[derive(Debug, Default)]
struct Shard {
    /// For each client and rate, the time up to which the allowance is spent.
    rates: Keys<u64, MAX_CLIENTS>,
    /// The number of requests in flight for each client.
    open: HashMap<u64, u32>,
}

/// The client exceeded a limit.
#[derive(Debug)]
pub struct LimitExceeded;

/// The kind of limit that a counter belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum LimitKind {
    Second,
    Minute,
    Concurrent,
}

/// Counts one request against its client's concurrency limit until it is dropped.
pub struct ConcurrencyPermit {
    limiter: Arc<Inner>,
    id: u64,
    /// The permit of the listener or the route that the request has passed before.
    earlier: Option<Box<ConcurrencyPermit>>,
}

impl Default for Inner {
    fn default() -> Self {
        Inner { hasher: RandomState::new(), shards: std::array::from_fn(|_| Mutex::default()) }
    }
}

impl ClientLimiter {
    /// Charges one request to the client's limits for `route`. `now` is monotonic time in nanoseconds.
    ///
    /// # Errors
    /// The request exceeds a limit.
    pub fn take(
        &self,
        limits: &ClientLimits,
        route: &Key,
        client: IpAddr,
        now: u64,
    ) -> Result<Option<ConcurrencyPermit>, LimitExceeded> {
        let mut permit = None;
        self.charge(limits, (route, client), now, &mut permit).map(|()| permit)
    }

    /// Like [`ClientLimiter::take`], for a request that may hold a `permit` already. Several limits of one route share a count.
    pub(crate) fn charge(
        &self,
        limits: &ClientLimits,
        (route, client): (&Key, IpAddr),
        now: u64,
        permit: &mut Option<ConcurrencyPermit>,
    ) -> Result<(), LimitExceeded> {
        if limits.exempt.iter().any(|range| range.contains(client)) {
            return Ok(());
        }
        let client = client_key(client);
        let id = |of: LimitKind| self.0.hasher.hash_one((of, route, client));
        for (of, limit, period) in
            [(LimitKind::Second, limits.per_second, SECOND), (LimitKind::Minute, limits.per_minute, 60 * SECOND)]
        {
            if limit > 0 {
                let burst = limit.saturating_mul(limits.burst);
                self.0.shard(id(of)).lock().spend(id(of), now, period / u64::from(limit), burst)?;
            }
        }
        if limits.concurrent == 0 {
            return Ok(());
        }
        let id = id(LimitKind::Concurrent);
        let is_counted = std::iter::successors(permit.as_ref(), |it| it.earlier.as_deref()).any(|it| it.id == id);
        let mut part = self.0.shard(id).lock();
        let open = part.open.entry(id).or_default();
        if *open - u32::from(is_counted) >= limits.concurrent {
            return Err(LimitExceeded);
        }
        if !is_counted {
            *open += 1;
            let earlier = permit.take().map(Box::new);
            *permit = Some(ConcurrencyPermit { limiter: Arc::clone(&self.0), id, earlier });
        }
        Ok(())
    }
}

/// The key that a client is limited by. For IPv6 that is the /64, because one host can use all of its addresses.
pub(crate) fn client_key(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address => address,
    }
}

impl Inner {
    fn shard(&self, id: u64) -> &Mutex<Shard> {
        &self.shards[id as usize % SHARDS]
    }
}

impl Shard {
    fn spend(&mut self, id: u64, now: u64, interval: u64, burst: u32) -> Result<(), LimitExceeded> {
        let until = self.rates.entry(id, now);
        *until = spend(*until, now, interval, burst).ok_or(LimitExceeded)?;
        Ok(())
    }
}

impl Drop for ConcurrencyPermit {
    fn drop(&mut self) {
        let mut part = self.limiter.shard(self.id).lock();
        if let Some(open) = part.open.get_mut(&self.id) {
            *open -= 1;
            if *open == 0 {
                part.open.remove(&self.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;

    use super::*;

    fn route(name: &str) -> Key {
        Key::new(Kind::Ingress, "shop", name)
    }

    #[test]
    fn clients_have_a_share_each_at_every_route() {
        let limiter = ClientLimiter::default();
        let limits = ClientLimits {
            per_second: 2,
            burst: 1,
            exempt: vec!["10.0.0.0/8".parse().unwrap()],
            ..ClientLimits::default()
        };
        let passed = |client: &str, route: &Key, now| {
            (0..20).filter(|_| limiter.take(&limits, route, client.parse().unwrap(), now).is_ok()).count()
        };
        assert_eq!(passed("192.0.2.1", &route("a"), SECOND), 3, "one, and twice one more");
        assert_eq!(passed("192.0.2.1", &route("b"), SECOND), 3);
        assert_eq!(passed("192.0.2.2", &route("a"), SECOND), 3);
        assert_eq!(passed("10.0.0.1", &route("a"), SECOND), 20);
        assert_eq!(passed("192.0.2.1", &route("a"), 2 * SECOND), 2);
        assert_eq!((passed("2001:db8::1", &route("a"), SECOND), passed("2001:db8::2", &route("a"), SECOND)), (3, 0));
    }

    #[test]
    fn open_requests_are_counted_until_they_end() {
        let limiter = ClientLimiter::default();
        let limits = ClientLimits { concurrent: 2, ..ClientLimits::default() };
        let take = || limiter.take(&limits, &route("a"), "192.0.2.1".parse().unwrap(), 0);
        let (first, second) = (take().unwrap(), take().unwrap());
        assert!(take().is_err());
        drop(first);
        assert!(take().is_ok_and(|permit| permit.is_some()));
        drop(second);
        assert!(limiter.0.shards.iter().all(|part| part.lock().open.is_empty()));
    }
}
