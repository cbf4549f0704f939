//! Finished spans that wait for export, in one bounded batch for each collector.

use std::collections::HashMap;

use meshgate_core::snapshot::Key;
use opentelemetry::{KeyValue, Value};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::SpanData;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use prost::Message as _;
use tokio::sync::Notify;

/// The number of waiting spans that is worth an export before the next regular one.
pub(super) const FULL_BATCH: usize = 512;

/// The encoded size of a span without its texts, at most.
const SPAN_OVERHEAD: usize = 128;

/// The same for an attribute.
const ATTRIBUTE_OVERHEAD: usize = 16;

/// The bounds of a queue. Further spans are dropped.
pub(super) struct QueueLimits {
    pub collectors: usize,
    /// For each collector.
    pub spans: usize,
    /// For each collector, once encoded.
    pub bytes: usize,
}

/// The waiting spans, by the Gateway whose collector gets them. `None` stands for the peer's collector.
pub(super) struct SpanQueue {
    limits: QueueLimits,
    batches: Mutex<HashMap<Option<Key>, Batch>>,
    /// Notified when a batch reaches [`FULL_BATCH`] spans.
    pub filled: Notify,
    /// Notified when a batch gets its first span.
    pub begun: Notify,
    lost: Family<[(&'static str, &'static str); 1], Counter>,
}

/// The spans for one collector.
#[derive(Default)]
pub(crate) struct Batch {
    pub(super) spans: Vec<SpanData>,
    bytes: usize,
}

impl SpanQueue {
    pub(super) fn new(limits: QueueLimits) -> Self {
        SpanQueue {
            limits,
            batches: Mutex::default(),
            filled: Notify::new(),
            begun: Notify::new(),
            lost: Family::default(),
        }
    }

    /// Exports the losses, if this is the queue for the collectors of policies.
    pub(super) fn register_for_policies(&self, registry: &mut Registry) {
        // metrics.md#route-policies: counter by reason
        let help = "Spans that did not reach an XTelemetryPolicy's collector: `queue_full` or `export_failed`";
        registry.register("meshgate_policy_spans_lost", help, self.lost.clone());
    }

    /// Queues a span, or counts it as lost.
    pub(super) fn push(&self, gateway: Option<Key>, span: SpanData) {
        let bytes = encoded_size(&span);
        let mut batches = self.batches.lock();
        let has_batch = batches.len() < self.limits.collectors || batches.contains_key(&gateway);
        match has_batch.then(|| batches.entry(gateway).or_default()) {
            Some(batch) if batch.count() < self.limits.spans && batch.bytes + bytes <= self.limits.bytes => {
                batch.bytes += bytes;
                batch.spans.push(span);
                match batch.count() {
                    1 => self.begun.notify_one(),
                    FULL_BATCH => self.filled.notify_one(),
                    _ => {}
                }
            }
            _ => self.count_lost("queue_full", 1),
        }
    }

    /// Removes and returns the batches that `is_wanted` selects.
    pub(super) fn take(&self, is_wanted: impl Fn(Option<&Key>) -> bool) -> Vec<(Option<Key>, Batch)> {
        self.batches.lock().extract_if(|gateway, _| is_wanted(gateway.as_ref())).collect()
    }

    pub(super) fn count_lost(&self, reason: &'static str, spans: usize) {
        self.lost.get_or_create(&[("reason", reason)]).inc_by(spans as u64);
    }
}

/// An estimate of a span's size in OTLP, which spares the request's thread the encoding.
fn encoded_size(span: &SpanData) -> usize {
    let of_attribute = |attribute: &KeyValue| {
        let text = if let Value::String(text) = &attribute.value { text.as_str() } else { "" };
        ATTRIBUTE_OVERHEAD + attribute.key.as_str().len() + text.len()
    };
    let attributes: usize = span.attributes.iter().map(of_attribute).sum();
    SPAN_OVERHEAD + span.name.len() + span.span_context.trace_state().header().len() + attributes
}

impl Batch {
    /// The number of spans.
    pub(crate) fn count(&self) -> usize {
        self.spans.len()
    }

    /// The OTLP request that exports the spans of `node`, by the encoder that `opentelemetry_otlp` calls too.
    pub(crate) fn encode(self, node: &str, service_name: Option<&str>) -> Vec<u8> {
        let resource_spans = group_spans_by_resource_and_scope(self.spans, &(&resource(node, service_name)).into());
        ExportTraceServiceRequest { resource_spans }.encode_to_vec()
    }
}

/// Describes this process. `OTEL_RESOURCE_ATTRIBUTES` overrides the defaults, and `OTEL_SERVICE_NAME` overrides both.
/// A policy's `service_name` overrides all of them.
pub(super) fn resource(node: &str, service_name: Option<&str>) -> Resource {
    let name = service_name
        .map(str::to_owned)
        .or_else(|| std::env::var("OTEL_SERVICE_NAME").ok())
        .filter(|name| !name.is_empty());
    Resource::builder_empty()
        .with_service_name("meshgate")
        .with_attribute(KeyValue::new("k8s.node.name", node.to_owned()))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::Kind;
    use opentelemetry::trace::{Tracer as _, TracerProvider as _};
    use opentelemetry_sdk::trace::SdkTracerProvider;

    use super::*;

    #[test]
    fn each_collector_has_its_own_bounds() {
        let queue = SpanQueue::new(QueueLimits { collectors: 2, spans: 15, bytes: 100_000 });
        let tracer = SdkTracerProvider::builder().build().tracer("test");
        for (gateway, size) in [("large", 10_000), ("small", 1), ("third", 1)] {
            let span = tracer.start("x".repeat(size)).exported_data().unwrap();
            (0..20).for_each(|_| queue.push(Some(Key::new(Kind::Gateway, "edge", gateway)), span.clone()));
        }
        let mut counts = Vec::from_iter(queue.take(|_| true).iter().map(|(_, batch)| batch.count()));
        counts.sort_unstable();
        assert_eq!(counts, [9, 15]);
        assert_eq!(queue.lost.get_or_create(&[("reason", "queue_full")]).get(), 36);
    }
}
