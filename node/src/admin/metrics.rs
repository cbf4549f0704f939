//! The metrics about certificates, the leader, findings and other peers. They are computed when they are scraped.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;

use super::inspect::NodeState;
use super::leader::{LeaderService, severity_name};

/// The most certificates of one kind that have a series. Those that expire first are kept.
const MAX_CERTIFICATE_SERIES: usize = 1000;

/// Reads the node's state for a scrape.
pub(crate) struct StateCollector(pub Arc<NodeState>);

impl fmt::Debug for StateCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateCollector")
    }
}

impl Collector for StateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.certificates(&mut encoder)?;
        self.peers(&mut encoder)?;
        let leading = self.0.context.leader_service();
        let help = "1 on the leader, otherwise 0";
        let descriptor = encoder.encode_descriptor("meshgate_leader", help, None, MetricType::Gauge)?;
        ConstGauge::new(i64::from(leading.is_some())).encode(descriptor)?;
        leading.map_or(Ok(()), |leader| self.of_leader(&leader, &mut encoder))
    }
}

impl StateCollector {
    fn certificates(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (name, help) = ("meshgate_certificate_expiry_timestamp_seconds", "When a certificate expires, Unix time");
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let state = &self.0;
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
        let leader = self.0.context.leader_claim().map(|claim| claim.node);
        let help = "1 with the leader's node, or 0 while this peer knows of no leader";
        let mut family = encoder.encode_descriptor("meshgate_leader_known", help, None, MetricType::Gauge)?;
        let labels = [("leader", leader.as_ref().map_or("", |node| &*node.0))];
        ConstGauge::new(i64::from(leader.is_some())).encode(family.encode_family(&labels)?)?;

        let help = "1 if gossip considers another node alive, 0 if dead";
        let mut family = encoder.encode_descriptor("meshgate_peer_up", help, None, MetricType::Gauge)?;
        let peers = self.0.peers_up.borrow().clone();
        for (node, up) in peers {
            ConstGauge::new(i64::from(up)).encode(family.encode_family(&[("peer", &*node.0)])?)?;
        }
        Ok(())
    }

    fn of_leader(&self, leader: &LeaderService, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Current findings, by code and severity";
        let mut family = encoder.encode_descriptor("meshgate_findings", help, None, MetricType::Gauge)?;
        for ((code, severity), count) in leader.findings_by_code() {
            let labels = [("code", code), ("severity", severity_name(severity))];
            ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX)).encode(family.encode_family(&labels)?)?;
        }
        let (name, help) = ("meshgate_config_propagation_seconds", "Time until a revision is live on all peers");
        self.0.edits.propagation.encode(encoder.encode_descriptor(name, help, None, MetricType::Histogram)?)
    }
}
