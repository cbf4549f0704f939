//! Connections that are opened long before their first request.

use std::time::Duration;

use rustls::version::TLS13;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::{Client, TIMEOUT};
use crate::http::one_with;
use crate::mesh::Options;
use crate::resources::prefix;
use crate::tls::{connect, two_hosts};

#[tokio::test]
async fn a_silent_connection_outlives_one_with_an_unfinished_head() {
    let pod = Backend::start("a").await;
    let (plain_mesh, plain) = one_with(Options::default(), &[("a", &pod)], vec![prefix("/", "a")]).await;
    let (tls_mesh, tls, _) = two_hosts(Options::default(), &pod).await;
    let tcp = TcpStream::connect(plain).await.unwrap();
    let http1 = connect(tls, "a.example", &[b"http/1.1"], &TLS13).await.unwrap();
    let http2 = connect(tls, "a.example", &[b"h2"], &TLS13).await.unwrap();

    tokio::time::sleep(Duration::from_secs(1)).await;
    let mut slow = connect(tls, "a.example", &[b"http/1.1"], &TLS13).await.unwrap();
    slow.write_all(b"GET / HTTP/1.1\r\nhost: ").await.unwrap();
    let mut status = [0; 12];
    tokio::time::timeout(2 * TIMEOUT, slow.read_exact(&mut status)).await.unwrap().unwrap();
    assert_eq!(&status, b"HTTP/1.1 408");
    drop(slow);

    assert_eq!(Client::h1_over(tcp).await.get("http://a.example/").await.status, 200);
    assert_eq!(Client::h1_over(http1).await.get("https://a.example/").await.status, 200);
    assert_eq!(Client::h2_over(http2).await.get("https://a.example/").await.status, 200);
    plain_mesh.stop().await;
    tls_mesh.stop().await;
}
