//! What subcommands say about broken files, absent peers and checks that could not run.

use meshgate_api::translate::code;
use meshgate_core::compile::codes;
use meshgate_proto::admin::{Finding, ListFindingsResponse};
use tonic::Status;

use crate::fake::{Fake, inspect, mesh};

pub fn error(code: &str, kind: &str, name: &str) -> Finding {
    Finding {
        code: code.into(),
        severity: "error".into(),
        kind: kind.into(),
        namespace: "shop".into(),
        name: name.into(),
        origin: "a.yaml:7".into(),
        ..Finding::default()
    }
}

fn with_findings(findings: Vec<Finding>) -> Fake {
    Fake { findings: ListFindingsResponse { findings }, ..inspect::current() }
}

#[test]
fn a_warning_does_not_fail_a_listing() {
    let warning = Finding { severity: "warning".into(), ..error(codes::NO_INGRESS_CLASS.id, "Ingress", "a") };
    let run = with_findings(vec![warning]).serve().run("routes");
    assert!(run.code == 0 && run.stderr.contains("ingress/shop/a"), "{}", run.stderr);
}

#[test]
fn a_files_error_is_printed_once_whatever_the_file_held() {
    let peer = with_findings(["a", "b", "c"].map(|name| error(code::SYNTAX, "Service", name)).into()).serve();
    for (args, code) in [
        ("analyze", 1),
        ("analyze -o json", 1),
        ("routes -o json", 1),
        ("status -o json", 0),
        ("routes -n other", 1),
        ("wait hr/shop/cart", 0),
        ("describe routepolicy/x", 0),
    ] {
        let run = peer.run(args);
        let text = format!("{}{}", run.stdout, run.stderr);
        assert_eq!(text.matches("a.yaml:7").count(), 1, "{args}: {text}");
        assert_eq!(run.code, code, "{args}: {text}");
    }
}

#[test]
fn the_endpoints_of_a_route_show_the_errors_of_its_services() {
    let run = with_findings(vec![error(code::REQUIRED, "Service", "cart")]).serve().run("endpoints --route shop/split");
    assert!(run.code == 1 && run.stderr.contains("a.yaml:7"), "{}", run.stderr);
}

#[test]
fn wait_names_the_peers_that_it_left_out() {
    let mut fake = mesh::fake();
    fake.peers.peers.iter_mut().find(|peer| peer.node == "node-c").unwrap().state = "unreachable".into();
    let run = fake.serve().run("wait");
    assert!(run.code == 0 && run.stderr.contains("not counted: node-c"), "{}", run.stderr);
}

#[test]
fn describe_fails_if_it_cannot_check_the_listeners() {
    let run = Fake { inspection: None, ..mesh::fake() }.serve().run("describe gateway/infra/edge");
    assert!(run.code == 3 && run.stdout.starts_with("gateway/infra/edge:"), "{}", run.stderr);
}

#[test]
fn a_silent_leader_is_not_blamed_on_the_peer() {
    let error = Some(Status::deadline_exceeded("the leader node-b did not respond"));
    let run = Fake { error, ..mesh::fake() }.serve().run("analyze");
    assert!(run.code == 4 && run.stderr.contains("cause: a peer responded"), "{}", run.stderr);
}

#[test]
fn status_shows_the_leaders_count_of_findings_or_none() {
    let run = Fake { silent_leader: true, ..mesh::fake() }.serve().run("status");
    assert!(run.code == 0 && run.stdout.contains("findings   unknown\n"), "{}", run.stdout);
    let run = with_findings(mesh::findings().findings).serve().run("status");
    assert!(run.stdout.contains("findings   2\n"), "{}", run.stdout);
}

#[test]
fn a_resource_over_quota_shows_in_the_views_of_its_kind() {
    let views = [["HTTPRoute", "routes"], ["Gateway", "gateways"], ["Service", "endpoints"], ["Secret", "certs"]];
    for [kind, listing] in views {
        let peer = with_findings(vec![error("MG0505", kind, "cart")]).serve();
        let describe = format!("describe {kind}/shop/cart");
        for view in [listing, describe.as_str(), "analyze", "status"] {
            let run = peer.run(&format!("{view} -o json"));
            assert!(run.stdout.contains("MG0505"), "{view}: {}{}", run.stdout, run.stderr);
            assert_eq!(run.code, i32::from(view != "status"), "{view}");
        }
    }
}

#[test]
fn describe_leaves_out_the_endpoints_of_a_route_with_the_same_name_and_another_kind() {
    let fake = inspect::current();
    let mut namesake = mesh::routes().routes.swap_remove(0);
    namesake.kind = "GRPCRoute".into();
    namesake.qualified_backends = "service/shop/cart:8080 50%, service/shop/cart:9090 50%".into();
    fake.routes.lock().unwrap().routes.push(namesake);
    let peer = fake.serve();
    let [own, other] =
        ["httproute", "grpcroute"].map(|kind| peer.run(&format!("describe {kind}/shop/cart -o json")).stdout);
    assert!(own.contains("10.0.0.7:3000") && !own.contains("cart:9090"), "{own}");
    assert!(other.contains("10.0.0.7:3000") && other.contains("\"shop/cart:9090"), "{other}");
}
