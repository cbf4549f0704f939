//! Decides whether kubectl's cluster is the one that the mesh runs on, and reads from it within bounds.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::peer::Peer;
use super::report::{self, Check, Status};
use crate::flags::Global;
use crate::kinds;
use crate::kubectl::{Error, Kubectl, Limits};

/// The bounds of one kubectl command.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(45), max_bytes: 128 << 20 };
/// Selects the objects of an installation, whether it came from the chart or the kustomization.
pub const PART_OF: &str = "--selector=app.kubernetes.io/part-of=meshgate";
/// Selects the Services that meshgate creates for Gateways.
pub const MANAGED: &str = "--selector=app.kubernetes.io/managed-by=meshgate";

/// Whether there is a cluster to check.
pub enum Access {
    /// There is one.
    Open(Cluster),
    /// There is none, for this reason.
    NotApplicable(&'static str),
    /// kubectl failed. That is only a warning if the mesh was found without it.
    Broken(Status, String),
}

impl Access {
    pub(super) async fn find(global: &Global, peer: Option<&Peer>) -> Self {
        if global.servers.iter().any(|server| !server.trim().is_empty()) {
            return Access::NotApplicable("--server names a peer, which may not belong to kubectl's cluster");
        }
        let is_chosen = global.context.is_some() || global.kubeconfig.is_some();
        // Without those flags, the peer may be one on this machine that has nothing to do with kubectl's context.
        let address = peer.filter(|_| !is_chosen).and_then(own_address);
        if address.is_some_and(|address| address.is_loopback()) {
            return Access::NotApplicable("the mesh runs in directory mode");
        }
        let kubectl = Kubectl::new(global);
        let runs_at = |pod: &Value, address| text(pod, "/status/podIP").parse::<IpAddr>() == Ok(address);
        match kubectl.get("pods", &[PART_OF], LIMITS).await {
            Ok(pods) if address.is_some_and(|address| !pods.iter().any(|pod| runs_at(pod, address))) => {
                Access::NotApplicable(
                    "the peer that responded is no pod of kubectl's cluster; choose one with --context",
                )
            }
            Ok(pods) => {
                let nodes = node_names(&kubectl).await;
                Access::Open(Cluster { kubectl, namespace: global.system_namespace.clone(), pods, nodes })
            }
            Err(Error::NoKubectl) => Access::NotApplicable("kubectl is not installed"),
            Err(error) if address.is_some() => Access::Broken(Status::Warning, error.to_string()),
            Err(error) => Access::Broken(Status::Failed, error.to_string()),
        }
    }

    /// The cluster, if it can be read.
    pub fn cluster(&self) -> Option<&Cluster> {
        match self {
            Access::Open(cluster) => Some(cluster),
            Access::NotApplicable(_) | Access::Broken(..) => None,
        }
    }

    pub(super) fn check(&self) -> Check {
        let check = Check::new(report::API_SERVER);
        match self {
            Access::Open(_) => check.passes("the API server responds"),
            Access::NotApplicable(reason) => check.skipped(reason),
            Access::Broken(status, error) => check.problem(
                *status,
                "kubectl cannot list meshgate's pods",
                vec![error.clone()],
                "Check --context, --kubeconfig and your own permissions. If the API server is down, peers keep \
                 serving their configuration; check them from a node with --server 127.0.0.1:15000.",
            ),
        }
    }
}

async fn node_names(kubectl: &Kubectl) -> Result<BTreeSet<String>, Error> {
    let output = kubectl.run(&["get", "nodes", "--output=name"], None, LIMITS).await?;
    Ok(String::from_utf8_lossy(&output)
        .lines()
        .filter_map(|line| line.strip_prefix("node/"))
        .map(str::to_owned)
        .collect())
}

fn own_address(peer: &Peer) -> Option<IpAddr> {
    let address = &peer.members.iter().find(|member| member.self_)?.address;
    address.parse::<SocketAddr>().map(|socket| socket.ip()).or_else(|_| address.parse()).ok()
}

/// A cluster that kubectl can read.
pub struct Cluster {
    kubectl: Kubectl,
    /// The namespace that meshgate runs in.
    pub namespace: String,
    /// meshgate's pods.
    pub pods: Vec<Value>,
    /// The names of its Nodes.
    pub(super) nodes: Result<BTreeSet<String>, Error>,
}

impl Cluster {
    /// Runs `kubectl get`, in meshgate's namespace unless the arguments choose another.
    pub async fn get(&self, resource: &str, arguments: &[&str]) -> Result<Vec<Value>, Error> {
        self.kubectl.get(resource, arguments, LIMITS).await
    }

    /// The objects of a kind in all namespaces; none if its CRD is not installed.
    pub async fn list(&self, kind: ObjectKind) -> Result<Vec<Value>, Error> {
        match self.get(&resource(kind), &["--all-namespaces"]).await {
            Err(Error::UnknownKind) => Ok(Vec::new()),
            result => result,
        }
    }

    /// Runs kubectl and returns its output.
    pub async fn run(&self, arguments: &[&str], input: Option<&[u8]>) -> Result<Vec<u8>, Error> {
        self.kubectl.run(arguments, input, LIMITS).await
    }
}

/// `httproutes.gateway.networking.k8s.io`, which is also the name of the CRD.
pub fn resource(kind: ObjectKind) -> String {
    [kind.plural(), kind.group()].join(".").trim_end_matches('.').to_owned()
}

/// The string at a JSON pointer; empty if there is none.
pub fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The list at a JSON pointer; empty if there is none.
pub fn items<'a>(object: &'a Value, pointer: &str) -> &'a [Value] {
    object.pointer(pointer).and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

/// An object's name.
pub fn name(object: &Value) -> &str {
    text(object, "/metadata/name")
}

/// `kind/namespace/name`
pub(super) fn reference(kind: &str, object: &Value) -> String {
    kinds::reference(kind, text(object, "/metadata/namespace"), name(object))
}

/// Whether the object has this condition with the status `True`.
pub fn is_true(object: &Value, kind: &str) -> bool {
    condition(object, kind).is_some_and(|condition| condition["status"] == "True")
}

/// The reason and message of a condition, for a detail line.
pub(super) fn explanation(object: &Value, kind: &str) -> String {
    match condition(object, kind).map(|condition| (text(condition, "/reason"), text(condition, "/message"))) {
        None => format!("it has no {kind} condition"),
        Some((reason, "")) => reason.to_owned(),
        Some((reason, message)) => format!("{reason}: {message}"),
    }
}

pub(super) fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    items(object, "/status/conditions").iter().find(|condition| condition["type"] == kind)
}
