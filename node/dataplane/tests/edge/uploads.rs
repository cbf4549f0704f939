//! Flow-control windows of uploads.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use meshgate_core::snapshot::AppProtocol;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::TIMEOUT;
use crate::grpc::{answer, call};
use crate::h2c::{Pod, connect, exactly, send};
use crate::paths::Way;
use crate::serving::{Serving, serving};

const MIB: usize = 1024 * 1024;

/// A TCP relay that delays what `edge` sends.
async fn far_from(edge: SocketAddr) -> Serving {
    serving(move |client: TcpStream| async move {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_edge, mut to_edge) = TcpStream::connect(edge).await.unwrap().into_split();
        let delayed = async {
            let mut buffer = vec![0; 64 * 1024];
            while let Ok(read @ 1..) = from_edge.read(&mut buffer).await {
                tokio::time::sleep(Duration::from_millis(10)).await;
                to_client.write_all(&buffer[..read]).await?;
            }
            std::io::Result::Ok(())
        };
        let _ = tokio::join!(tokio::io::copy(&mut from_client, &mut to_edge), delayed);
    })
    .await
}

#[tokio::test]
async fn the_window_of_a_distant_client_grows_when_it_uploads() {
    let pod = Backend::start("a").await;
    for way in Way::all(pod.address, AppProtocol::Http1).await {
        let relay = far_from(way.address).await;
        let socket = TcpStream::connect(relay.address).await.unwrap();
        let handshake = h2::client::Builder::new().max_send_buffer_size(4 * MIB).handshake::<_, Bytes>(socket);
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);

        let (small, mut stream) = sender.send_request(Request::put("http://s/").body(()).unwrap(), false).unwrap();
        send(&mut stream, vec![0; 1024].into(), true).await;
        assert_eq!(small.await.unwrap().status(), 200);
        let (large, mut stream) = sender.send_request(Request::put("http://s/").body(()).unwrap(), false).unwrap();
        stream.reserve_capacity(4 * MIB);
        assert!(stream.capacity() < 64 * 1024, "{}: a small body changes nothing", way.name);

        send(&mut stream, vec![0; 48 * 1024].into(), false).await;
        stream.reserve_capacity(4 * MIB);
        let grown = async {
            while stream.capacity() <= MIB {
                poll_fn(|cx| stream.poll_capacity(cx)).await.unwrap().unwrap();
            }
        };
        tokio::time::timeout(TIMEOUT, grown).await.expect("the window does not grow");
        stream.send_data(vec![0; MIB].into(), true).unwrap();
        assert_eq!(large.await.unwrap().status(), 200, "{}", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn an_upload_that_fills_a_pods_window_does_not_stall_another_client() {
    let pod = Pod::start().await;
    // The pod's connection window is 65,535 bytes. The rest of the shorter upload fits into the codec's queue.
    for length in [70_000, MIB] {
        for way in Way::all(pod.address, AppProtocol::H2c).await {
            let mut first = connect(way.address).await;
            let (response, mut unread) = first.send_request(call("/deaf"), false).unwrap();
            let response = answer(response).await;
            unread.send_data(vec![0; length].into(), true).unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
            // Each thread has a pool, and one of these clients shares the first one's.
            let mut clients = Vec::new();
            for _ in 0..4 {
                clients.push(connect(way.address).await);
            }
            for mut client in clients {
                let (echo, mut upload) = client.send_request(call("/echo"), false).unwrap();
                send(&mut upload, Bytes::from_static(b"hello"), true).await;
                assert_eq!(exactly(answer(echo).await.body_mut(), 5).await, b"hello", "{}", way.name);
            }
            unread.send_reset(h2::Reason::CANCEL);
            drop((first, response, unread));
            way.end().await;
        }
    }
}
