//! Which host gets a request, and how its TLS is handled: default certificates, client certificates and passthrough.

use meshgate_core::snapshot::Protocol;

use super::*;

const CA: (&str, &str) = ("auth-tls-secret", "shop/ca");
const PASSTHROUGH: (&str, &str) = ("ssl-passthrough", "true");

fn class_key() -> Key {
    Key::new(Kind::Gateway, "", "meshgate")
}

fn on(host: &str, mut ingress: Value) -> Value {
    ingress["spec"]["rules"][0]["host"] = json!(host);
    ingress
}

fn with(field: &str, value: Value, mut ingress: Value) -> Value {
    ingress["spec"][field] = value;
    ingress
}

fn web() -> Value {
    json!({"service": {"name": "web", "port": {"number": 80}}})
}

/// `namespace/name`, with a certificate for a host that is also its CA.
fn secret(name: &str, host: &str) -> Value {
    let (namespace, name) = name.split_once('/').unwrap();
    let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
    json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": name, "namespace": namespace},
        "stringData": {"tls.crt": made.cert.pem(), "tls.key": made.signing_key.serialize_pem(), "ca.crt": made.cert.pem()},
    })
}

/// The table, and the findings as `code name`, with these parameters for the class.
fn compile(spec: Value, objects: impl IntoIterator<Item = Value>) -> (Table, Vec<String>) {
    let reference = json!({"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "namespace": "ops", "name": "p"});
    let service = |namespace| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web", "namespace": namespace}, "spec": {"ports": [{"port": 80}]}});
    let base = [
        json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": "meshgate"},
            "spec": {"controller": INGRESS_CONTROLLER, "parameters": reference},
        }),
        json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters", "metadata": {"name": "p", "namespace": "ops"}, "spec": spec}),
        service("shop"),
        service("team"),
    ];
    let objects = base.into_iter().chain(objects).map(|object| translate(object, "").object.unwrap());
    let mut compiler = Compiler::new(Settings::default(), Allocations::new());
    let compiled = compiler.apply(objects.map(|object| (object.meta.object.clone(), Some(object))).collect());
    let findings = compiled
        .findings
        .iter()
        .flat_map(|(object, all)| all.iter().map(move |one| format!("{} {}", one.code, object.name)));
    let mut findings: Vec<String> = findings.collect();
    findings.sort();
    let resources = compiler.resources().iter().map(|(key, resource)| (key.clone(), Some(Arc::new(resource.clone()))));
    (Table::default().update(SnapshotId::default(), &resources.collect::<Vec<_>>()).0, findings)
}

/// The name in the certificate for a server name.
fn shown(table: &Table, sni: &str) -> Option<String> {
    Some(table.certificate(&class_key(), 443, Some(sni))?.dns_names.join(","))
}

/// Whether the rule for a request over TLS checks client certificates.
fn checks(table: &Table, host: &str, path: &str) -> bool {
    let (method, headers) = (&http::Method::GET, &http::HeaderMap::new());
    let head = RequestHead { host, path, query: None, method, headers, sni: Some(host), verified: None };
    let Decision::Rule(found) = table.decide(&class_key(), 443, &head) else { panic!("no rule for {host}{path}") };
    let check = found.action.filters.iter().find_map(Filter::client_certificate);
    check.inspect(|check| assert!(table.trust_bundle(&check.trust).is_some())).is_some()
}

fn default_certificate() -> Value {
    json!({"ingress": {"defaultCertificate": {"name": "default"}}})
}

#[test]
fn unmatched_paths_go_to_a_default_backend_but_not_to_a_wider_host() {
    let all = [
        ingress("shop/api", "/api", &[]),
        on("*.example", ingress("team/wild", "/", &[])),
        on("", ingress("team/any", "/x", &[])),
    ];
    let table = serve(all.clone());
    let asked = ["a.example/api", "a.example/x", "b.example/x", "c.test/x"].map(|address| ask(&table, address));
    assert_eq!(asked, ["api serves", "404", "wild serves", "any serves"]);
    // With a redirect, the default backend has a rule for each host.
    for (annotations, expected) in [(&[][..], "rest serves"), (&[("force-ssl-redirect", "true")], "rest redirects")] {
        let rest = with("defaultBackend", web(), on("r.test", ingress("shop/rest", "/r", annotations)));
        assert_eq!(ask(&serve(all.clone().into_iter().chain([rest])), "a.example/x"), expected);
    }
}

#[test]
fn a_rule_without_paths_has_its_annotations_and_gives_way() {
    let bare = |annotations: &[(&str, &str)]| {
        with("rules", json!([{"host": "a.example"}]), ingress("shop/bare", "/", annotations))
    };
    let moved = bare(&[("permanent-redirect", "https://new.example/")]);
    assert!(ask(&serve([moved.clone()]), "a.example/x").starts_with("bare "));
    assert_eq!(ask(&serve([moved, ingress("shop/root", "/", &[])]), "a.example/x"), "root serves");
    assert_eq!(ask(&serve([bare(&[]), on("*.example", ingress("team/wild", "/", &[]))]), "a.example/x"), "404");
}

#[test]
fn a_rule_without_paths_ends_at_the_default_backend_of_the_class() {
    let reply = |spec: Value, client: [u8; 4]| {
        let bare = with("rules", json!([{"host": "a.example"}]), ingress("shop/bare", "/", &[OFFICE]));
        let pods = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": "web", "namespace": "team", "labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.1.0.1"]}],
        });
        let sender = meshgate_core::table::Sender { address: Some(client.into()), ..Default::default() };
        let (parts, ()) = http::Request::get("http://a.example/x").body(()).unwrap().into_parts();
        compile(spec, [bare, pods]).0.explain_from(&sender, parts, |_| true).unwrap()[0].forecast.reply
    };
    let default_backend = || json!({"ingress": {"defaultBackend": {"namespace": "team", "name": "web"}}});
    assert_eq!(reply(default_backend(), [10, 0, 0, 1]), None);
    assert_eq!(reply(default_backend(), [192, 0, 2, 1]), Some((403, "client_denied")));
    assert_eq!(reply(json!({}), [10, 0, 0, 1]), Some((404, "no_route")));
}

#[test]
fn a_rule_without_paths_has_its_snippets() {
    let has_rules = |name: &str, path: &str| {
        let bare = ingress("shop/bare", "/", &[(name, "return 301 https://new.example$request_uri;")]);
        let table = serve([with("rules", json!([{"host": "a.example"}]), bare), ingress("shop/cart", "/cart", &[])]);
        let (host, method, headers) = ("a.example", &http::Method::GET, &http::HeaderMap::new());
        let head = RequestHead { host, path, query: None, method, headers, sni: None, verified: None };
        let holder = table.request_rules_of((&class_key(), 80), &head, &table.decide(&class_key(), 80, &head));
        holder.is_some_and(|found| found.request_rules().is_some())
    };
    assert!(has_rules("configuration-snippet", "/x") && !has_rules("configuration-snippet", "/cart"));
    assert!(has_rules("server-snippet", "/x") && has_rules("server-snippet", "/cart"));
}

#[test]
fn a_certificate_serves_the_unlisted_hosts_that_it_covers() {
    let tls = json!([{"hosts": ["other.example"], "secretName": "tls"}]);
    let listed = |host| with("tls", tls.clone(), on(host, ingress("shop/web", "/", &[])));
    let (table, _) = compile(json!({}), [secret("shop/tls", "*.example"), listed("a.example")]);
    assert_eq!((shown(&table, "a.example").as_deref(), shown(&table, "b.example")), (Some("*.example"), None));
    assert_eq!(ask(&table, "a.example/"), "web redirects");
    assert_eq!(shown(&compile(json!({}), [secret("shop/tls", "*.example"), listed("a.test")]).0, "a.test"), None);
}

#[test]
fn the_default_certificate_serves_every_other_name_and_redirects_only_hosts_with_tls() {
    let objects = [
        with("tls", json!([{"hosts": ["a.example"]}]), ingress("shop/a", "/a", &[])),
        ingress("shop/beside", "/b", &[]),
        ingress("team/foreign", "/f", &[]),
        with(
            "tls",
            json!([{"hosts": ["m.example"], "secretName": "gone"}]),
            on("m.example", ingress("shop/m", "/", &[])),
        ),
        with("tls", json!([{"secretName": "own"}]), on("o.example", ingress("team/o", "/", &[]))),
        secret("team/own", "o.example"),
        on("p.example", ingress("shop/p", "/", &[])),
    ];
    let (table, findings) =
        compile(default_certificate(), objects.clone().into_iter().chain([secret("ops/default", "default")]));
    let names = ["a.example", "m.example", "p.example", "", "o.example"].map(|sni| shown(&table, sni).unwrap());
    assert_eq!(names, ["default", "default", "default", "default", "o.example"]);
    let asked =
        ["a.example/a", "a.example/b", "a.example/f", "m.example/", "p.example/"].map(|address| ask(&table, address));
    assert_eq!(asked, ["a redirects", "beside redirects", "foreign serves", "m redirects", "p serves"]);
    assert!(!checks(&table, "p.example", "/"));
    assert_eq!(findings, ["MG0103 m"]);
    assert_eq!(compile(default_certificate(), objects).1, ["MG0103 m", "MG0404 a", "MG0441 meshgate"]);
}

#[test]
fn a_redirect_to_a_host_without_a_certificate_is_reported_once() {
    let forced = ingress("shop/a", "/", &[("force-ssl-redirect", "true")]);
    assert_eq!(compile(json!({}), [forced.clone()]).1, ["MG0440 a"]);
    assert!(compile(json!({"trustedProxies": ["10.0.0.0/8"]}), [forced.clone()]).1.is_empty());
    let unnamed = with("tls", json!([{"hosts": ["a.example"]}]), forced);
    assert_eq!(compile(json!({}), [unnamed.clone()]).1, ["MG0404 a"]);
    let wild = with(
        "tls",
        json!([{"hosts": ["*.example"], "secretName": "tls"}]),
        on("*.example", ingress("shop/w", "/", &[])),
    );
    assert!(compile(json!({}), [unnamed, wild, secret("shop/tls", "*.example")]).1.is_empty());
}

#[test]
fn client_certificates_hold_for_a_namespace_under_every_name() {
    let (table, findings) = compile(
        default_certificate(),
        [
            secret("ops/default", "default"),
            secret("shop/ca", "ca"),
            ingress("shop/a", "/a", &[CA]),
            ingress("shop/alias", "/named", &[("server-alias", "b.example")]),
            ingress("shop/lax", "/lax", &[CA, ("auth-tls-verify-client", "off")]),
            with("defaultBackend", web(), ingress("shop/rest", "/rest", &[])),
            ingress("team/blog", "/blog", &[]),
            on(
                "c.example",
                ingress("shop/off", "/", &[("auth-tls-secret", "shop/gone"), ("auth-tls-verify-client", "off")]),
            ),
        ],
    );
    for host in ["a.example", "b.example"] {
        assert!(["/a", "/named", "/lax", "/anything"].iter().all(|path| checks(&table, host, path)), "{host}");
        assert_eq!(table.requested_trust(&class_key(), 443, host).len(), 1);
    }
    assert!(checks(&table, "unknown.test", "/"), "the default backend");
    assert!(!checks(&table, "a.example", "/blog") && !checks(&table, "c.example", "/"));
    assert!(table.requested_trust(&class_key(), 443, "c.example").is_empty());
    assert_eq!(findings, ["MG0442 lax", "MG0443 blog"]);
    let foreign = [secret("shop/ca", "ca"), ingress("team/a", "/a", &[CA]), ingress("shop/b", "/b", &[])];
    let (table, _) = compile(json!({}), foreign);
    assert_eq!([ask(&table, "a.example/a"), ask(&table, "a.example/b")], ["a fails", "b serves"]);
}

#[test]
fn a_canary_asks_for_certificates_on_its_host_and_no_other_host_is_caught_by_them() {
    let objects = [
        secret("ops/default", "default"),
        secret("shop/ca", "ca"),
        with("defaultBackend", web(), ingress("shop/main", "/", &[])),
        ingress("shop/next", "/", &[("canary", "true"), CA]),
        on("b.example", ingress("team/api", "/api", &[])),
    ];
    let (table, _) = compile(default_certificate(), objects);
    assert!(checks(&table, "a.example", "/"));
    assert_eq!(ask(&table, "b.example/x"), "404");
}

#[test]
fn passthrough_neither_opens_a_host_nor_takes_it_from_an_older_namespace() {
    let result = |spec: Value, objects: Vec<Value>| {
        let (table, findings) = compile(spec, objects.into_iter().chain([secret("shop/ca", "ca")]));
        let met = table.connection(&class_key(), 443, Some("a.example"));
        (
            met.is_some_and(|met| met.listener.protocol == Protocol::TlsPassthrough && met.route.is_some()),
            findings.join(","),
        )
    };
    let passing = |more: (&str, &str)| ingress("shop/a", "/", &[PASSTHROUGH, more]);
    for more in [OFFICE, ("force-ssl-redirect", "true"), ("app-root", "/home"), ("proxy-body-size", "1m")] {
        assert_eq!(result(json!({}), vec![passing(more)]), (true, String::new()), "{more:?}");
    }
    for more in [CA, ("limit-rps", "5")] {
        assert_eq!(result(json!({}), vec![passing(more)]), (false, "MG0444 a".to_owned()), "{more:?}");
    }
    assert_eq!(result(json!({"ingress": {"sslPassthrough": false}}), vec![passing(OFFICE)]), (false, String::new()));
    assert_eq!(result(json!({}), vec![passing(OFFICE), ingress("team/b", "/b", &[])]), (true, "MG0445 b".to_owned()));
    let beside = vec![ingress("shop/a", "/", &[PASSTHROUGH]), ingress("shop/b", "/admin", &[OFFICE])];
    assert_eq!(result(json!({}), beside), (false, "MG0444 a".to_owned()));
    let younger = vec![ingress("shop/a", "/a", &[]), ingress("team/b", "/", &[PASSTHROUGH])];
    assert_eq!(result(json!({}), younger), (false, "MG0444 b".to_owned()));
}
