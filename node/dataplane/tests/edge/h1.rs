//! HTTP/1.1 at the edge, byte by byte.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::AppProtocol;
use meshgate_dataplane::edge::EdgeConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::backend::Backend;
use crate::client::{TIMEOUT, raw, read_to_end, until};
use crate::http::{one, one_with};
use crate::mesh::{Mesh, Options, impatient};
use crate::paths::Way;
use crate::resources::prefix;
use crate::serving::serving;

/// Reads until what was read ends so.
async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut all = Vec::new();
    let reading = async {
        while !all.ends_with(end.as_bytes()) {
            let mut buffer = [0; 4096];
            let read = stream.read(&mut buffer).await.unwrap();
            assert!(read > 0, "it ended before {end:?}: {}", String::from_utf8_lossy(&all));
            all.extend_from_slice(&buffer[..read]);
        }
    };
    tokio::time::timeout(TIMEOUT, reading).await.expect("not in time");
    String::from_utf8(all).unwrap()
}

/// A mesh whose one backend does with each connection what it is told.
async fn with_backend<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> (Mesh, SocketAddr)
where
    F: Future<Output = ()> + Send + 'static,
{
    let unused = Backend::start("unused").await;
    let (mut mesh, address) = one(&[("a", &unused)], vec![prefix("/", "a")]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    mesh.resources.service("a", AppProtocol::Http1, &[(listener.local_addr().unwrap(), None)]);
    mesh.apply().await;
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream));
        }
    });
    (mesh, address)
}

/// Reads a head, byte by byte, so that nothing behind it is taken.
async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => break,
        }
    }
    String::from_utf8(head).unwrap()
}

#[tokio::test]
async fn what_is_no_request_is_answered_counted_and_ends_the_connection() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let long = "a".repeat(70_000);
    for (bytes, status, reason) in [
        ("GET / HTTP/1.1\nHost: a\r\n\r\n".to_owned(), 400, "head_bare_lf"),
        ("GET / HTTP/1.1\r\nHost : a\r\n\r\n".to_owned(), 400, "field_name_bad"),
        ("GET / HTTP/1.1\r\nA: b\r\n c\r\n\r\n".to_owned(), 400, "field_name_bad"),
        ("GET / HTTP/1.1\r\nA: b\0\r\n\r\n".to_owned(), 400, "field_value_bad"),
        ("GET / HTTP/1.2\r\n\r\n".to_owned(), 505, "version_unknown"),
        (format!("GET /{long} HTTP/1.1\r\n\r\n"), 414, "target_too_long"),
        (format!("GET / HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(101)), 431, "headers_too_large"),
        (format!("GET / HTTP/1.1\r\nA: {long}\r\n\r\n"), 431, "headers_too_large"),
    ] {
        let answer = raw(address, format!("{bytes}GET /behind HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes()).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{reason}: {answer}");
        assert!(answer.contains(&format!("\r\n\r\n{reason}: ")), "{reason}: {answer}");
        assert!(answer.contains("connection: close") && answer.contains("date: "), "{answer}");
        assert_eq!(answer.matches("\r\ndate: ").count(), 1, "{answer}");
        until("it is counted", || mesh.metrics().contains(&format!("reason=\"{reason}\""))).await;
    }
    assert_eq!(a.requests(), 0);
    assert_eq!(mesh.context.metrics.totals().failed, 0, "all of it is the clients' fault");
    mesh.stop().await;
}

#[tokio::test]
async fn a_slow_head_is_told_and_an_idle_connection_is_not() {
    let a = Backend::start("a").await;
    let options = Options { config: impatient(), ..Options::default() };
    let (mesh, address) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    let mut slow = TcpStream::connect(address).await.unwrap();
    let mut idle = TcpStream::connect(address).await.unwrap();
    idle.write_all(b"GET /x HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let dripping = async {
        for byte in b"GET /x HTTP/1.1\r\nA: bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb" {
            if slow.write_all(&[*byte]).await.is_err() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        read_to_end(&mut slow).await
    };
    let answer = dripping.await;
    assert!(answer.starts_with("HTTP/1.1 408 ") && answer.contains("head_late"), "{answer:?}");
    let answer = read_to_end(&mut idle).await;
    assert_eq!(answer.matches("HTTP/1.1 ").count(), 1, "{answer}");
    mesh.stop().await;
}

#[tokio::test]
async fn requests_sent_ahead_are_answered_in_order() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let post = "POST /2 HTTP/1.1\r\nHost: s\r\nTransfer-Encoding: chunked\r\n\r\n3;x=y\r\nabc\r\n0\r\nX-T: 1\r\n\r\n";
    let all = format!(
        "GET /slow?50 HTTP/1.1\r\nHost: s\r\n\r\n{post}\r\nHEAD /3 HTTP/1.1\r\nHost: s\r\n\r\n\
         GET /4 HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\nGET /5 HTTP/1.1\r\nHost: s\r\n\r\n"
    );
    let answer = raw(address, all.as_bytes()).await;
    assert_eq!(answer.matches("HTTP/1.1 200 OK").count(), 4, "{answer}");
    let place = |text: &str| answer.find(text).unwrap_or_else(|| panic!("no {text}: {answer}"));
    assert!(place("\r\n\r\nslow") < place("a POST /2\nbody 3") && place("a POST /2") < place("a GET /4"), "{answer}");
    assert_eq!(a.requests(), 4);
    mesh.stop().await;
}

#[tokio::test]
async fn clients_of_1_0_get_what_they_understand() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/", "a")]).await;
    let answer = raw(address, b"GET /trailers HTTP/1.0\r\nHost: s\r\n\r\n").await;
    assert!(answer.ends_with("\r\n\r\nbody") && answer.contains("connection: close"), "{answer}");
    let mut stream = TcpStream::connect(address).await.unwrap();
    for _ in 0..2 {
        stream.write_all(b"GET /status?200 HTTP/1.0\r\nHost: s\r\nConnection: keep-alive\r\n\r\n").await.unwrap();
        let answer = read_until(&mut stream, "\r\n\r\n").await;
        assert!(answer.contains("connection: keep-alive") && answer.contains("content-length: 0"), "{answer}");
    }
    mesh.stop().await;
}

#[tokio::test]
async fn an_answer_that_ends_with_the_connection_ends_in_a_reset_where_it_was_cut_off() {
    let (mesh, address) = with_backend(|mut stream| async move {
        let whole = read_head(&mut stream).await.starts_with("GET /whole ");
        stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n").await.unwrap();
        if whole {
            stream.write_all(b"0\r\n\r\n").await.unwrap();
        }
    })
    .await;
    for (path, cut) in [("/whole", false), ("/", true), ("/whole", false)] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: s\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        let ended = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await.expect("it stays open");
        match ended {
            Ok(_) => assert!(!cut && answer.ends_with(b"\r\n\r\nhalf"), "{path} looks whole"),
            Err(error) => assert!(cut && error.kind() == ErrorKind::ConnectionReset, "{path}: {error}"),
        }
    }
    mesh.stop().await;
}

#[tokio::test]
async fn trailers_and_chunks_reach_a_client_of_1_1() {
    let a = Backend::start("a").await;
    for way in Way::all(a.address, AppProtocol::Http1).await {
        let answer =
            raw(way.address, b"GET /trailers HTTP/1.1\r\nHost: s\r\nTE: trailers\r\nConnection: close, te\r\n\r\n")
                .await;
        assert!(answer.ends_with("\r\n\r\n4\r\nbody\r\n0\r\nx-sum: 7\r\n\r\n"), "{answer}");
        way.end().await;
    }
}

#[tokio::test]
async fn trailers_after_a_body_with_a_length_reach_a_client_of_1_1() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    for way in Way::all(a.address, AppProtocol::H2c).await {
        let get = async |query: u8, fields: &str| {
            let head = format!("GET /trailers?{query} HTTP/1.1\r\nHost: s\r\n{fields}Connection: close\r\n\r\n");
            raw(way.address, head.as_bytes()).await
        };
        for answer in [get(1, "").await, get(2, "TE: trailers\r\n").await] {
            assert!(answer.ends_with("\r\n\r\n4\r\nbody\r\n0\r\nx-sum: 7\r\n\r\n"), "{}: {answer}", way.name);
            assert!(!answer.contains("content-length"), "{}: {answer}", way.name);
        }
        let answer = get(2, "").await;
        assert!(answer.contains("content-length: 4\r\n") && answer.ends_with("\r\n\r\nbody"), "{answer}");
        until_dropped(&way.mesh, "received", 1).await;
        for (dropped, query) in [(2, 0), (3, 1)] {
            let answer =
                raw(way.address, format!("GET /trailers?{query} HTTP/1.0\r\nHost: s\r\n\r\n").as_bytes()).await;
            assert!(answer.ends_with("\r\n\r\nbody"), "{answer}");
            until_dropped(&way.mesh, "received", dropped).await;
        }
        way.end().await;
    }
}

pub async fn until_dropped(mesh: &Mesh, direction: &str, count: u32) {
    let line = format!("meshgate_http_trailers_dropped_total{{direction=\"{direction}\"}} {count}\n");
    until(&line, || mesh.metrics().contains(&line)).await;
}

#[tokio::test]
async fn unannounced_trailers_that_a_pod_of_1_1_cannot_get_are_counted() {
    let a = Backend::start("a").await;
    for way in Way::all(a.address, AppProtocol::Http1).await {
        let mut sender = crate::h2c::connect(way.address).await;
        for (has_trailers, pause) in [(false, 0), (true, 0), (true, 100)] {
            let request = http::Request::post("http://s/").header("content-length", 4).body(()).unwrap();
            let (response, mut stream) = sender.send_request(request, false).unwrap();
            stream.send_data("body".into(), !has_trailers).unwrap();
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if has_trailers {
                stream.send_trailers([("x-sum".parse().unwrap(), 7.into())].into_iter().collect()).unwrap();
            }
            let seen = response.await.unwrap().into_body().data().await.unwrap().unwrap();
            assert!(String::from_utf8_lossy(&seen).contains("content-length: 4"), "{seen:?}");
        }
        until_dropped(&way.mesh, "sent", 2).await;
        drop(sender);
        way.end().await;
    }
}

#[tokio::test]
async fn a_stream_that_is_not_read_to_its_end_is_counted() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let mut sender = crate::h2c::connect(way.address).await;
    let request = http::Request::post("http://s/").header("content-length", 4).body(()).unwrap();
    let (response, mut stream) = sender.send_request(request, false).unwrap();
    stream.send_data("body".into(), false).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
    let line = "meshgate_http_trailer_timeouts_total{direction=\"sent\"} 1\n";
    until(line, || way.mesh.metrics().contains(line)).await;
    drop((stream, sender));
    way.end().await;
}

/// A pod that responds with the bytes of a request, once that has ended with the trailer `x-sum: 7`.
pub async fn pod_that_awaits_trailers() -> crate::serving::Serving {
    serving(|mut stream| async move {
        let seen = read_until(&mut stream, "x-sum: 7\r\n\r\n").await;
        let answer = format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{seen}", seen.len());
        stream.write_all(answer.as_bytes()).await.unwrap();
    })
    .await
}

#[tokio::test]
async fn announced_trailers_after_a_body_with_a_length_reach_a_pod_of_1_1() {
    let pod = pod_that_awaits_trailers().await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let request = http::Request::post("http://s/").header("content-length", 4).header("trailer", "x-sum");
        let mut sender = crate::h2c::connect(way.address).await;
        let (response, mut stream) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        stream.send_data("body".into(), false).unwrap();
        stream.send_trailers([("x-sum".parse().unwrap(), 7.into())].into_iter().collect()).unwrap();
        let response = tokio::time::timeout(TIMEOUT, response).await.expect("the trailers never arrive").unwrap();
        let seen = response.into_body().data().await.unwrap().unwrap();
        let seen = String::from_utf8_lossy(&seen);
        assert!(seen.ends_with("4\r\nbody\r\n0\r\nx-sum: 7\r\n\r\n") && !seen.contains("content-length"), "{seen}");
        drop((stream, sender));
        way.end().await;
    }
}

#[tokio::test]
async fn who_expects_100_gets_it_when_the_body_is_wanted_and_not_before() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/a", "a")]).await;
    let head =
        |path: &str| format!("POST {path} HTTP/1.1\r\nHost: s\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n");
    let mut stream = TcpStream::connect(address).await.unwrap();
    for _ in 0..2 {
        stream.write_all(head("/a/echo").as_bytes()).await.unwrap();
        // The answer's head may come right behind: the backend echoes.
        let mut told = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
        stream.read_exact(&mut told).await.unwrap();
        assert_eq!(&told, b"HTTP/1.1 100 Continue\r\n\r\n");
        stream.write_all(b"ok").await.unwrap();
        let answer = read_until(&mut stream, "\r\n\r\nok").await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
    // Nobody wants this one: the answer says so at once, and nothing behind it is a request.
    stream.write_all(head("/nowhere").as_bytes()).await.unwrap();
    let answer = read_to_end(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("connection: close"), "{answer}");
    mesh.stop().await;
}

#[tokio::test]
async fn an_early_answer_is_read_by_a_client_that_still_sends() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/a", "a")]).await;
    // A short rest is read, and the connection goes on.
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"POST /no HTTP/1.1\r\nHost: s\r\nContent-Length: 30000\r\n\r\n").await.unwrap();
    assert!(read_until(&mut stream, "\n").await.starts_with("HTTP/1.1 404"));
    stream.write_all(&vec![b'G'; 30_000]).await.unwrap();
    stream.write_all(b"GET /a HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await.unwrap();
    let answer = read_to_end(&mut stream).await;
    assert!(answer.contains("HTTP/1.1 200") && answer.contains("a GET /a"), "{answer}");
    // A long one is not, but the answer arrives although the client is busy sending.
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"POST /no HTTP/1.1\r\nHost: s\r\nContent-Length: 30000000\r\n\r\n").await.unwrap();
    stream.write_all(&vec![b'G'; 20_000]).await.unwrap();
    let answer = read_to_end(&mut stream).await;
    assert!(answer.starts_with("HTTP/1.1 404") && answer.contains("connection: close"), "{answer}");
    assert_eq!(answer.matches("HTTP/1.1 ").count(), 1, "{answer}");
    assert_eq!(a.requests(), 1);
    mesh.stop().await;
}

#[tokio::test]
async fn a_client_that_closed_its_side_gets_its_answer_and_one_that_reset_ends_its_request() {
    let a = Backend::start("a").await;
    let config = EdgeConfig { half_closed: TIMEOUT, ..EdgeConfig::default() };
    let (mesh, address) =
        one_with(Options { config, ..Options::default() }, &[("a", &a)], vec![prefix("/", "a")]).await;
    let mut half = TcpStream::connect(address).await.unwrap();
    half.write_all(b"GET /slow?200 HTTP/1.1\r\nHost: s\r\n\r\n").await.unwrap();
    half.shutdown().await.unwrap();
    let answer = read_to_end(&mut half).await;
    assert!(answer.ends_with("\r\n\r\nslow") && answer.contains("connection: close"), "{answer}");
    let mut reset = TcpStream::connect(address).await.unwrap();
    reset.write_all(b"GET /hang HTTP/1.1\r\nHost: s\r\n\r\n").await.unwrap();
    until("it is asked", || a.requests() == 2).await;
    let began = Instant::now();
    socket2::SockRef::from(&reset).set_linger(Some(Duration::ZERO)).unwrap();
    drop(reset);
    until("it is counted", || mesh.metrics().contains("reason=\"client_gone\"")).await;
    assert!(began.elapsed() < TIMEOUT / 2);
    mesh.stop().await;
}

#[tokio::test]
async fn interim_answers_come_first_and_other_bytes_of_a_backend_never() {
    let pod = serving(|mut stream| async move {
        while !read_head(&mut stream).await.is_empty() {
            let hints = "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\nConnection: x-hop\r\nX-Hop: 1\r\n\r\n";
            let answer = format!("{hints}HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nokHTTP/1.1 200 OK\r\n\r\nPOISON");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    })
    .await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        for _ in 0..3 {
            let answer = raw(way.address, b"GET / HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await;
            assert!(answer.starts_with("HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\nHTTP/1.1 200 OK"), "{answer}");
            assert!(answer.ends_with("\r\n\r\nok"), "{answer}");
            let old = raw(way.address, b"GET / HTTP/1.0\r\nHost: s\r\n\r\n").await;
            assert!(old.starts_with("HTTP/1.1 200"), "{old}");
        }
        way.end().await;
    }
}

#[tokio::test]
async fn a_backend_may_answer_while_it_is_sent_to() {
    let pod = serving(|mut stream| async move {
        read_head(&mut stream).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n").await.unwrap();
        let mut line = [0; 3];
        stream.read_exact(&mut line).await.unwrap();
        stream.read_exact(&mut [0; 6]).await.unwrap();
        assert_eq!(read_head(&mut stream).await, "0\r\n\r\n");
        stream.write_all(b"4\r\nlast\r\n0\r\n\r\n").await.unwrap();
        let _ = stream.read(&mut [0]).await;
    })
    .await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let mut stream = TcpStream::connect(way.address).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nHost: s\r\nTransfer-Encoding: chunked\r\n\r\n").await.unwrap();
        read_until(&mut stream, "5\r\nfirst\r\n").await;
        stream.write_all(b"4\r\nbody\r\n0\r\n\r\n").await.unwrap();
        assert_eq!(read_until(&mut stream, "0\r\n\r\n").await, "4\r\nlast\r\n0\r\n\r\n");
        way.end().await;
    }
}

#[tokio::test]
async fn an_early_answer_is_there_behind_a_long_upload() {
    let a = Backend::start("a").await;
    let (mesh, address) = one(&[("a", &a)], vec![prefix("/a", "a")]).await;
    let length = 20 << 20;
    let mut request = format!("POST /x HTTP/1.1\r\nHost: s\r\nContent-Length: {length}\r\n\r\n").into_bytes();
    request.resize(request.len() + length, b'x');
    let answer = raw(address, &request).await;
    assert!(answer.starts_with("HTTP/1.1 404"), "{answer}");
    mesh.stop().await;
}
