//! Hundreds of open streams to one pod, or from one client.

use h3::error::{Code, StreamError};
use meshgate_core::snapshot::AppProtocol;
use meshgate_dataplane::edge::EdgeConfig;
use tokio::time::timeout;

use crate::backend::Backend;
use crate::client::{TIMEOUT, until};
use crate::grpc::{answer, call};
use crate::h2c::{Pod, connect};
use crate::http3::{connect_quic, options};
use crate::mesh::Options;
use crate::paths::Way;
use crate::tls::two_hosts;

/// The default of `maxRequestsPerEndpoint`.
const LIMIT: usize = 1024;
/// The calls that a client starts at once. They exceed what the pod allows on one connection.
const BURST: usize = 32;

#[tokio::test]
async fn a_pod_is_served_up_to_the_endpoint_limit_and_then_calls_are_refused() {
    let pod = Pod::start().await;
    for way in Way::all(pod.address, AppProtocol::H2c).await {
        let before = pod.asked();
        let mut open = Vec::new();
        while open.len() < LIMIT {
            let sender = connect(way.address).await;
            let burst = Vec::from_iter((0..BURST).map(|_| sender.clone().send_request(call("/deaf"), false).unwrap()));
            for (response, stream) in burst {
                open.push((answer(response).await, stream));
            }
        }
        assert_eq!(pod.asked() - before, LIMIT, "{}", way.name);
        let (response, _) = connect(way.address).await.send_request(call("/deaf"), true).unwrap();
        assert_eq!(answer(response).await.headers()["grpc-status"], "14", "{}", way.name);
        drop(open);
        way.end().await;
    }
}

/// Leaves room for fewer than 50 streams beyond those that connections include.
pub fn few_connections() -> EdgeConfig {
    EdgeConfig { max_connections: 100, ..EdgeConfig::default() }
}

/// Opens up to `count` calls on a new connection from 127.0.0.`host`, and stops at the first that is refused.
async fn open_calls(way: &Way, host: u8, count: usize) -> Vec<(h2::RecvStream, h2::SendStream<bytes::Bytes>)> {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_nodelay(true).unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    let (mut sender, connection) = h2::client::handshake(socket.connect(way.address).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let mut open = Vec::new();
    while open.len() < count {
        let request = http::Request::post("http://s/deaf").body(()).unwrap();
        let (response, stream) = sender.send_request(request, false).unwrap();
        match timeout(TIMEOUT, response).await.expect("the call hangs") {
            Ok(response) => open.push((response.into_body(), stream)),
            Err(error) if error.reason() == Some(h2::Reason::REFUSED_STREAM) => break,
            Err(error) => panic!("{error}"),
        }
    }
    open
}

#[tokio::test]
async fn one_http2_connection_holds_hundreds_of_streams() {
    let pod = Pod::start().await;
    let way = Way::direct(pod.address, AppProtocol::H2c).await;
    assert_eq!(open_calls(&way, 1, 500).await.len(), 500);
    assert_eq!(pod.asked(), 500);
    way.end().await;
}

#[tokio::test]
async fn a_client_has_one_share_of_streams_for_all_its_connections() {
    let pod = Pod::start().await;
    let options = Options { config: few_connections(), ..Options::default() };
    let way = Way::with(options, "direct", pod.address, AppProtocol::H2c).await;
    let open = [open_calls(&way, 1, 200).await, open_calls(&way, 1, 200).await, open_calls(&way, 2, 200).await];
    let counts = open.each_ref().map(Vec::len);
    assert!(matches!(counts, [120..135, 100, 105..115]), "{counts:?}");
    assert!(way.mesh.metrics().contains("limit=\"stream_share\"} 3\n"));
    drop(open);
    until("the calls end", || way.mesh.context.metrics.totals().requests as usize == pod.asked()).await;
    assert_eq!(open_calls(&way, 1, 120).await.len(), 120);
    way.end().await;
}

#[tokio::test]
async fn one_http3_connection_holds_hundreds_of_streams_up_to_its_share() {
    let a = Backend::start("a").await;
    let (mesh, address, _) = two_hosts(options(EdgeConfig { max_connections: 800, ..EdgeConfig::default() }), &a).await;
    let connection = h3_quinn::Connection::new(connect_quic(address, "a.example").await.unwrap());
    let (driver, mut sender) = h3::client::new(connection).await.unwrap();
    let mut open = Vec::new();
    for _ in 0..400 {
        let request = http::Request::get("https://a.example/hang").body(()).unwrap();
        let mut stream = timeout(TIMEOUT, sender.send_request(request)).await.expect("the request hangs").unwrap();
        // A rejected stream may be stopped already.
        let _ = stream.finish().await;
        open.push(stream);
    }
    until("the pod has the requests", || a.requests() >= 300).await;
    let error = timeout(TIMEOUT, open[399].recv_response()).await.unwrap().unwrap_err();
    assert!(matches!(error, StreamError::RemoteTerminate { code, .. } if code == Code::H3_REQUEST_REJECTED), "{error}");
    drop((open, sender, driver));
    mesh.stop().await;
}
