//! Checks an enrolled pod's new connections and flows against its EgressPolicies, and reports the verdicts.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{Frontend, Protocol, Transport};
use meshgate_core::table::{Denial, EgressMode, EgressRuling, EgressVerdict, OutsideDestination, Table};

use super::classify::{CLASSIFY_WAIT, Dialled};
use super::session_info::SessionInfo;
use super::session_stats::SessionStats;
use crate::proxy::state::context::{LocalState, ProxyContext};
use crate::proxy::state::plain_text::may_be_unpublished;
use crate::proxy::telemetry::metrics::OK;
use crate::proxy::telemetry::watch::{Call, CallProtocol};
use crate::proxy::telemetry::workload_metrics::TrafficPath;

/// How long a denial waits for DNS responses that the pod has got, but that are not recorded yet. During a handover, this
/// process may have no queue, and waits for the other one to record them.
const DENIAL_WAIT: Duration = Duration::from_secs(5);
/// How long traffic in audit mode waits for such responses, which only give its destination a name.
const AUDIT_WAIT: Duration = Duration::from_millis(20);
/// The least time between two checks of waiting traffic. It grows with the wait.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The most names of one address that are reported to `meshctl policy suggest`.
const MAX_SUGGESTED_HOSTS: usize = 32;

/// What EgressPolicies say about a connection or flow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Egress {
    /// No policy selects the pod, or the destination is a pod or a Service.
    Unrestricted,
    /// The table lacks the client or, perhaps, the destination. Nothing may be sent yet.
    Unknown,
    Ruled(EgressRuling),
}

impl Egress {
    pub(crate) fn permits(&self) -> bool {
        match self {
            Egress::Unrestricted => true,
            Egress::Unknown => false,
            Egress::Ruled(ruling) => ruling.verdict != EgressVerdict::Denied,
        }
    }
}

impl Dialled {
    /// Checks traffic that is [classified](Dialled::classify). It waits for a while if something is unknown.
    pub(crate) async fn check_egress(&self, local: &LocalState, pod: &CapturedPod) -> Egress {
        let mut started = None;
        let mut has_all_lookups = false;
        loop {
            let egress = self.egress_in(local.context(), &self.table(local), pod);
            let limit = match &egress {
                Egress::Unknown => CLASSIFY_WAIT,
                Egress::Ruled(ruling) if ruling.verdict == EgressVerdict::Denied && !has_all_lookups => DENIAL_WAIT,
                Egress::Ruled(ruling) if ruling.verdict == EgressVerdict::Audited && !has_all_lookups => AUDIT_WAIT,
                _ => return egress,
            };
            let waited = started.get_or_insert_with(Instant::now).elapsed();
            if waited >= limit {
                return egress;
            }
            has_all_lookups = egress != Egress::Unknown && self.catch_up_lookups(pod);
            if !has_all_lookups {
                Box::pin(tokio::time::sleep(MIN_POLL_INTERVAL.max(waited / 8))).await;
            }
        }
    }

    /// Returns whether all responses that the pod got before it sent this traffic are recorded now.
    fn catch_up_lookups(&self, pod: &CapturedPod) -> bool {
        // A SYN has come through the queue, after the responses that precede it. A datagram can overtake them.
        let is_queue_read = self.transport == Transport::Tcp || pod.queue().is_some_and(|queue| queue.is_empty());
        pod.lookups().catch_up();
        is_queue_read
    }

    /// What a table and the lookups that are recorded so far say.
    pub(crate) fn egress_in(&self, context: &ProxyContext, table: &Table, pod: &CapturedPod) -> Egress {
        let Some(strictest) = table.egress_mode_in(&pod.key.namespace) else { return Egress::Unrestricted };
        if table.is_pod_or_service(self.to, self.transport) {
            return Egress::Unrestricted;
        }
        let is_provisional = context.pods.provisional_mode(self.client).is_some();
        let Some((_, client)) = table.workload(self.client).filter(|(key, _)| **key == pod.key && !is_provisional)
        else {
            return if strictest == EgressMode::Enforce { Egress::Unknown } else { Egress::Unrestricted };
        };
        let Some(policies) = table.egress_of(&pod.key.namespace, &client.labels) else { return Egress::Unrestricted };
        let mut to = OutsideDestination::on_port(self.transport, self.to.port());
        to.address = Some(self.to.ip());
        to.hosts = pod.lookups().hosts_of(self.to.ip());
        let ruling = policies.authorize(&to);
        ruling.host.iter().for_each(|host| pod.lookups().renew(self.to.ip(), host));
        match ruling.verdict {
            EgressVerdict::Denied if may_be_unpublished(context, table, self.to.ip()) => Egress::Unknown,
            EgressVerdict::Audited if may_be_unpublished(context, table, self.to.ip()) => Egress::Unrestricted,
            _ => Egress::Ruled(ruling),
        }
    }

    /// Counts and logs a verdict, if there is one, and passes it to tap and top. `client_port` is the pod's port.
    pub(crate) fn report_egress(&self, local: &LocalState, client_port: u16, egress: Egress) {
        let Egress::Ruled(ruling) = egress else { return };
        let metrics = &local.context().metrics;
        let table = local.table();
        metrics.egress.count(&ruling);
        let reason = if ruling.verdict == EgressVerdict::Denied { Denial::Egress.name() } else { OK };
        if ruling.verdict == EgressVerdict::Denied {
            metrics.workloads.connection(
                &table,
                (self.client, self.to.ip()),
                self.transport,
                TrafficPath::Plain,
                reason,
            );
        } else if ruling.verdict == EgressVerdict::Audited {
            metrics.workloads.audit_egress(&table, self.client, self.to, &ruling);
        }
        let info = SessionInfo {
            gateway: Frontend::all(),
            port: self.to.port(),
            protocol: if self.transport == Transport::Udp { Protocol::Udp } else { Protocol::Tcp },
            client: SocketAddr::new(self.client, client_port),
            dialled: self.to,
            sni: None,
            tls_version: None,
        };
        if reason == OK && local.recorder.interest().calls() {
            self.report_other_hosts(local, &info, &table);
        }
        SessionStats::report_egress(local, &info, reason, ruling);
    }

    /// A packet does not tell which of its address's names the pod has meant, so a suggested policy must list them all.
    fn report_other_hosts(&self, local: &LocalState, info: &SessionInfo, table: &Table) {
        let Some(pod) = local.context().pods.get(self.client) else { return };
        let protocol = if self.transport == Transport::Udp { CallProtocol::Udp } else { CallProtocol::Tcp };
        let call = Call { gateway: &info.gateway, client: self.client, to: self.to, protocol };
        for host in pod.lookups().hosts_of(self.to.ip()).iter().take(MAX_SUGGESTED_HOSTS) {
            local.recorder.record_outside_call(call, host, table);
        }
    }
}
