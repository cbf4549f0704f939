//! Runs a real peer once, sends it a request, and keeps its metrics and its access log.

use std::fs;
use std::sync::LazyLock;

use meshgate_testkit::http::get;
use meshgate_testkit::manifests;
use meshgate_testkit::peer::{self, Running, eventually};

/// No other test uses this node number, so none uses its loopback addresses.
const NUMBER: u8 = 190;

/// The output of a peer that has served one request.
pub struct Output {
    /// The response of `/metrics`.
    pub metrics: String,
    /// The first line of the access log.
    pub access_log: String,
}

pub static OUTPUT: LazyLock<Output> = LazyLock::new(run);

fn run() -> Output {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path();
    manifests::write(folder, "gateway", &manifests::gateway("shop", 8080, ""));
    let access_log = folder.join("access.log");
    let config = folder.join("config.yaml");
    let base = peer::directory_config(folder, NUMBER, "state");
    fs::write(&config, format!("{base}accessLog: {}\n", access_log.display())).unwrap();
    let log = fs::File::create(folder.join("peer.log")).unwrap();
    let _peer = Running::start(&mut peer::command(&[], env!("CARGO_BIN_EXE_meshgate"), &config), log);

    eventually(folder, "a response", || get(&format!("127.{NUMBER}.1.1:8080"), "/").is_some());
    let first_line = || Some(fs::read_to_string(&access_log).ok()?.split_once('\n')?.0.to_owned());
    let metrics = || get(&format!("127.{NUMBER}.0.1:15020"), "/metrics");
    eventually(folder, "an access log and metrics", || first_line().is_some() && metrics().is_some());
    Output { metrics: metrics().unwrap().1, access_log: first_line().unwrap() }
}
