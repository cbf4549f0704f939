//! The checks that read the cluster, and the choice of that cluster.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};

use super::site::{Report, Site, manifests, workload};

fn reviews(site: &Site) -> Vec<Value> {
    let list: Value = serde_json::from_slice(&std::fs::read(site.path("reviews.json")).unwrap()).unwrap();
    list["items"].as_array().unwrap().clone()
}

fn strings(list: &Value) -> Vec<&str> {
    list.as_array().map_or_else(|| vec![""], |list| list.iter().map(|it| it.as_str().unwrap()).collect())
}

/// An account, a namespace, a verb, a group, a resource and a name. An empty namespace or name stands for all.
type Permission = [String; 6];

fn granted(objects: &[Value]) -> BTreeSet<Permission> {
    let mut all = BTreeSet::new();
    for binding in objects.iter().filter(|object| object["roleRef"].is_object()) {
        let reference = &binding["roleRef"];
        let is_bound =
            |role: &&Value| role["kind"] == reference["kind"] && role["metadata"]["name"] == reference["name"];
        let account = binding["subjects"][0]["name"].as_str().unwrap();
        let namespace = if binding["kind"] == "RoleBinding" { "meshgate-system" } else { "" };
        for rule in objects.iter().find(is_bound).unwrap()["rules"].as_array().unwrap() {
            let group = rule["apiGroups"][0].as_str().unwrap();
            for verb in strings(&rule["verbs"]) {
                for resource in strings(&rule["resources"]) {
                    let names = strings(&rule["resourceNames"]).into_iter();
                    all.extend(names.map(|name| [account, namespace, verb, group, resource, name].map(str::to_owned)));
                }
            }
        }
    }
    all
}

fn asked(review: &Value) -> Permission {
    let text = |key: &str| review["spec"]["resourceAttributes"][key].as_str().unwrap();
    let account = review["spec"]["user"].as_str().unwrap().strip_prefix("system:serviceaccount:meshgate-system:");
    let resource = [text("resource"), text("subresource")].join("/");
    [account.unwrap(), text("namespace"), text("verb"), text("group"), resource.trim_end_matches('/'), text("name")]
        .map(str::to_owned)
}

#[test]
fn the_permissions_are_those_of_the_manifests() {
    let mut site = Site::new();
    let mut roles = manifests("base/rbac.yaml");
    for is_ambient in [false, true] {
        if is_ambient {
            roles.extend(manifests("components/ambient/rbac.yaml"));
            site.list("daemonsets").push(workload("components/ambient/helper.yaml"));
        }
        assert_eq!(site.doctor().problems(), [""; 0]);
        let (needed, granted) = (BTreeSet::from_iter(reviews(&site).iter().map(asked)), granted(&roles));
        assert_eq!(Vec::from_iter(needed.difference(&granted)), [] as [&Permission; 0], "not in the manifests");
        for spare in granted.difference(&needed) {
            // The roles allow both ways to change an object, and name some objects that may be read anyway.
            let mut other = spare.clone();
            match spare[2].as_str() {
                "patch" => other[2] = "update".into(),
                "update" => other[2] = "patch".into(),
                _ => (other[1], other[5]) = (String::new(), String::new()),
            }
            assert!(needed.contains(&other), "doctor does not check {spare:?}");
        }
    }
}

#[test]
fn the_permission_for_trust_bundles_is_optional() {
    let site = Site::new();
    site.doctor();
    let answer = |mut review: Value| {
        review["status"]["allowed"] = (asked(&review)[4] != "clustertrustbundles").into();
        review.to_string()
    };
    site.write("answers.json", &String::from_iter(reviews(&site).into_iter().map(answer)));
    assert_eq!(site.doctor().problems(), ["permissions warning"]);
}

#[test]
fn a_denied_permission_is_named_for_the_installed_account() {
    let mut site = Site::new();
    site.list("daemonsets")[1]["metadata"]["name"] = "blue-reconciler".into();
    site.list("daemonsets")[1]["spec"]["template"]["spec"]["serviceAccountName"] = "blue".into();
    site.doctor();
    let answer = |mut review: Value| {
        let [_, _, verb, _, resource, _] = asked(&review);
        review["status"]["allowed"] = (!(resource == "httproutes" && verb != "get")).into();
        review.to_string()
    };
    site.write("answers.json", &String::from_iter(reviews(&site).into_iter().map(answer)));
    let report = site.doctor();
    assert_eq!(report.problems(), ["permissions failed"]);
    assert_eq!(report.details("permissions"), ["blue may not list, watch httproutes of gateway.networking.k8s.io"]);

    site.write("create.error", "Error from server (Forbidden): subjectaccessreviews is forbidden");
    assert_eq!(site.doctor().problems(), ["permissions skipped"]);
}

#[test]
fn crds_that_are_missing_old_or_not_established() {
    let mut site = Site::new();
    let crds = site.list("customresourcedefinitions");
    crds[0]["status"]["conditions"][0] = json!({"type": "Established", "status": "False", "reason": "Installing"});
    crds[1]["spec"]["versions"] = json!([{"name": "v1", "served": false}, {"name": "v1alpha2", "served": true}]);
    crds.retain(|crd| !crd["metadata"]["name"].as_str().unwrap().starts_with("gatewayparameters"));
    let report = site.doctor();
    assert_eq!(report.problems(), ["gateway-api-crds failed", "meshgate-crds failed"]);
    assert_eq!(
        report.details("gateway-api-crds"),
        [
            "gatewayclasses.gateway.networking.k8s.io is not established: Installing",
            "gateways.gateway.networking.k8s.io serves v1alpha2, but meshgate reads v1 or v1beta1",
        ]
    );
}

#[test]
fn a_cluster_without_the_crd_or_the_permissions_for_egress_policies_does_not_fail() {
    let site = Site::new();
    site.doctor();
    let answer = |mut review: Value| {
        review["status"]["allowed"] = (!asked(&review)[4].starts_with("egresspolicies")).into();
        review.to_string()
    };
    site.write("answers.json", &String::from_iter(reviews(&site).into_iter().map(answer)));
    assert_eq!(site.doctor().problems(), ["permissions warning"]);

    let mut site = Site::new();
    site.list("customresourcedefinitions").retain(|crd| crd["metadata"]["name"] != "egresspolicies.meshgate.dev");
    assert_eq!(site.doctor().problems(), [""; 0]);
    assert!(site.run("doctor").stdout.contains("except the optional one for EgressPolicies"));
    assert!(!reviews(&site).iter().any(|review| asked(review)[4] == "egresspolicies"));
}

#[test]
fn a_cluster_without_the_gateway_api_needs_no_permissions_for_it() {
    let mut site = Site::new();
    site.list("customresourcedefinitions").retain(|crd| crd["metadata"]["name"].as_str().unwrap().ends_with(".dev"));
    for resource in ["gateways", "gatewayclasses"] {
        site.write(&format!("{resource}.error"), "error: the server doesn't have a resource type \"gateways\"");
    }
    site.list("ingressclasses").push(manifests("base/classes.yaml").remove(1));
    assert_eq!(site.doctor().problems(), ["gateway-api-crds warning", "addresses skipped"]);
    assert!(!reviews(&site).iter().any(|review| asked(review)[4] == "httproutes"));
}

#[test]
fn a_pod_that_crashes_leaves_its_node_without_a_peer() {
    let mut site = Site::new();
    site.admin.peers.peers.pop();
    site.list("daemonsets")[0]["status"]["numberReady"] = 2.into();
    let ended = json!({"reason": "OOMKilled", "exitCode": 137, "finishedAt": jiff::Timestamp::now()});
    let container = json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": ended}});
    site.list("pods")[2]["status"] = json!({"containerStatuses": [container]});
    let report = site.doctor();
    assert_eq!(report.problems(), ["workloads failed", "nodes failed"]);
    assert_eq!(
        report.details("workloads"),
        [
            "meshgate-gateway has 2 of 3 pods ready",
            "pod/gateway-c on node-c: CrashLoopBackOff",
            "pod/gateway-c: OOMKilled with exit code 137",
        ]
    );
    assert_eq!(report.details("nodes"), ["node-c has a gateway pod"]);
}

#[test]
fn a_dead_gateway_is_no_problem_once_its_node_is_deleted() {
    let mut site = Site::new();
    let dead = site.admin.peers.peers.last_mut().unwrap();
    dead.ready = false;
    dead.state = "unreachable".into();
    let inspected = site.inspected.as_mut().unwrap();
    inspected.older = vec!["node-c"];
    inspected.path = |probe| probe.problem = if probe.to == "node-c" { "it is unreachable" } else { "" }.into();
    site.write("node-names", "node/node-a\nnode/node-b\nnode/node-c\n");
    let problems = site.doctor().problems();
    assert!(["peers failed", "tunnels failed"].iter().all(|it| problems.contains(&it.to_string())), "{problems:?}");
    site.write("node-names", "node/node-a\nnode/node-b\n");
    assert_eq!(site.doctor().problems(), [""; 0]);
}

#[test]
fn a_rejected_issuer_fails_with_its_reason() {
    let mut site = Site::new();
    let condition = json!({"type": "IssuerReady", "status": "False", "reason": "Expired", "message": "tls.crt"});
    site.list("services")[0]["status"]["conditions"] = json!([condition]);
    let report = site.doctor();
    assert_eq!(report.problems(), ["issuer failed"]);
    assert_eq!(report.details("issuer"), ["Expired: tls.crt"]);
}

#[test]
fn ciliums_socket_load_balancer_hides_services_from_the_ambient_mesh() {
    let mut site = Site::new();
    let data = json!({"kube-proxy-replacement": "true"});
    site.list("configmaps").push(json!({"metadata": {"namespace": "kube-system"}, "data": data}));
    assert_eq!(site.doctor().problems(), [""; 0]);
    site.list("daemonsets").push(workload("components/ambient/helper.yaml"));
    assert_eq!(site.doctor().problems(), ["pod-network warning"]);
    site.list("configmaps")[0]["data"]["bpf-lb-sock-hostns-only"] = json!("true");
    assert_eq!(site.doctor().problems(), [""; 0]);
}

#[test]
fn a_policy_of_another_gateway_is_reported_only_on_meshgates_routes() {
    let mut site = Site::new();
    let gateway_api = "gateway.networking.k8s.io/v1";
    let typed =
        |object: &mut Value, kind: &str| (object["apiVersion"], object["kind"]) = (json!(gateway_api), json!(kind));
    typed(&mut site.list("gatewayclasses")[0], "GatewayClass");
    for gateway in site.list("gateways") {
        typed(gateway, "Gateway");
        gateway["spec"]["listeners"] = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
    }
    for name in ["edge", "other"] {
        let metadata = json!({"namespace": "infra", "name": name});
        let spec = json!({"parentRefs": [{"name": name}]});
        site.list("httproutes")
            .push(json!({"apiVersion": gateway_api, "kind": "HTTPRoute", "metadata": metadata, "spec": spec}));
        let spec = json!({"targetRefs": [{"kind": "HTTPRoute", "name": name}], "oidc": {}});
        let version = "gateway.envoyproxy.io/v1alpha1";
        site.list("securitypolicies")
            .push(json!({"apiVersion": version, "kind": "SecurityPolicy", "metadata": metadata, "spec": spec}));
    }
    assert_eq!(site.doctor().problems(), [""; 0]);
    site.write("crd-names", "securitypolicies.gateway.envoyproxy.io   2026-01-01T00:00:00Z\n");
    let report = site.doctor();
    assert_eq!(report.problems(), ["foreign-policies warning"]);
    let [detail] = &report.details("foreign-policies")[..] else { panic!("{:?}", report.details("foreign-policies")) };
    assert!(
        detail.starts_with("httproute/infra/edge: SecurityPolicy") && detail.ends_with("RoutePolicy oidc"),
        "{detail}"
    );
}

#[test]
fn a_pending_load_balancer() {
    let mut site = Site::new();
    site.list("services")[0]["status"] = json!({"loadBalancer": {}});
    site.list("gateways")[0]["status"] =
        json!({"conditions": [{"type": "Programmed", "reason": "AddressNotAssigned"}]});
    let report = site.doctor();
    assert_eq!(report.problems(), ["addresses failed", "load-balancers failed"]);
    assert_eq!(report.details("addresses"), ["gateway/infra/edge: AddressNotAssigned"]);
}

#[test]
fn the_cluster_is_checked_when_no_peer_responds() {
    let mut site = Site::new();
    site.write("port-forward.error", "error: pod is not running");
    site.list("daemonsets")[1]["status"] = json!({});
    let report = site.doctor();
    assert_eq!(report.check("permissions")["status"], "ok");
    assert_eq!(report.check("workloads")["status"], "failed");
    assert_eq!(report.check("tunnels")["status"], "skipped");
    assert!(report.details("admin-api")[0].contains("pod is not running"), "{}", report.check("admin-api"));
}

#[test]
fn a_named_server_leaves_kubectl_alone() {
    let site = Site::new();
    for (server, status) in [("PEER".to_owned(), "ok"), (crate::fake::nobody(), "failed")] {
        let report = Report::from(site.run_with(&format!("doctor -o json --server {server}"), Path::new("/bin"), true));
        assert_eq!(report.check("admin-api")["status"], status);
        assert_eq!(report.check("permissions")["status"], "skipped");
        assert!(report.check("api-server")["summary"].as_str().unwrap().contains("--server"));
    }
    assert!(!site.path("calls").exists());
}

#[test]
fn without_kubectl_or_an_api_server() {
    let site = Site::new();
    let report = Report::from(site.run_with("doctor -o json --context test", &site.path("empty"), false));
    assert_eq!(report.check("api-server")["summary"], "the cluster: kubectl is not installed");
    site.write("pods.error", "The connection to the server was refused");
    let report = site.doctor();
    assert_eq!(report.check("api-server")["status"], "failed");
    assert_eq!(report.details("api-server"), ["kubectl: The connection to the server was refused"]);
}
