//! The serving side of replication: the next message for each follower, and the slots for full snapshot transfers.

use std::collections::VecDeque;

use crate::snapshot::SnapshotId;

/// The maximum number of concurrent full snapshot transfers per peer.
pub const MAX_SNAPSHOTS: usize = 2;
/// The maximum number of followers waiting for a slot. Further ones are told to try another peer.
pub const MAX_WAITING: usize = 64;

/// The next message to send to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Serve {
    /// The follower is up to date.
    Nothing,
    /// The changes since the last update sent, or a full snapshot if they are no longer known.
    Delta,
    /// A full snapshot.
    Full,
}

/// The state of one follower. Only the last ID sent is stored, so nothing queues up.
#[derive(Clone, Copy, Debug)]
pub struct FollowerState {
    sent: SnapshotId,
    full: bool,
}

impl FollowerState {
    /// A follower whose hello reports `held`. `full` is set if it requests a full snapshot.
    pub fn new(held: SnapshotId, full: bool) -> Self {
        FollowerState { sent: held, full }
    }

    /// The next message, given that `now` is applied here.
    pub fn next(&self, now: SnapshotId) -> Serve {
        match (self.full, now > self.sent) {
            (true, _) => Serve::Full,
            (false, true) => Serve::Delta,
            (false, false) => Serve::Nothing,
        }
    }

    /// The ID of the last update sent.
    pub fn sent(&self) -> SnapshotId {
        self.sent
    }

    /// Records that the follower was sent everything up to `head`.
    pub fn has(&mut self, head: SnapshotId) {
        *self = FollowerState { sent: head, full: false };
    }

    /// Records a request for a full snapshot.
    pub fn resend(&mut self) {
        self.full = true;
    }
}

/// The result of requesting a snapshot transfer slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotDecision {
    /// The slot is granted.
    Now,
    /// The request is queued.
    Wait,
    /// The queue is full: the follower should try another peer.
    Elsewhere,
}

/// First-come, first-served slots for full snapshot transfers, so that a thundering herd of followers cannot saturate a
/// peer. `T` identifies a follower's stream.
#[derive(Clone, Debug)]
pub struct SnapshotSlots<T> {
    sending: Vec<T>,
    waiting: VecDeque<T>,
}

impl<T> Default for SnapshotSlots<T> {
    fn default() -> Self {
        SnapshotSlots { sending: Vec::new(), waiting: VecDeque::new() }
    }
}

impl<T: PartialEq> SnapshotSlots<T> {
    /// Requests a slot for a stream. Repeating the request is harmless.
    pub fn ask(&mut self, stream: T) -> SlotDecision {
        if self.sending.contains(&stream) {
            return SlotDecision::Now;
        }
        if self.waiting.contains(&stream) {
            return SlotDecision::Wait;
        }
        if self.sending.len() < MAX_SNAPSHOTS {
            self.sending.push(stream);
            return SlotDecision::Now;
        }
        if self.waiting.len() >= MAX_WAITING {
            return SlotDecision::Elsewhere;
        }
        self.waiting.push_back(stream);
        SlotDecision::Wait
    }

    /// Releases a stream's slot or place in the queue. Returns true if a waiting stream got a slot.
    pub fn leave(&mut self, stream: &T) -> bool {
        self.waiting.retain(|other| other != stream);
        self.sending.retain(|other| other != stream);
        let mut moved = false;
        while self.sending.len() < MAX_SNAPSHOTS
            && let Some(next) = self.waiting.pop_front()
        {
            self.sending.push(next);
            moved = true;
        }
        moved
    }

    /// The number of transfers in progress.
    pub fn sending(&self) -> usize {
        self.sending.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turns_are_bounded_and_go_in_order() {
        let mut turns = SnapshotSlots::default();
        let asked: Vec<SlotDecision> = (0..MAX_SNAPSHOTS + MAX_WAITING + 1).map(|stream| turns.ask(stream)).collect();
        assert_eq!(asked.iter().filter(|turn| **turn == SlotDecision::Now).count(), MAX_SNAPSHOTS);
        assert_eq!(asked.last(), Some(&SlotDecision::Elsewhere));
        assert_eq!(turns.ask(MAX_SNAPSHOTS), SlotDecision::Wait);
        assert!(!turns.leave(&(MAX_SNAPSHOTS + 1)), "one that waits gives up");
        assert!(turns.leave(&0));
        assert_eq!(turns.ask(MAX_SNAPSHOTS), SlotDecision::Now);
        assert_eq!(turns.ask(MAX_SNAPSHOTS + 2), SlotDecision::Wait);
        assert!(turns.leave(&1));
        assert_eq!(turns.ask(MAX_SNAPSHOTS + 2), SlotDecision::Now);
        assert_eq!(turns.sending(), MAX_SNAPSHOTS);
    }

    #[test]
    fn a_follower_gets_what_it_lacks() {
        let id = |rev| SnapshotId { epoch: 1, rev };
        let mut serving = FollowerState::new(id(4), false);
        assert_eq!(serving.next(id(4)), Serve::Nothing);
        assert_eq!(serving.next(id(3)), Serve::Nothing, "it is ahead");
        assert_eq!(serving.next(id(5)), Serve::Delta);
        serving.resend();
        assert_eq!(serving.next(id(3)), Serve::Full);
        serving.has(id(5));
        assert_eq!((serving.next(id(5)), serving.sent()), (Serve::Nothing, id(5)));
    }
}
