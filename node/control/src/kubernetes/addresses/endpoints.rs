//! Computes the endpoints of a Gateway's port: the nodes on which it is bound.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::Key;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::cluster::{Leaving, PodRef};
use super::{PublishedGateway, ServingPeer};
use crate::placement::Placement;

/// How long an endpoint on a node that is being removed is still published as serving. Load balancers that poll need
/// that time, because kube-proxy drops their connections afterwards.
const REMOVAL_LEAD: Duration = Duration::from_secs(30);

/// An endpoint of a Gateway's port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeEndpoint {
    /// Its address.
    pub(super) address: IpAddr,
    /// Its node; `None` for a pool address, which every node serves.
    pub(super) node: Option<String>,
    /// Whether it should get new connections. An endpoint that is not ready still serves for a while.
    pub(super) ready: bool,
    /// Whether it accepts new connections. MetalLB announces an address from a node until this is false.
    pub(super) serving: bool,
    /// The gateway pod on its node, if that is known.
    pub(super) pod: Option<Arc<PodRef>>,
}

impl NodeEndpoint {
    /// What identifies it while its conditions change.
    pub(super) fn id(&self) -> (IpAddr, Option<&str>) {
        (self.address, self.node.as_deref())
    }

    /// Reads an item of a slice's `endpoints`.
    pub(super) fn from_json(endpoint: &Value) -> Option<Self> {
        Some(NodeEndpoint {
            address: endpoint["addresses"][0].as_str()?.parse().ok()?,
            node: endpoint["nodeName"].as_str().map(str::to_owned),
            ready: endpoint["conditions"]["ready"].as_bool().unwrap_or(true),
            serving: endpoint["conditions"]["serving"].as_bool().unwrap_or(true),
            pod: endpoint.get("targetRef").and_then(|pod| PodRef::deserialize(pod).ok()).map(Arc::new),
        })
    }

    /// The item of a slice's `endpoints`.
    pub(super) fn to_json(&self) -> Value {
        let conditions = json!({"ready": self.ready, "serving": self.serving, "terminating": !self.ready});
        let mut object = json!({"addresses": [self.address], "conditions": conditions});
        if let Some(node) = &self.node {
            object["nodeName"] = json!(node);
        }
        if let Some(pod) = &self.pod {
            object["targetRef"] = json!(**pod);
        }
        object
    }
}

/// The sorted node endpoints for a Gateway's port that is bound at `target`. `before` holds the endpoints that are
/// currently written. A leader relies on them until it has had time to receive a report from every peer (`settled`).
///
/// A new endpoint must have acknowledged the bind. An existing one stays until there is evidence against it, so that a
/// leader without information does not remove what works. Endpoints that gossip has lost also stay while no peer at all
/// is alive, because then it is this process that is partitioned.
///
/// A lost gateway whose pod is `running` stays as serving but not ready. It may only be waiting for a CPU, and without an
/// endpoint kube-proxy would drop what load balancers still send to its node.
pub(super) fn node_endpoints(
    peers: &[ServingPeer],
    (key, gateway): (&Key, &PublishedGateway),
    target: u16,
    before: &[NodeEndpoint],
    settled: bool,
    running: Option<&BTreeSet<String>>,
) -> Vec<NodeEndpoint> {
    let isolated = !peers.iter().any(|peer| peer.alive);
    let known = HashSet::<_>::from_iter(before.iter().map(NodeEndpoint::id));
    let is_known = |peer: &ServingPeer, address: IpAddr| known.contains(&(address, Some(peer.node.as_str())));
    let bound = |peer: &ServingPeer, address: IpAddr| {
        // An address that is not the node's own belongs to a pool, which all nodes serve.
        let concerns = |at: SocketAddr| at.ip() == address || !peer.addresses.contains(&at.ip());
        let fails = |(failed, at): &(Key, Option<SocketAddr>)| {
            failed == key && at.is_none_or(|at| at.port() == target && concerns(at))
        };
        let acknowledged = peer.live.is_some_and(|live| live >= gateway.since);
        (peer.ready || peer.draining) && (acknowledged || is_known(peer, address)) && !peer.unbound.iter().any(fails)
    };
    let heard = peers.iter().filter(|peer| peer.alive).flat_map(|peer| {
        peer.addresses.iter().filter_map(|&address| {
            let serving = bound(peer, address);
            let node = Some(peer.node.clone());
            let endpoint = NodeEndpoint { address, node, ready: !peer.draining, serving, pod: None };
            (serving || peer.draining && is_known(peer, address)).then_some(endpoint)
        })
    });
    let by_node = HashMap::<_, _>::from_iter(peers.iter().map(|peer| (&peer.node, peer)));
    let lost = before.iter().filter_map(|endpoint| match endpoint.node.as_ref().and_then(|node| by_node.get(node)) {
        _ if isolated => Some(endpoint.clone()),
        None => (!settled).then(|| endpoint.clone()),
        Some(peer) => {
            let is_silent = !peer.alive && running.is_some_and(|running| running.contains(&peer.node));
            is_silent.then(|| NodeEndpoint { ready: false, ..endpoint.clone() })
        }
    });
    let mut endpoints: Vec<NodeEndpoint> = heard.chain(lost).collect();
    endpoints.sort();
    endpoints
}

/// Keeps the endpoints on the members of a node set. A former member stays, out of rotation, while it drains.
pub(super) fn confine(endpoints: &mut Vec<NodeEndpoint>, placement: &Placement, before: &[NodeEndpoint]) {
    let written = HashSet::<_>::from_iter(before.iter().filter_map(|endpoint| endpoint.node.as_ref()));
    endpoints.retain_mut(|endpoint| {
        let Some(node) = endpoint.node.as_ref().filter(|node| !placement.members.contains(*node)) else { return true };
        endpoint.ready = false;
        (placement.all_others_drain || placement.draining.contains(node)) && written.contains(node)
    });
}

/// Marks the endpoints on `closing` nodes as accepting no connections.
pub(super) fn close(endpoints: &mut [NodeEndpoint], closing: &BTreeSet<String>) {
    for endpoint in endpoints.iter_mut().filter(|it| it.node.as_ref().is_some_and(|node| closing.contains(node))) {
        endpoint.ready = false;
        endpoint.serving = false;
    }
}

/// Takes the endpoints on `leaving` nodes out of rotation, unless none would be left.
pub(super) fn withdraw(endpoints: &mut [NodeEndpoint], leaving: &BTreeMap<String, Leaving>, before: &[NodeEndpoint]) {
    let leaving = |endpoint: &NodeEndpoint| leaving.get(endpoint.node.as_ref()?);
    if !endpoints.iter().any(|endpoint| endpoint.ready && leaving(endpoint).is_none()) {
        return;
    }
    // An earlier leader may have seen the lead end.
    let stopped = HashSet::<_>::from_iter(before.iter().filter(|known| !known.serving).map(|known| &known.node));
    for endpoint in endpoints {
        let Some(leaving) = leaving(endpoint) else { continue };
        endpoint.ready = false;
        if let Leaving::Removed { since } = leaving {
            endpoint.serving &= since.elapsed() < REMOVAL_LEAD && !stopped.contains(&endpoint.node);
        }
    }
}

/// The number of nodes that are being removed, and whose endpoints will stop serving without a further event.
pub(super) fn count_in_removal_lead(leaving: &BTreeMap<String, Leaving>) -> usize {
    leaving.values().filter(|it| matches!(it, Leaving::Removed { since } if since.elapsed() < REMOVAL_LEAD)).count()
}

/// What the written endpoints say about leaving nodes, for a leader that has not read the nodes yet.
pub(super) fn leaving_as_written(before: &[NodeEndpoint]) -> BTreeMap<String, Leaving> {
    let removed = Leaving::Removed { since: Instant::now() };
    before.iter().filter(|it| !it.ready).filter_map(|it| Some((it.node.clone()?, removed))).collect()
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{GatewayAddress, Kind, SnapshotId};

    use super::*;

    const SINCE: SnapshotId = SnapshotId { epoch: 2, rev: 7 };

    fn peer(node: &str) -> ServingPeer {
        ServingPeer {
            node: node.to_owned(),
            addresses: vec![IpAddr::from([10, 88, 0, node.as_bytes()[0]])],
            alive: true,
            ready: true,
            draining: false,
            live: Some(SINCE),
            unbound: Vec::new(),
        }
    }

    /// Only the gateway pods of the nodes `busy` and `new` are ready.
    fn nodes(peers: &[ServingPeer], before: &[NodeEndpoint], settled: bool) -> String {
        let key = Key::new(Kind::Gateway, "ns", "g");
        let gateway = PublishedGateway { address: GatewayAddress::Node(Vec::new()), ports: Vec::new(), since: SINCE };
        let running = ["busy", "new"].map(str::to_owned).into();
        words(&node_endpoints(peers, (&key, &gateway), 20_080, before, settled, Some(&running)))
    }

    /// Each node, with a dash if it is not ready, and another if it is not serving.
    fn words(endpoints: &[NodeEndpoint]) -> String {
        let word = |endpoint: &NodeEndpoint| {
            let dashes = "-".repeat(usize::from(!endpoint.ready) + usize::from(!endpoint.serving));
            format!("{}{dashes}", endpoint.node.as_deref().unwrap_or("?"))
        };
        endpoints.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    fn written(nodes: &str) -> Vec<NodeEndpoint> {
        let endpoint = |node: &str| NodeEndpoint {
            address: peer(node).addresses[0],
            node: Some(node.to_owned()),
            ready: true,
            serving: true,
            pod: None,
        };
        nodes.split_whitespace().map(endpoint).collect()
    }

    #[test]
    fn a_new_node_must_have_acknowledged_the_bind() {
        let behind = ServingPeer { live: Some(SnapshotId { rev: 6, ..SINCE }), ..peer("b") };
        let silent = ServingPeer { live: None, ..peer("c") };
        let starting = ServingPeer { ready: false, ..peer("d") };
        let key = Key::new(Kind::Gateway, "ns", "g");
        let at = |node: &str, port| Some(SocketAddr::new(peer(node).addresses[0], port));
        let failing = ServingPeer { unbound: vec![(key.clone(), at("e", 20_080))], ..peer("e") };
        let without = ServingPeer { unbound: vec![(key.clone(), None)], ..peer("f") };
        let other_port = ServingPeer { unbound: vec![(key, at("g", 20_443))], ..peer("g") };
        let all = [peer("a"), behind, silent, starting, failing, without, other_port];
        assert_eq!(nodes(&all, &[], true), "a g");
    }

    #[test]
    fn what_fails_on_one_address_concerns_the_other_only_where_it_is_a_pool_s() {
        let key = Key::new(Kind::Gateway, "ns", "g");
        let [four, six]: [IpAddr; 2] = ["10.88.0.1", "fd00::1"].map(|ip| ip.parse().unwrap());
        for (failed, left) in
            [("[fd00::1]:20080", vec![four]), ("10.88.0.1:20080", vec![six]), ("10.97.0.1:20080", vec![])]
        {
            let unbound = vec![(key.clone(), Some(failed.parse().unwrap()))];
            let both = ServingPeer { addresses: vec![four, six], unbound, ..peer("a") };
            let gateway =
                PublishedGateway { address: GatewayAddress::Node(Vec::new()), ports: Vec::new(), since: SINCE };
            let endpoints = node_endpoints(&[both], (&key, &gateway), 20_080, &[], true, None);
            assert_eq!(endpoints.iter().map(|endpoint| endpoint.address).collect::<Vec<_>>(), left, "{failed}");
        }
    }

    #[test]
    fn after_a_takeover_what_works_stays_until_something_speaks_against_it() {
        let before = written("a b c d");
        let unheard = ServingPeer { live: None, ..peer("a") };
        let restarted = ServingPeer { live: Some(SnapshotId::default()), ready: false, ..peer("b") };
        let dead = ServingPeer { alive: false, ..peer("c") };
        let all = [unheard, restarted, dead];
        assert_eq!(nodes(&all, &before, false), "a d", "nobody has heard of d yet");
        assert_eq!(nodes(&all, &before, true), "a");
    }

    #[test]
    fn one_that_drains_serves_on_and_one_that_died_does_not() {
        let draining = ServingPeer { draining: true, ready: false, ..peer("a") };
        assert_eq!(nodes(&[draining, peer("b")], &written("a b"), true), "a- b");
        assert_eq!(nodes(&[ServingPeer { alive: false, ..peer("a") }, peer("b")], &written("a b"), true), "b");
    }

    #[test]
    fn a_silent_gateway_serves_on_while_its_pod_is_ready() {
        let silent = |node| ServingPeer { alive: false, ..peer(node) };
        let peers = [peer("a"), silent("busy"), silent("crashed"), silent("new")];
        assert_eq!(nodes(&peers, &written("a busy crashed"), true), "a busy-");
    }

    #[test]
    fn a_draining_peer_without_listeners_is_not_serving() {
        let unbound = vec![(Key::new(Kind::Gateway, "ns", "g"), None)];
        let failed = ServingPeer { draining: true, ready: false, unbound, ..peer("a") };
        assert_eq!(nodes(&[failed, peer("b")], &written("a b"), true), "a-- b");
        let mut endpoints = written("a b");
        close(&mut endpoints, &["a".to_owned()].into());
        assert_eq!(words(&endpoints), "a-- b");
    }

    #[test]
    fn leaving_nodes_are_withdrawn_unless_they_are_the_last() {
        for (leaving, expected) in [("a", "a- b c"), ("a b", "a- b- c"), ("a b c", "a b c")] {
            let mut endpoints = written("a b c");
            withdraw(
                &mut endpoints,
                &leaving.split(' ').map(|node| (node.to_owned(), Leaving::Excluded)).collect(),
                &[],
            );
            assert_eq!(words(&endpoints), expected);
        }
    }

    #[test]
    fn a_removed_node_stops_serving_after_the_lead_whoever_leads() {
        let after = |time: Duration, before: &[NodeEndpoint]| {
            let mut endpoints = written("a b");
            let leaving = [("a".to_owned(), Leaving::Removed { since: Instant::now() - time })];
            withdraw(&mut endpoints, &leaving.into(), before);
            endpoints
        };
        assert_eq!(words(&after(Duration::ZERO, &[])), "a- b");
        let stopped = after(REMOVAL_LEAD, &[]);
        assert_eq!(words(&stopped), "a-- b");
        assert_eq!(words(&after(Duration::ZERO, &stopped)), "a-- b");
    }

    #[test]
    fn a_leader_that_hears_nobody_takes_nobody_away() {
        let dead = |node| ServingPeer { alive: false, ..peer(node) };
        assert_eq!(nodes(&[dead("a"), dead("b")], &written("a b c"), true), "a b c");
        assert_eq!(nodes(&[], &written("a"), true), "a");
    }
}
