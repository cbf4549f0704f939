//! Exports request spans to an OpenTelemetry collector in the background. Unless tracing is configured, requests do no
//! work for it and `traceparent` is forwarded unchanged.

mod gateway;

use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Context as _;
use http::{HeaderMap, HeaderValue, request};
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{Span as _, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span as Recorded};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::access_log::text;
pub(crate) use super::span_export::EXPORT_TIMEOUT;
use super::span_export::ExportThread;
pub(crate) use super::span_queue::Batch;
use super::span_queue::{QueueLimits, SpanQueue};
pub use gateway::GatewaySpans;

/// The name of the instrumentation scope.
const SCOPE: &str = "meshgate";

/// The header that names a request's trace and its parent (W3C Trace Context 3.2).
pub(crate) const TRACEPARENT: &str = "traceparent";

/// The header with the vendor data of a trace (W3C Trace Context 3.3).
const TRACESTATE: &str = "tracestate";

/// The most spans that may wait for export. Further ones are dropped.
const QUEUE: usize = 8_192;

/// Creates spans. Queued spans are flushed on drop.
pub struct Spans {
    tracer: SdkTracer,
    sample_ratio: f64,
    export_failures: Counter,
    queue: Arc<SpanQueue>,
    _export: ExportThread,
}

/// The span of one request, sent when it is dropped.
pub struct Span {
    recorded: Recorded,
    queue: Arc<SpanQueue>,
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
    /// Starts exporting the spans of `node`. The collector need not be reachable yet.
    ///
    /// # Errors
    /// `endpoint` is not a valid URL, or it is an `https` URL and no CA can be loaded.
    pub fn open(endpoint: &str, sample_ratio: f64, node: &str) -> anyhow::Result<Spans> {
        let export_failures = Counter::default();
        let queue = Arc::new(SpanQueue::new(QueueLimits { collectors: 1, spans: QUEUE, bytes: usize::MAX }));
        let export = ExportThread::start(endpoint, node, Arc::clone(&queue), export_failures.clone());
        let export = export.with_context(|| format!("traces.endpoint: {endpoint}"))?;
        let tracer = tracer(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(sample_ratio))));
        Ok(Spans { tracer, sample_ratio, export_failures, queue, _export: export })
    }

    /// Registers the exporter's metrics.
    pub fn register(&self, registry: &mut Registry) {
        // metrics.md#process: counter
        let help = "Batches of spans that were lost because their export failed. Only with `traces`";
        registry.register("meshgate_trace_export_failures", help, self.export_failures.clone());
    }

    /// Starts a span if the request is sampled, and makes it the parent in `traceparent`. If the client sent no trace
    /// context, the header is also set for an unsampled request, to pass the sampling decision on.
    pub fn begin(&self, parts: &mut request::Parts) -> Option<Span> {
        let recorded = start(&self.tracer, None, &parent_of(parts), parts)?;
        Some(Span { recorded, queue: Arc::clone(&self.queue), destination: None })
    }
}

/// A tracer that exports nothing itself. A [`Span`] queues its data when it ends.
fn tracer(sampler: Sampler) -> SdkTracer {
    SdkTracerProvider::builder().with_sampler(sampler).build().tracer(SCOPE)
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

impl Span {
    /// Sets an attribute. Use the OpenTelemetry semantic conventions where they define a name.
    pub fn set_attribute(&mut self, name: &'static str, value: impl Into<Value>) {
        self.recorded.set_attribute(KeyValue::new(name, value));
    }

    /// The name of [`Span::set_attribute`] in 0.1.0.
    #[doc(hidden)]
    pub fn note(&mut self, name: &'static str, value: impl Into<Value>) {
        self.set_attribute(name, value);
    }

    /// Marks the span as failed.
    pub fn failed(&mut self, reason: &'static str) {
        self.set_attribute("error.type", reason);
        self.recorded.set_status(Status::error(reason));
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let Some(mut data) = self.recorded.exported_data() else { return };
        data.end_time = SystemTime::now();
        let gateway = self.destination.take().map(|destination| destination.finish(&mut data));
        self.queue.push(gateway, data);
    }
}
