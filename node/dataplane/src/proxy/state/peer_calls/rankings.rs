//! Remembers the owners of recent keys, because finding them reads every peer.

use std::sync::OnceLock;

use parking_lot::Mutex;

/// The number of remembered keys. They take 640 KiB, from the first use on.
const SLOTS: usize = 16_384;

/// The positions, in a list of peers, of a key's owner and of the peer that would own it next.
pub(super) type Ranking = [Option<u32>; 2];

/// A cache in which each key has one slot, and replaces whichever key was there.
#[derive(Debug, Default)]
pub(super) struct Rankings(OnceLock<Box<[Mutex<Slot>]>>);

#[derive(Debug, Default)]
struct Slot {
    /// The fingerprint of the list of peers.
    peers: u64,
    key: u64,
    ranking: Ranking,
}

impl Rankings {
    /// The ranking of a hashed key in the list with the fingerprint `peers`. It calls `rank` if that is not known.
    pub(super) fn get_or_insert(&self, peers: u64, key: u64, rank: impl FnOnce() -> Ranking) -> Ranking {
        let slots = self.0.get_or_init(|| std::iter::repeat_with(Mutex::default).take(SLOTS).collect());
        let mut slot = slots[key as usize % SLOTS].lock();
        if slot.peers != peers || slot.key != key {
            *slot = Slot { peers, key, ranking: rank() };
        }
        slot.ranking
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_share_a_slot_keep_their_own_rankings() {
        let rankings = Rankings::default();
        for (key, owner) in [(1, 7), (1 + SLOTS as u64, 8), (1, 7)] {
            assert_eq!(rankings.get_or_insert(5, key, || [Some(owner), None]), [Some(owner), None]);
        }
    }
}
