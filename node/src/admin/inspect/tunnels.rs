//! `ListTunnels` and `ProbeTunnels`: each gateway's view of its tunnels, and a test of them with real packets.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_tunnel::PROBE_TIMEOUT;

use super::{Budget, InspectService, Inspector, MAX_RESPONSE_BYTES, NODE_TUNNELS, NodeState, PROBE_TUNNELS, by_node};
use crate::admin::fan_out::NodeError;
use crate::admin::{AdminContext, NO_TRANSPORT};

/// The most tunnels that a node probes at a time.
const MAX_PROBES_AT_ONCE: usize = 32;

/// No further probe starts after this long, which includes the wait for an earlier call to end.
const PROBE_START_TIME: Duration = Duration::from_secs(10);

/// The time allowed for reaching the probing node and for its response.
const PROBE_MARGIN: Duration = Duration::from_secs(2);

fn other_gateways(state: &NodeState) -> Vec<NodeName> {
    state.gateways().into_iter().filter(|node| *node != state.context.node).collect()
}

/// This node's tunnels. One without a connection has the transport `none`.
pub(super) fn report(inspector: &Inspector, (): &()) -> pb::ListTunnelsResponse {
    let describe = |to: NodeName| {
        let unconnected = || pb::Tunnel { transport: NO_TRANSPORT.to_owned(), ..Default::default() };
        let tunnel = inspector.state.context.surroundings.tunnel(&to).unwrap_or_else(unconnected);
        pb::TunnelInfo { from: String::new(), to: to.to_string(), tunnel: Some(tunnel) }
    };
    let tunnels = other_gateways(&inspector.state).into_iter().map(describe).collect();
    pb::ListTunnelsResponse { tunnels, missing: Vec::new() }
}

pub(super) async fn list(service: &InspectService) -> pb::ListTunnelsResponse {
    let (mut tunnels, mut missing, mut budget) = (Vec::new(), Vec::new(), Budget(MAX_RESPONSE_BYTES));
    let mut reports =
        service.fan_out.ask_each::<pb::ListTunnelsResponse>(service.state.gateways(), NODE_TUNNELS, Bytes::new());
    while let Some((node, report)) = reports.next().await {
        let added = report.and_then(|report| {
            let own = report.tunnels.into_iter().map(|tunnel| pb::TunnelInfo { from: node.to_string(), ..tunnel });
            let (own, truncated) = budget.fill(own);
            tunnels.extend(own);
            if truncated { Err(NodeError::TooLarge) } else { Ok(()) }
        });
        missing.extend(added.err().map(|error| error.of(&node)));
    }
    tunnels.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
    pb::ListTunnelsResponse { tunnels, missing: by_node(missing) }
}

/// Makes a node probe its tunnels.
pub(super) async fn probe_from(service: &InspectService, node: &NodeName) -> pb::ProbeTunnelsResponse {
    let within = PROBE_START_TIME + PROBE_TIMEOUT + PROBE_MARGIN;
    let probed = service.fan_out.ask(node, PROBE_TUNNELS, Bytes::new(), within).await;
    probed.unwrap_or_else(|error| not_probed(node, &error))
}

fn not_probed(node: &NodeName, error: &NodeError) -> pb::ProbeTunnelsResponse {
    pb::ProbeTunnelsResponse { probes: Vec::new(), missing: vec![error.of(node)] }
}

/// Probes the tunnels from this node to all other gateways. Calls take turns.
pub(super) async fn probe_all(inspector: &Inspector) -> pb::ProbeTunnelsResponse {
    let (state, last_start) = (&inspector.state, Instant::now() + PROBE_START_TIME);
    let refuse = |problem: &str| not_probed(&state.context.node, &NodeError::Failed(problem.to_owned()));
    if !state.is_gateway {
        return refuse("is not a gateway");
    }
    let Ok(_turn) = tokio::time::timeout_at(last_start.into(), inspector.probing.acquire()).await else {
        return refuse("is busy with another probe; retry in a moment");
    };
    let probes: Vec<_> =
        other_gateways(state).into_iter().map(|to| probe(Arc::clone(&state.context), to, last_start)).collect();
    let mut probes: Vec<_> = futures_util::stream::iter(probes).buffer_unordered(MAX_PROBES_AT_ONCE).collect().await;
    probes.sort_by(|a, b| a.to.cmp(&b.to));
    pb::ProbeTunnelsResponse { probes, missing: Vec::new() }
}

async fn probe(context: Arc<AdminContext>, to: NodeName, last_start: Instant) -> pb::TunnelProbe {
    let failed = |problem| pb::TunnelProbe { problem, transport: NO_TRANSPORT.to_owned(), ..Default::default() };
    let is_alive = context.members.borrow().node(&to).is_some_and(|member| member.alive);
    let probe = if !is_alive {
        failed(format!("{to} {}", NodeError::Dead))
    } else if Instant::now() > last_start {
        failed("not probed, because other probes used up the time".to_owned())
    } else {
        context.surroundings.probe_tunnel(&to).await.unwrap_or_else(|| failed("there is no tunnel".to_owned()))
    };
    pb::TunnelProbe { from: context.node.to_string(), to: to.to_string(), ..probe }
}
