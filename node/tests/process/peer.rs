//! A peer that another program starts, such as `prlimit` or `env`, and the manifests that it serves.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::support::{eventually, get};

/// The port of the Gateway's HTTP listener.
pub const HTTP: u16 = 18_080;

/// A running peer, killed on drop.
pub struct Peer {
    child: Child,
    folder: PathBuf,
    number: u8,
}

impl Peer {
    /// Starts node `n<number>` through `wrapper`, with `config` as further lines of its configuration.
    pub fn start(folder: &Path, number: u8, wrapper: &[&str], config: &str) -> Peer {
        let root = folder.display();
        let text = format!(
            "node: n{number}\nnumber: {number}\nsource: {root}/source\nrun: {root}/run\n\
             state: {root}/state-{number}\nthreads: 1\naccessLog: 'off'\n{config}"
        );
        Peer::with_config(folder, number, wrapper, &text)
    }

    /// Like `start`, but `config` is the whole configuration.
    pub fn with_config(folder: &Path, number: u8, wrapper: &[&str], config: &str) -> Peer {
        let path = folder.join(format!("{number}.yaml"));
        fs::write(&path, config).unwrap();
        let mut command = Command::new(wrapper[0]);
        command.args(&wrapper[1..]).args([env!("CARGO_BIN_EXE_meshgate"), "run", "--with-parent", "--config"]);
        let log = File::create(folder.join(format!("{number}.log"))).unwrap();
        let child = command.arg(path).stdin(Stdio::piped()).stderr(log).spawn().unwrap();
        Peer { child, folder: folder.to_owned(), number }
    }

    /// The address of a listener of the Gateway.
    pub fn at(&self, port: u16) -> String {
        format!("127.{}.1.1:{port}", self.number)
    }

    pub fn eventually(&self, what: &str, holds: impl FnMut() -> bool) {
        eventually(&self.folder, what, holds);
    }

    pub fn is_ready(&self) -> bool {
        self.probe("/readyz").is_some_and(|(status, _)| status == 200)
    }

    /// Waits until the Gateway has its routes.
    pub fn wait_until_serving(&self) {
        self.eventually("the Gateway serves", || {
            self.is_ready() && get(&self.at(HTTP), "/redirect").is_some_and(|(status, _)| status == 302)
        });
    }

    /// The value of a series, or 0 if there is no such series.
    pub fn metric(&self, series: &str) -> usize {
        let (_, text) = self.probe("/metrics").expect("the peer serves its metrics");
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.map_or(0, |value| value.parse::<f64>().unwrap() as usize)
    }

    pub fn logged(&self, part: &str) -> Vec<String> {
        let log = fs::read_to_string(self.folder.join(format!("{}.log", self.number))).unwrap();
        log.lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }

    pub fn exit_code(&mut self) -> Option<i32> {
        self.child.try_wait().unwrap().and_then(|status| status.code())
    }

    fn probe(&self, path: &str) -> Option<(u16, String)> {
        get(&format!("127.{}.0.1:15020", self.number), path)
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Writes a Gateway with an HTTP listener and further `listeners`, a route that redirects `/redirect`, and `objects`.
pub fn declare(folder: &Path, listeners: &str, objects: &[String]) {
    let text = format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: GatewayClass\nmetadata: {{name: meshgate}}\n\
         spec: {{controllerName: meshgate.dev/gateway-controller}}\n---\n\
         apiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {{name: web}}\n\
         spec: {{gatewayClassName: meshgate, listeners: [{{name: http, port: {HTTP}, protocol: HTTP}}, {listeners}]}}\n\
         ---\n{}{}",
        redirect("redirect"),
        objects.iter().map(|object| format!("---\n{object}")).collect::<String>()
    );
    fs::create_dir_all(folder.join("source")).unwrap();
    fs::write(folder.join("new"), text).unwrap();
    fs::rename(folder.join("new"), folder.join("source/all.yaml")).unwrap();
}

/// A route that redirects `/<name>`.
pub fn redirect(name: &str) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: HTTPRoute\nmetadata: {{name: {name}}}\n\
         spec:\n  parentRefs: [{{name: web, sectionName: http}}]\n  rules:\n  - matches: [{{path: {{value: /{name}}}}}]\n\
         \x20   filters: [{{type: RequestRedirect, requestRedirect: {{statusCode: 302}}}}]\n"
    )
}

/// A route of `kind` from `listener` to a Service with one pod.
pub fn route(kind: &str, listener: &str, pod: SocketAddr) -> String {
    let protocol = if kind == "UDPRoute" { "UDP" } else { "TCP" };
    format!(
        "apiVersion: gateway.networking.k8s.io/v1\nkind: {kind}\nmetadata: {{name: {listener}}}\n\
         spec:\n  parentRefs: [{{name: web, sectionName: {listener}}}]\n\
         \x20 rules: [{{backendRefs: [{{name: {listener}, port: 80}}]}}]\n---\n\
         apiVersion: v1\nkind: Service\nmetadata: {{name: {listener}}}\n\
         spec: {{ports: [{{port: 80, protocol: {protocol}}}]}}\n---\n\
         apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\n\
         metadata: {{name: {listener}, labels: {{kubernetes.io/service-name: {listener}}}}}\n\
         ports: [{{port: {}, protocol: {protocol}}}]\nendpoints: [{{addresses: [{}]}}]\n",
        pod.port(),
        pod.ip()
    )
}
