//! `ListPods`: the labeled pods of the whole cluster.
//!
//! The table says which pods should be captured. Only a pod's own node knows whether it is, so each call asks those
//! nodes over the replication service.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::{Key, MeshMode, Workload};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::ambient_server::Ambient;
use meshgate_replica::replicate::{ForwardError, ForwardHandler};
use prost::Message;
use tonic::{Request, Response, Status};

use super::fan_out::FanOut;
use super::leader::NeverLeads;
use super::{AdminContext, DataPlaneInfo};

/// The forwarded call by which a peer reports on its own node. It has no body, and returns a `ListPodsResponse`.
const NODE_PODS: &str = "node_pods";

/// The values of `MeshPod.capture`.
pub(crate) const CAPTURED: &str = "captured";
pub(crate) const FAILED: &str = "failed";
const REFUSED: &str = "refused";
const UNKNOWN: &str = "unknown";

/// What a node says about its enrolled pods, or why that is unknown.
type NodeReport = Result<pb::ListPodsResponse, String>;

/// Responds to [`NODE_PODS`], and passes other forwarded calls on.
pub(crate) struct PodReporter {
    pub data_plane: Arc<dyn DataPlaneInfo>,
    pub others: Arc<dyn ForwardHandler>,
}

impl ForwardHandler for PodReporter {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        if method != NODE_PODS {
            return self.others.forward(peer, method, body);
        }
        Box::pin(std::future::ready(Ok(Bytes::from(self.data_plane.enrolled_pods().encode_to_vec()))))
    }
}

/// The admin API's `Ambient` service.
pub(super) struct AmbientService(FanOut);

impl AmbientService {
    pub(super) fn new(context: Arc<AdminContext>) -> Self {
        let local =
            Arc::new(PodReporter { data_plane: Arc::clone(&context.surroundings), others: Arc::new(NeverLeads) });
        AmbientService(FanOut { context, local, peers_up: None, extra_time: Duration::ZERO })
    }
}

#[tonic::async_trait]
impl Ambient for AmbientService {
    async fn list_pods(&self, request: Request<pb::ListPodsRequest>) -> Result<Response<pb::ListPodsResponse>, Status> {
        let applied = self.0.context.configured()?;
        let namespace = request.into_inner().namespace;
        let population = applied.table.population();
        let wanted = population.iter().filter(|(key, _)| namespace.is_empty() || *key.namespace == *namespace);
        let (refused, enrolled): (Vec<_>, Vec<_>) =
            wanted.filter_map(|(key, workload)| labeled(key, workload)).partition(|pod| pod.capture == REFUSED);
        let mut by_node: BTreeMap<String, Vec<pb::MeshPod>> = BTreeMap::new();
        for pod in enrolled {
            by_node.entry(pod.node.clone()).or_default().push(pod);
        }

        let nodes = by_node.keys().map(|node| NodeName::from(node.as_str())).collect();
        let mut reports = self.0.ask_each(nodes, NODE_PODS, Bytes::new());
        let mut response = pb::ListPodsResponse { pods: refused, nodes: Vec::new() };
        while let Some((node, report)) = reports.next().await {
            let mut pods = by_node.remove(&*node.0).unwrap_or_default();
            let report = report.map_err(|error| format!("the peer on its node {error}"));
            response.nodes.push(merge(node.to_string(), &mut pods, report));
            response.pods.extend(pods);
        }
        response.pods.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        response.nodes.sort_by(|a, b| a.node.cmp(&b.node));
        Ok(Response::new(response))
    }
}

/// What the table says about a pod, or `None` if it is not labeled.
fn labeled(key: &Key, workload: &Workload) -> Option<pb::MeshPod> {
    let (capture, problem) = match &workload.mesh.refused {
        Some(why) => (REFUSED, why.to_string()),
        None if workload.mesh.mode == MeshMode::Off => return None,
        None => (UNKNOWN, String::new()),
    };
    Some(pb::MeshPod {
        namespace: key.namespace.to_string(),
        name: key.name.to_string(),
        service_account: workload.service_account.clone(),
        node: workload.node.clone(),
        mode: workload.mesh.mode.name().to_owned(),
        capture: capture.to_owned(),
        problem,
        ..pb::MeshPod::default()
    })
}

/// Completes the enrolled `pods` of a node from its report. Whatever it says about other pods is ignored.
fn merge(node: String, pods: &mut [pb::MeshPod], report: NodeReport) -> pb::MeshNode {
    let report = match report {
        Ok(report) => report,
        Err(problem) => {
            pods.iter_mut().for_each(|pod| pod.problem.clone_from(&problem));
            return pb::MeshNode { node, problem, fallbacks: 0 };
        }
    };
    // A peer without the ambient mesh reports no node.
    let own = report.nodes.first();
    let reported: HashMap<_, _> = report.pods.iter().map(|pod| ((&*pod.namespace, &*pod.name), pod)).collect();
    for pod in pods {
        let said = reported.get(&(&*pod.namespace, &*pod.name)).copied().cloned();
        (pod.protected, pod.plain) = said.as_ref().map_or((0, 0), |said| (said.protected, said.plain));
        let (capture, problem) = match said {
            None if own.is_none() => (FAILED, "the peer on its node runs without the `ambient` setting".to_owned()),
            None => (UNKNOWN, "its node has not enrolled it yet".to_owned()),
            Some(said) if said.capture != CAPTURED => (FAILED, said.problem),
            Some(said) if said.mode != pod.mode => (UNKNOWN, format!("its node still has it as {}", said.mode)),
            Some(said) => (CAPTURED, said.problem),
        };
        (pod.capture, pod.problem) = (capture.to_owned(), problem);
    }
    pb::MeshNode { node, problem: String::new(), fallbacks: own.map_or(0, |own| own.fallbacks) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, mode: &str, capture: &str) -> pb::MeshPod {
        let (name, mode, capture) = (name.to_owned(), mode.to_owned(), capture.to_owned());
        pb::MeshPod { namespace: "shop".to_owned(), name, mode, capture, ..pb::MeshPod::default() }
    }

    #[test]
    fn a_pod_is_captured_only_if_its_node_says_so_for_its_mode() {
        let mut pods = ["good", "broken", "stale", "new"].map(|name| pod(name, "strict", UNKNOWN));
        let said = vec![
            pb::MeshPod { protected: 3, plain: 1, problem: "old kernel".to_owned(), ..pod("good", "strict", CAPTURED) },
            pb::MeshPod { problem: "no nftables".to_owned(), ..pod("broken", "strict", FAILED) },
            pod("stale", "permissive", CAPTURED),
            pod("elsewhere", "strict", CAPTURED),
        ];
        let nodes = vec![pb::MeshNode { fallbacks: 7, ..pb::MeshNode::default() }];
        let node = merge("a".to_owned(), &mut pods, Ok(pb::ListPodsResponse { pods: said, nodes }));
        assert_eq!(pods.each_ref().map(|pod| pod.capture.as_str()), [CAPTURED, FAILED, UNKNOWN, UNKNOWN]);
        assert_eq!((pods[0].protected, pods[0].plain, pods[1].problem.as_str()), (3, 1, "no nftables"));
        assert_eq!(pods[0].problem, "old kernel");
        assert_eq!((node.node.as_str(), node.fallbacks), ("a", 7));
    }

    #[test]
    fn a_silent_node_leaves_its_pods_unknown() {
        let mut pods = [pod("web", "strict", UNKNOWN)];
        let node = merge("a".to_owned(), &mut pods, Err("silent".to_owned()));
        assert_eq!([&*pods[0].capture, &*pods[0].problem, &*node.problem], [UNKNOWN, "silent", "silent"]);
    }

    #[test]
    fn a_peer_without_the_setting_captures_nothing() {
        let mut pods = [pod("web", "strict", UNKNOWN)];
        merge("a".to_owned(), &mut pods, Ok(pb::ListPodsResponse::default()));
        assert_eq!(pods[0].capture, FAILED);
    }
}
