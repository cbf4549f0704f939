//! Turns a node's lasting failures to capture pods, and the limitations of its capture, into findings on the leader.
//!
//! They travel among the bind errors of the node's acknowledgement, under the pod's key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use meshgate_control::LeaderHandle;
use meshgate_control::status_store::{self, POD_LIMITED};
use meshgate_core::intent::Severity;
use meshgate_core::object::Finding;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_core::table::Table;
use meshgate_replica::replicate::{BindError, FollowerMap, Followers};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::timer;

use super::live_report::node_problem;

/// Code of the finding about a pod that its node fails to capture.
const POD_UNCAPTURED: &str = "MG0506";

/// Follows the pod's name in the key of a limitation. No pod has such a name, so a 0.2.0 leader, which would report a
/// failure, ignores the entry.
const LIMITED: &str = "/limited";

/// The most pods that one node reports.
const MAX_PODS: usize = 128;

/// The most characters of one reason.
const MAX_REASON: usize = 512;

/// Time between two updates of the findings.
const INTERVAL: Duration = Duration::from_secs(1);

/// The entries for this node's acknowledgement.
pub(super) fn entries(failures: &[(Key, String)], limitations: &[(Key, String)]) -> Vec<BindError> {
    let failed = failures.iter().map(|(pod, reason)| node_problem(pod.clone(), one_line(reason)));
    let limited = limitations.iter().map(|(pod, reason)| {
        node_problem(Key::new(pod.kind, &pod.namespace, &format!("{}{LIMITED}", pod.name)), one_line(reason))
    });
    failed.chain(limited).take(MAX_PODS).collect()
}

/// Keeps the findings up to date while this process is the leader, until it drains.
pub(super) async fn record(leader: LeaderHandle, followers: Followers, table: Arc<ArcSwap<Table>>, drain: Drain) {
    let mut ticks = timer::every(INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = drain.reached(Phase::Draining) => return,
        }
        if leader.term().is_some() {
            let pods = table.load().population();
            let followers = followers.snapshot();
            let reporting = followers.iter().filter(|(_, follower)| !follower.ack.bind_errors.is_empty());
            let enrolled = reporting.flat_map(|(node, _)| pods.on(&node.0));
            let enrolled = enrolled.filter(|(_, pod)| pod.mesh.mode.is_enrolled());
            let found = findings(&followers, enrolled.map(|(key, pod)| (key, pod.node.as_str())));
            leader.book().set_capture_findings(found);
        }
    }
}

/// The findings about the `enrolled` pods, each given with its node. Only that node's report counts.
fn findings<'p>(followers: &FollowerMap, enrolled: impl Iterator<Item = (&'p Key, &'p str)>) -> Vec<Finding> {
    let mut reasons: BTreeMap<Key, BTreeMap<&str, &BindError>> = BTreeMap::new();
    for (node, follower) in followers.iter().filter(|(_, follower)| follower.connected) {
        for error in follower.ack.bind_errors.iter().filter(|error| error.gateway.kind == Kind::Workload) {
            let pod = Key { name: error.gateway.name.trim_end_matches(LIMITED).into(), ..error.gateway.clone() };
            // A failure comes first, and hides a limitation.
            reasons.entry(pod).or_default().entry(&*node.0).or_insert(error);
        }
    }
    if reasons.is_empty() {
        return Vec::new();
    }
    enrolled.filter_map(|(pod, node)| Some(finding(pod, node, reasons.get(pod)?.get(node)?))).collect()
}

fn finding(pod: &Key, node: &str, entry: &BindError) -> Finding {
    let is_captured = entry.gateway.name.ends_with(LIMITED);
    let state = if is_captured { "is captured with a limitation" } else { "is not captured" };
    let code = if is_captured { POD_LIMITED } else { POD_UNCAPTURED };
    let message = format!("{state} on node {node}: {}", one_line(&entry.message));
    let mut finding = Finding::new(code, Severity::Warning, message);
    finding.object = status_store::object_of(pod);
    finding
}

/// Shortens a reason, and replaces its control characters.
fn one_line(reason: &str) -> String {
    reason.chars().take(MAX_REASON).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use meshgate_core::object::{ObjectKind, ObjectRef};
    use meshgate_identity::{InstanceId, NodeName};
    use meshgate_replica::replicate::{Ack, Follower};

    use super::*;

    fn pod(name: &str) -> Key {
        Key::new(Kind::Workload, "shop", name)
    }

    fn follower(node: &str, connected: bool, failures: &[(&str, &str)]) -> (NodeName, Follower) {
        let bind_errors = failures.iter().map(|&(name, why)| node_problem(pod(name), why.to_owned())).collect();
        (node.into(), Follower::of(InstanceId(1), connected, Ack { bind_errors, ..Ack::default() }))
    }

    #[test]
    fn only_the_connected_node_of_an_enrolled_pod_reports_about_it() {
        let followers = FollowerMap::from([
            follower("a", true, &[("cart", "port\ntaken"), ("till", "not its pod"), ("gone", "not enrolled")]),
            follower("b", true, &[("cart", "not its pod")]),
            follower("c", false, &[("stock", "outdated")]),
        ]);
        let enrolled = [(pod("cart"), "a"), (pod("till"), "b"), (pod("stock"), "c")];
        let found = findings(&followers, enrolled.iter().map(|(key, node)| (key, *node)));
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].object, Some(ObjectRef::new(ObjectKind::Pod, "shop", "cart")));
        assert_eq!(found[0].message, "is not captured on node a: port taken");
    }

    #[test]
    fn a_limitation_is_not_reported_as_a_failure() {
        let pods = [pod("cart"), pod("till")];
        let limitations = pods.clone().map(|pod| (pod, "old kernel".to_owned()));
        let bind_errors = entries(&[(pod("till"), "port taken".to_owned())], &limitations);
        assert!(bind_errors.iter().all(|entry| entry.gateway != pod("cart")), "0.2.0 would report a failure");
        let follower = Follower::of(InstanceId(1), true, Ack { bind_errors, ..Ack::default() });
        let found = findings(&FollowerMap::from([("a".into(), follower)]), pods.iter().map(|pod| (pod, "a")));
        assert_eq!(Vec::from_iter(found.iter().map(|finding| finding.code)), [POD_LIMITED, POD_UNCAPTURED]);
        assert_eq!(found[0].message, "is captured with a limitation on node a: old kernel");
    }

    #[test]
    fn a_report_is_bounded() {
        let sent = entries(&vec![(pod("cart"), "x".repeat(MAX_REASON + 1)); MAX_PODS + 1], &[]);
        assert_eq!((sent.len(), sent[0].message.len()), (MAX_PODS, MAX_REASON));
    }
}
