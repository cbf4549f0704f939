//! A peer under a low limit of open files.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http_body_util::Empty;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::peer::{HTTP, Peer, declare, redirect, route};
use crate::support::{TIMEOUT, get};

const NO_DESCRIPTORS: &str = r#"meshgate_upstream_socket_failures_total{reason="no_descriptors"}"#;

/// A pod that accepts connections and leaves responding to the test.
pub struct SlowPod {
    pub address: SocketAddr,
    pub accepted: Arc<Mutex<Vec<TcpStream>>>,
}

impl SlowPod {
    /// Starts the pod and declares a route to it.
    pub fn start(folder: &Path, number: u8) -> SlowPod {
        // This process holds the other end of every connection.
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
        let listener = TcpListener::bind(format!("127.{number}.200.1:0")).unwrap();
        rustix::net::listen(&listener, 1_024).unwrap();
        let pod = SlowPod { address: listener.local_addr().unwrap(), accepted: Arc::default() };
        let accepted = Arc::clone(&pod.accepted);
        std::thread::spawn(move || listener.incoming().for_each(|stream| accepted.lock().push(stream.unwrap())));
        declare(folder, "", &[route("HTTPRoute", "http", pod.address)]);
        pod
    }

    pub fn connections(&self) -> usize {
        self.accepted.lock().len()
    }

    /// Reads the request of every connection, and responds.
    fn respond(&self) {
        for mut stream in self.accepted.lock().iter() {
            head(stream);
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
    }
}

/// Sends a request without waiting for the response. The peer may have closed the connection.
pub fn send(mut stream: &TcpStream, path: &str) {
    let _ = stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: a.test\r\n\r\n").as_bytes());
}

/// Reads a message whose body, if any, has one line. Returns its head, which is empty if the connection was closed.
pub fn head(stream: &TcpStream) -> String {
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    Vec::from_iter(lines.take_while(|line| !line.is_empty())).join("\n")
}

fn busy_clients(peer: &Peer, count: usize) -> Vec<TcpStream> {
    let open = |_| TcpStream::connect(peer.at(HTTP)).inspect(|stream| send(stream, "/")).unwrap();
    (0..count).map(open).collect()
}

fn served(clients: &[TcpStream]) -> usize {
    clients.iter().filter(|client| head(client).starts_with("HTTP/1.1 200")).count()
}

#[test]
fn the_soft_limit_is_raised_to_the_hard_limit() {
    let folder = tempfile::tempdir().unwrap();
    let pod = SlowPod::start(folder.path(), 161);
    let peer = Peer::start(folder.path(), 161, &["prlimit", "--nofile=256:4096"], "");
    peer.wait_until_serving();
    assert_eq!(peer.metric(r#"meshgate_limit{resource="open_files"}"#), 4_096);
    let logged = peer.logged("limits: ");
    assert!(matches!(&logged[..], [line] if line.contains("open_files=4096 reserved_files=1024 connections=2304")));
    let clients = busy_clients(&peer, 300);
    peer.eventually("all requests reach the pod", || pod.connections() == 300);
    pod.respond();
    assert_eq!(served(&clients), 300);
}

#[test]
fn client_and_idle_connections_are_limited_by_the_hard_limit() {
    let folder = tempfile::tempdir().unwrap();
    let pod = SlowPod::start(folder.path(), 162);
    let peer = Peer::start(folder.path(), 162, &["prlimit", "--nofile=1024"], "");
    peer.wait_until_serving();
    peer.eventually("no client is left", || peer.metric("meshgate_connections_active") == 0);
    let clients = Vec::from_iter((0..600).map(|_| TcpStream::connect(peer.at(HTTP)).unwrap()));
    let refused = || peer.metric(r#"meshgate_connections_refused_total{reason="over_limit"}"#);
    peer.eventually("576 are accepted and the rest refused", || refused() == 600 - 576);
    // The idle clients have left files for connections to the pod.
    let busy = &clients[..96];
    busy.iter().for_each(|client| send(client, "/"));
    peer.eventually("all requests reach the pod", || pod.connections() == 96);
    assert!(peer.is_ready());
    pod.respond();
    assert_eq!(served(busy), 96);
    // The worker has two pools and the tunnel one. They share the 96 idle connections.
    let is_open = |stream: &&TcpStream| stream.set_nonblocking(true).is_ok() && stream.peek(&mut [0]).is_err();
    peer.eventually("32 connections stay idle", || pod.accepted.lock().iter().filter(is_open).count() == 32);
}

/// Sends 100 requests on each of 10 HTTP/2 connections. Each request needs its own connection to the pod. Returns a
/// count of the requests that were told to retry later.
fn multiplex(runtime: &tokio::runtime::Runtime, address: &str) -> Arc<AtomicUsize> {
    let overloaded = Arc::new(AtomicUsize::new(0));
    runtime.block_on(async {
        let mut senders = Vec::new();
        for _ in 0..10 {
            let stream = TokioIo::new(tokio::net::TcpStream::connect(address).await.unwrap());
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            let request = http::Request::get("http://a.test/redirect").body(Empty::<Bytes>::new());
            assert_eq!(sender.send_request(request.unwrap()).await.unwrap().status(), 302);
            senders.push(sender);
        }
        for mut sender in senders {
            for _ in 0..100 {
                let response = sender.send_request(http::Request::get("http://a.test/").body(Empty::new()).unwrap());
                let overloaded = Arc::clone(&overloaded);
                tokio::spawn(async move {
                    if response.await.is_ok_and(|it| it.status() == 503 && it.headers().contains_key("retry-after")) {
                        overloaded.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
        }
    });
    overloaded
}

/// Whether a file below `path` contains `text`.
fn stored(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| stored(&entry.path(), text)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)),
    }
}

#[test]
fn a_peer_whose_traffic_uses_all_files_still_answers_probes_replicates_and_saves() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let pod = SlowPod::start(folder, 163);
    let start_reconciler = || Peer::start(folder, 164, &["env"], "roles: [reconciler]\nseeds: [163]\n");
    let start_gateway = || Peer::start(folder, 163, &["prlimit", "--nofile=1024"], "roles: [gateway]\nseeds: [164]\n");
    let (reconciler, peer) = (start_reconciler(), start_gateway());
    peer.wait_until_serving();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let overloaded = multiplex(&runtime, &peer.at(HTTP));
    peer.eventually("each request has a connection or got 503", || {
        pod.connections() + overloaded.load(Ordering::Relaxed) == 1_000
    });
    assert!(peer.metric(NO_DESCRIPTORS) > 200);
    let _clients = busy_clients(&peer, 400);
    let refused = || peer.metric(r#"meshgate_connections_refused_total{reason="no_descriptors"}"#);
    peer.eventually("new clients are refused", || refused() > 350);
    assert!(peer.is_ready());
    assert!((750..800).contains(&peer.metric("process_open_fds")));
    assert_eq!(peer.logged("out of file descriptors").len(), 1);

    // A new leader makes the gateway open a new replication connection.
    drop(reconciler);
    declare(folder, "", &[route("HTTPRoute", "http", pod.address), redirect("added-under-load")]);
    let reconciler = start_reconciler();
    peer.eventually("the edit is saved", || stored(&folder.join("state-163"), "added-under-load"));
    assert!(peer.metric("process_open_fds") >= 750, "the load has lasted");
    drop((reconciler, peer));
    let peer = start_gateway();
    peer.eventually("the saved edit is served", || {
        get(&peer.at(HTTP), "/added-under-load").is_some_and(|(status, _)| status == 302)
    });
}
