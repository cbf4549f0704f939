//! Exports request spans to an OpenTelemetry collector in the background. Unless tracing is configured, requests do no
//! work for it and `traceparent` is forwarded unchanged.

mod gateway;

use std::time::Duration;

use anyhow::Context as _;
use http::{HeaderMap, HeaderValue, request};
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{Span as _, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Sampler, SdkTracer, SdkTracerProvider, Span as Recorded,
};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::access_log::text;
pub(crate) use super::span_export::EXPORT_TIMEOUT;
use super::span_export::Exporter;
pub(crate) use gateway::Batch;
pub use gateway::GatewaySpans;

/// The name of the instrumentation scope.
const SCOPE: &str = "meshgate";

/// The header that names a request's trace and its parent (W3C Trace Context 3.2).
pub const TRACEPARENT: &str = "traceparent";

/// The header with the vendor data of a trace (W3C Trace Context 3.3).
const TRACESTATE: &str = "tracestate";

/// The most spans that may wait for export. Further ones are dropped.
const QUEUE: usize = 8_192;

/// How often spans are exported.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Creates spans. Queued spans are flushed on drop.
pub struct Spans {
    tracer: SdkTracer,
    sample_ratio: f64,
    export_failures: Counter,
    _provider: SdkTracerProvider,
}

/// The span of one request, sent when it is dropped.
pub struct Span {
    recorded: Recorded,
    /// Set if the span goes to a Gateway's own collector.
    destination: Option<Box<gateway::Destination>>,
}

/// Reads the context that a client sent.
struct HeaderExtractor<'h>(&'h HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

impl Spans {
    /// Starts exporting the spans of `node`. The collector need not be reachable yet. Must be called inside the Tokio
    /// runtime that will run the exporter.
    ///
    /// # Errors
    /// `endpoint` is not a valid URL, or it is an `https` URL and no CA can be loaded.
    pub fn open(endpoint: &str, sample_ratio: f64, node: &str) -> anyhow::Result<Spans> {
        let export_failures = Counter::default();
        let exporter = Exporter::new(endpoint, export_failures.clone());
        let exporter = exporter.with_context(|| format!("traces.endpoint: {endpoint}"))?;
        let config =
            BatchConfigBuilder::default().with_max_queue_size(QUEUE).with_scheduled_delay(EXPORT_INTERVAL).build();
        let processor = BatchSpanProcessor::builder(exporter).with_batch_config(config).build();
        let provider = SdkTracerProvider::builder()
            .with_span_processor(processor)
            .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(sample_ratio))))
            .with_resource(resource(node, None))
            .build();
        Ok(Spans { tracer: provider.tracer(SCOPE), sample_ratio, export_failures, _provider: provider })
    }

    /// Registers the exporter's metrics.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Batches of spans that were lost because their export failed";
        registry.register("meshgate_trace_export_failures", help, self.export_failures.clone());
    }

    /// Starts a span if the request is sampled, and makes it the parent in `traceparent`. If the client sent no trace
    /// context, the header is also set for an unsampled request, to pass the sampling decision on.
    pub fn begin(&self, parts: &mut request::Parts) -> Option<Span> {
        let recorded = start(&self.tracer, None, &parent_of(parts), parts)?;
        Some(Span { recorded, destination: None })
    }
}

/// The trace context that the client sent.
fn parent_of(parts: &request::Parts) -> Context {
    TraceContextPropagator::new().extract_with_context(&Context::new(), &HeaderExtractor(&parts.headers))
}

/// Starts a span and updates the request's trace context. Without a `name`, the span is named after the method.
fn start(tracer: &SdkTracer, name: Option<&str>, parent: &Context, parts: &mut request::Parts) -> Option<Recorded> {
    let name = name.map_or_else(|| text(parts.method.as_str().as_bytes()), str::to_owned);
    let span = tracer.span_builder(name).with_kind(SpanKind::Server).start_with_context(tracer, parent);
    let context = span.span_context();
    let has_parent = parent.span().span_context().is_valid();
    if !has_parent {
        // It belongs to another trace than the one that starts here.
        parts.headers.remove(TRACESTATE);
    }
    if span.is_recording() || !has_parent {
        let (trace, id, flags) = (context.trace_id(), context.span_id(), context.trace_flags().to_u8());
        if let Ok(value) = HeaderValue::try_from(format!("00-{trace:032x}-{id:016x}-{flags:02x}")) {
            parts.headers.insert(TRACEPARENT, value);
        }
    }
    let method = KeyValue::new("http.request.method", text(parts.method.as_str().as_bytes()));
    let mut span = Some(span).filter(Recorded::is_recording)?;
    span.set_attribute(method);
    Some(span)
}

/// Describes this process. `OTEL_RESOURCE_ATTRIBUTES` overrides the defaults, and `OTEL_SERVICE_NAME` overrides both.
/// A policy's `service_name` overrides all of them.
fn resource(node: &str, service_name: Option<&str>) -> Resource {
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

impl Span {
    /// Sets an attribute. Use the OpenTelemetry semantic conventions where they define a name.
    pub fn set_attribute(&mut self, name: &'static str, value: impl Into<Value>) {
        self.recorded.set_attribute(KeyValue::new(name, value));
    }

    /// Marks the span as failed.
    pub fn failed(&mut self, reason: &'static str) {
        self.set_attribute("error.type", reason);
        self.recorded.set_status(Status::error(reason));
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if let Some(destination) = self.destination.take()
            && let Some(data) = self.recorded.exported_data()
        {
            destination.finish(data);
        }
    }
}
