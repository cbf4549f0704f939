//! Streaming bodies: backpressure works, and a truncated body never looks complete.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::{RecvStream, SendStream};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use hyper_util::rt::TokioIo;
use meshgate_core::snapshot::AppProtocol;
use meshgate_testkit::cpu::reserve_cores;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::client::{Client, TIMEOUT, raw, until};
use crate::h2c::{connect, next, send};
use crate::namespace::is_alone;
use crate::paths::Way;
use crate::serving::{Serving, serving};
use crate::upgrade::read_head;

/// Bytes of a large body.
const LARGE: usize = 256 * 1024 * 1024;

/// Bytes that may be on the way: windows, buffers, and those of four sockets in the kernel, which
/// sizes them as its settings say.
const ON_THE_WAY: usize = 96 * 1024 * 1024;

/// Bytes of a body over HTTP/2.
const LARGE_H2: usize = 32 * 1024 * 1024;

/// Bytes of it that may be on the way: what windows allow, those of the test's own ends included.
const WINDOWS: usize = 6 * 1024 * 1024;

/// How much larger the process may get.
const GROWTH: usize = 192 * 1024 * 1024;

/// A pod that speaks bytes. `GET /down` sends a large body, `POST /up` takes one when it is told to;
/// `/cut` and `/cut-chunk` break off, and a `HEAD` is answered with a length.
struct Pod {
    address: SocketAddr,
    moved: Arc<AtomicUsize>,
    go: Arc<Notify>,
    _serving: Serving,
}

impl Pod {
    async fn start() -> Pod {
        Pod::speaking(AppProtocol::Http1).await
    }

    async fn speaking(app: AppProtocol) -> Pod {
        let (moved, go) = (Arc::<AtomicUsize>::default(), Arc::new(Notify::new()));
        let (count, told) = (Arc::clone(&moved), Arc::clone(&go));
        let serving = serving(move |stream| {
            let (count, told) = (Arc::clone(&count), Arc::clone(&told));
            async move {
                match app {
                    AppProtocol::Http1 => serve(stream, count, told).await,
                    AppProtocol::H2c => serve_h2(stream, count, told).await,
                }
            }
        });
        let serving = serving.await;
        Pod { address: serving.address, moved, go, _serving: serving }
    }

    fn moved(&self) -> usize {
        self.moved.load(Ordering::SeqCst)
    }
}

async fn serve(mut stream: TcpStream, moved: Arc<AtomicUsize>, go: Arc<Notify>) {
    let head = read_head(&mut stream).await;
    let mut parts = head.split(' ');
    let answer = match (parts.next().unwrap(), parts.next().unwrap()) {
        ("HEAD", _) => "HTTP/1.1 200 OK\r\nContent-Length: 12345\r\nConnection: close\r\n\r\n".to_owned(),
        (_, "/cut") => "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\nsome".to_owned(),
        (_, "/cut-chunk") => "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nsome\r\n".to_owned(),
        (_, "/down") => format!("HTTP/1.1 200 OK\r\nContent-Length: {LARGE}\r\n\r\n"),
        _ => String::new(),
    };
    let _ = stream.write_all(answer.as_bytes()).await;
    let mut piece = vec![7; 64 * 1024];
    if head.starts_with("GET /down") {
        for _ in 0..LARGE / piece.len() {
            if stream.write_all(&piece).await.is_err() {
                return;
            }
            moved.fetch_add(piece.len(), Ordering::SeqCst);
        }
    } else if head.starts_with("POST") {
        go.notified().await;
        let mut left = LARGE;
        while left > 0 {
            match stream.read(&mut piece).await {
                Ok(read @ 1..) => left -= read,
                _ => return,
            }
        }
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok").await;
    }
}

/// Over HTTP/2 a `GET` sends a large body, and a `POST` takes one when it is told to.
async fn serve_h2(stream: TcpStream, moved: Arc<AtomicUsize>, go: Arc<Notify>) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let (moved, go) = (Arc::clone(&moved), Arc::clone(&go));
        tokio::spawn(async move {
            if request.method() == Method::GET {
                pour(respond.send_response(Response::new(()), false).unwrap(), &moved).await;
            } else {
                go.notified().await;
                assert_eq!(length(request.into_body()).await, LARGE_H2);
                respond.send_response(Response::new(()), true).unwrap();
            }
        });
    }
}

/// Sends a large body over HTTP/2, and counts what windows have let through.
async fn pour(mut stream: SendStream<Bytes>, count: &AtomicUsize) {
    let piece = Bytes::from(vec![7; 64 * 1024]);
    for _ in 0..LARGE_H2 / piece.len() {
        send(&mut stream, piece.clone(), false).await;
        count.fetch_add(piece.len(), Ordering::SeqCst);
    }
    send(&mut stream, Bytes::new(), true).await;
}

/// Reads a body over HTTP/2 to its end.
async fn length(mut body: RecvStream) -> usize {
    let mut read = 0;
    while let Some(piece) = next(&mut body).await {
        read += piece.unwrap().len();
    }
    read
}

/// Bytes of memory that the process holds.
fn resident() -> usize {
    let statm = std::fs::read_to_string("/proc/self/statm").unwrap();
    statm.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}

/// Waits until a counter has begun to count and stands still.
pub async fn settled(counter: impl Fn() -> usize) -> usize {
    let started = Instant::now();
    let mut last = counter();
    let mut since = Instant::now();
    while last == 0 || since.elapsed() < Duration::from_millis(500) {
        assert!(started.elapsed() < TIMEOUT, "it does not stop: {last}");
        tokio::time::sleep(Duration::from_millis(10)).await;
        let now = counter();
        if now != last {
            (last, since) = (now, Instant::now());
        }
    }
    last
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_body_costs_no_memory_however_slow_its_reader_is() {
    let _cores = reserve_cores(1);
    if !is_alone("stream::a_large_body_costs_no_memory_however_slow_its_reader_is") {
        return;
    }
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let before = resident();
        let grown = |what: &str| {
            let grown = resident().saturating_sub(before);
            assert!(grown < GROWTH, "{} {what}: {grown} bytes", way.name);
        };
        // Down: nothing is read for a while.
        pod.moved.store(0, Ordering::SeqCst);
        let mut stream = TcpStream::connect(way.address).await.unwrap();
        stream.write_all(b"GET /down HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await.unwrap();
        read_head(&mut stream).await;
        let held = settled(|| pod.moved()).await;
        assert!(held < ON_THE_WAY, "{} down: {held} bytes are on the way", way.name);
        let mut piece = vec![0; 256 * 1024];
        let mut read = 0;
        while let Ok(more @ 1..) = tokio::time::timeout(TIMEOUT, stream.read(&mut piece)).await.expect("it stops") {
            read += more;
            grown("down");
        }
        assert_eq!(read, LARGE, "{}", way.name);
        // Up: the pod reads nothing for a while.
        let sent = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&sent);
        let (mut read, mut write) = TcpStream::connect(way.address).await.unwrap().into_split();
        let writing = tokio::spawn(async move {
            let head = format!("POST /up HTTP/1.1\r\nHost: s\r\nConnection: close\r\nContent-Length: {LARGE}\r\n\r\n");
            write.write_all(head.as_bytes()).await.unwrap();
            let piece = vec![7; 64 * 1024];
            for _ in 0..LARGE / piece.len() {
                write.write_all(&piece).await.unwrap();
                count.fetch_add(piece.len(), Ordering::SeqCst);
            }
            write
        });
        let held = settled(|| sent.load(Ordering::SeqCst)).await;
        assert!(0 < held && held < ON_THE_WAY, "{} up: {held} bytes are on the way", way.name);
        pod.go.notify_one();
        let mut answer = String::new();
        tokio::time::timeout(4 * TIMEOUT, read.read_to_string(&mut answer)).await.expect("no answer").unwrap();
        assert!(answer.starts_with("HTTP/1.1 200 ") && answer.ends_with("ok"), "{}: {answer}", way.name);
        grown("up");
        drop(writing.await.unwrap());
        way.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_are_taken_no_faster_than_they_are_passed_on() {
    let _cores = reserve_cores(1);
    // It sends back what it gets, chunks and all.
    let pod = serving(|mut stream| async move {
        read_head(&mut stream).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n").await.unwrap();
        let (mut read, mut write) = stream.split();
        let _ = tokio::io::copy(&mut read, &mut write).await;
    });
    let pod = pod.await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let stream = TokioIo::new(TcpStream::connect(way.address).await.unwrap());
        let (mut client, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let (sent, piece) = (Arc::<AtomicUsize>::default(), Bytes::from(vec![7; 64 * 1024]));
        let count = Arc::clone(&sent);
        let chunks = (0..LARGE / piece.len()).map(move |_| {
            count.fetch_add(piece.len(), Ordering::SeqCst);
            Ok::<_, Infallible>(Frame::data(piece.clone()))
        });
        let request = Request::post("/").header("host", "s").body(StreamBody::new(futures_util::stream::iter(chunks)));
        let mut body = client.send_request(request.unwrap()).await.unwrap().into_body();
        let held = settled(|| sent.load(Ordering::SeqCst)).await;
        assert!(held < 2 * ON_THE_WAY, "{}: {held} bytes are on the way there and back", way.name);
        let mut read = 0;
        while let Some(frame) = tokio::time::timeout(TIMEOUT, body.frame()).await.expect("it stops") {
            read += frame.unwrap().into_data().unwrap().len();
        }
        assert_eq!(read, LARGE, "{}", way.name);
        way.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn over_http_2_no_more_is_on_the_way_than_windows_allow() {
    let _cores = reserve_cores(1);
    let pod = Pod::speaking(AppProtocol::H2c).await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let mut client = connect(way.address).await;
        let request = |method| Request::builder().method(method).uri("http://s/").body(()).unwrap();
        // Down: the client reads nothing for a while.
        pod.moved.store(0, Ordering::SeqCst);
        let (answer, _) = client.send_request(request(Method::GET), true).unwrap();
        let body = answer.await.unwrap().into_body();
        let held = settled(|| pod.moved()).await;
        assert!(held < WINDOWS, "{} down: {held} bytes are on the way", way.name);
        assert_eq!(length(body).await, LARGE_H2, "{}", way.name);
        // Up: the pod reads nothing for a while.
        let (answer, stream) = client.send_request(request(Method::POST), false).unwrap();
        let sent = Arc::<AtomicUsize>::default();
        let count = Arc::clone(&sent);
        let sending = tokio::spawn(async move { pour(stream, &count).await });
        let held = settled(|| sent.load(Ordering::SeqCst)).await;
        assert!(held < WINDOWS, "{} up: {held} bytes are on the way", way.name);
        pod.go.notify_one();
        let answer = tokio::time::timeout(4 * TIMEOUT, answer).await.expect("no answer").unwrap();
        assert_eq!(answer.status(), 200, "{}", way.name);
        sending.await.unwrap();
        way.end().await;
    }
}

#[tokio::test]
async fn an_answer_that_breaks_off_is_passed_on_as_broken() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        for path in ["/cut", "/cut-chunk"] {
            let request = format!("GET {path} HTTP/1.1\r\nHost: s\r\n\r\n");
            let all = raw(way.address, request.as_bytes()).await;
            assert!(all.starts_with("HTTP/1.1 200 "), "{} {path}: {all}", way.name);
            assert!(all.contains("some") && !all.contains("0\r\n\r\n0"), "{} {path}: {all}", way.name);
            assert!(!all.ends_with("\r\n0\r\n\r\n"), "{} {path} looks whole: {all}", way.name);
            let mut client = Client::h2(way.address).await;
            let answer = client.send(Method::GET, &format!("http://s{path}"), &[], "".into()).await;
            assert!(answer.is_err(), "{} {path} looks whole: {answer:?}", way.name);
        }
        until("both are failures", || way.mesh.metrics().contains("upstream_broken")).await;
        way.end().await;
    }
}

#[tokio::test]
async fn a_head_has_a_length_and_no_body_and_a_closed_side_gets_its_answer() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let mut stream = TcpStream::connect(way.address).await.unwrap();
        for _ in 0..3 {
            stream.write_all(b"HEAD /x HTTP/1.1\r\nHost: s\r\n\r\n").await.unwrap();
            let head = read_head(&mut stream).await.to_lowercase();
            assert!(head.contains("content-length: 12345\r\n"), "{}: {head}", way.name);
        }
        stream.write_all(b"HEAD /x HTTP/1.1\r\nHost: s\r\n\r\n").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut last = String::new();
        tokio::time::timeout(TIMEOUT, stream.read_to_string(&mut last)).await.expect("no end").unwrap();
        assert!(last.starts_with("HTTP/1.1 200 "), "{}: {last}", way.name);
        way.end().await;
    }
}
