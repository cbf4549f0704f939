//! Turns compiled resources into signed commits: assigns generations, drops unchanged resources and applies quotas.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use meshgate_core::intent::Severity;
use meshgate_core::object::Finding;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, SnapshotHeader, SnapshotId, feature};
use meshgate_wire::{Commit, HeaderSigner, LeafChange, LeafError, Snapshot, encode_resource, generation, sign};

use crate::ReplicaView;
use crate::quota::{OverQuotaChanges, Usage, admit, capacity};
use crate::status_store::object_of;

/// Code of the finding about a resource that is too large.
const TOO_LARGE: &str = "MG0501";
/// Code of the finding about a resource that exceeds a quota.
const OVER_QUOTA: &str = "MG0505";

/// The new state of one resource; `None` if it is deleted.
pub(crate) type PendingChange = (Key, Option<Resource>);

/// The new state of resources; `None` for deleted ones.
pub(crate) type Resources = BTreeMap<Key, Option<Resource>>;

/// The leader's view of what it has published in its term.
pub(crate) struct Publisher<'a> {
    mesh_id: String,
    signer: &'a dyn HeaderSigner,
    /// Knows the versions of the peers. Those of 0.3.0 and earlier lack [`feature::EDGE_CONDITIONS`].
    replica: Option<&'a dyn ReplicaView>,
    head: SnapshotId,
    next: SnapshotId,
    snapshot: Snapshot,
    usage: Usage,
    refused: BTreeMap<Key, LeafError>,
    waiting: OverQuotaChanges,
}

impl<'a> Publisher<'a> {
    /// Continues from `held`. `next` is the first head of the term.
    pub(crate) fn new(
        mesh_id: &str,
        signer: &'a dyn HeaderSigner,
        next: SnapshotId,
        held: (SnapshotId, Snapshot),
    ) -> Self {
        let (head, snapshot) = held;
        let (refused, waiting) = Default::default();
        let usage = Usage::of(&snapshot);
        Publisher { mesh_id: mesh_id.to_owned(), signer, replica: None, head, next, snapshot, usage, refused, waiting }
    }

    /// Keeps the snapshot within what the peers in `replica`'s mesh accept.
    pub(crate) fn for_peers_of(self, replica: &'a dyn ReplicaView) -> Self {
        Publisher { replica: Some(replica), ..self }
    }

    /// Findings about resources that are too large to replicate or exceed a quota. Their previous versions stay in use.
    pub(crate) fn refused(&self) -> impl Iterator<Item = Finding> {
        let finding = |code, key, message| {
            let message = format!("{message}. Any previously published version stays in use");
            let mut finding = Finding::new(code, Severity::Error, message);
            finding.object = object_of(key);
            finding
        };
        let refused = self.refused.iter();
        let refused =
            refused.map(move |(key, why)| finding(TOO_LARGE, key, format!("{why}; make it smaller or split it")));
        let waiting = self.waiting.iter();
        refused.chain(waiting.map(move |(key, (_, why))| {
            finding(
                OVER_QUOTA,
                key,
                format!("{key} is over quota: {why}; it will be published when other resources are removed"),
            )
        }))
    }

    /// See [`HeaderSigner::outdated`].
    pub(crate) fn outdated(&self) -> bool {
        self.signer.outdated()
    }

    /// The snapshot last published, or the initial one.
    pub(crate) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// The head last published, or the initial one.
    pub(crate) fn head(&self) -> SnapshotId {
        self.head
    }

    /// Builds the commit that publishes `resources`, which are unchanged on return. Returns `None` if nothing differs
    /// and `force` is not set. A term's first commit is forced, to announce the new epoch.
    ///
    /// # Errors
    /// Signing failed, or the snapshot exceeds its limits. Nothing was published.
    pub(crate) fn commit(&mut self, resources: &mut Resources, force: bool) -> Result<Option<Commit>, String> {
        // The replica has built its own copy from the commits. Sharing that one saves about 150 bytes for each resource.
        if let Some((_, applied)) = self.replica.map(ReplicaView::held).filter(|(_, it)| *it == self.snapshot) {
            self.snapshot = applied;
        }
        let mut changes: Vec<LeafChange> = Vec::new();
        for (key, resource) in resources {
            changes.extend(self.change(key.clone(), resource.as_mut()));
        }
        changes.extend(self.waiting.values().map(|(change, _)| change.clone()));
        let has_released_peers =
            || self.replica.is_some_and(|it| !it.peers_without(feature::EDGE_CONDITIONS).is_empty());
        let capacity = capacity(&self.snapshot, changes.len(), &has_released_peers);
        self.waiting = admit(&self.snapshot, &self.usage, &mut changes, capacity);
        if changes.is_empty() && !force {
            return Ok(None);
        }
        let snapshot = self.snapshot.apply(&changes);
        snapshot.check_limits().map_err(|error| error.to_string())?;
        let (routes_root, endpoints_root) = snapshot.roots();
        let head = SnapshotHeader { mesh_id: self.mesh_id.clone(), id: self.next, routes_root, endpoints_root };
        let signed = sign(&head, self.signer).map_err(|error| error.to_string())?;
        let commit = Commit { head: signed, base: self.head, changes };
        self.usage.record(&self.snapshot, &commit.changes);
        self.snapshot = snapshot;
        self.head = self.next;
        self.next.rev = self.next.rev.saturating_add(1);
        Ok(Some(commit))
    }

    /// The change for one resource; `None` if it is unchanged or cannot be published.
    fn change(&mut self, key: Key, resource: Option<&mut Resource>) -> Option<LeafChange> {
        self.refused.remove(&key);
        self.waiting.remove(&key);
        let old = self.snapshot.get(&key);
        let Some(resource) = resource else {
            return old.is_some().then_some(LeafChange { key, value: None });
        };
        let value = stamped(resource, old.map(|leaf| &leaf.value));
        if old.is_some_and(|leaf| leaf.value == value) {
            return None;
        }
        let change = LeafChange { key, value: Some(value) };
        match change.check() {
            Ok(()) => Some(change),
            Err(error) => {
                self.refused.insert(change.key, error);
                None
            }
        }
    }
}

/// Encodes a resource. If the source has no generations (directory mode), the generation is a counter in the snapshot
/// that increases whenever the rest of the resource changes.
fn stamped(new: &mut Resource, old: Option<&Bytes>) -> Bytes {
    if generation_of(new).is_none_or(|given| *given != 0) {
        return encode_resource(new);
    }
    let mut with = |generation| {
        generation_of(new).into_iter().for_each(|slot| *slot = generation);
        let value = encode_resource(new);
        generation_of(new).into_iter().for_each(|slot| *slot = 0);
        value
    };
    match old.and_then(|old| Some((old, generation(old)?))) {
        Some((old, before)) if with(before) == *old => old.clone(),
        Some((_, before)) => with(before + 1),
        None => with(1),
    }
}

fn generation_of(resource: &mut Resource) -> Option<&mut u64> {
    match resource {
        Resource::Gateway(gateway) => Some(&mut gateway.generation),
        Resource::Route(route) => Some(&mut route.generation),
        Resource::RoutePolicy(policy) => Some(&mut Arc::make_mut(policy).generation),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::resource::Route;
    use meshgate_core::snapshot::Kind;
    use meshgate_wire::{Ed25519Signer, decode_resource};

    use super::*;

    fn signer() -> Ed25519Signer {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        Ed25519Signer::from_pkcs8(key.serialized_der(), Bytes::from_static(b"certificate")).unwrap()
    }

    fn route(needs: Vec<u32>) -> Resource {
        let mut route = Route::default();
        route.needs = needs;
        Resource::Route(route)
    }

    fn generation(publisher: &Publisher<'_>, key: &Key) -> u64 {
        let mut resource = decode_resource(key.kind, &publisher.snapshot().get(key).unwrap().value).unwrap();
        *generation_of(&mut resource).unwrap()
    }

    #[test]
    fn generations_move_with_content_and_survive_a_takeover() {
        let key = Key::new(Kind::HttpRoute, "shop", "cart");
        let signer = signer();
        let mut first = Publisher::new("m", &signer, SnapshotId { epoch: 1, rev: 1 }, Default::default());
        assert!(first.commit(&mut [(key.clone(), Some(route(vec![])))].into(), true).unwrap().is_some());
        assert_eq!(generation(&first, &key), 1);
        assert!(first.commit(&mut [(key.clone(), Some(route(vec![])))].into(), false).unwrap().is_none(), "unchanged");
        assert!(first.commit(&mut [(key.clone(), Some(route(vec![7])))].into(), false).unwrap().is_some());
        assert_eq!(generation(&first, &key), 2);

        let held = (first.head(), first.snapshot().clone());
        let mut second = Publisher::new("m", &signer, SnapshotId { epoch: 2, rev: 41 }, held);
        let commit = second.commit(&mut [(key.clone(), Some(route(vec![7])))].into(), true).unwrap().unwrap();
        assert_eq!(commit.head.id(), SnapshotId { epoch: 2, rev: 41 });
        assert!(commit.changes.is_empty(), "the takeover itself changes nothing");
        assert_eq!(generation(&second, &key), 2);
    }

    #[test]
    fn resources_are_left_as_they_were_for_another_try() {
        let signer = signer();
        let mut publisher = Publisher::new("m", &signer, SnapshotId { epoch: 1, rev: 1 }, Default::default());
        let before = Resources::from([(Key::new(Kind::HttpRoute, "shop", "cart"), Some(route(vec![])))]);
        let mut resources = before.clone();
        assert!(publisher.commit(&mut resources, false).unwrap().is_some());
        assert_eq!(resources, before);
    }

    #[test]
    fn what_is_gone_is_deleted_once() {
        let key = Key::new(Kind::HttpRoute, "shop", "cart");
        let signer = signer();
        let mut publisher = Publisher::new("m", &signer, SnapshotId { epoch: 1, rev: 1 }, Default::default());
        publisher.commit(&mut [(key.clone(), Some(route(vec![])))].into(), true).unwrap();
        let commit = publisher.commit(&mut [(key.clone(), None)].into(), false).unwrap().unwrap();
        assert_eq!(commit.changes, [LeafChange { key: key.clone(), value: None }]);
        assert!(publisher.commit(&mut [(key, None)].into(), false).unwrap().is_none());
    }

    #[test]
    fn what_waits_for_room_is_published_once_there_is_some() {
        let signer = signer();
        let mut publisher = Publisher::new("m", &signer, SnapshotId { epoch: 1, rev: 1 }, Default::default());
        let key = |name: usize| Key::new(Kind::HttpRoute, "greedy", &format!("{name:02}"));
        // 1.5 MB each, of which a namespace may have 120 MiB.
        let large = Some(route(vec![u32::MAX; 300_000]));
        publisher.commit(&mut (0..90).map(|name| (key(name), large.clone())).collect(), true).unwrap();
        let waiting = 90 - publisher.snapshot().len();
        let found: Vec<Finding> = publisher.refused().collect();
        assert_eq!((waiting, found.len(), found[0].code), (7, 7, OVER_QUOTA));
        assert!(found[0].message.contains("HTTPRoute greedy/83 is over quota: namespace greedy"), "{found:?}");

        let of_others = Key::new(Kind::HttpRoute, "shop", "cart");
        let commit = publisher.commit(&mut [(of_others, Some(route(vec![])))].into(), false).unwrap().unwrap();
        assert_eq!(commit.changes.len(), 1);
        assert!(publisher.commit(&mut Resources::new(), false).unwrap().is_none());
        let commit = publisher.commit(&mut [(key(5), None)].into(), false).unwrap().unwrap();
        assert_eq!(commit.changes.iter().map(|change| &change.key).collect::<Vec<_>>(), [&key(5), &key(83)]);
        assert_eq!(publisher.refused().count(), 6);
    }
}
