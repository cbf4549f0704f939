//! Reports the state of this node's enrolled pods, to the admin API and as metrics.

use std::collections::BTreeMap;
use std::fmt;

use meshgate_ambient::node_status::{NodeStatus, PluginState};
use meshgate_ambient::peer::{CapturedPods, PodStatus};
use meshgate_core::snapshot::MeshMode;
use meshgate_dataplane::proxy::ProxyMetrics;
use meshgate_proto::admin as pb;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;

use crate::admin::ambient::{CAPTURED, FAILED};

/// This node's enrolled pods with their traffic. Empty without the ambient mesh.
pub(super) fn enrolled_pods(pods: &CapturedPods, metrics: &ProxyMetrics) -> pb::ListPodsResponse {
    if !pods.is_enabled() {
        return pb::ListPodsResponse::default();
    }
    let limitations = BTreeMap::from_iter(pods.limitations().borrow().clone());
    let report = |status: PodStatus| {
        let (protected, plain) = metrics.workloads.sent_by(&status.pod);
        pb::MeshPod {
            namespace: status.pod.namespace.to_string(),
            name: status.pod.name.to_string(),
            mode: status.mode.name().to_owned(),
            capture: capture(&status).to_owned(),
            problem: status.problem.or_else(|| limitations.get(&status.pod).cloned()).unwrap_or_default(),
            protected,
            plain,
            ..pb::MeshPod::default()
        }
    };
    let node = pb::MeshNode { fallbacks: pods.fallbacks(), ..pb::MeshNode::default() };
    pb::ListPodsResponse { pods: pods.status().into_iter().map(report).collect(), nodes: vec![node] }
}

/// Empty without the ambient mesh.
pub(super) fn node_status(pods: &CapturedPods) -> pb::NodeStatus {
    let mut status = pb::NodeStatus::default();
    if pods.is_enabled() {
        let NodeStatus { plugin, kernel, .. } = pods.node_status();
        status.plugin = plugin.state.name().to_owned();
        status.plugin_detail = plugin.detail;
        status.kernel_problem = kernel.problem.unwrap_or_default();
        status.kernel_limitation = kernel.limitation.unwrap_or_default();
    }
    status
}

fn capture(status: &PodStatus) -> &'static str {
    if status.problem.is_none() { CAPTURED } else { FAILED }
}

/// Registers the metrics of enrolled pods, if this peer has the ambient mesh.
pub(super) fn register(pods: &CapturedPods, registry: &mut Registry) {
    if pods.is_enabled() {
        registry.register_collector(Box::new(PodCollector(pods.clone())));
    }
}

/// Reads the pods' state when metrics are scraped.
struct PodCollector(CapturedPods);

impl fmt::Debug for PodCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PodCollector")
    }
}

impl Collector for PodCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // metrics.md#ambient-mesh: counter
        let help = "Connections of permissive pods that were not captured, because no peer was serving. Only with \
            `ambient`";
        let descriptor = encoder.encode_descriptor("meshgate_ambient_fallbacks", help, None, MetricType::Counter)?;
        ConstCounter::new(self.0.fallbacks()).encode(descriptor)?;
        // metrics.md#ambient-mesh: gauge by state
        let help = "1 for the state of the CNI plugin on this node, and 0 for the others. Only with `ambient`";
        let mut family = encoder.encode_descriptor("meshgate_ambient_cni_plugin", help, None, MetricType::Gauge)?;
        let current = self.0.node_status().plugin.state;
        for state in PluginState::ALL {
            ConstGauge::new(i64::from(*state == current)).encode(family.encode_family(&[("state", state.name())])?)?;
        }
        // metrics.md#ambient-mesh: gauge by mode, capture
        let help = "Enrolled pods of this node, by mode and by whether they are `captured` or capture `failed`. Only \
            with `ambient`";
        let mut family = encoder.encode_descriptor("meshgate_ambient_pods", help, None, MetricType::Gauge)?;
        let pods = self.0.status();
        for mode in [MeshMode::Permissive, MeshMode::Strict] {
            for state in [CAPTURED, FAILED] {
                let count = pods.iter().filter(|pod| pod.mode == mode && capture(pod) == state).count();
                let labels = [("mode", mode.name()), ("capture", state)];
                ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
