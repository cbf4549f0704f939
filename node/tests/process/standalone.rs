//! A single peer that serves a folder on an address and port of the user's choice.

use std::fs;

use crate::peer::{HTTP, Peer, declare};
use crate::support::{connect, exchange, get};

const CHOSEN: &str = "127.0.219.7:18099";

#[test]
fn it_listens_where_it_is_told_and_logs_requests_to_stdout() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    let (log, root) = (folder.path().join("output"), folder.path().display());
    let config = format!(
        "node: web\nnumber: 219\nsource: {root}/source\nrun: {root}/run\nstate: {root}/state\naccessLog: stdout\n\
         listen: {{address: 127.0.219.7, ports: {{{HTTP}: 18099}}}}\n"
    );
    let peer =
        Peer::with_config(folder.path(), 219, &["sh", "-c", "exec \"$@\" >\"$0\"", log.to_str().unwrap()], &config);
    peer.eventually("it serves", || get(CHOSEN, "/redirect").is_some_and(|(status, _)| status == 302));
    assert!(connect(&peer.at(HTTP)).is_none());
    peer.eventually("the request is logged", || fs::read_to_string(&log).unwrap().contains("\"path\":\"/redirect\""));

    // The kernel shows a keepalive timer (2) on the peer's side of an idle connection.
    let idle = connect(CHOSEN).unwrap();
    let ends = format!("07DB007F:46B3 0100007F:{:04X} 01 00000000:00000000 02:", idle.local_addr().unwrap().port());
    peer.eventually("TCP keepalive is on", || fs::read_to_string("/proc/net/tcp").unwrap().contains(&ends));
    assert!(exchange(idle, "/redirect", "").unwrap().starts_with("HTTP/1.1 302"));
}

#[test]
fn a_file_name_cannot_forge_a_log_line() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    fs::write(folder.path().join("source/a\nforged.yaml"), "{").unwrap();
    let peer = Peer::start(folder.path(), 218, &["env"], "");
    peer.eventually("the file is reported", || !peer.logged("forged.yaml").is_empty());
    assert!(peer.logged("forged.yaml").iter().all(|line| !line.starts_with("forged")));
}
