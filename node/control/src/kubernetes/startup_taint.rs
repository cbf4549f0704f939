//! Removes the startup taint from each node once it protects the pods that start there.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::core::ApiResource;
use kube::runtime::watcher::Config;
use kube::{Api, Client};
use meshgate_runtime::drain::{Drain, Phase};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;

use super::index;
use super::raw::Raw;
use super::reader::explain;
use crate::LeaderHandle;

/// The key of the taint.
const TAINT: &str = "meshgate.dev/not-ready";

/// Time between two passes over the tainted nodes.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// The pause after a failed removal.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The first version of containerd that is known to read drop-in files of CNI.
const CONTAINERD_WITH_DROP_INS: (u32, u32) = (2, 2);

/// A node that has the taint.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TaintedNode {
    /// Its name.
    pub name: String,
    /// Whether its container runtime is known to read drop-in files. No pod may have started there to show it.
    pub reads_drop_ins: bool,
    /// The merge patch that removes the taint, unless the node has changed.
    removal: Value,
}

/// Runs while this process is the leader, until it drains.
pub async fn run(watches: Client, leader: LeaderHandle, is_protected: impl Fn(&TaintedNode) -> bool, drain: Drain) {
    let nodes = Api::all_with(watches, &ApiResource::erase::<Node>(&()));
    let leadership = async |wanted: bool| {
        while leader.term().is_some() != wanted {
            sleep(PASS_INTERVAL).await;
        }
    };
    let terms = async {
        loop {
            leadership(true).await;
            let (sender, tainted) = watch::channel(Vec::new());
            let publish = |all: &BTreeMap<String, Option<TaintedNode>>| {
                sender.send_replace(all.values().flatten().cloned().collect());
            };
            tokio::select! {
                () = index::follow(nodes.clone(), Config::default(), tainted_node, publish) => {}
                () = remove_taints(&nodes, &tainted, &is_protected) => {}
                () = leadership(false) => {}
            }
        }
    };
    tokio::select! {
        () = terms => {}
        () = drain.reached(Phase::Draining) => {}
    }
}

async fn remove_taints(
    nodes: &Api<Raw>,
    tainted: &watch::Receiver<Vec<TaintedNode>>,
    is_protected: impl Fn(&TaintedNode) -> bool,
) {
    loop {
        let due = Vec::from_iter(tainted.borrow().iter().filter(|node| is_protected(node)).cloned());
        let mut pause = PASS_INTERVAL;
        for TaintedNode { name, removal, .. } in due {
            match nodes.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(removal)).await {
                Ok(_) => info!(node = name, "removed the taint {TAINT}"),
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                Err(error) => {
                    pause = RETRY_AFTER;
                    meshgate_runtime::warn_throttled!(
                        "cannot remove the taint {TAINT} from node {name}; ambient.startupTaint grants the permission: {}",
                        explain(&error)
                    );
                }
            }
        }
        sleep(pause).await;
    }
}

fn tainted_node(node: &Raw) -> Option<TaintedNode> {
    let (metadata, all) = (&node.value["metadata"], node.value["spec"]["taints"].as_array()?);
    let others = Vec::from_iter(all.iter().filter(|taint| taint["key"] != TAINT));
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

    fn node(keys: &[&str], runtime: &str) -> Option<TaintedNode> {
        let node = json!({
            "metadata": {"name": "n1", "resourceVersion": "7"},
            "spec": {"taints": Value::from_iter(keys.iter().map(|key| json!({"key": key})))},
            "status": {"nodeInfo": {"containerRuntimeVersion": runtime}},
        });
        tainted_node(&serde_json::from_value(node).unwrap())
    }

    #[test]
    fn only_the_startup_taint_is_removed_and_only_from_an_unchanged_node() {
        assert_eq!(node(&["gpu"], ""), None);
        let removal = json!({"metadata": {"resourceVersion": "7"}, "spec": {"taints": [{"key": "gpu"}]}});
        assert_eq!(node(&[TAINT, "gpu"], "").unwrap().removal, removal);
    }

    #[test]
    fn only_a_new_containerd_is_trusted_to_read_drop_ins() {
        let runtimes = ["containerd://2.2.0-k3s1", "containerd://2.10.1", "containerd://1.7.27", "cri-o://2.9.0", ""];
        assert_eq!(runtimes.map(|it| node(&[TAINT], it).unwrap().reads_drop_ins), [true, true, false, false, false]);
    }
}
