//! How HTTP/3 connections and streams end, tested with raw frames because h3's client hides GOAWAY's stream ID.

use std::time::Duration;

use futures_util::future::join_all;
use h3::error::Code;
use meshgate_core::snapshot::AppProtocol;
use meshgate_dataplane::edge::EdgeConfig;
use meshgate_runtime::drain::Phase;
use meshgate_testkit::cpu::reserve_cores;
use quinn::{Connection, ReadError, RecvStream, SendStream, VarInt};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::client::{TIMEOUT, until};
use crate::h2c::Pod;
use crate::http3::{connect_quic, options};
use crate::mesh::Mesh;
use crate::tls::two_hosts;

/// The HEADERS of `POST https://a.example/echo`, and one byte of DATA.
const POST: &[u8] = b"\x01\x16\x00\x00\xd4\xd7\x50\x09a.example\x51\x05/echo\x00\x01x";
const CONTROL_STREAM: u64 = 0;
const HEADERS: u64 = 1;
const GOAWAY: u64 = 7;

fn code(code: Code) -> VarInt {
    VarInt::from_u64(code.value()).unwrap()
}

async fn read_varint(stream: &mut RecvStream) -> u64 {
    let mut next = async || u64::from(timeout(TIMEOUT, stream.read_u8()).await.expect("no frame in time").unwrap());
    let first = next().await;
    let mut value = first & 0x3f;
    for _ in 1..(1 << (first >> 6)) {
        value = (value << 8) | next().await;
    }
    value
}

struct RawClient {
    connection: Connection,
    /// The server's control stream.
    control: RecvStream,
}

impl RawClient {
    async fn start(pod: &Backend, server_name: &str) -> (Mesh, RawClient) {
        let (mesh, address, _) = two_hosts(options(EdgeConfig::default()), pod).await;
        let connection = connect_quic(address, server_name).await.unwrap();
        let mut control = connection.accept_uni().await.unwrap();
        assert_eq!(read_varint(&mut control).await, CONTROL_STREAM);
        (mesh, RawClient { connection, control })
    }

    async fn post(&self) -> (SendStream, RecvStream) {
        let (mut send, receive) = self.connection.open_bi().await.unwrap();
        send.write_all(POST).await.unwrap();
        (send, receive)
    }

    /// Starts an upload, and waits for its response to begin.
    async fn open_upload(&self) -> (SendStream, RecvStream) {
        let (send, mut receive) = self.post().await;
        assert_eq!(read_varint(&mut receive).await, HEADERS);
        (send, receive)
    }

    /// Checks that GOAWAY names the next stream, and that requests from that stream on are rejected.
    async fn expect_goaway(&mut self) {
        let first_unprocessed = loop {
            let kind = read_varint(&mut self.control).await;
            let length = read_varint(&mut self.control).await;
            if kind == GOAWAY {
                break read_varint(&mut self.control).await;
            }
            self.control.read_exact(&mut vec![0; usize::try_from(length).unwrap()]).await.unwrap();
        };
        for id in [first_unprocessed, first_unprocessed + 4] {
            let (send, mut receive) = self.post().await;
            assert_eq!(u64::from(send.id()), id);
            let response = timeout(TIMEOUT, receive.read(&mut [0])).await.unwrap();
            assert_eq!(response, Err(ReadError::Reset(code(Code::H3_REQUEST_REJECTED))));
        }
    }
}

async fn finish_upload((mut send, mut receive): (SendStream, RecvStream)) {
    send.write_all(b"\x00\x01z").await.unwrap();
    send.finish().unwrap();
    let echoed = timeout(TIMEOUT, receive.read_to_end(4096)).await.unwrap().unwrap();
    assert!(echoed.ends_with(b"z"), "{echoed:?}");
}

#[tokio::test]
async fn the_goaway_of_a_drain_names_the_first_unprocessed_request() {
    let pod = Backend::start("a").await;
    let (mesh, mut client) = RawClient::start(&pod, "a.example").await;
    let upload = client.open_upload().await;
    mesh.drain.advance(Phase::Draining);
    client.expect_goaway().await;
    finish_upload(upload).await;
    assert_eq!(pod.requests(), 1);
    drop(client);
    mesh.ended().await;
}

#[tokio::test]
async fn after_4096_failed_streams_a_connection_gets_goaway_and_its_requests_finish() {
    let _cores = reserve_cores(1);
    let pod = Backend::start("a").await;
    let (mesh, mut client) = RawClient::start(&pod, "a.example").await;
    let upload = client.open_upload().await;
    for _ in 0..128 {
        for (mut send, _receive) in join_all((0..32).map(|_| client.open_upload())).await {
            send.reset(code(Code::H3_REQUEST_CANCELLED)).unwrap();
        }
    }
    client.expect_goaway().await;
    finish_upload(upload).await;
    assert!(mesh.metrics().contains("\"stream_errors\"} 1\n"), "{}", mesh.metrics());
    drop(client);
    mesh.stop().await;
}

#[tokio::test]
async fn a_refused_upload_may_pause_and_is_stopped_without_an_error_at_the_limit() {
    let pod = Backend::start("a").await;
    // A request for another host than the connection's gets 421.
    let (mesh, client) = RawClient::start(&pod, "b.example").await;
    let (mut send, _receive) = client.open_upload().await;
    tokio::time::sleep(Duration::from_secs(7)).await;
    send.write_all(b"more").await.unwrap();
    // The write also keeps the connection from its idle timeout, which is as long as the limit.
    assert_eq!(timeout(2 * TIMEOUT, send.stopped()).await.unwrap(), Ok(Some(code(Code::H3_NO_ERROR))));
    until("the limit is counted", || mesh.metrics().contains("\"discard_timeout\"} 1\n")).await;
    mesh.stop().await;
}

#[tokio::test]
async fn stalled_uploads_do_not_block_their_connection() {
    const LENGTH: u32 = 890 * 1024;
    let pod = Pod::start().await;
    let (mut mesh, client) = RawClient::start(&Backend::start("a").await, "a.example").await;
    mesh.resources.service("a", AppProtocol::H2c, &[(pod.address, None)]);
    mesh.apply().await;
    let mut request = b"\x01\x16\x00\x00\xd4\xd7\x50\x09a.example\x51\x05/deaf\x00".to_vec();
    request.extend((0x8000_0000 | LENGTH).to_be_bytes());
    request.resize(request.len() + LENGTH as usize, 0);
    let mut stalled = Vec::new();
    for _ in 0..16 {
        let (mut send, mut receive) = client.connection.open_bi().await.unwrap();
        timeout(TIMEOUT, send.write_all(&request)).await.expect("the connection's window is full").unwrap();
        assert_eq!(read_varint(&mut receive).await, HEADERS);
        stalled.push((send, receive));
    }
    client.connection.close(code(Code::H3_NO_ERROR), b"");
    mesh.stop().await;
}

#[tokio::test]
async fn an_unread_response_has_the_stall_timeout_as_its_reason() {
    let pod = Backend::start("a").await;
    // The idle timeout also limits the wait for the first request.
    let config = EdgeConfig { idle_timeout: TIMEOUT / 4, ..EdgeConfig::default() };
    let (mesh, address, _) = two_hosts(options(config), &pod).await;
    let connection = connect_quic(address, "a.example").await.unwrap();
    let (mut send, _unread) = connection.open_bi().await.unwrap();
    send.write_all(b"\x01\x1d\x00\x00\xd1\xd7\x50\x09a.example\x51\x0c/big?9000000").await.unwrap();
    send.finish().unwrap();
    until("the reason is counted", || mesh.metrics().contains("reason=\"stall_timeout\"")).await;
    connection.close(code(Code::H3_NO_ERROR), b"");
    mesh.stop().await;
}
