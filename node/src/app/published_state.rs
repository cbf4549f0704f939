//! Collects the published Gateways and the peers that serve them, for the writer of Gateway Services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_control::kubernetes::addresses::{PublishedGateway, PublishedState, ServingPeer};
use meshgate_core::snapshot::{Key, Kind, SnapshotId, Transport, feature};
use meshgate_core::table::{ListenerRequirements, Table};
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::{Applied, FollowerMap, Followers};
use tokio::sync::watch;

use super::Tasks;

/// What the writers to the API server know about the mesh.
pub(super) struct Published {
    pub state: watch::Receiver<Arc<PublishedState>>,
    /// The nodes whose gateways close their listeners, or are about to.
    pub closing: watch::Receiver<BTreeSet<String>>,
    pub members: watch::Receiver<Arc<Members>>,
}

/// Keeps it up to date from the local table, gossip and the peers' acknowledgements.
pub(super) fn follow(
    mut applied: watch::Receiver<Option<Arc<Applied>>>,
    mut followers: Followers,
    mut members: watch::Receiver<Arc<Members>>,
    http3: bool,
    tasks: &mut Tasks,
) -> Published {
    let (sender, state) = watch::channel(Arc::default());
    let (closing_sender, closing) = watch::channel(BTreeSet::new());
    let published = Published { state, closing, members: members.clone() };
    tasks.spawn_ok("Gateways", async move {
        let mut now = PublishedState::default();
        let mut listening = Arc::<ListenerRequirements>::default();
        loop {
            let table = applied.borrow_and_update().as_ref().map(|applied| Arc::clone(&applied.table));
            // Routes change often and do not affect Services.
            let is_news = |table: &Arc<Table>| {
                table.head().epoch != now.head.epoch || !table.listening().has_gateways_of(&listening)
            };
            if let Some(table) = table.filter(is_news) {
                (now.head, now.gateways) = (table.head(), gateways(&table, &now.gateways, http3));
                listening = Arc::clone(table.listening());
            }
            let all = members.borrow_and_update().clone();
            now.peers = followers.read(|followers| peers(followers, &all, &now));
            let closing = closing_nodes(&all);
            if *closing_sender.borrow() != closing {
                closing_sender.send_replace(closing);
            }
            sender.send_if_modified(|scene: &mut Arc<PublishedState>| {
                let news = **scene != now;
                if news {
                    *scene = Arc::new(now.clone());
                }
                news
            });
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                () = followers.changed_in_background() => {}
                changed = members.changed() => if changed.is_err() { return },
            }
        }
    });
    published
}

fn closing_nodes(members: &Members) -> BTreeSet<String> {
    let closing = members.nodes().filter(|member| member.alive && members.flags(member).is_closing);
    closing.map(|member| member.facts.node.to_string()).collect()
}

/// The Gateways of a table. An unchanged Gateway keeps its `since` head.
fn gateways(table: &Table, before: &BTreeMap<Key, PublishedGateway>, http3: bool) -> BTreeMap<Key, PublishedGateway> {
    let mut ports: BTreeMap<Key, Vec<(u16, Transport)>> =
        table.gateways().map(|key| (key.clone(), Vec::new())).collect();
    for bind in table.binds() {
        let declined = table.parameters(&bind.gateway).is_some_and(|parameters| parameters.http3 == Some(false));
        let has_https = table.has_https_listener(&bind.gateway, bind.port);
        let ports = ports.entry(bind.gateway).or_default();
        ports.push((bind.port, bind.protocol.transport()));
        if http3 && !declined && has_https {
            ports.push((bind.port, Transport::Udp));
        }
    }
    let published = |(key, mut ports): (Key, Vec<(u16, Transport)>)| {
        ports.sort_unstable();
        ports.dedup();
        let address = table.gateway_address(&key)?.clone();
        let same = |before: &&PublishedGateway| before.address == address && before.ports == ports;
        let since = before.get(&key).filter(same).map_or_else(|| table.head(), |before| before.since);
        Some((key, PublishedGateway { address, ports, since }))
    };
    ports.into_iter().filter_map(published).collect()
}

/// The peers that carry traffic. Their live heads are capped at the published one, because later ones make no difference.
fn peers(followers: &FollowerMap, members: &Members, published: &PublishedState) -> Vec<ServingPeer> {
    let peer = |member: &meshgate_replica::gossip::Member| {
        let facts = &member.facts;
        let follower = followers.get(&facts.node).filter(|follower| follower.instance == facts.instance);
        let ack = follower.map(|follower| &follower.ack).filter(|ack| ack.live > SnapshotId::default());
        let unbound = ack
            .into_iter()
            .flat_map(|ack| &ack.bind_errors)
            .map(|error| (error.gateway.clone(), error.address.parse().ok()));
        // An older peer that has just joined binds nothing for a class until the leader publishes TLS hosts as
        // listeners.
        let has_tls_hosts = members.supports(member, feature::TLS_HOSTS);
        let held = ack.filter(|_| !has_tls_hosts).into_iter().flat_map(|ack| &ack.held).map(|held| &held.key);
        let classes = held.filter(|key| key.kind == Kind::Gateway && key.namespace.is_empty());
        let more = facts.more_addresses.iter().copied();
        ServingPeer {
            node: facts.node.to_string(),
            addresses: std::iter::once(facts.tunnel.ip()).chain(more).collect(),
            alive: member.alive,
            ready: facts.ready,
            draining: facts.draining,
            live: ack.map(|ack| ack.live.min(published.head)),
            unbound: unbound.chain(classes.map(|key| (key.clone(), None))).collect(),
        }
    };
    members.nodes().filter(|member| member.facts.roles.gateway).map(peer).collect()
}
