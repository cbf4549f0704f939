//! The idle HTTP/1 connections of a pool, their expiry and their limits.

use std::collections::HashMap;
use std::time::Instant;

use foldhash::fast::RandomState;

use super::{H1, Owner, PoolKey};

/// The most idle HTTP/1 connections for one endpoint. It must cover a thread's concurrent requests, or every burst
/// would dial again.
const MAX_IDLE: usize = 512;

/// The most idle private connections of one client connection to one endpoint.
const MAX_PRIVATE: usize = 8;

/// An idle HTTP/1 connection.
pub(super) struct IdleConnection {
    pub connection: Box<H1>,
    pub expires: Instant,
    /// The pod may close it soon after it expires, so that cannot wait for a sweep.
    pub punctual: bool,
}

/// Idle connections, for each key in the order of their last use.
#[derive(Default)]
pub(super) struct IdleConnections {
    all: HashMap<PoolKey, Vec<IdleConnection>, RandomState>,
    count: usize,
    /// How many of them are private.
    private: usize,
}

impl IdleConnections {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn has_private(&self) -> bool {
        self.private > 0
    }

    /// Takes the most recently used connection that is still usable.
    pub(super) fn take(&mut self, key: PoolKey) -> Option<Box<H1>> {
        loop {
            let mut last = self.pop(key)?;
            if !(last.punctual && last.expires <= Instant::now()) && last.connection.is_usable() {
                return Some(last.connection);
            }
        }
    }

    /// Adds a connection, within `limit` for all. At the limit a shared connection is closed, because it is only a
    /// saving. A private one holds a login, so it displaces another. Private connections get at most half of the limit.
    pub(super) fn put(&mut self, key: PoolKey, idle: IdleConnection, limit: usize) {
        let private = key.owner.is_some();
        if private && self.private >= limit.div_ceil(2) {
            self.evict(true);
        } else if private && self.count >= limit {
            self.evict(false);
        }
        if self.count >= limit {
            return;
        }
        let list = self.all.entry(key).or_default();
        if list.len() >= if private { MAX_PRIVATE } else { MAX_IDLE } {
            list.remove(0);
        } else {
            self.count += 1;
            self.private += usize::from(private);
        }
        list.push(idle);
    }

    /// Closes the connections that have expired, or that the pod has closed.
    pub(super) fn sweep(&mut self, now: Instant) {
        for list in self.all.values_mut() {
            list.retain_mut(|idle| now < idle.expires && idle.connection.is_usable());
        }
        self.all.retain(|_, list| !list.is_empty());
        self.count = self.all.values().map(Vec::len).sum();
        self.private = self.all.iter().filter(|(key, _)| key.owner.is_some()).map(|(_, list)| list.len()).sum();
    }

    /// Closes an owner's connections.
    pub(super) fn forget(&mut self, owner: Owner) {
        for (_, list) in self.all.extract_if(|key, _| key.owner == Some(owner)) {
            self.count -= list.len();
            self.private -= list.len();
        }
    }

    fn pop(&mut self, key: PoolKey) -> Option<IdleConnection> {
        let list = self.all.get_mut(&key)?;
        let last = list.pop()?;
        self.count -= 1;
        if key.owner.is_some() {
            self.private -= 1;
            if list.is_empty() {
                self.all.remove(&key);
            }
        }
        Some(last)
    }

    /// Closes a private or a shared connection, of the key that has been unused for longest.
    fn evict(&mut self, private: bool) {
        let candidates = self.all.iter().filter(|(key, _)| key.owner.is_some() == private);
        let oldest = candidates.filter_map(|(key, list)| Some((*key, list.last()?.expires))).min_by_key(|(_, at)| *at);
        if let Some((key, _)) = oldest {
            self.pop(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;
    use std::time::Duration;

    use meshgate_http::relay::PodStream;

    use super::*;

    #[tokio::test]
    async fn private_connections_displace_others_within_the_limit() {
        let pod = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = pod.local_addr().unwrap();
        let key = |owner| PoolKey { address, tls: 0, client: None, owner: NonZeroU64::new(owner).map(Owner::local) };
        let (mut idle, later) = (IdleConnections::default(), Instant::now() + Duration::from_secs(600));
        for owner in [0, 0, 0, 0, 0, 1, 2, 3] {
            let stream = PodStream::Plain(tokio::net::TcpStream::connect(address).await.unwrap());
            let connection = Box::new(H1 { http: meshgate_http::h1::Connection::new(stream), departure: None });
            let expires = later + Duration::from_secs(owner);
            idle.put(key(owner), IdleConnection { connection, expires, punctual: true }, 4);
        }
        assert_eq!((idle.count, idle.private), (4, 2));
        assert_eq!([1, 2, 3].map(|owner| idle.take(key(owner)).is_some()), [false, true, true]);
    }
}
