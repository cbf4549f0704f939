//! What the thousands of streams of one HTTP/2 connection may cost the peer and its pods.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::BodyExt as _;
use meshgate_core::snapshot::AppProtocol;
use meshgate_http::http2::{Backlog, ReceivedBody};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::backend::{Backend, Speaks};
use crate::client::{TIMEOUT, until};
use crate::flood::{
    DATA, GOAWAY, HEADERS, PING, RST_STREAM, SETTINGS, WINDOW_UPDATE, cancel, cancelled, connect, frame, get, next,
    post, until_reached,
};
use crate::mesh::{Options, impatient};
use crate::open_streams::few_connections;
use crate::paths::Way;
use crate::serving::{Serving, serving};

const REFUSED_STREAM: [u8; 4] = [0, 0, 0, 7];
const ENHANCE_YOUR_CALM: [u8; 4] = [0, 0, 0, 11];

/// The setting for a stream window of one byte.
const TINY_WINDOW: [u8; 6] = [0, 4, 0, 0, 0, 1];

/// Joins the frames of some requests. Request n has the stream 2n + 1.
fn each(requests: Range<u32>, frames: impl Fn(u32) -> Vec<u8>) -> Vec<u8> {
    requests.flat_map(|n| frames(2 * n + 1)).collect()
}

fn hanging(stream: u32) -> Vec<u8> {
    get(stream, "/hang")
}

/// A request with empty cookies, each of which is one byte on the wire.
fn with_cookies(stream: u32, cookies: usize) -> Vec<u8> {
    frame(HEADERS, 0x5, stream, &[&hanging(stream)[9..], &vec![0xa0_u8; cookies][..]].concat())
}

/// Sends frames, and waits until the gateway has read them.
async fn deliver(stream: &mut TcpStream, frames: Vec<u8>) {
    stream.write_all(&[frames, frame(PING, 0, 0, &[7; 8])].concat()).await.unwrap();
    next(stream, PING).await;
}

/// A gateway with a small pool of streams, and a connection whose included streams are all open.
async fn at_included_streams() -> (Backend, Way, TcpStream) {
    let pod = Backend::speaking("a", Speaks::H2c).await;
    let options = Options { config: few_connections(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::H2c).await;
    let stream = connect(&way, &each(0..100, hanging)).await;
    until("the pod has the requests", || pod.requests() == 100).await;
    (pod, way, stream)
}

async fn pod_with_small_responses() -> Serving {
    serving(|mut stream| async move {
        let response = [&b"HTTP/1.1 200 OK\r\ncontent-length: 2000\r\n\r\n"[..], &[0; 2_000]].concat();
        while matches!(stream.read(&mut [0; 4096]).await, Ok(1..)) && stream.write_all(&response).await.is_ok() {}
    })
    .await
}

#[tokio::test]
async fn a_large_head_takes_more_of_the_share() {
    let (_pod, way, mut stream) = at_included_streams().await;
    stream.write_all(&each(100..150, |id| with_cookies(id, 990))).await.unwrap();
    let (reason, id) = next(&mut stream, RST_STREAM).await;
    assert_eq!(reason, REFUSED_STREAM);
    // The share holds more than 20 small heads.
    assert!((101..110).contains(&(id / 2)), "stream {id}");
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn after_many_aborts_requests_are_paced_but_an_oversized_head_does_not_wait() {
    let pod = Backend::speaking("a", Speaks::H2c).await;
    let way = Way::direct(pod.address, AppProtocol::H2c).await;
    let mut stream = connect(&way, &each(0..900, hanging)).await;
    until("the pod has the requests", || pod.requests() == 900).await;
    sleep(Duration::from_millis(60)).await;
    let aborted = Instant::now();
    deliver(&mut stream, each(0..900, cancel)).await;
    until("the requests end", || way.mesh.context.metrics.totals().requests == 900).await;
    let frames = [each(900..1_400, hanging), get(9_997, "/x"), with_cookies(9_999, 2_000)];
    stream.write_all(&frames.concat()).await.unwrap();
    assert_eq!(next(&mut stream, HEADERS).await.1, 9_999);
    until("the pod has the further requests", || pod.requests() >= 1_400).await;
    assert!(aborted.elapsed() >= Duration::from_secs(2), "{:?}", aborted.elapsed());
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_cancelled_fan_out_keeps_its_connection() {
    let pod = Backend::speaking("a", Speaks::H2c).await;
    let way = Way::direct(pod.address, AppProtocol::H2c).await;
    let call = [&post(1, "/hang")[9..], &[0x0f, 0x10, 16], b"application/grpc"].concat();
    for (count, requests) in
        [(500, each(0..500, hanging)), (4_000, each(0..4_000, |id| frame(HEADERS, 0x4, id, &call)))]
    {
        let mut stream = connect(&way, &[]).await;
        deliver(&mut stream, [requests, each(0..count, cancel)].concat()).await;
        stream.write_all(&get(9_999, "/x")).await.unwrap();
        while next(&mut stream, DATA).await.1 != 9_999 {}
    }
    assert_eq!(way.mesh.stats.floods.load(std::sync::atomic::Ordering::Relaxed), 0);
    way.end().await;
}

#[tokio::test]
async fn cancellations_beyond_the_included_streams_keep_the_connection() {
    let (_pod, way, mut stream) = at_included_streams().await;
    deliver(&mut stream, [each(100..3_000, hanging), each(100..3_000, cancel)].concat()).await;
    deliver(&mut stream, each(0..100, cancel)).await;
    stream.write_all(&get(9_999, "/x")).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await.1, 9_999);
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_small_response_without_a_window_reaches_the_stall_timeout() {
    let pod = pod_with_small_responses().await;
    let options = Options { config: impatient(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::Http1).await;
    let stream = connect(&way, &[frame(SETTINGS, 0, 0, &TINY_WINDOW), get(1, "/")].concat()).await;
    until_reached(&way, "stall_timeout").await;
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn small_responses_without_a_window_keep_their_slots() {
    let pod = pod_with_small_responses().await;
    let options = Options { config: few_connections(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::Http1).await;
    let mut stream = connect(&way, &frame(SETTINGS, 0, 0, &TINY_WINDOW)).await;
    for n in 0..110 {
        stream.write_all(&get(2 * n + 1, "/")).await.unwrap();
        next(&mut stream, DATA).await;
    }
    stream.write_all(&frame(WINDOW_UPDATE, 0, 1, &[0, 1, 0, 0])).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await, (vec![0; 1_999], 1));
    stream.write_all(&each(110..200, |id| get(id, "/"))).await.unwrap();
    assert_eq!(next(&mut stream, RST_STREAM).await.0, REFUSED_STREAM);
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn small_responses_behind_a_full_socket_keep_their_slots() {
    let pod = pod_with_small_responses().await;
    let options = Options { config: few_connections(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::Http1).await;
    let mut stream = connect(&way, &[]).await;
    let is_refused =
        || way.mesh.metrics().lines().any(|line| line.contains("\"stream_share\"") && !line.ends_with(" 0"));
    let mut sent = 0_u32;
    while !is_refused() {
        assert!(sent < 8_000, "no stream is refused");
        stream.write_all(&each(sent..sent + 50, |id| get(id, "/"))).await.unwrap();
        sent += 50;
        until("the requests end", || way.mesh.context.metrics.totals().requests == u64::from(sent) || is_refused())
            .await;
    }
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_flood_of_refused_streams_ends_the_connection() {
    let (_pod, way, mut stream) = at_included_streams().await;
    for round in 1..83 {
        deliver(&mut stream, each(round * 100..(round + 1) * 100, hanging)).await;
    }
    stream.write_all(&each(8_300..8_400, hanging)).await.unwrap();
    while next(&mut stream, GOAWAY).await.0[4..8] != ENHANCE_YOUR_CALM {}
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_flood_of_aborts_beyond_the_share_ends_the_connection() {
    let pod = Backend::start("a").await;
    let options = Options { config: few_connections(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::Http1).await;
    // These requests end, and their unread responses keep the slots.
    let frames = [frame(SETTINGS, 0, 0, &TINY_WINDOW), each(0..150, |id| get(id, "/big?3000"))];
    let mut stream = connect(&way, &frames.concat()).await;
    assert_eq!(next(&mut stream, RST_STREAM).await.0, REFUSED_STREAM);
    until("the requests end", || way.mesh.context.metrics.totals().requests >= 100).await;
    stream.write_all(&cancelled(150..3_000)).await.unwrap();
    until_reached(&way, "aborted_requests").await;
    drop(stream);
    way.end().await;
}

/// Returns the body of stream 1 after a backlog has collected its frames, and what keeps its connection open.
async fn collected(frames: Vec<u8>) -> (ReceivedBody, impl Sized) {
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    client.write_all(&[preface, frame(SETTINGS, 0, 0, &[]), post(1, "/"), frames].concat()).await.unwrap();
    let mut connection = h2::server::handshake(server).await.unwrap();
    let (request, respond) = timeout(TIMEOUT, connection.accept()).await.unwrap().unwrap().unwrap();
    let (head, stream) = request.into_parts();
    let backlog = Backlog::default();
    let mut body = ReceivedBody::with_backlog(stream, &head.headers, Some(&backlog));
    body.limit_trailers(1_024);
    backlog.collect();
    (body, (client, connection, respond))
}

#[tokio::test]
async fn collected_frames_do_not_share_the_read_buffer() {
    let (mut body, _connection) = collected(frame(DATA, 0, 1, &[7; 1_024]).repeat(2)).await;
    let data: Bytes = body.frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!(data, vec![7_u8; 1_024]);
    assert!(data.is_unique());
}

/// Ends a request with empty `etag` trailers, each of which is one byte on the wire.
fn trailers(stream: u32, count: usize) -> Vec<u8> {
    frame(HEADERS, 0x5, stream, &vec![0xa2; count])
}

#[tokio::test]
async fn collected_trailers_are_delivered_unless_they_are_too_large() {
    for (count, expected) in [(2, Some(2)), (20, None)] {
        let (body, _connection) = collected(trailers(1, count)).await;
        assert!(!http_body::Body::is_end_stream(&body));
        assert_eq!(body.collect().await.ok().map(|body| body.trailers().unwrap().len()), expected);
    }
}

#[tokio::test]
async fn huge_trailers_fail_a_request_beyond_the_included_streams() {
    let (_pod, way, mut stream) = at_included_streams().await;
    stream.write_all(&post(201, "/echo")).await.unwrap();
    next(&mut stream, HEADERS).await;
    // These frames cause a collection while the first request's reader waits.
    deliver(&mut stream, [post(203, "/hang"), frame(DATA, 0, 203, b"x").repeat(300)].concat()).await;
    stream.write_all(&frame(DATA, 0, 201, b"hello")).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await, (b"hello".to_vec(), 201));
    stream.write_all(&trailers(201, 300)).await.unwrap();
    assert_eq!(next(&mut stream, RST_STREAM).await.1, 201);
    until("the limit is named", || way.mesh.metrics().contains("\"trailers_too_large\"")).await;
    drop(stream);
    way.end().await;
}
