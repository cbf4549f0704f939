//! Runs a real peer once, sends it a request, and keeps its metrics and its access log.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// No other test uses this node number, so none uses its loopback addresses.
const NUMBER: u8 = 190;
const TIMEOUT: Duration = Duration::from_secs(60);

const MANIFESTS: &str = "
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: meshgate}
spec: {controllerName: meshgate.dev/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: web, namespace: shop}
spec: {gatewayClassName: meshgate, listeners: [{name: http, port: 8080, protocol: HTTP}]}
";

/// The output of a peer that has served one request.
pub struct Output {
    /// The response of `/metrics`.
    pub metrics: String,
    /// The first line of the access log.
    pub access_log: String,
}

pub static OUTPUT: LazyLock<Output> = LazyLock::new(run);

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn get(address: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    write!(stream, "GET {path} HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n\r\n").ok()?;
    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    Some(response.split_once("\r\n\r\n")?.1.to_owned())
}

fn run() -> Output {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::create_dir(path("source")).unwrap();
    fs::write(path("source/gateway.yaml"), MANIFESTS).unwrap();
    let config = serde_json::json!({
        "node": "n", "number": NUMBER, "threads": 1, "accessLog": path("access.log"),
        "source": path("source"), "run": path("run"), "state": path("state"),
    });
    fs::write(path("config.yaml"), config.to_string()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_meshgate"));
    command.args(["run", "--with-parent", "--config"]).arg(path("config.yaml"));
    let _peer =
        KillOnDrop(command.stdin(Stdio::piped()).stderr(fs::File::create(path("log")).unwrap()).spawn().unwrap());

    let wait_for = |what: &str, attempt: &dyn Fn() -> Option<String>| {
        let start = Instant::now();
        loop {
            if let Some(text) = attempt() {
                return text;
            }
            assert!(start.elapsed() < TIMEOUT, "no {what}; log:\n{}", fs::read_to_string(path("log")).unwrap());
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    wait_for("response", &|| get(&format!("127.{NUMBER}.1.1:8080"), "/"));
    let first_line = || Some(fs::read_to_string(path("access.log")).ok()?.split_once('\n')?.0.to_owned());
    let access_log = wait_for("access log", &first_line);
    Output { metrics: wait_for("metrics", &|| get(&format!("127.{NUMBER}.0.1:15020"), "/metrics")), access_log }
}
