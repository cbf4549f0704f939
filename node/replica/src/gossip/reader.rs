//! Reads chitchat's state: the members' signed values and their heartbeats.

use std::collections::HashMap;

use chitchat::{Chitchat, ChitchatId, Heartbeat, NodeState};
use tokio::time::Instant;

use super::directory::{Directory, Status};
use super::metadata::Signed;
use super::metrics::GossipMetrics;

/// The gossip keys of a node's metadata and certificate.
pub(super) const METADATA_KEY: &str = "facts";
pub(super) const CERTIFICATE_KEY: &str = "cert";

/// Remembers what chitchat held at the last reading, so that each signature is verified once.
pub(super) struct Reader {
    states: HashMap<ChitchatId, State>,
    metrics: GossipMetrics,
}

struct State {
    /// The values last seen, whether or not they verified.
    values: Option<Signed>,
    /// The versions of the state that had them. chitchat raises one whenever it changes a value.
    versions: Option<(u64, u64)>,
    serial: u64,
    heartbeat: Heartbeat,
    /// When that heartbeat was first seen.
    heard: Instant,
}

impl State {
    fn has_values_of(&self, held: &NodeState) -> bool {
        self.versions == Some(held.monotonic_property())
    }
}

impl Reader {
    pub(super) fn new(metrics: GossipMetrics) -> Self {
        Reader { states: HashMap::new(), metrics }
    }

    /// When a member's heartbeat last advanced, if chitchat holds it.
    pub(super) fn heard(&self, id: &ChitchatId) -> Option<Instant> {
        self.states.get(id).map(|state| state.heard)
    }

    /// Puts new values into the directory. A new member starts as `unknown`.
    pub(super) fn read(&mut self, chitchat: &mut Chitchat, directory: &mut Directory, unknown: Status, now: Instant) {
        self.drop_surplus(chitchat);
        self.states.retain(|id, _| chitchat.node_states().contains_key(id));
        for (id, held) in chitchat.node_states() {
            let heartbeat = held.heartbeat();
            let state = self.states.entry(id.clone()).or_insert(State {
                values: None,
                versions: None,
                serial: 0,
                heartbeat,
                heard: now,
            });
            if std::mem::replace(&mut state.heartbeat, heartbeat) != heartbeat {
                state.heard = now;
            }
            if state.has_values_of(held) {
                continue;
            }
            state.versions = Some(held.monotonic_property());
            let (Some(metadata), Some(certificate)) = (held.get(METADATA_KEY), held.get(CERTIFICATE_KEY)) else {
                continue;
            };
            if state.values.as_ref().is_some_and(|it| it.metadata == metadata && it.certificate == certificate) {
                continue;
            }
            let values = Signed { metadata: metadata.to_owned(), certificate: certificate.to_owned() };
            let status = match directory.get(id).map(|entry| entry.status) {
                None => unknown,
                // A new revision refutes it.
                Some(Status::Suspected(_)) => Status::Alive(now),
                Some(status) => status,
            };
            match directory.put(id, values.clone(), status, now) {
                Some(envelope) if envelope.serial < state.serial => self.metrics.ignored("stale"),
                Some(envelope) => state.serial = envelope.serial,
                None => {}
            }
            state.values = Some(values);
        }
    }

    /// Drops unknown keys from other nodes' states. chitchat sends the node with the most pending updates first, so a
    /// member that invented thousands of keys would starve the others.
    fn drop_surplus(&self, chitchat: &mut Chitchat) {
        let own = chitchat.self_chitchat_id();
        let has_changed = |id, held| self.states.get(id).is_none_or(|state| !state.has_values_of(held));
        let others = chitchat.node_states().iter().filter(|(id, held)| *id != own && has_changed(*id, held));
        let known = |key: &str| key == METADATA_KEY || key == CERTIFICATE_KEY;
        let bloated = others.filter(|(_, state)| state.key_values_including_deleted().any(|(key, _)| !known(key)));
        let bloated: Vec<ChitchatId> = bloated.map(|(id, _)| id.clone()).collect();
        for id in bloated {
            let Some(state) = chitchat.node_state(&id) else { continue };
            // chitchat replaces a state only with one that looks newer.
            let Some(collected) = state.last_gc_version().checked_add(1) else { continue };
            let (version, all) = (state.max_version(), state.key_values_including_deleted().count());
            let kept = [METADATA_KEY, CERTIFICATE_KEY].into_iter();
            let kept: Vec<_> =
                kept.filter_map(|key| Some((key.to_owned(), state.get_versioned(key)?.clone()))).collect();
            self.metrics.surplus.inc_by((all - kept.len()) as u64);
            chitchat.reset_node_state_if_update(&id, kept.into_iter(), version, collected);
        }
    }
}
