//! Caps concurrent connections per source IP, so that one client cannot exhaust a listener.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Counts the open connections of each source IP.
#[derive(Debug)]
pub struct ConnectionLimiter {
    each: usize,
    /// Each permit holds a clone of its address's `Arc`, so the reference count is the connection count plus one.
    taken: HashMap<IpAddr, Arc<()>>,
}

/// Counts a connection against its source IP until dropped.
#[derive(Debug)]
pub struct ConnectionPermit(#[expect(dead_code, reason = "held for its reference count")] Arc<()>);

impl ConnectionLimiter {
    /// Allows `each` concurrent connections per source IP.
    pub fn new(each: usize) -> Self {
        ConnectionLimiter { each, taken: HashMap::new() }
    }

    /// Returns `None` if `from` is at its limit. Dropping the permit frees the slot.
    pub fn take(&mut self, from: IpAddr) -> Option<ConnectionPermit> {
        self.taken.retain(|_, connections| Arc::strong_count(connections) > 1);
        let connections = self.taken.entry(from).or_default();
        (Arc::strong_count(connections) <= self.each).then(|| ConnectionPermit(Arc::clone(connections)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_so_many_at_once() {
        let (greedy, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut seats = ConnectionLimiter::new(2);
        let mut held: Vec<ConnectionPermit> = (0..5).filter_map(|_| seats.take(greedy)).collect();
        assert_eq!(held.len(), 2);
        assert!(seats.take(other).is_some());
        held.pop();
        assert!(seats.take(greedy).is_some());
        held.clear();
        assert!(seats.take(other).is_some());
        assert_eq!(seats.taken.len(), 1, "who has none is forgotten");
    }
}
