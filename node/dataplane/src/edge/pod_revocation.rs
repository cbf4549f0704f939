//! Ends a pod's open TCP connections to the outside once its EgressPolicies no longer allow them.
//!
//! The kernel carries these connections, so the helper lists and ends them. docs/design/egress.md gives the reasons.

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{Key, SnapshotId, Transport};
use meshgate_core::table::{EgressMode, Table};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use crate::proxy::{Dialled, Egress, ProxyContext};

/// How often a pod's connections are checked after a change. The second check finds those that were still opening.
const CHECKS: u8 = 2;
/// The time between two checks. A SYN without a response is repeated within it, and then gets a new verdict.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The least time between two looks at the node's pods.
const PAUSE: Duration = Duration::from_millis(50);

/// A pod with an enforced policy.
struct Confined {
    pod: Arc<CapturedPod>,
    checks_left: u8,
    next_check: Instant,
}

/// Follows the policies of the pods that this process serves.
pub(super) async fn run(context: Arc<ProxyContext>, mut table_changed: watch::Receiver<SnapshotId>) -> Infallible {
    let (mut listeners, mut pods_changed) = (context.pods.listeners(), context.pods.changes());
    let mut confined = HashMap::<Key, Confined>::new();
    // The table of the last look, while a pod is confined.
    let mut previous = None::<Arc<Table>>;
    loop {
        let table = context.table.load_full();
        let mut earlier = std::mem::take(&mut confined);
        let has_policies = table.has_egress_policies();
        if has_policies {
            let served = Arc::clone(&listeners.borrow_and_update());
            let pods = served.iter().map(|it| &it.pod);
            for pod in pods.filter(|pod| context.pods.enforces_egress(&pod.key) && is_confined(pod, &table)) {
                let is_unchanged = previous.as_ref().is_some_and(|previous| table.has_egress_of(previous, &pod.key));
                let known = earlier.remove(&pod.key).filter(|known| is_unchanged && Arc::ptr_eq(&known.pod, pod));
                let unchecked = || Confined { pod: Arc::clone(pod), checks_left: CHECKS, next_check: Instant::now() };
                confined.insert(pod.key.clone(), known.unwrap_or_else(unchecked));
            }
        }
        previous = (!confined.is_empty()).then_some(table);
        drop(earlier);
        for pod in confined.values_mut().filter(|pod| pod.checks_left > 0 && pod.next_check <= Instant::now()) {
            pod.check(&context).await;
        }
        sleep(PAUSE).await;
        let next_check = confined.values().filter(|pod| pod.checks_left > 0).map(|pod| pod.next_check).min();
        tokio::select! {
            Ok(()) = table_changed.changed() => {}
            Ok(()) = listeners.changed(), if has_policies => {}
            Ok(()) = pods_changed.changed(), if has_policies => {}
            () = sleep_until(next_check.unwrap_or_else(Instant::now)), if next_check.is_some() => {}
            else => std::future::pending().await,
        }
    }
}

/// Whether the table has an enforced policy for the pod.
fn is_confined(pod: &CapturedPod, table: &Table) -> bool {
    let workload = pod.addresses.first().and_then(|address| table.workload(*address));
    let policies =
        workload.filter(|(key, _)| **key == pod.key).and_then(|(key, it)| table.egress_of(&key.namespace, &it.labels));
    policies.is_some_and(|policies| policies.mode() == EgressMode::Enforce)
}

impl Confined {
    async fn check(&mut self, context: &ProxyContext) {
        // A stored table may lack a rule that the previous process had.
        if !context.unknown_addresses.is_starting(std::time::Instant::now()) {
            match self.end_denied(context).await {
                Ok(is_complete) => self.checks_left -= u8::from(is_complete),
                Err(error) => meshgate_runtime::warn_throttled!(
                    pod = %self.pod.key,
                    %error,
                    "cannot end the open connections that the pod's EgressPolicies deny; restart the pod to end them"
                ),
            }
        }
        self.next_check = Instant::now() + CHECK_INTERVAL;
    }

    /// Returns whether all connections have got a verdict.
    async fn end_denied(&self, context: &ProxyContext) -> io::Result<bool> {
        let destinations = self.end_connections(BTreeSet::new()).await?;
        let (pod, table) = (&self.pod, context.table.load_full());
        pod.lookups().catch_up();
        let (mut denied, mut is_complete) = (BTreeSet::new(), true);
        for to in destinations {
            let Some(&client) = pod.addresses.iter().find(|own| own.is_ipv4() == to.is_ipv4()) else { continue };
            let egress = Dialled { client, to, transport: Transport::Tcp }.egress_in(context, &table, pod);
            is_complete &= egress != Egress::Unknown;
            if egress != Egress::Unknown && !egress.permits() {
                denied.insert(to);
            }
        }
        if let Some(&first) = denied.first() {
            let destinations = denied.len();
            self.end_connections(denied).await?;
            tracing::info!(pod = %pod.key, destinations, %first, "ended the open connections that EgressPolicies deny");
        }
        Ok(is_complete)
    }

    async fn end_connections(&self, ended: BTreeSet<SocketAddr>) -> io::Result<BTreeSet<SocketAddr>> {
        let pod = Arc::clone(&self.pod);
        tokio::task::spawn_blocking(move || pod.end_connections(ended)).await?
    }
}
