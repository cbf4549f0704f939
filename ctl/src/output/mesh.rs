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
    /// The value of `-n`.
    #[serde(skip)]
    pub namespace: Option<String>,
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

    /// Adds the callers of permissive pods. `None` is the response of an older peer.
    pub fn with_callers(mut self, response: Option<proto::ListCallersResponse>) -> Self {
        let problem = if response.is_some() { "its mode is changing" } else { "the peer runs an older version" };
        let reported = response.unwrap_or_default().pods.into_iter();
        let mut reported: HashMap<_, _> =
            reported.map(|pod| ((pod.namespace.clone(), pod.name.clone()), pod)).collect();
        for pod in self.pods.iter_mut().filter(|pod| pod.mode == "permissive") {
            pod.plaintext = Some(match reported.remove(&(pod.namespace.clone(), pod.name.clone())) {
                Some(found) => Plaintext {
                    callers: found.callers.into_iter().map(Into::into).collect(),
                    problem: some(found.problem),
                },
                None => Plaintext { callers: Vec::new(), problem: Some(problem.to_owned()) },
            });
        }
        self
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
    /// Who calls it in plain text. `null` unless it is permissive.
    pub plaintext: Option<Plaintext>,
}

/// The plain-text callers of a permissive pod.
#[derive(Debug, PartialEq, Serialize)]
pub struct Plaintext {
    /// One for each address, protocol and port.
    pub callers: Vec<PlaintextCaller>,
    /// Why there may be others.
    pub problem: Option<String>,
}

impl Plaintext {
    /// Whether a strict pod is known to accept all callers.
    pub fn is_ready_for_strict(&self) -> bool {
        self.problem.is_none() && !self.callers.iter().any(PlaintextCaller::is_refused)
    }
}

/// An address that has called one port in plain text.
#[derive(Debug, PartialEq, Serialize)]
pub struct PlaintextCaller {
    /// The address as the pod sees it.
    pub address: String,
    /// `pod/namespace/name` or `node/name`.
    pub name: Option<String>,
    /// `TCP` or `UDP`.
    pub protocol: String,
    /// The pod's port.
    pub port: u32,
    /// The time since it last connected or sent a datagram; 0 while it has a connection.
    pub age_seconds: u64,
    /// Its open TCP connections.
    pub open_connections: u32,
    /// `refused`, `exempt`, `gateway` or `probe`.
    pub if_strict: String,
}

impl PlaintextCaller {
    /// Whether a strict pod would refuse it.
    pub fn is_refused(&self) -> bool {
        self.if_strict == "refused"
    }
}

impl From<proto::PlaintextCaller> for PlaintextCaller {
    fn from(caller: proto::PlaintextCaller) -> Self {
        let proto::PlaintextCaller { address, name, protocol, port, age_seconds, open_connections, if_strict, .. } =
            caller;
        Self { address, name: some(name), protocol, port, age_seconds, open_connections, if_strict }
    }
}

impl MeshPod {
    /// Whether it is captured, and known to have no caller that a strict pod refuses.
    pub fn is_ready_for_strict(&self) -> bool {
        self.is_captured() && self.plaintext.as_ref().is_none_or(Plaintext::is_ready_for_strict)
    }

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
                plaintext: None,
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
            namespace: None,
            pods: response.pods.into_iter().map(pod).collect(),
            nodes: response.nodes.into_iter().map(node).collect(),
        }
    }
}
