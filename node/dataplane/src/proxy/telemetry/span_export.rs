//! Sends queued spans to the collector of `traces.endpoint` by OTLP over gRPC, and reports failed exports.

use std::env;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::Context as _;
use http::Uri;
use http::uri::Scheme;
use meshgate_runtime::throttle::LogThrottle;
use opentelemetry_otlp::tonic_types::transport::{Certificate, ClientTlsConfig};
use opentelemetry_otlp::{WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::error::OTelSdkError;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use prometheus_client::metrics::counter::Counter;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio_util::sync::CancellationToken;

use super::span_queue::{FULL_BATCH, SpanQueue, resource};

/// How often spans are exported.
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of one export.
pub(crate) const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// OpenTelemetry's variable for a PEM file with the CAs of the collector.
const CA_FILE: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";

/// OpenTelemetry's variable for the most spans in one export.
const BATCH_SIZE: &str = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE";

/// Exports spans until it is dropped, and then those that are left, within [`EXPORT_TIMEOUT`]. The thread has its own
/// runtime, so that this works while others shut down.
pub(super) struct ExportThread {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl ExportThread {
    pub(super) fn start(endpoint: &str, node: &str, queue: Arc<SpanQueue>, failures: Counter) -> anyhow::Result<Self> {
        let endpoint = endpoint.to_owned();
        let resource = resource(node, None);
        let prepare = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let mut exporter = runtime.block_on(async { Exporter::new(&endpoint, failures) })?;
            exporter.otlp.set_resource(&resource);
            anyhow::Ok((runtime, exporter))
        };
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let (report, started) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("span-export".into()).spawn(move || match prepare() {
            Ok((runtime, exporter)) => {
                drop(report.send(Ok(())));
                runtime.block_on(exporter.run(&queue, &stopped));
                // A DNS lookup may still be blocking.
                runtime.shutdown_background();
            }
            Err(error) => drop(report.send(Err(error))),
        })?;
        started.recv()??;
        Ok(ExportThread { stop, thread: Some(thread) })
    }
}

impl Drop for ExportThread {
    fn drop(&mut self) {
        self.stop.cancel();
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

/// The OTLP exporter, with a log line and a counter for its failures.
struct Exporter {
    otlp: opentelemetry_otlp::SpanExporter,
    /// The collector's host and port. The whole URL could contain a password.
    collector: String,
    failures: Counter,
    throttle: LogThrottle,
}

impl Exporter {
    /// Creates an exporter that connects on first use, and counts failed exports in `failures`.
    fn new(endpoint: &str, failures: Counter) -> anyhow::Result<Self> {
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

    async fn run(&self, queue: &SpanQueue, stop: &CancellationToken) {
        let batch_size = env::var(BATCH_SIZE).ok().and_then(|size| size.parse().ok()).unwrap_or(FULL_BATCH).max(1);
        let exporting = async {
            let mut is_last = false;
            while !is_last {
                let due = tokio::time::timeout(EXPORT_INTERVAL, queue.filled.notified());
                is_last = stop.run_until_cancelled(due).await.is_none();
                let mut spans = queue.take(|_| true).into_iter().flat_map(|(_, batch)| batch.spans).peekable();
                while spans.peek().is_some() {
                    self.export(spans.by_ref().take(batch_size).collect()).await;
                }
            }
        };
        let overdue = async {
            stop.cancelled().await;
            tokio::time::sleep(EXPORT_TIMEOUT).await;
        };
        tokio::select! {
            () = exporting => {}
            () = overdue => {}
        }
    }

    async fn export(&self, batch: Vec<SpanData>) {
        let spans = batch.len();
        let Err(error) = self.otlp.export(batch).await else { return };
        self.failures.inc();
        if self.throttle.allow().is_some() {
            let error = match error {
                OTelSdkError::InternalFailure(reason) => reason,
                other => other.to_string(),
            };
            tracing::warn!(collector = %self.collector, spans, "cannot export traces to traces.endpoint: {error}");
        }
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
