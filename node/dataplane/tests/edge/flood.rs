//! HTTP/2 flood limits, tested with raw frames.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use meshgate_core::snapshot::AppProtocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::{Client, TIMEOUT, until};
use crate::log::{Log, lines};
use crate::mesh::{Options, impatient};
use crate::open_streams::few_connections;
use crate::paths::Way;
use crate::serving::serving;

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const UNKNOWN: u8 = 0x42;

pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let mut frame = (payload.len() as u32).to_be_bytes()[1..].to_vec();
    frame.extend([kind, flags]);
    frame.extend(stream.to_be_bytes());
    frame.extend(payload);
    frame
}

/// A GET for a path of the host `s`, from the static table and literals without Huffman's code.
pub fn get(stream: u32, path: &str) -> Vec<u8> {
    let mut block = vec![0x82, 0x86, 0x01, 1, b's', 0x04, path.len() as u8];
    block.extend(path.as_bytes());
    frame(HEADERS, 0x5, stream, &block)
}

/// The preface, and settings.
fn hello(settings: &[u8]) -> Vec<u8> {
    [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, settings)].concat()
}

/// Writes, and reads what comes, until the connection is closed or all is written. Returns whether
/// it is open.
async fn storm(address: SocketAddr, settings: &[u8], bytes: Vec<u8>) -> Option<TcpStream> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&hello(settings)).await.unwrap();
    let (mut read, mut write) = stream.split();
    let mut sink = vec![0; 64 * 1024];
    let writing = async { write.write_all(&bytes).await };
    let reading = async { while !matches!(read.read(&mut sink).await, Ok(0) | Err(_)) {} };
    let both = async {
        tokio::select! {
            written = writing => written.is_ok(),
            () = reading => false,
        }
    };
    tokio::time::timeout(TIMEOUT, both).await.expect("it hangs").then_some(stream)
}

#[tokio::test]
async fn floods_of_control_frames_end_the_connection() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let frames = [
        frame(PING, 0, 0, &[7; 8]),
        frame(SETTINGS, 0, 0, &[]),
        frame(PRIORITY, 0, 1, &[0, 0, 0, 3, 9]),
        frame(UNKNOWN, 0, 0, &[]),
    ];
    for (index, flood) in frames.iter().enumerate() {
        let still = storm(way.address, &[], flood.repeat(20_000)).await;
        let floods = || way.mesh.stats.floods.load(Ordering::Relaxed);
        until("it is counted", || floods() == index as u64 + 1).await;
        until("it is closed", || way.mesh.stats.active.load(Ordering::Relaxed) == 0).await;
        drop(still);
        // As much as an honest client may send.
        let mut stream =
            storm(way.address, &[], [flood.repeat(500), get(3, "/x")].concat()).await.expect("it is closed");
        let (_, stream_of) = next(&mut stream, DATA).await;
        assert_eq!(stream_of, 3);
        drop(stream);
        until("it is gone", || way.mesh.stats.active.load(Ordering::Relaxed) == 0).await;
    }
    way.end().await;
}

/// Reads frames up to one of a kind; its payload and stream.
pub async fn next(stream: &mut TcpStream, kind: u8) -> (Vec<u8>, u32) {
    let reading = async {
        loop {
            let mut header = [0; 9];
            stream.read_exact(&mut header).await.unwrap();
            let length = u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize;
            let mut payload = vec![0; length];
            stream.read_exact(&mut payload).await.unwrap();
            if header[3] == kind {
                return (payload, u32::from_be_bytes([header[5], header[6], header[7], header[8]]));
            }
        }
    };
    tokio::time::timeout(TIMEOUT, reading).await.expect("no such frame in time")
}

#[tokio::test]
async fn who_makes_us_reset_streams_starts_little_work() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let overflow = 0x7fff_ffff_u32.to_be_bytes();
    type Attack = fn(u32, &[u8]) -> Vec<u8>;
    let attacks: [Attack; 3] = [
        |stream, _| frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes()),
        |stream, overflow| frame(WINDOW_UPDATE, 0, stream, overflow),
        |stream, _| frame(PRIORITY, 0, stream, &[&stream.to_be_bytes()[..], &[9]].concat()),
    ];
    for (index, attack) in attacks.iter().enumerate() {
        let before = a.requests();
        let storms = (0..900_u32).map(|n| [get(2 * n + 1, "/hang"), attack(2 * n + 1, &overflow)].concat());
        let still = storm(way.address, &[], storms.collect::<Vec<_>>().concat()).await;
        until("it is closed", || way.mesh.stats.active.load(Ordering::Relaxed) == 0).await;
        drop(still);
        let started = a.requests() - before;
        assert!(started <= 356, "attack {index} started {started} requests");
    }
    assert_eq!(Client::h1(way.address).await.get("http://s/x").await.status, 200);
    way.end().await;
}

#[tokio::test]
async fn a_client_that_takes_nothing_of_its_answer_loses_the_stream() {
    let a = Backend::start("a").await;
    let options = Options { config: impatient(), ..Options::default() };
    let way = Way::with(options, "direct", a.address, AppProtocol::Http1).await;
    // A window of nothing.
    let settings = [0, 4, 0, 0, 0, 0];
    let mut stream = storm(way.address, &settings, get(1, "/big?1000000")).await.expect("it is closed");
    let (reason, of) = next(&mut stream, RST_STREAM).await;
    assert_eq!((reason, of), (8_u32.to_be_bytes().to_vec(), 1), "CANCEL");
    until_reached(&way, "stall_timeout").await;
    until("the reason is counted", || way.mesh.metrics().contains("reason=\"stall_timeout\"")).await;
    // The connection is as good as before for one that takes its answer.
    stream.write_all(&[frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0xff, 0xff]), get(3, "/x")].concat()).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await.1, 3);
    until("the other is counted", || way.mesh.context.metrics.totals().requests == 2).await;
    drop(stream);
    way.end().await;
}

pub async fn until_reached(way: &Way, limit: &str) {
    let series = format!("meshgate_client_limits_reached_total{{limit=\"{limit}\"}} 1\n");
    until(&series, || way.mesh.metrics().contains(&series)).await;
}

/// Opens a connection with a large window, and sends frames without reading.
pub async fn connect(way: &Way, frames: &[u8]) -> TcpStream {
    let mut stream = crate::client::connect_without_delay(way.address).await;
    let window = frame(WINDOW_UPDATE, 0, 0, &[1, 0, 0, 0]);
    stream.write_all(&[hello(&[]), window, frames.to_vec()].concat()).await.unwrap();
    stream
}

/// The head of a POST whose body follows.
pub fn post(stream: u32, path: &str) -> Vec<u8> {
    frame(HEADERS, 0x4, stream, &[&[0x83][..], &get(stream, path)[10..]].concat())
}

pub fn cancel(stream: u32) -> Vec<u8> {
    frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes())
}

/// Requests that are each followed by their cancellation. Request n has the stream 2n + 1.
pub fn cancelled(requests: std::ops::Range<u32>) -> Vec<u8> {
    requests.flat_map(|n| [get(2 * n + 1, "/hang"), cancel(2 * n + 1)].concat()).collect()
}

#[tokio::test]
async fn a_flood_gets_a_goaway_and_a_metric_names_its_limit() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let floods: [(&str, Vec<u8>); 4] = [
        ("control_frames", frame(PING, 0, 0, &[7; 8]).repeat(3_000)),
        ("aborted_requests", cancelled(0..900)),
        ("small_data_frames", [post(1, "/hang"), frame(DATA, 0, 1, &[]).repeat(200)].concat()),
        ("header_block", [frame(HEADERS, 0, 1, &[0x82]), frame(CONTINUATION, 0, 1, &[]).repeat(200)].concat()),
    ];
    for (limit, frames) in floods {
        let mut stream = connect(&way, &frames).await;
        assert_eq!(next(&mut stream, GOAWAY).await.0[4..8], [0, 0, 0, 11], "{limit}: ENHANCE_YOUR_CALM");
        until_reached(&way, limit).await;
    }
    way.end().await;
}

#[tokio::test]
async fn a_flood_of_aborts_in_small_bursts_ends_the_connection() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let mut stream = connect(&way, &[]).await;
    for burst in 0..100 {
        let frames = [cancelled(burst * 250..(burst + 1) * 250), frame(PING, 0, 0, &[7; 8])].concat();
        if stream.write_all(&frames).await.is_err() || matches!(stream.read(&mut [0; 4096]).await, Ok(0) | Err(_)) {
            break;
        }
    }
    until_reached(&way, "aborted_requests").await;
    way.end().await;
}

#[tokio::test]
async fn a_ping_for_each_small_message_is_no_flood() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let way = Way::direct(a.address, AppProtocol::H2c).await;
    let mut stream = connect(&way, &post(1, "/echo")).await;
    for _ in 0..25 {
        stream.write_all(&frame(DATA, 0, 1, b"hello").repeat(100)).await.unwrap();
        let mut left = 500;
        while left > 0 {
            left -= next(&mut stream, DATA).await.0.len();
            stream.write_all(&frame(PING, 0, 0, &[7; 8])).await.unwrap();
        }
    }
    assert_eq!(way.mesh.stats.floods.load(Ordering::Relaxed), 0);
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_window_full_of_small_messages_is_no_flood() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let frames = [post(1, "/x"), frame(DATA, 0, 1, &[0; 5]).repeat(13_000), frame(DATA, 1, 1, &[])];
    let mut stream = connect(&way, &frames.concat()).await;
    let body = String::from_utf8(next(&mut stream, DATA).await.0).unwrap();
    assert!(body.contains("body 65000"), "{body}");
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_burst_of_cancellations_spares_other_requests() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let mut stream = connect(&way, &[get(1, "/x"), cancelled(1..200)].concat()).await;
    assert_eq!(next(&mut stream, DATA).await.1, 1);
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn hundreds_of_cancelled_grpc_calls_are_no_flood() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let block = [&post(1, "/hang")[9..], &[0x0f, 0x10, 16], b"application/grpc"].concat();
    let calls = (0..900).flat_map(|n| [frame(HEADERS, 0x4, 2 * n + 1, &block), cancel(2 * n + 1)].concat());
    let mut stream = connect(&way, &Vec::from_iter(calls.chain(get(9_999, "/x")))).await;
    assert_eq!(next(&mut stream, DATA).await.1, 9_999);
    assert!(a.requests() <= 356);
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn requests_that_reach_their_deadlines_are_no_flood() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let way = Way::direct(a.address, AppProtocol::H2c).await;
    let mut stream = connect(&way, &[]).await;
    let started = std::time::Instant::now();
    for round in 0..8_u32 {
        let ids = || (round * 90..(round + 1) * 90).map(|n| 2 * n + 1);
        stream.write_all(&Vec::from_iter(ids().flat_map(|id| get(id, "/hang")))).await.unwrap();
        until("the pod has the requests", || a.requests() == (round as usize + 1) * 90).await;
        tokio::time::sleep(std::time::Duration::from_millis(60)).await;
        stream.write_all(&Vec::from_iter(ids().flat_map(cancel))).await.unwrap();
    }
    stream.write_all(&get(9_999, "/x")).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await.1, 9_999);
    // Beyond the first 256, the pod gets 200 such requests a second.
    assert!(started.elapsed().as_millis() >= (6 * 90 - 256) * 5);
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn a_metric_names_the_timeouts_of_silent_and_stalled_clients() {
    let a = Backend::start("a").await;
    let config =
        meshgate_dataplane::edge::EdgeConfig { header_timeout: std::time::Duration::from_secs(3), ..impatient() };
    let way = Way::with(Options { config, ..Options::default() }, "direct", a.address, AppProtocol::Http1).await;
    let _silent = TcpStream::connect(way.address).await.unwrap();
    let mut stalled = TcpStream::connect(way.address).await.unwrap();
    stalled.write_all(b"GET /big?100000000 HTTP/1.1\r\nhost: s\r\n\r\n").await.unwrap();
    until_reached(&way, "first_bytes_timeout").await;
    until_reached(&way, "stall_timeout").await;
    until("the reason is counted", || way.mesh.metrics().contains("reason=\"stall_timeout\"")).await;
    way.end().await;
}

#[tokio::test]
async fn a_flood_of_malformed_requests_ends_the_connection() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let malformed = (0..9_000).flat_map(|n| frame(HEADERS, 0x5, 2 * n + 1, &[0x82]));
    let mut stream = connect(&way, &Vec::from_iter(malformed)).await;
    // A graceful GOAWAY may precede the one with ENHANCE_YOUR_CALM.
    while next(&mut stream, GOAWAY).await.0[4..8] != [0, 0, 0, 11] {}
    until("it is closed", || way.mesh.stats.active.load(Ordering::Relaxed) == 0).await;
    let metrics = way.mesh.metrics();
    assert!([1, 2].iter().any(|count| metrics.contains(&format!("limit=\"stream_errors\"}} {count}\n"))), "{metrics}");
    way.end().await;
}

#[tokio::test]
async fn data_after_crossing_resets_leaves_the_connection_open() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let way = Way::direct(a.address, AppProtocol::H2c).await;
    let mut stream = connect(&way, &post(1, "/echo")).await;
    next(&mut stream, HEADERS).await;
    // The overflow makes the codec queue a reset, as an early response does.
    let overflow = frame(WINDOW_UPDATE, 0, 3, &0x7fff_ffff_u32.to_be_bytes());
    let frames = [post(3, "/echo"), overflow, cancel(3), frame(DATA, 1, 3, b"late"), frame(DATA, 0, 1, b"still open")];
    stream.write_all(&frames.concat()).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await, (b"still open".to_vec(), 1));
    drop(stream);
    way.end().await;
}

/// grpc-java sends the queued DATA of a cancelled call after its RST_STREAM.
#[tokio::test]
async fn data_after_cancellations_leads_only_to_a_graceful_goaway() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let way = Way::direct(a.address, AppProtocol::H2c).await;
    let mut stream = connect(&way, &post(1, "/echo")).await;
    next(&mut stream, HEADERS).await;
    for round in 0..64 {
        let ids = || (round * 64..(round + 1) * 64).map(|n| 2 * n + 3);
        stream.write_all(&Vec::from_iter(ids().flat_map(|id| post(id, "/echo")))).await.unwrap();
        for _ in ids() {
            next(&mut stream, HEADERS).await;
        }
        let late = ids().flat_map(|id| [cancel(id), frame(DATA, 1, id, b"late")].concat());
        stream.write_all(&Vec::from_iter(late)).await.unwrap();
        for _ in ids() {
            assert_eq!(next(&mut stream, RST_STREAM).await.0, [0, 0, 0, 5], "STREAM_CLOSED");
        }
    }
    assert_eq!(next(&mut stream, GOAWAY).await.0[4..8], [0; 4], "NO_ERROR");
    stream.write_all(&frame(DATA, 0, 1, b"still open")).await.unwrap();
    assert_eq!(next(&mut stream, DATA).await, (b"still open".to_vec(), 1));
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn unread_responses_count_against_the_share_of_streams() {
    let pod = serving(|mut stream| async move {
        let response = [&b"HTTP/1.1 200 OK\r\ncontent-length: 3000\r\n\r\n"[..], &[0; 3_000]].concat();
        while matches!(stream.read(&mut [0; 4096]).await, Ok(1..)) && stream.write_all(&response).await.is_ok() {}
    })
    .await;
    let options = Options { config: few_connections(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::Http1).await;
    // With a window of one byte, a whole response is queued, and its request ends.
    let mut stream = connect(&way, &frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 1])).await;
    for n in 0..110 {
        stream.write_all(&get(2 * n + 1, "/")).await.unwrap();
        next(&mut stream, DATA).await;
    }
    stream.write_all(&Vec::from_iter((110..200).flat_map(|n| get(2 * n + 1, "/")))).await.unwrap();
    assert_eq!(next(&mut stream, RST_STREAM).await.0, [0, 0, 0, 7], "REFUSED_STREAM");
    drop(stream);
    way.end().await;
}

#[tokio::test]
async fn the_access_log_names_the_limit_that_closed_a_connection() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let cases = [
        ("control_frames", frame(PING, 0, 0, &[7; 8]).repeat(3_000), 11),
        ("header_block", [frame(HEADERS, 0, 5, &[0x82]), frame(CONTINUATION, 0, 5, &[]).repeat(200)].concat(), 11),
        // A large upload makes the gateway send its first PING at once. This client acknowledges none.
        ("ping_timeout", frame(DATA, 0, 3, &[0; 16_000]).repeat(3), 0),
    ];
    for (limit, frames, code) in cases {
        let (log, access_log) = Log::start();
        let way = Way::with(Options { access_log, ..Options::default() }, "direct", a.address, AppProtocol::H2c).await;
        let mut stream = connect(&way, &[get(1, "/hang"), post(3, "/echo")].concat()).await;
        next(&mut stream, HEADERS).await;
        stream.write_all(&frames).await.unwrap();
        if limit == "ping_timeout" {
            tokio::time::sleep(std::time::Duration::from_secs(28)).await;
        }
        assert_eq!(next(&mut stream, GOAWAY).await.0[4..8], [0, 0, 0, code], "{limit}");
        until_reached(&way, limit).await;
        drop(stream);
        way.end().await;
        let lines = lines(&log.text());
        assert_eq!(Vec::from_iter(lines.iter().map(|line| line["reason"].as_str().unwrap())), [limit; 2]);
    }
}

#[tokio::test]
async fn data_after_crossing_resets_behind_a_full_socket_leaves_the_connection_open() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let way = Way::direct(a.address, AppProtocol::H2c).await;
    let block = [&post(1, "/echo")[9..], &[0x0f, 0x2b, 22], b"grpc-java-netty/1.70.0"].concat();
    let window = frame(SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0]);
    let mut stream = connect(&way, &[window, frame(HEADERS, 0x4, 1, &block), get(3, "/big?12000000")].concat()).await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let overflow = frame(WINDOW_UPDATE, 0, 5, &0x7fff_ffff_u32.to_be_bytes());
    let frames = [post(5, "/echo"), overflow, cancel(5), frame(DATA, 1, 5, b"late"), frame(DATA, 0, 1, b"still open")];
    stream.write_all(&frames.concat()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(500)).await;
    while next(&mut stream, DATA).await != (b"still open".to_vec(), 1) {}
    drop(stream);
    way.end().await;
}

/// hyper sends each empty chunk of a body as a frame.
#[tokio::test]
async fn an_empty_frame_in_each_message_is_no_flood() {
    let a = Backend::speaking("a", crate::backend::Speaks::H2c).await;
    let way = Way::direct(a.address, AppProtocol::H2c).await;
    let mut stream = connect(&way, &[]).await;
    for id in (1..1_000).step_by(4) {
        let upload = [post(id, "/echo"), frame(DATA, 0, id, &[]), frame(DATA, 1, id, b"hello")];
        stream.write_all(&upload.concat()).await.unwrap();
        while next(&mut stream, DATA).await != (b"hello".to_vec(), id) {}
        // The pod's body is one empty chunk.
        stream.write_all(&get(id + 2, "/big?0")).await.unwrap();
        assert_eq!(next(&mut stream, HEADERS).await.1, id + 2);
    }
    assert_eq!(a.connections(), 1);
    drop(stream);
    way.end().await;
}

/// Requests that are each cancelled after the next has begun, as at a deadline.
fn expired(count: u32) -> Vec<u8> {
    let overlapping = (1..count).flat_map(|n| [get(2 * n + 1, "/hang"), cancel(2 * n - 1)].concat());
    [get(1, "/hang"), overlapping.collect(), cancel(2 * count - 1)].concat()
}

#[tokio::test]
async fn a_flood_of_overlapping_cancellations_ends_the_connection() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let still = storm(way.address, &[], expired(9_000)).await;
    until_reached(&way, "aborted_requests").await;
    drop(still);
    way.end().await;
}

/// After a lost packet, requests arrive together with the cancellations at their deadlines.
#[tokio::test]
async fn thousands_of_requests_may_arrive_already_cancelled() {
    let a = Backend::start("a").await;
    let way = Way::direct(a.address, AppProtocol::Http1).await;
    let mut stream = connect(&way, &[expired(4_000), get(9_999, "/x")].concat()).await;
    assert_eq!(next(&mut stream, DATA).await.1, 9_999);
    assert!(a.requests() <= 356);
    drop(stream);
    way.end().await;
}
