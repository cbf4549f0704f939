//! `ProbeTunnels` and the `Probes` service: tests of a node's tunnels with real packets, and the reading of its clock.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use futures_util::StreamExt;
use meshgate_identity::NodeName;
use meshgate_proto::admin::probes_server::Probes;
use meshgate_proto::{NOT_PROBED, admin as pb};
use meshgate_tunnel::PROBE_TIMEOUT;
use tonic::{Request, Response, Status};

use super::{InspectService, Inspector, NODE_CLOCK, Reply, SAMPLE_TUNNELS, diagnostics, encode};
use crate::admin::edits::unix_ms;
use crate::admin::fan_out::NodeError;
use crate::admin::{AdminContext, NO_TRANSPORT};

/// The most tunnels that a node probes at a time.
const MAX_PROBES_AT_ONCE: usize = 32;

/// No further probe starts after this long, which includes the wait for an earlier call to end.
const PROBE_START_TIME: Duration = Duration::from_secs(10);

/// The time allowed for reaching a node and for its response.
const MARGIN: Duration = Duration::from_secs(2);

#[tonic::async_trait]
impl Probes for InspectService {
    async fn sample_tunnels(&self, call: Request<pb::SampleTunnelsRequest>) -> Reply<pb::ProbeTunnelsResponse> {
        let pb::SampleTunnelsRequest { node, targets, .. } = call.into_inner();
        if targets == 0 {
            return Err(Status::invalid_argument("targets: must be at least 1"));
        }
        Ok(Response::new(request(self, &self.node(&node), SAMPLE_TUNNELS, encode(&targets)).await))
    }

    async fn read_clock(&self, call: Request<pb::ReadClockRequest>) -> Reply<pb::ReadClockResponse> {
        let node = self.node(&call.get_ref().node);
        let mut response = pb::ReadClockResponse::default();
        match self.fan_out.ask(&node, NODE_CLOCK, Bytes::new(), MARGIN).await {
            Ok(now_ms) => response.now_ms = now_ms,
            // An older peer sends its time only together with all its metrics.
            Err(NodeError::Older) => {
                let diagnostics = diagnostics::get(self, &node).await;
                response.now_ms = diagnostics.now_ms;
                response.missing = diagnostics.missing;
            }
            Err(error) => response.missing.push(error.of(&node)),
        }
        Ok(Response::new(response))
    }
}

/// This node's time, in Unix milliseconds.
pub(super) fn clock() -> i64 {
    unix_ms(SystemTime::now())
}

/// Makes a node probe its tunnels.
pub(super) async fn request(
    service: &InspectService,
    node: &NodeName,
    method: &str,
    body: Bytes,
) -> pb::ProbeTunnelsResponse {
    let probed = service.fan_out.ask(node, method, body, PROBE_START_TIME + PROBE_TIMEOUT + MARGIN).await;
    probed.unwrap_or_else(|error| not_probed(node, &error))
}

fn not_probed(node: &NodeName, error: &NodeError) -> pb::ProbeTunnelsResponse {
    pb::ProbeTunnelsResponse { probes: Vec::new(), missing: vec![error.of(node)] }
}

/// Probes the tunnels from this node to at most `max_targets` other gateways. Calls take turns.
pub(super) async fn send(inspector: &Inspector, max_targets: usize) -> pb::ProbeTunnelsResponse {
    let (state, last_start) = (&inspector.state, Instant::now() + PROBE_START_TIME);
    let refuse = |problem: &str| not_probed(&state.context.node, &NodeError::Failed(problem.to_owned()));
    if !state.is_gateway {
        return refuse("is not a gateway");
    }
    let Ok(_turn) = tokio::time::timeout_at(last_start.into(), inspector.probing.acquire()).await else {
        return refuse("is busy with another probe; retry in a moment");
    };
    let mut ring = state.gateways();
    if let Some(applied) = state.context.current() {
        ring.sort_by_cached_key(|node| applied.table.zone_of_node(&node.0));
    }
    let targets = targets(&ring, &state.context.node, max_targets);
    let probes = Vec::from_iter(targets.map(|to| probe(Arc::clone(&state.context), to.clone(), last_start)));
    let mut probes: Vec<_> = futures_util::stream::iter(probes).buffer_unordered(MAX_PROBES_AT_ONCE).collect().await;
    probes.sort_by(|a, b| a.to.cmp(&b.to));
    pb::ProbeTunnelsResponse { probes, missing: Vec::new() }
}

/// At most `max` other nodes, at even distances around a ring that is sorted by zone. All nodes use the same distances,
/// so each is a target equally often.
fn targets<'r>(ring: &'r [NodeName], own: &NodeName, max: usize) -> impl Iterator<Item = &'r NodeName> + use<'r> {
    let start = ring.iter().position(|node| node == own).unwrap_or_default();
    let others = ring.len().saturating_sub(1);
    let count = others.min(max);
    (0..count).map(move |step| &ring[(start + 1 + step * others / count) % ring.len()])
}

async fn probe(context: Arc<AdminContext>, to: NodeName, last_start: Instant) -> pb::TunnelProbe {
    let failed = |problem| pb::TunnelProbe { problem, transport: NO_TRANSPORT.to_owned(), ..Default::default() };
    let is_alive = context.members.borrow().node(&to).is_some_and(|member| member.alive);
    let probe = if !is_alive {
        failed(format!("{to} {}", NodeError::Dead))
    } else if Instant::now() > last_start {
        failed(NOT_PROBED.to_owned())
    } else {
        context.surroundings.probe_tunnel(&to).await.unwrap_or_else(|| failed("there is no tunnel".to_owned()))
    };
    pb::TunnelProbe { from: context.node.to_string(), to: to.to_string(), ..probe }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeSet, HashMap};

    use super::*;

    /// Three zones of different sizes. A name begins with its zone.
    fn ring(nodes: usize) -> Vec<NodeName> {
        let zone = |number: usize| ["a", "a", "a", "b", "b", "c"][number * 6 / nodes];
        (0..nodes).map(|number| format!("{}-{number}", zone(number)).as_str().into()).collect()
    }

    #[test]
    fn each_of_5000_nodes_probes_eight_others_in_all_zones_and_is_probed_eight_times() {
        let ring = ring(5000);
        let mut probed = HashMap::<&NodeName, usize>::new();
        for own in &ring {
            let chosen = BTreeSet::from_iter(targets(&ring, own, 8));
            assert!(chosen.len() == 8 && !chosen.contains(own), "{own}: {chosen:?}");
            assert_eq!(BTreeSet::from_iter(chosen.iter().map(|node| &node.0[..1])).len(), 3, "{own}: {chosen:?}");
            chosen.into_iter().for_each(|node| *probed.entry(node).or_default() += 1);
        }
        assert!(probed.len() == 5000 && probed.values().all(|times| *times == 8));
    }

    #[test]
    fn a_node_with_enough_probes_reaches_each_other_node_once() {
        for (nodes, max) in [(1, 8), (2, 8), (9, 8), (200, usize::MAX)] {
            let ring = ring(nodes);
            assert_eq!(Vec::from_iter(targets(&ring, &ring[0], max)), Vec::from_iter(&ring[1..]));
        }
    }
}
