//! Sends spans to an OpenTelemetry collector by OTLP over gRPC, and reports failed exports.

use std::env;
use std::time::Duration;

use anyhow::Context as _;
use http::Uri;
use http::uri::Scheme;
use meshgate_runtime::throttle::LogThrottle;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig};
use opentelemetry_otlp::{WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use prometheus_client::metrics::counter::Counter;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

/// The timeout of one export.
pub(crate) const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// OpenTelemetry's variable for a PEM file with the CAs of the collector.
const CA_FILE: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";

/// The OTLP exporter, with a log line and a counter for its failures.
#[derive(Debug)]
pub(super) struct Exporter {
    otlp: opentelemetry_otlp::SpanExporter,
    /// The collector's host and port. The whole URL could contain a password.
    collector: String,
    failures: Counter,
    throttle: LogThrottle,
}

impl Exporter {
    /// Creates an exporter that connects on first use, and counts failed exports in `failures`.
    pub(super) fn new(endpoint: &str, failures: Counter) -> anyhow::Result<Self> {
        let uri: Uri = endpoint.parse()?;
        let host = uri.host().unwrap_or_default();
        let builder = opentelemetry_otlp::SpanExporter::builder().with_tonic();
        let mut builder = builder.with_endpoint(endpoint).with_timeout(EXPORT_TIMEOUT);
        if uri.scheme() == Some(&Scheme::HTTPS) {
            builder = builder.with_tls_config(tls_config(host)?);
        }
        let collector = uri.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
        Ok(Exporter { otlp: builder.build()?, collector, failures, throttle: LogThrottle::new() })
    }
}

/// Trusts the CAs in [`CA_FILE`] if that is set, and otherwise those of the system.
fn tls_config(host: &str) -> anyhow::Result<ClientTlsConfig> {
    let config = ClientTlsConfig::new().domain_name(host.trim_matches(['[', ']'])).timeout(EXPORT_TIMEOUT);
    let Some(path) = env::var_os(CA_FILE).filter(|path| !path.is_empty()) else {
        return Ok(config.with_native_roots());
    };
    let pem = std::fs::read(&path).with_context(|| format!("{CA_FILE}: cannot read {}", path.display()))?;
    CertificateDer::from_pem_slice(&pem).with_context(|| format!("{CA_FILE}: no certificate in {}", path.display()))?;
    Ok(config.ca_certificate(Certificate::from_pem(pem)))
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        self.otlp.export(batch).await.inspect_err(|error| {
            self.failures.inc();
            if self.throttle.allow().is_some() {
                let error = match error {
                    OTelSdkError::InternalFailure(reason) => reason.clone(),
                    other => other.to_string(),
                };
                tracing::warn!(collector = %self.collector, spans, "cannot export traces to traces.endpoint: {error}");
            }
        })
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.otlp.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.otlp.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.otlp.set_resource(resource);
    }
}
