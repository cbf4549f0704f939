//! The generated objects: their names, their order, and the grants that they need.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef};
use serde_json::{Map, Value, json};

use super::hosts::HostId;
use crate::migrate::inventory::{Inventory, entries, text};

/// The label of generated objects. A later run may reuse their names, and no others.
const LABEL: &str = "app.kubernetes.io/created-by";
const CREATOR: &str = "meshctl-migrate";

/// The longest name that is generated. Other objects and labels may have to hold it.
const MAX_NAME: usize = 63;

/// The order within a file. Whatever an object needs is applied before it.
const ORDER: [ObjectKind; 7] = [
    ObjectKind::AuthorizationPolicy,
    ObjectKind::ReferenceGrant,
    ObjectKind::RoutePolicy,
    ObjectKind::GatewayParameters,
    ObjectKind::Gateway,
    ObjectKind::ListenerSet,
    ObjectKind::HttpRoute,
];

/// A generated object.
pub struct Generated {
    /// The object.
    pub manifest: Value,
    /// The hosts that need it.
    pub hosts: BTreeSet<HostId>,
}

/// The objects that have been generated.
pub struct Objects<'a> {
    inventory: &'a Inventory,
    /// The objects by name.
    pub all: BTreeMap<ObjectRef, Generated>,
}

/// Whether an earlier run wrote an object.
pub fn is_generated(manifest: &Value) -> bool {
    manifest["metadata"]["labels"][LABEL] == CREATOR
}

impl<'a> Objects<'a> {
    /// No objects yet.
    pub fn new(inventory: &'a Inventory) -> Self {
        Objects { inventory, all: BTreeMap::new() }
    }

    /// Adds an object with a free name that is like `wanted`, and returns that name.
    pub fn add(&mut self, wanted: &ObjectRef, spec: Value) -> ObjectRef {
        self.add_for("", wanted, spec)
    }

    /// The same for an object that may have the name of the Ingress `owner`. The names of other Ingresses are reserved,
    /// because a later run may convert them.
    pub fn add_for(&mut self, owner: &str, wanted: &ObjectRef, spec: Value) -> ObjectRef {
        let is_reserved = |name: &ObjectRef| {
            let ingress = ObjectRef::new(ObjectKind::Ingress, &name.namespace, &name.name);
            *name.name != *owner && self.inventory.get(&ingress).is_some()
                || self.inventory.get(name).is_some_and(|it| !is_generated(it))
        };
        let mut name = ObjectRef::new(wanted.kind, &wanted.namespace, &shortened(&wanted.name));
        let mut number = 1;
        while self.all.contains_key(&name) || is_reserved(&name) {
            number += 1;
            name.name = shortened(&format!("{}-{number}", wanted.name)).into();
        }
        let version = match name.kind {
            ObjectKind::AuthorizationPolicy | ObjectKind::RoutePolicy | ObjectKind::GatewayParameters => "v1alpha1",
            ObjectKind::ReferenceGrant => "v1beta1",
            _ => "v1",
        };
        let manifest = json!({
            "apiVersion": format!("{}/{version}", name.kind.group()),
            "kind": name.kind.name(),
            "metadata": {"namespace": &*name.namespace, "name": &*name.name, "labels": {LABEL: CREATOR}},
            "spec": spec,
        });
        self.all.insert(name.clone(), Generated { manifest, hosts: BTreeSet::new() });
        name
    }

    /// Sets the annotations of an object.
    pub fn annotate(&mut self, name: &ObjectRef, annotations: Map<String, Value>) {
        if let Some(object) = self.all.get_mut(name).filter(|_| !annotations.is_empty()) {
            object.manifest["metadata"]["annotations"] = annotations.into();
        }
    }

    /// Records that a host needs an object.
    pub fn need(&mut self, name: &ObjectRef, host: &HostId) {
        if let Some(object) = self.all.get_mut(name) {
            object.hosts.insert(host.clone());
        }
    }

    /// Adds a ReferenceGrant for each Service and Secret that is used from another namespace.
    pub fn add_grants(&mut self) {
        let mut wanted: BTreeMap<(ObjectRef, ObjectRef), BTreeSet<HostId>> = BTreeMap::new();
        for (name, object) in &self.all {
            let referrers = ObjectRef::new(name.kind, &name.namespace, "");
            for target in foreign_references(&object.manifest["spec"], "") {
                wanted.entry((target, referrers.clone())).or_default().extend(object.hosts.iter().cloned());
            }
        }
        for ((to, from), hosts) in wanted {
            let name = format!("{}-for-{}-{}", to.name, from.namespace, from.kind.name().to_lowercase());
            let spec = json!({
                "from": [{"group": from.kind.group(), "kind": from.kind.name(), "namespace": &*from.namespace}],
                "to": [{"group": "", "kind": to.kind.name(), "name": &*to.name}],
            });
            let grant = self.add(&ObjectRef::new(ObjectKind::ReferenceGrant, &to.namespace, &name), spec);
            hosts.iter().for_each(|host| self.need(&grant, host));
        }
    }

    /// The manifests that the selected hosts need, by namespace and in the order in which to apply them.
    pub fn manifests(&self, is_selected: impl Fn(&HostId) -> bool) -> Vec<Value> {
        let mut all = Vec::from_iter(self.all.iter().filter(|(_, object)| object.hosts.iter().any(&is_selected)));
        all.sort_by_key(|(name, _)| (&name.namespace, ORDER.iter().position(|kind| *kind == name.kind)));
        all.into_iter().map(|(_, object)| object.manifest.clone()).collect()
    }
}

/// The Services and Secrets that a value in the field `field` names with a namespace.
fn foreign_references(value: &Value, field: &str) -> Vec<ObjectRef> {
    if let Some(items) = value.as_array() {
        return items.iter().flat_map(|item| foreign_references(item, field)).collect();
    }
    let kind = match field {
        "backendRef" | "backendRefs" => ObjectKind::Service,
        "secretRef" | "certificateRefs" => ObjectKind::Secret,
        _ => return entries(value).flat_map(|(field, value)| foreign_references(value, field)).collect(),
    };
    Vec::from_iter(value["namespace"].as_str().map(|namespace| ObjectRef::new(kind, namespace, text(&value["name"]))))
}

/// Replaces the end of a long name with its FNV-1a hash.
pub fn shortened(name: &str) -> String {
    if name.len() <= MAX_NAME {
        return name.to_owned();
    }
    let hash = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let start: String = name.chars().take(MAX_NAME - 9).collect();
    format!("{}-{hash:08x}", start.trim_end_matches(['.', '-']))
}
