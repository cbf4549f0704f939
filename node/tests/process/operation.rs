//! What an operator does with running peers: rotating and filtering logs, changing the log level, asking why a route
//! fails, and checking a configuration.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use meshgate_proto::admin as pb;
use meshgate_proto::admin::failures_client::FailuresClient;
use meshgate_proto::admin::filtered_traffic_client::FilteredTrafficClient;
use meshgate_proto::admin::logs_client::LogsClient;
use meshgate_testkit::peer::directory_config;
use rustix::process::Signal;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::inspected_mesh::Mesh;
use crate::peer::{HTTP, declare, redirect, route};
use crate::support::{MESHGATE, Process, TIMEOUT, connect, eventually, get, pod};

fn status(number: u8, path: &str) -> Option<u16> {
    get(&format!("127.{number}.1.1:{HTTP}"), path).map(|(status, _)| status)
}

fn logged_paths(file: &Path) -> Vec<String> {
    let text = fs::read_to_string(file).unwrap_or_default();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    lines.map(|line| line["path"].as_str().unwrap().to_owned()).collect()
}

fn port(mesh: &Mesh, number: u8) -> Channel {
    channel(mesh, format!("http://127.{number}.0.1:15000"))
}

fn socket(mesh: &Mesh, number: u8) -> Channel {
    channel(mesh, format!("unix://{}", mesh.path().join(format!("run/admin-n{number}.sock")).display()))
}

fn channel(mesh: &Mesh, address: String) -> Channel {
    let endpoint = tonic::transport::Endpoint::from_shared(address).unwrap();
    let mut channel = None;
    eventually(mesh.path(), "the admin API accepts", || {
        channel = mesh.runtime.block_on(endpoint.connect()).ok();
        channel.is_some()
    });
    channel.unwrap()
}

#[test]
fn a_filtered_access_log_follows_its_path_with_and_without_a_signal() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, log) = (folder.path(), folder.path().join("access.log"));
    declare(folder, "", &[]);
    let config = format!("accessLog: {}\n", log.display());
    let mut peer = Process::start_with(folder, 17, &config, &["--access-log-filter", "status=404"]);
    eventually(folder, "the Gateway serves", || status(17, "/redirect") == Some(302));
    let logs = |path: &str| {
        assert_eq!([status(17, "/redirect"), status(17, path)], [Some(302), Some(404)]);
        eventually(folder, "the line is written", || logged_paths(&log).last().is_some_and(|last| last == path));
    };
    logs("/first");

    for (signal, path) in [(Signal::HUP, "/hup"), (Signal::USR1, "/usr1")] {
        fs::rename(&log, folder.join("rotated.log")).unwrap();
        peer.signal(signal);
        eventually(folder, "a new file appears", || log.exists());
        logs(path);
        assert_eq!(logged_paths(&log), [path]);
    }

    fs::remove_file(&log).unwrap();
    eventually(folder, "a new file appears", || status(17, "/moved") == Some(404) && !logged_paths(&log).is_empty());
    assert_eq!(peer.exit_status(), None);
}

#[test]
fn a_log_level_reaches_other_peers_and_ends_by_itself() {
    let mesh = Mesh::new(41);
    let (mut reconciler, _gateway) = (mesh.start(41, "reconciler", ""), mesh.start(42, "gateway", ""));
    reconciler.signal(Signal::HUP);
    let set = |channel: Channel, level: &str, seconds: u32, node: &str| -> Result<Vec<String>, Status> {
        let mut request = pb::SetLogLevelRequest::default();
        (request.level, request.seconds, request.node) = (level.to_owned(), seconds, node.to_owned());
        let response = mesh.runtime.block_on(LogsClient::new(channel).set_log_level(request))?.into_inner();
        Ok(response.levels.iter().map(|it| format!("{} {}", it.node, it.level)).collect())
    };
    let show = || set(socket(&mesh, 41), "", 0, "").unwrap();
    eventually(mesh.path(), "both peers report", || show() == ["n41 ", "n42 "]);
    assert_eq!(set(port(&mesh, 41), "debug", 60, "").unwrap_err().code(), Code::Unimplemented);
    for (level, seconds) in [("kube_client=debug", 60), ("error", 60), ("debug", 0), ("debug", 86_401)] {
        assert_eq!(set(socket(&mesh, 41), level, seconds, "").unwrap_err().code(), Code::InvalidArgument);
    }

    assert_eq!(set(socket(&mesh, 41), "debug", 60, "n43").unwrap_err().code(), Code::InvalidArgument);

    assert_eq!(set(socket(&mesh, 41), "debug", 600, "n42").unwrap(), ["n42 debug"]);
    declare(mesh.path(), "", &[route("HTTPRoute", "http", "127.42.200.1:1".parse().unwrap())]);
    eventually(mesh.path(), "n42 logs in detail", || {
        status(42, "/").is_some() && !mesh.logged(42, &["DEBUG"]).is_empty()
    });
    assert_eq!(mesh.logged(41, &["DEBUG"]), [""; 0]);

    assert_eq!(set(socket(&mesh, 42), "debug", 1, "").unwrap().len(), 2);
    eventually(mesh.path(), "the level ends", || show() == ["n41 ", "n42 "]);
    let lines = mesh.logged(42, &["DEBUG"]).len();
    assert_eq!(status(42, "/"), Some(503));
    assert_eq!((mesh.logged(42, &["DEBUG"]).len(), reconciler.exit_status()), (lines, None));
}

#[test]
fn a_failing_route_is_reported_with_its_last_error_until_it_succeeds() {
    let mesh = Mesh::new(86);
    let closed = TcpListener::bind("127.86.200.1:0").unwrap().local_addr().unwrap();
    let objects = [route("HTTPRoute", "http", closed), route("TCPRoute", "tcp", closed)];
    declare(mesh.path(), "{name: tcp, port: 18090, protocol: TCP}", &objects);
    let _peers = [mesh.start(86, "reconciler", ""), mesh.start(87, "gateway", "")];
    eventually(mesh.path(), "the Gateway serves", || status(87, "/redirect") == Some(302));
    let failures = || {
        let mut client = FailuresClient::new(port(&mesh, 86));
        let response = mesh.runtime.block_on(client.list_route_failures(pb::ListRouteFailuresRequest::default()));
        let describe = |it: &pb::RouteFailure| {
            format!("{} {} {} {} {:?} {}", it.kind, it.status, it.reason, it.backend, it.nodes, it.is_failing)
        };
        Vec::from_iter(response.unwrap().get_ref().failures.iter().map(describe))
    };
    let states = || {
        let request = pb::ListEndpointsRequest::default();
        let response = mesh.call(86, async |client| client.list_endpoints(request.clone()).await).unwrap();
        Vec::from_iter(response.endpoints.into_iter().map(|endpoint| endpoint.state))
    };
    assert_eq!(status(87, "/"), Some(503));
    eventually(mesh.path(), "one error", || {
        failures() == [r#"HTTPRoute 503 endpoints_refused default/http:80 ["n87"] false"#]
    });

    let open_tcp = || connect("127.87.1.1:18090").and_then(|stream| crate::support::exchange(stream, "/", ""));
    for _ in 0..3 {
        assert_eq!((status(87, "/"), open_tcp().unwrap_or_default()), (Some(503), String::new()));
    }
    let both = [
        r#"HTTPRoute 503 endpoints_refused default/http:80 ["n87"] true"#,
        r#"TCPRoute 0 all_refused default/tcp:80 ["n87"] true"#,
    ];
    eventually(mesh.path(), "both routes are failing", || failures() == both);
    assert_eq!(states(), ["failing", "failing"]);

    pod(&closed.to_string(), "pod");
    eventually(mesh.path(), "both routes recover", || {
        status(87, "/") == Some(200) && connect("127.87.1.1:18090").is_some() && failures().is_empty()
    });
    assert_eq!(states(), ["ready", "ready"]);
}

#[test]
fn failures_end_with_an_edit_of_their_route_or_with_new_pods_and_not_with_other_edits() {
    let mesh = Mesh::new(168);
    let broken = route("HTTPRoute", "http", "127.168.200.1:1".parse().unwrap());
    let _peer = mesh.start(168, "gateway, reconciler", "");
    let failures = || {
        let mut client = FailuresClient::new(port(&mesh, 168));
        let response = mesh.runtime.block_on(client.list_route_failures(pb::ListRouteFailuresRequest::default()));
        response.unwrap().get_ref().failures.len()
    };
    let other_pod = broken.replace("127.168.200.1", "127.168.200.2");
    let edited = broken.replacen("parentRefs", "hostnames: [a.test]\n  parentRefs", 1);
    for changed in [other_pod, edited] {
        declare(mesh.path(), "", &[broken.clone(), redirect("before")]);
        eventually(mesh.path(), "the route fails", || {
            status(168, "/before") == Some(302) && status(168, "/") == Some(503)
        });
        declare(mesh.path(), "", &[broken.clone(), redirect("after")]);
        eventually(mesh.path(), "the other edit is live", || status(168, "/after") == Some(302));
        eventually(mesh.path(), "the failure is reported", || failures() == 1);
        declare(mesh.path(), "", &[changed]);
        eventually(mesh.path(), "the failure is forgotten", || failures() == 0);
    }
}

#[test]
fn a_hidden_error_a_hanging_backend_and_a_reset_are_failures() {
    let mesh = Mesh::new(169);
    let hanging = TcpListener::bind("127.169.200.1:0").unwrap();
    let resetting = TcpListener::bind("127.169.200.2:0").unwrap();
    let hidden = route("HTTPRoute", "hidden", "127.169.200.3:1".parse().unwrap());
    let policy = r#"spec: {targetRefs: [{kind: HTTPRoute, name: hidden}], hideErrors: {codes: ["500-599"]}}"#;
    let objects = [
        route("HTTPRoute", "http", hanging.local_addr().unwrap()),
        route("TCPRoute", "tcp", resetting.local_addr().unwrap()),
        hidden,
        crate::admin::manifest("RoutePolicy", "hide", policy),
    ];
    declare(
        mesh.path(),
        "{name: tcp, port: 18090, protocol: TCP}, {name: hidden, port: 18091, protocol: HTTP}",
        &objects,
    );
    let _peer = mesh.start(169, "gateway, reconciler", "");
    eventually(mesh.path(), "the Gateway serves", || status(169, "/redirect") == Some(302));
    let request = |port: u16| {
        let mut client = connect(&format!("127.169.1.1:{port}")).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();
        client
    };
    let waiting = [HTTP; 3].map(request);
    for _ in 0..3 {
        assert_eq!(get("127.169.1.1:18091", "/").unwrap().0, 404);
        let mut client = request(18_090);
        // Closing a socket with unread data resets it.
        resetting.accept().unwrap().0.peek(&mut [0]).unwrap();
        assert_eq!(client.read(&mut [0]).unwrap_or_default(), 0);
    }
    // The clients must wait for longer than one that merely cancels.
    std::thread::sleep(std::time::Duration::from_millis(1_500));
    drop(waiting);
    eventually(mesh.path(), "all three routes are failing", || {
        let mut client = FailuresClient::new(port(&mesh, 169));
        let response =
            mesh.runtime.block_on(client.list_route_failures(pb::ListRouteFailuresRequest::default())).unwrap();
        let failing = response.get_ref().failures.iter().filter(|it| it.is_failing);
        failing.map(|it| it.reason.as_str()).eq([
            "hidden by a 404",
            "no response before the client left",
            "upstream_broken",
        ])
    });
}

#[test]
fn another_peer_applies_the_filter_of_a_tap() {
    let mesh = Mesh::new(88);
    let _peers = [mesh.start(88, "reconciler", ""), mesh.start(89, "gateway", "")];
    eventually(mesh.path(), "the Gateway serves", || status(89, "/redirect") == Some(302));
    let open = |filter: &str| {
        let mut request = pb::FilteredTapRequest::default();
        filter.clone_into(&mut request.outcome_filter);
        mesh.runtime.block_on(FilteredTrafficClient::new(socket(&mesh, 88)).tap(request))
    };
    assert_eq!(open("status=teapot").unwrap_err().code(), Code::InvalidArgument);
    let mut tap = open("method=GET and status!=3xx or duration>1h").unwrap().into_inner();
    let mut next = || {
        let message = mesh.runtime.block_on(async { tokio::time::timeout(TIMEOUT, tap.message()).await });
        message.unwrap().unwrap().unwrap().base.unwrap()
    };
    assert!(std::iter::repeat_with(&mut next).take(30).any(|response| response.nodes == 1));
    assert_eq!([status(89, "/redirect"), status(89, "/absent")], [Some(302), Some(404)]);
    let events = std::iter::repeat_with(next).take(30).find(|response| !response.events.is_empty()).unwrap().events;
    assert_eq!(Vec::from_iter(events.iter().map(|event| event.path.as_str())), ["/absent"]);
}

#[test]
fn check_finds_what_keeps_a_peer_from_starting_and_creates_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let (folder, file) = (folder.path(), folder.path().join("peer.yaml"));
    let valid = directory_config(folder, 18, "state");
    let check = |config: &str, flags: &[&str]| {
        fs::write(&file, config).unwrap();
        let output = Command::new(MESHGATE).args(["check", "--config"]).arg(&file).args(flags).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let fails_with = |config: &str, flags: &[&str], message: &str| {
        let (is_valid, output) = check(config, flags);
        assert!(!is_valid && output.contains(message), "{output}");
    };
    fails_with(&valid, &[], "source: cannot read");
    declare(folder, "", &[]);
    assert!(check(&valid, &[]).0 && check(&valid, &["--access-log-filter", ""]).0);
    assert!(!folder.join("run").exists() && !folder.join("state").exists());

    fails_with(&format!("{valid}threds: 1\n"), &[], "threds");
    fails_with(&valid.replace("n18", ""), &[], "null is not allowed here");
    fails_with(&format!("{valid}accessLog: {}/absent/log\n", folder.display()), &[], "accessLog: the folder");
    fails_with(&format!("{valid}accessLog: {}/state\n", folder.display()), &[], "is a folder");
    fails_with(&format!("{valid}ports: {{admin: 15020}}\n"), &[], "ports.admin: 15020 is also ports.metrics");
    fails_with(&valid, &["--startup-file", "/absent/started"], "--startup-file: the folder");
    fails_with(&valid, &["--handover"], "--handover needs");
    fails_with(&valid, &["--access-log-filter", "status=5"], "as in status=404,5xx");
    fs::create_dir(folder.join("run")).unwrap();
    fails_with(&valid, &[], "chmod 700");
}
