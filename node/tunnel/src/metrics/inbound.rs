//! Counts inbound connections against their limits, of which each thread and transport has its own.

use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use parking_lot::Mutex;

/// The use of one limit on inbound connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct InboundConnections {
    /// Connections, including unfinished handshakes.
    pub open: usize,
    /// The number from which further ones are refused. 0 until the tunnel runs.
    pub limit: usize,
}

/// The loops that accept connections. Each is its limit, and is referred to by itself and by each of its connections.
#[derive(Clone, Debug, Default)]
pub(crate) struct Acceptors(Arc<Mutex<Vec<Weak<usize>>>>);

/// One loop that accepts connections.
pub(crate) struct Acceptor(Arc<usize>);

impl Acceptors {
    pub(crate) fn add(&self, limit: usize) -> Acceptor {
        let acceptor = Arc::new(limit);
        self.0.lock().push(Arc::downgrade(&acceptor));
        Acceptor(acceptor)
    }

    pub(super) fn fullest(&self) -> InboundConnections {
        let read = |acceptor: &Weak<usize>| {
            let open = acceptor.strong_count().checked_sub(1)?;
            Some(InboundConnections { open, limit: *acceptor.upgrade()? })
        };
        let all = self.0.lock();
        all.iter().filter_map(read).max_by(|a, b| (a.open * b.limit).cmp(&(b.open * a.limit))).unwrap_or_default()
    }
}

impl Acceptor {
    /// Counts a connection until its task ends.
    pub(crate) fn count<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let place = Arc::clone(&self.0);
        task.map(move |()| drop(place))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_acceptor_is_the_one_with_the_largest_share() {
        let acceptors = Acceptors::default();
        let [large, small] = [100, 4].map(|limit| acceptors.add(limit));
        let _many = Vec::from_iter((0..10).map(|_| large.count(async {})));
        let one = small.count(async {});
        assert_eq!(acceptors.fullest(), InboundConnections { open: 1, limit: 4 });
        one.now_or_never().unwrap();
        assert_eq!(acceptors.fullest(), InboundConnections { open: 10, limit: 100 });
    }
}
