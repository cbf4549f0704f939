//! Applies the verdicts of chitchat's failure detector to the directory, while a peer gossips with all members.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use chitchat::{Chitchat, ChitchatId};
use tokio::time::Instant;

use super::directory::{Directory, Status};
use super::pace::Limits;
use super::reader::Reader;

/// How long a suspected member's heartbeats must go on to clear it, once all gossip with all.
const BEATING_FOR: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Detector {
    /// The members that chitchat has considered alive since this peer began to gossip with all, and from when on.
    detected: HashMap<ChitchatId, Instant>,
}

impl Detector {
    /// Sets each member's status.
    pub(super) fn apply(
        &mut self,
        chitchat: &Chitchat,
        reader: &Reader,
        limits: Limits,
        directory: &mut Directory,
        now: Instant,
    ) {
        let live = HashSet::<_>::from_iter(chitchat.live_nodes());
        for id in &live {
            if !self.detected.contains_key(id) {
                self.detected.insert((*id).clone(), now);
            }
        }
        let stays_alive = |id: &ChitchatId, since: Instant| match reader.heard(id) {
            Some(heard) if self.detected.contains_key(id) => now - heard < limits.min_silence,
            _ => now - since < limits.heartbeat_wait,
        };
        // Former neighbors hold different last heartbeats of a dead member, which look like new ones for a moment.
        let keeps_beating = |id: &ChitchatId| {
            self.detected.get(id).zip(reader.heard(id)).is_some_and(|(since, heard)| heard - *since >= BEATING_FOR)
        };
        directory.set_each(now, |id, entry| match entry.status {
            Status::Alive(since) => (!live.contains(id) && !stays_alive(id, since)).then_some(Status::Silent(now)),
            Status::Suspected(_) => (live.contains(id) && keeps_beating(id)).then_some(Status::Alive(now)),
            Status::Silent(_) => live.contains(id).then_some(Status::Alive(now)),
        });
        // Peers with neighbors relay no heartbeats, so one that they say is alive gets time again.
        self.detected.retain(|id, _| live.contains(id) || directory.get(id).is_some_and(|entry| entry.member.alive));
    }
}
