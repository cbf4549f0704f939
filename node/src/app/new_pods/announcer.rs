//! Tells the other gateways about new pods while the leader cannot, or if they lag behind it.
//!
//! They may take a new pod's address for that of a machine or an earlier, unenrolled pod, and would send it plain text.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use meshgate_core::snapshot::{MeshMode, Sandbox, feature};
use meshgate_identity::NodeName;
use meshgate_replica::gossip::{Member, Members};
use meshgate_replica::replicate::new_pods::{ANNOUNCE_SANDBOXES, encode_sandboxes};
use meshgate_runtime::handover::Handover;
use tokio::sync::watch;
use tracing::debug;

use super::client::{CALL_TIMEOUT, Client, JOIN_WAIT};
use super::reporter::{Lag, Outcome, Unconfirmed};

/// The most gateways that are called at once.
const MAX_CALLS: usize = 64;
/// The timeout of a call to a gateway whose lag is [harmless](Lag::Harmless).
const HARMLESS_TIMEOUT: Duration = Duration::from_millis(500);
/// The time between attempts to reach a gateway.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// An unchanged announcement is repeated this often, so that it does not expire.
const REPEAT_INTERVAL: Duration = Duration::from_secs(120);

/// What an instance of a gateway has acknowledged.
struct Acknowledgement {
    generation: u64,
    sandboxes: Arc<[Sandbox]>,
    time: Instant,
}

/// The gateways that were told of any pod. One without an acknowledgement may or may not have got the call.
type Told = HashMap<NodeName, Option<Acknowledgement>>;

/// Announces the unconfirmed pods, and lets them start once all gateways know.
pub(super) async fn run(
    client: &Client,
    handover: &Handover,
    mut unconfirmed: watch::Receiver<Option<Unconfirmed>>,
    outcome: &watch::Sender<Outcome>,
) {
    let mut members = client.members.clone();
    let mut told = Told::new();
    handover.active().await;
    let started = Instant::now();
    loop {
        handover.active().await;
        let pods = unconfirmed.borrow_and_update().clone();
        let is_known_to_all = tokio::select! {
            biased;
            Ok(()) = unconfirmed.changed() => continue,
            done = announce(client, pods.as_ref(), &mut told, started) => done,
        };
        let is_announcing = pods.is_some();
        if let Some(pods) = pods.filter(|_| is_known_to_all) {
            let Unconfirmed { new, all: mut sandboxes, lagging } = pods;
            sandboxes.retain(|it| lagging.is_some() || !(new.contains(it) && needs_leader(client, it)));
            outcome.send_replace(Outcome { sandboxes, was_delivered: lagging.is_some() });
        }
        tokio::select! {
            Ok(()) = unconfirmed.changed() => {}
            // A gateway that has just started lacks the announcement.
            Ok(()) = members.changed(), if is_announcing => {}
            () = tokio::time::sleep(RETRY_INTERVAL), if is_announcing => {}
            else => return,
        }
    }
}

/// Whether a sandbox is strict, and has an address that is published for an unenrolled pod of another node. A leader that
/// still knows that pod would overrule the announcement, and strict clients would send plain text to the address again.
fn needs_leader(client: &Client, sandbox: &Sandbox) -> bool {
    let table = client.proxy.table.load();
    let mut published = sandbox.addresses.iter().filter_map(|address| table.workload(*address));
    sandbox.mode == MeshMode::Strict
        && published.any(|(_, pod)| *pod.node != *client.proxy.node.0 && !pod.mesh.mode.is_enrolled())
}

/// Sends the new pods to each gateway that may lack them or has another list. An empty list withdraws.
/// Returns whether every running gateway knows of them, or is harmless.
async fn announce(client: &Client, pods: Option<&Unconfirmed>, told: &mut Told, started: Instant) -> bool {
    let unpublished = pods.map(|pods| Arc::clone(&pods.new)).unwrap_or_default();
    let lagging = pods.and_then(|pods| pods.lagging.as_ref());
    if unpublished.is_empty() && told.is_empty() {
        return true;
    }
    let members = client.members.borrow().clone();
    let is_outdated = |member: &Member| match told.get(&member.facts.node) {
        None => !unpublished.is_empty(),
        Some(None) => true,
        Some(Some(it)) => {
            it.generation != member.generation || it.sandboxes != unpublished || it.time.elapsed() >= REPEAT_INTERVAL
        }
    };
    let can_be_told = |member: &Member| {
        member.alive && client.is_other_gateway(member) && members.supports(member, feature::SANDBOXES)
    };
    let may_lack = |member: &Member| lagging.is_none_or(|nodes| nodes.contains_key(&member.facts.node));
    let is_harmless = |node: &NodeName| lagging.and_then(|nodes| nodes.get(node)) == Some(&Lag::Harmless);
    let due = Vec::from_iter(members.nodes().filter(|it| may_lack(it) && can_be_told(it) && is_outdated(it)));
    told.extend(due.iter().map(|member| (member.facts.node.clone(), None)));
    let body = encode_sandboxes(Some(&unpublished));
    let calls = Vec::from_iter(due.into_iter().map(|member| {
        let peer = &member.facts;
        let timeout = if is_harmless(&peer.node) { HARMLESS_TIMEOUT } else { CALL_TIMEOUT };
        let call = client.caller.forward(&peer.node, peer.sync, ANNOUNCE_SANDBOXES, body.clone(), timeout);
        async move { (member, call.await) }
    }));
    let mut responses = stream::iter(calls).buffer_unordered(MAX_CALLS);
    let mut has_reached_all = true;
    while let Some((Member { facts, generation, .. }, response)) = responses.next().await {
        if let Err(error) = response {
            debug!(node = %facts.node, "cannot announce this node's new pods: {error}");
            has_reached_all &= is_harmless(&facts.node);
            continue;
        }
        let sandboxes = Arc::clone(&unpublished);
        told.insert(
            facts.node.clone(),
            Some(Acknowledgement { generation: *generation, sandboxes, time: Instant::now() }),
        );
    }
    // At a gateway that has missed the withdrawal, the leader overrules the announcement.
    if unpublished.is_empty() {
        told.clear();
        return true;
    }
    let is_covered = |node: &NodeName| is_harmless(node) || members.node(node).is_some_and(|member| member.alive);
    has_reached_all
        && lagging.map_or_else(|| sees_the_mesh(client, &members, started), |nodes| nodes.keys().all(is_covered))
}

/// Whether the gateways that seem dead probably are. It does not hold on a node that has just started, or is cut off.
fn sees_the_mesh(client: &Client, members: &Members, started: Instant) -> bool {
    let gateways = || members.nodes().filter(|member| client.is_other_gateway(member));
    let expected = client.proxy.expected.load();
    let others = expected.iter().filter(|node| **node != client.proxy.node);
    let known = others.chain(gateways().map(|member| &member.facts.node)).collect::<HashSet<_>>().len();
    let alive = gateways().filter(|member| member.alive).count();
    known > 0 && alive == known || started.elapsed() >= JOIN_WAIT && 2 * alive >= known
}
