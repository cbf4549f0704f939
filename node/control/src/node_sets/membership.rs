//! Decides which nodes are in each set, and for how long former members drain.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Key, Kind, NodeSelector, NodeSet};

use crate::node_labels::LabelsByNode;
use crate::placement::Placement;

/// How long before the end of its drain a node leaves the EndpointSlices, so that kube-proxy and MetalLB can follow.
const CLOSING_NOTICE: Duration = Duration::from_secs(5);

/// One set. The instants are the ends of drains.
#[derive(Default)]
struct SetState {
    members: Arc<BTreeSet<String>>,
    leaving: BTreeMap<String, Instant>,
    leaving_gateways: BTreeMap<Key, Instant>,
}

pub(super) struct Membership {
    drain: Duration,
    /// The selector of every Gateway.
    gateways: BTreeMap<Key, NodeSelector>,
    sets: BTreeMap<NodeSelector, SetState>,
}

impl Membership {
    /// Continues from the published sets. Their drains start again.
    pub(super) fn resume<'a>(published: impl Iterator<Item = &'a NodeSet>, drain: Duration) -> Self {
        let end = Instant::now() + drain;
        let state = |set: &NodeSet| SetState {
            members: Arc::new(set.members.clone()),
            leaving: set.leaving.iter().map(|node| (node.clone(), end)).collect(),
            leaving_gateways: set.leaving_gateways.iter().map(|gateway| (gateway.clone(), end)).collect(),
        };
        let sets = published.map(|set| (set.selector.clone(), state(set))).collect();
        Membership { drain, gateways: BTreeMap::new(), sets }
    }

    /// Records the selector of a Gateway, or with `None` its removal. Returns whether that is a change.
    pub(super) fn put_gateway(&mut self, gateway: &Key, selector: Option<NodeSelector>) -> bool {
        let Some(selector) = selector else { return self.gateways.remove(gateway).is_some() };
        match self.gateways.insert(gateway.clone(), selector.clone()) {
            Some(before) if before == selector => false,
            Some(before) => {
                let end = Instant::now() + self.drain;
                self.sets.entry(before).or_default().leaving_gateways.insert(gateway.clone(), end);
                true
            }
            None => true,
        }
    }

    /// Ends drains, and matches the nodes. While those are unknown, every set keeps its members.
    pub(super) fn update(&mut self, nodes: Option<&LabelsByNode>) {
        let now = Instant::now();
        let used = BTreeSet::from_iter(self.gateways.values().filter(|selector| !selector.is_all()));
        for &selector in &used {
            self.sets.entry(selector.clone()).or_default();
        }
        self.sets.retain(|selector, set| {
            if let Some(nodes) = nodes.filter(|_| !selector.is_all()) {
                let matching = nodes.iter().filter(|(_, labels)| selector.labels().selects(labels));
                let members = BTreeSet::from_iter(matching.map(|(node, _)| node.clone()));
                set.leaving.extend(set.members.difference(&members).map(|node| (node.clone(), now + self.drain)));
                set.members = Arc::new(members);
            }
            set.leaving.retain(|node, end| now < *end && !set.members.contains(node));
            set.leaving_gateways
                .retain(|key, end| now < *end && self.gateways.get(key).is_some_and(|it| it != selector));
            used.contains(selector) || !set.leaving_gateways.is_empty()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// The end of the last drain, if there is one.
    pub(super) fn drained_at(&self) -> Option<Instant> {
        self.sets.values().flat_map(|set| set.leaving.values().chain(set.leaving_gateways.values())).max().copied()
    }

    /// The set of a Gateway. All nodes serve the frontend of a Service.
    pub(super) fn set_of(&self, gateway: &Key) -> Option<NodeSelector> {
        if gateway.kind == Kind::Gateway { self.gateways.get(gateway).cloned() } else { Some(NodeSelector::default()) }
    }

    /// The sets that still drain after a Gateway has left them.
    pub(super) fn former_sets(&self, gateway: &Key) -> impl Iterator<Item = &NodeSelector> {
        self.sets
            .iter()
            .filter(move |(_, set)| set.leaving_gateways.contains_key(gateway))
            .map(|(selector, _)| selector)
    }

    /// The sets to publish, without their keys.
    pub(super) fn node_sets(&self) -> BTreeMap<NodeSelector, NodeSet> {
        let mut all = BTreeMap::<NodeSelector, NodeSet>::new();
        for (selector, state) in &self.sets {
            let set = all.entry(selector.clone()).or_default();
            set.selector = selector.clone();
            set.members.extend(state.members.iter().cloned());
            set.leaving.extend(state.leaving.keys().cloned());
            set.leaving_gateways.extend(state.leaving_gateways.keys().cloned());
        }
        all
    }

    /// The nodes of each Gateway that has a selector.
    pub(super) fn placements(&self) -> BTreeMap<Key, Placement> {
        let closing = Instant::now() + CLOSING_NOTICE;
        let mut all = BTreeMap::<Key, Placement>::new();
        for (gateway, own) in self.gateways.iter().filter(|(_, selector)| !selector.is_all()) {
            let placement = all.entry(gateway.clone()).or_default();
            placement.selector = own.clone();
            for (selector, set) in &self.sets {
                if selector == own {
                    placement.members = Arc::clone(&set.members);
                } else if set.leaving_gateways.get(gateway).is_some_and(|end| closing < *end) {
                    placement.all_others_drain |= selector.is_all();
                    placement.draining.extend(set.members.iter().cloned());
                } else {
                    continue;
                }
                let leaving = set.leaving.iter().filter(|(_, end)| closing < **end);
                placement.draining.extend(leaving.map(|(node, _)| node.clone()));
            }
        }
        all
    }
}
