//! Echo backends. They report the request that they received, and accept connections only from their own node's peer.
//!
//! That restriction is what the demo's proof rests on: a response from a pod of another node can only have come through
//! that node's peer, and so through the tunnel. The identity provider's pod is the exception, because browsers visit it.
//! `meshgate echo` runs one backend as a real pod, which accepts every client.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use meshgate_config::base_address;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::provider::{self, Provider};

/// Connections that one backend serves at once; more wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 512;
/// The longest request body that is read.
const MAX_BODY: usize = 1 << 20;
/// The longest delay that a request may ask for with `?delay-ms=`.
const MAX_DELAY: Duration = Duration::from_secs(5);
/// The pause after an accept error, such as running out of file descriptors, so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);
/// How long a client may take for its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The content type of gRPC, without a suffix such as `+proto`.
const GRPC: &str = "application/grpc";

type Body = BoxBody<Bytes, Infallible>;

/// One backend: a pod's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Backend {
    /// Where it listens.
    pub address: SocketAddr,
    /// The pod that it simulates.
    pub pod: String,
    /// Its Service, `namespace/name`.
    pub service: String,
    /// The node it runs on, by name.
    pub node: String,
    /// The node's number n. Only 127.n.0.1 may connect.
    pub number: u8,
}

/// The response body of an echo backend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Echo {
    /// The pod that responded.
    pub pod: String,
    /// Its node.
    pub node: String,
    /// Its Service, `namespace/name`.
    pub service: String,
    /// Method as it arrived.
    pub method: String,
    /// Path and query as they arrived.
    pub path: String,
    /// Authority as it arrived.
    pub host: String,
    /// Headers as they arrived; several values are joined by `, `.
    pub headers: BTreeMap<String, String>,
    /// Bytes of the request's body.
    pub body_bytes: usize,
    /// The address of the connecting peer.
    pub client: String,
}

/// Counters over all backends.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Connections that were accepted.
    pub accepted: AtomicU64,
    /// Connections from other nodes, which were closed unread.
    pub refused: AtomicU64,
    /// Requests that arrived.
    pub requests: AtomicU64,
    /// Requests that asked for a delay.
    pub slow: AtomicU64,
}

/// The running backends. They stop when this is dropped.
#[derive(Debug)]
pub(crate) struct EchoBackends {
    counters: Arc<Counters>,
    tasks: JoinSet<()>,
    backends: Vec<Backend>,
}

impl EchoBackends {
    /// Binds and starts all backends.
    ///
    /// # Errors
    /// An address cannot be bound. The error names it.
    pub(crate) async fn start(backends: Vec<Backend>) -> anyhow::Result<Self> {
        let counters = Arc::new(Counters::default());
        let mut tasks = JoinSet::new();
        for backend in &backends {
            let issuer = (backend.service == provider::SERVICE).then(|| format!("http://{}", backend.address));
            let pod = Pod {
                name: backend.pod.clone(),
                node: backend.node.clone(),
                service: backend.service.clone(),
                only_client: issuer.is_none().then(|| base_address(backend.number)),
                provider: issuer.map(Provider::new).transpose()?,
                tls: None,
            };
            pod.start(backend.address, &counters, &mut tasks).await?;
        }
        Ok(EchoBackends { counters, tasks, backends })
    }

    /// The counters so far.
    pub(crate) fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The backends, in the order of the manifests.
    pub(crate) fn backends(&self) -> &[Backend] {
        &self.backends
    }

    /// Stops all backends and frees their addresses.
    pub(crate) async fn stop(mut self) {
        self.tasks.shutdown().await;
    }
}

/// What listens at a backend's address.
pub(crate) struct Pod {
    /// The pod's name.
    pub name: String,
    /// Its node.
    pub node: String,
    /// Its Service, `namespace/name`.
    pub service: String,
    /// If set, TCP connections from other addresses are closed unread.
    pub only_client: Option<IpAddr>,
    /// If set, it responds instead of the echo.
    pub provider: Option<Provider>,
    /// If set, every TCP connection starts with a TLS handshake.
    pub tls: Option<TlsAcceptor>,
}

impl Pod {
    /// Binds the address for TCP and UDP, and serves both in `tasks`.
    ///
    /// # Errors
    /// The address cannot be bound. The error names it.
    pub(crate) async fn start(
        self,
        address: SocketAddr,
        counters: &Arc<Counters>,
        tasks: &mut JoinSet<()>,
    ) -> anyhow::Result<()> {
        let failure = || format!("cannot start the echo backend {} on {address}", self.name);
        let listener = TcpListener::bind(address).await.with_context(failure)?;
        let socket = UdpSocket::bind(address).await.with_context(failure)?;
        tasks.spawn(return_datagrams(socket));
        tasks.spawn(accept(listener, Arc::new(self), Arc::clone(counters)));
        Ok(())
    }
}

/// Sends each datagram back to its sender.
async fn return_datagrams(socket: UdpSocket) {
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        // A datagram may be lost.
        let _ = socket.send_to(&buffer[..length], from).await;
    }
}

async fn accept(listener: TcpListener, pod: Arc<Pod>, counters: Arc<Counters>) {
    let limit = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = Arc::clone(&limit).acquire_owned().await else { return };
        let Ok((stream, from)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let from = SocketAddr::new(from.ip().to_canonical(), from.port());
        if pod.only_client.is_some_and(|client| client != from.ip()) {
            counters.refused.fetch_add(1, Ordering::Relaxed);
            continue;
        }
        counters.accepted.fetch_add(1, Ordering::Relaxed);
        let (pod, counters) = (Arc::clone(&pod), Arc::clone(&counters));
        connections.spawn(async move {
            // An error here only costs latency.
            let _ = stream.set_nodelay(true);
            match pod.tls.clone() {
                None => serve(stream, from, pod, counters).await,
                Some(tls) => {
                    if let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
                        serve(stream, from, pod, counters).await;
                    }
                }
            }
            drop(permit);
        });
    }
}

async fn serve<S>(stream: S, from: SocketAddr, pod: Arc<Pod>, counters: Arc<Counters>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let service = service_fn(move |request: Request<Incoming>| {
        counters.requests.fetch_add(u64::from(pod.provider.is_none()), Ordering::Relaxed);
        if delay(request.uri().query()).is_some() {
            counters.slow.fetch_add(1, Ordering::Relaxed);
        }
        handle(request, from, Arc::clone(&pod))
    });
    // The peer may abort a connection, which is not an error here.
    let _ = auto::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
}

async fn handle(request: Request<Incoming>, from: SocketAddr, pod: Arc<Pod>) -> Result<Response<Body>, Infallible> {
    let (head, body) = request.into_parts();
    let Ok(body) = Limited::new(body, MAX_BODY).collect().await else {
        return Ok(respond(StatusCode::PAYLOAD_TOO_LARGE, Bytes::new()));
    };
    if let Some(provider) = &pod.provider {
        return Ok(provider.respond(&head.uri, &body.to_bytes()).map(|body| Full::new(body).boxed()));
    }
    if let Some(delay) = delay(head.uri.query()) {
        tokio::time::sleep(delay).await;
    }
    let mut headers = BTreeMap::new();
    for (name, value) in &head.headers {
        let text = String::from_utf8_lossy(value.as_bytes());
        headers
            .entry(name.as_str().to_owned())
            .and_modify(|all: &mut String| {
                all.push_str(", ");
                all.push_str(&text);
            })
            .or_insert_with(|| text.clone().into_owned());
    }
    let host = headers.get(header::HOST.as_str()).cloned().or_else(|| head.uri.authority().map(ToString::to_string));
    let echo = Echo {
        pod: pod.name.clone(),
        node: pod.node.clone(),
        service: pod.service.clone(),
        method: head.method.to_string(),
        path: head.uri.path_and_query().map_or_else(String::new, ToString::to_string),
        host: host.unwrap_or_default(),
        headers,
        body_bytes: body.to_bytes().len(),
        client: from.to_string(),
    };
    // End with a newline, so that the shell's prompt starts on a new line.
    let Ok(mut text) = serde_json::to_vec(&echo) else {
        return Ok(respond(StatusCode::INTERNAL_SERVER_ERROR, Bytes::new()));
    };
    text.push(b'\n');
    if head.headers.get(header::CONTENT_TYPE).is_some_and(is_grpc) {
        return Ok(respond_grpc(&text));
    }
    Ok(respond(status(head.uri.query()).unwrap_or(StatusCode::OK), text.into()))
}

fn parameter<'a>(query: Option<&'a str>, name: &str) -> Option<&'a str> {
    query?.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

/// The final status that `?status=` asks for.
fn status(query: Option<&str>) -> Option<StatusCode> {
    parameter(query, "status")?.parse::<StatusCode>().ok().filter(|status| (200..600).contains(&status.as_u16()))
}

/// The delay that `?delay-ms=` asks for, at most [`MAX_DELAY`].
fn delay(query: Option<&str>) -> Option<Duration> {
    Some(Duration::from_millis(parameter(query, "delay-ms")?.parse().ok()?).min(MAX_DELAY))
}

fn respond(status: StatusCode, body: Bytes) -> Response<Body> {
    let mut response = Response::new(Full::new(body).boxed());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn is_grpc(content_type: &HeaderValue) -> bool {
    matches!(content_type.as_bytes().strip_prefix(GRPC.as_bytes()), Some([] | [b'+' | b';', ..]))
}

/// A successful gRPC response with one message.
fn respond_grpc(text: &[u8]) -> Response<Body> {
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    // A stream has no known length, so hyper adds no Content-Length.
    let frames = [Frame::data(grpc_message(text)), Frame::trailers(trailers)].map(Ok::<_, Infallible>);
    let mut response = Response::new(StreamBody::new(futures_util::stream::iter(frames)).boxed());
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(GRPC));
    response
}

/// An uncompressed gRPC message whose field 1 is the text, as in `google.protobuf.StringValue`.
fn grpc_message(text: &[u8]) -> Bytes {
    const FIELD_1_WITH_LENGTH: u8 = 0x0a;
    let mut message = vec![FIELD_1_WITH_LENGTH];
    let mut length = text.len();
    while length >= 0x80 {
        message.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    message.push(length.to_le_bytes()[0]);
    message.extend_from_slice(text);
    let prefix = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&[0u8][..], &prefix[..], &message[..]].concat().into()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;

    async fn echoes() -> (EchoBackends, SocketAddr) {
        // The kernel chooses the port, so that tests do not collide.
        let free = std::net::TcpListener::bind("127.9.9.9:0").unwrap();
        let address = free.local_addr().unwrap();
        drop(free);
        let backend =
            Backend { address, pod: "cart-1".into(), service: "edge/cart".into(), node: "node-i".into(), number: 9 };
        (EchoBackends::start(vec![backend]).await.unwrap(), address)
    }

    /// Sends a request from an address, and reads to the end.
    async fn ask(from: &str, to: SocketAddr, head: &str) -> String {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
        let mut stream = socket.connect(to).await.unwrap();
        // Either may fail on a connection that was refused.
        let _ = stream.write_all(head.as_bytes()).await;
        let mut text = Vec::new();
        let _ = stream.read_to_end(&mut text).await;
        String::from_utf8(text).unwrap()
    }

    const HEAD: &str = "POST /a%20b?x=1 HTTP/1.1\r\nHost: shop.example\r\nx-a: 1\r\nX-A: 2\r\n\
                        Content-Length: 5\r\nConnection: close\r\n\r\nhello";

    #[tokio::test]
    async fn answers_its_own_node_with_what_arrived() {
        let (echoes, address) = echoes().await;
        let text = ask("127.9.0.1", address, HEAD).await;
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        let echo: Echo = serde_json::from_str(body).unwrap();
        assert_eq!((echo.pod.as_str(), echo.node.as_str(), echo.service.as_str()), ("cart-1", "node-i", "edge/cart"));
        assert_eq!((echo.method.as_str(), echo.path.as_str()), ("POST", "/a%20b?x=1"));
        assert_eq!((echo.host.as_str(), echo.body_bytes), ("shop.example", 5));
        assert_eq!(echo.headers["x-a"], "1, 2");
        assert!(echo.client.starts_with("127.9.0.1:"), "{}", echo.client);
        assert_eq!(echoes.counters().requests.load(Ordering::Relaxed), 1);
        assert_eq!(echoes.counters().refused.load(Ordering::Relaxed), 0);
        echoes.stop().await;
        // A process that another test is starting has a copy of the listener until it runs its program.
        let is_free = || std::net::TcpListener::bind(address).is_ok();
        meshgate_testkit::poll::within("the address is free again", std::time::Duration::from_secs(10), is_free).await;
    }

    #[tokio::test]
    async fn refuses_every_other_source_unread_and_counts_it() {
        let (echoes, address) = echoes().await;
        for from in ["127.0.0.1", "127.8.0.1", "127.9.1.1"] {
            assert_eq!(ask(from, address, HEAD).await, "", "from {from}");
        }
        assert_eq!(echoes.counters().refused.load(Ordering::Relaxed), 3);
        assert_eq!(echoes.counters().accepted.load(Ordering::Relaxed), 0);
        assert_eq!(echoes.counters().requests.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn an_address_in_use_is_named() {
        let (_echoes, address) = echoes().await;
        let backend =
            Backend { address, pod: "cart-2".into(), service: "edge/cart".into(), node: "node-i".into(), number: 9 };
        let message = format!("{:#}", EchoBackends::start(vec![backend]).await.unwrap_err());
        assert!(message.contains("cart-2") && message.contains(&address.to_string()), "{message}");
    }

    #[tokio::test]
    async fn a_datagram_comes_back() {
        let (_echoes, address) = echoes().await;
        let socket = UdpSocket::bind("127.9.0.1:0").await.unwrap();
        socket.send_to(b"hello", address).await.unwrap();
        let mut buffer = [0; 16];
        let length = socket.recv(&mut buffer).await.unwrap();
        assert_eq!(&buffer[..length], b"hello");
    }

    #[test]
    fn a_grpc_message_holds_the_text_in_field_1() {
        assert_eq!(&grpc_message(b"hi")[..], b"\0\0\0\0\x04\x0a\x02hi");
        assert_eq!(&grpc_message(&[b'a'; 300])[..8], b"\0\0\0\x01\x2f\x0a\xac\x02");
    }

    #[test]
    fn only_a_final_status_can_be_asked_for() {
        assert_eq!(status(Some("a=1&status=503")), Some(StatusCode::SERVICE_UNAVAILABLE));
        for query in ["status=101", "status=600", "status=open", "statuses=503"] {
            assert_eq!(status(Some(query)), None, "{query}");
        }
    }

    #[test]
    fn a_delay_is_bounded() {
        assert_eq!(delay(Some("a=1&delay-ms=250")), Some(Duration::from_millis(250)));
        assert_eq!(delay(Some("delay-ms=99999999")), Some(MAX_DELAY));
        assert_eq!(delay(Some("delay-ms=soon")), None);
        assert_eq!(delay(None), None);
    }
}
