//! Hosts that allow larger request heads.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{Method, Request};
use meshgate_api::translate::translate;
use meshgate_core::sanitize::LARGEST_HEAD;
use meshgate_core::snapshot::rules::{RequestRules, Statement};
use meshgate_core::snapshot::{AppProtocol, Filter, HostPattern};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use crate::client::Client;
use crate::paths::Way;
use crate::resources::{filtered, gateway_key};
use crate::serving::{Serving, serving};
use crate::snippets::{ingress, serve};

/// A pod that responds with the length of the longest line in the head.
pub async fn measuring() -> Serving {
    serving(|stream| async move {
        let (mut stream, mut longest) = (BufReader::new(stream), 0);
        loop {
            match stream.read_line(&mut String::new()).await.ok()? {
                ..=2 => break,
                length => longest = longest.max(length - "a: \r\n".len()),
            }
        }
        stream.write_all(format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{longest}").as_bytes()).await.ok()
    })
    .await
}

/// Sends a header of `bytes` over HTTP/1.1 and HTTP/2.
pub async fn expect(address: SocketAddr, url: &str, bytes: usize, status: u16) {
    let value = "x".repeat(bytes);
    for mut client in [Client::h1(address).await, Client::h2(address).await] {
        let answer = client.send(Method::GET, url, &[("a", value.as_str())], Bytes::new()).await.unwrap();
        assert_eq!(answer.status, status, "{bytes} bytes to {url}: {}", answer.text());
        assert!(status != 200 || answer.text() == bytes.to_string(), "{}", answer.text());
    }
}

#[tokio::test]
async fn only_the_host_that_asks_gets_larger_heads() {
    let pod = measuring().await;
    let asking =
        |host, snippet| ingress(&format!("default/{host}"), host, &["/app"], "a", &[("server-snippet", snippet)]);
    let objects = vec![
        asking("large", "client_header_buffer_size 64k; large_client_header_buffers 4 128k;"),
        asking("medium", "large_client_header_buffers 4 32k;"),
        ingress("default/usual", "usual", &["/app"], "a", &[]),
    ];
    assert!(objects.iter().all(|object| translate(object.clone(), "").findings.is_empty()));
    let capped = translate(asking("huge", "large_client_header_buffers 4 1m;"), "").findings;
    assert!(capped.len() == 1 && capped[0].message.contains("512 KiB"), "{capped:?}");
    let (mesh, address) = serve(objects, &[("a", pod.address)]).await;
    let table = mesh.resources.table(1);
    for (url, bytes, status) in [
        ("http://large/app", 400_000, 200),
        ("http://large/other", 400_000, 404),
        ("http://medium/app", 100_000, 200),
        ("http://medium/app", 140_000, 431),
        ("http://usual/app", 60_000, 200),
        ("http://usual/app", 70_000, 431),
        ("http://unknown/app", 70_000, 431),
    ] {
        expect(address, url, bytes, status).await;
        let parts = Request::get(url).header("a", "x".repeat(bytes)).body(()).unwrap().into_parts().0;
        let predicted = match table.explain(parts, |_| true) {
            Ok(explained) => explained[0].forecast.reply.map_or(200, |(status, _)| status),
            Err(refused) => refused.status.as_u16(),
        };
        assert_eq!(predicted, status, "explain {bytes} bytes to {url}");
    }
    assert_eq!(table.largest_head(&gateway_key(), 1), LARGEST_HEAD);
    let large = mesh.resources.all.keys().find(|key| &*key.name == "large").unwrap().clone();
    let (table, _) = table.update(table.head(), &[(large, None)]);
    assert_eq!(table.largest_head(&gateway_key(), 1), 128 * 1024);
    mesh.stop().await;
}

#[tokio::test]
async fn the_largest_head_reaches_a_pod_on_any_node() {
    let pod = measuring().await;
    for mut way in Way::all(pod.address, AppProtocol::Http1).await {
        let rules = RequestRules { host: vec![Statement::HeadSize(LARGEST_HEAD)], ..RequestRules::default() };
        let rule = filtered("/", "a", Filter::Rules(rules.into()));
        way.mesh.resources.route("shop", &[("http", HostPattern::Any)], vec![rule]);
        way.mesh.apply().await;
        expect(way.address, "http://s/", LARGEST_HEAD - 200, 200).await;
        way.end().await;
    }
}
