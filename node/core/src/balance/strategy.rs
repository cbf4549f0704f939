//! The alternatives to least-loaded balancing: consistent hashing and round robin. Each names the endpoint that
//! [`pick`](super::pick()) should prefer.

use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;

use super::pick::{PickRequest, Selection, mix};
use super::{Balancer, scale};
use crate::table::{Endpoint, ServicePort};

/// How one request chooses its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// The endpoint that has waited longest for its turn.
    RoundRobin,
    /// One of the `subset` endpoints that rank highest for the key (rendezvous hashing). Topology is ignored, so that
    /// all peers agree. A key moves only if one of its endpoints goes, fails or is full, or a new one outranks it.
    Hash {
        /// The digest of the key.
        key: u64,
        /// The number of endpoints that share a key.
        subset: u32,
    },
}

impl Strategy {
    /// Hashes a key with FNV-1a. The result must be the same in every version, because peers must agree.
    pub fn hash(key: &[u8], subset: u32) -> Self {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        Strategy::Hash { key: mix(key.iter().fold(0xcbf2_9ce4_8422_2325, step)), subset }
    }

    /// The [`Endpoint::id`] to prefer, or `None` if no endpoint is healthy and has room.
    pub fn select(self, port: &ServicePort, asked: &PickRequest<'_>) -> Option<u64> {
        self.select_for(port, &Balancer::DEFAULT.selection(port, asked, None))
    }

    pub(super) fn select_for(self, port: &ServicePort, asked: &Selection<'_>) -> Option<u64> {
        let is_usable = |endpoint: &&Endpoint| asked.may_use(endpoint);
        match self {
            Strategy::RoundRobin => {
                let turn = |endpoint: &&Endpoint| endpoint.state.turn.load(Relaxed);
                let usable = port.endpoints.iter().take(port.preferred).filter(is_usable);
                let next = usable.clone().filter(|endpoint| !asked.is_warming(endpoint)).min_by_key(turn)?;
                let (due, latest) = (turn(&next), port.endpoints.iter().map(|endpoint| turn(&endpoint)).max()?);
                // An endpoint that slow start skips loses its turn.
                for skipped in asked.warmup.iter().flat_map(|_| usable.clone()).filter(|other| turn(other) < due) {
                    skipped.state.turn.store(latest.wrapping_add(1), Relaxed);
                }
                next.state.turn.store(latest.wrapping_add(2), Relaxed);
                Some(next.id)
            }
            Strategy::Hash { key, subset } => {
                let usable = port.endpoints.iter().filter(is_usable);
                let rank = |endpoint: &&Endpoint| (asked.is_warming(endpoint), Reverse(mix(key ^ mix(endpoint.id))));
                if subset <= 1 {
                    return usable.min_by_key(rank).map(|endpoint| endpoint.id);
                }
                let mut usable: Vec<&Endpoint> = usable.collect();
                let place = scale(asked.request.entropy, u64::from(subset).min(usable.len() as u64)) as usize;
                (!usable.is_empty()).then(|| usable.select_nth_unstable_by_key(place, rank).1.id)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::testing::{port, spread};
    use super::*;

    fn select(strategy: Strategy, port: &ServicePort, entropy: u64) -> u64 {
        let client = [192, 0, 2, 1].into();
        let asked = PickRequest { now: 0, entropy, exclude: &[], wanted: None, client, limit: 9, may_try: true };
        strategy.select(port, &asked).unwrap()
    }

    #[test]
    fn peers_agree_on_a_key_and_only_the_keys_of_a_lost_endpoint_move() {
        let (here, mut there, mut fewer) = (port(5), port(5), port(5));
        there.endpoints.reverse();
        there.preferred = 1;
        let lost = fewer.endpoints.remove(2).id;
        let mut moved = 0;
        for (number, entropy) in spread(1000).enumerate() {
            let hash = Strategy::hash(format!("user-{number}").as_bytes(), 1);
            let chosen = select(hash, &here, entropy);
            assert_eq!(select(hash, &there, !entropy), chosen);
            assert_eq!(select(hash, &fewer, entropy) != chosen, chosen == lost);
            moved += u32::from(chosen == lost);
        }
        assert!((140..260).contains(&moved), "{moved}");
    }

    #[test]
    fn a_key_uses_all_of_its_subset_and_no_more() {
        for (endpoints, used) in [(9, 3), (2, 2)] {
            let port = port(endpoints);
            let ids: BTreeSet<u64> =
                spread(99).map(|entropy| select(Strategy::hash(b"k", 3), &port, entropy)).collect();
            assert_eq!(ids.len(), used);
        }
    }

    #[test]
    fn round_robin_takes_turns() {
        let port = port(3);
        let ids: Vec<u64> = (0..9).map(|_| select(Strategy::RoundRobin, &port, 0)).collect();
        assert_eq!(ids, port.endpoints.iter().map(|endpoint| endpoint.id).cycle().take(9).collect::<Vec<_>>());
    }
}
