//! `sub_filter` on streams, and the responses that it leaves alone. `nginx.rs` compares its matching with nginx.

use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::client::{Client, read_to_end};
use crate::serving::{Serving, serving};
use crate::snippets::{ingress, serve};
use crate::upgrade::read_head;

/// A pod that responds with these header lines and this body.
async fn pod(status: u16, lines: &str, body: &str) -> Serving {
    let length = body.len();
    let response = format!("HTTP/1.1 {status} X\r\n{lines}Connection: close\r\nContent-Length: {length}\r\n\r\n{body}");
    serving(move |mut stream| {
        let response = response.clone();
        async move {
            read_head(&mut stream).await;
            stream.write_all(response.as_bytes()).await.ok()
        }
    })
    .await
}

#[tokio::test]
async fn only_whole_uncompressed_bodies_of_the_listed_types_are_edited() {
    const HTML: &str = "Content-Type: text/html; charset=utf-8\r\nETag: \"1\"\r\nAccept-Ranges: bytes\r\n";
    let (long, edited) = ("aab ".repeat(100_000) + "a", "a<> ".repeat(100_000) + "a");
    let compressed = format!("{HTML}Content-Encoding: gzip\r\n");
    for (settings, status, lines, body, expected, tag) in [
        ("", 200, HTML, "AB ab", "<> ab", None),
        ("sub_filter_once off;", 200, HTML, &*long, &*edited, None),
        ("sub_filter_last_modified on;", 404, HTML, "ab", "<>", Some("W/\"1\"")),
        ("", 206, HTML, "ab", "ab", Some("\"1\"")),
        ("", 200, &*compressed, "ab", "ab", Some("\"1\"")),
        ("", 200, "Content-Type: text/css\r\n", "ab", "ab", None),
        ("sub_filter_types text/css;", 200, "Content-Type: text/css\r\n", "ab", "<>", None),
    ] {
        let (pod, snippet) = (pod(status, lines, body).await, format!("sub_filter ab <>; {settings}"));
        let object = ingress("default/a", "a.test", &["/"], "a", &[("configuration-snippet", &snippet)]);
        let (mesh, address) = serve(vec![object], &[("a", pod.address)]).await;
        for mut client in [Client::h1(address).await, Client::h2(address).await] {
            let answer = client.get("http://a.test/").await;
            assert!(answer.status == status && answer.text() == expected, "{settings} {status} {lines}");
            assert_eq!(answer.headers.get("etag").map(|tag| tag.to_str().unwrap()), tag);
            assert_eq!(answer.headers.contains_key("content-length"), body == expected);
            assert!(body == expected || !answer.headers.contains_key("accept-ranges"));
        }
        mesh.stop().await;
    }
}

#[tokio::test]
async fn only_the_start_of_a_match_waits_for_the_next_chunk() {
    let resume = Arc::new(Notify::new());
    let resumed = Arc::clone(&resume);
    let pod = serving(move |mut stream| {
        let resumed = Arc::clone(&resumed);
        async move {
            read_head(&mut stream).await;
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\nfirst!</he").await.ok()?;
            resumed.notified().await;
            stream.write_all(b"AD>last</h").await.ok()
        }
    })
    .await;
    let snippet = [("configuration-snippet", "sub_filter </head> [$host]; sub_filter_once off;")];
    let (mesh, address) =
        serve(vec![ingress("default/a", "a.test", &["/"], "a", &snippet)], &[("a", pod.address)]).await;
    let mut client = TcpStream::connect(address).await.unwrap();
    client.write_all(b"GET / HTTP/1.0\r\nHost: a.test\r\n\r\n").await.unwrap();
    let mut start = Vec::new();
    while !start.ends_with(b"first!") {
        start.push(client.read_u8().await.unwrap());
    }
    resume.notify_one();
    assert_eq!(read_to_end(&mut client).await, "[a.test]last</h");
    mesh.stop().await;
}
