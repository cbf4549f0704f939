//! Processes with one role each, in directory mode: who reconciles carries no traffic, who carries
//! traffic never leads and needs no reconciler once it has what it serves.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use meshgate_identity::{InstanceId, MeshTls, NodeIdentity, RunDir};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Numbers of the nodes: loopback addresses that no other test uses.
const RECONCILER: u8 = 181;
const GATEWAYS: [u8; 2] = [182, 183];
const PORT: u16 = 18_080;
/// Of replication.
const SYNC_PORT: u16 = 15_444;
/// On a machine that is busy a pod may be left out for a while first.
const PATIENCE: Duration = Duration::from_secs(60);

/// A process; killed when it goes.
struct Process(Child);

impl Process {
    fn start(folder: &Path, number: u8, role: &str) -> Process {
        let seeds: Vec<u8> = [RECONCILER].into_iter().chain(GATEWAYS).filter(|other| *other != number).collect();
        let root = folder.display();
        let text = format!(
            "node: n{number}\nnumber: {number}\nroles: [{role}]\nsource: {root}/source\nrun: {root}/run\n\
             state: {root}/state\nseeds: {seeds:?}\nthreads: 1\n"
        );
        let path = folder.join(format!("{number}.yaml"));
        fs::write(&path, text).unwrap();
        let log = fs::OpenOptions::new().create(true).append(true).open(folder.join(format!("{number}.log"))).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_meshgate"))
            .args(["run", "--with-parent", "--config"])
            .arg(&path)
            .stdin(Stdio::piped())
            .stderr(log)
            .spawn()
            .unwrap();
        Process(child)
    }

    fn kill(mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Answers every request with its own name.
fn pod(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut reader = BufReader::new(stream.unwrap());
            std::thread::spawn(move || {
                let mut line = String::new();
                while reader.read_line(&mut line).is_ok_and(|read| read > 0) {
                    if line == "\r\n" {
                        let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{name}", name.len());
                        if reader.get_mut().write_all(answer.as_bytes()).is_err() {
                            return;
                        }
                    }
                    line.clear();
                }
            });
        }
    });
    address
}

/// The answer's status and body, if there is one.
fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: a.test\r\nconnection: close\r\n\r\n").as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let status = answer.split(' ').nth(1)?.parse().ok()?;
    Some((status, answer.split_once("\r\n\r\n")?.1.to_owned()))
}

fn eventually(folder: &Path, what: &str, mut holds: impl FnMut() -> bool) -> Duration {
    let started = Instant::now();
    while !holds() {
        if started.elapsed() > PATIENCE {
            let log = |number| fs::read_to_string(folder.join(format!("{number}.log"))).unwrap_or_default();
            let logs: Vec<String> = [RECONCILER, GATEWAYS[0], GATEWAYS[1]].map(log).into();
            panic!("not within {PATIENCE:?}: {what}\n{}", logs.join("\n---\n"));
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    started.elapsed()
}

fn manifests(pods: [(u8, SocketAddr); 2]) -> String {
    let slice = |(number, address): (u8, SocketAddr)| {
        format!(
            "---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\n\
             metadata: {{name: cart-{number}, namespace: shop, labels: {{kubernetes.io/service-name: cart}}}}\n\
             ports: [{{port: {}}}]\n\
             endpoints: [{{addresses: [{}], nodeName: n{number}}}]\n",
            address.port(),
            address.ip()
        )
    };
    format!(
        "\
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {{name: meshgate}}
spec: {{controllerName: meshgate.dev/gateway-controller}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: web, namespace: shop}}
spec:
  gatewayClassName: meshgate
  listeners: [{{name: http, port: {PORT}, protocol: HTTP}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: cart, namespace: shop}}
spec:
  parentRefs: [{{name: web}}]
  rules: [{{backendRefs: [{{name: cart, port: 80}}]}}]
---
apiVersion: v1
kind: Service
metadata: {{name: cart, namespace: shop}}
spec: {{ports: [{{port: 80}}]}}
{}{}",
        slice(pods[0]),
        slice(pods[1])
    )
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
                anyhow::Ok(tokio::time::timeout(PATIENCE, stream.read_exact(&mut byte)).await??)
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
    fs::create_dir(folder.join("source")).unwrap();
    let [one, two] = GATEWAYS;
    fs::write(folder.join("source/all.yaml"), manifests([(one, pod("first")), (two, pod("second"))])).unwrap();

    let gateway = |number| Process::start(folder, number, "gateway");
    let first = gateway(one);
    let _second = gateway(two);
    let reconciler = Process::start(folder, RECONCILER, "reconciler");
    let served = |number: u8| get(&format!("127.{number}.1.1:{PORT}"), "/");
    let ready =
        |number: u8| get(&format!("127.{number}.0.1:15020"), "/readyz").is_some_and(|(status, _)| status == 200);
    eventually(folder, "all are ready", || [RECONCILER, one, two].into_iter().all(ready));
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
