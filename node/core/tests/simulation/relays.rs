//! Relays on the simulated streams: redirects, and the way of acknowledgements to the leader.

use meshgate_core::replica::{Joined, SyncEnd};
use meshgate_core::snapshot::SnapshotId;

use crate::model::Node;
use crate::peer::{Frame, Request};
use crate::world::World;

/// A follower's place at a relay.
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// The relay's stream to the leader.
    pub stream: u64,
    /// The follower's stream to the leader, on which it was redirected.
    pub number: u64,
}

/// The parts of a hello that concern relays.
#[derive(Clone, Copy, Debug, Default)]
pub struct Relaying {
    pub offers: bool,
    pub accepts: bool,
    pub failed: Option<u64>,
    pub ticket: Option<Ticket>,
}

impl World {
    /// What `node` says in its hello to `source`.
    pub fn relaying(&mut self, node: Node, source_leads: bool) -> Relaying {
        let (clock, offers) = (self.clock(node), source_leads && !self.peers[node].old_version);
        let Some(process) = self.process(node) else { return Relaying::default() };
        process.ticket.take_if(|_| !process.follow.is_relayed());
        let accepts = offers && process.follow.declines_redirects_until().is_none_or(|until| until <= clock);
        Relaying { offers, accepts, failed: process.failed_relay.take(), ticket: process.ticket }
    }

    /// Whether any follower depends on the current stream of `node` to the leader.
    pub fn has_relayed_followers(&self, node: Node) -> bool {
        let Some(uplink) = self.peers[node].process.as_ref().and_then(|process| process.following) else {
            return false;
        };
        self.streams.values().any(|it| !it.server_gone && it.ticket.is_some_and(|ticket| ticket.stream == uplink))
    }

    /// Handles a hello at the server. Returns false if the stream is refused.
    pub fn admit(&mut self, id: u64, held: SnapshotId, relaying: Relaying) -> bool {
        let Some(stream) = self.streams.get(&id) else { return false };
        let (server, follower) = (stream.server, stream.follower);
        let (clock, is_old) = (self.clock(server), self.peers[server].old_version);
        let Some(process) = self.process(server) else { return false };
        if relaying.ticket.is_some_and(|ticket| process.following != Some(ticket.stream)) {
            return false;
        }
        relaying.failed.into_iter().for_each(|stream| process.relays.report_failure(stream, clock));
        process.relays.returned(&follower);
        let joined = Joined::new(held, process.owner.held().id);
        if relaying.offers && !is_old && process.relays.accept(id, follower, "", joined) {
            return true;
        }
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.accepts_redirect = relaying.accepts;
            stream.ticket = relaying.ticket;
        }
        true
    }

    /// Redirects a follower if it accepts that and a relay can take it. Returns whether it is redirected.
    pub fn redirect(&mut self, id: u64, delta_from: Option<SnapshotId>) -> bool {
        let Some(stream) = self.streams.get(&id).filter(|stream| stream.accepts_redirect) else { return false };
        let (server, follower) = (stream.server, stream.follower);
        let clock = self.clock(server);
        let Some(process) = self.process(server) else { return false };
        let Some((stream, &relay)) = process.relays.choose(&follower, "", delta_from, clock) else { return false };
        process.relays.assign(stream, id, follower, follower, clock);
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.serving = None;
        }
        self.redirects += 1;
        self.note(|| format!("peer {server} redirects {follower} to {relay}"));
        self.send_down(id, Frame::Redirect { relay, ticket: Ticket { stream, number: id } });
        true
    }

    /// Records a follower's own acknowledgement, and passes it on if the server is its relay.
    pub fn acknowledged(&mut self, id: u64, head: SnapshotId) {
        let Some(stream) = self.streams.get(&id) else { return };
        let (server, follower) = (stream.server, stream.follower);
        self.record_ack(server, follower, head);
        if let Some(process) = self.process(server).filter(|process| head >= process.owner.held().id) {
            process.relays.set_ready(id);
        }
        self.pass_on(id, Some(head));
    }

    /// Tells the leader about a relayed follower's acknowledgement, or with `None` that it has left.
    pub fn pass_on(&mut self, id: u64, ack: Option<SnapshotId>) {
        let Some((server, ticket)) = self.streams.get(&id).and_then(|it| Some((it.server, it.ticket?))) else { return };
        if self.process(server).is_some_and(|process| process.following == Some(ticket.stream)) {
            self.send_up(ticket.stream, Request::Relayed { number: ticket.number, ack });
        }
    }

    /// Handles what a relay has passed on.
    pub fn relayed(&mut self, ticket: Ticket, server: Node, ack: Option<SnapshotId>) {
        let Some(process) = self.process(server) else { return };
        let Some(head) = ack else { return process.relays.release(ticket.stream, ticket.number) };
        if let Some(&mut follower) = process.relays.arrived(ticket.stream, ticket.number) {
            self.record_ack(server, follower, head);
        }
    }

    fn record_ack(&mut self, server: Node, follower: Node, head: SnapshotId) {
        if let Some(process) = self.process(server) {
            let acked = process.acks.entry(follower).or_default();
            *acked = head.max(*acked);
        }
    }

    /// Handles the end of a follower's own stream. If it was a relay, the streams of its followers end too.
    pub fn stream_ended(&mut self, node: Node, id: u64, end: SyncEnd) {
        if let Some(process) = self.process(node) {
            process.failed_relay = process.ticket.take().filter(|_| end != SyncEnd::Switched).map(|it| it.stream);
        }
        let relayed = self.streams.iter().filter(|(_, it)| it.ticket.is_some_and(|ticket| ticket.stream == id));
        Vec::from_iter(relayed.map(|(id, _)| *id)).into_iter().for_each(|id| self.close_server(id, true));
    }

    /// Whether the leader knows that every other peer has its version.
    pub fn leader_has_all_acks(&self) -> bool {
        let processes =
            || self.peers.iter().enumerate().filter_map(|(node, peer)| Some((node, peer.process.as_ref()?)));
        processes().filter(|(_, process)| process.session.is_some()).any(|(leader, process)| {
            let is_acked = |node| process.acks.get(&node).is_some_and(|head| *head == process.owner.held().id);
            processes().all(|(node, _)| node == leader || is_acked(node))
        })
    }
}
