//! A gateway's part: releases waiting traffic, samples the use of Services, and reports to the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::snapshot::SnapshotId;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_replica::replicate::ForwardError;
use meshgate_replica::replicate::availability::{
    REPORT_DEMAND, REPORT_STANDBYS, Services, encode_idle_times, encode_services, encode_standbys,
};
use meshgate_replica::replicate::new_pods::decode;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::Handover;
use tokio::time::{sleep, timeout};

use super::{CALL_TIMEOUT, Peer};

/// How often the use of the Services that may sleep is sampled. A workload sleeps up to this much later than it could.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// How often waiting traffic is checked for a report that is due.
const DEMAND_INTERVAL: Duration = Duration::from_millis(250);

/// The seconds between two reports of standbys, for each started [`PEERS_PER_INTERVAL`] peers.
const STANDBY_INTERVAL_SECONDS: u32 = 10;
const PEERS_PER_INTERVAL: usize = 500;

impl Peer {
    /// Runs until [`Phase::Cut`]. Nothing wakes it periodically while no Service waits, may sleep or uses a standby.
    pub(in crate::app) async fn report(self, proxy: Arc<ProxyContext>, handover: Handover, drain: Drain) {
        let is_leaving = || !handover.is_active() || drain.phase() > Phase::Serving;
        tokio::select! {
            () = self.release_waiters(&proxy) => {}
            () = self.sample_use(&proxy, is_leaving) => {}
            () = self.report_demand(&proxy) => {}
            () = self.report_standbys(&proxy) => {}
            () = drain.reached(Phase::Cut) => {}
        }
    }

    async fn release_waiters(&self, proxy: &ProxyContext) {
        let mut applied = self.applied.clone();
        while applied.changed().await.is_ok() {
            proxy.availability().release_waiters(&proxy.table.load());
        }
    }

    /// The leader does not ask a process that is being replaced, so such a process reports the traffic that it still has.
    async fn sample_use(&self, proxy: &ProxyContext, is_leaving: impl Fn() -> bool) {
        let mut applied = self.applied.clone();
        let may_sleep = || proxy.table.load().services_that_may_sleep().next().is_some();
        while applied.wait_for(|_| may_sleep()).await.is_ok() {
            let used = proxy.availability().sample_use(&proxy.table.load());
            if is_leaving() {
                used.iter().for_each(|service| proxy.availability().want(service));
            }
            sleep(SAMPLE_INTERVAL).await;
        }
    }

    async fn report_demand(&self, proxy: &ProxyContext) {
        let availability = proxy.availability();
        loop {
            let Some(services) = availability.take_demand(&proxy.table.load()) else {
                availability.new_demand().await;
                continue;
            };
            if !services.is_empty()
                && let Err(error) =
                    self.call_leader(REPORT_DEMAND, encode_services(&services, SnapshotId::default())).await
            {
                meshgate_runtime::warn_throttled!("cannot ask the leader to wake a workload: {error}");
                availability.repeat_demand(&services);
            }
            let _ = timeout(DEMAND_INTERVAL, availability.new_demand()).await;
        }
    }

    async fn report_standbys(&self, proxy: &ProxyContext) {
        loop {
            proxy.availability().standby_use().await;
            let uses = proxy.availability().take_standby_uses();
            if uses.is_empty() {
                continue;
            }
            let factor = self.members.borrow().all().len().div_ceil(PEERS_PER_INTERVAL).max(1) as u32;
            let interval_seconds = STANDBY_INTERVAL_SECONDS * factor;
            let uses = uses.into_iter().map(|it| (it.route, it.rule, it.standby));
            // A report that is lost is made up for by the next.
            let _ = self.call_leader(REPORT_STANDBYS, encode_standbys(uses, interval_seconds)).await;
            sleep(Duration::from_secs(interval_seconds.into())).await;
        }
    }

    async fn call_leader(&self, method: &str, body: Bytes) -> Result<Bytes, ForwardError> {
        let members = self.members.borrow().clone();
        let leader = members.leader().and_then(|claim| members.node(&claim.node));
        let leader = &leader.ok_or_else(|| ForwardError::Unavailable("no leader is known".to_owned()))?.facts;
        self.caller.forward(&leader.node, leader.sync, method, body, CALL_TIMEOUT).await
    }

    /// Responds only once this peer's table has closed what the leader has closed.
    pub(super) async fn tell_idle_times(
        mut self,
        proxy: Arc<ProxyContext>,
        body: Bytes,
    ) -> Result<Bytes, ForwardError> {
        let services: Services = decode(body)?;
        let has_head = self.applied.wait_for(|applied| applied.as_ref().is_some_and(|it| it.id() >= services.head()));
        if !timeout(CALL_TIMEOUT, has_head).await.is_ok_and(|waited| waited.is_ok()) {
            return Err(ForwardError::Timeout);
        }
        let idle = proxy.availability().idle_times(&proxy.table.load(), &services.into_keys());
        Ok(encode_idle_times(&idle))
    }
}
