//! TCP routes: relaying, closing, backend weights, and pods that refuse connections.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meshgate_core::snapshot::{
    AppProtocol, Attachment, BackendTarget, HostPattern, Key, Kind, Listener, PathMatch, Protocol, Resource, Route,
    RouteHost,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::client::{TIMEOUT, until};
use crate::flaky_backend::refusing;
use crate::log::{Log, lines};
use crate::mesh::{Mesh, Options};
use crate::resources::{Resources, gateway_key, listener, rule};
use crate::tunnel::{Wire, host_of};

/// A backend that says its name and then what it hears. `reset` makes it reset the connection.
pub struct Echo {
    pub address: SocketAddr,
    pub connections: Arc<AtomicUsize>,
    /// Connections that broke.
    pub broken: Arc<AtomicUsize>,
    task: JoinHandle<()>,
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Echo {
    pub async fn start(name: &'static str) -> Echo {
        Echo::at("127.0.0.1:0", name).await
    }

    pub async fn at(address: &str, name: &'static str) -> Echo {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (connections, broken) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (counted, broke) = (Arc::clone(&connections), Arc::clone(&broken));
        let task = tokio::spawn(async move {
            let mut open = tokio::task::JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                counted.fetch_add(1, Ordering::SeqCst);
                let broke = Arc::clone(&broke);
                open.spawn(async move {
                    if echo(name, stream).await.is_err() {
                        broke.fetch_add(1, Ordering::SeqCst);
                    }
                });
            }
        });
        Echo { address, connections, broken, task }
    }

    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

async fn echo(name: &str, mut stream: TcpStream) -> std::io::Result<()> {
    stream.write_all(name.as_bytes()).await?;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let length = stream.read(&mut buffer).await?;
        if length == 0 {
            // After the client's end, so that it must have been passed on.
            stream.write_all(b"end").await?;
            return stream.shutdown().await;
        }
        if buffer.starts_with(b"reset") {
            return stream.set_zero_linger();
        }
        stream.write_all(&buffer[..length]).await?;
    }
}

pub fn listening(name: &str, port: u16, protocol: Protocol) -> Listener {
    Listener { protocol, ..listener(name, port, None, None) }
}

/// A route of a kind on a listener, to Services by weight.
pub fn stream_route(resources: &mut Resources, kind: Kind, at: &str, host: HostPattern, to: &[(&str, u32)]) {
    let attachment =
        Attachment { gateway: gateway_key(), listener: at.to_owned(), hosts: vec![RouteHost::named(host)] };
    let rules = vec![rule(PathMatch::Prefix("/".into()), to)];
    let route = Route {
        generation: 1,
        created: None,
        attachments: vec![attachment],
        rules,
        needs: Vec::new(),
        policies: Vec::new(),
    };
    resources.put(Key::new(kind, "default", at), Resource::Route(route));
}

/// A TCP listener with a route to Services, each with these pods.
pub async fn one(options: Options, services: &[(&str, u32, &[SocketAddr])], node: Option<&str>) -> (Mesh, SocketAddr) {
    let mut mesh = Mesh::start(options);
    let address = mesh.reserve();
    mesh.resources.gateway(vec![address.ip()], vec![listening("tcp", address.port(), Protocol::Tcp)]);
    let weights: Vec<_> = services.iter().map(|(name, weight, _)| (*name, *weight)).collect();
    stream_route(&mut mesh.resources, Kind::TcpRoute, "tcp", HostPattern::Any, &weights);
    for (name, _, pods) in services {
        let pods: Vec<_> = pods.iter().map(|pod| (*pod, node)).collect();
        mesh.resources.service(name, AppProtocol::Http1, &pods);
    }
    mesh.apply().await;
    (mesh, address)
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("not in time")
}

/// Sends, ends its own way, and reads to the end.
pub async fn exchanged<S>(stream: S, bytes: &[u8]) -> std::io::Result<Vec<u8>>
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite,
{
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut all = Vec::new();
    let sent = async {
        writer.write_all(bytes).await?;
        writer.shutdown().await
    };
    let (sent, read) = within(async { tokio::join!(sent, reader.read_to_end(&mut all)) }).await;
    sent.and(read).map(|_| all)
}

fn answer(name: &str, bytes: &[u8]) -> Vec<u8> {
    [name.as_bytes(), bytes, b"end"].concat()
}

#[tokio::test]
async fn bytes_go_both_ways_and_each_way_ends_by_itself() {
    let backend = Echo::start("a").await;
    let (log, access_log) = Log::start();
    let options = Options { access_log, ..Options::default() };
    let (mesh, address) = one(options, &[("a", 1, &[backend.address])], Some("n1")).await;
    let large: Vec<u8> = (0..3_000_000u32).map(|n| n as u8).collect();
    let labels = "gateway=\"default/web\",route=\"default/tcp\",backend=\"default/a:80\",protocol=\"tcp\"";
    for (count, bytes) in (1..).zip([&b""[..], b"x", &large]) {
        let stream = TcpStream::connect(address).await.unwrap();
        assert!(exchanged(stream, bytes).await.unwrap() == answer("a", bytes), "{} bytes", bytes.len());
        // A worker closes a connection, then logs it, then counts it. This wait keeps the log lines in order.
        let ended = format!("meshgate_streams_total{{{labels},reason=\"ok\"}} {count}\n");
        until(&ended, || mesh.metrics().contains(&ended)).await;
    }
    until("none is active", || mesh.metrics().contains("meshgate_streams_active{protocol=\"tcp\"} 0")).await;
    let metrics = mesh.metrics();
    assert!(metrics.contains(&format!("meshgate_stream_bytes_total{{{labels},direction=\"sent\"}} 3000001")));
    assert!(metrics.contains(&format!("meshgate_stream_bytes_total{{{labels},direction=\"received\"}} 3000013")));
    mesh.stop().await;
    let lines = lines(&log.text());
    let sizes = lines.iter().map(|line| ["req_bytes", "resp_bytes"].map(|field| line[field].as_u64().unwrap()));
    assert_eq!(Vec::from_iter(sizes), [[0, 4], [1, 5], [3_000_000, 3_000_004]]);
    let last = &lines[2];
    assert_eq!(
        (&last["kind"], &last["route"], &last["backend"]),
        (&"tcp".into(), &"default/tcp".into(), &"default/a:80".into())
    );
    assert_eq!((&last["reason"], &last["via"], &last["dst_pod"]), (&"ok".into(), &"local".into(), &"a-0".into()));
}

#[tokio::test]
async fn a_pod_that_takes_no_connection_is_left_for_another() {
    let backend = Echo::start("a").await;
    let pods = [refusing(), backend.address];
    let (mesh, address) = one(Options::default(), &[("a", 1, &pods)], None).await;
    for _ in 0..20 {
        let stream = TcpStream::connect(address).await.unwrap();
        assert_eq!(exchanged(stream, b"hi").await.unwrap(), answer("a", b"hi"));
    }
    mesh.stop().await;
}

#[tokio::test]
async fn connections_are_shared_by_weight() {
    let (a, b) = (Echo::start("a").await, Echo::start("b").await);
    let services: &[(&str, u32, &[SocketAddr])] = &[("a", 70, &[a.address]), ("b", 30, &[b.address]), ("none", 0, &[])];
    let (mesh, address) = one(Options::default(), services, None).await;
    for _ in 0..300 {
        let stream = TcpStream::connect(address).await.unwrap();
        let said = exchanged(stream, b"").await.unwrap();
        assert!(said == b"aend" || said == b"bend");
    }
    assert!((170..250).contains(&a.connections()), "{} of 300", a.connections());
    mesh.stop().await;
}

#[tokio::test]
async fn what_breaks_on_one_side_is_reset_on_the_other() {
    let backend = Echo::start("a").await;
    let (mesh, address) = one(Options::default(), &[("a", 1, &[backend.address])], None).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"reset").await.unwrap();
    let mut all = Vec::new();
    let error = within(stream.read_to_end(&mut all)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);

    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut name = [0];
    stream.read_exact(&mut name).await.unwrap();
    stream.set_zero_linger().unwrap();
    drop(stream);
    until("the pod sees the reset", || backend.broken.load(Ordering::SeqCst) == 1).await;
    until("both are counted", || {
        let metrics = mesh.metrics();
        metrics.contains("reason=\"upstream_broken\"} 1") && metrics.contains("reason=\"client_gone\"} 1")
    })
    .await;
    mesh.stop().await;
}

#[tokio::test]
async fn without_a_route_or_a_backend_the_connection_ends() {
    let backend = Echo::start("a").await;
    let (mut mesh, address) = one(Options::default(), &[("a", 1, &[backend.address])], None).await;
    let ended = async |why: &str| {
        // An end or a reset, without a byte; the reset may come before it is known that it is open.
        let Ok(mut stream) = TcpStream::connect(address).await else { return };
        let mut all = Vec::new();
        let _ = within(stream.read_to_end(&mut all)).await;
        assert!(all.is_empty(), "{why}: {all:?}");
    };
    mesh.resources.endpoints("a", &[]);
    mesh.apply().await;
    ended("no endpoints").await;
    mesh.resources.endpoints("a", &[(refusing(), None)]);
    mesh.apply().await;
    ended("all refuse").await;
    let key = Key::new(Kind::TcpRoute, "default", "tcp");
    let Resource::Route(mut route) = Resource::clone(&mesh.resources.all[&key]) else { panic!("a route") };
    route.rules[0].backends[0].target = BackendTarget::Invalid { reason: "BackendNotFound".into() };
    mesh.resources.put(key.clone(), Resource::Route(route));
    mesh.apply().await;
    ended("an invalid backend").await;
    mesh.resources.all.remove(&key);
    mesh.apply().await;
    ended("no route").await;
    for reason in ["no_endpoints", "all_refused", "backend_invalid", "no_route"] {
        until(reason, || mesh.metrics().contains(&format!("reason=\"{reason}\"}} 1"))).await;
    }
    mesh.stop().await;
}

#[tokio::test]
async fn connections_go_through_the_tunnel_with_their_ends() {
    let (near, far) = (Echo::start("near").await, Echo::start("far").await);
    let wire = Wire::between(host_of(far.address, AppProtocol::Http1), host_of(far.address, AppProtocol::Http1)).await;
    let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    let (mut mesh, address) = one(options, &[("a", 1, &[far.address])], Some("n2")).await;
    let large: Vec<u8> = (0..3_000_000u32).map(|n| n as u8).collect();
    for bytes in [&b""[..], b"x", &large] {
        let stream = TcpStream::connect(address).await.unwrap();
        assert!(exchanged(stream, bytes).await.unwrap() == answer("far", bytes), "{} bytes", bytes.len());
    }
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"reset").await.unwrap();
    let error = within(stream.read_to_end(&mut Vec::new())).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.read_exact(&mut [0; 3]).await.unwrap();
    stream.set_zero_linger().unwrap();
    drop(stream);
    until("the pod sees the reset", || far.broken.load(Ordering::SeqCst) == 1).await;
    assert!(mesh.metrics().contains("meshgate_picks_total{via=\"tunnel\"} 5"), "{}", mesh.metrics());
    // A pod that its peer does not know is refused before a byte, and another one is asked.
    mesh.resources.endpoints("a", &[(refusing(), Some("n2")), (near.address, Some("n1"))]);
    mesh.apply().await;
    for _ in 0..6 {
        let stream = TcpStream::connect(address).await.unwrap();
        assert_eq!(exchanged(stream, b"hi").await.unwrap(), answer("near", b"hi"));
    }
    // A peer that is gone: its pods are dialled.
    mesh.resources.endpoints("a", &[(far.address, Some("n2"))]);
    mesh.apply().await;
    wire.cut().await;
    let stream = TcpStream::connect(address).await.unwrap();
    assert_eq!(exchanged(stream, b"hi").await.unwrap(), answer("far", b"hi"));
    assert!(mesh.metrics().contains("meshgate_picks_total{via=\"fallback\"} 1"), "{}", mesh.metrics());
    mesh.stop().await;
}

#[tokio::test]
async fn what_runs_at_a_drain_may_finish() {
    let backend = Echo::start("a").await;
    let (mesh, address) = one(Options::default(), &[("a", 1, &[backend.address])], None).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.read_exact(&mut [0]).await.unwrap();
    mesh.drain.advance(meshgate_runtime::drain::Phase::Draining);
    crate::client::refused(address).await;
    stream.write_all(b"late").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut rest = Vec::new();
    within(stream.read_to_end(&mut rest)).await.unwrap();
    assert_eq!(rest, b"lateend");
    tokio::time::timeout(Duration::from_secs(10), mesh.ended()).await.expect("it ends with the last connection");
}
