//! The leader's part: takes the gateways' reports, and asks them about idle Services.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use meshgate_config::Config;
use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::client;
use meshgate_control::kubernetes::sleep::{Gateways, WorkloadScaler};
use meshgate_core::snapshot::{Key, SnapshotId};
use meshgate_replica::replicate::ForwardError;
use meshgate_replica::replicate::availability::{IDLE_TIMES, IdleTimes, Services, Standbys, encode_services};
use meshgate_replica::replicate::new_pods::decode;
use meshgate_runtime::drain::Drain;
use meshgate_runtime::telemetry::Telemetry;
use tracing::info;

use super::{CALL_TIMEOUT, Peer};
use crate::app::{RunOptions, Tasks};

/// The most gateways that are asked at a time.
const PARALLEL_CALLS: usize = 64;

/// Starts scaling idle workloads, if that is enabled. It must precede the reconciler.
pub(in crate::app) async fn scale_workloads(
    (config, options): (&Config, &RunOptions),
    leader: &LeaderHandle,
    peer: &Peer,
    telemetry: &Telemetry,
    drain: &Drain,
    tasks: &mut Tasks,
) -> anyhow::Result<()> {
    let Some(kubernetes) = config.kubernetes.as_ref().filter(|_| options.scales_to_zero) else { return Ok(()) };
    leader.enable_sleep();
    let (gateways, namespaces) = (Arc::new(peer.clone()), options.watch_namespaces.clone());
    let scaler = telemetry.register(|registry| WorkloadScaler::new(leader.clone(), gateways, namespaces, registry));
    let (requests, watches) = (client::requests(kubernetes).await?, client::watches(kubernetes).await?);
    tasks.spawn_ok("scale to zero", scaler.run(requests, watches, drain.clone()));
    Ok(())
}

impl Gateways for Peer {
    fn idle_times(&self, services: Vec<Key>, head: SnapshotId) -> BoxFuture<'static, Vec<Duration>> {
        let (caller, members) = (self.caller.clone(), self.members.borrow().clone());
        let gateways = || members.nodes().filter(|member| member.facts.roles.gateway);
        // A gateway may have served until it was declared dead.
        let since_loss = gateways().filter(|it| !it.alive).map(|it| it.last_change.elapsed()).min();
        let live = Vec::from_iter(gateways().filter(|it| it.alive).map(|it| (it.facts.node.clone(), it.facts.sync)));
        let body = encode_services(&services, head);
        let mut idle = vec![since_loss.unwrap_or(Duration::MAX); if live.is_empty() { 0 } else { services.len() }];
        let calls = stream::iter(live).map(move |(node, address)| {
            let (caller, body) = (caller.clone(), body.clone());
            async move { (caller.forward(&node, address, IDLE_TIMES, body, CALL_TIMEOUT).await, node) }
        });
        Box::pin(async move {
            let mut calls = calls.buffer_unordered(PARALLEL_CALLS);
            while let Some((response, node)) = calls.next().await {
                match response.and_then(decode).map(IdleTimes::into_times) {
                    Ok(times) => idle = idle.into_iter().zip(times).map(|(known, time)| known.min(time)).collect(),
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
    let validity = standbys.interval() * 5 / 2;
    for (route, rule, standby) in standbys.into_uses() {
        leader.report_standby(&route, rule, &standby, validity);
    }
    Ok(())
}

fn not_leading() -> ForwardError {
    ForwardError::Unavailable("this peer is not the leader".to_owned())
}
