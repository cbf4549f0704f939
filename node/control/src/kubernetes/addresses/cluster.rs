//! Watches what peers do not report about their nodes: the gateway pod on each, its external addresses, and
//! whether it is being removed.
//!
//! Some load balancers skip an endpoint that names no pod. These facts never make a node an endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::core::ApiResource;
use kube::runtime::watcher::Config;
use kube::{Api, Client, ResourceExt as _};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::AddressOptions;
use crate::kubernetes::index;
use crate::kubernetes::observed_node::ObservedNode;
use crate::kubernetes::raw::Raw;
use crate::kubernetes::view::ObjectsView;

/// The label selector of the gateway pods.
const GATEWAY_PODS: &str = "app.kubernetes.io/name=meshgate-gateway";

/// How long after its removal began a deleted Node counts as leaving. Its gateway pod is gone well before that.
const DELETED_NODE_MEMORY: Duration = Duration::from_hours(1);

/// Facts by node name. Each is `None` until it has been read.
#[derive(Debug, Default)]
pub(super) struct NodeFacts {
    /// The pod that endpoints on the node refer to.
    pub(super) pods: Option<BTreeMap<String, Arc<PodRef>>>,
    /// The nodes with a gateway pod that is ready, and is not being deleted.
    pub(super) running: Option<BTreeSet<String>>,
    /// The addresses of the type `ExternalIP`.
    pub(super) external: Option<BTreeMap<String, Vec<IpAddr>>>,
    /// The nodes that should get no new connections.
    pub(super) leaving: Option<BTreeMap<String, Leaving>>,
}

/// Why a node should get no new connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leaving {
    /// It has the label for that, which may be permanent.
    Excluded,
    /// It is being removed. This leader has known that `since` then.
    Removed { since: Instant },
}

/// The `targetRef` of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename = "Pod")]
pub(super) struct PodRef {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
}

/// A gateway pod. During an upgrade a node has several; the greatest, in the order of these fields, is chosen.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct GatewayPod {
    node: Option<String>,
    ready: bool,
    unfinished: bool,
    staying: bool,
    created: Option<Timestamp>,
    reference: Arc<PodRef>,
}

/// Keeps `facts` up to date while it is polled. Never returns.
pub(super) async fn follow(
    client: &Client,
    view: &ObjectsView,
    options: &AddressOptions,
    facts: &watch::Sender<NodeFacts>,
) {
    let pods = Api::namespaced_with(client.clone(), &options.namespace, &ApiResource::erase::<Pod>(&()));
    let pods = index::follow(pods, Config::default().labels(GATEWAY_PODS), gateway_pod, |pods| {
        let running = pods.values().filter(|pod| pod.ready && pod.staying).filter_map(|pod| pod.node.clone());
        facts.send_modify(|facts| {
            facts.pods = Some(choose(pods.values()));
            facts.running = Some(running.collect());
        });
    });
    let nodes = view.follow_nodes(|nodes| {
        let Some(nodes) = nodes else { return };
        facts.send_modify(|facts| facts.set_nodes(&nodes));
    });
    tokio::join!(pods, nodes);
}

impl NodeFacts {
    fn set_nodes(&mut self, nodes: &BTreeMap<String, ObservedNode>) {
        let external = nodes.iter().map(|(name, node)| (name.clone(), node.external.clone()));
        let known = self.external.replace(external.collect()).unwrap_or_default();
        let before = self.leaving.take().unwrap_or_default();
        let leaving = |name: &String| {
            let since = match before.get(name) {
                Some(Leaving::Removed { since }) => *since,
                _ => Instant::now(),
            };
            let removed = Leaving::Removed { since };
            match nodes.get(name) {
                Some(node) if node.is_removed => Some(removed),
                Some(node) => node.is_excluded.then_some(Leaving::Excluded),
                None => (known.contains_key(name) || since.elapsed() < DELETED_NODE_MEMORY).then_some(removed),
            }
        };
        let names = nodes.keys().chain(known.keys()).chain(before.keys());
        self.leaving = Some(names.filter_map(|name| Some((name.clone(), leaving(name)?))).collect());
    }
}

fn gateway_pod(pod: &Raw) -> GatewayPod {
    let metadata = &pod.value["metadata"];
    let status = &pod.value["status"];
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    GatewayPod {
        node: pod.value["spec"]["nodeName"].as_str().map(str::to_owned),
        ready: conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
        unfinished: !matches!(status["phase"].as_str(), Some("Succeeded" | "Failed")),
        staying: metadata["deletionTimestamp"].is_null(),
        created: metadata["creationTimestamp"].as_str().and_then(|time| time.parse().ok()),
        reference: Arc::new(PodRef {
            namespace: pod.namespace().unwrap_or_default(),
            name: pod.name_any(),
            uid: metadata["uid"].as_str().unwrap_or_default().to_owned(),
        }),
    }
}

/// The best pod of each node.
fn choose<'a>(pods: impl Iterator<Item = &'a GatewayPod>) -> BTreeMap<String, Arc<PodRef>> {
    let mut pods: Vec<&GatewayPod> = pods.collect();
    pods.sort();
    let mut best = BTreeMap::new();
    for pod in pods {
        best.extend(pod.node.clone().map(|node| (node, Arc::clone(&pod.reference))));
    }
    best
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A pod whose name lists its state, created in the given year.
    fn pod(name: &str, year: u32) -> GatewayPod {
        let time = format!("{year}-01-01T00:00:00Z");
        let pod = json!({
            "metadata": {"name": name, "creationTimestamp": time, "deletionTimestamp": name.contains("terminating").then_some(&time)},
            "spec": {"containers": [], "nodeName": "n"},
            "status": {
                "phase": if name.contains("failed") { "Failed" } else { "Running" },
                "conditions": [{"type": "Ready", "status": if name.contains("ready") { "True" } else { "False" }}],
            },
        });
        gateway_pod(&serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn a_deleted_node_is_leaving_until_it_is_created_again() {
        let node = || ObservedNode::new(&serde_json::from_value(json!({"metadata": {"name": "n"}})).unwrap(), None);
        let mut facts = NodeFacts::default();
        for (names, expected) in [("a b", ""), ("a", "b"), ("a c", "b"), ("a b c", "")] {
            facts.set_nodes(&names.split(' ').map(|name| (name.to_owned(), node())).collect());
            let leaving: String = facts.leaving.iter().flat_map(BTreeMap::keys).cloned().collect();
            assert_eq!(leaving, expected, "with the nodes {names}");
        }
    }

    #[test]
    fn the_newest_ready_pod_that_stays_is_chosen_or_else_the_best_there_is() {
        let ranked = [
            pod("ready-new", 2002),
            pod("ready-old", 2001),
            pod("ready-terminating", 2003),
            pod("starting", 2004),
            pod("terminating", 2005),
            pod("failed", 2006),
        ];
        for best in 0..ranked.len() {
            assert_eq!(choose(ranked[best..].iter())["n"], ranked[best].reference);
        }
        assert!(choose([GatewayPod { node: None, ..pod("ready", 2001) }].iter()).is_empty());
    }
}
