//! Reporting of requests that the destination pod's peer revokes.

use std::sync::Arc;
use std::time::Duration;

use meshgate_core::snapshot::{AppProtocol, AuthorizationPolicy, Key, Kind, Resource};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backend::Backend;
use crate::client::{TIMEOUT, until};
use crate::flaky_backend::{Act, Shaky};
use crate::http::one_with;
use crate::identity::Far;
use crate::layer4::Echo;
use crate::log::{Log, lines};
use crate::mesh::Options;
use crate::policy::{lead, pods};
use crate::resources::prefix;
use crate::tunnel::Wire;
use crate::upgrade::{WEBSOCKET, ask, switching};

#[tokio::test]
async fn what_the_peer_of_a_pod_ends_is_logged_as_revoked() {
    let (a, flood, none) = (Backend::start("a").await, Shaky::start(&[Act::Flood]).await, Echo::start("none").await);
    let (mut far, host) = Far::hosting(&none);
    far.resources.pod("pod", "127.0.0.1", "n2", "pod");
    far.resources.endpoints("a", &[(a.address, Some("n2")), (flood.address, Some("n2"))]);
    lead(&mut far.resources);
    far.apply();
    let wire = Wire::between(host.clone(), host.clone()).await;
    let maintained = tokio::spawn(host.maintain());
    let (log, access_log) = Log::start();
    let options =
        Options { access_log, remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    let (mut mesh, address) = one_with(options, &[("a", &a)], vec![prefix("/", "a")]).await;
    // One has not answered yet, the other goes on answering.
    for (earlier, to) in [a.address, flood.address].into_iter().enumerate() {
        mesh.resources.endpoints("a", &[(to, Some("n2"))]);
        mesh.apply().await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET /hang HTTP/1.1\r\nHost: s\r\nConnection: close\r\n\r\n").await.unwrap();
        let forbid = async {
            until("the pod has the request", || a.requests() + flood.requests() > earlier).await;
            tokio::time::sleep(Duration::from_millis(1500)).await;
            let policy =
                Resource::AuthorizationPolicy(AuthorizationPolicy { target: pods(), rules: Vec::new(), audit: false });
            far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "none"), policy);
            far.apply();
        };
        let read = async { while stream.read(&mut [0; 65_536]).await.is_ok_and(|read| read > 0) {} };
        let both = async { tokio::join!(read, forbid) };
        tokio::time::timeout(TIMEOUT, both).await.expect("it goes on");
        far.resources.all.retain(|key, _| key.kind != Kind::AuthorizationPolicy);
        far.apply();
    }
    mesh.stop().await;
    wire.cut().await;
    maintained.abort();
    let lines = lines(&log.text());
    let revoked = lines.iter().filter(|line| line["reason"] == "revoked" && line["decision"] == "denied");
    assert_eq!((revoked.count(), lines.len()), (2, 2), "{lines:?}");
}

#[tokio::test]
async fn a_websocket_that_the_peer_of_its_pod_ends_is_logged_as_revoked() {
    let (pod, none) = (switching().await, Echo::start("none").await);
    let (mut far, host) = Far::hosting(&none);
    far.resources.pod("pod", "127.0.0.1", "n2", "pod");
    far.resources.endpoints("a", &[(pod.address, Some("n2"))]);
    lead(&mut far.resources);
    far.apply();
    let wire = Wire::between(host.clone(), host.clone()).await;
    let maintained = tokio::spawn(host.maintain());
    let (log, access_log) = Log::start();
    let options =
        Options { access_log, remote: Arc::new(wire.near.clone()), expected: vec!["n2"], ..Options::default() };
    let (mut mesh, address) = one_with(options, &[], vec![prefix("/", "a")]).await;
    mesh.resources.service("a", AppProtocol::Http1, &[(pod.address, Some("n2"))]);
    mesh.apply().await;
    let (mut stream, head) = ask(address, "/", WEBSOCKET).await;
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    let policy = AuthorizationPolicy { target: pods(), rules: Vec::new(), audit: false };
    far.resources.put(Key::new(Kind::AuthorizationPolicy, "default", "none"), Resource::AuthorizationPolicy(policy));
    far.apply();
    assert!(tokio::time::timeout(TIMEOUT, stream.read_u8()).await.expect("it goes on").is_err());
    mesh.stop().await;
    wire.cut().await;
    maintained.abort();
    assert_eq!(lines(&log.text())[0]["reason"], "revoked");
}
