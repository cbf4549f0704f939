//! The leader's part: takes the gateways' reports, and asks them about idle Services.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::client;
use meshgate_control::kubernetes::sleep::{Gateways, WorkloadScaler};
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_replica::replicate::ForwardError;
use meshgate_replica::replicate::new_pods::decode;
use meshgate_wire::key_from_proto;
use prost::Message;
use tracing::info;

use super::messages::{IDLE_TIMES, IdleTimes, Services, Standbys};
use super::{CALL_TIMEOUT, Peer};
use crate::app::Tasks;
use crate::app::build::Base;

/// The most gateways that are asked at a time.
const PARALLEL_CALLS: usize = 64;

/// The longest interval of a report of standbys, and the longest name in it.
const MAX_INTERVAL_SECONDS: u32 = 300;
const MAX_NAME: usize = 512;

impl Base<'_> {
    /// Starts scaling idle workloads, if that is enabled. It must precede the reconciler.
    pub(in crate::app) async fn scale_workloads(
        &self,
        leader: &LeaderHandle,
        peer: Peer,
        tasks: &mut Tasks,
    ) -> anyhow::Result<()> {
        let Some(kubernetes) = self.config.kubernetes.as_ref().filter(|_| self.options.scales_to_zero) else {
            return Ok(());
        };
        leader.enable_sleep();
        let (leader, namespaces) = (leader.clone(), self.options.watch_namespaces.clone());
        let scaler =
            self.telemetry.register(|registry| WorkloadScaler::new(leader, Arc::new(peer), namespaces, registry));
        let (requests, watches) = (client::requests(kubernetes).await?, client::watches(kubernetes).await?);
        tasks.spawn_ok("scale to zero", scaler.run(requests, watches, self.drain.clone()));
        Ok(())
    }
}

impl Gateways for Peer {
    fn idle_times(&self, services: Vec<Key>, head: SnapshotId) -> BoxFuture<'static, Vec<Duration>> {
        let (caller, members) = (self.caller.clone(), self.members.borrow().clone());
        let gateways = || members.nodes().filter(|member| member.facts.roles.gateway);
        // A gateway may have served until it was declared dead.
        let since_loss = gateways().filter(|it| !it.alive).map(|it| it.last_change.elapsed()).min();
        let live = Vec::from_iter(gateways().filter(|it| it.alive).map(|it| (it.facts.node.clone(), it.facts.sync)));
        let body = Bytes::from(Services::new(&services, head).encode_to_vec());
        let mut idle = vec![since_loss.unwrap_or(Duration::MAX); if live.is_empty() { 0 } else { services.len() }];
        let calls = stream::iter(live).map(move |(node, address)| {
            let (caller, body) = (caller.clone(), body.clone());
            async move { (caller.forward(&node, address, IDLE_TIMES, body, CALL_TIMEOUT).await, node) }
        });
        Box::pin(async move {
            let mut calls = calls.buffer_unordered(PARALLEL_CALLS);
            while let Some((response, node)) = calls.next().await {
                match response.and_then(decode::<IdleTimes>) {
                    Ok(IdleTimes { millis }) => {
                        idle.truncate(millis.len());
                        idle.iter_mut()
                            .zip(millis)
                            .for_each(|(time, millis)| *time = Duration::from_millis(millis).min(*time));
                    }
                    Err(error) => {
                        info!(%node, "idle workloads stay awake for another period, because a gateway does not tell its use: {error}");
                        return Vec::new();
                    }
                }
            }
            idle
        })
    }
}

pub(super) fn take_demand(leader: Option<&LeaderHandle>, services: Services) -> Result<(), ForwardError> {
    leader.filter(|leader| leader.report_demand(services.into_keys())).map(drop).ok_or_else(not_leading)
}

pub(super) fn take_standbys(leader: Option<&LeaderHandle>, standbys: Standbys) -> Result<(), ForwardError> {
    let leader = leader.filter(|leader| leader.term().is_some()).ok_or_else(not_leading)?;
    // One report may be lost.
    let validity = Duration::from_secs(standbys.interval_seconds.min(MAX_INTERVAL_SECONDS).into()) * 5 / 2;
    for used in standbys.uses.into_iter().filter(|it| it.standby.len() <= MAX_NAME) {
        if let Some(route) = used.route.and_then(key_from_proto) {
            leader.report_standby(&route, used.rule as usize, &used.standby, validity);
        }
    }
    Ok(())
}

fn not_leading() -> ForwardError {
    ForwardError::Unavailable("this peer is not the leader".to_owned())
}
