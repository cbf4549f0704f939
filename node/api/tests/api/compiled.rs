//! A compiler that is fed manifests, and the table that it publishes.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshgate_api::translation::translate;
use meshgate_core::compile::{Allocations, AmbientMode, Compiler, Settings};
use meshgate_core::object::{Finding, ObjectChange, ObjectKind, ObjectRef, ObjectStatus};
use meshgate_core::snapshot::SnapshotId;
use meshgate_core::table::Table;
use serde_json::{Value, json};

pub const CLIENT: &str = "10.0.0.1";

/// The pod `tools/client` and the pod `shop/cart`, with a compiler and the table that it has published.
pub struct Mesh {
    pub compiler: Compiler,
    pub table: Table,
    pub findings: BTreeMap<ObjectRef, Vec<Finding>>,
    pub statuses: BTreeMap<ObjectRef, Option<Arc<ObjectStatus>>>,
}

impl Mesh {
    pub fn of(policies: &[Value]) -> Mesh {
        Mesh::with(AmbientMode::Enabled, policies)
    }

    pub fn with(ambient: AmbientMode, objects: &[Value]) -> Mesh {
        let compiler = Compiler::new(Settings { ambient, ..Settings::default() }, Allocations::new());
        let mut mesh = Mesh { compiler, table: Table::default(), findings: BTreeMap::new(), statuses: BTreeMap::new() };
        mesh.put(&[
            namespace("tools"),
            namespace("shop"),
            pod("tools", "client", CLIENT),
            pod("shop", "cart", "10.0.0.2"),
        ]);
        mesh.put(objects);
        mesh
    }

    pub fn put(&mut self, manifests: &[Value]) {
        let objects = manifests.iter().map(|manifest| translate(manifest.clone(), "").object.unwrap());
        self.apply(objects.map(|object| (object.meta.object.clone(), Some(object))).collect());
    }

    pub fn delete(&mut self, kind: ObjectKind, namespace: &str, name: &str) {
        self.apply(vec![(ObjectRef::new(kind, namespace, name), None)]);
    }

    pub fn apply(&mut self, changes: Vec<ObjectChange>) {
        let compiled = self.compiler.compile(changes, Vec::new());
        self.findings.extend(compiled.findings);
        self.statuses.extend(compiled.statuses);
        let changes =
            Vec::from_iter(compiled.resources.into_iter().map(|(key, resource)| (key, resource.map(Arc::new))));
        let (table, held) = self.table.apply(SnapshotId::default(), &changes);
        assert!(held.is_empty(), "{held:?}");
        self.table = table;
    }

    pub fn codes(&self) -> Vec<&str> {
        self.findings.values().flatten().map(|finding| finding.code).collect()
    }
}

pub fn namespace(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": {"team": name}}})
}

pub fn pod(namespace: &str, name: &str, address: &str) -> Value {
    let security = json!({"capabilities": {"drop": ["ALL"]}});
    let container =
        json!({"name": "app", "ports": [{"name": "web", "containerPort": 8080}], "securityContext": security});
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": namespace, "name": name, "labels": {"app": name}},
        "spec": {"nodeName": "a", "containers": [container]}, "status": {"phase": "Running", "podIP": address},
    })
}
