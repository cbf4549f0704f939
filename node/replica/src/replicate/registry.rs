//! Records what each follower reports on its streams.
//!
//! A node can have several streams, because the hello of an abandoned one may arrive late, and the end of a dead one is
//! noticed only after seconds. Its entry shows the connected stream that has reported last.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use meshgate_identity::{InstanceId, NodeName};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;

use super::acks::{Ack, Follower, FollowerMap, Followers, MAX_FOLLOWERS};

/// The writing side of [`Followers`].
#[derive(Debug)]
pub(super) struct FollowerRegistry {
    map: watch::Sender<FollowerMap>,
    /// The open streams that `map` does not show. Of each node's, the one that has reported last is at the end.
    hidden: Mutex<HashMap<NodeName, Vec<Follower>>>,
    sessions: AtomicU64,
    /// The number of entries that are connected.
    connected: Gauge,
}

impl FollowerRegistry {
    pub(super) fn new(connected: Gauge) -> Arc<Self> {
        let (map, hidden) = Default::default();
        Arc::new(FollowerRegistry { map, hidden, sessions: AtomicU64::new(1), connected })
    }

    pub(super) fn followers(&self) -> Followers {
        Followers::new(self.map.subscribe(), self.connected.clone())
    }

    /// Registers a new stream from `node`. When the node's last one closes, the entry stays and is marked as disconnected.
    pub(super) fn open(self: &Arc<Self>, node: NodeName, instance: InstanceId, fence: u64) -> FollowerSession {
        let session = self.sessions.fetch_add(1, Ordering::Relaxed);
        self.map.send_modify(|map| {
            // If the same process reconnects, its last acknowledgement is still valid.
            let before = map.get(&node).filter(|before| before.instance == instance);
            let (ack, acked_at) = before.map_or((Ack::default(), None), |before| (before.ack.clone(), before.acked_at));
            let follower = Follower { instance, connected: true, fence, ack, acked_at, session, is_open: true };
            let replaced = map.insert(node.clone(), follower);
            self.connected.inc_by(i64::from(!replaced.as_ref().is_some_and(|replaced| replaced.connected)));
            if let Some(replaced) = replaced.filter(|replaced| replaced.is_open) {
                self.hidden.lock().entry(node.clone()).or_default().push(replaced);
            }
            self.evict(map);
        });
        FollowerSession { registry: Arc::clone(self), node, session }
    }

    /// Removes an entry if there are too many: the oldest disconnected one, or else the oldest.
    fn evict(&self, map: &mut FollowerMap) {
        if map.len() > MAX_FOLLOWERS
            && let Some((oldest, _)) = map.iter().min_by_key(|(_, follower)| (follower.connected, follower.session))
            && let Some((node, evicted)) = map.remove_entry(&oldest.clone())
        {
            self.hidden.lock().remove(&node);
            self.connected.dec_by(i64::from(evicted.connected));
        }
    }

    fn modify(&self, node: &NodeName, session: u64, change: impl FnOnce(&mut Follower)) {
        self.map.send_if_modified(|map| {
            let Some(shown) = map.get_mut(node) else { return false };
            let was_connected = shown.connected;
            let mut hidden = self.hidden.lock();
            let mut others = hidden.remove(node).unwrap_or_default();
            show(shown, &mut others, |other| other.session == session);
            let is_known = shown.session == session;
            if is_known {
                change(shown);
            }
            if !shown.connected {
                show(shown, &mut others, |other| other.connected);
            }
            hidden.extend((!others.is_empty()).then(|| (node.clone(), others)));
            self.connected.inc_by(i64::from(shown.connected) - i64::from(was_connected));
            is_known
        });
    }
}

/// Exchanges the shown stream for the last of the `others` that is wanted, if there is one.
fn show(shown: &mut Follower, others: &mut Vec<Follower>, is_wanted: impl Fn(&Follower) -> bool) {
    if let Some(position) = others.iter().rposition(is_wanted) {
        let before = std::mem::replace(shown, others.remove(position));
        others.extend(before.is_open.then_some(before));
    }
}

/// One stream of a follower; dropping it closes the stream.
#[derive(Debug)]
pub(super) struct FollowerSession {
    registry: Arc<FollowerRegistry>,
    node: NodeName,
    session: u64,
}

impl FollowerSession {
    /// Records an acknowledgement.
    pub(super) fn ack(&self, ack: Ack) {
        self.registry.modify(&self.node, self.session, |follower| {
            follower.fence = follower.fence.max(ack.applied.epoch);
            follower.ack = ack;
            follower.acked_at = Some(Instant::now());
            follower.connected = true;
        });
    }

    /// Records that the follower has arrived at its relay.
    pub(super) fn arrived(&self) {
        self.registry.modify(&self.node, self.session, |follower| follower.connected = true);
    }

    /// Passes the stream's record to a new session, which is not connected yet. This session then has no effect.
    pub(super) fn hand_over(&self) -> FollowerSession {
        let session = self.registry.sessions.fetch_add(1, Ordering::Relaxed);
        self.registry.modify(&self.node, self.session, |follower| {
            follower.session = session;
            follower.connected = false;
        });
        FollowerSession { registry: Arc::clone(&self.registry), node: self.node.clone(), session }
    }
}

impl Drop for FollowerSession {
    fn drop(&mut self) {
        self.registry.modify(&self.node, self.session, |follower| {
            follower.connected = false;
            follower.is_open = false;
        });
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::SnapshotId;

    use super::*;

    fn ack(rev: u64) -> Ack {
        Ack { applied: SnapshotId { epoch: 1, rev }, ..Ack::default() }
    }

    /// The instance and the revision of the node `a`, and the number of connected followers.
    fn shown(registry: &FollowerRegistry) -> (u64, u64, usize) {
        let followers = registry.followers();
        let follower = &followers.snapshot()["a"];
        assert_eq!(usize::from(follower.connected), followers.connected());
        (follower.instance.0, follower.ack.applied.rev, followers.connected())
    }

    #[test]
    fn the_late_hello_of_an_abandoned_stream_does_not_silence_the_follower() {
        for is_redirected in [false, true] {
            let registry = FollowerRegistry::new(Gauge::default());
            let live = registry.open("a".into(), InstanceId(2), 0);
            live.ack(ack(5));
            let abandoned = registry.open("a".into(), InstanceId(1), 0);
            let ticket = is_redirected.then(|| abandoned.hand_over());
            drop(abandoned);
            assert_eq!(shown(&registry), (2, 5, 1));
            live.ack(ack(6));
            drop(ticket);
            assert_eq!(shown(&registry), (2, 6, 1));
            drop(live);
            assert_eq!(shown(&registry), (2, 6, 0));
            assert!(registry.hidden.lock().is_empty());
        }
    }

    #[test]
    fn a_redirected_follower_reports_only_through_its_relay() {
        let registry = FollowerRegistry::new(Gauge::default());
        let direct = registry.open("a".into(), InstanceId(1), 0);
        direct.ack(ack(5));
        let relayed = direct.hand_over();
        direct.ack(ack(6));
        assert_eq!(shown(&registry), (1, 5, 0));
        relayed.arrived();
        drop(direct);
        assert_eq!(shown(&registry), (1, 5, 1));
    }
}
