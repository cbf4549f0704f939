//! HTTP/3 at the edge, tested with a real client.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::future::BoxFuture;
use h3::client::{RequestStream, SendRequest};
use h3::error::{Code, StreamError};
use http::{HeaderMap, Method, Request, Response, request};
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::{
    AppProtocol, ClientValidationMode, Filter, HeaderModifier, HostPattern, Listener, Protocol, RoutePolicy,
};
use meshgate_dataplane::edge::EdgeConfig;
use meshgate_dataplane::proxy::{Remote, RemoteError};
use meshgate_http::Body;
use meshgate_http::replay::{AttemptBody, empty};
use meshgate_identity::NodeName;
use meshgate_runtime::drain::Phase;
use meshgate_testkit::cpu::reserve_cores;
use meshgate_tunnel::StreamHeader;
use quinn::crypto::rustls::QuicClientConfig;
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::backend::Backend;
use crate::client::{Answer, Client, TIMEOUT, until};
use crate::flaky_backend::{Act, Shaky};
use crate::interim::Hinting;
use crate::log::{Log, lines};
use crate::mesh::{Mesh, Options};
use crate::rejected::{next_event, tap};
use crate::resources::{filtered, listener, prefix};
use crate::serving::{Serving, serving};
use crate::stream::settled;
use crate::tls::{client, connect as over_tcp, two_hosts};
use crate::tls_clients::{Authority, start, trust};

const TLS13: &rustls::SupportedProtocolVersion = &rustls::version::TLS13;

type Sender = SendRequest<h3_quinn::OpenStreams, Bytes>;
type Stream = RequestStream<h3_quinn::BidiStream<Bytes>, Bytes>;

pub async fn connect_quic(address: SocketAddr, name: &str) -> Result<quinn::Connection, quinn::ConnectionError> {
    connect_with(address, name, quinn::TransportConfig::default()).await
}

async fn connect_with(
    address: SocketAddr,
    name: &str,
    transport: quinn::TransportConfig,
) -> Result<quinn::Connection, quinn::ConnectionError> {
    let mut tls = client(TLS13, &[]).with_no_client_auth();
    tls.alpn_protocols = vec![b"h3".to_vec()];
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()));
    config.transport_config(Arc::new(transport));
    let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connecting = endpoint.connect_with(config, address, name).unwrap();
    tokio::time::timeout(TIMEOUT, connecting).await.expect("no handshake in time")
}

/// A client's connection.
struct H3 {
    sender: Sender,
    connection: quinn::Connection,
}

impl H3 {
    async fn connect(address: SocketAddr, name: &str) -> Result<H3, quinn::ConnectionError> {
        Ok(H3::over(connect_quic(address, name).await?).await)
    }

    async fn over(connection: quinn::Connection) -> H3 {
        let (mut driver, sender) = h3::client::new(h3_quinn::Connection::new(connection.clone())).await.unwrap();
        tokio::spawn(async move { std::future::poll_fn(|cx| driver.poll_close(cx)).await });
        H3 { sender, connection }
    }

    /// The certificate that was shown.
    fn shown(&self) -> Vec<u8> {
        let identity = self.connection.peer_identity().unwrap().downcast::<Vec<CertificateDer<'static>>>().unwrap();
        identity[0].to_vec()
    }

    async fn begin(&mut self, method: Method, url: &str) -> Stream {
        let request = Request::builder().method(method).uri(url).header("te", "trailers").body(()).unwrap();
        self.sender.send_request(request).await.unwrap()
    }

    async fn send(&mut self, method: Method, url: &str, body: Bytes) -> Answer {
        let (mut send, mut receive) = self.begin(method, url).await.split();
        let sent = async {
            if !body.is_empty() {
                send.send_data(body).await.unwrap();
            }
            send.finish().await.unwrap();
        };
        let both = async { tokio::join!(sent, read(&mut receive)).1 };
        tokio::time::timeout(TIMEOUT, both).await.expect("no answer in time").unwrap()
    }

    async fn get(&mut self, url: &str) -> Answer {
        self.send(Method::GET, url, Bytes::new()).await
    }
}

async fn read<S: h3::quic::RecvStream>(stream: &mut RequestStream<S, Bytes>) -> Result<Answer, StreamError> {
    let (parts, ()) = stream.recv_response().await?.into_parts();
    let mut body = Vec::new();
    while let Some(mut data) = stream.recv_data().await? {
        body.extend_from_slice(&data.copy_to_bytes(data.remaining()));
    }
    let trailers: Option<HeaderMap> = stream.recv_trailers().await?;
    Ok(Answer { status: parts.status, headers: parts.headers, trailers, body: body.into() })
}

pub fn options(config: EdgeConfig) -> Options {
    Options { config: EdgeConfig { http3: true, ..config }, ..Options::default() }
}

#[tokio::test]
async fn trailers_after_an_empty_body_reach_the_pod() {
    let a = Backend::start("a").await;
    let pod = crate::h1::pod_that_awaits_trailers().await;
    let (mut mesh, address, _) = two_hosts(options(EdgeConfig::default()), &a).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod.address, None)]);
    mesh.apply().await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    let request = Request::delete("https://a.example/");
    let mut stream = client.sender.send_request(request.body(()).unwrap()).await.unwrap();
    stream.send_trailers([("x-sum".parse().unwrap(), 7.into())].into_iter().collect()).await.unwrap();
    stream.finish().await.unwrap();
    let seen = tokio::time::timeout(TIMEOUT, read(&mut stream)).await.expect("the trailers never arrive").unwrap();
    assert!(seen.text().ends_with("\r\n\r\n0\r\nx-sum: 7\r\n\r\n"), "{}", seen.text());
    drop((stream, client));
    mesh.stop().await;
}

#[tokio::test]
async fn what_is_served_over_tcp_is_served_over_http3_too() {
    let a = Backend::start("a").await;
    let (log, access_log) = Log::start();
    let (mesh, address, certificates) = two_hosts(Options { access_log, ..options(EdgeConfig::default()) }, &a).await;
    // Clients of TCP are told.
    let told = format!("h3=\":{}\"; ma=86400", address.port());
    for alpn in [&b"h2"[..], b"http/1.1"] {
        let stream = over_tcp(address, "a.example", &[alpn], TLS13).await.unwrap();
        let mut client = if alpn == b"h2" { Client::h2_over(stream).await } else { Client::h1_over(stream).await };
        assert_eq!(client.get("https://a.example/x").await.header("alt-svc"), told);
    }
    for (name, certificate) in ["a.example", "b.example"].into_iter().zip(&certificates) {
        let mut client = H3::connect(address, name).await.unwrap();
        assert_eq!(client.shown(), certificate.chain[0]);
        let answer = client.get(&format!("https://{name}/x?q=1")).await;
        let text = answer.text();
        assert!(answer.status == 200 && text.starts_with("a GET /x?q=1\nbody 0\n"), "{text}");
        assert!(!text.contains("transfer-encoding"), "there is no body: {text}");
        assert!(text.contains("x-forwarded-proto: https") && text.contains("x-forwarded-for: 127.0.0.1"), "{text}");
        let other = if name == "a.example" { "b.example" } else { "a.example" };
        assert_eq!(client.get(&format!("https://{other}/x")).await.status, 421);
        let megabytes = Bytes::from(vec![b'm'; 3_000_000]);
        let echoed = client.send(Method::POST, &format!("https://{name}/echo"), megabytes.clone()).await;
        assert!(echoed.body == megabytes);
        let trailers = client.get(&format!("https://{name}/trailers")).await;
        assert_eq!((trailers.text().as_str(), trailers.trailers.unwrap()["x-sum"].to_str().unwrap()), ("body", "7"));
        let head = client.send(Method::HEAD, &format!("https://{name}/x"), Bytes::new()).await;
        assert!(head.status == 200 && head.body.is_empty() && !head.header("content-length").is_empty());
        assert_eq!(client.get(&format!("https://{name}/status?204")).await.status, 204);
    }
    assert!(H3::connect(address, "c.example").await.is_err(), "no listener has this name");
    until("all are counted", || mesh.context.metrics.totals().requests == 14).await;
    assert!(mesh.metrics().contains("protocol=\"h3\""), "{}", mesh.metrics());
    mesh.stop().await;
    let logged = lines(&log.text());
    let of_h3 = logged.iter().filter(|line| line["protocol"] == "HTTP/3.0" && line["tls_version"] == "1.3");
    assert_eq!(of_h3.count(), 12);
}

#[tokio::test]
async fn a_gateway_can_decline_to_advertise_http3() {
    use meshgate_core::snapshot::Resource;

    let a = Backend::start("a").await;
    let (mut mesh, address, _) = two_hosts(options(EdgeConfig::default()), &a).await;
    let key = crate::resources::gateway_key();
    let Resource::Gateway(mut gateway) = (*mesh.resources.all[&key]).clone() else { panic!("a Gateway") };
    gateway.parameters.http3 = Some(false);
    mesh.resources.put(key, Resource::Gateway(gateway));
    mesh.apply().await;
    let stream = over_tcp(address, "a.example", &[b"h2"], TLS13).await.unwrap();
    let answer = Client::h2_over(stream).await.get("https://a.example/x").await;
    assert_eq!((answer.status.as_u16(), answer.header("alt-svc")), (200, ""));
    mesh.stop().await;
}

#[tokio::test]
async fn http3_is_off_unless_it_is_wanted() {
    let a = Backend::start("a").await;
    let (mesh, address, _) = two_hosts(Options::default(), &a).await;
    let stream = over_tcp(address, "a.example", &[b"h2"], TLS13).await.unwrap();
    assert_eq!(Client::h2_over(stream).await.get("https://a.example/x").await.header("alt-svc"), "");
    // Nobody has the port.
    drop(std::net::UdpSocket::bind(address).unwrap());
    mesh.stop().await;
}

#[tokio::test]
async fn who_must_show_a_certificate_is_not_let_in_without() {
    let a = Backend::start("a").await;
    let (mut mesh, address) =
        start(options(EdgeConfig::default()), &a, Some(ClientValidationMode::AllowValidOnly)).await;
    let ours = Authority::new();
    trust(&mut mesh, &[&ours]);
    mesh.apply().await;
    assert!(H3::connect(address, "a.example").await.is_err());
    let mut client = H3::connect(address, "b.example").await.unwrap();
    assert_eq!(client.get("https://b.example/x").await.status, 200);
    assert_eq!(client.get("https://a.example/x").await.status, 421);
    let stream = crate::tls::dial(address, "a.example", &ours.client(TLS13)).await.unwrap();
    let answer = Client::h1_over(stream).await.get("https://a.example/x").await;
    assert_eq!((answer.status.as_u16(), answer.header("alt-svc")), (200, ""), "told of nothing that is not for it");
    mesh.stop().await;
}

#[tokio::test]
async fn what_breaks_in_one_request_leaves_the_others_alone() {
    let a = Backend::start("a").await;
    let shaky = Shaky::start(&[Act::Drip]).await;
    let (mut mesh, address, _) = two_hosts(options(EdgeConfig { threads: 1, ..EdgeConfig::default() }), &a).await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    // A backend's answer is there while the request's body is still read, and then the client breaks off.
    for _ in 0..20 {
        let mut stream = client.begin(Method::POST, "https://a.example/echo").await;
        stream.send_data(Bytes::from_static(b"some")).await.unwrap();
        assert_eq!(stream.recv_response().await.unwrap().status(), 200);
        stream.stop_stream(Code::H3_REQUEST_CANCELLED);
        stream.stop_sending(Code::H3_REQUEST_CANCELLED);
    }
    // Answered without a look at a body that does not end.
    let mut stream = client.begin(Method::POST, "https://a.example/status?200").await;
    stream.send_data(Bytes::from_static(b"some")).await.unwrap();
    assert_eq!(tokio::time::timeout(TIMEOUT, read(&mut stream)).await.unwrap().unwrap().status, 200);
    drop(stream);
    assert_eq!(client.get("https://a.example/x").await.status, 200, "the connection lives on");
    // A backend that breaks off: what came before must not look whole.
    mesh.resources.service("a", AppProtocol::Http1, &[(shaky.address, None)]);
    mesh.apply().await;
    let mut stream = client.begin(Method::GET, "https://a.example/x").await;
    stream.finish().await.unwrap();
    assert_eq!(stream.recv_response().await.unwrap().status(), 200);
    drop(shaky);
    let rest = async {
        while let Some(data) = stream.recv_data().await? {
            drop(data);
        }
        Ok::<_, StreamError>(())
    };
    assert!(tokio::time::timeout(TIMEOUT, rest).await.unwrap().is_err(), "it looks whole");
    mesh.stop().await;
}

#[tokio::test]
async fn the_end_of_a_listener_is_announced_and_what_runs_is_finished() {
    let a = Backend::start("a").await;
    let (mesh, address, _) = two_hosts(options(EdgeConfig::default()), &a).await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    let mut slow = client.begin(Method::GET, "https://a.example/slow?300").await;
    slow.finish().await.unwrap();
    until("it is asked", || a.requests() == 1).await;
    mesh.drain.advance(Phase::Draining);
    let answer = tokio::time::timeout(TIMEOUT, read(&mut slow)).await.unwrap().unwrap();
    assert_eq!((answer.status.as_u16(), answer.text().as_str()), (200, "slow"));
    mesh.ended().await;
}

#[tokio::test]
async fn idle_connections_end_and_give_their_places_back() {
    let a = Backend::start("a").await;
    let config = EdgeConfig { idle_timeout: Duration::from_millis(800), ..EdgeConfig::default() };
    let (mesh, address, _) = two_hosts(options(config), &a).await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    assert_eq!(client.get("https://a.example/x").await.status, 200);
    assert_eq!(mesh.stats.active.load(Ordering::Relaxed), 1);
    tokio::time::timeout(Duration::from_secs(20), client.connection.closed()).await.expect("it stays open");
    until("it is counted no more", || mesh.stats.active.load(Ordering::Relaxed) == 0).await;
    mesh.stop().await;
}

#[tokio::test]
async fn hints_come_before_the_answer() {
    let (a, pod) = (Backend::start("a").await, Hinting::start(1).await);
    let (mut mesh, address, _) = two_hosts(options(EdgeConfig::default()), &a).await;
    mesh.resources.endpoints("a", &[(pod.address, None)]);
    mesh.apply().await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    let mut stream = client.begin(Method::GET, "https://a.example/").await;
    stream.finish().await.unwrap();
    assert_eq!(stream.recv_response().await.unwrap().status(), 103);
    assert_eq!(read(&mut stream).await.unwrap().text(), "ok");
    mesh.stop().await;
}

/// A peer that reads the body of `/read`, and leaves every other request waiting with its body unread.
struct Stalling;

impl Remote for Stalling {
    fn send<'a>(
        &'a self,
        _: &'a NodeName,
        _: StreamHeader,
        head: &'a request::Parts,
        body: AttemptBody,
    ) -> BoxFuture<'a, Result<Response<Body>, RemoteError>> {
        Box::pin(async move {
            if head.uri.path() != "/read" {
                std::future::pending::<()>().await;
            }
            body.collect().await.unwrap();
            Ok(Response::new(empty()))
        })
    }
}

/// Starts huge uploads that nobody reads. Returns how much they could send, once that is `least` and stays the same.
async fn outstanding(client: &mut H3, uploads: usize, least: usize) -> usize {
    let sent = Arc::new(AtomicUsize::new(0));
    let mut streams = Vec::new();
    for _ in 0..uploads {
        // Without a length, the gateway reads the first chunk if it has arrived already. The upload then counts as
        // stalled, which extends the window.
        let request = Request::put("https://a.example/stall").header("content-length", 1 << 30);
        streams.push(client.sender.send_request(request.body(()).unwrap()).await.unwrap());
    }
    for mut stream in streams {
        let sent = Arc::clone(&sent);
        tokio::spawn(async move {
            while stream.send_data(vec![0; 4096].into()).await.is_ok() {
                sent.fetch_add(4096, Ordering::SeqCst);
            }
        });
    }
    until("the window is used", || sent.load(Ordering::SeqCst) >= least).await;
    settled(|| sent.load(Ordering::SeqCst)).await
}

#[tokio::test]
async fn the_connection_window_grows_after_a_large_upload() {
    const KIB: usize = 1024;
    let a = Backend::start("a").await;
    let stalling = Options { remote: Arc::new(Stalling), expected: vec!["n2"], ..options(EdgeConfig::default()) };
    let (mut mesh, address, _) = two_hosts(stalling, &a).await;
    mesh.resources.endpoints("a", &[(a.address, Some("n2"))]);
    mesh.apply().await;
    // The size of a first upload, the number of stalled ones after it, and the window that stops those.
    for (first, uploads, window) in [(KIB, 12, 1024 * KIB), (64 * KIB, 12, 8192 * KIB), (64 * KIB, 1, 896 * KIB)] {
        let mut client = H3::connect(address, "a.example").await.unwrap();
        assert_eq!(client.send(Method::PUT, "https://a.example/read", vec![0; first].into()).await.status, 200);
        let sent = outstanding(&mut client, uploads, window - 192 * KIB).await;
        assert!(sent < window + 192 * KIB, "{sent} bytes of {uploads} uploads, after one of {first}");
        client.connection.close(0u32.into(), b"");
    }
    mesh.drain.advance(Phase::Cut);
    mesh.ended().await;
}

#[tokio::test]
async fn a_tap_shows_the_target_of_a_rejected_request() {
    let a = Backend::start("a").await;
    let (mesh, address, _) = two_hosts(options(EdgeConfig::default()), &a).await;
    let mut tap = tap(&mesh, "a.example");
    let mut client = H3::connect(address, "a.example").await.unwrap();
    client.send(Method::DELETE, "https://a.example/100%?secret", Bytes::new()).await;
    assert_eq!(next_event(&mut tap).await, "400 DELETE a.example/100%");
    mesh.stop().await;
}

/// A pod that writes fixed bytes when a request begins, and then only reads.
struct FixedPod {
    serving: Serving,
    /// Its connections that have had a request and are still open.
    open: Arc<AtomicUsize>,
}

async fn with_fixed_pod(response: &'static str) -> (Mesh, SocketAddr, FixedPod) {
    let open = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&open);
    let serving = serving(move |mut stream| {
        let open = Arc::clone(&counter);
        async move {
            if stream.read_u8().await.is_ok() && stream.write_all(response.as_bytes()).await.is_ok() {
                open.fetch_add(1, Ordering::SeqCst);
                let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
                open.fetch_sub(1, Ordering::SeqCst);
            }
        }
    });
    let pod = FixedPod { serving: serving.await, open };
    let (mut mesh, address, _) = two_hosts(options(EdgeConfig::default()), &Backend::start("a").await).await;
    mesh.resources.endpoints("a", &[(pod.serving.address, None)]);
    mesh.apply().await;
    (mesh, address, pod)
}

#[tokio::test]
async fn a_body_or_trailers_that_never_fit_the_window_are_not_recorded_as_ok() {
    let large = "x".repeat(8000);
    let in_trailers = format!("transfer-encoding: chunked\r\n\r\n1\r\nx\r\n0\r\nx-large: {large}\r\n\r\n");
    for rest in [format!("content-length: 8000\r\n\r\n{large}"), in_trailers] {
        let (mesh, address, _pod) = with_fixed_pod(format!("HTTP/1.1 200 OK\r\n{rest}").leak()).await;
        let mut transport = quinn::TransportConfig::default();
        transport.stream_receive_window(1000_u32.into());
        let mut client = H3::over(connect_with(address, "a.example", transport).await.unwrap()).await;
        let mut stream = client.begin(Method::GET, "https://a.example/").await;
        stream.finish().await.unwrap();
        assert_eq!(stream.recv_response().await.unwrap().status(), 200);
        assert!(stream.recv_data().await.unwrap().is_some());
        drop(stream);
        until("the request is counted as client_gone", || mesh.metrics().contains("\"client_gone\"")).await;
        drop(client);
        mesh.stop().await;
    }
}

#[tokio::test]
async fn cancelled_requests_end_at_a_silent_pod_and_free_their_streams() {
    for head in ["", "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n"] {
        let (mesh, address, pod) = with_fixed_pod(head).await;
        let mut client = H3::connect(address, "a.example").await.unwrap();
        // The rounds together exceed the limit of concurrent streams.
        for _ in 0..3 {
            let mut streams = Vec::new();
            for _ in 0..40 {
                let mut stream = client.begin(Method::GET, "https://a.example/events").await;
                stream.finish().await.unwrap();
                if !head.is_empty() {
                    assert_eq!(stream.recv_response().await.unwrap().status(), 200);
                }
                streams.push(stream);
            }
            until("the pod has the requests", || pod.open.load(Ordering::SeqCst) == 40).await;
            // Dropping a stream sends STOP_SENDING.
            drop(streams);
            until("the pod's requests end", || pod.open.load(Ordering::SeqCst) == 0).await;
        }
        mesh.stop().await;
    }
}

#[tokio::test]
async fn a_flood_of_cancellations_closes_the_connection_with_excessive_load() {
    let _cores = reserve_cores(2);
    let (mesh, address, _pod) = with_fixed_pod("").await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    let request = || Request::get("https://a.example/").body(()).unwrap();
    let flood = async { while client.sender.send_request(request()).await.is_ok() {} };
    tokio::time::timeout(TIMEOUT, flood).await.expect("the flood is not stopped");
    let reason = client.connection.closed().await;
    let quinn::ConnectionError::ApplicationClosed(close) = &reason else { panic!("{reason}") };
    assert_eq!(close.error_code.into_inner(), Code::H3_EXCESSIVE_LOAD.value());
    mesh.stop().await;
}

#[tokio::test]
async fn a_refused_upload_can_be_sent_to_its_end() {
    let (mesh, address, _pod) =
        with_fixed_pod("HTTP/1.1 413 Too Large\r\nconnection: close\r\ncontent-length: 0\r\n\r\n").await;
    let mut client = H3::connect(address, "a.example").await.unwrap();
    for (url, status) in [("https://a.example/", 413), ("https://b.example/", 421)] {
        let mut stream = client.begin(Method::POST, url).await;
        stream.send_data(Bytes::from_static(b"some")).await.unwrap();
        assert_eq!(read(&mut stream).await.unwrap().status, status);
        // It is larger than the stream's window.
        stream.send_data(vec![0; 2_000_000].into()).await.unwrap();
        stream.finish().await.unwrap();
    }
    mesh.stop().await;
}

#[tokio::test]
async fn policies_and_filters_replace_alt_svc_and_pods_do_not() {
    const OTHER_PORT: &str = "h3=\":444\"";
    let (mut mesh, address, _pod) =
        with_fixed_pod("HTTP/1.1 204 No Content\r\nconnection: close\r\nalt-svc: h3=\":1\"\r\n\r\n").await;
    let modifier = HeaderModifier { set: vec![("alt-svc".into(), "clear".into())], ..Default::default() };
    let rules = vec![prefix("/", "a"), filtered("/filter", "a", Filter::ResponseHeaders(modifier))];
    mesh.resources.route("a", &[("a", HostPattern::Exact("a.example".into()))], rules);
    let mut policy = RoutePolicy::default();
    policy.settings.response_headers = vec![(http::header::ALT_SVC, Some(http::HeaderValue::from_static(OTHER_PORT)))];
    mesh.resources.route_policy("b", "port", policy);
    mesh.apply().await;
    let own = format!("h3=\":{}\"; ma=86400", address.port());
    for (host, path, expected) in
        [("a.example", "/", own.as_str()), ("a.example", "/filter", "clear"), ("b.example", "/", OTHER_PORT)]
    {
        let mut client = Client::h2_over(over_tcp(address, host, &[b"h2"], TLS13).await.unwrap()).await;
        let response = client.get(&format!("https://{host}{path}")).await;
        assert_eq!((response.status.as_u16(), response.header("alt-svc")), (204, expected));
    }
    mesh.stop().await;
}

#[tokio::test]
async fn a_tls_listener_comes_and_goes_without_disturbing_https() {
    let a = Backend::start("a").await;
    let (mut mesh, address, _) = two_hosts(options(EdgeConfig::default()), &a).await;
    let connect = async || {
        let h2 = Client::h2_over(over_tcp(address, "a.example", &[b"h2"], TLS13).await.unwrap()).await;
        (h2, H3::connect(address, "a.example").await.unwrap())
    };
    let mut clients = vec![connect().await];
    for (protocol, reported) in
        [(Protocol::Tls, Protocol::Tls), (Protocol::Https, Protocol::Https), (Protocol::TlsPassthrough, Protocol::Tls)]
    {
        let other = Listener { protocol, ..listener("b", address.port(), Some("b.example"), Some("b")) };
        mesh.resources
            .gateway(vec![address.ip()], vec![listener("a", address.port(), Some("a.example"), Some("a")), other]);
        mesh.apply().await;
        assert_eq!(mesh.live.borrow().bound[0].protocol, reported);
        assert_eq!(H3::connect(address, "b.example").await.is_ok(), protocol == Protocol::Https);
        clients.push(connect().await);
        for (h2, h3) in &mut clients {
            assert!(h2.get("https://a.example/x").await.header("alt-svc").starts_with("h3="), "{protocol:?}");
            assert_eq!(h3.get("https://a.example/x").await.status, 200, "{protocol:?}");
        }
    }
    mesh.stop().await;
}
