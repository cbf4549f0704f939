//! A peer that another program starts, such as `prlimit` or `env`, and the manifests that it serves.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use meshgate_testkit::manifests::{self, Service};
use meshgate_testkit::peer::{self, Running};

use crate::support::{MESHGATE, eventually, get};

/// The port of the Gateway's HTTP listener.
pub const HTTP: u16 = 18_080;

/// A running peer, killed on drop.
pub struct Peer {
    process: Running,
    folder: PathBuf,
    number: u8,
}

impl Peer {
    /// Starts node `n<number>` through `wrapper`, with `config` as further lines of its configuration.
    pub fn start(folder: &Path, number: u8, wrapper: &[&str], config: &str) -> Peer {
        let base = peer::directory_config(folder, number, &format!("state-{number}"));
        Peer::with_config(folder, number, wrapper, &format!("{base}accessLog: 'off'\n{config}"))
    }

    /// Like `start`, but `config` is the whole configuration.
    pub fn with_config(folder: &Path, number: u8, wrapper: &[&str], config: &str) -> Peer {
        peer::reserve(number);
        let path = folder.join(format!("{number}.yaml"));
        fs::write(&path, config).unwrap();
        let log = File::create(folder.join(format!("{number}.log"))).unwrap();
        let process = Running::start(&mut peer::command(wrapper, MESHGATE, &path), log);
        Peer { process, folder: folder.to_owned(), number }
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
        self.process.exit_status().and_then(|status| status.code())
    }

    fn probe(&self, path: &str) -> Option<(u16, String)> {
        get(&format!("127.{}.0.1:15020", self.number), path)
    }
}

/// Writes a Gateway with an HTTP listener and further `listeners`, a route that redirects `/redirect`, and `objects`.
pub fn declare(folder: &Path, listeners: &str, objects: &[String]) {
    let base = [manifests::gateway("default", HTTP, listeners), redirect("redirect")];
    manifests::write(folder, "all", &manifests::join(&[&base, objects].concat()));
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
    let service = Service::new("default", listener, kind);
    manifests::join(&[service.route(Some(listener)), service.manifest(), service.slice(pod, None)])
}
