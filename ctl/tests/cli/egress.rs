//! `explain`, `policy suggest` and `tap` for servers outside the cluster.

use std::fs;
use std::pin::Pin;

use meshgate_api::translation::translate;
use meshgate_proto::admin::inspect_server::InspectServer;
use meshgate_proto::admin::traffic_details_server::{TrafficDetails, TrafficDetailsServer};
use meshgate_proto::admin::*;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio_stream::Stream;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

use crate::fake::{self, Run, inspect, meshctl, squeezed};

const POLICY: &str = "\
apiVersion: meshgate.dev/v1alpha1
kind: EgressPolicy
metadata: {name: checkout, namespace: shop}
spec:
  podSelector: {matchLabels: {app: checkout}}
  allow:
  - {hosts: [api.payments.example, '*.storage.example'], ports: [443]}
  - {networks: [10.20.0.0/16, 'fd00:20::/64'], ports: [5432, 8125/udp]}
";

const WORKLOAD: &str = "\
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {meshgate.dev/mesh: strict}}}
---
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}, spec: {selector: {app: db}, ports: [{port: 80}]}}
---
apiVersion: v1
kind: Pod
metadata: {name: checkout-1, namespace: shop, labels: {app: checkout}}
spec: {nodeName: a, serviceAccountName: checkout, containers: [{name: app}]}
status: {phase: Running, podIP: 10.0.0.2}
";

fn explain(manifests: &str, args: &str) -> Run {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("all.yaml"), manifests).unwrap();
    let mut command = meshctl(&format!("explain -f all.yaml --service-account shop/checkout {args}"));
    command.current_dir(folder.path()).output().unwrap().into()
}

#[test]
fn explain_names_the_egress_rule_that_allows_a_server() {
    for (url, expected) in [
        (
            "https://API.payments.example./v1?a=b",
            "TCP api.payments.example:443: allowed by egresspolicy/shop/checkout#0",
        ),
        ("a.b.storage.example:443", "TCP a.b.storage.example:443: allowed by egresspolicy/shop/checkout#0"),
        ("udp://10.20.0.5:8125", "UDP 10.20.0.5:8125: allowed by egresspolicy/shop/checkout#1"),
        ("postgres://me@[fd00:20::5]:5432/db", "TCP [fd00:20::5]:5432: allowed by egresspolicy/shop/checkout#1"),
    ] {
        let run = explain(&[POLICY, WORKLOAD].concat(), url);
        assert_eq!((run.code, &squeezed(&run.stdout)[1..]), (0, &[expected.to_owned()][..]), "{}", run.stderr);
        assert!(!run.stderr.contains("warning"), "{}", run.stderr);
    }
}

#[test]
fn the_rule_that_explain_offers_for_a_denied_server_allows_it() {
    for url in ["http://api.payments.example", "https://storage.example", "udp://10.20.0.5:5432", "tcp://[fd01::1]:22"]
    {
        let run = explain(&[POLICY, WORKLOAD].concat(), url);
        assert!(run.code == 1 && run.stdout.contains("denied by egresspolicy/shop/checkout"), "{}", run.stdout);
        let rule = run.stdout.lines().last().unwrap();
        let run = explain(&format!("{POLICY}  {rule}\n{WORKLOAD}"), url);
        assert!(run.code == 0 && run.stdout.contains("allowed by egresspolicy/shop/checkout#2"), "{}", run.stdout);
    }
}

#[test]
fn explain_lists_the_egress_rules_that_depend_on_a_lookup() {
    let manifests = [POLICY, WORKLOAD].concat();
    assert!(
        explain(&manifests, "db.corp.example:5432").stdout.contains("#1 allows it if its address is in 10.20.0.0/16")
    );
    assert!(
        explain(&manifests, "https://192.0.2.1").stdout.contains("#0 allows it if the pod has got this address for")
    );
    assert_eq!(explain(&manifests.replace("10.20.0.0/16", "0.0.0.0/0"), "db.corp.example:5432").code, 0);
}

#[test]
fn explain_says_why_an_egress_policy_may_not_hold() {
    let run = explain(&[POLICY, &WORKLOAD.replace("strict", "permissive")].concat(), "https://other.example");
    assert!(run.code == 1 && run.stderr.contains("the pod is permissive"), "{}", run.stderr);
    let run = explain(POLICY, "https://other.example --egress");
    assert!(run.code == 0 && run.stderr.contains("give its labels with --labels"), "{}", run.stderr);
    let run = explain(POLICY, "https://other.example -l app=checkout,tier=web");
    assert!(run.code == 1 && run.stderr.contains("these files do not enroll the pod"), "{}", run.stderr);

    let audited = POLICY.replace("metadata: {", "metadata: {annotations: {meshgate.dev/audit: 'true'}, ");
    let run = explain(&[&audited, WORKLOAD].concat(), "https://other.example -o json");
    let egress = &serde_json::from_str::<Value>(&run.stdout).unwrap()["egress"];
    let expected = json!({
        "host": "other.example", "port": 443, "protocol": "TCP", "verdict": "audited", "rule": null,
        "policies": ["egresspolicy/shop/checkout"], "audit": true, "possible": [],
        "missingRule": "{hosts: [other.example], ports: [443]}", "mode": "strict",
    });
    assert_eq!((run.code, egress), (0, &expected));
}

#[test]
fn explain_does_not_apply_egress_policies_to_the_cluster_or_to_other_pods() {
    let manifests = [POLICY, WORKLOAD].concat();
    for (manifests, url) in [(manifests.as_str(), "db.shop"), (&manifests, "10.0.0.2"), (WORKLOAD, "other.example")] {
        let run = explain(manifests, url);
        assert!(run.code == 1 && run.stdout.contains("reaches no listener or mesh route"), "{}", run.stdout);
    }
    for args in
        ["db.shop --egress", "tcp://a.example", "a.example:70000 --egress", "a.example:0 --egress", "a.example -l app"]
    {
        assert_eq!(explain(&manifests, args).code, 2, "{args}");
    }
    assert_eq!(fake::run("explain a.example --egress").code, 2);
}

#[test]
fn an_external_name_service_is_checked_by_its_full_name() {
    let services = "---
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}, spec: {selector: {app: db}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: pay, namespace: shop}, spec: {type: ExternalName, externalName: api.payments.example}}
";
    for (url, code, expected) in [
        ("https://pay.shop.svc.cluster.local", 1, "- {hosts: [pay.shop.svc.cluster.local], ports: [443]}"),
        ("https://pay", 2, "such as pay.shop.svc.cluster.local"),
        ("db.shop.svc.cluster.local", 2, "is in the cluster"),
    ] {
        let run = explain(&[POLICY, services].concat(), &format!("{url} -l app=checkout"));
        let output = run.stdout + &run.stderr;
        assert!(run.code == code && output.contains(expected), "{output}");
    }
}

type Messages<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;
type Reply<T> = Result<Response<Messages<T>>, Status>;

/// A peer that has seen this traffic.
#[derive(Default)]
struct Traffic {
    calls: WatchCallsResponse,
    tap: DetailedTapResponse,
}

#[tonic::async_trait]
impl TrafficDetails for Traffic {
    type TapStream = Messages<DetailedTapResponse>;
    type TopStream = Messages<DetailedTopResponse>;
    type WatchCallsStream = Messages<WatchCallsResponse>;

    async fn tap(&self, _: Request<TapRequest>) -> Reply<DetailedTapResponse> {
        Ok(Response::new(Box::pin(tokio_stream::once(Ok(self.tap.clone())))))
    }

    async fn top(&self, _: Request<TopRequest>) -> Reply<DetailedTopResponse> {
        Err(Status::unimplemented(""))
    }

    async fn watch_calls(&self, request: Request<WatchCallsRequest>) -> Reply<WatchCallsResponse> {
        assert!(request.get_ref().egress);
        Ok(Response::new(Box::pin(tokio_stream::iter([Ok(self.calls.clone()), Ok(self.calls.clone())]))))
    }
}

impl Traffic {
    fn run(self, args: &str) -> Run {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("admin.sock");
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(async { tokio::net::UnixListener::bind(&path) }).unwrap();
        let mut inspection = inspect::Inspection::default();
        inspection.socket.path = path.display().to_string();
        let server = tonic::transport::Server::builder()
            .add_service(InspectServer::new(inspect::Current(fake::Fake::default(), inspection)))
            .add_service(TrafficDetailsServer::new(self));
        runtime.spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));
        fake::run(&format!("--server unix:{} {args}", path.display()))
    }
}

fn call(app: &str, host: &str, address: &str, protocol: &str, port: u32) -> ObservedCall {
    let mut call = ObservedCall::default();
    call.source_name = app.into();
    call.destination = app.into();
    call.selector = vec![format!("app={app}")];
    call.protocol = protocol.into();
    call.port = port;
    let server = call.outside.get_or_insert_default();
    server.host = host.into();
    server.address = address.into();
    call
}

fn watched(calls: Vec<ObservedCall>) -> WatchCallsResponse {
    let mut response = WatchCallsResponse::default();
    response.calls = calls;
    response.covered_ms = 60_000;
    response.egress.get_or_insert_default().has_policy = true;
    response
}

/// Also returns the policies, which must be valid and in audit mode.
fn suggest(calls: WatchCallsResponse) -> (Run, Vec<Value>) {
    let run = Traffic { calls, ..Traffic::default() }.run("policy suggest -n shop --egress -o json");
    let list: Value = serde_json::from_str(&run.stdout).expect(&run.stderr);
    let policies = list["items"].as_array().unwrap().clone();
    for policy in &policies {
        assert_eq!(translate(policy.clone(), "").findings, []);
        assert_eq!(policy["metadata"]["annotations"]["meshgate.dev/audit"], "true");
    }
    (run, policies)
}

#[test]
fn suggested_egress_rules_group_the_servers_that_have_the_same_ports() {
    let mut calls = vec![
        call("cart", "b.example", "", "TCP", 443),
        call("cart", "a.example", "", "TCP", 443),
        call("cart", "", "10.20.0.5", "UDP", 8125),
        call("cart", "", "fd00::5", "UDP", 8125),
    ];
    calls.extend([80, 8000, 8001, 8002].map(|port| call("web", "a.example", "", "TCP", port)));
    calls.push(call("web", "a.example", "", "UDP", 53));
    let (run, policies) = suggest(watched(calls));
    let expected = [
        json!({"podSelector": {"matchLabels": {"app": "cart"}}, "allow": [
            {"hosts": ["a.example", "b.example"], "ports": [443]},
            {"networks": ["10.20.0.5/32", "fd00::5/128"], "ports": ["8125/udp"]},
        ]}),
        json!({"podSelector": {"matchLabels": {"app": "web"}}, "allow": [
            {"hosts": ["a.example"], "ports": [80, "8000-8002", "53/udp"]},
        ]}),
        json!({"podSelector": {}}),
    ];
    assert_eq!(Vec::from_iter(policies.iter().map(|policy| policy["spec"].clone())), expected);
    assert_eq!(run.code, 0, "{}", run.stderr);
}

#[test]
fn suggested_egress_policies_keep_the_limits_of_the_crd() {
    let hosts = (0..300).map(|number| call("cart", &format!("h{number}.example"), "", "TCP", 443));
    let ports = (1..300).map(|number| call("cart", "ports.example", "", "UDP", number * 2));
    let rules = (1..70).map(|number| call("cart", &format!("r{number}.example"), "", "TCP", number));
    let (_, policies) = suggest(watched(hosts.chain(ports).chain(rules).collect()));
    let counts = policies.iter().map(|policy| policy["spec"]["allow"].as_array().map(Vec::len));
    assert_eq!(Vec::from_iter(counts), [Some(64), Some(9), None]);
}

#[test]
fn whatever_an_egress_suggestion_may_lack_is_a_finding() {
    let complete = || watched(vec![call("cart", "a.example", "", "TCP", 443)]);
    let assert_warns = |calls, warning: &str| {
        let (run, policies) = suggest(calls);
        assert!(run.code == 1 && run.stderr.contains(warning), "{}", run.stderr);
        policies
    };
    let mut calls = complete();
    calls.missing.push(MissingNode { node: "old".into(), problem: "runs an older version".into() });
    assert_warns(calls, "partial result: old");
    let mut calls = complete();
    calls.egress.get_or_insert_default().unselected_pods.push("web-1".into());
    assert_warns(calls, "not watched (web-1), because no EgressPolicy selects them");
    let mut calls = complete();
    calls.calls[0].selector.clear();
    assert_eq!(assert_warns(calls, "no rule lets cart reach a.example on port 443").len(), 1);
    let calls = watched(vec![call("cart", "a_b.example", "192.0.2.1", "TCP", 443)]);
    let policies = assert_warns(calls, "cannot hold the name a_b.example");
    assert_eq!(policies[0]["spec"]["allow"], json!([{"networks": ["192.0.2.1/32"], "ports": [443]}]));
    let mut calls = complete();
    calls.egress.get_or_insert_default().has_policy = false;
    let policies = assert_warns(calls, "Apply this one");
    assert_eq!((policies.len(), &policies[0]["spec"]), (1, &json!({"podSelector": {}})));

    let run = Traffic::default().run("policy suggest -n shop --egress");
    assert!(run.code == 2 && run.stdout.is_empty() && run.stderr.contains("too old"), "{}", run.stderr);
}

#[test]
fn tap_shows_the_verdict_the_server_and_the_egress_policy() {
    let mut tap = DetailedTapResponse::default();
    for (verdict, host) in [("allowed", "a.example"), ("audited", "b.example"), ("denied", "")] {
        let mut details = TapEventDetails::default();
        details.egress = verdict.into();
        details.policy_name = "shop/cart".into();
        tap.details.push(details);
        tap.base.get_or_insert_default().events.push(TapEvent {
            kind: "tcp".into(),
            host: host.into(),
            dst: "192.0.2.1:443".into(),
            src_pod: "shop/cart-1".into(),
            ..TapEvent::default()
        });
    }
    let run = Traffic { tap, ..Traffic::default() }.run("tap --count 3");
    let expected = [
        "00:00:00.000 allowed - pod/shop/cart-1 - 192.0.2.1:443 TCP a.example:443 policy=shop/cart",
        "00:00:00.000 audited - pod/shop/cart-1 - 192.0.2.1:443 TCP b.example:443 policy=shop/cart",
        "00:00:00.000 denied - pod/shop/cart-1 - 192.0.2.1:443 TCP 192.0.2.1:443 policy=shop/cart",
    ];
    assert_eq!(squeezed(&run.stdout)[1..], expected, "{}", run.stderr);
}
