//! IPv6 pods behind an IPv4 Gateway: requests, connections and datagrams.

use std::sync::Arc;

use meshgate_core::snapshot::AppProtocol;
use tokio::net::TcpStream;

use crate::backend::{Backend, Speaks};
use crate::client::Client;
use crate::layer4::{self, exchanged};
use crate::mesh::Options;
use crate::paths::Way;
use crate::tunnel::{Wire, host_of};
use crate::udp;

const SIX: &str = "[::1]:0";

#[tokio::test]
async fn requests_reach_pods_of_the_other_family() {
    let backend = Backend::at(SIX, "six", Speaks::H1).await;
    for way in Way::all(backend.address, AppProtocol::Http1).await {
        let answer = Client::h1(way.address).await.get("http://s/x").await;
        assert_eq!((answer.status.as_u16(), answer.header("x-backend")), (200, "six"), "{}", way.name);
        way.end().await;
    }
}

#[tokio::test]
async fn connections_and_datagrams_do_too() {
    let (stream, datagram) = (layer4::Echo::at(SIX, "six").await, udp::Echo::at(SIX, "six").await);
    for node in [None, Some("n2")] {
        let host = || host_of(stream.address, AppProtocol::Http1);
        let wire = Wire::between(host(), host()).await;
        let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
        let (mesh, address) = layer4::one(options, &[("a", 1, &[stream.address])], node).await;
        let connection = TcpStream::connect(address).await.unwrap();
        assert_eq!(exchanged(connection, b"hi").await.unwrap(), b"sixhiend", "{node:?}");
        mesh.stop().await;
        wire.cut().await;
        let wire = Wire::between(udp::host(datagram.address), udp::host(datagram.address)).await;
        let options = Options { remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
        let (mesh, address) = udp::one(options, &[("a", 1, datagram.address)], node).await;
        let (name, _, said) = udp::Client::of(address).await.ask(b"hi").await;
        assert_eq!((name.as_str(), said.as_slice()), ("six", &b"hi"[..]), "{node:?}");
        mesh.stop().await;
        wire.cut().await;
    }
}
