//! Collects what this peer cannot serve, for its acknowledgements to the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshgate_ambient::peer::CapturedPods;
use meshgate_core::resource::Gateway;
use meshgate_core::session;
use meshgate_core::snapshot::{Frontend, Key};
use meshgate_core::table::{HeldResource, ListenerRequirements, Table};
use meshgate_dataplane::{capture, edge};
use meshgate_identity::KeyStore;
use meshgate_replica::replicate;
use tokio::sync::watch;

use super::{Tasks, pod_failures};

/// How often a gateway that lacks a key of sessions and logins looks whether it has arrived.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason reported when routes need capture and it is disabled.
const OFF: &str = "the mesh is not enabled (manifests/components/mesh; `capture` in the configuration)";

/// Passes the edge's live head, bind errors, missing keys, capture problems and disk problems to replication.
/// A peer that is no gateway needs no keys, and has no `gateway_keys`.
pub(super) fn follow_live(
    tasks: &mut Tasks,
    (mut edge, captured): (watch::Receiver<edge::LiveReport>, Option<capture::CaptureStatusHandle>),
    (node, pods): (String, &CapturedPods),
    gateway_keys: Option<Arc<KeyStore>>,
    replica: &replicate::Handles,
    live: watch::Sender<replicate::LiveReport>,
) {
    let (table, mut persist_failed) = (Arc::clone(&replica.table), replica.persist_failed.clone());
    let off = captured.is_none();
    // If capture is disabled, use a report that never changes.
    let captured = captured.unwrap_or_default();
    let (mut capture, mut failed_pods) = (captured.follow(), pods.failures());
    let mut limited_pods = pods.limitations();
    let (captured_pods, mut pods_changed) = (pods.clone(), pods.changes());
    tasks.spawn_ok("live report", async move {
        loop {
            // The table is loaded after the edge's report, so it is at least as new as the head that is reported live.
            let now = edge.borrow_and_update().clone();
            let table = table.load_full();
            let sealing = gateway_keys.as_ref().and_then(|keys| without_sealing_key(&table, keys));
            let lacks_sealing_key = sealing.is_some();
            pods_changed.mark_unchanged();
            let unapplied = captured_pods.unapplied_egress_policies(&table, &node);
            let awaits_helper = !unapplied.is_empty();
            let report = {
                let error = |error: &edge::BindError| replicate::BindError {
                    gateway: error.gateway.clone(),
                    listener: String::new(),
                    port: Some(error.port),
                    address: error.address.map(|address| address.to_string()).unwrap_or_default(),
                    message: error.message.clone(),
                };
                let certificates = without_key(&now.missing_keys, table.listening());
                let held = sealing.into_iter().chain(certificates).chain(unapplied).collect();
                let wanted = !table.captured().is_empty();
                let problem = match off {
                    true => wanted.then(|| OFF.to_owned()),
                    false => capture.borrow_and_update().problem.clone(),
                };
                let uncaptured = problem.map(|message| node_problem(Frontend::all(), message));
                let unsaved = persist_failed.borrow_and_update().as_ref().map(|reason| {
                    node_problem(Gateway::all(), format!("cannot save the configuration in the state folder: {reason}"))
                });
                let pods = pod_failures::entries(&failed_pods.borrow_and_update(), &limited_pods.borrow_and_update());
                // The list is capped, so the problem of all Gateways comes first, and pods come last.
                let bind_errors =
                    unsaved.into_iter().chain(now.errors.iter().map(error)).chain(uncaptured).chain(pods).collect();
                replicate::LiveReport { head: now.head, bind_errors, held }
            };
            drop(table);
            live.send_replace(report);
            tokio::select! {
                changed = edge.changed() => if changed.is_err() { return },
                Ok(()) = capture.changed() => {}
                Ok(()) = failed_pods.changed() => {}
                Ok(()) = limited_pods.changed() => {}
                Ok(()) = pods_changed.changed(), if awaits_helper => {}
                Ok(()) = persist_failed.changed() => {}
                () = tokio::time::sleep(KEY_POLL_INTERVAL), if lacks_sealing_key => {}
            }
        }
    });
}

/// A problem that concerns no particular listener.
pub(super) fn node_problem(gateway: Key, message: String) -> replicate::BindError {
    replicate::BindError { gateway, listener: String::new(), port: None, address: String::new(), message }
}

/// Certificates whose private key is missing, and the Gateways that use them.
fn without_key(missing: &[Key], listening: &ListenerRequirements) -> Vec<HeldResource> {
    if missing.is_empty() {
        return Vec::new();
    }
    let reason = |key: &Key| format!("the private key of {key} is not available yet");
    let certificates = missing.iter().map(|key| HeldResource { key: key.clone(), reason: reason(key) });
    let missing = BTreeSet::from_iter(missing);
    let listeners = listening.listeners_unlike(&ListenerRequirements::default()).into_iter();
    let used = listeners.flat_map(|(gateway, listener)| listener.certificates.iter().map(move |key| (gateway, key)));
    let mut lacking: Vec<(&Key, &Key)> = used.filter(|(_, key)| missing.contains(key)).collect();
    lacking.sort_unstable();
    lacking.dedup_by_key(|(gateway, _)| *gateway);
    let gateways = lacking.into_iter().map(|(gateway, key)| HeldResource { key: gateway.clone(), reason: reason(key) });
    certificates.chain(gateways).collect()
}

/// The entry for a missing key of sessions and logins, which may be the shared key or that of a node set.
fn without_sealing_key(table: &Table, keys: &KeyStore) -> Option<HeldResource> {
    table.sealing_keys().iter().any(|hash| keys.get(hash).is_none()).then(|| HeldResource {
        key: session::sealing_key(),
        reason: "the key of sessions and logins is not available yet".to_owned(),
    })
}
