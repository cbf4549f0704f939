//! Processes with one role each, in directory mode: a reconciler carries no traffic, and a gateway never leads. A
//! gateway that has its routing state needs no reconciler.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use meshgate_identity::{InstanceId, MeshTls, NodeIdentity, RunDir};
use meshgate_testkit::manifests::{self, Service};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{Process, TIMEOUT, eventually, get, pod};

/// Numbers of the nodes: loopback addresses that no other test uses.
const RECONCILER: u8 = 181;
const GATEWAYS: [u8; 2] = [182, 183];
const PORT: u16 = 18_080;
/// Of replication.
const SYNC_PORT: u16 = 15_444;

fn start(folder: &Path, number: u8, role: &str) -> Process {
    let seeds: Vec<u8> = [RECONCILER].into_iter().chain(GATEWAYS).filter(|other| *other != number).collect();
    Process::start(folder, number, &format!("roles: [{role}]\nseeds: {seeds:?}\n"))
}

/// The mesh gets another CA. Meanwhile every peer takes every connection of one that has just started.
fn changes_its_ca(folder: &Path) {
    let open = || RunDir::open(folder.join("run")).unwrap();
    let before = open().trust().roots();
    fs::write(folder.join("run/rotate-ca"), "once").unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut connections = 0;
    let took = eventually(folder, "the old CA is believed no more", || {
        for number in [RECONCILER, GATEWAYS[0], GATEWAYS[1]] {
            let identity = NodeIdentity::issue(&open(), "guest".into(), InstanceId::random()).unwrap();
            let tls = MeshTls::new(identity).unwrap();
            let address = SocketAddr::from(([127, number, 0, 1], SYNC_PORT));
            let greeted = runtime.block_on(async {
                let (mut stream, _) = tls.dial(None, address, None).await?;
                // Who does not believe this side's certificate says so only now, where others speak HTTP/2.
                stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await?;
                let mut byte = [0];
                anyhow::Ok(tokio::time::timeout(TIMEOUT, stream.read_exact(&mut byte)).await??)
            });
            greeted.unwrap_or_else(|error| panic!("after {connections} connections, {number}: {error:#}"));
            connections += 1;
        }
        let now = open().trust().roots();
        now.len() == 1 && now != before
    });
    println!("another CA after {took:?} and {connections} connections");
}

#[test]
fn a_reconciler_alone_leads_and_gateways_alone_serve_even_without_it() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let [one, two] = GATEWAYS;
    let cart = Service::new("shop", "cart", "HTTPRoute");
    let objects = [
        manifests::gateway("shop", PORT, ""),
        cart.route(None),
        cart.manifest(),
        cart.slice(pod("127.0.0.1:0", "first"), Some(one)),
        cart.slice(pod("127.0.0.1:0", "second"), Some(two)),
    ];
    manifests::write(folder, "all", &manifests::join(&objects));

    let gateway = |number| start(folder, number, "gateway");
    let first = gateway(one);
    let _second = gateway(two);
    let reconciler = start(folder, RECONCILER, "reconciler");
    let served = |number: u8| get(&format!("127.{number}.1.1:{PORT}"), "/");
    let ready =
        |number: u8| get(&format!("127.{number}.0.1:15020"), "/readyz").is_some_and(|(status, _)| status == 200);
    eventually(folder, "all are ready", || [RECONCILER, one, two].into_iter().all(ready));
    let probed = get(&format!("127.{one}.0.1:15020"), "/readyz/0.3");
    assert_eq!(probed.map(|(status, _)| status), Some(200), "the chart probes this path");
    // Both pods are reached through either node: over the tunnel too.
    for number in GATEWAYS {
        for body in ["first", "second"] {
            eventually(folder, body, || served(number) == Some((200, body.to_owned())));
        }
    }
    assert_eq!(served(RECONCILER), None, "a process without the role gateway listens for nobody");

    changes_its_ca(folder);
    reconciler.kill();
    for number in GATEWAYS.into_iter().cycle().take(20) {
        assert_eq!(served(number).unwrap().0, 200);
    }
    first.kill();
    let _first = gateway(one);
    let took = eventually(folder, "ready again without a reconciler", || ready(one));
    println!("ready {took:?} after its start, without a reconciler");
    for number in GATEWAYS.into_iter().cycle().take(20) {
        assert_eq!(served(number).unwrap().0, 200);
    }
    let log = fs::read_to_string(folder.join(format!("{one}.log"))).unwrap();
    assert!(!log.contains("is now the leader"), "a gateway alone never leads:\n{log}");
}
