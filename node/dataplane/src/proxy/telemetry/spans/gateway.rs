//! The spans of Gateways that have an XTelemetryPolicy: their sampling and custom attributes.

use std::net::IpAddr;
use std::sync::Arc;

use http::{Version, header, request};
use meshgate_core::snapshot::{AttributeSource, Key, Tracing};
use opentelemetry::trace::{Span as _, SpanContext, TraceContextExt as _};
use opentelemetry::{KeyValue, Value};
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SpanData};
use prometheus_client::registry::Registry;

use super::{Span, Spans, parent_of, start, tracer};
use crate::proxy::telemetry::access_log::text;
use crate::proxy::telemetry::span_queue::{Batch, QueueLimits, SpanQueue};

/// The most bytes of encoded spans that wait for export for one Gateway. Further spans are dropped.
const MAX_BATCH_BYTES: usize = 1024 * 1024;

/// The most Gateways whose spans wait for export.
const MAX_BATCHES: usize = 256;

/// The fraction of requests that are sampled if neither the policy nor the peer's configuration sets one.
const DEFAULT_SAMPLE_RATIO: f64 = 0.01;

/// Creates and queues the spans of Gateways that have their own collector.
pub struct GatewaySpans {
    /// The tracers for requests that are sampled, and for those that are not.
    sampled: SdkTracer,
    unsampled: SdkTracer,
    queue: Arc<SpanQueue>,
}

/// Where a span goes when it ends.
pub(super) struct Destination {
    gateway: Key,
    policy: Arc<Tracing>,
    /// The request headers that become attributes when the span ends.
    headers: http::HeaderMap,
}

impl Default for GatewaySpans {
    fn default() -> Self {
        let limits = QueueLimits { collectors: MAX_BATCHES, spans: usize::MAX, bytes: MAX_BATCH_BYTES };
        GatewaySpans {
            sampled: tracer(Sampler::AlwaysOn),
            unsampled: tracer(Sampler::AlwaysOff),
            queue: Arc::new(SpanQueue::new(limits)),
        }
    }
}

impl GatewaySpans {
    /// Registers the metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.queue.register_for_policies(registry);
    }

    /// Starts a span as [`Spans::begin`] does, with the policy's settings. `peer` has the default sampling rate.
    pub(crate) fn begin(
        &self,
        (gateway, policy): (&Key, &Arc<Tracing>),
        peer: Option<&Spans>,
        parts: &mut request::Parts,
    ) -> Option<Span> {
        let parent = parent_of(parts);
        let default = peer.map_or(DEFAULT_SAMPLE_RATIO, |spans| spans.sample_ratio);
        let is_sampled = rand::random::<f64>() < sample_ratio(policy, parent.span().span_context(), default);
        let tracer = if is_sampled { &self.sampled } else { &self.unsampled };
        let recorded = start(tracer, policy.span_name.as_deref(), &parent, parts)?;
        let destination = Box::new(Destination {
            gateway: gateway.clone(),
            policy: Arc::clone(policy),
            headers: http::HeaderMap::new(),
        });
        Some(Span { recorded, queue: Arc::clone(&self.queue), destination: Some(destination) })
    }

    /// Waits until a span has been queued.
    pub(crate) async fn first_span(&self) {
        self.queue.begun.notified().await;
    }

    /// Removes and returns the waiting spans of the Gateways that `is_wanted` selects.
    pub(crate) fn take_batches(&self, is_wanted: impl Fn(&Key) -> bool) -> Vec<(Key, Batch)> {
        let batches = self.queue.take(|gateway| gateway.is_some_and(&is_wanted));
        batches.into_iter().filter_map(|(gateway, batch)| Some((gateway?, batch))).collect()
    }

    /// Counts spans that were not exported.
    pub(crate) fn count_lost(&self, reason: &'static str, spans: usize) {
        self.queue.count_lost(reason, spans);
    }
}

/// The probability that a request with this parent is sampled.
fn sample_ratio(policy: &Tracing, parent: &SpanContext, default: f64) -> f64 {
    let ratio = |(numerator, denominator): (u32, u32)| f64::from(numerator) / f64::from(denominator.max(1));
    match parent.is_valid() && policy.parent_based != Some(false) {
        true if parent.is_sampled() => policy.parent_sampling.map_or(1.0, ratio),
        true => 0.0,
        false => policy.sampling.map_or(default, ratio),
    }
}

impl Span {
    /// Sets the policy's attributes that are known when the request arrives.
    pub(crate) fn copy_request_attributes(&mut self, parts: &request::Parts, client: IpAddr, port: u16) {
        let Some(destination) = &mut self.destination else { return };
        for (name, source) in &destination.policy.attributes {
            let value: Option<Value> = match source {
                AttributeSource::Literal(value) => Some(value.clone().into()),
                AttributeSource::Header(_) => None,
                AttributeSource::Attribute(key) => match key.as_str() {
                    "client.address" => Some(client.to_canonical().to_string().into()),
                    "server.port" => Some(i64::from(port).into()),
                    "network.protocol.version" => Some(protocol_version(parts.version).into()),
                    _ => None,
                },
            };
            if let Some(value) = value {
                self.recorded.set_attribute(KeyValue::new(name.clone(), value));
            }
        }
        self.copy_headers(&parts.headers, |_| true);
    }

    /// Copies the request headers of the policy's attributes for which `is_wanted` holds, in place of earlier copies.
    pub(crate) fn copy_headers(&mut self, headers: &http::HeaderMap, is_wanted: impl Fn(&str) -> bool) {
        let Some(destination) = &mut self.destination else { return };
        let names = destination.policy.attributes.iter().filter_map(|(_, source)| header_of(source));
        for name in names.filter(|name| is_wanted(name.as_str())) {
            match headers.get(&name) {
                Some(value) => destination.headers.insert(name, value.clone()),
                None => destination.headers.remove(name),
            };
        }
        meshgate_core::credential::remove_login_cookies(&mut destination.headers);
    }

    /// The request headers that will become attributes. The route says which of them hold credentials.
    pub(crate) fn copied_headers(&mut self) -> Option<&mut http::HeaderMap> {
        self.destination.as_mut().map(|destination| &mut destination.headers)
    }
}

/// The request header that an attribute copies.
fn header_of(source: &AttributeSource) -> Option<header::HeaderName> {
    match source {
        AttributeSource::Header(name) => Some(name.clone()),
        AttributeSource::Attribute(key) if key == "user_agent.original" => Some(header::USER_AGENT),
        _ => None,
    }
}

fn protocol_version(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        Version::HTTP_3 => "3",
        _ => "1.1",
    }
}

impl Destination {
    /// Adds the attributes that copy others to a span that has ended, and returns its Gateway.
    pub(super) fn finish(self, span: &mut SpanData) -> Key {
        for (name, source) in &self.policy.attributes {
            if let Some(value) = header_of(source).and_then(|header| self.headers.get(header)) {
                span.attributes.push(KeyValue::new(name.clone(), text(value.as_bytes())));
            }
        }
        for (name, source) in &self.policy.attributes {
            if let AttributeSource::Attribute(key) = source
                && let Some(original) = span.attributes.iter().rfind(|known| known.key.as_str() == key)
            {
                span.attributes.push(KeyValue::new(name.clone(), original.value.clone()));
            }
        }
        // OTLP forbids duplicate keys. The last value wins, as in OpenTelemetry's API.
        span.attributes.reverse();
        span.attributes.sort_by(|a, b| a.key.cmp(&b.key));
        span.attributes.dedup_by(|a, b| a.key == b.key);
        self.gateway
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry::trace::{SpanId, TraceFlags, TraceId, TraceState};

    use super::*;

    #[test]
    fn the_parent_decides_unless_the_policy_ignores_it() {
        let parent = |flags| SpanContext::new(TraceId::from(1), SpanId::from(1), flags, true, TraceState::NONE);
        let parents = [SpanContext::NONE, parent(TraceFlags::SAMPLED), parent(TraceFlags::NOT_SAMPLED)];
        let ratios = |policy: Tracing| parents.each_ref().map(|parent| sample_ratio(&policy, parent, 0.125));
        let quarter = Tracing { sampling: Some((1, 4)), ..Tracing::default() };
        assert_eq!(ratios(Tracing::default()), [0.125, 1.0, 0.0]);
        assert_eq!(ratios(Tracing { parent_sampling: Some((50, 100)), ..quarter.clone() }), [0.25, 0.5, 0.0]);
        assert_eq!(ratios(Tracing { parent_based: Some(false), ..quarter }), [0.25; 3]);
    }
}
