//! Trusted proxies: whose forwarding headers the edge accepts.

use std::time::Duration;

use bytes::Bytes;
use http::Method;
use meshgate_core::snapshot::{Filter, Gateway, Key, Kind, Parameters, PathRewrite, Redirect, Resource};
use meshgate_dataplane::edge::EdgeConfig;
use meshgate_dataplane::proxy::{AccessLog, AccessLogTarget};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::{Client, read_to_end};
use crate::http::one_with;
use crate::mesh::Options;
use crate::resources::{filtered, gateway_key, prefix, route_key};

/// What the backend got and what was logged, with these ranges trusted.
async fn asked(trusted: &[&str]) -> (String, serde_json::Value) {
    let backend = Backend::start("a").await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log");
    let (access_log, writer) = AccessLog::open(&AccessLogTarget::File(path.clone())).unwrap();
    let writer = std::thread::spawn(move || writer.unwrap().run());
    let trusted_proxies = trusted.iter().map(|range| range.parse().unwrap()).collect();
    let config = EdgeConfig { threads: 1, trusted_proxies, ..EdgeConfig::default() };
    let options = Options { config, access_log, ..Options::default() };
    let (mesh, address) = one_with(options, &[("a", &backend)], vec![prefix("/", "a")]).await;
    let mut client = Client::h1(address).await;
    let headers =
        [("x-forwarded-for", "6.6.6.6, 203.0.113.7"), ("client-cert", ":AAAA:"), ("ssl-client-verify", "SUCCESS")];
    let answer = client.send(Method::GET, "http://s/x", &headers, Bytes::new()).await.unwrap();
    drop(client);
    mesh.stop().await;
    writer.join().unwrap();
    let line = std::fs::read_to_string(path).unwrap();
    (answer.text(), serde_json::from_str(line.trim()).unwrap())
}

#[tokio::test]
async fn a_trusted_proxy_is_believed_and_nobody_else() {
    let (got, line) = asked(&["10.0.0.0/8", "127.0.0.0/8"]).await;
    assert!(got.contains("x-forwarded-for: 6.6.6.6, 203.0.113.7, 127.0.0.1"), "{got}");
    assert!(got.contains("client-cert: "), "{got}");
    assert_eq!(line["src_ip"], "203.0.113.7");
    let (got, line) = asked(&["10.0.0.0/8"]).await;
    assert!(got.contains("x-forwarded-for: 127.0.0.1"), "{got}");
    assert!(!got.contains("client-cert") && !got.contains("ssl-client"), "{got}");
    assert_eq!(line["src_ip"], "127.0.0.1");
}

#[tokio::test]
async fn a_gateway_s_parameters_count_for_its_clients() {
    let backend = Backend::start("a").await;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("access.log");
    let (access_log, writer) = AccessLog::open(&AccessLogTarget::File(path.clone())).unwrap();
    let writer = std::thread::spawn(move || writer.unwrap().run());
    let options = Options { access_log, ..Options::default() };
    let (mut mesh, address) = one_with(options, &[("a", &backend)], vec![prefix("/", "a")]).await;
    let headers = [("x-forwarded-for", "203.0.113.7")];
    let mut before = Client::h1(address).await;
    let answer = before.send(Method::GET, "http://s/before", &headers, Bytes::new()).await.unwrap();
    assert!(answer.text().contains("x-forwarded-for: 127.0.0.1"), "{}", answer.text());
    let Resource::Gateway(gateway) = &*mesh.resources.all[&gateway_key()] else { panic!("a Gateway") };
    let parameters = Parameters {
        trusted_proxies: Some(vec!["127.0.0.0/8".parse().unwrap()].into()),
        idle_timeout: Some(Duration::from_millis(200)),
        access_log: Some(false),
        ..Parameters::default()
    };
    mesh.resources.put(gateway_key(), Resource::Gateway(Gateway { parameters, ..gateway.clone() }));
    mesh.apply().await;
    let mut after = Client::h1(address).await;
    let answer = after.send(Method::GET, "http://s/after", &headers, Bytes::new()).await.unwrap();
    assert!(answer.text().contains("x-forwarded-for: 203.0.113.7, 127.0.0.1"), "{}", answer.text());
    let mut silent = TcpStream::connect(address).await.unwrap();
    silent.write_all(b"GET /silent HTTP/1.1\r\nHost: s\r\n\r\n").await.unwrap();
    assert!(read_to_end(&mut silent).await.starts_with("HTTP/1.1 200"), "and then it is closed");
    assert_eq!(before.get("http://s/again").await.status, 200, "connections go on as they began");
    drop((before, after));
    mesh.stop().await;
    writer.join().unwrap();
    let log = std::fs::read_to_string(path).unwrap();
    let paths: Vec<serde_json::Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let paths: Vec<&str> = paths.iter().map(|line| line["path"].as_str().unwrap()).collect();
    assert_eq!(paths, ["/before", "/again"]);
}

#[tokio::test]
async fn tls_may_end_at_a_trusted_proxy() {
    let backend = Backend::start("a").await;
    let to_https = Redirect { scheme: Some("https".into()), status: 308, unless_tls: true, ..Redirect::default() };
    let home = Redirect { path: Some(PathRewrite::Full("/home".into())), status: 302, ..Redirect::default() };
    let rules = vec![filtered("/", "a", Filter::Redirect(to_https)), filtered("/old", "a", Filter::Redirect(home))];
    for (trusted, proto, status, location) in [
        ("127.0.0.0/8", "https", 200, "https://s/home"),
        ("127.0.0.0/8", "wss, http", 200, "https://s/home"),
        ("127.0.0.0/8", "http", 308, "http://s:PORT/home"),
        ("10.0.0.0/8", "https", 308, "http://s:PORT/home"),
    ] {
        let trusted_proxies = [trusted.parse().unwrap()].into();
        let config = EdgeConfig { threads: 1, trusted_proxies, ..EdgeConfig::default() };
        let options = Options { config, ..Options::default() };
        let (mesh, address) = one_with(options, &[("a", &backend)], rules.clone()).await;
        let mut client = Client::h1(address).await;
        let headers = [("x-forwarded-proto", proto)];
        let answer = client.send(Method::GET, "http://s/x", &headers, Bytes::new()).await.unwrap();
        assert_eq!(answer.status, status, "{trusted} {proto}: {}", answer.text());
        let answer = client.send(Method::GET, "http://s/old", &headers, Bytes::new()).await.unwrap();
        let location = location.replace("PORT", &address.port().to_string());
        assert_eq!(answer.header("location"), location, "{trusted} {proto}");
        drop(client);
        mesh.stop().await;
    }
}

#[tokio::test]
async fn pods_of_an_ingress_are_told_the_client_s_address() {
    let backend = Backend::start("a").await;
    for (trusted, told) in [("127.0.0.0/8", "203.0.113.7"), ("10.0.0.0/8", "127.0.0.1")] {
        let trusted_proxies = [trusted.parse().unwrap()].into();
        let config = EdgeConfig { threads: 1, trusted_proxies, ..EdgeConfig::default() };
        let options = Options { config, ..Options::default() };
        let (mut mesh, address) = one_with(options, &[("a", &backend)], vec![prefix("/", "a")]).await;
        let route = mesh.resources.all.remove(&route_key("shop")).unwrap();
        mesh.resources.put(Key::new(Kind::Ingress, "default", "shop"), (*route).clone());
        mesh.apply().await;
        let mut client = Client::h1(address).await;
        let headers = [("x-forwarded-for", "203.0.113.7"), ("x-real-ip", "6.6.6.6")];
        let answer = client.send(Method::GET, "http://s/x", &headers, Bytes::new()).await.unwrap();
        assert!(answer.text().contains(&format!("x-real-ip: {told}")), "{}", answer.text());
        drop(client);
        mesh.stop().await;
    }
}
