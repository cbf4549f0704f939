//! Publishes what depends on the nodes: their zones, the node sets of Gateways, and the keys and secrets of each set.
//!
//! This step follows the compiler, which never learns about nodes. See `docs/design/node-sets.md`.

mod generations;
mod key_source;
mod keys;
mod membership;
mod secrets;
mod unserved;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::compile::{RouteSocket, codes};
use meshgate_core::object::Finding;
use meshgate_core::resource::Resource;
use meshgate_core::session;
use meshgate_core::snapshot::{Certificate, Key, Kind, NodeSelector, NodeSet, SnapshotId, feature};
use meshgate_identity::KeyHash;
use meshgate_wire::{Snapshot, decode_resource};

use self::generations::Generations;
pub use self::key_source::SealingKeySource;
use self::keys::SealingKeys;
use self::membership::Membership;
use self::secrets::Secrets;
use self::unserved::{StatusChanges, Unserved};
use crate::ReconcileConfig;
use crate::node_labels::NodeLabels;
use crate::placement::Placements;
use crate::publish::Resources;
use crate::session::DISCOVERY_TIME;
use crate::source::SourceConfig;
use crate::status_store::StatusStore;
use crate::zones::Zones;

/// How long a former member serves on a cluster, where load balancers poll for its health.
const CLUSTER_DRAIN: Duration = Duration::from_secs(35);
const DIRECTORY_DRAIN: Duration = Duration::from_secs(2);

/// The interval of updates while a drain or a change of keys is under way.
const STEP_INTERVAL: Duration = Duration::from_millis(250);

/// The most older peers that a finding names.
const MAX_NAMED_PEERS: usize = 5;

/// The node sets of one term.
pub(crate) struct NodeSets<'a> {
    config: &'a ReconcileConfig,
    labels: NodeLabels,
    zones: Zones,
    membership: Membership,
    generations: Generations,
    keys: SealingKeys,
    secrets: Secrets,
    unserved: Unserved,
    placements: Placements,
    /// The sets as they are published or pending.
    sets: BTreeMap<NodeSelector, NodeSet>,
    /// The keys that this term has given out.
    offered: Vec<KeyHash>,
    /// The first head of this term that has the current keys of all sets.
    keys_since: Option<SnapshotId>,
    /// The sets that have members, but no gateway on any of them.
    without_gateways: BTreeSet<NodeSelector>,
    began: Instant,
    /// `None` before the first pass.
    updated_at: Option<Instant>,
}

impl<'a> NodeSets<'a> {
    /// Continues from what the previous leader published.
    pub(crate) fn resume(config: &'a ReconcileConfig, source: Option<SealingKeySource>, published: &Snapshot) -> Self {
        let sets = decoded(published, |key| key.kind == Kind::NODE_SET);
        let sets = sets.filter_map(|(_, resource)| match resource {
            Resource::NodeSet(set) => Some(Arc::unwrap_or_clone(set)),
            _ => None,
        });
        let sets = BTreeMap::from_iter(sets.map(|set| (set.selector.clone(), set)));
        let drain = if matches!(config.source, SourceConfig::Kubernetes(_)) { CLUSTER_DRAIN } else { DIRECTORY_DRAIN };
        let mut membership = Membership::resume(sets.values(), drain);
        for (key, gateway) in decoded(published, |key| key.kind == Kind::Gateway) {
            membership.put_gateway(key, Some(selector_of(&gateway)));
        }
        let generations = sets.get(&NodeSelector::default()).map(|all| all.generations.clone()).unwrap_or_default();
        let root = source.as_ref().map(|source| source.root.clone());
        NodeSets {
            config,
            labels: NodeLabels::default(),
            zones: Zones::resume(published),
            membership,
            generations: Generations::resume(source, (!published.is_empty()).then_some(generations)),
            keys: SealingKeys { store: Arc::clone(&config.keys), first: config.settings.sealing_key, root },
            secrets: Secrets::default(),
            unserved: Unserved::default(),
            placements: Placements::default(),
            sets,
            offered: Vec::new(),
            keys_since: None,
            without_gateways: BTreeSet::new(),
            began: Instant::now(),
            updated_at: None,
        }
    }

    /// Reads the nodes' labels. Returns whether they, or the time, require a new pass.
    pub(crate) fn refresh(&mut self) -> bool {
        self.labels.refresh(&self.config.source) || self.is_step_due()
    }

    fn is_step_due(&self) -> bool {
        self.updated_at.is_none_or(|at| {
            at.elapsed() >= STEP_INTERVAL
                && (self.membership.drained_at().is_some()
                    || self.generations.is_changing()
                    || self.find_sets_without_gateways() != self.without_gateways)
        })
    }

    fn find_sets_without_gateways(&self) -> BTreeSet<NodeSelector> {
        let sets = self.sets.values().filter(|set| !set.members.is_empty() && self.began.elapsed() >= DISCOVERY_TIME);
        sets.filter(|set| !self.config.replica.has_gateway_on(&set.members)).map(|set| set.selector.clone()).collect()
    }

    /// Whether a leader of an older version would give out keys, or return to replaced ones.
    pub(crate) fn excludes_older_leaders(&self) -> bool {
        !self.sets.is_empty()
    }

    /// Seals the secrets in `pending`, and adds the resources that change with those or with the nodes.
    pub(crate) fn complete(&mut self, pending: &mut Resources, published: &Snapshot) {
        let mut has_other_gateways = false;
        let open = |sealed: &[u8]| self.keys.open(&self.generations.state.current, sealed);
        if self.updated_at.is_none() {
            let is_retained = |key: &Key| secrets::may_concern(key.kind) && !pending.contains_key(key);
            decoded(published, is_retained).for_each(|(key, mut it)| self.secrets.put(key, Some(&mut it), open));
        }
        for (key, resource) in pending.iter_mut().filter(|(key, _)| secrets::may_concern(key.kind)) {
            self.secrets.put(key, resource.as_mut(), open);
            if key.kind == Kind::Gateway {
                has_other_gateways |= self.membership.put_gateway(key, resource.as_ref().map(selector_of));
            }
        }
        let mut is_outdated = has_other_gateways || self.is_step_due();
        if let Some(nodes) = self.labels.take_change() {
            self.zones.update(nodes, pending);
            is_outdated = true;
        }
        let shared_before = self.shared_key();
        if is_outdated {
            self.update(pending, has_other_gateways);
        }
        // The compiler knows only the first generation.
        if let Some(key_hash) = self.shared_key()
            && (shared_before != Some(key_hash) || pending.contains_key(&session::sealing_key()))
        {
            let name = Certificate { chain: Vec::new(), key_hash, dns_names: Vec::new(), not_after: i64::MAX };
            pending.insert(session::sealing_key(), Some(Resource::Certificate(name)));
        }
        self.secrets.seal(&self.membership, &self.keys, &self.generations.state.current, pending);
    }

    fn shared_key(&self) -> Option<KeyHash> {
        self.sets.get(&NodeSelector::default())?.keys.first().copied()
    }

    fn update(&mut self, pending: &mut Resources, has_other_gateways: bool) {
        let generation_before = self.generations.state.current.clone();
        self.membership.update(self.labels.all());
        // If a commit has failed, no gateway knows the keys in it.
        if !pending.keys().any(|key| key.kind == Kind::NODE_SET) {
            let slow_gateway = || self.config.replica.gateway_without_keys(self.keys_since?);
            self.generations.update(self.membership.drained_at(), slow_gateway);
        }
        let mut sets = self.membership.node_sets();
        if self.generations.has_rotated() {
            sets.entry(NodeSelector::default()).or_default().generations = self.generations.state.clone();
        }
        let withdrawn = std::mem::take(&mut self.offered);
        for (selector, set) in &mut sets {
            set.keys = self.generations.in_use().map_while(|name| self.keys.offer(selector, name)).collect();
            self.offered.extend(&set.keys);
            if self.sets.get(selector) != Some(&*set) {
                pending.insert(resource_key(selector), Some(Resource::NodeSet(Arc::new(set.clone()))));
            }
        }
        self.keys.store.give_out(&[], &withdrawn);
        pending.extend(self.sets.keys().filter(|it| !sets.contains_key(*it)).map(|it| (resource_key(it), None)));
        // Secrets are sealed for sets, whichever nodes those have.
        let has_other_readers = has_other_gateways && !sets.is_empty() || !draining(&self.sets).eq(draining(&sets));
        if has_other_readers || generation_before != self.generations.state.current {
            self.secrets.invalidate();
        }
        self.sets = sets;
        self.placements.gateways = Arc::new(self.membership.placements());
        self.without_gateways = self.find_sets_without_gateways();
        self.unserved.update(&self.placements.gateways, &self.without_gateways, self.labels.all().is_some());
        self.updated_at = Some(Instant::now());
    }

    /// Tells the writers about a commit before any peer can acknowledge it.
    pub(crate) fn record_commit(&mut self, store: &StatusStore, head: SnapshotId, changed: &[Key]) {
        if changed.iter().any(|key| key.kind == Kind::NODE_SET) {
            (self.placements.since, self.keys_since) = (head, None);
        }
        self.keys_since.get_or_insert(head);
        store.set_placements(self.placements.clone());
    }

    /// Records the findings of a pass, and amends its statuses. Returns the findings that are new.
    pub(crate) fn report(&mut self, store: &StatusStore, statuses: &mut StatusChanges) -> Vec<Finding> {
        store.set_placements(self.placements.clone());
        self.unserved.amend(statuses);
        let general = [self.labels.problem(), self.generations.problem(), self.older_peers()];
        store.set_node_findings(self.unserved.findings().chain(general.into_iter().flatten()).collect())
    }

    fn older_peers(&self) -> Option<Finding> {
        let matters = !self.membership.is_empty() || !self.generations.state.retired.is_empty();
        let older = if matters { self.config.replica.peers_without(feature::NODE_SETS) } else { BTreeSet::new() };
        let named = Vec::from_iter(older.iter().take(MAX_NAMED_PEERS).map(String::as_str)).join(", ");
        let more = if older.len() > MAX_NAMED_PEERS { " and others" } else { "" };
        (!older.is_empty()).then(|| {
            codes::KEYS_UNSCOPED.to_finding(format!(
                "peers of an older version give their keys to any node, and know neither nodeSelector nor grace \
                 periods; upgrade {named}{more}"
            ))
        })
    }

    /// Why no node has any of a route's sockets.
    pub(crate) fn why_not_served(&self, sockets: &[RouteSocket]) -> Option<String> {
        let cause = |it: &RouteSocket| Some(format!("{}: {}", it.gateway, self.unserved.causes.get(&it.gateway)?));
        sockets.iter().map(cause).collect::<Option<Vec<_>>>()?.pop()
    }
}

fn decoded(published: &Snapshot, is_wanted: impl Fn(&Key) -> bool) -> impl Iterator<Item = (&Key, Resource)> {
    let wanted = published.iter().filter(move |(key, _)| is_wanted(key));
    wanted.filter_map(|(key, leaf)| Some((key, decode_resource(key.kind, &leaf.value).ok()?)))
}

/// Every set, with the Gateways that have left it and still drain there.
fn draining(sets: &BTreeMap<NodeSelector, NodeSet>) -> impl Iterator<Item = (&NodeSelector, &BTreeSet<Key>)> {
    sets.iter().map(|(selector, set)| (selector, &set.leaving_gateways))
}

fn selector_of(resource: &Resource) -> NodeSelector {
    let Resource::Gateway(gateway) = resource else { return NodeSelector::default() };
    gateway.options.node_selector.clone().unwrap_or_default()
}

fn resource_key(selector: &NodeSelector) -> Key {
    Key::new(Kind::NODE_SET, "", &blake3::hash(selector.id().as_bytes()).to_hex()[..32])
}
