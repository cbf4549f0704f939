//! The long-lived traffic of a thread, which is checked again whenever policies change.

mod open_calls;

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Key, MeshMode};
use meshgate_core::table::{PodBaseline, Table};
use meshgate_http::relay::{Interruption, Interruptions};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::authorization::{ActiveStream, Initiator, Leg};
use crate::proxy::client_chain::RevocationCache;
use crate::proxy::origin::is_captured;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::state::view::View;

/// How long a thread verifies client certificates before it serves requests again. An edit of a CA bundle with many open
/// streams would otherwise stall the thread for all routes.
const VERIFICATION_TIME: Duration = Duration::from_millis(20);

/// The long-lived traffic of one thread, which is revoked when policies deny it. Clones share the same set.
#[derive(Clone, Default)]
pub(crate) struct Permits(Arc<Mutex<PermitSet>>);

#[derive(Default)]
struct PermitSet {
    /// Identifies the policies that all entries were last checked against.
    policies: Arc<()>,
    /// The pods at that check. It is dropped with the last entry, so that no old pods stay in memory.
    pods: Option<PodBaseline>,
    last_id: u64,
    all: HashMap<u64, Granted>,
    /// The entries whose client certificate must be checked against the current table.
    unverified: BTreeSet<u64>,
}

impl PermitSet {
    /// Checks the entries that the changes since the last check can affect.
    fn check_changes(&mut self, context: &ProxyContext, view: &View) {
        let table = &*view.table;
        let changed = self.pods.replace(table.pod_baseline()).and_then(|it| table.pod_addresses_changed_since(&it));
        for (id, granted) in &mut self.all {
            if changed.as_ref().is_some_and(|addresses| granted.is_unaffected_by_pods_at(addresses)) {
                continue;
            }
            granted.check(context, view);
            granted.is_settled = granted.depends_only_on_own_pods(table);
            // Pods have no part in the verification of a certificate.
            self.unverified.extend((changed.is_none() && granted.stream.passed.certificate.is_some()).then_some(*id));
        }
    }

    /// Checks client certificates for up to [`VERIFICATION_TIME`], and revokes the traffic of each untrusted client.
    fn verify_certificates(&mut self, table: &Table, revocations: &RevocationCache) {
        let started = Instant::now();
        while started.elapsed() < VERIFICATION_TIME
            && let Some(id) = self.unverified.pop_first()
        {
            let Some(granted) = self.all.get(&id) else { continue };
            if granted.stream.passed.certificate.as_ref().is_none_or(|it| it.is_trusted(table, revocations)) {
                continue;
            }
            tracing::debug!(client = %granted.stream.client, "the client's certificate is no longer trusted; closing its stream");
            granted.denied.cancel();
            granted.revoked.cancel();
        }
    }
}

struct Granted {
    stream: ActiveStream,
    /// The pods that had the two addresses at first.
    client: Option<Key>,
    server: Option<Key>,
    /// Cancelled when the traffic must end for any reason.
    revoked: CancellationToken,
    /// Cancelled if that reason is not the departure of a pod.
    denied: CancellationToken,
    /// Cancelled when the table has lost the server's pod.
    unlisted: CancellationToken,
    server_left: bool,
    /// Whether no other pod and no endpoint can change the decision. It is false until the entry has been checked with the
    /// whole set, because its first check may have used other pods than [`PermitSet::pods`].
    is_settled: bool,
}

impl Granted {
    fn is_unaffected_by_pods_at(&self, addresses: &BTreeSet<IpAddr>) -> bool {
        self.is_settled && !addresses.contains(&self.stream.client) && !addresses.contains(&self.stream.to.ip())
    }

    /// An address without a pod is identified by EndpointSlices or by the node's own addresses, and a strict pod's plain
    /// text also depends on what other nodes announce.
    fn depends_only_on_own_pods(&self, table: &Table) -> bool {
        let ActiveStream { client, to, leg, ref gateway, .. } = self.stream;
        let is_plain = matches!(leg, Leg::Plain | Leg::OutOfPod);
        pod_at(table, to.ip()).is_some()
            && (!is_captured(gateway) || pod_at(table, client).is_some())
            && !(is_plain && table.mesh_mode(client) == MeshMode::Strict)
    }

    /// Revokes the traffic if it must end. Policies cannot match a pod that is gone, so their verdict is then no denial.
    fn check(&mut self, context: &ProxyContext, view: &View) {
        let table = &*view.table;
        let ActiveStream { client, to, leg, .. } = self.stream;
        let is_gone = |pod: &Option<Key>, address| pod.is_some() && pod.as_ref() != pod_at(table, address);
        if is_gone(&self.server, to.ip()) {
            self.unlisted.cancel();
        }
        let Some(reason) = self.stream.revocation_reason(context, view) else { return };
        tracing::debug!(%client, %to, reason, "policy now denies this connection; closing it");
        let has_left_mesh = leg == Leg::IntoPod && self.stream.denial(context, view).is_none();
        if has_left_mesh || is_gone(&self.server, to.ip()) {
            self.server_left = true;
        } else if !is_gone(&self.client, client) {
            self.denied.cancel();
        }
        self.revoked.cancel();
    }

    /// Whether this peer's socket is inside the server's pod, if that is one of this node's.
    fn is_inside_server(&self, table: &Table) -> bool {
        let enters = || self.client.is_some() || table.mesh_mode(self.stream.to.ip()) == MeshMode::Strict;
        self.stream.leg == Leg::IntoPod || self.stream.request.is_some() && enters()
    }
}

fn pod_at(table: &Table, address: IpAddr) -> Option<&Key> {
    table.workload(address).map(|(pod, _)| pod)
}

/// Keeps one entry in [`Permits`] until it is dropped.
pub(crate) struct Permit {
    permits: Permits,
    id: u64,
    revoked: CancellationToken,
}

impl Permits {
    /// Registers allowed traffic. `revoked` is cancelled when policies deny it.
    pub(crate) fn grant(&self, stream: ActiveStream, context: &ProxyContext, revoked: CancellationToken) -> Permit {
        self.grant_as_of(&context.table.load(), stream, context, revoked)
    }

    /// Like [`Permits::grant`], for traffic between the pods that `table` has at the two addresses.
    pub(crate) fn grant_as_of(
        &self,
        table: &Table,
        stream: ActiveStream,
        context: &ProxyContext,
        revoked: CancellationToken,
    ) -> Permit {
        let mut open = self.0.lock();
        let is_from_pod = is_captured(&stream.gateway) && matches!(stream.initiator, None | Some(Initiator::Pod(_)));
        let mut granted = Granted {
            client: pod_at(table, stream.client).filter(|_| is_from_pod).cloned(),
            server: pod_at(table, stream.to.ip()).cloned(),
            stream,
            revoked: revoked.clone(),
            denied: CancellationToken::new(),
            unlisted: CancellationToken::new(),
            server_left: false,
            is_settled: false,
        };
        // Policies may have changed since the first check, and `Permits::revoke_denied` would have missed this entry.
        granted.check(context, &View::new(context.table.load_full()));
        open.last_id += 1;
        let id = open.last_id;
        open.unverified.extend(granted.stream.passed.certificate.is_some().then_some(id));
        open.all.insert(id, granted);
        Permit { permits: self.clone(), id, revoked }
    }

    /// Revokes everything that the current policies deny. Checking all client certificates may take several calls.
    pub(crate) fn revoke_denied(&self, context: &ProxyContext) {
        let mut open = self.0.lock();
        if open.all.is_empty() {
            return;
        }
        let table = context.table.load();
        if !Arc::ptr_eq(&open.policies, table.judges_by()) {
            open.policies = Arc::clone(table.judges_by());
            open.check_changes(context, &View::new(Arc::clone(&table)));
        }
        open.verify_certificates(&table, &context.policies.authentication.revocations);
    }

    /// Whether [`Permits::revoke_denied`] has left client certificates for its next call.
    pub(crate) fn has_unverified(&self) -> bool {
        !self.0.lock().unverified.is_empty()
    }
}

impl Permit {
    /// The events that end a relayed connection. They keep the permit. If the owner of the token that was given to
    /// [`Permits::grant`] cancels it, the client has left.
    pub(crate) fn into_interruptions(self, context: &ProxyContext) -> Interruptions {
        let mut interruptions = Interruptions::default();
        let open = self.permits.0.lock();
        let Some(granted) = open.all.get(&self.id) else { return interruptions };
        let denied = granted.denied.clone();
        let is_remote = granted.stream.node.as_ref().is_some_and(|node| *node != context.node.0);
        interruptions.on(is_remote.then(|| granted.unlisted.clone()), Interruption::PodUnlisted);
        let server =
            context.pods.get(granted.stream.to.ip()).filter(|_| granted.is_inside_server(&context.table.load()));
        drop(open);
        interruptions.on(server.map(|pod| pod.ended.clone()), Interruption::PodLeft);
        let permit = Arc::new(self);
        // A denial can follow a departure.
        for token in [permit.revoked.clone(), denied] {
            let permit = Arc::clone(&permit);
            interruptions.add(async move {
                token.cancelled().await;
                permit.interruption()
            });
        }
        interruptions
    }

    fn interruption(&self) -> Interruption {
        let open = self.permits.0.lock();
        match open.all.get(&self.id).filter(|granted| !granted.denied.is_cancelled()) {
            None => Interruption::Denied,
            Some(granted) if granted.server_left => Interruption::PodLeft,
            Some(_) => Interruption::ClientLeft,
        }
    }

    /// It is cancelled by a denial, but not when one of the pods leaves.
    pub(crate) fn denial(&self) -> CancellationToken {
        self.permits.0.lock().all.get(&self.id).map(|granted| granted.denied.clone()).unwrap_or_default()
    }

    /// Resolves when policies deny the traffic.
    pub(crate) async fn revoked(&self) {
        self.revoked.cancelled().await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.permits.0.lock();
        open.all.remove(&self.id);
        open.unverified.remove(&self.id);
        if open.all.is_empty() {
            open.pods = None;
        }
    }
}
