//! Routing decisions for Ingresses written for ingress-nginx, from the objects to the routing table.

mod access;

mod hosts;
mod upstream;

use std::sync::Arc;

use meshgate_api::translate::translate;
use meshgate_core::compile::{Allocations, Compiler, INGRESS_CONTROLLER, Settings};
use meshgate_core::snapshot::{Filter, Key, Kind, SessionAffinity, SnapshotId};
use meshgate_core::table::{Decision, Locality, RequestHead, Table};
use serde_json::{Map, Value, json};

/// `namespace/name`, with one path on a.example.
fn ingress(name: &str, path: &str, annotations: &[(&str, &str)]) -> Value {
    let (namespace, name) = name.split_once('/').unwrap();
    let annotation = |(name, value): &(&str, &str)| (format!("nginx.ingress.kubernetes.io/{name}"), json!(value));
    let annotations: Map<String, Value> = annotations.iter().map(annotation).collect();
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": name, "namespace": namespace, "annotations": annotations},
        "spec": {"ingressClassName": "meshgate", "rules": [{"host": "a.example", "http": {"paths": [
            {"path": path, "pathType": "ImplementationSpecific", "backend": backend},
        ]}}]},
    })
}

fn serve(objects: impl IntoIterator<Item = Value>) -> Table {
    serve_at(Locality::default(), objects)
}

/// With a class and a Service, unless the objects have others of their names.
fn serve_at(place: Locality, objects: impl IntoIterator<Item = Value>) -> Table {
    let class = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "meshgate"},
        "spec": {"controller": INGRESS_CONTROLLER},
    });
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"ports": [{"port": 80}]},
    });
    let objects = [class, service].into_iter().chain(objects).map(|object| translate(object, "").object.unwrap());
    let mut compiler = Compiler::new(Settings::default(), Allocations::new());
    compiler.apply(objects.map(|object| (object.meta.object.clone(), Some(object))).collect());
    let resources = compiler.resources().iter().map(|(key, resource)| (key.clone(), Some(Arc::new(resource.clone()))));
    Table::at(place).update(SnapshotId::default(), &resources.collect::<Vec<_>>()).0
}

/// The Ingress that matches a plain HTTP request for `host/path`, and its action.
fn ask(table: &Table, address: &str) -> String {
    let (host, path) = address.split_at(address.find('/').unwrap());
    let (method, headers) = (&http::Method::GET, &http::HeaderMap::new());
    let head = RequestHead { host, path, query: None, method, headers, sni: None, verified: None };
    let found = match table.decide(&Key::new(Kind::Gateway, "", "meshgate"), 80, &head) {
        Decision::Rule(found) => found,
        Decision::Reject(status, _) => return status.as_str().to_owned(),
    };
    let does = match found.action.filters.first() {
        _ if found.action.broken => "fails",
        Some(Filter::Redirect(_)) => "redirects",
        Some(Filter::Rewrite(_)) => "rewrites",
        _ if found.action.backends.len() > 1 => "shares",
        _ => "serves",
    };
    format!("{} {does}", found.route.name)
}

const OFFICE: (&str, &str) = ("allowlist-source-range", "10.0.0.0/8");

#[test]
fn a_path_may_end_within_a_segment() {
    let table = serve([ingress("shop/all", "/", &[]), ingress("shop/login", "/wp-login", &[OFFICE])]);
    assert_eq!(ask(&table, "a.example/wp-login.php"), "login serves");
    assert_eq!(ask(&table, "a.example/wp-logi"), "all serves");
    assert_eq!(ask(&table, "a.example//wp-login.php"), "400");
}

#[test]
fn what_an_unreadable_expression_restricts_does_not_fall_to_a_shorter_path() {
    let with = |annotation| {
        let admin = ingress("shop/admin", "/admin/(?!health)", &[("use-regex", "True"), annotation]);
        serve([ingress("shop/all", "/", &[]), ingress("shop/short", "/admin/user", &[]), admin])
    };
    let table = with(OFFICE);
    assert_eq!(ask(&table, "a.example/admin/x"), "admin fails");
    assert_eq!(ask(&table, "a.example/admin/users"), "admin fails");
    assert_eq!(ask(&table, "a.example/cart"), "all serves");
    assert_eq!(ask(&with(("proxy-body-size", "1m")), "a.example/admin/x"), "all serves");
}

#[test]
fn a_path_that_is_its_own_target_is_not_rewritten() {
    let to_root = [("rewrite-target", "/")];
    let table = serve([ingress("shop/all", "/", &to_root), ingress("shop/app", "/app", &to_root)]);
    assert_eq!(ask(&table, "a.example/style.css"), "all serves");
    assert_eq!(ask(&table, "a.example/app"), "app rewrites");
}

#[test]
fn a_further_name_is_one_of_all_that_the_namespace_has_on_the_host() {
    let table = serve([
        ingress("shop/named", "/named", &[("server-alias", "b.example")]),
        ingress("shop/cart", "/cart", &[]),
        ingress("shop/next", "/cart", &[("canary", "true"), ("canary-weight", "10")]),
        ingress("other/blog", "/blog", &[]),
    ]);
    assert_eq!(ask(&table, "b.example/cart"), "cart shares");
    assert_eq!(ask(&table, "b.example/blog"), "404");
}

#[test]
fn a_host_that_asks_for_client_certificates_is_closed_under_every_name() {
    let mut rest = ingress("shop/rest", "/rest", &[]);
    rest["spec"]["defaultBackend"] = json!({"service": {"name": "web", "port": {"number": 80}}});
    let table = serve([
        ingress("shop/alias", "/named", &[("server-alias", "b.example")]),
        ingress("shop/cart", "/cart", &[]),
        rest,
        ingress("shop/strict", "/strict", &[("auth-tls-secret", "shop/ca")]),
        ingress("other/blog", "/blog", &[]),
    ]);
    assert_eq!(ask(&table, "a.example/cart"), "cart fails");
    assert_eq!(ask(&table, "b.example/cart"), "cart fails");
    assert_eq!(ask(&table, "b.example/named"), "alias fails");
    assert_eq!(ask(&table, "a.example/anything"), "rest fails");
    assert_eq!(ask(&table, "a.example/blog"), "blog serves", "no team closes another's paths");
}

#[test]
fn a_certificate_redirects_the_namespace_on_its_host_but_no_challenge() {
    let made = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": "tls", "namespace": "shop"},
        "stringData": {"tls.crt": made.cert.pem(), "tls.key": made.signing_key.serialize_pem()},
    });
    let mut all = ingress("shop/all", "/", &[]);
    all["spec"]["tls"] = json!([{"hosts": ["a.example"], "secretName": "tls"}]);
    let solver = ingress("shop/solver", "/.well-known/acme-challenge/x", &[]);
    let table = serve([secret, all, solver, ingress("shop/cart", "/cart", &[]), ingress("other/blog", "/blog", &[])]);
    assert_eq!(ask(&table, "a.example/cart"), "cart redirects");
    assert_eq!(ask(&table, "a.example/.well-known/acme-challenge/x"), "solver serves");
    assert_eq!(ask(&table, "a.example/blog"), "blog serves");
}

#[test]
fn of_equal_paths_the_first_ingress_wins_whatever_their_types() {
    let mut second = ingress("shop/second", "/admin", &[]);
    second["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = json!("Prefix");
    let table = serve([ingress("shop/first", "/admin", &[OFFICE]), second]);
    assert_eq!(ask(&table, "a.example/admin/users"), "first serves");
}

#[test]
fn further_names_do_not_multiply_paths_without_bound() {
    let names = (0..2000).map(|number| format!("{number}.example")).collect::<Vec<_>>().join(",");
    let aliases = [("server-alias", names.as_str())];
    let large = |annotations| {
        let mut large = ingress("shop/large", "/", annotations);
        let rule = |number| ingress("shop/large", &format!("/{number}/"), &[])["spec"]["rules"][0].take();
        large["spec"]["rules"] = (0..200).map(rule).collect();
        large
    };
    assert!(translate(large(&aliases), "").object.is_none());
    let table = serve([large(&[]), ingress("shop/named", "/named", &aliases)]);
    assert_eq!(ask(&table, "a.example/7/"), "large serves");
    assert_eq!(ask(&table, "9.example/named"), "named serves");
    assert_eq!(ask(&table, "9.example/7/"), "404");
}

#[test]
fn an_ingress_without_a_class_is_the_default_ones() {
    let mut classless = ingress("shop/all", "/", &[]);
    classless["spec"]["ingressClassName"].take();
    for (is_default, expected) in [("true", "all serves"), ("false", "404")] {
        let class = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "spec": {"controller": INGRESS_CONTROLLER},
            "metadata": {"name": "meshgate", "annotations": {"ingressclass.kubernetes.io/is-default-class": is_default}},
        });
        let table = serve([class, classless.clone(), ingress("shop/cart", "/cart", &[])]);
        assert_eq!(ask(&table, "a.example/"), expected);
    }
}

#[test]
fn a_service_says_which_pods_come_first_and_whether_clients_stay() {
    // The peer of n1 knows its zone from the pod on its node.
    let port = |mut spec: Value, hints: [Value; 3]| {
        spec["ports"] = json!([{"port": 80}]);
        let metadata = json!({"name": "web", "namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}});
        let pod = |((n, zone), hints)| json!({"addresses": [format!("10.0.0.{n}")], "nodeName": format!("n{n}"), "zone": zone, "hints": hints});
        let pods: Vec<Value> = (1..).zip(["east", "east", "west"]).zip(hints).map(pod).collect();
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata,
            "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": pods,
        });
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        let table = serve_at(Locality { node: Some("n1".into()), zone: None }, [service, slice]);
        let port = table.service(&Key::new(Kind::Service, "shop", "web"), 80).unwrap();
        let first: Vec<_> = port.endpoints[..port.preferred].iter().map(|pod| pod.node.clone().unwrap()).collect();
        (first.join(" "), port.affinity != SessionAffinity::None)
    };
    let unhinted = |spec| port(spec, Default::default());
    assert_eq!(unhinted(json!({"sessionAffinity": "ClientIP"})), ("n1 n2 n3".into(), true));
    assert_eq!(unhinted(json!({"trafficDistribution": "PreferSameZone"})), ("n1 n2".into(), false));
    assert_eq!(unhinted(json!({"trafficDistribution": "PreferSameNode"})).0, "n1");
    assert_eq!(port(json!({}), ["west", "west", "east"].map(|zone| json!({"forZones": [{"name": zone}]}))).0, "n3");
}
