//! The export of spans by a real process: TLS, the standard environment variables, and failures.

use std::path::Path;

use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::{Identity, Server, ServerTlsConfig};

use crate::peer::{Peer, declare};

const FAILURES: &str = "meshgate_trace_export_failures_total";

/// Publishes the resource attributes of each export, as sorted `key=value` pairs.
struct Collector(watch::Sender<Vec<String>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, tonic::Status> {
        let resource = request.into_inner().resource_spans.remove(0).resource.unwrap();
        let mut pairs = Vec::from_iter(resource.attributes.into_iter().map(|pair| match pair.value.unwrap().value {
            Some(Value::StringValue(value)) => format!("{}={value}", pair.key),
            other => panic!("{other:?}"),
        }));
        pairs.sort();
        self.0.send_replace(pairs);
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

/// Writes a new self-signed certificate for 127.0.0.1 to `path`.
fn certificate(path: &Path) -> Identity {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    std::fs::write(path, made.cert.pem()).unwrap();
    Identity::from_pem(made.cert.pem(), made.signing_key.serialize_pem())
}

/// Starts a collector whose certificate is `collector.pem` in `folder`. Returns its URL and what it receives.
fn collector(runtime: &Runtime, folder: &Path) -> (String, watch::Receiver<Vec<String>>) {
    let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (sender, received) = watch::channel(Vec::new());
    let tls = ServerTlsConfig::new().identity(certificate(&folder.join("collector.pem")));
    let server = Server::builder().tls_config(tls).unwrap().add_service(TraceServiceServer::new(Collector(sender)));
    runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    (url, received)
}

fn start(folder: &Path, number: u8, url: &str, environment: &[&str]) -> Peer {
    declare(folder, "", &[]);
    let wrapper = [&["env", "--ignore-environment"], environment].concat();
    Peer::start(folder, number, &wrapper, &format!("traces: {{endpoint: '{url}', share: 1}}\n"))
}

#[test]
fn spans_reach_an_https_collector_with_the_resource_of_the_environment() {
    let attributes = "OTEL_RESOURCE_ATTRIBUTES=service.name=edge,team=a";
    let cases: [(&str, &[&str], &str); 3] = [
        ("SSL_CERT_FILE", &[], "service.name=meshgate"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", &[attributes], "service.name=edge team=a"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", &[attributes, "OTEL_SERVICE_NAME=shop"], "service.name=shop team=a"),
    ];
    for (variable, environment, expected) in cases {
        let (folder, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
        let (url, received) = collector(&runtime, folder.path());
        let trust = format!("{variable}={}/collector.pem", folder.path().display());
        let peer = start(folder.path(), 165, &url, &[environment, &[&trust]].concat());
        peer.wait_until_serving();
        peer.eventually("a span arrives", || !received.borrow().is_empty());
        assert_eq!(received.borrow().join(" "), format!("k8s.node.name=n165 {expected}"));
        assert_eq!(peer.metric(FAILURES), 0);
    }
}

#[test]
fn failed_exports_are_all_counted_and_logged_once() {
    let (folder, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let (untrusted, received) = collector(&runtime, folder.path());
    certificate(&folder.path().join("other.pem"));
    let trust = format!("OTEL_EXPORTER_OTLP_CERTIFICATE={}/other.pem", folder.path().display());
    // Bound but not listening, so it refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    for (url, reason) in [(untrusted, "certificate"), (format!("http://{}", closed.local_addr().unwrap()), "refused")] {
        let peer = start(folder.path(), 166, &url, &[&trust]);
        peer.eventually("two exports fail", || {
            peer.wait_until_serving();
            peer.metric(FAILURES) >= 2
        });
        let (logged, address) = (peer.logged("cannot export traces"), url.split_once("//").unwrap().1);
        assert!(matches!(&logged[..], [line] if line.contains(reason) && line.contains(address)), "{logged:?}");
    }
    assert!(received.borrow().is_empty());
}

#[test]
fn a_ca_file_without_a_certificate_stops_the_start_and_is_named() {
    let (folder, runtime) = (tempfile::tempdir().unwrap(), Runtime::new().unwrap());
    let (url, _) = collector(&runtime, folder.path());
    let mut peer = start(folder.path(), 167, &url, &["OTEL_EXPORTER_OTLP_CERTIFICATE=/dev/null"]);
    crate::support::eventually(folder.path(), "the peer exits", || peer.exit_code() == Some(1));
    assert_eq!(peer.logged("OTEL_EXPORTER_OTLP_CERTIFICATE: no certificate in /dev/null").len(), 1);
}
