//! The short path, and its hand-over to the long one. `.ci/run` also runs all tests of this folder without it.

mod ingress;
mod policies;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{
    AppProtocol, Filter, HeaderModifier, HostPattern, PathMatch, PathRewrite, Rewrite, StringMatch, ValueMatch,
};
use meshgate_http::h1::MAX_FIELDS;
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
                if head.starts_with("GET /warm ") {
                    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
                    continue;
                }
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

const INTERLEAVED: &str = "HTTP/1.1 200 OK\r\nA: 1\r\nB: 2\r\nA: 3\r\nOld: 4\r\nContent-Length: 2\r\n\r\nok";

fn has_short_path() -> bool {
    std::env::var_os("MESHGATE_NO_SHORT_PATH").is_none()
}

/// The lines `a` and `b` as they arrive. A map would bring the two lines of one name together.
fn expected_order() -> &'static str {
    if has_short_path() { "\r\na: 1\r\nb: 2\r\na: 3\r\n" } else { "\r\na: 1\r\na: 3\r\nb: 2\r\n" }
}

/// Makes it likely that later requests cross the tunnel as bytes. The first on each of its connections goes as a map.
async fn warm_up(way: &Way) {
    for _ in 0..if way.name == "tunnel" { 40 } else { 0 } {
        let answer = raw(way.address, b"GET /warm HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
}

#[tokio::test]
async fn a_plain_request_and_its_response_stay_bytes() {
    let (pod, seen) = pod_with(&[INTERLEAVED]).await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let request =
            b"GET / HTTP/1.1\r\nHost: s\r\nA: 1\r\nB: 2\r\nA: 3\r\nX-Real-IP: forged\r\nConnection: close\r\n\r\n";
        let (order, mut tries) = (expected_order(), 0..if way.name == "tunnel" { 200 } else { 0 });
        // The tunnel may open a further connection at any time, and the first request on each goes as a map.
        let (seen, answer) = loop {
            let answer = raw(way.address, request).await;
            let seen = seen.lock().unwrap().pop().unwrap();
            if seen.contains(order) || tries.next().is_none() {
                break (seen, answer);
            }
        };
        assert!(seen.contains(order) && !seen.contains("forged") && !seen.contains("connection"), "{seen}");
        assert!(answer.contains(order) && answer.ends_with("\r\nconnection: close\r\n\r\nok"), "{answer}");
        way.end().await;
    }
}

#[tokio::test]
async fn an_http2_request_is_written_as_bytes_with_its_cookies_joined() {
    let (pod, seen) = pod_with(&[INTERLEAVED]).await;
    let way = Way::direct(pod.address, AppProtocol::Http1).await;
    let fields = [("cookie", "a=1"), ("x-real-ip", "forged"), ("b", "2"), ("cookie", "c=3")];
    let answer = Client::h2(way.address).await.send(Method::GET, "http://s/?q", &fields, Bytes::new()).await.unwrap();
    assert_eq!((&*answer.text(), answer.headers.get_all("a").iter().count()), ("ok", 2));
    assert!(answer.headers.contains_key("date"));
    let seen = seen.lock().unwrap().pop().unwrap();
    assert!(seen.contains("\r\ncookie: a=1; c=3\r\n") && !seen.contains("forged"), "{seen}");
    // A map gets `Host` after the client's fields.
    assert_eq!(seen.starts_with("GET /?q HTTP/1.1\r\nhost: s\r\n"), has_short_path(), "{seen}");
    way.end().await;
}

#[tokio::test]
async fn an_added_cookie_is_joined_to_those_of_the_client() {
    let (pod, seen) = pod_with(&[INTERLEAVED]).await;
    let mut way = Way::direct(pod.address, AppProtocol::Http1).await;
    let mut rule = prefix("/", "a");
    let add = vec![("Cookie".into(), "c=3".into())];
    rule.filters = vec![Filter::RequestHeaders(HeaderModifier { add, ..HeaderModifier::default() })];
    way.mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![rule]);
    way.mesh.apply().await;
    // Two lines from the client take the long path.
    for (sent, expected) in
        [("", "c=3"), ("Cookie: a=1\r\n", "a=1; c=3"), ("Cookie: a=1\r\nCookie: b=2\r\n", "a=1; b=2; c=3")]
    {
        raw(way.address, format!("GET / HTTP/1.1\r\nHost: s\r\n{sent}Connection: close\r\n\r\n").as_bytes()).await;
        let seen = seen.lock().unwrap().pop().unwrap();
        assert_eq!(Vec::from_iter(seen.lines().filter_map(|line| line.strip_prefix("cookie: "))), [expected]);
    }
    way.end().await;
}

#[tokio::test]
async fn header_filters_and_rewrites_change_messages_that_stay_bytes() {
    let modifier = |set: &str, add: &str| HeaderModifier {
        set: vec![(set.into(), "set".into())],
        add: vec![(add.into(), "added".into())],
        remove: vec!["OLD".into()],
    };
    let mut rule = prefix("/shop", "a");
    rule.filters = vec![
        Filter::Rewrite(Rewrite { hostname: Some("pod.test".into()), path: Some(PathRewrite::Prefix("/v2".into())) }),
        Filter::RequestHeaders(modifier("X-Forwarded-Proto", "C")),
        Filter::ResponseHeaders(modifier("C", "C")),
    ];
    rule.backends[0].filters = vec![Filter::RequestHeaders(modifier("D", "D"))];
    // The second response is handed over to the long path.
    for pieces in [&[INTERLEAVED][..], &["", INTERLEAVED]] {
        let (pod, seen) = pod_with(pieces).await;
        let mut way = Way::direct(pod.address, AppProtocol::Http1).await;
        way.mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![rule.clone()]);
        way.mesh.apply().await;
        let fields = "A: 1\r\nB: 2\r\nA: 3\r\nC: own\r\nD: own\r\nContent-Length: 5\r\nConnection: close\r\nOld: 4";
        let answer =
            raw(way.address, format!("POST /shop/cart?q HTTP/1.1\r\nHost: s\r\n{fields}\r\n\r\norder").as_bytes())
                .await;
        let [seen] = &std::mem::take(&mut *seen.lock().unwrap())[..] else { panic!("the pod gets one request") };
        let values = |message: &str, name: &str| {
            Vec::from_iter(message.lines().filter_map(|it| it.strip_prefix(name))).join(",")
        };
        assert!(seen.starts_with("POST /v2/cart?q HTTP/1.1\r\n") && seen.ends_with("\r\n\r\norder"), "{seen}");
        assert_eq!(
            ["host: ", "x-forwarded-host: ", "x-forwarded-proto: ", "c: ", "d: ", "old: "]
                .map(|name| values(seen, name)),
            ["pod.test", "s", "set", "own,added", "set,added", ""]
        );
        assert_eq!(["c: ", "old: "].map(|name| values(&answer, name)), ["set,added", ""]);
        assert!(seen.contains(expected_order()) && answer.ends_with("\r\n\r\nok"), "{seen}{answer}");
        way.end().await;
    }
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
    let check = async |name: &'static str, is_http2: bool, pieces: &'static [&'static str]| {
        let ((pod, seen), (log, access_log)) = (pod_with(pieces).await, Log::start());
        let way = Way::named(Options { access_log, ..Options::default() }, name, pod.address, AppProtocol::Http1).await;
        warm_up(&way).await;
        // Over HTTP/2, only a request without a body takes the short path.
        let (mut client, method, body) = match is_http2 {
            true => (Client::h2(way.address).await, Method::DELETE, &b""[..]),
            false => (Client::h1(way.address).await, Method::POST, BODY),
        };
        // The second request finds a pooled connection.
        for _ in 0..2 {
            let answer = client.send(method.clone(), "http://s/", &[], Bytes::from_static(body)).await.unwrap();
            assert_eq!((answer.status.as_u16(), &*answer.text()), (200, "ok"), "{pieces:?}");
        }
        drop(client);
        way.end().await;
        assert_eq!(seen.lock().unwrap().iter().filter(|seen| seen.as_bytes().ends_with(body)).count(), 2, "{pieces:?}");
        let logged = lines(&log.text()).into_iter().filter(|line| line["method"] == method.as_str()).map(|line| {
            ["reason", "req_bytes", "resp_bytes", "retries"].map(|field| line[field].to_string()).join(" ")
        });
        assert_eq!(Vec::from_iter(logged), vec![format!("\"ok\" {} 2 0", body.len()); 2], "{pieces:?}");
    };
    for (name, is_http2) in [("direct", false), ("direct", true), ("tunnel", false), ("tunnel", true)] {
        futures_util::future::join_all(responses.map(|pieces| check(name, is_http2, pieces))).await;
    }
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

#[tokio::test]
async fn a_date_that_the_proxy_adds_does_not_count_against_the_limit_for_fields() {
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n{}\r\n", "A: 1\r\n".repeat(MAX_FIELDS - 1));
    let (pod, _) = pod_with(vec![&*response.leak()].leak()).await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        warm_up(&way).await;
        let answer = raw(way.address, b"GET / HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\r\ndate: "), "{}: {answer}", way.name);
        way.end().await;
    }
}
