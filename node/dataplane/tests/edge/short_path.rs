//! The short path, and its hand-over to the long one. `.ci/run` also runs all tests of this folder without it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{AppProtocol, PathMatch, StringMatch, ValueMatch};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::{Backend, Speaks};
use crate::client::{Client, raw};
use crate::http::one;
use crate::log::{Log, lines};
use crate::mesh::Options;
use crate::paths::Way;
use crate::resources::{prefix, rule};
use crate::serving::{Serving, serving};
use crate::upgrade::read_head;

const BODY: &[u8] = b"order";

/// A pod that records each request, which has [`BODY`] if it is a POST, and writes the pieces of a response 1.2 s apart.
async fn pod_with(pieces: &'static [&'static str]) -> (Serving, Arc<Mutex<Vec<String>>>) {
    let seen = Arc::<Mutex<Vec<String>>>::default();
    let recorded = Arc::clone(&seen);
    let serve = move |mut stream: TcpStream| {
        let seen = Arc::clone(&recorded);
        async move {
            while stream.peek(&mut [0]).await.is_ok_and(|read| read > 0) {
                let head = read_head(&mut stream).await;
                let mut body = vec![0; if head.starts_with("POST") { BODY.len() } else { 0 }];
                stream.read_exact(&mut body).await.unwrap();
                seen.lock().unwrap().push(head + &String::from_utf8_lossy(&body));
                for (index, piece) in pieces.iter().enumerate() {
                    tokio::time::sleep(Duration::from_millis(if index == 0 { 0 } else { 1200 })).await;
                    stream.write_all(piece.as_bytes()).await.unwrap();
                }
            }
        }
    };
    (serving(serve).await, seen)
}

#[tokio::test]
async fn a_plain_request_and_its_response_stay_bytes() {
    let (pod, seen) = pod_with(&["HTTP/1.1 200 OK\r\nA: 1\r\nB: 2\r\nA: 3\r\nContent-Length: 2\r\n\r\nok"]).await;
    let way = Way::direct(pod.address, AppProtocol::Http1).await;
    let request =
        b"GET / HTTP/1.1\r\nHost: s\r\nA: 1\r\nB: 2\r\nA: 3\r\nX-Real-IP: forged\r\nConnection: close\r\n\r\n";
    let answer = raw(way.address, request).await;
    // A map would bring the two lines of one name together.
    let is_short = std::env::var_os("MESHGATE_NO_SHORT_PATH").is_none();
    let order = if is_short { "\r\na: 1\r\nb: 2\r\na: 3\r\n" } else { "\r\na: 1\r\na: 3\r\nb: 2\r\n" };
    let seen = seen.lock().unwrap().remove(0);
    assert!(seen.contains(order) && !seen.contains("forged") && !seen.contains("connection"), "{seen}");
    assert!(answer.contains(order) && answer.ends_with("\r\nconnection: close\r\n\r\nok"), "{answer}");
    way.end().await;
}

#[tokio::test]
async fn whatever_the_response_a_pod_gets_a_request_once_and_it_is_logged_once() {
    let responses: [&'static [&'static str]; 7] = [
        &["HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"],
        &["HTTP/1.1 200 Fine\r\nContent-Length: 2\r\n\r\nok"],
        &["HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n"],
        &["HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"],
        &["", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"],
        &["HTTP/1.1 200 OK\r\nContent-Le", "ngth: 2\r\n\r\nok"],
        &["HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\no", "k"],
    ];
    let check = async |pieces: &'static [&'static str]| {
        let ((pod, seen), (log, access_log)) = (pod_with(pieces).await, Log::start());
        let way =
            Way::with(Options { access_log, ..Options::default() }, "direct", pod.address, AppProtocol::Http1).await;
        let mut client = Client::h1(way.address).await;
        // The second request finds a pooled connection.
        for _ in 0..2 {
            let answer = client.send(Method::POST, "http://s/", &[], Bytes::from_static(BODY)).await.unwrap();
            assert_eq!((answer.status.as_u16(), &*answer.text()), (200, "ok"), "{pieces:?}");
        }
        drop(client);
        way.end().await;
        assert_eq!(seen.lock().unwrap().iter().filter(|seen| seen.ends_with("\r\n\r\norder")).count(), 2, "{pieces:?}");
        let logged = lines(&log.text()).into_iter().map(|line| {
            ["reason", "req_bytes", "resp_bytes", "retries"].map(|field| line[field].to_string()).join(" ")
        });
        assert_eq!(Vec::from_iter(logged), ["\"ok\" 5 2 0"; 2], "{pieces:?}");
    };
    futures_util::future::join_all(responses.map(check)).await;
}

#[tokio::test]
async fn weights_hold_if_only_one_backend_can_take_the_short_path() {
    let (plain, h2) = (Backend::start("a").await, Backend::speaking("b", Speaks::H2c).await);
    let weighted = rule(PathMatch::Prefix("/".into()), &[("a", 1), ("b", 1)]);
    let (mut mesh, address) = one(&[("a", &plain)], vec![weighted]).await;
    mesh.resources.service("b", AppProtocol::H2c, &[(h2.address, None)]);
    mesh.apply().await;
    for _ in 0..600 {
        // A new connection tries the short path every time.
        assert_eq!(Client::h1(address).await.get("http://s/").await.status, 200);
    }
    // A second draw would give it 450. The bounds are six standard deviations from 300.
    assert!((226..=374).contains(&plain.requests()), "{}", plain.requests());
    mesh.stop().await;
}

#[tokio::test]
async fn a_rule_with_a_header_condition_keeps_its_precedence() {
    let (a, b) = (Backend::start("a").await, Backend::start("b").await);
    let mut canary = prefix("/shop", "b");
    canary.matches[0].headers.push(ValueMatch { name: "x-canary".into(), value: StringMatch::Exact("yes".into()) });
    let (mesh, address) = one(&[("a", &a), ("b", &b)], vec![prefix("/", "a"), canary]).await;
    for (path, value, expected) in [("/shop", "yes", "b"), ("/shop", "no", "a"), ("/other", "yes", "a")] {
        let (mut client, url) = (Client::h1(address).await, format!("http://s{path}"));
        let answer = client.send(Method::GET, &url, &[("x-canary", value)], Bytes::new()).await.unwrap();
        assert_eq!(answer.header("x-backend"), expected, "{path} {value}");
    }
    mesh.stop().await;
}
