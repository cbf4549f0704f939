//! The leader's in-memory record of objects, findings, statuses and when each resource was published.
//!
//! The leader session writes it, except for the findings in [`reported`]. The admin API
//! and the Kubernetes writers read it.

mod reported;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectKind, ObjectRef, ObjectStatus};
use meshgate_core::snapshot::{Key, Kind, Root, SnapshotId};
use parking_lot::RwLock;
use tokio::sync::watch;

#[doc(hidden)]
pub use crate::compat::status_store::{PassRecord, object, resource_key};
use crate::placement::Placements;

/// Code of the finding about a pod that is captured, but does not behave quite as it would without the mesh.
pub const POD_LIMITED: &str = "MG0507";

/// Code of the finding about a source that can't be read.
pub(crate) const SOURCE_UNREADABLE: &str = "MG0502";
/// Code of the finding about a pass that can't be published.
const UNPUBLISHED: &str = "MG0503";

/// The number of recent revisions that are remembered.
pub const MAX_PUBLICATIONS: usize = 256;
/// The most changed resources that a [`Publication`] names.
const MAX_NAMED_CHANGES: usize = 8;

/// A revision that this leader published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// Its epoch and revision.
    pub head: SnapshotId,
    /// When it was published.
    pub at: Instant,
    /// The same moment on the wall clock.
    pub time: SystemTime,
    /// The first resources that it changed.
    pub changed: Vec<Key>,
    /// The number of resources that it changed.
    pub changed_total: usize,
}

/// The last change of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeStamp {
    /// The head that brought the change.
    pub head: SnapshotId,
    /// When the leader saw the source change.
    pub read_at: Instant,
}

#[derive(Debug, Default)]
struct Contents {
    epoch: u64,
    since_ms: u64,
    head: SnapshotId,
    begun: Option<ChangeStamp>,
    objects: HashSet<ObjectRef>,
    /// The compiler's findings by object. No list is empty.
    compiled: BTreeMap<ObjectRef, Vec<Finding>>,
    /// Findings from parsing and translating manifests.
    source: Arc<Vec<Finding>>,
    /// Findings about resources that cannot be published.
    refused: Vec<Finding>,
    /// Findings about node sets and their keys.
    of_nodes: Vec<Finding>,
    placements: Placements,
    /// The finding that the source cannot be read, or that publishing failed.
    source_error: Option<Finding>,
    /// Findings about pods that their nodes fail to capture.
    uncaptured: Vec<Finding>,
    /// Findings that gateways keep alive by their reports, each with its end.
    passing: BTreeMap<Finding, Instant>,
    /// Findings about workloads that cannot sleep.
    of_workloads: Vec<Finding>,
    /// Findings about the mesh's trust, by code. They outlast a session.
    trust: BTreeMap<&'static str, Finding>,
    statuses: HashMap<ObjectRef, Arc<ObjectStatus>>,
    /// Objects whose status changed since they were last taken; `None` if there is no subscriber.
    changed_statuses: Option<BTreeSet<ObjectRef>>,
    /// Whether the last pass failed to publish, so that no head reflects it.
    unpublished: bool,
    /// The resources that have changed since `begun`.
    changed: HashMap<Key, ChangeStamp>,
    /// The latest change of any deleted pod or EndpointSlice. It stands for them all, because their names do not return.
    deleted_endpoints: Option<ChangeStamp>,
    changed_last: Option<ChangeStamp>,
    /// Oldest first.
    publications: VecDeque<Publication>,
}

impl Contents {
    /// The last change of a resource, or a later one.
    fn last_change(&self, key: &Key) -> Option<ChangeStamp> {
        let exists = || object_of(key).is_some_and(|object| self.objects.contains(&object));
        let of_deleted = || self.deleted_endpoints.filter(|_| key.kind.root() == Root::Endpoints && !exists());
        self.changed.get(key).copied().or_else(of_deleted)
    }

    /// The findings that are not indexed by object. There are usually few.
    fn others(&self) -> impl Iterator<Item = &Finding> {
        self.source
            .iter()
            .chain(&self.refused)
            .chain(&self.of_nodes)
            .chain(&self.source_error)
            .chain(self.trust.values())
            .chain(&self.of_workloads)
            .chain(self.current_passing())
    }

    /// The findings that end by themselves, and whose time has not ended and whose object still exists.
    fn current_passing(&self) -> impl Iterator<Item = &Finding> {
        let exists = |finding: &Finding| finding.object.as_ref().is_none_or(|object| self.objects.contains(object));
        self.passing
            .iter()
            .filter(move |(it, until)| Instant::now() < **until && exists(it))
            .map(|(finding, _)| finding)
    }
}

/// Write access to the status store. Only the leader session has it.
#[derive(Debug, Default)]
pub struct StatusStore {
    contents: Arc<RwLock<Contents>>,
    updates: watch::Sender<()>,
}

/// Read access to the status store.
#[derive(Clone, Debug)]
pub struct StatusReader {
    contents: Arc<RwLock<Contents>>,
    updates: watch::Receiver<()>,
}

/// The result of one pass over the source.
#[derive(Debug)]
#[non_exhaustive]
pub struct PassResult {
    /// The head published, or the last one if nothing changed.
    pub head: SnapshotId,
    /// When the pass began.
    pub read_at: Instant,
    /// Why publishing failed. If set, `head` does not reflect this pass.
    pub unpublished: Option<String>,
    /// Resources that changed, including those left over from failed passes. Empty if publishing failed.
    pub keys: Vec<Key>,
    /// Objects that were added or updated.
    pub appeared: Vec<ObjectRef>,
    /// Objects that were deleted.
    pub gone: Vec<ObjectRef>,
    /// Objects whose compiler findings changed, each with all its findings.
    pub compiled: Vec<(ObjectRef, Vec<Finding>)>,
    /// All current findings from parsing and translating manifests.
    pub source: Arc<Vec<Finding>>,
    /// All current findings about resources that cannot be published.
    pub refused: Vec<Finding>,
    /// Statuses that changed; `None` for removed ones.
    pub statuses: Vec<(ObjectRef, Option<Arc<ObjectStatus>>)>,
}

impl PassResult {
    /// The result of a pass that changed nothing.
    pub fn new(head: SnapshotId, read_at: Instant) -> Self {
        let (unpublished, keys, appeared, gone, compiled, source, refused, statuses) = Default::default();
        PassResult { head, read_at, unpublished, keys, appeared, gone, compiled, source, refused, statuses }
    }
}

impl StatusStore {
    /// Creates a reader.
    pub fn reader(&self) -> StatusReader {
        StatusReader { contents: Arc::clone(&self.contents), updates: self.updates.subscribe() }
    }

    /// Clears the store for a new term.
    pub fn begin(&self, epoch: u64, since_ms: u64) {
        let mut pages = self.contents.write();
        let status_news = pages.changed_statuses.is_some().then(BTreeSet::new);
        let trust = std::mem::take(&mut pages.trust);
        *pages = Contents { epoch, since_ms, trust, changed_statuses: status_news, ..Contents::default() };
    }

    /// Records that the source cannot be read. The next pass clears the finding.
    pub fn complain(&self, source: &str, error: &str) {
        let message =
            format!("{error}. Edits have no effect until it can be read; the published configuration stays in use");
        let mut finding = Finding::new(SOURCE_UNREADABLE, Severity::Error, message);
        finding.origin = source.to_owned();
        self.contents.write().source_error = Some(finding);
    }

    /// Records a revision just before it is sent, so that no acknowledgement can precede the record.
    pub(crate) fn record_publication(&self, head: SnapshotId, changed: &[Key]) {
        let named = changed.iter().take(MAX_NAMED_CHANGES).cloned().collect();
        let (at, time) = (Instant::now(), SystemTime::now());
        let mut pages = self.contents.write();
        if pages.publications.len() == MAX_PUBLICATIONS {
            pages.publications.pop_front();
        }
        pages.publications.push_back(Publication { head, at, time, changed: named, changed_total: changed.len() });
    }

    pub(crate) fn set_placements(&self, placements: Placements) {
        self.contents.write().placements = placements;
    }

    /// Replaces the findings about node sets. Returns those that are new.
    pub(crate) fn set_node_findings(&self, findings: Vec<Finding>) -> Vec<Finding> {
        let mut contents = self.contents.write();
        let mut new = Vec::new();
        note_new(&contents.of_nodes, &findings, &mut new);
        contents.of_nodes = findings;
        new
    }

    /// Records a pass. Returns the findings that are new, ignoring changes of location.
    pub fn record_pass(&self, entry: PassResult) -> Vec<Finding> {
        let changed = ChangeStamp { head: entry.head, read_at: entry.read_at };
        let mut pages = self.contents.write();
        pages.head = entry.head;
        if entry.unpublished.is_none() {
            pages.begun.get_or_insert(changed);
        }
        for object in &entry.gone {
            pages.objects.remove(object);
        }
        // An edit of `tls` may leave the Ingress's own resource as it is.
        if entry.keys.iter().any(|key| key.kind == Kind::TlsHost) {
            let ingresses = entry.appeared.iter().filter(|object| object.kind == ObjectKind::Ingress);
            pages.changed.extend(ingresses.filter_map(key_of).map(|key| (key, changed)));
        }
        for object in entry.appeared {
            // A pod that returns under its name has no resource until it runs, so the deletion is its last change.
            let key = key_of(&object).filter(|key| key.kind.root() == Root::Endpoints);
            if pages.objects.insert(object)
                && let Some((key, deleted)) = key.zip(pages.deleted_endpoints)
            {
                pages.changed.insert(key, deleted);
            }
        }
        pages.unpublished = entry.unpublished.is_some();
        if let Some(news) = &mut pages.changed_statuses {
            news.extend(entry.statuses.iter().map(|(object, _)| object.clone()));
            news.extend(entry.keys.iter().filter_map(object_of));
        }
        for (object, status) in entry.statuses {
            match status {
                Some(status) => pages.statuses.insert(object, status),
                None => pages.statuses.remove(&object),
            };
        }
        if !entry.keys.is_empty() {
            pages.changed_last = Some(changed);
        }
        if pages.begun != Some(changed) {
            let keys = entry.keys.into_iter().filter(|key| key.kind != Kind::TlsHost);
            pages.changed.extend(keys.map(|key| (key, changed)));
        }
        for key in entry.gone.iter().filter_map(key_of).filter(|key| key.kind.root() == Root::Endpoints) {
            if pages.changed.remove(&key).is_some() {
                pages.deleted_endpoints = Some(changed);
            }
        }
        let mut new = Vec::new();
        let before = std::mem::replace(&mut pages.source_error, entry.unpublished.as_deref().map(unpublished));
        note_new(before.as_slice(), pages.source_error.as_slice(), &mut new);
        for (object, findings) in entry.compiled {
            let before = pages.compiled.remove(&object).unwrap_or_default();
            note_new(&before, &findings, &mut new);
            if !findings.is_empty() {
                pages.compiled.insert(object, findings);
            }
        }
        if !Arc::ptr_eq(&pages.source, &entry.source) {
            let before = std::mem::replace(&mut pages.source, entry.source);
            note_new(&before, &pages.source, &mut new);
        }
        let before = std::mem::replace(&mut pages.refused, entry.refused);
        note_new(&before, &pages.refused, &mut new);
        drop(pages);
        self.updates.send_replace(());
        new
    }
}

fn unpublished(error: &str) -> Finding {
    let message = format!("can't publish: {error}; the published configuration stays in use");
    Finding::new(UNPUBLISHED, Severity::Error, message)
}

/// Adds the findings in `now` that are not in `before`. A finding that only moved within its file is not new.
fn note_new(before: &[Finding], now: &[Finding], new: &mut Vec<Finding>) {
    fn news(finding: &Finding) -> (&str, &Option<ObjectRef>, &str, &str) {
        (finding.code, &finding.object, &finding.field, &finding.message)
    }
    let known: BTreeSet<_> = before.iter().map(news).collect();
    new.extend(now.iter().filter(|finding| !known.contains(&news(finding))).cloned());
}

impl StatusReader {
    fn read<T>(&self, with: impl FnOnce(&Contents) -> T) -> T {
        with(&self.contents.read())
    }

    /// Epoch of the term and when it began (Unix time in milliseconds).
    pub fn term(&self) -> (u64, u64) {
        self.read(|pages| (pages.epoch, pages.since_ms))
    }

    pub(crate) fn placements(&self) -> Placements {
        self.read(|pages| pages.placements.clone())
    }

    /// The head published last.
    pub fn head(&self) -> SnapshotId {
        self.read(|pages| pages.head)
    }

    /// Whether the source has the object, even as a rejected one.
    pub fn has_object(&self, object: &ObjectRef) -> bool {
        self.read(|pages| {
            pages.objects.contains(object)
                || pages.compiled.contains_key(object)
                || pages.others().any(|found| found.object.as_ref() == Some(object))
        })
    }

    /// All findings, sorted.
    pub fn all_findings(&self) -> Vec<Finding> {
        let mut all: Vec<Finding> =
            self.read(|pages| pages.compiled.values().flatten().chain(pages.others()).cloned().collect());
        all.extend(self.capture_findings());
        all.sort();
        all
    }

    /// How many findings there are.
    pub fn findings_count(&self) -> usize {
        self.read(|pages| {
            pages.compiled.values().map(Vec::len).sum::<usize>() + pages.others().count() + pages.uncaptured.len()
        })
    }

    /// How many findings there are of each code and severity.
    pub fn findings_by_code(&self) -> BTreeMap<(&'static str, Severity), usize> {
        self.read(|pages| {
            let mut counts = BTreeMap::new();
            for finding in pages.compiled.values().flatten().chain(pages.others()).chain(&pages.uncaptured) {
                *counts.entry((finding.code, finding.severity)).or_default() += 1;
            }
            counts
        })
    }

    /// The remembered revisions that are newer than `head`, oldest first.
    pub fn publications_after(&self, head: SnapshotId) -> Vec<Publication> {
        self.read(|pages| {
            let first = pages.publications.partition_point(|publication| publication.head <= head);
            pages.publications.range(first..).cloned().collect()
        })
    }

    /// The findings about an object.
    pub fn findings_about(&self, object: &ObjectRef) -> Vec<Finding> {
        self.read(|pages| {
            let others = pages.others().filter(|found| found.object.as_ref() == Some(object));
            pages.compiled.get(object).into_iter().flatten().chain(others).cloned().collect()
        })
    }

    /// The compiler's findings about an object.
    pub(crate) fn compiler_findings(&self, object: &ObjectRef) -> Option<Vec<Finding>> {
        self.read(|pages| pages.compiled.get(object).cloned())
    }

    /// The compiler's findings that have one of these codes.
    pub(crate) fn compiler_findings_with(&self, codes: &[&str]) -> Vec<Finding> {
        let is_wanted = |finding: &&Finding| codes.contains(&finding.code);
        self.read(|pages| pages.compiled.values().flatten().filter(is_wanted).cloned().collect())
    }

    /// The conditions of an object.
    pub fn status_of(&self, object: &ObjectRef) -> Option<Arc<ObjectStatus>> {
        self.read(|pages| pages.statuses.get(object).cloned())
    }

    /// All conditions, in no order.
    pub(crate) fn all_statuses(&self) -> Vec<(ObjectRef, Arc<ObjectStatus>)> {
        self.read(|pages| pages.statuses.iter().map(|(object, status)| (object.clone(), Arc::clone(status))).collect())
    }

    /// Starts collecting the objects whose status changes. The receiver is notified after every pass. All
    /// readers share the set, so only one may take from it.
    pub fn follow_statuses(&self) -> watch::Receiver<()> {
        let mut pages = self.contents.write();
        pages.changed_statuses.get_or_insert_default();
        self.updates.clone()
    }

    /// Takes the objects whose status or resource changed since the last call.
    pub(crate) fn take_changed_statuses(&self) -> BTreeSet<ObjectRef> {
        let mut pages = self.contents.write();
        pages.changed_statuses.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Whether the findings tell the state of the source: this epoch has had a pass, or the source is unreadable.
    pub fn has_checked(&self, epoch: u64) -> bool {
        self.entered(epoch) || self.read(|pages| pages.source_error.is_some())
    }

    /// Whether the store has a published pass of this epoch.
    pub fn entered(&self, epoch: u64) -> bool {
        self.read(|pages| pages.epoch == epoch && pages.begun.is_some())
    }

    /// The last change of a resource; `None` while publishing fails.
    pub fn published(&self, key: &Key) -> Option<ChangeStamp> {
        self.read(|pages| pages.last_change(key).or(pages.begun).filter(|_| !pages.unpublished))
    }

    /// Why the latest version of a resource is not published.
    pub fn withheld(&self, key: &Key) -> Option<String> {
        self.read(|pages| {
            let object = Some(object_of(key)?);
            Some(pages.refused.iter().find(|found| found.object == object)?.message.clone())
        })
    }

    /// The last change of the object's resource, or the term's first commit if it has not changed since. `None` before
    /// that commit.
    pub fn last_change_of(&self, object: &ObjectRef) -> Option<ChangeStamp> {
        self.read(|pages| {
            let key = key_of(object);
            key.and_then(|key| pages.last_change(&key)).or(pages.begun)
        })
    }

    /// The last change of any resource.
    pub fn changed_last(&self) -> Option<ChangeStamp> {
        self.read(|pages| pages.changed_last.or(pages.begun))
    }
}

/// Kinds of objects that compile to a resource of their own, and the resource's kind.
const COMPILED: &[(ObjectKind, Kind)] = &[
    (ObjectKind::Gateway, Kind::Gateway),
    (ObjectKind::HttpRoute, Kind::HttpRoute),
    (ObjectKind::GrpcRoute, Kind::GrpcRoute),
    (ObjectKind::TlsRoute, Kind::TlsRoute),
    (ObjectKind::TcpRoute, Kind::TcpRoute),
    (ObjectKind::UdpRoute, Kind::UdpRoute),
    (ObjectKind::Ingress, Kind::Ingress),
    (ObjectKind::Service, Kind::Service),
    (ObjectKind::EndpointSlice, Kind::Endpoints),
    (ObjectKind::Secret, Kind::Certificate),
    (ObjectKind::Pod, Kind::Workload),
    (ObjectKind::NetworkPolicy, Kind::NetworkPolicy),
    (ObjectKind::ClusterNetworkPolicy, Kind::CLUSTER_NETWORK_POLICY),
    (ObjectKind::EgressPolicy, Kind::EGRESS_POLICY),
    (ObjectKind::AuthorizationPolicy, Kind::AuthorizationPolicy),
    (ObjectKind::RoutePolicy, Kind::RoutePolicy),
];

/// The key of the resource that an object compiles to, if its kind does.
pub fn key_of(object: &ObjectRef) -> Option<Key> {
    let (_, kind) = COMPILED.iter().find(|(of, _)| *of == object.kind)?;
    Some(Key { kind: *kind, namespace: Arc::clone(&object.namespace), name: Arc::clone(&object.name) })
}

/// The object that a resource was made from.
pub fn object_of(key: &Key) -> Option<ObjectRef> {
    let (kind, _) = COMPILED.iter().find(|(_, compiled)| *compiled == key.kind)?;
    Some(ObjectRef::from_key(*kind, key))
}

#[cfg(test)]
mod tests;
