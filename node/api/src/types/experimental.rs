//! XBackend, XBackendTrafficPolicy and XTelemetryPolicy.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{
    BackendObjectReference, BackendTlsValidation, Fraction, LocalReference, SecretReference, SessionPersistence,
    internal_structs,
};

internal_structs! {
    struct XBackend {
        spec: XBackendSpec,
    }

    struct XBackendSpec {
        #[serde(rename = "type")]
        kind: Option<String>,
        port: Option<BackendPort>,
        external_hostname: Option<ExternalHostname>,
        endpoint_selector: Option<EndpointSelector>,
        protocol: Option<String>,
        tls: Option<XBackendTls>,
        session_persistence: Option<SessionPersistence>,
    }

    struct BackendPort {
        /// It was called `port` before v1.7.
        #[serde(alias = "port")]
        number: Option<i64>,
    }

    struct ExternalHostname {
        hostname: String,
    }

    struct EndpointSelector {
        match_labels: Option<BTreeMap<String, String>>,
    }

    struct XBackendTls {
        mode: Option<String>,
        client_certificate_ref: Option<SecretReference>,
        validation: Option<BackendTlsValidation>,
    }

    struct BackendTrafficPolicy {
        spec: BackendTrafficPolicySpec,
    }

    struct BackendTrafficPolicySpec {
        target_refs: Vec<LocalReference>,
        retry_constraint: Option<RetryConstraint>,
        session_persistence: Option<SessionPersistence>,
    }

    struct RetryConstraint {
        budget: RetryBudget,
        min_retry_rate: RetryRate,
    }

    struct RetryBudget {
        percent: Option<i64>,
        interval: Option<String>,
    }

    struct RetryRate {
        count: Option<i64>,
        interval: Option<String>,
    }

    struct TelemetryPolicy {
        spec: TelemetryPolicySpec,
    }

    struct TelemetryPolicySpec {
        target_refs: Vec<LocalReference>,
        tracing: Option<Tracing>,
    }

    struct Tracing {
        mode: Option<String>,
        provider: Option<TracingProvider>,
        sampling_rate: Option<Fraction>,
        parent_based_sampling: Option<ParentBasedSampling>,
        service_name: Option<String>,
        span_name: Option<String>,
        attributes: Option<Vec<SpanAttribute>>,
    }

    struct TracingProvider {
        backend_ref: BackendObjectReference,
        /// Untyped, because a decoder's message might quote a token.
        headers: Value,
    }

    struct ParentBasedSampling {
        mode: Option<String>,
        sampling_rate: Option<Fraction>,
    }

    struct SpanAttribute {
        name: String,
        source_type: Option<String>,
        header_name: Option<String>,
        literal_value: Option<String>,
        attribute_key: Option<String>,
    }
}
