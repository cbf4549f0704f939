//! ExternalName Services, default backends and mirrors, from the objects to the routing table.

use meshgate_core::compile::GATEWAY_CONTROLLER;
use meshgate_core::snapshot::{Authorities, BackendTarget, Resource, Rule};

use super::*;

fn object(api: &str, kind: &str, name: &str, spec: Value) -> Value {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    let metadata =
        if namespace.is_empty() { json!({"name": name}) } else { json!({"name": name, "namespace": namespace}) };
    json!({"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec})
}

fn parameters(name: &str, spec: Value) -> Value {
    object("meshgate.dev/v1alpha1", "GatewayParameters", name, spec)
}

fn class_with(spec: Value) -> Vec<Value> {
    let named = json!({"apiGroup": "meshgate.dev", "kind": "GatewayParameters", "scope": "Namespace", "namespace": "ops", "name": "p"});
    let class = json!({"controller": INGRESS_CONTROLLER, "parameters": named});
    vec![parameters("ops/p", spec), object("networking.k8s.io/v1", "IngressClass", "meshgate", class)]
}

fn enabled() -> Value {
    json!({"externalBackends": {"enabled": true}})
}

fn service(name: &str) -> Value {
    object("v1", "Service", name, json!({"ports": [{"port": 80}]}))
}

fn external_name(host: &str, ports: Value) -> Value {
    object("v1", "Service", "shop/web", json!({"type": "ExternalName", "externalName": host, "ports": ports}))
}

/// Compiles the objects one by one, and checks that the result is that of compiling all at once.
fn compile(objects: &[Value]) -> Compiler {
    let change = |object: &Value| {
        let translated = translate(object.clone(), "");
        let object = translated.object.unwrap_or_else(|| panic!("{:?}", translated.findings));
        (object.meta.object.clone(), Some(object))
    };
    let [mut stepwise, mut whole] = [(); 2].map(|()| Compiler::new(Settings::default(), Allocations::new()));
    for object in objects {
        stepwise.apply(vec![change(object)]);
    }
    whole.apply(objects.iter().map(change).collect());
    assert_eq!(stepwise.resources(), whole.resources());
    whole
}

/// The first rule of the route or Ingress `shop/app`.
fn rule(objects: &[Value]) -> Rule {
    match compile(objects).resources().iter().find(|(key, _)| &*key.name == "app") {
        Some((_, Resource::Route(route))) => route.rules[0].clone(),
        other => panic!("{other:?}"),
    }
}

fn shown(target: &BackendTarget) -> String {
    match target {
        BackendTarget::Service { service, port } => format!("{}/{}:{port}", service.namespace, service.name),
        BackendTarget::External(target) => target.to_string(),
        BackendTarget::Invalid { reason } => reason.clone(),
    }
}

fn backend(objects: &[Value]) -> String {
    shown(&rule(objects).backends[0].target)
}

#[test]
fn an_external_name_needs_the_permission_of_the_class() {
    let ranges = json!({"externalBackends": {"enabled": true, "allowedRanges": ["127.0.0.0/8"]}});
    for (spec, host, ports, expected) in [
        (json!({}), "api.example.com", json!([]), "InvalidKind"),
        (enabled(), "API.example.com.", json!([]), "api.example.com:80"),
        (enabled(), "api.example.com", json!([{"port": 80, "targetPort": 8080}]), "api.example.com:8080"),
        (enabled(), "not a name", json!([]), "InvalidKind"),
        (enabled(), "127.0.0.1", json!([]), "InvalidKind"),
        (ranges, "127.0.0.1", json!([]), "127.0.0.1:80"),
    ] {
        let renamed = [external_name("old.example.com", json!([])), external_name(host, ports)];
        let objects = [class_with(spec), vec![ingress("shop/app", "/", &[])], renamed.to_vec()].concat();
        assert_eq!(backend(&objects), expected, "{host}");
    }
    let secure = ingress("shop/app", "/", &[("backend-protocol", "HTTPS")]);
    let rule = rule(&[class_with(enabled()), vec![external_name("api.example.com", json!([])), secure]].concat());
    let BackendTarget::External(target) = &rule.backends[0].target else { panic!("{rule:?}") };
    let tls = target.tls.as_ref().unwrap();
    assert_eq!((tls.hostname.as_str(), &tls.authorities), ("api.example.com", &Authorities::Anybody));
}

#[test]
fn a_gateway_s_own_parameters_cannot_allow_external_names() {
    const API: &str = "gateway.networking.k8s.io/v1";
    let own = json!({"group": "meshgate.dev", "kind": "GatewayParameters", "name": "p"});
    let gateway = json!({
        "gatewayClassName": "c", "infrastructure": {"parametersRef": own},
        "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}],
    });
    let route = json!({"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]});
    let of_class = json!({"group": "meshgate.dev", "kind": "GatewayParameters", "namespace": "ops", "name": "p"});
    let with = |reference: &Value, spec: Value| {
        backend(&[
            parameters("ops/p", spec),
            parameters("shop/p", enabled()),
            object(API, "GatewayClass", "c", json!({"controllerName": GATEWAY_CONTROLLER, "parametersRef": reference})),
            object(API, "Gateway", "shop/g", gateway.clone()),
            object(API, "HTTPRoute", "shop/app", route.clone()),
            external_name("api.example.com", json!([])),
        ])
    };
    assert_eq!(with(&Value::Null, enabled()), "InvalidKind");
    assert_eq!(with(&of_class, json!({})), "InvalidKind");
    assert_eq!(with(&of_class, enabled()), "api.example.com:80");
}

#[test]
fn an_external_name_for_a_service_of_the_cluster_needs_a_grant() {
    let mut objects = class_with(enabled());
    objects.extend([ingress("shop/app", "/", &[]), external_name("db.vault.svc.cluster.local", json!([]))]);
    assert_eq!(backend(&objects), "RefNotPermitted");
    let from = json!({"group": "networking.k8s.io", "kind": "Ingress", "namespace": "shop"});
    let grant = json!({"from": [from], "to": [{"group": "", "kind": "Service"}]});
    objects.push(object("gateway.networking.k8s.io/v1beta1", "ReferenceGrant", "vault/g", grant));
    assert_eq!(backend(&objects), "BackendNotFound");
    objects.push(service("vault/db"));
    assert_eq!(backend(&objects), "vault/db:80");
    objects.push(ingress("shop/app", "/", &[("backend-protocol", "HTTPS")]));
    assert_eq!(backend(&objects), "InvalidKind", "TLS is never dropped silently");
}

#[test]
fn an_external_name_means_a_service_only_in_the_domain_of_this_cluster() {
    for (host, is_service) in [("db.shop.svc.corp.example.", true), ("db.shop.svc.other-cluster.local", false)] {
        let mut objects = class_with(enabled());
        objects.extend([ingress("shop/app", "/", &[]), external_name(host, json!([])), service("shop/db")]);
        let mut compiler = Compiler::new(Settings::default(), Allocations::new());
        compiler.set_cluster_domain(Some("corp.example".to_owned()));
        compiler.apply(compile(&objects).into_objects().0);
        assert_eq!(compiler.resources() != compile(&objects).resources(), is_service, "{host}");
        assert_eq!(backend(&objects), format!("{}:80", host.trim_end_matches('.')));
    }
}

#[test]
fn a_short_external_name_means_a_service_once_that_exists() {
    let mut objects = class_with(enabled());
    objects.extend([ingress("shop/app", "/", &[]), external_name("db.shop", json!([]))]);
    assert_eq!(backend(&objects), "db.shop:80");
    objects.push(service("shop/db"));
    assert_eq!(backend(&objects), "shop/db:80");
    objects.push(external_name("db.shop.", json!([])));
    assert_eq!(backend(&objects), "db.shop:80");
}

#[test]
fn the_default_backend_of_a_class_serves_what_matches_no_path() {
    let mut objects = class_with(json!({"ingress": {"defaultBackend": {"name": "errors"}}}));
    objects.extend([ingress("shop/app", "/app", &[]), service("ops/errors")]);
    assert_eq!(ask(&serve(objects.clone()), "a.example/other"), "404", "it has no endpoint");
    objects.push(json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": "errors", "namespace": "ops", "labels": {"kubernetes.io/service-name": "errors"}},
        "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.1.2.3"], "nodeName": "n1"}],
    }));
    compile(&objects);
    let table = serve(objects);
    assert!(table.is_endpoint([10, 1, 2, 3].into()) && !table.is_endpoint([10, 1, 2, 4].into()));
    assert_eq!(ask(&table, "a.example/app"), "app serves");
    assert_eq!(ask(&table, "a.example/other"), "meshgate serves");
    assert_eq!(ask(&table, "b.example/app"), "meshgate serves");
}

#[test]
fn error_pages_come_from_the_ingress_s_default_backend_and_then_from_the_class_s() {
    let mut objects = class_with(json!({"ingress": {"defaultBackend": {"name": "errors"}}}));
    objects.push(ingress("shop/app", "/", &[("custom-http-errors", "503, 404"), ("default-backend", "own")]));
    let filters = |objects: &[Value]| -> Vec<String> {
        let shown = |filter: &Filter| match filter {
            Filter::Fallback(to) => Some(format!("fallback {}", shown(&to.target))),
            Filter::ErrorPages(errors) => Some(format!("{:?} {}", errors.codes, shown(&errors.pages.target))),
            _ => None,
        };
        rule(objects).filters.iter().filter_map(shown).collect()
    };
    assert_eq!(filters(&objects), ["[404, 503] NoDefaultBackend"]);
    objects.extend([service("ops/errors"), service("shop/own")]);
    assert_eq!(filters(&objects), ["fallback shop/own:80", "[404, 503] shop/own:80", "[404, 503] ops/errors:80"]);
}

#[test]
fn a_mirror_that_is_not_allowed_is_left_out_and_the_ingress_is_served() {
    for (spec, url, expected) in [
        (json!({}), "https://copy.example$request_uri", None),
        (enabled(), "https://copy.example$request_uri", Some("copy.example:443 copy.example $request_uri")),
        (enabled(), "http://[2001:db8::1]:81/x", Some("[2001:db8::1]:81 [2001:db8::1] /x$is_args$args")),
        (enabled(), "http://127.0.0.1/", None),
        (enabled(), "http://copy.$host/", None),
        (json!({}), "http://copy.shop.svc", Some("shop/copy:80 copy.shop.svc $request_uri")),
        (enabled(), "http://copy.other.svc", None),
    ] {
        let mut objects = class_with(spec);
        objects.extend([
            ingress("shop/app", "/", &[("mirror-target", url)]),
            service("other/copy"),
            service("shop/copy"),
        ]);
        let rule = rule(&objects);
        let mirror = rule.filters.iter().find_map(|filter| {
            let Filter::Mirror(mirror) = filter else { return None };
            let request = mirror.request.as_ref()?;
            Some(format!("{} {} {}", shown(&mirror.target), request.host, request.target))
        });
        assert_eq!((mirror.as_deref(), rule.broken), (expected, false), "{url}");
    }
}
