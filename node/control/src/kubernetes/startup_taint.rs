//! Removes the startup taint from each node once it protects the pods that start there.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use kube::core::ApiResource;
use kube::{Api, Client};
use meshgate_runtime::drain::{Drain, Phase};
use tokio::time::sleep;
use tracing::info;

pub use super::observed_node::TaintedNode;
use super::raw::Raw;
use super::reader::explain;
use super::view::ObjectsView;
use crate::LeaderHandle;

/// Time between two passes over the tainted nodes.
const PASS_INTERVAL: Duration = Duration::from_millis(500);

/// The pause after a failed removal.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// Runs until the process drains. Only the leader removes taints.
pub async fn run(
    client: Client,
    view: ObjectsView,
    leader: LeaderHandle,
    is_protected: impl Fn(&TaintedNode) -> bool,
    drain: Drain,
) {
    let api: Api<Raw> = Api::all_with(client, &ApiResource::erase::<Node>(&()));
    let passes = async {
        loop {
            let nodes = view.nodes().filter(|_| leader.term().is_some()).unwrap_or_default();
            let due = Vec::from_iter(nodes.values().filter_map(|node| node.tainted.clone()).filter(&is_protected));
            let mut has_failed = false;
            for node in due {
                has_failed |= !remove_taint(&api, node).await;
            }
            sleep(if has_failed { RETRY_AFTER } else { PASS_INTERVAL }).await;
        }
    };
    tokio::select! {
        () = passes => {}
        () = drain.reached(Phase::Draining) => {}
    }
}

/// Returns false after a failure. A node that has changed or is gone is none.
async fn remove_taint(api: &Api<Raw>, TaintedNode { name, removal, .. }: TaintedNode) -> bool {
    match api.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(removal)).await {
        Ok(_) => info!(node = name, "removed the startup taint"),
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
        Err(error) => {
            meshgate_runtime::warn_throttled!(
                "cannot remove the startup taint from node {name}; ambient.startupTaint grants the permission: {}",
                explain(&error)
            );
            return false;
        }
    }
    true
}
