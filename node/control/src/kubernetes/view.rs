//! A shared view of the watched objects that meshgate writes to, for the status and address writers.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use meshgate_core::object::{ObjectKind, ObjectRef};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::sync::watch;

use super::observed_node::ObservedNodes;

/// The label, and its value, on objects that meshgate creates.
pub const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "meshgate");

/// The last observed state of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObservedObject {
    /// `metadata.uid`.
    pub uid: String,
    /// `metadata.resourceVersion`, the precondition for writes.
    pub resource_version: String,
    /// `metadata.generation`; 0 where the kind has none.
    pub generation: u64,
    /// It is being deleted (`metadata.deletionTimestamp`).
    pub deleting: bool,
    /// `metadata.labels`.
    pub labels: BTreeMap<String, String>,
    /// `metadata.annotations`, without the copy that `kubectl apply` keeps.
    pub annotations: BTreeMap<String, String>,
    /// JSON of the status, or of the whole object if meshgate created it. Stored as text, because it is rarely read and
    /// a parsed tree is ten times the size.
    body: Box<str>,
    whole: bool,
}

impl ObservedObject {
    /// From an object as the API server sends it.
    pub(super) fn new(object: &Value, whole: bool) -> Self {
        let meta = |field: &str| object.pointer("/metadata").and_then(|meta| meta.get(field));
        let text = |field: &str| meta(field).and_then(Value::as_str).unwrap_or_default().to_owned();
        let texts = |field: &str| {
            let pairs = meta(field).and_then(Value::as_object).into_iter().flatten();
            pairs.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
        };
        let body = match whole {
            true => object.to_string(),
            false => object.get("status").map(Value::to_string).unwrap_or_default(),
        };
        ObservedObject {
            uid: text("uid"),
            resource_version: text("resourceVersion"),
            generation: meta("generation").and_then(Value::as_u64).unwrap_or(0),
            deleting: meta("deletionTimestamp").is_some(),
            labels: texts("labels"),
            annotations: texts("annotations"),
            body: body.into(),
            whole,
        }
    }

    /// The current `.status`; null if there is none.
    pub fn status(&self) -> Value {
        match self.whole {
            true => self.object().get("status").cloned().unwrap_or_default(),
            false => serde_json::from_str(&self.body).unwrap_or_default(),
        }
    }

    /// The whole object if meshgate created it, otherwise null.
    pub fn object(&self) -> Value {
        if self.whole { serde_json::from_str(&self.body).unwrap_or_default() } else { Value::Null }
    }
}

#[derive(Debug, Default)]
struct Objects {
    kinds: HashMap<ObjectKind, HashMap<ObjectRef, Arc<ObservedObject>>>,
    /// The objects added or changed since the last [`ObjectsView::take_changed`].
    pending: HashSet<ObjectRef>,
    /// The namespaces that the leader leaves out, because it cannot read them.
    unread: BTreeSet<Arc<str>>,
}

/// The kinds that the Services of Gateways depend on.
const OF_ADDRESSES: [ObjectKind; 5] = [
    ObjectKind::GatewayClass,
    ObjectKind::Gateway,
    ObjectKind::IngressClass,
    ObjectKind::Service,
    ObjectKind::EndpointSlice,
];

/// Read access to every object of a kind that has a status, and to the Services and EndpointSlices labelled
/// [`MANAGED_BY`]. Complete and up to date while this process is the leader.
#[derive(Clone, Debug)]
pub struct ObjectsView {
    objects: Arc<RwLock<Objects>>,
    changed: watch::Receiver<u64>,
    of_addresses: watch::Receiver<()>,
    nodes: watch::Sender<ObservedNodes>,
}

impl ObjectsView {
    /// The object, if it is there.
    pub(crate) fn observed(&self, object: &ObjectRef) -> Option<Arc<ObservedObject>> {
        self.objects.read().kinds.get(&object.kind)?.get(object).cloned()
    }

    /// Whether the leader cannot read a namespace, so that an object may exist without being in the view.
    pub(super) fn is_unread(&self, namespace: &str) -> bool {
        self.objects.read().unread.contains(namespace)
    }

    /// All objects of a kind, in no order.
    pub(crate) fn objects_of_kind(&self, kind: ObjectKind) -> Vec<(ObjectRef, Arc<ObservedObject>)> {
        let objects = self.objects.read();
        let of_kind = objects.kinds.get(&kind).into_iter().flatten();
        of_kind.map(|(object, seen)| (object.clone(), Arc::clone(seen))).collect()
    }

    /// All objects, in no order.
    pub(crate) fn objects(&self) -> Vec<(ObjectRef, Arc<ObservedObject>)> {
        let objects = self.objects.read();
        objects.kinds.values().flatten().map(|(object, seen)| (object.clone(), Arc::clone(seen))).collect()
    }

    /// Signals every change. The value is 0 while the view is incomplete.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.clone()
    }

    /// Signals changes that can affect the Services of Gateways. Route changes do not.
    pub fn changed_for_addresses(&self) -> watch::Receiver<()> {
        self.of_addresses.clone()
    }

    /// Takes the existing objects that were added or changed since the last call. All clones share the set, so only one
    /// reader may call this.
    pub(crate) fn take_changed(&self) -> HashSet<ObjectRef> {
        std::mem::take(&mut self.objects.write().pending)
    }

    /// Calls `changed` with the Nodes, now and after each change. Never returns.
    pub(super) async fn follow_nodes(&self, changed: impl Fn(ObservedNodes)) {
        let mut nodes = self.nodes.subscribe();
        loop {
            let now = nodes.borrow_and_update().clone();
            changed(now);
            // This view has the sender.
            let _ = nodes.changed().await;
        }
    }

    /// The Nodes as they are now.
    pub(crate) fn nodes(&self) -> ObservedNodes {
        self.nodes.borrow().clone()
    }

    /// Only the watch of Nodes calls this. They bypass the cache, because they are not compiled.
    pub(super) fn set_nodes(&self, nodes: ObservedNodes) {
        self.nodes.send_replace(nodes);
    }

    /// Whether the initial read of all kinds has finished.
    pub fn is_complete(&self) -> bool {
        *self.changed.borrow() > 0
    }
}

/// Write access to the view. Only the cache has it.
#[derive(Debug)]
pub(super) struct ViewWriter {
    objects: Arc<RwLock<Objects>>,
    changed: watch::Sender<u64>,
    of_addresses: watch::Sender<()>,
    nodes: watch::Sender<ObservedNodes>,
    /// Number of changes so far. Readers see it only once the view is complete.
    count: u64,
    complete: bool,
}

impl ViewWriter {
    pub(super) fn new() -> Self {
        ViewWriter {
            objects: Arc::default(),
            changed: watch::Sender::new(0),
            of_addresses: watch::Sender::new(()),
            nodes: watch::Sender::new(None),
            count: 0,
            complete: false,
        }
    }

    pub(super) fn reader(&self) -> ObjectsView {
        ObjectsView {
            objects: Arc::clone(&self.objects),
            changed: self.changed.subscribe(),
            of_addresses: self.of_addresses.subscribe(),
            nodes: self.nodes.clone(),
        }
    }

    /// Stores an object, or removes it if `seen` is `None`.
    pub(super) fn put(&mut self, object: &ObjectRef, seen: Option<ObservedObject>) {
        let mut objects = self.objects.write();
        let Objects { kinds, pending: news, .. } = &mut *objects;
        let of_kind = kinds.entry(object.kind).or_default();
        if of_kind.get(object).map(Arc::as_ref) == seen.as_ref() {
            return;
        }
        if let Some(seen) = seen {
            of_kind.insert(object.clone(), Arc::new(seen));
            news.insert(object.clone());
        } else {
            of_kind.remove(object);
            news.remove(object);
        }
        drop(objects);
        self.count += 1;
        self.notify();
        if self.complete && OF_ADDRESSES.contains(&object.kind) {
            self.of_addresses.send_replace(());
        }
    }

    /// Sets the namespaces for which [`ObjectsView::is_unread`] holds.
    pub(super) fn set_unread(&mut self, namespaces: &BTreeSet<Arc<str>>) {
        self.objects.write().unread.clone_from(namespaces);
        self.of_addresses.send_replace(());
    }

    /// Marks the initial read as finished.
    pub(super) fn complete(&mut self) {
        self.complete = true;
        self.count += 1;
        self.notify();
    }

    /// Empties the view when a session ends.
    pub(super) fn clear(&mut self) {
        *self.objects.write() = Objects::default();
        self.complete = false;
        self.changed.send_replace(0);
    }

    fn notify(&self) {
        if self.complete {
            self.changed.send_replace(self.count);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn readers_see_what_was_put_once_it_is_complete() {
        let mut writer = ViewWriter::new();
        let view = writer.reader();
        let route = ObjectRef::new(ObjectKind::HttpRoute, "shop", "cart");
        let object = json!({
            "metadata": {"uid": "u", "resourceVersion": "7", "generation": 2, "labels": {"a": "b"}},
            "spec": {}, "status": {"parents": []},
        });
        writer.put(&route, Some(ObservedObject::new(&object, false)));
        assert!(!view.is_complete(), "half of a cluster is no view of it");
        writer.complete();
        let seen = view.observed(&route).unwrap();
        assert_eq!((seen.uid.as_str(), seen.resource_version.as_str(), seen.generation), ("u", "7", 2));
        assert_eq!((seen.status(), seen.object()), (json!({"parents": []}), Value::Null));

        assert_eq!(view.take_changed(), HashSet::from([route.clone()]));
        let before = *view.changed().borrow();
        writer.put(&route, Some(ObservedObject::new(&object, false)));
        assert_eq!(*view.changed().borrow(), before, "nothing changed");
        assert!(view.take_changed().is_empty());
        writer.put(&route, Some(ObservedObject::new(&object, true)));
        assert!(*view.changed().borrow() > before);
        assert_eq!(view.objects_of_kind(ObjectKind::HttpRoute)[0].1.object(), object);
        assert_eq!(view.observed(&route).unwrap().status(), json!({"parents": []}));

        writer.put(&route, None);
        assert!(view.observed(&route).is_none() && view.is_complete());
        assert!(view.take_changed().is_empty(), "nothing is kept of what is gone");
        assert!(!view.changed_for_addresses().has_changed().unwrap());
        writer.put(&ObjectRef::new(ObjectKind::Gateway, "shop", "web"), Some(ObservedObject::default()));
        assert!(view.changed_for_addresses().has_changed().unwrap());
        writer.clear();
        assert!(!view.is_complete());
    }
}
