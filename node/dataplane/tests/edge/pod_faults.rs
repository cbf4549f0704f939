//! Pods with unusual certificates, slow or sloppy TLS and malformed responses, and the reasons that their failures get.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::{AppProtocol, Authorities, BackendTls, Resource, TrustBundle};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::AsyncWriteExt;
use tokio_rustls::TlsAcceptor;

use crate::backend_tls::{Authority, acceptor, bundle_key, policy, secure};
use crate::client::{Client, until};
use crate::mesh::Options;
use crate::resources::Resources;
use crate::scripted::{Path, read_head, scripted};
use crate::serving::{Serving, serving};

type Pair = (CertificateDer<'static>, PrivateKeyDer<'static>);

const UNTIL_CLOSE: &str = "HTTP/1.0 200 OK\r\n\r\nhello";

fn version_1() -> Pair {
    let certificate = CertificateDer::from_pem_slice(include_bytes!("../../../testdata/openssl/version-1.crt"));
    let key = PrivateKeyDer::from_pem_slice(include_bytes!("../../../testdata/openssl/with-parameters.key"));
    (certificate.unwrap(), key.unwrap())
}

/// A certificate as `openssl req -x509` makes it: self-signed, and with CA:TRUE.
fn self_signed(name: &str, last_year: i32) -> Pair {
    let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::new([name.to_owned()]).unwrap());
    (params.is_ca, params.not_after) =
        (IsCa::Ca(BasicConstraints::Unconstrained), rcgen::date_time_ymd(last_year, 1, 1));
    (params.self_signed(&key).unwrap().der().clone(), key.serialize_der().try_into().unwrap())
}

fn presenting((certificate, key): &Pair, version: &'static SupportedProtocolVersion) -> TlsAcceptor {
    let key = rustls::crypto::aws_lc_rs::sign::any_supported_type(key).unwrap();
    let resolver = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![certificate.clone()], key)));
    let builder = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let builder = builder.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
    TlsAcceptor::from(Arc::new(builder.with_cert_resolver(resolver)))
}

/// A pod that responds once, and then closes without `close_notify`.
async fn tls_pod(acceptor: TlsAcceptor, delay: Duration, says: &'static str) -> Serving {
    serving(move |stream| {
        let acceptor = acceptor.clone();
        async move {
            tokio::time::sleep(delay).await;
            let mut stream = match acceptor.accept(stream).into_fallible().await {
                Ok(stream) => stream,
                // Closing with unread data would reset the connection, and could discard the alert.
                Err((_, mut plain)) => return tokio::io::copy(&mut plain, &mut tokio::io::sink()).await.ok().map(drop),
            };
            read_head(&mut stream).await?;
            stream.write_all(says.as_bytes()).await.ok()?;
            stream.flush().await.ok()
        }
    })
    .await
}

fn bundle(pair: &Pair) -> Option<Resource> {
    Some(Resource::TrustBundle(TrustBundle { certificates: vec![pair.0.to_vec()], revocations: Vec::new() }))
}

/// Reaches a pod by TLS. Without a bundle, its certificate is not verified.
async fn over_tls(tunnel: bool, pod: &Serving, trusted: Option<Resource>) -> Path {
    let change = |resources: &mut Resources| match trusted.clone() {
        Some(bundle) => {
            resources.put(bundle_key(), bundle);
            secure(resources, Some(policy()));
        }
        None => secure(resources, Some(BackendTls { authorities: Authorities::Anybody, ..policy() })),
    };
    Path::start(tunnel, Options::default(), (&[pod.address], AppProtocol::Http1), change).await
}

/// The status, and the body up to its first colon. The reason of a failure must also be in the metrics.
async fn outcome(path: Path) -> (u16, String) {
    let answer = Client::h1(path.address).await.get("http://s/").await;
    let reason = answer.text().split(':').next().unwrap().to_owned();
    let label = format!("reason=\"{reason}\"");
    until("the reason is counted", || answer.status == 200 || path.mesh.metrics().contains(&label)).await;
    path.stop().await;
    (answer.status.as_u16(), reason)
}

#[tokio::test]
async fn a_certificate_that_the_policy_names_is_trusted_and_an_unverified_one_may_have_any_form() {
    let (own, old) = (self_signed("pods.test", 4000), version_1());
    let (expired, misnamed) = (self_signed("pods.test", 2000), self_signed("other.test", 4000));
    let copied = (own.0.clone(), misnamed.1.clone_key());
    let cases = [
        ("CA:TRUE", &own, bundle(&own), true),
        ("version 1", &old, bundle(&old), true),
        ("version 1, unverified", &old, None, true),
        ("expired, unverified", &expired, None, true),
        ("not named", &own, bundle(&misnamed), false),
        ("expired", &expired, bundle(&expired), false),
        ("another name", &misnamed, bundle(&misnamed), false),
        ("without its key", &copied, bundle(&own), false),
    ];
    for (name, pair, trusted, works) in cases {
        for (tunnel, version) in [(false, &TLS12), (true, &TLS13)] {
            let pod = tls_pod(presenting(pair, version), Duration::ZERO, UNTIL_CLOSE).await;
            let expected = if works { (200, "hello".into()) } else { (503, "upstream_tls_failed".into()) };
            assert_eq!(outcome(over_tls(tunnel, &pod, trusted.clone()).await).await, expected, "{name}, {version:?}");
        }
    }
}

#[tokio::test]
async fn a_handshake_may_take_longer_than_the_tunnel_waits_for_acceptance() {
    let pod = tls_pod(presenting(&version_1(), &TLS13), Duration::from_millis(5500), UNTIL_CLOSE).await;
    let ask = async |tunnel, trusted| outcome(over_tls(tunnel, &pod, trusted).await).await;
    let (local, remote, refused) =
        tokio::join!(ask(false, None), ask(true, None), ask(true, Some(Authority::new().bundle())));
    assert_eq!([local, remote], [(200, "hello".into()), (200, "hello".into())]);
    assert_eq!(refused, (503, "upstream_tls_failed".into()));
}

#[tokio::test]
async fn an_unclean_close_does_not_hide_a_truncated_body() {
    let says = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n";
    let pod = tls_pod(presenting(&version_1(), &TLS13), Duration::ZERO, says).await;
    let path = over_tls(false, &pod, None).await;
    let answer = Client::h1(path.address).await.send(http::Method::GET, "http://s/", &[], bytes::Bytes::new()).await;
    assert!(answer.is_err(), "{answer:?}");
    path.stop().await;
}

#[tokio::test]
async fn failures_name_their_cause() {
    let authority = Authority::new();
    let demanding = tls_pod(acceptor(&authority, Some(&authority)), Duration::ZERO, UNTIL_CLOSE).await;
    let (banner, _) = scripted(|_, _, _| "220 mail.test ready\r\n".into()).await;
    let (no_colon, _) = scripted(|_, _, _| "HTTP/1.1 200 OK\r\nbroken\r\n\r\n".into()).await;
    let (bad_chunk, _) =
        scripted(|_, _, _| "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n".into()).await;
    let silent = serving(|mut stream| async move { read_head(&mut stream).await }).await;
    for tunnel in [false, true] {
        let path = over_tls(tunnel, &demanding, Some(authority.bundle())).await;
        assert_eq!(outcome(path).await, (502, "upstream_tls_failed".into()), "no client certificate");
        for (pod, reason) in
            [(&banner, "response_refused"), (&no_colon, "response_refused"), (&silent, "upstream_broken")]
        {
            assert_eq!(outcome(Path::plain(tunnel, &[pod.address]).await).await, (502, reason.into()));
        }
        let path = Path::plain(tunnel, &[bad_chunk.address]).await;
        crate::client::raw(path.address, b"GET / HTTP/1.1\r\nHost: s\r\n\r\n").await;
        until("the bad chunk is counted", || path.mesh.metrics().contains("reason=\"response_refused\"")).await;
        path.stop().await;
    }
}

/// Sends requests that fail in each way, and logs warnings to stderr.
async fn fail_and_log(tunnel: bool) {
    tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false).with_writer(std::io::stderr).init();
    let misnamed = self_signed("other.test", 4000);
    let untrusted = tls_pod(presenting(&misnamed, &TLS13), Duration::ZERO, UNTIL_CLOSE).await;
    let (banner, _) = scripted(|_, _, _| "220 mail.test ready\r\n".into()).await;
    println!("\npods: {} {}", untrusted.address, banner.address);
    assert_eq!(outcome(over_tls(tunnel, &untrusted, bundle(&misnamed)).await).await.0, 503);
    assert_eq!(outcome(Path::plain(tunnel, &[banner.address]).await).await.0, 502);
}

/// The log and its throttles belong to the process, so this test runs itself in a new one.
#[tokio::test]
async fn failures_are_logged_with_their_pod_and_cause() {
    const WAY: &str = "MESHGATE_TEST_WAY";
    if let Ok(way) = std::env::var(WAY) {
        return fail_and_log(way == "tunnel").await;
    }
    for way in ["direct", "tunnel"] {
        let mut this_test = std::process::Command::new(std::env::current_exe().unwrap());
        this_test.args(["--exact", "pod_faults::failures_are_logged_with_their_pod_and_cause", "--nocapture"]);
        let output = this_test.env(WAY, way).output().unwrap();
        let (printed, log) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        assert!(output.status.success(), "{way}: {log}");
        let pods = printed.lines().find_map(|line| line.strip_prefix("pods: ")?.split_once(' ')).unwrap();
        for (message, pod, cause) in
            [("TLS to a pod failed", pods.0, "certificate"), ("a pod sent a malformed response", pods.1, "response")]
        {
            let line = log.lines().find(|line| line.contains(" WARN ") && line.contains(message));
            let error = line.and_then(|line| line.split_once(&format!(" endpoint={pod} suppressed=0 error=")));
            assert!(error.is_some_and(|(_, error)| error.contains(cause)), "{way}: {log}");
        }
    }
}

#[tokio::test]
async fn an_http2_client_gets_a_204_without_the_length_that_its_pod_has_declared() {
    let (pod, _) = scripted(|_, _, _| crate::scripted::response(204, "", "ok")).await;
    let way = crate::paths::Way::direct(pod.address, AppProtocol::Http1).await;
    let request = http::Request::get("http://s/").body(()).unwrap();
    let response = crate::h2c::connect(way.address).await.send_request(request, true).unwrap().0.await.unwrap();
    assert_eq!((response.status().as_u16(), response.headers().get("content-length")), (204, None));
    drop(response);
    way.end().await;
}
