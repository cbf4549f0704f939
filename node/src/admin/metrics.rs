//! The metrics about certificates, the leader, findings and other peers. They are computed when they are scraped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use meshgate_config::Config;
use meshgate_identity::NodeName;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::inspect::NodeState;
use super::leader::{LeaderService, severity_name};
use super::mesh_health::PeersUp;

/// The most certificates of one kind that have a series. Those that expire first are kept.
const MAX_CERTIFICATE_SERIES: usize = 1000;

/// The default of `kubernetes.fullMetricsMaxNodes`.
const FULL_METRICS_MAX_NODES: usize = 100;

/// The live peers, and the most dead ones, that have a series in a large mesh.
const LISTED_LIVE_PEERS: usize = 2;
const MAX_LISTED_DEAD_PEERS: usize = 16;

/// The most gateways with which there are series about every other peer. Directory mode has no key for it, and so no
/// limit.
pub(crate) fn full_metrics_max_nodes(config: &Config, configured: Option<u32>) -> usize {
    let default = if config.kubernetes.is_some() { FULL_METRICS_MAX_NODES } else { usize::MAX };
    configured.map_or(default, |nodes| nodes as usize)
}

/// Reads the node's state for a scrape.
pub(crate) struct StateCollector {
    pub state: Arc<NodeState>,
    pub full_metrics_max_nodes: usize,
}

impl fmt::Debug for StateCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateCollector")
    }
}

impl Collector for StateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.certificates(&mut encoder)?;
        self.peers(&mut encoder)?;
        let leading = self.state.context.leader_service();
        // metrics.md#configuration: gauge
        let help = "1 on the leader, otherwise 0";
        let descriptor = encoder.encode_descriptor("meshgate_leader", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(leading.is_some())).encode(descriptor)?;
        leading.map_or(Ok(()), |leader| self.of_leader(&leader, &mut encoder))
    }
}

impl StateCollector {
    fn certificates(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        // metrics.md#certificates: gauge by kind, name
        let help = "When a certificate expires, in Unix time. For each kind, only the 1,000 that expire first have a \
            series";
        let mut family = encoder.encode_descriptor(
            "meshgate_certificate_expiry_timestamp_seconds",
            help,
            None,
            MetricType::Gauge,
        )?;
        let state = &self.state;
        let applied = state.context.current().filter(|_| state.is_gateway);
        let configured = applied.map(|applied| state.certificates.of_configuration(&applied)).unwrap_or_default();
        let of_mesh = state.certificates.of_mesh(&state.context);
        let mut series: BTreeMap<&str, usize> = BTreeMap::new();
        for certificate in of_mesh.iter().chain(configured.iter()) {
            let of_kind = series.entry(&certificate.kind).or_default();
            *of_kind += 1;
            if *of_kind <= MAX_CERTIFICATE_SERIES {
                let labels = [("kind", certificate.kind.as_str()), ("name", certificate.name.as_str())];
                ConstGauge::new(certificate.not_after).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }

    fn peers(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let leader = self.state.context.leader_claim().map(|claim| claim.node);
        // metrics.md#configuration: gauge by leader
        let help = "1 with the leader's node name, or 0 with an empty name while this peer knows of no leader";
        let mut family = encoder.encode_descriptor("meshgate_leader_known", help, None, MetricType::Gauge)?;
        let labels = [("leader", leader.as_ref().map_or("", |node| &*node.0))];
        ConstGauge::new(i64::from(leader.is_some())).encode(family.encode_family(&labels)?)?;

        let members = Arc::clone(&self.state.context.members.borrow());
        let is_large =
            members.nodes().filter(|member| member.facts.roles.gateway).count() > self.full_metrics_max_nodes;
        let peers = self.state.peers_up.borrow().clone();
        // metrics.md#gossip: gauge by state
        let help = "Other nodes in gossip's view: `up` or `down`";
        let mut family = encoder.encode_descriptor("meshgate_peers", help, None, MetricType::Gauge)?;
        for (state, wanted) in [("up", true), ("down", false)] {
            let count = peers.values().filter(|up| **up == wanted).count();
            ConstGauge::new(count as u64).encode(family.encode_family(&[("state", state)])?)?;
        }

        // metrics.md#gossip: gauge by peer
        let help = "Gossip's view of each other node: 1 if alive, 0 if dead";
        let mut family = encoder.encode_descriptor("meshgate_peer_up", help, None, MetricType::Gauge)?;
        for (node, up) in if is_large { next_on_ring(&self.state.context.node, &peers) } else { peers } {
            ConstGauge::new(i64::from(up)).encode(family.encode_family(&[("peer", &*node.0)])?)?;
        }
        Ok(())
    }

    fn of_leader(&self, leader: &LeaderService, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        // metrics.md#configuration: gauge by code, severity
        let help = "Current findings. Only the leader exports it, and a code without findings has no series";
        let mut family = encoder.encode_descriptor("meshgate_findings", help, None, MetricType::Gauge)?;
        for ((code, severity), count) in leader.findings_by_code() {
            let labels = [("code", code), ("severity", severity_name(severity))];
            ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX)).encode(family.encode_family(&labels)?)?;
        }
        // metrics.md#configuration: histogram
        let help = "Time from the publication of a revision until it is live on all expected peers. Only the leader \
            exports it";
        self.state.edits.propagation.encode(encoder.encode_descriptor(
            "meshgate_config_propagation_seconds",
            help,
            None,
            MetricType::Histogram,
        )?)
    }
}

/// The first live and the first dead peers that follow `own` on a ring of all nodes.
///
/// Each node so has series on the two live peers before it, and `max by (peer)` over the mesh means what it means with
/// all series. Dead peers alone would not do: an isolated node sees all others dead, and nobody would contradict it.
fn next_on_ring(own: &NodeName, peers: &PeersUp) -> PeersUp {
    let start = ring_position(own);
    let mut listed = PeersUp::new();
    for (wanted, count) in [(true, LISTED_LIVE_PEERS), (false, MAX_LISTED_DEAD_PEERS)] {
        let nodes = peers.iter().filter(|(_, up)| **up == wanted);
        let mut nodes = Vec::from_iter(nodes.map(|(node, _)| (ring_position(node).wrapping_sub(start), node)));
        if nodes.len() > count {
            nodes.select_nth_unstable(count);
        }
        listed.extend(nodes.into_iter().take(count).map(|(_, node)| (node.clone(), wanted)));
    }
    listed
}

/// A hash on which all peers agree. It separates similar names, because the nodes of one zone or pool fail together.
fn ring_position(node: &NodeName) -> u64 {
    node.0.bytes().fold(0, |hash: u64, byte| {
        let product = (hash ^ u64::from(byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ (product >> 32)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mesh(size: usize, is_up: impl Fn(usize) -> bool) -> PeersUp {
        (0..size).map(|number| (format!("node-{number:04}").as_str().into(), is_up(number))).collect()
    }

    fn series_of(own: &NodeName, peers: &mut PeersUp) -> PeersUp {
        let own_entry = peers.remove_entry(own);
        let series = next_on_ring(own, peers);
        peers.extend(own_entry);
        series
    }

    #[test]
    fn a_peer_has_as_many_series_with_5000_members_as_with_3_and_few_more_if_all_die() {
        let own = "node-0000".into();
        assert_eq!(series_of(&own, &mut mesh(3, |_| true)).len(), 2);
        assert_eq!(series_of(&own, &mut mesh(5000, |_| true)).len(), 2);
        assert_eq!(series_of(&own, &mut mesh(5000, |_| false)).len(), MAX_LISTED_DEAD_PEERS);
    }

    #[test]
    fn the_series_of_all_live_peers_together_tell_the_state_of_every_node_after_a_third_is_lost() {
        let mut peers = mesh(600, |number| number >= 200);
        let live = Vec::from_iter(peers.iter().filter(|(_, up)| **up).map(|(node, _)| node.clone()));
        let all = PeersUp::from_iter(live.iter().flat_map(|own| series_of(own, &mut peers)));
        assert_eq!(all, peers);
    }
}
