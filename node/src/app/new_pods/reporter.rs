//! Reports this node's sandboxes to the leader, and lets each pod start once it is served.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use meshgate_core::snapshot::{MeshMode, Sandbox, SnapshotId};
use meshgate_identity::{Account, NodeName, Workloads};
use meshgate_replica::replicate::ForwardError;
use meshgate_replica::replicate::new_pods::{LaggingNodes, REPORT_SANDBOXES, decode};
use meshgate_runtime::handover::Handover;
use tokio::sync::watch;
use tracing::debug;

use super::client::{Client, JOIN_WAIT};

/// An unchanged report is repeated this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// After this long without the leader's response, the other gateways are told. A permissive pod's start waits twice as long.
const LEADER_WAIT: Duration = Duration::from_millis(500);
/// In a mesh of more than [`SMALL_MESH`] members, a failing leader gets this much more time for each further member.
/// Telling all gateways takes a handshake with each, and every node with a new pod would do it at once.
const LEADER_WAIT_EACH: Duration = Duration::from_millis(2);
const SMALL_MESH: usize = 32;
const FIRST_RETRY: Duration = Duration::from_millis(50);
const MAX_RETRY: Duration = Duration::from_secs(2);

/// The last attempt to report.
#[derive(Default)]
pub(super) struct Outcome {
    pub sandboxes: Vec<Sandbox>,
    pub was_delivered: bool,
}

/// Pods of which other gateways may not know.
#[derive(Clone, PartialEq)]
pub(super) struct Unconfirmed {
    /// The enrolled pods among `all` that no leader has confirmed for all gateways.
    pub new: Arc<[Sandbox]>,
    pub all: Vec<Sandbox>,
    /// The nodes that lack them according to the leader. `None` if that has not responded.
    pub lagging: Option<HashMap<NodeName, Lag>>,
}

/// What it means that a gateway lacks a new pod.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Lag {
    /// Its strict pods may send plain text to the pod's address, so the pod cannot start before the gateway knows.
    Blocking,
    /// Only its permissive pods may, so the pod starts after one attempt to tell the gateway.
    Harmless,
}

fn lags(response: &LaggingNodes) -> HashMap<NodeName, Lag> {
    let blocking = response.nodes.iter().map(|node| (node.as_str().into(), Lag::Blocking));
    response.harmless.iter().map(|node| (node.as_str().into(), Lag::Harmless)).chain(blocking).collect()
}

/// How much longer than in a small mesh the leader may fail before all gateways are told. A permissive pod starts without
/// waiting for that, so there is no grace if strict pods could send it plain text.
fn grace(client: &Client, new: &[Sandbox]) -> Duration {
    let table = client.proxy.table.load();
    let is_exposed = |address: &IpAddr| {
        !table.is_in_cluster_range(*address)
            || table.workload(*address).is_some_and(|(_, pod)| !pod.mesh.mode.is_enrolled())
    };
    if new.iter().any(|sandbox| sandbox.mode == MeshMode::Permissive && sandbox.addresses.iter().any(is_exposed)) {
        return Duration::ZERO;
    }
    let further = client.members.borrow().all().len().saturating_sub(SMALL_MESH);
    LEADER_WAIT_EACH.saturating_mul(u32::try_from(further).unwrap_or(u32::MAX))
}

/// Reports after each change and to each new leader, while this is the node's active process. If that fails or is
/// late, or a gateway lags, the sandboxes go to `unconfirmed`, whose reader tells the others and sets the outcome.
pub(super) async fn report(
    client: &Client,
    handover: &Handover,
    unconfirmed: watch::Sender<Option<Unconfirmed>>,
    outcome: &watch::Sender<Outcome>,
) {
    let set_unconfirmed = |now: Option<Unconfirmed>| {
        unconfirmed.send_if_modified(|before| std::mem::replace(before, now) != *before);
    };
    let mut current = client.proxy.pods.sandboxes();
    let mut new: Arc<[Sandbox]> = Arc::default();
    let mut retry = FIRST_RETRY;
    let mut unanswered_since = None;
    let mut active_since = None;
    loop {
        let active_since = become_active(handover, &mut active_since).await;
        let next_term = SnapshotId { epoch: client.proxy.table.load().head().epoch.saturating_add(1), rev: 0 };
        let sandboxes = current.borrow_and_update().clone();
        if let Some(all) = &sandboxes {
            new = all.iter().filter(|it| new.contains(it) || is_unpublished(client, it)).cloned().collect();
        }
        // While the helper is down, the last list stays.
        let announce = |lagging| {
            if let Some(all) = sandboxes.clone() {
                set_unconfirmed(Some(Unconfirmed { new: Arc::clone(&new), all, lagging }));
            }
        };
        let body = encode_report(client, sandboxes.as_deref(), &outcome.borrow(), active_since);
        let mut call = pin!(client.call_leader(REPORT_SANDBOXES, body));
        let grace_ends = *unanswered_since.get_or_insert_with(Instant::now) + grace(client, &new);
        let wait = LEADER_WAIT + grace_ends.saturating_duration_since(Instant::now()).max(client.pace_delay());
        let result = match tokio::time::timeout(wait, &mut call).await {
            Ok(result) => result,
            Err(_) => {
                announce(None);
                call.await
            }
        };
        unanswered_since.take_if(|_| matches!(result, Ok(_) | Err(ForwardError::UnknownMethod(_))));
        let pause = match result.and_then(decode) {
            Ok(LaggingNodes { is_busy: true, .. }) if !new.is_empty() => retry,
            Ok(lagging) if !(lagging.nodes.is_empty() && lagging.harmless.is_empty() || new.is_empty()) => {
                announce(Some(lags(&lagging)));
                // A gateway that cannot be told may catch up by itself.
                if Some(&outcome.borrow().sandboxes) == sandboxes.as_ref() { REPORT_INTERVAL } else { retry }
            }
            // A leader of 0.2.0 publishes a pod once the kubelet has.
            result @ (Ok(_) | Err(ForwardError::UnknownMethod(_))) => {
                new = Arc::default();
                set_unconfirmed(None);
                outcome
                    .send_replace(Outcome { sandboxes: sandboxes.unwrap_or_default(), was_delivered: result.is_ok() });
                REPORT_INTERVAL
            }
            Err(error) => {
                debug!("cannot report this node's sandboxes: {error}");
                if Instant::now() >= grace_ends {
                    announce(None);
                }
                retry
            }
        };
        retry = tokio::select! {
            Ok(()) = current.changed() => FIRST_RETRY,
            () = client.reach(next_term) => FIRST_RETRY,
            () = handover.becomes(false) => FIRST_RETRY,
            () = tokio::time::sleep(pause) => MAX_RETRY.min(retry * 2),
        };
    }
}

/// Waits until this is the node's active process, and returns since when it has been.
async fn become_active(handover: &Handover, since: &mut Option<Instant>) -> Instant {
    if !handover.is_active() {
        *since = None;
        handover.active().await;
    }
    *since.get_or_insert_with(Instant::now)
}

fn encode_report(client: &Client, sandboxes: Option<&[Sandbox]>, last: &Outcome, active_since: Instant) -> Bytes {
    // A gateway that did not know this process yet could not ask it.
    let known_since = active_since + JOIN_WAIT;
    let unasked_since = client.proxy.unknown_addresses.asked_at().map_or(known_since, |at| at.max(known_since));
    client.circumstances().into_report(sandboxes, &last.sandboxes, unasked_since.elapsed())
}

fn is_unpublished(client: &Client, sandbox: &Sandbox) -> bool {
    let table = client.proxy.table.load();
    let is_published = |address| table.workload(address).is_some_and(|(pod, _)| *pod == sandbox.pod);
    sandbox.mode.is_enrolled() && !sandbox.addresses.iter().copied().all(is_published)
}

/// Ends the waits of the CNI plugin and of held packets. A pod that could not be reported has nothing to wait for.
pub(super) async fn release(client: &Client, workloads: &Workloads, mut outcome: watch::Receiver<Outcome>) {
    let pods = &client.proxy.pods;
    let mut captured = pods.changes();
    let mut certificates = workloads.changed();
    let mut applied = client.applied.clone();
    loop {
        tokio::select! {
            Ok(()) = outcome.changed() => {}
            Ok(()) = captured.changed() => {}
            Ok(()) = certificates.changed() => {}
            Ok(()) = applied.changed() => {
                client.proxy.unknown_addresses.wake();
                continue;
            }
            else => return,
        }
        let table = client.proxy.table.load();
        let mut uncertified = BTreeSet::new();
        for listeners in pods.listeners().borrow().iter() {
            let pod = listeners.pod.addresses.iter().find_map(|address| table.workload(*address));
            let account = pod.map(|(key, pod)| Account::new(&key.namespace, &pod.service_account));
            if account.is_none_or(|account| workloads.get(&account).is_none()) {
                uncertified.insert(listeners.pod.key.clone());
            }
        }
        let last = outcome.borrow();
        let is_ready = |sandbox: &Sandbox| pods.serves(sandbox) && !uncertified.contains(&sandbox.pod);
        pods.let_start(&last.sandboxes, |sandbox| !last.was_delivered || is_ready(sandbox));
        pods.set_uncertified(uncertified);
        client.proxy.unknown_addresses.wake();
    }
}
