//! What peers report and log when another peer or the leader stops or dies.
//!
//! Tests start in the order of their names, so these tests get all cores before the long ones in `explain` take any.

use meshgate_proto::admin as pb;
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_testkit::cpu::reserve_cores;
use rustix::process::Signal;
use tonic::Code;
use tonic::transport::Channel;

use crate::inspected_mesh::Mesh;
use crate::peer::HTTP;
use crate::support::eventually;

#[test]
fn a_killed_peer_gives_partial_results_and_one_warning_but_a_stopped_one_gives_neither() {
    // A stopping peer has only 400 ms to announce that it leaves, so no CPU-heavy test may run meanwhile.
    let _cores = reserve_cores(2);
    let mesh = Mesh::new(94);
    let _first = mesh.start(94, "reconciler, gateway", "");
    let (stopped, killed) = (mesh.start(95, "gateway", ""), mesh.start(96, "gateway", ""));
    for peer in ["n95", "n96"] {
        mesh.await_metric(94, &format!("meshgate_peer_up{{peer=\"{peer}\"}}"), Some(1));
    }
    stopped.signal(Signal::TERM);
    mesh.await_metric(94, "meshgate_peer_up{peer=\"n95\"}", None);

    let is_same = |node: &str| {
        let response = mesh.runtime.block_on(async {
            let channel = Channel::from_static("http://127.94.0.1:15000").connect().await.unwrap();
            AdminClient::new(channel).verify(pb::VerifyRequest {}).await
        });
        response.is_ok_and(|it| it.get_ref().peers.iter().any(|peer| peer.node == node && peer.verdict == "same"))
    };
    eventually(mesh.path(), "n96 serves the leader's configuration", || is_same("n96"));

    // Before gossip notices, the node is either slow or unreachable.
    killed.signal(Signal::STOP);
    assert!(!is_same("n96"));
    let response = mesh.call(94, async |client| client.list_tunnels(pb::ListTunnelsRequest {}).await).unwrap();
    assert_eq!(Vec::from_iter(response.missing.iter().map(|missing| &*missing.node)), ["n96"]);
    killed.kill();
    mesh.await_line(94, &["WARN", "peer is unreachable", "n96"]);
    assert_eq!(mesh.metric(94, "meshgate_peer_up{peer=\"n96\"}"), Some(0));

    let missing = [pb::MissingNode { node: "n96".to_owned(), problem: "is unreachable".to_owned() }];
    let gateways =
        mesh.call(94, async |client| client.list_gateways(pb::ListGatewaysRequest::default()).await).unwrap();
    assert_eq!(gateways.missing, missing);
    assert_eq!(gateways.gateways[0].listeners[0].sockets[0].address, format!("127.94.1.1:{HTTP}"));
    let certificates = mesh.call(94, async |client| client.list_certificates(pb::ListCertificatesRequest {}).await);
    assert!(certificates.is_ok_and(|response| response.missing == missing && response.certificates.len() == 3));
    let endpoints = mesh.call(94, async |client| client.list_endpoints(pb::ListEndpointsRequest::default()).await);
    assert_eq!(endpoints.unwrap().missing, missing);
    let request = pb::GetDiagnosticsRequest { node: "n96".to_owned() };
    assert_eq!(mesh.call(94, async |client| client.get_diagnostics(request.clone()).await).unwrap().missing, missing);
    let probes = mesh.call(94, async |client| client.probe_tunnels(pb::ProbeTunnelsRequest::default()).await).unwrap();
    assert_eq!(Vec::from_iter(probes.probes.iter().map(|probe| &*probe.problem)), ["n96 is unreachable"]);

    let warnings = mesh.logged(94, &["WARN", "n96"]);
    assert_eq!(warnings.len(), 1, "{warnings:#?}");

    let _back = mesh.start(96, "gateway", "");
    mesh.await_line(94, &["INFO", "peer is reachable again", "n96"]);
    let lines =
        [&["is unreachable", "n96"], &["reachable again", "n96"], &["WARN", "n95"]].map(|parts| mesh.logged(94, parts));
    assert_eq!(lines.each_ref().map(Vec::len), [1, 1, 0], "{lines:#?}");
}

#[test]
fn a_lost_leader_gives_one_warning_but_a_handover_gives_none() {
    // A stopping peer has only 400 ms to announce that it leaves, so no CPU-heavy test may run meanwhile.
    let _cores = reserve_cores(2);
    let mesh = Mesh::new(97);
    let (first, _gateway) = (mesh.start(97, "reconciler", ""), mesh.start(98, "gateway", ""));
    let second = mesh.start(99, "reconciler", "");
    mesh.await_metric(98, "meshgate_leader_known{leader=\"n97\"}", Some(1));
    mesh.await_metric(98, "meshgate_peer_up{peer=\"n99\"}", Some(1));
    first.signal(Signal::TERM);
    mesh.await_metric(98, "meshgate_leader_known{leader=\"n99\"}", Some(1));
    mesh.await_metric(98, "meshgate_peer_up{peer=\"n97\"}", None);
    assert_eq!([97, 98].map(|number| mesh.logged(number, &["WARN", "leader"]).len()), [0, 0]);

    second.kill();
    mesh.await_line(98, &["WARN", "the mesh has no leader"]);
    assert_eq!(mesh.metric(98, "meshgate_leader_known{leader=\"\"}"), Some(0));
    let edits = mesh.call(98, async |client| client.list_edits(pb::ListEditsRequest {}).await);
    assert_eq!(edits.unwrap_err().code(), Code::Unavailable);

    let _third = mesh.start(97, "reconciler", "");
    mesh.await_line(98, &["INFO", "the mesh has a leader again"]);
    let lines = [&["WARN", "leader"], &["INFO", "leader again"], &["WARN", "n99"]].map(|parts| mesh.logged(98, parts));
    assert_eq!(lines.each_ref().map(Vec::len), [1, 1, 1], "{lines:#?}");
    // An attempt that fails to connect is not a stream that ended.
    assert!(mesh.logged(98, &["stream ended"]).len() <= mesh.logged(98, &["following a replication source"]).len());
}
