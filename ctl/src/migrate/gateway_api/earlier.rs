//! Keeps the output from clashing with the routes and listeners of an earlier run, which may serve hosts that have moved.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef};
use serde_json::Value;

use super::host::Kept;
use super::hosts::HostId;
use super::objects::{Objects, is_generated};
use super::obstacle::Obstacle;
use crate::migrate::inventory::{Inventory, items, name, namespace, text};

/// The hosts whose objects would take a host from an earlier object, or would lose to one because it is older.
pub fn clashes(inventory: &Inventory, output: &Objects<'_>) -> BTreeMap<HostId, Kept> {
    let mut kept = BTreeMap::new();
    for kind in [ObjectKind::HttpRoute, ObjectKind::ListenerSet] {
        for earlier in inventory.all(kind.name()).filter(|it| is_generated(it)) {
            let earlier_name = ObjectRef::new(kind, namespace(earlier), name(earlier));
            let from_first = output.all.range(ObjectRef::new(kind, namespace(earlier), "")..);
            let neighbors = from_first.take_while(|(it, _)| it.kind == kind && it.namespace == earlier_name.namespace);
            let neighbors = neighbors.map(|(_, object)| object);
            let served = hostnames(earlier);
            let mut keep = |hosts: &BTreeSet<HostId>, problem: String| {
                let reason = format!("{earlier_name} is from an earlier run, and {problem}");
                kept.extend(hosts.iter().map(|host| (host.clone(), Obstacle(reason.clone()).into())));
            };
            if let Some(successor) = output.all.get(&earlier_name) {
                if let Some(lost) = lost_host(earlier, neighbors.map(|object| &object.manifest)) {
                    let advice = "edit that object yourself, or first remove that host from it";
                    keep(&successor.hosts, format!("replacing it would stop serving {lost}; {advice}"));
                }
                continue;
            }
            for object in neighbors {
                if let Some(shared) = hostnames(&object.manifest).intersection(&served).next() {
                    let advice = "edit that object yourself, or take its hosts out of movedHosts and delete it";
                    keep(&object.hosts, format!("would take precedence over the output for {shared}; {advice}"));
                }
            }
        }
    }
    kept
}

/// A host of an HTTPRoute or a ListenerSet that none of its `successors` has.
pub fn lost_host<'m>(earlier: &'m Value, successors: impl Iterator<Item = &'m Value>) -> Option<&'m str> {
    let mut lost = hostnames(earlier);
    for successor in successors.filter(|it| it["kind"] == earlier["kind"] && namespace(it) == namespace(earlier)) {
        if lost.is_empty() {
            break;
        }
        hostnames(successor).iter().for_each(|host| _ = lost.remove(host));
    }
    lost.pop_first()
}

/// The hosts of an HTTPRoute or a ListenerSet. Other objects have none.
fn hostnames(manifest: &Value) -> BTreeSet<&str> {
    let spec = &manifest["spec"];
    match text(&manifest["kind"]) {
        "HTTPRoute" if items(&spec["hostnames"]).is_empty() => BTreeSet::from(["*"]),
        "HTTPRoute" => items(&spec["hostnames"]).iter().map(text).collect(),
        "ListenerSet" => items(&spec["listeners"]).iter().map(|listener| text(&listener["hostname"])).collect(),
        _ => BTreeSet::new(),
    }
}
