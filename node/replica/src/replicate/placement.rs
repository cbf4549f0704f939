//! The leader's side of relays: it redirects followers, and takes their acknowledgements from their relays.

use std::time::Instant;

use bytes::Bytes;
use meshgate_core::replica::{Joined, Relays};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::NodeName;
use meshgate_proto::replication as pb;
use meshgate_wire::AckSeal;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prost::Message as _;

use super::frames;
use super::registry::FollowerSession;

/// The longest value of a label in Kubernetes.
const MAX_ZONE: usize = 63;

/// The relays of this peer, which has any only while followers take it for the leader.
pub(super) struct RelayTable {
    relays: Mutex<Relays<NodeName, RelayedFollower>>,
    /// The number of followers that have arrived at a relay.
    relayed: Gauge,
}

impl RelayTable {
    pub(super) fn new(max_relays: usize, relayed: Gauge) -> Self {
        RelayTable { relays: Mutex::new(Relays::new(max_relays)), relayed }
    }
}

/// A follower that was redirected. Dropping this marks it as not connected.
struct RelayedFollower {
    session: FollowerSession,
    seal: AckSeal,
    relayed: Gauge,
    /// Whether `relayed` counts it.
    has_arrived: bool,
}

impl RelayedFollower {
    fn take(&mut self, sealed: &pb::SealedAck) {
        if !self.seal.verify(sealed) {
            meshgate_runtime::warn_throttled!("a relay forwarded an acknowledgement that its follower did not send");
            return;
        }
        self.relayed.inc_by((!std::mem::replace(&mut self.has_arrived, true)).into());
        match pb::Ack::decode(sealed.ack.clone()) {
            Ok(ack) if !sealed.ack.is_empty() => self.session.ack(frames::read_ack(ack)),
            _ => self.session.arrived(),
        }
    }
}

impl Drop for RelayedFollower {
    fn drop(&mut self) {
        self.relayed.dec_by(self.has_arrived.into());
    }
}

#[derive(Default)]
struct State {
    /// Its stream, once the follower is a relay.
    relay: Option<u64>,
    has_caught_up: bool,
    accepts_redirect: bool,
}

/// Decides whether one follower stays with this peer, becomes a relay or goes to one.
pub(super) struct Placement<'a> {
    table: &'a RelayTable,
    node: &'a NodeName,
    zone: String,
    offered_stream: Option<u64>,
    joined: Joined,
    state: Mutex<State>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(table: &'a RelayTable, node: &'a NodeName, hello: &pb::FollowRequest, joined: Joined) -> Self {
        let mut relays = table.relays.lock();
        relays.returned(node);
        hello.failed_stream.into_iter().for_each(|stream| relays.report_failure(stream, Instant::now()));
        drop(relays);
        let state = Mutex::new(State { accepts_redirect: hello.accepts_redirect, ..State::default() });
        let zone = hello.zone.chars().take(MAX_ZONE).collect();
        Placement { table, node, zone, offered_stream: hello.offered_stream, joined, state }
    }

    /// Takes the parts of a request that concern relays. `applied` is from its acknowledgement, if it has one.
    pub(super) fn take(&self, request: &pb::FollowRequest, applied: Option<SnapshotId>) {
        let state = &mut *self.state.lock();
        state.accepts_redirect |= request.accepts_redirect;
        state.has_caught_up |= applied.is_some_and(|applied| self.joined.is_reached_by(applied));
        let Some(stream) = state.relay else { return };
        let mut relays = self.table.relays.lock();
        if state.has_caught_up {
            relays.set_ready(stream);
        }
        for sealed in &request.relayed {
            relays.arrived(stream, sealed.ticket).into_iter().for_each(|follower| follower.take(sealed));
        }
        request.left.iter().for_each(|ticket| relays.release(stream, *ticket));
    }

    /// Makes the follower a relay if one is lacking. Otherwise it returns a redirect if a relay can take the follower,
    /// which ends the acknowledgements on `session`. With `delta_from`, the relay must have that version in its log.
    pub(super) fn place(&self, session: &FollowerSession, delta_from: Option<SnapshotId>) -> Option<pb::Redirect> {
        let state = &mut *self.state.lock();
        if state.relay.is_some() || self.offered_stream.is_none() && !state.accepts_redirect {
            return None;
        }
        let (mut relays, now) = (self.table.relays.lock(), Instant::now());
        state.relay =
            self.offered_stream.filter(|stream| relays.accept(*stream, self.node.clone(), &self.zone, self.joined));
        if let Some(stream) = state.relay {
            if state.has_caught_up {
                relays.set_ready(stream);
            }
            return None;
        }
        let (stream, relay) =
            state.accepts_redirect.then(|| relays.choose(self.node, &self.zone, delta_from, now))??;
        let mut redirect = pb::Redirect::default();
        redirect.relay = relay.to_string();
        redirect.stream = stream;
        redirect.ticket = rand::random();
        redirect.key = Bytes::copy_from_slice(&rand::random::<[u8; 32]>());
        let seal = AckSeal::new(&redirect)?;
        let follower = RelayedFollower {
            session: session.hand_over(),
            seal,
            relayed: self.table.relayed.clone(),
            has_arrived: false,
        };
        relays.assign(stream, redirect.ticket, self.node.clone(), follower, now);
        Some(redirect)
    }
}

impl Drop for Placement<'_> {
    fn drop(&mut self) {
        if let Some(stream) = self.state.get_mut().relay {
            self.table.relays.lock().remove(stream);
        }
    }
}
