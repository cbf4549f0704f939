//! BackendTLSPolicies, and a Gateway's client certificate for upstream TLS.

use meshgate_core::intent::*;
use meshgate_core::snapshot::{Authorities, BackendTarget, BackendTls, Key, Kind, Resource, SubjectName};

use crate::fixtures::*;

const P: ObjectKind = ObjectKind::BackendTlsPolicy;

fn with_policy(mut object: Object, change: impl FnOnce(&mut BackendTlsPolicy)) -> Object {
    if let Spec::BackendTlsPolicy(policy) = &mut object.spec {
        change(policy);
    }
    object
}

fn base() -> Vec<Object> {
    vec![
        gateway_class("meshgate"),
        gateway("gw/g", vec![listener("all HTTP 80")]),
        gateway("gw/other", vec![listener("all HTTP 80")]),
        service("ns/web", &["http=80", "tls=443"]),
        route("ns/r", "gw/g", &[], vec![rule("/", &["web:443"])]),
        bundle("ns/ca"),
    ]
}

fn world(more: impl IntoIterator<Item = Object>) -> World {
    World::of(base().into_iter().chain(more))
}

/// What a port asks for.
fn tls(world: &World, service: &str, port: u16) -> Option<BackendTls> {
    match world.get(Kind::Service, service) {
        Some(Resource::Service(service)) => service.ports.iter().find(|one| one.port == port)?.tls.clone(),
        _ => None,
    }
}

fn trusted(world: &World, port: u16) -> String {
    match tls(world, "ns/web", port).map(|tls| tls.authorities) {
        None => "plain".into(),
        Some(Authorities::System) => "system".into(),
        Some(Authorities::Anybody) => "anybody".into(),
        Some(Authorities::Bundles(keys)) => keys.iter().map(|key| key.name.to_string()).collect::<Vec<_>>().join(" "),
    }
}

fn conditions(world: &World, name: &str) -> [String; 2] {
    ["Accepted", "ResolvedRefs"].map(|condition| world.condition(P, name, "gw/g", condition))
}

#[test]
fn a_policy_holds_for_its_service_and_speaks_to_its_gateways() {
    let mut world = world([policy("ns/p", &["web"], &["ConfigMap/ca"])]);
    let bundles = Authorities::Bundles(vec![Key::new(Kind::TrustBundle, "ns", "configmap/ca")]);
    let names = vec![SubjectName::Uri("spiffe://x/y".into())];
    let wanted = BackendTls {
        hostname: "pods.test".into(),
        names,
        authorities: bundles,
        client_certificate: None,
        any_gateway: false,
    };
    assert_eq!([tls(&world, "ns/web", 80), tls(&world, "ns/web", 443)], [Some(wanted.clone()), Some(wanted)]);
    assert!(world.get(Kind::TrustBundle, "ns/configmap/ca").is_some());
    assert_eq!(conditions(&world, "ns/p"), ["True Accepted", "True ResolvedRefs"]);
    assert_eq!(world.condition(P, "ns/p", "gw/other", "Accepted"), "");
    // A route that comes later brings its Gateway; nothing else changes.
    world.apply(vec![put(route("ns/s", "gw/other", &[], vec![rule("/", &["web:80"])]))]);
    assert_eq!(world.condition(P, "ns/p", "gw/other", "Accepted"), "True Accepted");
    world.apply(vec![gone(&policy("ns/p", &[], &[]))]);
    assert_eq!((trusted(&world, 80), world.get(Kind::TrustBundle, "ns/configmap/ca")), ("plain".into(), None));
    assert_eq!(conditions(&world, "ns/p"), ["", ""]);
}

#[test]
fn who_can_be_trusted_follows_the_config_map() {
    let mut world = world([policy("ns/p", &["web"], &["ConfigMap/late"])]);
    let none = ["False NoValidCACertificate", "False InvalidCACertificateRef"];
    assert_eq!((trusted(&world, 80), conditions(&world, "ns/p")), (String::new(), none.map(String::from)));
    world.apply(vec![put(bundle("ns/late"))]);
    assert_eq!(conditions(&world, "ns/p"), ["True Accepted", "True ResolvedRefs"]);
    assert_eq!(trusted(&world, 80), "configmap/late");
    world.apply(vec![gone(&bundle("ns/late"))]);
    assert_eq!((trusted(&world, 80), conditions(&world, "ns/p")), (String::new(), none.map(String::from)));
}

#[test]
fn references_say_what_is_wrong_with_them() {
    let accepted = "True Accepted";
    let cases: &[(&[&str], [&str; 2], &str)] = &[
        (&["ConfigMap/ca"], [accepted, "True ResolvedRefs"], "configmap/ca"),
        (&["Service/web"], ["False NoValidCACertificate", "False InvalidKind"], ""),
        (&["ConfigMap/none"], ["False NoValidCACertificate", "False InvalidCACertificateRef"], ""),
        (&["ConfigMap/none", "ConfigMap/ca"], [accepted, "False InvalidCACertificateRef"], "configmap/ca"),
    ];
    for (authorities, wanted, trust) in cases {
        let world = world([policy("ns/p", &["web"], authorities)]);
        assert_eq!((conditions(&world, "ns/p"), trusted(&world, 443)), (wanted.map(String::from), trust.to_string()));
    }
    let known = |name: &str| {
        let world = world([with_policy(policy("ns/p", &["web"], &[]), |policy| policy.well_known = Some(name.into()))]);
        (conditions(&world, "ns/p")[0].clone(), trusted(&world, 443))
    };
    assert_eq!(known("System"), ("True Accepted".into(), "system".into()));
    assert_eq!(known("acme.test/mine"), ("False Invalid".into(), String::new()));
}

#[test]
fn of_two_policies_the_older_holds_and_one_for_the_port_before_one_for_all() {
    let old = born(with_policy(policy("ns/z", &["web"], &[]), |policy| policy.well_known = Some("System".into())), 1);
    let new = born(policy("ns/a", &["web"], &["ConfigMap/ca"]), 2);
    let same = world([new.clone(), old.clone()]);
    assert_eq!((trusted(&same, 80), conditions(&same, "ns/z")[0].as_str()), ("system".into(), "True Accepted"));
    assert_eq!(conditions(&same, "ns/a")[0], "False Conflicted");
    assert_eq!(same.findings(), ["MG0351 BackendTLSPolicy ns/a spec.targetRefs[0]"]);
    let port = with_policy(new, |policy| policy.targets[0].section = Some("tls".into()));
    let both = world([port, old]);
    assert_eq!([trusted(&both, 80), trusted(&both, 443)], ["system", "configmap/ca"]);
    assert_eq!([&conditions(&both, "ns/z")[0], &conditions(&both, "ns/a")[0]], ["True Accepted"; 2]);
}

#[test]
fn a_gateway_shows_its_certificate_if_it_has_one() {
    let shown = |reference: ObjectReference| {
        let mut gateway = gateway("gw/m", vec![listener("all HTTP 80")]);
        if let Spec::Gateway(spec) = &mut gateway.spec {
            spec.client_certificate = Some(reference);
        }
        let world = world([gateway, secret("gw/client"), secret("far/client")]);
        let accepted = world.condition(ObjectKind::Gateway, "gw/m", "", "Accepted");
        assert_eq!(accepted, "True Accepted", "whatever becomes of its certificate");
        let key = world.gateway("gw/m").client_certificate.clone();
        assert!(key.iter().all(|key| world.compiler.resources().contains_key(key)));
        (world.condition(ObjectKind::Gateway, "gw/m", "", "ResolvedRefs"), key.is_some())
    };
    let far = ObjectReference { namespace: Some("far".into()), ..reference("Secret", "client") };
    assert_eq!(shown(reference("Secret", "client")), ("True ResolvedRefs".into(), true));
    assert_eq!(shown(reference("Secret", "none")), ("False InvalidClientCertificateRef".into(), false));
    assert_eq!(shown(reference("ConfigMap", "client")), ("False InvalidClientCertificateRef".into(), false));
    assert_eq!(shown(far), ("False RefNotPermitted".into(), false));
}

#[test]
fn a_port_that_speaks_otherwise_is_no_backend() {
    let (good, bad) = ("True ResolvedRefs", "False UnsupportedProtocol");
    let cases = [
        // By HTTPRoute and GRPCRoute, then the same with a policy for the port.
        ("", [good, good], [good, good]),
        ("http", [good, good], [good, good]),
        ("postgresql", [good, good], [good, good]),
        ("kubernetes.io/h2c", [good, good], [good, good]),
        ("kubernetes.io/ws", [good, bad], [good, bad]),
        ("kubernetes.io/wss", [bad, bad], [good, bad]),
        ("HTTPS", [bad, bad], [good, good]),
        ("kubernetes.io/http4", [bad, bad], [bad, bad]),
        ("example.com/own", [bad, bad], [bad, bad]),
    ];
    for (app, plain, over_tls) in cases {
        let mut web = service("ns/web", &["http=80", "tls=443"]);
        if let Spec::Service(service) = &mut web.spec {
            service.ports[1].app_protocol = (!app.is_empty()).then(|| app.into());
        }
        let rpc = grpc("ns/rpc", "gw/g", &["rpc.com"], vec![rule("/", &["web:443"])]);
        let stream =
            HttpRoute { parents: vec![parent("gw/tcp")], hostnames: vec![], rules: vec![rule("/", &["web:443"])] };
        let stream = object(ObjectKind::TcpRoute, "ns/stream", Spec::TcpRoute(stream));
        let http = route("ns/r", "gw/g", &["http.com"], vec![rule("/", &["web:443"]), rule("/80", &["web:80"])]);
        let mut world = world([web, rpc, stream, http, gateway("gw/tcp", vec![listener("all TCP 80")])]);
        let resolved = |world: &World| {
            let streams = world.condition(ObjectKind::TcpRoute, "ns/stream", "gw/tcp", "ResolvedRefs");
            assert_eq!(streams, good, "what is not looked into may be anything");
            let of = |kind, name| world.condition(kind, name, "gw/g", "ResolvedRefs");
            [of(ObjectKind::HttpRoute, "ns/r"), of(ObjectKind::GrpcRoute, "ns/rpc")]
        };
        assert_eq!(resolved(&world), plain, "{app}");
        let findings = plain.iter().filter(|plain| **plain == bad).count();
        assert_eq!(world.findings().len(), findings, "{app}: {:?}", world.findings());
        let broken = &world.route(Kind::HttpRoute, "ns/r").expect("a route").rules[0].backends[0].target;
        assert_eq!(matches!(broken, BackendTarget::Invalid { .. }), plain[0] == bad, "{app}");
        world.apply(vec![put(policy("ns/p", &["web/tls"], &["ConfigMap/ca"]))]);
        assert_eq!(resolved(&world), over_tls, "{app}, with a policy");
    }
}

#[test]
fn a_policy_for_a_port_that_is_not_there_says_so_until_it_is() {
    let mut world = world([policy("ns/p", &["web/https"], &["ConfigMap/ca"])]);
    assert_eq!(conditions(&world, "ns/p"), ["False TargetNotFound", "False TargetNotFound"]);
    assert_eq!(world.findings(), ["MG0359 BackendTLSPolicy ns/p spec.targetRefs[0].sectionName"]);
    world.apply(vec![put(service("ns/web", &["http=80", "https=443"]))]);
    assert_eq!(conditions(&world, "ns/p"), ["True Accepted", "True ResolvedRefs"]);
    assert_eq!(trusted(&world, 443), "configmap/ca");
}
