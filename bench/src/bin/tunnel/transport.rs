//! The transports under test: the tunnel, HTTP/2 over TLS with the same certificates, and plain HTTP/1.1 as between two
//! pods without a mesh.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread;

use anyhow::Context;
use bytes::Bytes;
use http::{Method, Request, Response, request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::server;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use meshgate_core::snapshot::{AppProtocol, SnapshotId};
use meshgate_http::replay::{AttemptBody, Replay};
use meshgate_http::{Body, BodyError};
use meshgate_identity::{InstanceId, MeshTls, NodeIdentity, NodeName, RunDir, Workloads};
use meshgate_runtime::drain;
use meshgate_tunnel::{InboundConnector, StreamHeader, StreamPrincipal, Tunnel, TunnelConfig};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};

use super::backend::Echo;

/// The address of both nodes.
const IP: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 79, 0, 1));

/// The tunnel's stream window, connection window and stream limit, applied to HTTP/2 too.
const WINDOWS: (u32, u32, u32) = (256 << 10, 64 << 20, 256);

type Directory = Arc<HashMap<NodeName, SocketAddr>>;

/// Two nodes with a tunnel between them.
pub struct Nodes {
    run: RunDir,
    near: Tunnel,
    far: NodeIdentity,
    _folder: tempfile::TempDir,
    _directory: watch::Sender<Directory>,
}

/// A transport to the far node's backend.
pub enum Transport {
    /// The tunnel.
    Quic(Box<Tunnel>),
    /// HTTP/2 over TLS. If `shared`, a dedicated thread drives the connection, as for the tunnel, so that all threads
    /// of a node could use it. Otherwise the requesting thread drives it.
    H2 { sender: http2::SendRequest<Body>, shared: bool },
    /// Plain HTTP/1.1: the server's address and the idle connections.
    Pod(SocketAddr, Mutex<Vec<http1::SendRequest<Body>>>),
}

impl Nodes {
    /// Starts both, each on a thread of its own.
    pub async fn start() -> anyhow::Result<Nodes> {
        let folder = tempfile::tempdir()?;
        let run = RunDir::open(folder.path().join("run"))?;
        let directory = watch::channel(Directory::default()).0;
        let identity = |name: &str| NodeIdentity::issue(&run, name.into(), InstanceId::random());
        let (near, near_at) = node(&run, identity("near")?, &directory)?;
        let far = identity("far")?;
        let (_, far_at) = node(&run, far.clone(), &directory)?;
        directory.send_replace(Arc::new(HashMap::from([("near".into(), near_at), ("far".into(), far_at)])));
        while !near.alive(&"far".into()) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        Ok(Nodes { run, near, far, _folder: folder, _directory: directory })
    }

    /// Requests a large response through the tunnel and returns its unread body.
    pub async fn unread(&self) -> anyhow::Result<Body> {
        Ok(self.near.http(&"far".into(), header(), &head("/bulk")?, AttemptBody::empty()).await?.into_body())
    }

    /// Returns all transports: the tunnel, shared HTTP/2, unshared HTTP/2, and HTTP/1.1.
    pub async fn transports(&self) -> anyhow::Result<Vec<Transport>> {
        let identity = NodeIdentity::issue(&self.run, "near".into(), InstanceId::random())?;
        let tls = MeshTls::speaking(identity, b"h2")?;
        let listens = serve(Some(self.far.clone())).await?;
        let (tell, told) = oneshot::channel();
        let dialled = tls.clone();
        spawn_on_thread(move || async move {
            let (sender, connection) = shake_hands(&dialled, listens).await?;
            let _ = tell.send(sender);
            Ok(connection.await?)
        });
        let shared = Transport::H2 { sender: told.await?, shared: true };
        let (sender, connection) = shake_hands(&tls, listens).await?;
        tokio::spawn(connection);
        let pod = Transport::Pod(serve(None).await?, Mutex::default());
        Ok(vec![Transport::Quic(Box::new(self.near.clone())), shared, Transport::H2 { sender, shared: false }, pod])
    }
}

impl Transport {
    /// The label in the result table.
    pub fn name(&self) -> &'static str {
        match self {
            Transport::Quic(_) => "the tunnel (QUIC)",
            Transport::H2 { shared: true, .. } => "HTTP/2 over TLS",
            Transport::H2 { shared: false, .. } => "HTTP/2 unshared",
            Transport::Pod(..) => "plain HTTP/1.1",
        }
    }

    /// Sends a request, reads the response and returns its length.
    pub async fn request(&self, path: &str, body: Bytes) -> anyhow::Result<u64> {
        // A proxy buffers the body for retries on any transport, so all of them pay for that.
        let body = Replay::new(Full::new(body).map_err(|never| match never {}), &Arc::default());
        let (body, head) = (body.attempt().context("a new body")?, head(path)?);
        let answer = match self {
            Transport::Quic(tunnel) => tunnel.http(&"far".into(), header(), &head, body).await?.into_body(),
            Transport::H2 { sender, .. } => {
                let answer = sender.clone().send_request(Request::from_parts(head, body.boxed_unsync())).await?;
                received(answer)
            }
            Transport::Pod(address, idle) => {
                let kept = idle.lock().pop();
                let mut connection = match kept {
                    Some(connection) => connection,
                    None => dial(*address).await?,
                };
                let answer = received(connection.send_request(Request::from_parts(head, body.boxed_unsync())).await?);
                let read = read(answer).await?;
                connection.ready().await?;
                idle.lock().push(connection);
                return Ok(read);
            }
        };
        read(answer).await
    }
}

fn received(answer: Response<Incoming>) -> Body {
    answer.into_body().map_err(BodyError::from).boxed_unsync()
}

/// Reads a body to its end and returns its length.
async fn read(mut answer: Body) -> anyhow::Result<u64> {
    let mut read = 0;
    while let Some(frame) = answer.frame().await {
        let frame = frame.map_err(anyhow::Error::from_boxed)?;
        read += frame.data_ref().map_or(0, |data| data.len() as u64);
    }
    Ok(read)
}

/// A request head as a proxy would forward it, with a minimal set of headers.
fn head(path: &str) -> anyhow::Result<request::Parts> {
    let request = Request::builder().method(Method::POST).uri(format!("http://shop.example{path}"));
    let request = request.header("user-agent", "bench/1").header("accept", "*/*").header("x-forwarded-for", "10.0.0.1");
    Ok(request.body(())?.into_parts().0)
}

fn header() -> StreamHeader {
    let address = SocketAddr::new(IP, 80);
    StreamHeader {
        endpoint: address,
        client: address,
        chosen_by: SnapshotId::default(),
        app: Some(AppProtocol::Http1),
        secure: None,
        proxied: None,
        speaker: StreamPrincipal::Node,
        connection: None,
        carriage: None,
    }
}

/// A node's tunnel, on a thread of its own.
fn node(
    run: &RunDir,
    identity: NodeIdentity,
    directory: &watch::Sender<Directory>,
) -> anyhow::Result<(Tunnel, SocketAddr)> {
    let reset_secret = run.reset_secret(identity.node());
    let (listen, peers) = (SocketAddr::new(IP, 0), directory.subscribe());
    let workloads = Workloads::new(run.trust(), None);
    let config = TunnelConfig { listen, dial_from: IP, identity, workloads, peers, reset_secret };
    let (tunnel, _, runner) = Tunnel::bind(config)?;
    let listen = runner.listen();
    spawn_on_thread(move || async move {
        let (_control, drain) = drain::channel();
        runner.run(Arc::new(Echo), drain).await.map_err(anyhow::Error::from)
    });
    Ok((tunnel, listen))
}

/// Serves the backend over HTTP/2 and TLS if given an identity, otherwise over plain HTTP/1.1.
async fn serve(identity: Option<NodeIdentity>) -> anyhow::Result<SocketAddr> {
    let listener = std::net::TcpListener::bind((IP, 0))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let tls = identity.map(|identity| MeshTls::speaking(identity, b"h2")).transpose()?;
    spawn_on_thread(move || async move {
        let listener = TcpListener::from_std(listener)?;
        loop {
            let (stream, _) = listener.accept().await?;
            stream.set_nodelay(true)?;
            match &tls {
                Some(tls) => tokio::spawn(serve_h2(tls.accept(stream).await?.0)),
                None => tokio::spawn(serve_h1(stream)),
            };
        }
    });
    Ok(address)
}

async fn serve_h2(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) -> anyhow::Result<()> {
    let mut builder = server::conn::http2::Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(WINDOWS.0).initial_connection_window_size(WINDOWS.1);
    builder.max_concurrent_streams(WINDOWS.2);
    Ok(builder.serve_connection(TokioIo::new(stream), service_fn(host)).await?)
}

async fn serve_h1(stream: TcpStream) -> anyhow::Result<()> {
    Ok(server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(host)).await?)
}

async fn host(request: Request<Incoming>) -> Result<Response<Body>, BodyError> {
    let hosted = Echo.connect(&"near".into(), header()).await.map_err(|_| BodyError::from("refused"))?;
    hosted.pod.send(request.map(|body| body.map_err(BodyError::from).boxed_unsync())).await
}

async fn shake_hands(
    tls: &MeshTls,
    address: SocketAddr,
) -> anyhow::Result<(http2::SendRequest<Body>, impl Future<Output = hyper::Result<()>> + Send + 'static)> {
    let (stream, _) = tls.dial(Some(&"far".into()), address, Some(IP)).await?;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(WINDOWS.0).initial_connection_window_size(WINDOWS.1);
    Ok(builder.handshake(TokioIo::new(stream)).await?)
}

async fn dial(address: SocketAddr) -> anyhow::Result<http1::SendRequest<Body>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Runs a future on a new thread and prints its error, if any.
fn spawn_on_thread<F: Future<Output = anyhow::Result<()>>>(work: impl FnOnce() -> F + Send + 'static) {
    thread::spawn(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        if let Err(error) = runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(work())) {
            eprintln!("{error:#}");
        }
    });
}
