//! The tracing settings of a Gateway (XTelemetryPolicy).

use http::HeaderName;

use super::{BackendTarget, SecretValue};

/// Overrides the peers' `traces` configuration for one Gateway. `None` leaves a setting to that configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracing {
    /// Whether requests are traced.
    pub enabled: Option<bool>,
    /// The OTLP/gRPC collector.
    pub collector: Option<BackendTarget>,
    /// The headers of requests to that collector, as lines of `name:value`. They often hold a token.
    pub collector_headers: Option<SecretValue>,
    /// The fraction of requests that are sampled, as a numerator and a denominator.
    pub sampling: Option<(u32, u32)>,
    /// Whether the sampling decision of an incoming trace context counts.
    pub parent_based: Option<bool>,
    /// The fraction of requests with a sampled parent that are sampled.
    pub parent_sampling: Option<(u32, u32)>,
    /// `service.name`.
    pub service_name: Option<String>,
    /// The name of the spans.
    pub span_name: Option<String>,
    /// Additional span attributes, by name.
    pub attributes: Vec<(String, AttributeSource)>,
}

/// Where the value of a span attribute comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeSource {
    /// A request header.
    Header(HeaderName),
    /// A fixed text.
    Literal(String),
    /// Another attribute of the span, by its OpenTelemetry name.
    Attribute(String),
}
