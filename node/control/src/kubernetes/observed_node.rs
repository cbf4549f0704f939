//! What the leader needs to know about a Node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::Labels;
use serde_json::{Value, json};

use super::raw::Raw;

/// The key of the startup taint. A configured key counts beside it, so that nodes can change from one to the other.
const TAINT: &str = "meshgate.dev/not-ready";

/// The label that takes a node out of load balancers, whatever its value. Karpenter sets it too.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The taints with which autoscalers mark a node that they are about to remove.
const REMOVAL_TAINTS: [&str; 2] = ["karpenter.sh/disrupted", "ToBeDeletedByClusterAutoscaler"];

/// The first version of containerd that is known to read drop-in files of CNI.
const CONTAINERD_WITH_DROP_INS: (u32, u32) = (2, 2);

/// A node that has the startup taint.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TaintedNode {
    /// Its name.
    pub name: String,
    /// Whether its container runtime is known to read drop-in files. No pod may have started there to show it.
    pub reads_drop_ins: bool,
    /// The merge patch that removes the taint, unless the node has changed.
    pub(super) removal: Value,
}

/// The Nodes by name; `None` until they have been read.
pub(crate) type ObservedNodes = Option<Arc<BTreeMap<String, ObservedNode>>>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ObservedNode {
    pub labels: Labels,
    pub uid: String,
    /// The ranges from which its pods get their addresses.
    pub pod_ranges: Vec<Cidr>,
    /// Its addresses of the type `ExternalIP`.
    pub external: Vec<IpAddr>,
    /// Whether its label takes it out of load balancers.
    pub is_excluded: bool,
    /// Whether it is being removed.
    pub is_removed: bool,
    pub tainted: Option<TaintedNode>,
}

impl ObservedNode {
    /// `taint_key` is a further key of the startup taint.
    pub(super) fn new(node: &Raw, taint_key: Option<&str>) -> Self {
        let labels = node.value["metadata"]["labels"].as_object().into_iter().flatten();
        ObservedNode {
            labels: labels.filter_map(|(name, value)| Some((name, value.as_str()?))).collect(),
            uid: node.value["metadata"]["uid"].as_str().unwrap_or_default().to_owned(),
            pod_ranges: cidrs(node, "podCIDRs"),
            external: external_addresses(node),
            is_excluded: !node.value["metadata"]["labels"][EXCLUDED].is_null(),
            is_removed: is_removed(node),
            tainted: tainted_node(node, taint_key),
        }
    }
}

/// The ranges in a field of an object's `spec`.
pub(super) fn cidrs(object: &Raw, field: &str) -> Vec<Cidr> {
    let listed = object.value["spec"][field].as_array().into_iter().flatten();
    listed.filter_map(|range| range.as_str()?.parse().ok()).collect()
}

fn external_addresses(node: &Raw) -> Vec<IpAddr> {
    let addresses = node.value["status"]["addresses"].as_array().into_iter().flatten();
    addresses
        .filter(|one| one["type"] == "ExternalIP")
        .filter_map(|one| one["address"].as_str()?.parse().ok())
        .collect()
}

fn is_removed(node: &Raw) -> bool {
    let mut taints = node.value["spec"]["taints"].as_array().into_iter().flatten();
    !node.value["metadata"]["deletionTimestamp"].is_null()
        || taints.any(|taint| REMOVAL_TAINTS.iter().any(|key| taint["key"] == *key))
}

fn tainted_node(node: &Raw, taint_key: Option<&str>) -> Option<TaintedNode> {
    let (metadata, all) = (&node.value["metadata"], node.value["spec"]["taints"].as_array()?);
    let is_ours = |key: &str| key == TAINT || Some(key) == taint_key;
    let others = Vec::from_iter(all.iter().filter(|taint| !taint["key"].as_str().is_some_and(is_ours)));
    let runtime = node.value["status"]["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default();
    (others.len() < all.len()).then(|| TaintedNode {
        name: metadata["name"].as_str().unwrap_or_default().to_owned(),
        reads_drop_ins: containerd_version(runtime) >= Some(CONTAINERD_WITH_DROP_INS),
        removal: json!({"metadata": {"resourceVersion": metadata["resourceVersion"]}, "spec": {"taints": others}}),
    })
}

fn containerd_version(runtime: &str) -> Option<(u32, u32)> {
    let mut numbers = runtime.strip_prefix("containerd://")?.trim_start_matches('v').split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONFIGURED: &str = "startup-taint.cluster-autoscaler.kubernetes.io/meshgate";

    fn node(keys: &[&str], runtime: &str) -> Option<TaintedNode> {
        let node = json!({
            "metadata": {"name": "n1", "resourceVersion": "7"},
            "spec": {"taints": Value::from_iter(keys.iter().map(|key| json!({"key": key})))},
            "status": {"nodeInfo": {"containerRuntimeVersion": runtime}},
        });
        tainted_node(&serde_json::from_value(node).unwrap(), Some(CONFIGURED))
    }

    #[test]
    fn a_node_leaves_by_its_label_an_autoscalers_taint_or_its_deletion() {
        let tainted = |key: &str| json!({"metadata": {}, "spec": {"taints": [{"key": "other"}, {"key": key}]}});
        for (node, expected) in [
            (json!({"metadata": {"labels": {EXCLUDED: ""}}}), true),
            (json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}), true),
            (tainted("karpenter.sh/disrupted"), true),
            (tainted("ToBeDeletedByClusterAutoscaler"), true),
            (tainted("DeletionCandidateOfClusterAutoscaler"), false),
            (tainted("node.kubernetes.io/unschedulable"), false),
        ] {
            let observed = ObservedNode::new(&serde_json::from_value(node.clone()).unwrap(), None);
            assert_eq!(observed.is_excluded || observed.is_removed, expected, "{node}");
        }
    }

    #[test]
    fn only_the_startup_taint_is_removed_and_only_from_an_unchanged_node() {
        assert_eq!(node(&["gpu"], ""), None);
        let removal = json!({"metadata": {"resourceVersion": "7"}, "spec": {"taints": [{"key": "gpu"}]}});
        for keys in [&[TAINT, "gpu"][..], &[CONFIGURED, "gpu"], &[TAINT, "gpu", CONFIGURED]] {
            assert_eq!(node(keys, "").unwrap().removal, removal, "{keys:?}");
        }
    }

    #[test]
    fn only_a_new_containerd_is_trusted_to_read_drop_ins() {
        let runtimes = ["containerd://2.2.0-k3s1", "containerd://2.10.1", "containerd://1.7.27", "cri-o://2.9.0", ""];
        assert_eq!(runtimes.map(|it| node(&[TAINT], it).unwrap().reads_drop_ins), [true, true, false, false, false]);
    }
}
