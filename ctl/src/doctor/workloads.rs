//! Checks that meshgate's DaemonSets and Deployment are ready, and that each gateway pod is a member of the mesh.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::cluster::{self, Cluster, PART_OF, items, name, reference, text};
use super::peer::{self, Peer};
use super::report::{self, Check, Status};
use crate::human;
use crate::kubectl::Error;

pub(super) const GATEWAY: &str = "meshgate-gateway";
pub(super) const RECONCILER: &str = "meshgate-reconciler";
pub(super) const HELPER: &str = "meshgate-helper";
/// Tells the parts apart. Unlike their names, no overlay changes it.
const PART: &str = "/metadata/labels/app.kubernetes.io~1name";
/// A container that crashed within this time is reported.
const RECENT_CRASH: SignedDuration = SignedDuration::from_hours(1);
const RESOURCES: &str = "daemonsets.apps,deployments.apps";

/// The DaemonSets and Deployments of the installation.
pub(super) type Workloads = Result<Vec<Value>, Error>;

pub(super) async fn read(cluster: &Cluster) -> Workloads {
    cluster.get(RESOURCES, &[PART_OF]).await
}

/// The workloads or pods of one part, such as [`GATEWAY`].
pub(super) fn of_part<'a>(all: &'a [Value], part: &'a str) -> impl Iterator<Item = &'a Value> {
    all.iter().filter(move |object| text(object, PART) == part)
}

pub(super) async fn check(cluster: &Cluster, workloads: &Workloads, peer: Option<&Peer>) -> [Check; 2] {
    let check = Check::new(report::WORKLOADS);
    let readiness = match workloads {
        Ok(all) if all.is_empty() => not_installed(check, cluster).await,
        Ok(all) => readiness(check, cluster, all),
        Err(error) => check.unreadable(error),
    };
    [readiness, nodes(cluster, peer)]
}

async fn not_installed(check: Check, cluster: &Cluster) -> Check {
    let elsewhere = cluster.get(RESOURCES, &[PART_OF, "--all-namespaces"]).await.unwrap_or_default();
    let advice = match elsewhere.first().map(|workload| text(workload, "/metadata/namespace")) {
        Some(namespace) => format!("meshgate runs in another namespace. Add `--system-namespace {namespace}`."),
        None => "Install it with Helm or kustomize, or choose another cluster with --context.".to_owned(),
    };
    let details = vec![format!("namespace {} has none of its DaemonSets or Deployments", cluster.namespace)];
    check.problem(Status::Failed, "meshgate is not installed", details, advice)
}

fn readiness(check: Check, cluster: &Cluster, all: &[Value]) -> Check {
    let absent = [GATEWAY, RECONCILER].into_iter().filter(|part| of_part(all, part).next().is_none());
    let absent = absent.map(|part| format!("{part} does not exist")).collect();
    let (mut counts, mut unready, mut rolling) = (Vec::new(), Vec::new(), Vec::new());
    for workload in all {
        let pointers = match text(workload, "/kind") {
            "DaemonSet" => ["/status/desiredNumberScheduled", "/status/numberReady", "/status/updatedNumberScheduled"],
            _ => ["/spec/replicas", "/status/readyReplicas", "/status/updatedReplicas"],
        };
        let [wanted, ready, updated] = pointers.map(|at| workload.pointer(at).and_then(Value::as_u64).unwrap_or(0));
        counts.push(format!("{} {ready}/{wanted}", name(workload)));
        if ready < wanted || wanted == 0 {
            unready.push(format!("{} has {ready} of {wanted} pods ready", name(workload)));
            unready.extend(of_part(&cluster.pods, text(workload, PART)).filter_map(why_unready));
        } else if updated < wanted {
            rolling.push(format!("{} has {updated} of {wanted} pods updated", name(workload)));
            rolling.extend(of_part(&cluster.pods, text(workload, PART)).filter_map(why_unready));
        }
    }
    let kubectl = format!("kubectl -n {}", cluster.namespace);
    let inspect = format!("Read `{kubectl} describe pod POD` and `{kubectl} logs POD`, which say what it waits for.");
    let crashed = cluster.pods.iter().flat_map(recent_crashes).collect();
    let previous = format!("Read `{kubectl} logs --previous POD`. After OOMKilled, raise the memory limit.");
    check
        .passes(format!("all pods are ready: {}", counts.join(", ")))
        .problem(Status::Failed, "a workload is missing", absent, "Apply the manifests again, or run `helm upgrade`.")
        .problem(Status::Failed, "pods are not ready", unready, &inspect)
        .problem(Status::Warning, "a rollout is under way", rolling, format!("Wait. If a pod is stuck: {inspect}"))
        .problem(Status::Warning, "containers crashed in the last hour", crashed, previous)
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(pod, "/status/initContainerStatuses").iter().chain(items(pod, "/status/containerStatuses"))
}

fn why_unready(pod: &Value) -> Option<String> {
    if cluster::is_true(pod, "Ready") {
        return None;
    }
    let waiting = containers(pod).map(|container| text(container, "/state/waiting/reason")).find(|it| !it.is_empty());
    Some(match (text(pod, "/spec/nodeName"), waiting) {
        ("", _) => format!("{} is not scheduled: {}", reference("Pod", pod), cluster::explanation(pod, "PodScheduled")),
        (node, reason) => format!("{} on {node}: {}", reference("Pod", pod), reason.unwrap_or("not ready")),
    })
}

fn recent_crashes(pod: &Value) -> impl Iterator<Item = String> {
    containers(pod).filter_map(move |container| {
        let last = container.pointer("/lastState/terminated").filter(|last| last["exitCode"] != 0)?;
        let ended: Timestamp = text(last, "/finishedAt").parse().ok()?;
        let line = format!("{}: {} with exit code {}", reference("Pod", pod), text(last, "/reason"), last["exitCode"]);
        (Timestamp::now().duration_since(ended) < RECENT_CRASH).then_some(line)
    })
}

/// Compares the nodes that have a gateway pod with the members of the mesh.
fn nodes(cluster: &Cluster, peer: Option<&Peer>) -> Check {
    let check = Check::new(report::NODES);
    let Some(peer) = peer else { return check.skipped("it needs a peer") };
    let placed = of_part(&cluster.pods, GATEWAY).map(|pod| text(pod, "/spec/nodeName"));
    let expected: BTreeSet<&str> = placed.filter(|node| !node.is_empty() && peer.expects(node)).collect();
    if expected.is_empty() {
        return check.skipped("no node has a gateway pod");
    }
    let serving = peer.members.iter().filter(|member| peer::is_gateway(member) && !peer::is_unreachable(member));
    let serving: BTreeSet<&str> = serving.map(|member| member.node.as_str()).collect();
    let absent: Vec<_> = expected.difference(&serving).map(|node| format!("{node} has a gateway pod")).collect();
    let others = match &cluster.nodes {
        Ok(nodes) => nodes
            .iter()
            .filter(|node| !expected.contains(node.as_str()))
            .map(|node| format!("{node} has no gateway pod, so traffic to its pods does not use the tunnel"))
            .collect(),
        Err(error) => vec![format!("nodes without a gateway pod are unknown: {error}")],
    };
    check
        .passes(format!("each node with a gateway pod has a peer in the mesh ({})", expected.len()))
        .problem(
            Status::Failed,
            format!("the mesh has no peer on {}", human::count(absent.len(), "node")),
            absent,
            "Read the log of the node's gateway pod. It must reach the reconcilers on TCP port 15445, and all peers \
             on ports 15443 (UDP and TCP) and 15444 (TCP).",
        )
        .notes(others)
}
