//! `ListTunnels`: each gateway's view of its tunnels.
//!
//! A large mesh has too many pairs of nodes to list. Each node then gets a share of the rows, for its worst tunnels.

use futures_util::StreamExt;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;

use super::{Budget, InspectService, Inspector, MAX_RESPONSE_BYTES, NODE_TUNNELS, by_node, encode};
use crate::admin::fan_out::NodeError;
use crate::admin::{NO_TRANSPORT, count};

/// The most gateways of which all pairs are listed.
const MAX_COMPLETE_GATEWAYS: usize = 100;

/// The rows that the nodes of a larger mesh share.
const MAX_ROWS: usize = 20_000;

/// This node's tunnels. One without a connection has the transport `none`. `share` is 0 for all tunnels, which is also
/// how the empty request of an older peer reads.
pub(super) fn report(inspector: &Inspector, share: &u32) -> pb::ListTunnelsResponse {
    let context = &inspector.state.context;
    let describe = |to: NodeName| {
        let unconnected = || pb::Tunnel { transport: NO_TRANSPORT.to_owned(), ..Default::default() };
        let tunnel = context.surroundings.tunnel(&to).unwrap_or_else(unconnected);
        pb::TunnelInfo { from: String::new(), to: to.to_string(), tunnel: Some(tunnel) }
    };
    let others = inspector.state.gateways().into_iter().filter(|node| *node != context.node);
    let mut tunnels = others.map(describe).collect();
    let missing = keep_worst(&mut tunnels, *share).then(|| NodeError::TooLarge.of(&context.node));
    pb::ListTunnelsResponse { tunnels, missing: Vec::from_iter(missing) }
}

pub(super) async fn list(service: &InspectService) -> pb::ListTunnelsResponse {
    let (mut tunnels, mut missing, mut budget) = (Vec::new(), Vec::new(), Budget(MAX_RESPONSE_BYTES));
    let gateways = service.state.gateways();
    let share = share_of_rows(gateways.len());
    let mut reports = service.fan_out.ask_each::<pb::ListTunnelsResponse>(gateways, NODE_TUNNELS, encode(&share));
    while let Some((node, report)) = reports.next().await {
        let added = report.and_then(|mut report| {
            // An older peer ignores its share.
            let has_more = keep_worst(&mut report.tunnels, share) || !report.missing.is_empty();
            let own = report.tunnels.into_iter().map(|tunnel| pb::TunnelInfo { from: node.to_string(), ..tunnel });
            let (own, truncated) = budget.fill(own);
            tunnels.extend(own);
            if has_more || truncated { Err(NodeError::TooLarge) } else { Ok(()) }
        });
        missing.extend(added.err().map(|error| error.of(&node)));
    }
    tunnels.sort_by(|a, b| (&a.from, &a.to).cmp(&(&b.from, &b.to)));
    pb::ListTunnelsResponse { tunnels, missing: by_node(missing) }
}

/// The rows that one node may fill, or 0 for no limit.
fn share_of_rows(gateways: usize) -> u32 {
    if gateways <= MAX_COMPLETE_GATEWAYS { 0 } else { count(MAX_ROWS / gateways).max(1) }
}

/// Unless `share` is 0, keeps that many connected tunnels: those over TCP first, and then by loss and round-trip time.
/// Returns whether a connected one was left out.
fn keep_worst(tunnels: &mut Vec<pb::TunnelInfo>, share: u32) -> bool {
    if share == 0 {
        return false;
    }
    tunnels.retain(|info| info.tunnel.as_ref().is_some_and(|tunnel| tunnel.transport != NO_TRANSPORT));
    let badness = |info: &pb::TunnelInfo| {
        // The bits of a float that is not negative are in the order of its value.
        info.tunnel.as_ref().map(|it| (it.transport == "tcp", it.loss_percent.to_bits(), it.rtt_ms.to_bits()))
    };
    tunnels.sort_by_key(|info| std::cmp::Reverse(badness(info)));
    let has_more = tunnels.len() > share as usize;
    tunnels.truncate(share as usize);
    has_more
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tunnel(to: &str, transport: &str, loss_percent: f64, rtt_ms: f64) -> pb::TunnelInfo {
        let tunnel = pb::Tunnel { transport: transport.to_owned(), loss_percent, rtt_ms, ..Default::default() };
        pb::TunnelInfo { from: String::new(), to: to.to_owned(), tunnel: Some(tunnel) }
    }

    #[test]
    fn one_of_5000_nodes_lists_its_four_worst_tunnels_and_says_if_it_has_more() {
        let mut tunnels = vec![tunnel("fine", "quic", 0.0, 1.0); 4995];
        tunnels.extend([tunnel("slow", "quic", 0.0, 80.0), tunnel("unused", NO_TRANSPORT, 0.0, 0.0)]);
        tunnels.extend([tunnel("lossy", "quic", 2.5, 1.0), tunnel("blocked", "tcp", 0.0, 1.0)]);
        assert!(!keep_worst(&mut tunnels, share_of_rows(MAX_COMPLETE_GATEWAYS)));
        assert_eq!(tunnels.len(), 4999);
        assert!(keep_worst(&mut tunnels, share_of_rows(5000)));
        assert_eq!(Vec::from_iter(tunnels.iter().map(|info| &*info.to)), ["blocked", "lossy", "slow", "fine"]);

        let mut unused = vec![tunnel("unused", NO_TRANSPORT, 0.0, 0.0); 4999];
        assert!(!keep_worst(&mut unused, share_of_rows(5000)) && unused.is_empty());
    }
}
