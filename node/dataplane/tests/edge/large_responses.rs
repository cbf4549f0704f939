//! Large responses between two sockets without TLS, which bypass the proxy's buffers.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use crate::scripted::{Path, read_head, response, scripted};
use crate::serving::serving;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: s\r\n\r\n";

/// More than socket buffers hold, and no part of it repeats.
fn text() -> String {
    (0..1_000_000).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn large_responses_arrive_in_order_and_both_connections_are_kept() {
    let (pod, _) = scripted(|_, number, _| response(200, &format!("x-connection: {number}\r\n"), &text())).await;
    let (path, expected) = (Path::plain(false, &[pod.address]).await, text());
    let socket = if path.address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.unwrap();
    // The client then accepts only a part of many writes.
    socket.set_recv_buffer_size(128 * 1024).unwrap();
    let mut client = socket.connect(path.address).await.unwrap();
    for _ in 0..2 {
        client.write_all(REQUEST).await.unwrap();
        let head = read_head(&mut client).await.unwrap();
        assert!(head.starts_with("http/1.1 200") && head.contains("x-connection: 0"), "{head}");
        let mut body = vec![0; expected.len()];
        client.read_exact(&mut body).await.unwrap();
        assert!(body == expected.as_bytes());
    }
    drop(client);
    path.stop().await;
}

#[tokio::test]
async fn a_large_response_that_is_cut_short_closes_the_connection() {
    let pod = serving(|mut stream| async move {
        read_head(&mut stream).await?;
        let whole = response(200, "", &text());
        stream.write_all(&whole.as_bytes()[..whole.len() - 100_000]).await.ok()
    });
    let (pod, expected) = (pod.await, text());
    let path = Path::plain(false, &[pod.address]).await;
    let (mut client, mut body) = (TcpStream::connect(path.address).await.unwrap(), Vec::new());
    client.write_all(REQUEST).await.unwrap();
    read_head(&mut client).await.unwrap();
    client.read_to_end(&mut body).await.unwrap();
    assert!(body == expected.as_bytes()[..expected.len() - 100_000]);
    path.stop().await;
}
