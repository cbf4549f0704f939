//! The leader's in-memory record of objects, findings, statuses and when each resource was published.
//!
//! The leader session writes it. The admin API and the Kubernetes writers read it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use meshgate_core::compile::ObjectStatus;
use meshgate_core::intent::{Finding, ObjectKind, ObjectRef, Severity};
use meshgate_core::snapshot::{HeadId, Key, Kind};
use parking_lot::RwLock;
use tokio::sync::watch;

/// Code of the finding about a source that can't be read.
const SOURCE_UNREADABLE: &str = "MG0502";
/// Code of the finding about a pass that can't be published.
const UNPUBLISHED: &str = "MG0503";

/// The last change of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Changed {
    /// The head that brought the change.
    pub head: HeadId,
    /// When the leader saw the source change.
    pub read_at: Instant,
}

#[derive(Debug, Default)]
struct Pages {
    epoch: u64,
    since_ms: u64,
    head: HeadId,
    begun: Option<Changed>,
    objects: HashSet<ObjectRef>,
    /// The compiler's findings by object. No list is empty.
    compiled: BTreeMap<ObjectRef, Vec<Finding>>,
    /// Findings from parsing and translating manifests.
    source: Arc<Vec<Finding>>,
    /// Findings about resources that cannot be published.
    refused: Vec<Finding>,
    /// The finding that the source cannot be read, or that publishing failed.
    complaint: Option<Finding>,
    statuses: HashMap<ObjectRef, Arc<ObjectStatus>>,
    /// Objects whose status changed since they were last taken; `None` if there is no subscriber.
    status_news: Option<BTreeSet<ObjectRef>>,
    /// Whether the last pass failed to publish, so that no head reflects it.
    unpublished: bool,
    changed: HashMap<Key, Changed>,
    changed_last: Option<Changed>,
}

impl Pages {
    /// The findings that are not indexed by object. There are usually few.
    fn others(&self) -> impl Iterator<Item = &Finding> {
        self.source.iter().chain(&self.refused).chain(&self.complaint)
    }
}

/// Write access to the status store. Only the leader session has it.
#[derive(Debug, Default)]
pub struct Book {
    pages: Arc<RwLock<Pages>>,
    news: watch::Sender<()>,
}

/// Read access to the status store.
#[derive(Clone, Debug)]
pub struct BookReader {
    pages: Arc<RwLock<Pages>>,
    news: watch::Receiver<()>,
}

/// The result of one pass over the source.
#[derive(Debug)]
pub struct Entry {
    /// The head published, or the last one if nothing changed.
    pub head: HeadId,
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

impl Book {
    /// Creates a reader.
    pub fn reader(&self) -> BookReader {
        BookReader { pages: Arc::clone(&self.pages), news: self.news.subscribe() }
    }

    /// Clears the store for a new term.
    pub fn begin(&self, epoch: u64, since_ms: u64) {
        let mut pages = self.pages.write();
        let status_news = pages.status_news.is_some().then(BTreeSet::new);
        *pages = Pages { epoch, since_ms, status_news, ..Pages::default() };
    }

    /// Records that the source cannot be read. The next pass clears the finding.
    pub fn complain(&self, source: &str, error: &str) {
        let finding = Finding {
            code: SOURCE_UNREADABLE,
            severity: Severity::Error,
            object: None,
            field: String::new(),
            message: format!(
                "{error}. Edits have no effect until it can be read; the published configuration stays in use"
            ),
            origin: source.to_owned(),
        };
        self.pages.write().complaint = Some(finding);
    }

    /// Records a pass. Returns the findings that are new, ignoring changes of location.
    pub fn enter(&self, entry: Entry) -> Vec<Finding> {
        let changed = Changed { head: entry.head, read_at: entry.read_at };
        let mut pages = self.pages.write();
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
            pages.changed.extend(ingresses.filter_map(resource_key).map(|key| (key, changed)));
        }
        pages.objects.extend(entry.appeared);
        pages.unpublished = entry.unpublished.is_some();
        if let Some(news) = &mut pages.status_news {
            news.extend(entry.statuses.iter().map(|(object, _)| object.clone()));
            news.extend(entry.keys.iter().filter_map(object));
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
        for key in entry.keys.into_iter().filter(|key| key.kind != Kind::TlsHost) {
            pages.changed.insert(key, changed);
        }
        let mut new = Vec::new();
        let before = std::mem::replace(&mut pages.complaint, entry.unpublished.as_deref().map(unpublished));
        note_new(before.as_slice(), pages.complaint.as_slice(), &mut new);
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
        self.news.send_replace(());
        new
    }
}

fn unpublished(error: &str) -> Finding {
    Finding {
        code: UNPUBLISHED,
        severity: Severity::Error,
        object: None,
        field: String::new(),
        message: format!("can't publish: {error}; the published configuration stays in use"),
        origin: String::new(),
    }
}

/// Adds the findings in `now` that are not in `before`. A finding that only moved within its file is not new.
fn note_new(before: &[Finding], now: &[Finding], new: &mut Vec<Finding>) {
    fn news(finding: &Finding) -> (&str, &Option<ObjectRef>, &str, &str) {
        (finding.code, &finding.object, &finding.field, &finding.message)
    }
    let known: BTreeSet<_> = before.iter().map(news).collect();
    new.extend(now.iter().filter(|finding| !known.contains(&news(finding))).cloned());
}

impl BookReader {
    fn read<T>(&self, with: impl FnOnce(&Pages) -> T) -> T {
        with(&self.pages.read())
    }

    /// Epoch of the term and when it began (Unix time in milliseconds).
    pub fn term(&self) -> (u64, u64) {
        self.read(|pages| (pages.epoch, pages.since_ms))
    }

    /// The head published last.
    pub fn head(&self) -> HeadId {
        self.read(|pages| pages.head)
    }

    /// Whether the source has the object, even as a rejected one.
    pub fn knows(&self, object: &ObjectRef) -> bool {
        self.read(|pages| {
            pages.objects.contains(object)
                || pages.compiled.contains_key(object)
                || pages.others().any(|found| found.object.as_ref() == Some(object))
        })
    }

    /// All findings, sorted.
    pub fn findings(&self) -> Vec<Finding> {
        let mut all: Vec<Finding> =
            self.read(|pages| pages.compiled.values().flatten().chain(pages.others()).cloned().collect());
        all.sort();
        all
    }

    /// How many findings there are.
    pub fn findings_count(&self) -> usize {
        self.read(|pages| pages.compiled.values().map(Vec::len).sum::<usize>() + pages.others().count())
    }

    /// The findings about an object.
    pub fn findings_of(&self, object: &ObjectRef) -> Vec<Finding> {
        self.read(|pages| {
            let others = pages.others().filter(|found| found.object.as_ref() == Some(object));
            pages.compiled.get(object).into_iter().flatten().chain(others).cloned().collect()
        })
    }

    /// The compiler's findings about an object.
    pub fn compiled(&self, object: &ObjectRef) -> Option<Vec<Finding>> {
        self.read(|pages| pages.compiled.get(object).cloned())
    }

    /// The conditions of an object.
    pub fn status(&self, object: &ObjectRef) -> Option<Arc<ObjectStatus>> {
        self.read(|pages| pages.statuses.get(object).cloned())
    }

    /// All conditions, in no order.
    pub fn statuses(&self) -> Vec<(ObjectRef, Arc<ObjectStatus>)> {
        self.read(|pages| pages.statuses.iter().map(|(object, status)| (object.clone(), Arc::clone(status))).collect())
    }

    /// Starts collecting changes for [`BookReader::take_status_news`]. The receiver is notified after every pass. All
    /// readers share the set, so only one may take from it.
    pub fn follow_statuses(&self) -> watch::Receiver<()> {
        let mut pages = self.pages.write();
        pages.status_news.get_or_insert_default();
        self.news.clone()
    }

    /// Takes the objects whose status or resource changed since the last call.
    pub fn take_status_news(&self) -> BTreeSet<ObjectRef> {
        let mut pages = self.pages.write();
        pages.status_news.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Whether the store has a published pass of this epoch.
    pub fn entered(&self, epoch: u64) -> bool {
        self.read(|pages| pages.epoch == epoch && pages.begun.is_some())
    }

    /// The last change of a resource; `None` while publishing fails.
    pub fn published(&self, key: &Key) -> Option<Changed> {
        self.read(|pages| pages.changed.get(key).copied().or(pages.begun).filter(|_| !pages.unpublished))
    }

    /// Why the latest version of a resource is not published.
    pub fn withheld(&self, key: &Key) -> Option<String> {
        self.read(|pages| {
            let object = Some(object(key)?);
            Some(pages.refused.iter().find(|found| found.object == object)?.message.clone())
        })
    }

    /// The last change of the object's resource, or the term's first commit if it has not changed since. `None` before
    /// that commit.
    pub fn changed(&self, object: &ObjectRef) -> Option<Changed> {
        self.read(|pages| {
            let key = resource_key(object);
            key.and_then(|key| pages.changed.get(&key).copied()).or(pages.begun)
        })
    }

    /// The last change of any resource.
    pub fn changed_last(&self) -> Option<Changed> {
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
    (ObjectKind::AuthorizationPolicy, Kind::AuthorizationPolicy),
];

/// The key of the resource that an object compiles to, if its kind does.
pub fn resource_key(object: &ObjectRef) -> Option<Key> {
    let (_, kind) = COMPILED.iter().find(|(of, _)| *of == object.kind)?;
    Some(Key { kind: *kind, namespace: Arc::clone(&object.namespace), name: Arc::clone(&object.name) })
}

/// The object that a resource was made from.
pub fn object(key: &Key) -> Option<ObjectRef> {
    let (kind, _) = COMPILED.iter().find(|(_, compiled)| *compiled == key.kind)?;
    Some(ObjectRef { kind: *kind, namespace: Arc::clone(&key.namespace), name: Arc::clone(&key.name) })
}
