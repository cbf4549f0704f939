//! The checks that ask the peers, and how results are printed.

use meshgate_proto::admin::{HeadId, RouteFailure, TunnelProbe};

use super::site::{DAY, Report, Site, certificate};
use crate::fake;
use crate::not_in_effect::error;

#[test]
fn a_healthy_installation_has_one_line_for_each_check() {
    let run = Site::new().run("doctor");
    assert_eq!(run.code, 0, "{}", run.stdout);
    assert!(run.stdout.starts_with("Cluster\n  ok       the API server responds\n"), "{}", run.stdout);
    assert!(run.stdout.ends_with("\n25 ok, 0 warnings, 0 failed, 0 skipped\n"), "{}", run.stdout);
    assert_eq!(run.stdout.lines().count(), 25 + 5 * 2 + 1, "{}", run.stdout);
}

#[test]
fn a_failing_route_fails_the_installation_with_its_last_error() {
    let mut failure = RouteFailure::default();
    (failure.kind, failure.namespace, failure.name) = ("HTTPRoute".into(), "shop".into(), "cart".into());
    (failure.status, failure.reason, failure.backend) = (503, "endpoints_refused".into(), "shop/cart:80".into());
    (failure.count, failure.age_ms, failure.nodes) = (13, 4_000, vec!["node-a".into()]);
    let mut site = Site::new();
    site.admin.failures.failures = vec![failure];
    assert!(site.doctor().problems().is_empty());
    site.admin.failures.failures[0].is_failing = true;
    let report = site.doctor();
    assert_eq!(report.problems(), ["routes failed"]);
    let line = "httproute/shop/cart#0: 503 endpoints_refused for service/shop/cart:80, 4s ago (13 in a row, on node-a)";
    assert_eq!(report.details("routes"), [line]);
}

#[test]
fn a_check_that_could_not_run_is_no_success() {
    let mut site = Site::new();
    site.admin.leader_error = Some(tonic::Status::deadline_exceeded("the leader did not respond"));
    let run = site.run("doctor");
    assert_eq!(run.code, 3, "{}", run.stdout);
    assert!(run.stdout.contains("  unknown  findings: could not be checked"), "{}", run.stdout);
    assert!(run.stdout.ends_with("0 failed, 0 skipped, 1 could not run\n"), "{}", run.stdout);
}

#[test]
fn no_leader_a_lost_peer_and_disagreement() {
    let mut site = Site::new();
    site.admin.status.leader.clear();
    site.admin.peers.peers[1].version = "0.0.1".into();
    (site.admin.peers.peers[2].state, site.admin.peers.peers[2].ready) = ("unreachable".into(), false);
    site.admin.verify.peers = vec![fake::mesh::digest("node-a", "divergent"), fake::mesh::digest("node-b", "behind")];
    site.admin.verify.peers[1].head = Some(HeadId { epoch: 2, rev: 7 });
    let report = site.doctor();
    let failed = ["nodes failed", "peers failed", "leader failed", "agreement failed"];
    assert_eq!(report.problems(), [&failed[..], &["versions warning", "clocks warning", "tunnels warning"]].concat());
    assert_eq!(report.details("agreement")[1], "node-b is at 2/7, not at 2/18233");
    assert_eq!(report.details("tunnels"), ["node-c is unreachable"]);
}

#[test]
fn peers_that_are_not_optimized_or_of_different_commits_get_a_warning() {
    let version = env!("CARGO_PKG_VERSION");
    let doctor = |builds: [&str; 3]| {
        let mut site = Site::new();
        for (peer, build) in site.admin.peers.peers.iter_mut().zip(builds) {
            peer.version = format!("{version}+{build}");
        }
        site.doctor()
    };
    assert!(doctor(["aaaa.release"; 3]).problems().is_empty());
    assert_eq!(doctor(["aaaa.release", "aaaa.release", "bbbb.release"]).problems(), ["versions warning"]);
    let report = doctor(["aaaa.quick"; 3]);
    assert_eq!(report.problems(), ["versions warning"]);
    assert!(report.details("versions")[0].contains("the profile quick on node-a"));
}

#[test]
fn certificates_are_judged_by_their_lifetime() {
    let mut site = Site::new();
    site.inspected().certificates = vec![
        certificate("workload", "shop/fine", -DAY / 2, DAY / 2),
        certificate("listener", "shop/short-lived", -3 * DAY, 3 * DAY),
        certificate("leader", "node-c", -400 * DAY, -DAY),
        certificate("node", "node-b", -DAY, 3 * 3600 + 1800),
        certificate("listener", "shop/soon", -80 * DAY, 5 * DAY + 3600),
        certificate("listener", "shop/old", -90 * DAY, -3 * DAY - 3600),
        certificate("listener", "shop/early", 2 * DAY + 3600, 90 * DAY),
        certificate("client_ca", "shop/bundle", -90 * DAY, -3 * DAY - 3600),
        certificate("client_ca", "shop/bundle", -DAY, 90 * DAY),
    ];
    let report = site.doctor();
    assert_eq!(report.problems(), ["certificates failed"]);
    assert_eq!(
        report.details("certificates"),
        [
            "listener secret/shop/old expired 3d ago (on node-a)",
            "listener secret/shop/early is not valid for another 2d (on node-a)",
            "client_ca shop/bundle expired 3d ago (on node-a)",
            "listener secret/shop/soon expires in 5d (on node-a)",
            "node peer/node-b expires in 3h (on node-a)",
        ]
    );
}

#[test]
fn a_clock_is_compared_with_the_other_nodes() {
    let mut site = Site::new();
    site.inspected().skew.insert("node-b", -(3 * 3600 + 1800));
    let report = site.doctor();
    assert_eq!(report.problems(), ["clocks failed"]);
    assert_eq!(report.details("clocks"), ["node-b is 3h behind the other nodes"]);
    site.has_probes = false;
    assert_eq!(site.doctor().details("clocks"), ["node-b is 3h behind the other nodes"]);

    site.inspected().skew = super::site::NODES.map(|node| (node, 3 * 3600 + 1800)).into();
    let report = site.doctor();
    assert_eq!(report.problems(), [""; 0]);
    assert_eq!(report.details("clocks"), ["this machine is 3h behind the nodes"]);
}

#[test]
fn peers_that_accept_removed_nodes_are_a_warning() {
    let mut site = Site::new();
    let mut finding = fake::mesh::findings().findings.remove(0);
    finding.code = "MG0510".into();
    finding.severity = "warning".into();
    site.admin.findings.findings = vec![finding];
    assert_eq!(site.doctor().problems(), ["findings warning"]);
}

#[test]
fn errors_and_unbound_listeners_stay_text() {
    let mut site = Site::new();
    site.admin.findings = fake::mesh::findings();
    site.admin.findings.findings[1].message = "no \x1b[2J\u{202e}class\n  ok       forged".into();
    site.inspected().gateways.gateways[0].listeners[0].sockets[1].error = "address in use".into();
    let report = site.doctor();
    assert_eq!(report.problems(), ["findings failed", "listeners failed"]);
    assert_eq!(report.details("listeners"), ["gateway/infra/edge, listener http (port 80) on node-b: address in use"]);
    let text = site.run("doctor").stdout;
    assert!(text.contains("MG0201 gatewayclass/meshgate: no ") && text.contains("To fix: "), "{text}");
    assert!(!text.contains(['\x1b', '\u{202e}']) && !text.contains("\n  ok       forged"), "{text}");
}

fn site_of(nodes: usize) -> Site {
    let others = (3..nodes).map(|number| format!("node-{number}"));
    Site::with_nodes(super::site::NODES.map(str::to_owned).into_iter().chain(others).collect())
}

#[test]
fn a_mesh_of_5000_nodes_is_sampled_and_the_summary_says_so() {
    let mut site = site_of(5000);
    site.inspected().path = |probe| {
        if probe.to == "node-4999" {
            probe.problem = "timed out".into();
        }
    };
    let report = site.doctor();
    assert_eq!(report.problems(), ["tunnels failed"]);
    assert_eq!(
        report.check("tunnels")["summary"],
        "no data arrives on 8 of 40000 probed paths; this is a sample of 8 paths from each node, and --all-paths probes all"
    );
}

#[test]
fn all_paths_of_a_large_mesh_are_probed_only_on_request() {
    let mut site = site_of(101);
    let summary = |report: Report| report.check("tunnels")["summary"].as_str().unwrap().to_owned();
    assert!(summary(site.doctor()).contains("on each probed path between nodes (808); this is a sample"));
    site.has_probes = false;
    assert_eq!(site.doctor().problems(), ["tunnels skipped"]);
    assert!(summary(site.run("doctor --all-paths -o json").into()).ends_with("on each path between nodes (10100)"));
}

#[test]
fn a_probe_for_which_there_was_no_time_is_neither_good_nor_failed() {
    let no_time_for_b = |probe: &mut TunnelProbe| {
        if probe.to == "node-b" {
            // The text of every release.
            probe.problem = "not probed, because other probes used up the time".into();
        }
    };
    let mut site = Site::new();
    site.inspected().path = no_time_for_b;
    let report = site.doctor();
    assert_eq!(report.problems(), ["tunnels warning"]);
    assert_eq!(report.details("tunnels"), ["node-a did not probe 1 path", "node-c did not probe 1 path"]);

    let mut site = site_of(101);
    site.inspected().path = no_time_for_b;
    let report = site.doctor();
    assert_eq!(report.problems(), ["tunnels warning"]);
    assert_eq!(report.details("tunnels").last(), Some(&"no node probed node-b"));
}

#[test]
fn a_limit_is_a_warning_when_it_is_near_and_a_failure_when_it_is_reached() {
    for (code, status) in [("MG0513", "findings warning"), ("MG0514", "findings failed")] {
        let mut site = Site::new();
        let mut finding = fake::mesh::findings().findings.remove(0);
        finding.code = code.into();
        finding.severity = "warning".into();
        site.admin.findings.findings = vec![finding];
        assert_eq!(site.doctor().problems(), [status]);
    }
    let mut site = Site::new();
    site.inspected().node = |node| {
        node.inbound_connection_limit = 1000;
        node.inbound_connections = match node.node.as_str() {
            "node-a" => 799,
            "node-b" => 800,
            _ => 1000,
        };
    };
    let report = site.doctor();
    assert_eq!(report.problems(), ["tunnels failed"]);
    let expected = ["node-c has 1000 of 1000 inbound connections", "node-b has 800 of 1000 inbound connections"];
    assert_eq!(report.details("tunnels"), expected);
}

#[test]
fn the_paths_of_a_hundred_nodes_take_a_few_lines() {
    let mut site = site_of(100);
    site.inspected().path = |probe| match (probe.from.as_str(), probe.to.as_str()) {
        (_, "node-7") => (probe.problem, probe.transport) = ("timed out".into(), "none".into()),
        ("node-a", "node-b") => probe.packet_bytes = 1372,
        ("node-9", _) | (_, "node-9") => (probe.transport, probe.packet_bytes) = ("tcp".into(), 0),
        _ => {}
    };
    let report = site.doctor();
    assert_eq!(report.problems(), ["tunnels failed"]);
    assert_eq!(
        report.details("tunnels"),
        [
            "node-7: 0 paths from it and 99 to it, such as node-10 to node-7: timed out",
            "node-a to node-b: 1372 of 1472 bytes fit in a packet",
            "node-9: 98 paths from it and 99 to it, such as node-10 to node-9: uses TCP",
        ]
    );
}

#[test]
fn older_peers_give_a_partial_result() {
    let mut site = Site::new();
    site.inspected().older = vec!["node-c"];
    let report = site.doctor();
    assert_eq!(report.problems(), ["clocks warning", "certificates warning", "tunnels warning"]);
    assert_eq!(report.details("tunnels"), ["node-c runs an older version"]);

    site.inspected = None;
    let report = site.doctor();
    assert_eq!(
        report.problems(),
        [
            "clocks skipped",
            "certificates skipped",
            "listeners failed",
            "tunnels skipped",
            "socket-buffers skipped",
            "kernel skipped",
            "cni-plugin skipped"
        ]
    );
    assert!(report.details("tunnels")[0].starts_with("node-a runs an older version"));
    assert_eq!(report.details("listeners")[0], "infra/edge, port 80 on node-a: address in use");
}

#[test]
fn each_node_is_named_with_what_it_lacks() {
    let mut site = Site::new();
    site.inspected().node = |node| match node.node.as_str() {
        "node-a" => node.socket_buffer = 212_992,
        "node-b" => node.kernel_problem = "no nft_tproxy".into(),
        _ => (node.plugin, node.plugin_detail) = ("missing".into(), "a single plugin".into()),
    };
    let report = site.doctor();
    assert_eq!(report.problems(), ["socket-buffers warning", "kernel failed", "cni-plugin failed"]);
    assert_eq!(report.details("socket-buffers"), ["node-a: 208 of 4096 KiB"]);
    assert_eq!(report.details("kernel"), ["node-b: no nft_tproxy"]);
    assert_eq!(report.details("cni-plugin"), ["node-c: a single plugin"]);
}

#[test]
fn a_leader_that_does_not_respond_is_a_warning() {
    let mut site = Site::new();
    site.admin.leader_error = Some(tonic::Status::deadline_exceeded("the leader did not respond"));
    assert_eq!(site.doctor().problems(), ["leader warning", "findings skipped"]);
}

#[test]
fn a_broken_file_is_one_error() {
    let mut site = Site::new();
    site.admin.findings.findings = ["a", "b"].map(|name| error("MG0002", "Service", name)).into();
    assert_eq!(site.doctor().details("findings").len(), 1);
}

#[test]
fn a_resource_over_quota_fails_the_findings() {
    let mut site = Site::new();
    site.admin.findings.findings = vec![error("MG0505", "HTTPRoute", "cart")];
    assert_eq!(site.doctor().problems(), ["findings failed"]);
}

#[test]
fn labeled_pods_without_the_ambient_mesh_fail_the_findings() {
    let mut site = Site::new();
    let mut finding = error("MG0374", "Namespace", "shop");
    finding.severity = "warning".into();
    site.admin.findings.findings = vec![finding];
    assert_eq!(site.doctor().problems(), ["findings failed"]);
}
