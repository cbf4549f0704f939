//! Snapshot quotas. A namespace may fill at most half of a snapshot, so that it cannot block the others on its own.
//! Changes over quota wait until there is space.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::{LeafChange, MAX_LEAVES, MAX_SNAPSHOT_BYTES, Snapshot, leaf_bytes};

/// A number of resources, and the bytes of their keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    resources: usize,
    bytes: usize,
}

/// The capacity of a snapshot.
const MESH: Size = Size { resources: MAX_LEAVES, bytes: MAX_SNAPSHOT_BYTES };

/// The capacity up to 0.3.0, whose peers refuse a larger snapshot.
const RELEASED: Size = Size { resources: 200_000, bytes: MAX_SNAPSHOT_BYTES };

/// The capacity for a commit of `changes` on top of `published`. Released peers hold the mesh to their own capacity, unless it
/// has outgrown that already.
pub(super) fn capacity(published: &Snapshot, changes: usize, has_released_peers: &dyn Fn() -> bool) -> Size {
    let could_matter = published.len() + changes > RELEASED.share().limit(QuotaClass::New).resources;
    if could_matter && published.len() <= RELEASED.resources && has_released_peers() { RELEASED } else { MESH }
}

impl Size {
    /// The quota of one namespace.
    fn share(self) -> Size {
        Size { resources: self.resources / 2, bytes: self.bytes / 2 }
    }

    /// The part of this capacity that a priority class may use.
    fn limit(self, need: QuotaClass) -> Size {
        let parts = match need {
            QuotaClass::Policy => 32,
            QuotaClass::Existing => 31,
            QuotaClass::New => 30,
        };
        Size { resources: self.resources / 32 * parts, bytes: self.bytes / 32 * parts }
    }

    fn fits(self, other: Size) -> bool {
        other.resources <= self.resources && other.bytes <= self.bytes
    }

    /// The size after one resource changes from `before` to `after` bytes. `None` means absent.
    fn with(self, before: Option<usize>, after: Option<usize>) -> Size {
        Size {
            resources: self.resources + usize::from(after.is_some()) - usize::from(before.is_some()),
            bytes: self.bytes + after.unwrap_or(0) - before.unwrap_or(0),
        }
    }
}

/// The sizes from which new resources are over quota. The rest is reserved for updates and policies.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct QuotaLimits {
    /// Resources of the whole mesh.
    pub resources: usize,
    /// Bytes of the whole mesh.
    pub bytes: usize,
    /// Resources of one namespace.
    pub namespace_resources: usize,
    /// Bytes of one namespace.
    pub namespace_bytes: usize,
}

impl QuotaLimits {
    /// The limits of the mesh that has published this snapshot. Peers of 0.3.0 or earlier lower them.
    pub fn for_new_resources(published: &Snapshot, has_released_peers: bool) -> Self {
        let mesh = capacity(published, MESH.resources, &|| has_released_peers);
        let Size { resources, bytes } = mesh.limit(QuotaClass::New);
        let namespace = mesh.share().limit(QuotaClass::New);
        QuotaLimits { resources, bytes, namespace_resources: namespace.resources, namespace_bytes: namespace.bytes }
    }
}

/// Why a valid resource is not published.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum QuotaExceeded {
    /// Its namespace has reached its quota.
    #[error(
        "namespace {0} has reached its limit of half the mesh's capacity ({resources} resources, {mebibytes} MiB)",
        resources = .1.resources, mebibytes = .1.bytes >> 20
    )]
    Namespace(Arc<str>, Size),
    /// The snapshot as a whole is full.
    #[error("the mesh is full ({resources} resources, {mebibytes} MiB)", resources = .0.resources, mebibytes = .0.bytes >> 20)]
    Mesh(Size),
}

/// The changes that are over quota, with the reason.
pub(super) type OverQuotaChanges = BTreeMap<Key, (LeafChange, QuotaExceeded)>;

/// The size of each namespace's published resources.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Usage(HashMap<Arc<str>, Size>);

impl Usage {
    /// Counts a whole snapshot.
    pub(super) fn of(published: &Snapshot) -> Usage {
        let mut usage = Usage::default();
        published.iter().for_each(|(key, leaf)| usage.replace(key, None, Some(leaf_bytes(key, &leaf.value))));
        usage
    }

    /// Counts changes with distinct keys that are published on top of `published`.
    pub(super) fn record(&mut self, published: &Snapshot, changes: &[LeafChange]) {
        for change in changes {
            self.replace(&change.key, bytes_in(published, &change.key), bytes_after(change));
        }
    }

    fn replace(&mut self, key: &Key, before: Option<usize>, after: Option<usize>) {
        match self.get(&key.namespace).with(before, after) {
            Size { resources: 0, .. } => self.0.remove(&key.namespace),
            size => self.0.insert(Arc::clone(&key.namespace), size),
        };
    }

    fn get(&self, namespace: &str) -> Size {
        self.0.get(namespace).copied().unwrap_or_default()
    }
}

fn bytes_in(published: &Snapshot, key: &Key) -> Option<usize> {
    published.get(key).map(|leaf| leaf_bytes(key, &leaf.value))
}

fn bytes_after(change: &LeafChange) -> Option<usize> {
    change.value.as_ref().map(|_| change.bytes())
}

/// Keeps in `changes` those that fit on top of `published`, and returns the rest. Their keys must be distinct.
pub(super) fn admit(
    published: &Snapshot,
    usage: &Usage,
    changes: &mut Vec<LeafChange>,
    mesh: Size,
) -> OverQuotaChanges {
    let added: usize = changes.iter().map(LeafChange::bytes).sum();
    let at_most = Size { resources: published.len() + changes.len(), bytes: published.bytes() + added };
    let mut waiting = OverQuotaChanges::new();
    // The common case: if the total fits in one namespace's quota, no quota can be exceeded.
    if mesh.share().limit(QuotaClass::New).fits(at_most) {
        return waiting;
    }
    let mut all = Size { resources: published.len(), bytes: published.bytes() };
    let mut namespaces: HashMap<Arc<str>, Size> = HashMap::new();
    // Apply changes that free space first, then the others by priority.
    changes.sort_by_cached_key(|change| {
        let (before, after) = (bytes_in(published, &change.key), bytes_after(change));
        (after > before, QuotaClass::of(&change.key, before), change.key.clone())
    });
    changes.retain(|change| {
        let (before, after) = (bytes_in(published, &change.key), bytes_after(change));
        let of = namespaces.entry(Arc::clone(&change.key.namespace)).or_insert_with_key(|name| usage.get(name));
        let (next, next_of) = (all.with(before, after), of.with(before, after));
        let limit = |size: Size| size.limit(QuotaClass::of(&change.key, before));
        let grows = after > before;
        // Cluster-scoped resources count toward no namespace's quota.
        if grows && !change.key.namespace.is_empty() && !limit(mesh.share()).fits(next_of) {
            let why = QuotaExceeded::Namespace(Arc::clone(&change.key.namespace), mesh.share());
            waiting.insert(change.key.clone(), (change.clone(), why));
            return false;
        }
        if grows && !limit(mesh).fits(next) {
            waiting.insert(change.key.clone(), (change.clone(), QuotaExceeded::Mesh(mesh)));
            return false;
        }
        (all, *of) = (next, next_of);
        true
    });
    // A follower compares whole snapshots if the changes are not sorted.
    changes.sort_unstable_by(|a, b| a.key.cmp(&b.key));
    waiting
}

/// The priority class of a resource, highest first. Each class leaves headroom for those above it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum QuotaClass {
    /// A policy, or labels that policies select by.
    Policy,
    /// An update of a published resource, an issuer's keys, or a pod or its endpoints, so that rollouts can continue.
    Existing,
    New,
}

impl QuotaClass {
    fn of(key: &Key, before: Option<usize>) -> Self {
        match key.kind {
            Kind::NetworkPolicy
            | Kind::CLUSTER_NETWORK_POLICY
            | Kind::EGRESS_POLICY
            | Kind::AuthorizationPolicy
            | Kind::RoutePolicy
            | Kind::REMOVED_NODES
            | Kind::CLASS_DEFAULTS
            | Kind::ADDRESS_PLAN
            | Kind::NODE_SET
            | Kind::Namespace
            | Kind::NamespaceMesh => QuotaClass::Policy,
            Kind::Workload | Kind::Endpoints | Kind::KeySet => QuotaClass::Existing,
            _ if before.is_some() => QuotaClass::Existing,
            _ => QuotaClass::New,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const SMALL: Size = Size { resources: 64, bytes: 64 * 1024 };

    fn change(kind: Kind, namespace: &str, name: usize, bytes: usize) -> LeafChange {
        let value = Some(Bytes::from(vec![0; bytes]));
        LeafChange { key: Key::new(kind, namespace, &format!("{name:03}")), value }
    }

    fn routes(namespace: &str, names: std::ops::Range<usize>) -> Vec<LeafChange> {
        names.map(|name| change(Kind::HttpRoute, namespace, name, 10)).collect()
    }

    /// Publishes the changes that fit.
    fn publish(published: &mut Snapshot, mut changes: Vec<LeafChange>) -> OverQuotaChanges {
        let mut usage = Usage::of(published);
        let waiting = admit(published, &usage, &mut changes, SMALL);
        assert!(waiting.is_empty() || changes.is_sorted_by_key(|change| &change.key));
        usage.record(published, &changes);
        *published = published.apply(&changes);
        assert_eq!(usage, Usage::of(published), "the running totals equal a new count");
        waiting
    }

    #[test]
    fn a_namespace_that_fills_its_share_leaves_others_theirs() {
        let mut published = Snapshot::default();
        let waiting = publish(&mut published, [routes("greedy", 0..100), routes("shop", 0..5)].concat());
        assert!(waiting.keys().all(|key| &*key.namespace == "greedy"), "{:?}", waiting.keys());
        assert_eq!((published.len(), waiting.len()), (30 + 5, 70));
        assert!(waiting.values().all(|(_, why)| *why == QuotaExceeded::Namespace("greedy".into(), SMALL.share())));
        assert!(publish(&mut published, routes("shop", 5..20)).is_empty());
    }

    #[test]
    fn large_resources_fill_it_as_many_do() {
        let mut published = Snapshot::default();
        let large = |name| change(Kind::HttpRoute, "greedy", name, 10 * 1024);
        let waiting = publish(&mut published, (0..4).map(large).collect());
        assert_eq!((published.len(), waiting.len()), (2, 2), "30 KiB are for new ones");
        assert!(publish(&mut published, vec![change(Kind::HttpRoute, "shop", 0, 10 * 1024)]).is_empty());
    }

    #[test]
    fn a_full_mesh_has_room_for_rollouts_and_behind_them_for_policies() {
        let mut published = Snapshot::default();
        for namespace in ["a", "b", "c"] {
            publish(&mut published, routes(namespace, 0..25));
        }
        assert_eq!(published.len(), 60);
        let waiting = publish(&mut published, routes("d", 0..1));
        assert_eq!(waiting.values().next().unwrap().1, QuotaExceeded::Mesh(SMALL));
        assert!(publish(&mut published, vec![change(Kind::HttpRoute, "a", 0, 1000)]).is_empty(), "one that there is");
        let pods = (0..5).map(|name| change(Kind::Workload, "a", name, 10)).collect();
        assert_eq!(publish(&mut published, pods).len(), 3);
        assert!(publish(&mut published, vec![change(Kind::NetworkPolicy, "d", 0, 10)]).is_empty());
    }

    #[test]
    fn a_namespace_without_resources_is_forgotten() {
        let mut published = Snapshot::default();
        publish(&mut published, [routes("gone", 0..2), routes("shop", 0..1)].concat());
        let removals = routes("gone", 0..2).into_iter().map(|change| LeafChange { value: None, ..change });
        publish(&mut published, removals.collect());
        assert_eq!(Usage::of(&published).0.len(), 1);
    }

    #[test]
    fn the_largest_cluster_of_kubernetes_fits_even_in_one_namespace() {
        // Each with its size in bytes: pods, Services, their slices in two IP families, and as many routes.
        let namespaced = [(150_000, 500), (5_000, 300), (10_000, 3_000), (5_000, 1_000)];
        let size = Size {
            resources: namespaced.iter().map(|(count, _)| count).sum(),
            bytes: namespaced.iter().map(|(count, bytes)| count * bytes).sum(),
        };
        assert!(MESH.share().limit(QuotaClass::New).fits(size), "{size:?}");
    }

    #[test]
    fn a_mesh_with_released_peers_does_not_outgrow_them() {
        let empty = Snapshot::default();
        assert_eq!(capacity(&empty, 300_000, &|| true).resources, 200_000);
        assert_eq!(capacity(&empty, 300_000, &|| false), MESH);
        assert_eq!(capacity(&empty, 90_000, &|| unreachable!("a small mesh does not look at its peers")), MESH);
    }

    #[test]
    fn what_goes_makes_room_in_the_same_commit() {
        let mut published = Snapshot::default();
        let waiting = publish(&mut published, routes("greedy", 0..31));
        let (waits, _) = waiting.into_values().next().unwrap();
        let gone = LeafChange { key: Key::new(Kind::HttpRoute, "greedy", "007"), value: None };
        assert!(publish(&mut published, vec![waits.clone(), gone]).is_empty());
        assert!(published.get(&waits.key).is_some());
    }
}
