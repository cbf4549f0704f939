//! The output document of `mesh`.

use std::collections::HashMap;

use meshgate_proto::admin as proto;
use serde::Serialize;

use super::{PluginState, some};
use crate::missing::Missing;

/// Output of `mesh`: the pods that are labeled for the ambient mesh.
#[derive(Debug, PartialEq, Serialize)]
pub struct MeshPods {
    /// The pods, by namespace and name.
    pub pods: Vec<MeshPod>,
    /// The nodes of the enrolled pods.
    pub nodes: Vec<MeshNode>,
    /// Those of them that did not report.
    pub missing: Vec<Missing>,
    /// The nodes on which the CNI plugin does not protect new pods.
    pub unprotected_nodes: Vec<UnprotectedNode>,
}

/// A node on which new pods start unprotected.
#[derive(Debug, PartialEq, Serialize)]
pub struct UnprotectedNode {
    /// Its name.
    pub node: String,
    /// The state of the CNI plugin: `missing`, `disabled`, or `chained` if that happens only after a reboot.
    pub plugin: PluginState,
    /// The cause of that state.
    pub cause: String,
}

impl MeshPods {
    /// Adds the nodes that do not protect new pods.
    pub fn with_nodes(self, response: proto::ListNodesResponse) -> Self {
        let unprotected = response.nodes.into_iter().filter_map(|node| {
            let plugin =
                PluginState::of(&node).filter(|it| !matches!(it, PluginState::Durable | PluginState::Unknown))?;
            Some(UnprotectedNode { node: node.node, plugin, cause: node.plugin_detail })
        });
        MeshPods { unprotected_nodes: unprotected.collect(), ..self }
    }
}

/// A labeled pod.
#[derive(Debug, PartialEq, Serialize)]
pub struct MeshPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its service account. The pods of one service account are a workload.
    pub service_account: String,
    /// Its node.
    pub node: String,
    /// `permissive` or `strict`; `off` if its enrollment was refused.
    pub mode: String,
    /// `captured`, `failed`, `refused` or `unknown`.
    pub capture: String,
    /// Why it is not `captured`, or else a limitation of its capture.
    pub problem: Option<String>,
    /// Its outgoing connections, flows and requests that were encrypted or stayed on its node.
    pub protected: u64,
    /// Those that its peer sent on unencrypted.
    pub plain: u64,
    /// The protected share over all pods of its workload, rounded down. `null` if they sent nothing, or if this pod is
    /// not `captured`.
    pub encrypted_percent: Option<u8>,
}

impl MeshPod {
    /// Whether its own node confirms that capture is in place.
    pub fn is_captured(&self) -> bool {
        self.capture == "captured"
    }
}

/// A node that was asked about its pods.
#[derive(Debug, PartialEq, Serialize)]
pub struct MeshNode {
    /// Its name.
    pub node: String,
    /// Why it did not report.
    pub problem: Option<String>,
    /// Connections of its permissive pods that were not captured, because no peer was serving.
    pub fallbacks: u64,
}

impl From<proto::ListPodsResponse> for MeshPods {
    fn from(response: proto::ListPodsResponse) -> Self {
        let workload = |pod: &proto::MeshPod| (pod.namespace.clone(), pod.service_account.clone());
        let mut totals: HashMap<(String, String), (u128, u128)> = HashMap::new();
        for pod in &response.pods {
            let (protected, all) = totals.entry(workload(pod)).or_default();
            *protected += u128::from(pod.protected);
            *all += u128::from(pod.protected) + u128::from(pod.plain);
        }
        let pod = |pod: proto::MeshPod| {
            let percent = totals.get(&workload(&pod)).and_then(|&(protected, all)| (100 * protected).checked_div(all));
            let mut pod = MeshPod {
                namespace: pod.namespace,
                name: pod.name,
                service_account: pod.service_account,
                node: pod.node,
                mode: pod.mode,
                capture: pod.capture,
                problem: some(pod.problem),
                protected: pod.protected,
                plain: pod.plain,
                encrypted_percent: None,
            };
            if pod.is_captured() {
                pod.encrypted_percent = percent.and_then(|percent| u8::try_from(percent).ok());
            }
            pod
        };
        let node = |node: proto::MeshNode| MeshNode {
            node: node.node,
            problem: some(node.problem),
            fallbacks: node.fallbacks,
        };
        let missing = response.nodes.iter().filter(|node| !node.problem.is_empty()).map(|node| Missing {
            node: Some(node.node.clone()),
            problem: format!("did not report its pods: {}", node.problem),
        });
        Self {
            missing: missing.collect(),
            unprotected_nodes: Vec::new(),
            pods: response.pods.into_iter().map(pod).collect(),
            nodes: response.nodes.into_iter().map(node).collect(),
        }
    }
}
