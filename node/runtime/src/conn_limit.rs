//! How many connections an address may have open at once: whoever opens them without end leaves room for others.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The connections of each address, counted.
#[derive(Debug)]
pub struct Seats {
    each: usize,
    /// Each connection holds a share of its address's entry.
    taken: HashMap<IpAddr, Arc<()>>,
}

/// Keeps a connection counted until it is dropped.
#[derive(Debug)]
pub struct Seat(#[expect(dead_code, reason = "it is counted")] Arc<()>);

impl Seats {
    /// So many for each address.
    pub fn new(each: usize) -> Self {
        Seats { each, taken: HashMap::new() }
    }

    /// One for a connection from there; `None`: the address has all that it may have.
    pub fn take(&mut self, from: IpAddr) -> Option<Seat> {
        self.taken.retain(|_, connections| Arc::strong_count(connections) > 1);
        let connections = self.taken.entry(from).or_default();
        (Arc::strong_count(connections) <= self.each).then(|| Seat(Arc::clone(connections)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_so_many_at_once() {
        let (greedy, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut seats = Seats::new(2);
        let mut held: Vec<Seat> = (0..5).filter_map(|_| seats.take(greedy)).collect();
        assert_eq!(held.len(), 2);
        assert!(seats.take(other).is_some());
        held.pop();
        assert!(seats.take(greedy).is_some());
        held.clear();
        assert!(seats.take(other).is_some());
        assert_eq!(seats.taken.len(), 1, "who has none is forgotten");
    }
}
