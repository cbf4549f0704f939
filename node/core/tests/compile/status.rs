//! Object statuses: one case for each status check in the Gateway API conformance suite.

use meshgate_core::compile::{ObjectStatus, features};
use meshgate_core::intent::*;
use meshgate_core::snapshot::ClientValidationMode;

use crate::fixtures::*;

const G: ObjectKind = ObjectKind::Gateway;
const R: ObjectKind = ObjectKind::HttpRoute;

fn status<'a>(world: &'a World, kind: ObjectKind, name: &str) -> &'a ObjectStatus {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    world.statuses.get(&ObjectRef::new(kind, namespace, name)).expect("it has a status")
}

/// Listeners as `name attached Kind Kind`.
fn listeners(world: &World, gateway: &str) -> Vec<String> {
    let line = |listener: &meshgate_core::compile::ListenerStatus| {
        let kinds: String = listener.kinds.iter().map(|kind| format!(" {}", kind.name())).collect();
        format!("{} {}{kinds}", listener.name, listener.attached)
    };
    status(world, G, gateway).listeners.iter().map(line).collect()
}

/// Attached routes by listener.
fn attached(world: &World, gateway: &str) -> Vec<u32> {
    status(world, G, gateway).listeners.iter().map(|listener| listener.attached).collect()
}

fn kinds(text: &str, kinds: &[&str]) -> Listener {
    let kinds = kinds.iter().map(|kind| (G.group().to_owned(), (*kind).to_owned())).collect();
    Listener { allowed_kinds: kinds, ..listener(text) }
}

fn with_gateway(mut object: Object, change: impl FnOnce(&mut Gateway)) -> Object {
    if let Spec::Gateway(gateway) = &mut object.spec {
        change(gateway);
    }
    object
}

fn unknown_parameters() -> ObjectReference {
    ObjectReference { group: "x.io".into(), kind: "Config".into(), namespace: None, name: "p".into() }
}

fn generation(mut object: Object, generation: u64) -> Object {
    object.meta.generation = generation;
    object
}

fn to(name: &str, parent: &str, hosts: &[&str]) -> Object {
    route(name, parent, hosts, vec![rule("/", &["web:80"])])
}

#[test]
fn listeners_are_in_declared_order_with_the_kinds_they_serve() {
    let declared = vec![
        listener("z HTTP 80"),
        kinds("only HTTP 81", &["HTTPRoute", "HTTPRoute"]),
        kinds("mixed HTTP 82", &["InvalidRoute", "HTTPRoute"]),
        kinds("none HTTP 83", &["InvalidRoute"]),
        listener("bad INVALID 84"),
        kinds("worse INVALID 85", &["HTTPRoute"]),
        listener("a HTTP 80"),
    ];
    let world = World::of([gateway_class("meshgate"), gateway("ns/g", declared)]);
    let expected = listeners(&world, "ns/g");
    for (line, listener) in expected.iter().zip(["z", "only", "mixed", "none", "bad", "worse", "a"]) {
        assert!(line.starts_with(listener), "{expected:?}");
        let serves = !matches!(listener, "none" | "bad" | "worse");
        assert_eq!(line.matches(" HTTPRoute").count(), usize::from(serves), "{expected:?}");
    }
    for (scope, kind, condition) in [
        ("mixed", "ResolvedRefs", "False InvalidRouteKinds"),
        ("none", "ResolvedRefs", "False InvalidRouteKinds"),
        ("none", "Accepted", "True Accepted"),
        ("bad", "Accepted", "False UnsupportedProtocol"),
        ("bad", "Programmed", "False Invalid"),
        ("a", "Conflicted", "True HostnameConflict"),
        ("a", "Programmed", "False HostnameConflict"),
        ("", "Accepted", "True ListenersNotValid"),
        ("", "ResolvedRefs", "False ListenersNotResolved"),
        ("", "Programmed", ""),
    ] {
        assert_eq!(world.condition(G, "ns/g", scope, kind), condition, "{scope} {kind}");
    }
}

#[test]
fn a_route_attaches_to_a_listener_that_is_not_accepted() {
    let passthrough = Listener { tls_terminate: false, ..listener("raw HTTPS 9443") };
    let conflicts = ["a HTTP 80", "b HTTP 80", "c HTTP 81", "tcp TCP 81", "ok HTTP 82"].map(listener);
    let world = World::of([
        gateway_class("meshgate"),
        gateway("ns/g", conflicts.into_iter().chain([passthrough]).collect()),
        service("ns/web", &["80"]),
        to("ns/one", "ns/g/a", &["one.com"]),
        to("ns/all", "ns/g", &[]),
        to("ns/kind", "ns/g/tcp", &[]),
    ]);
    assert_eq!(attached(&world, "ns/g"), [2, 1, 1, 0, 1, 1]);
    assert_eq!(world.condition(R, "ns/one", "ns/g/a", "Accepted"), "True Accepted");
    assert_eq!(world.condition(R, "ns/kind", "ns/g/tcp", "Accepted"), "False NotAllowedByListeners");
    let served = |name| world.attachments(meshgate_core::snapshot::Kind::HttpRoute, name);
    assert_eq!((served("ns/one"), served("ns/all")), (vec![], vec!["ok: *".to_owned()]));
}

#[test]
fn a_gateway_that_serves_nothing_says_why() {
    let with_parameters = gateway("ns/parameters", vec![listener("l HTTP 80")]);
    let world = World::of([
        gateway_class("meshgate"),
        gateway("ns/protocol", vec![listener("l INVALID 80")]),
        gateway("ns/secret", vec![tls("l HTTPS 443", &["none"])]),
        gateway("ns/grant", vec![tls("l HTTPS 443", &["other/none"])]),
        with_gateway(with_parameters, |gateway| gateway.parameters = Some(unknown_parameters())),
        to("ns/r", "ns/parameters", &[]),
    ]);
    for (name, accepted, resolved, listener) in [
        ("ns/protocol", "False ListenersNotValid", "True ResolvedRefs", "True ResolvedRefs"),
        ("ns/secret", "True Accepted", "False ListenersNotResolved", "False InvalidCertificateRef"),
        ("ns/grant", "True Accepted", "False ListenersNotResolved", "False RefNotPermitted"),
        ("ns/parameters", "False InvalidParameters", "True ResolvedRefs", "True ResolvedRefs"),
    ] {
        assert_eq!(world.condition(G, name, "", "Accepted"), accepted, "{name}");
        assert_eq!(world.condition(G, name, "", "ResolvedRefs"), resolved, "{name}");
        assert_eq!(world.condition(G, name, "l", "ResolvedRefs"), listener, "{name}");
        assert_eq!(world.condition(G, name, "", "Programmed"), "False Invalid", "{name}");
    }
    assert!(world.get(meshgate_core::snapshot::Kind::Gateway, "ns/parameters").is_none(), "it is not served");
    assert!(world.findings().contains(&"MG0211 Gateway ns/parameters spec.infrastructure.parametersRef".to_owned()));
}

#[test]
fn letting_clients_in_without_a_certificate_is_said() {
    let with = |mode| {
        let refs =
            vec![ObjectReference { group: "".into(), kind: "ConfigMap".into(), namespace: None, name: "ca".into() }];
        let clients = Some(ClientValidation { field: "spec.tls.frontend.default.validation".into(), refs, mode });
        gateway("ns/g", vec![Listener { clients, ..tls("l HTTPS 443", &["cert"]) }])
    };
    let mut world = World::of([gateway_class("meshgate"), with(ClientValidationMode::AllowInsecureFallback)]);
    let condition = |world: &World| world.condition(G, "ns/g", "", "InsecureFrontendValidationMode");
    assert_eq!(condition(&world), "True ConfigurationChanged");
    world.apply(vec![put(with(ClientValidationMode::AllowValidOnly))]);
    assert_eq!(condition(&world), "");
}

#[test]
fn a_class_says_what_it_supports_and_of_which_generation() {
    let mut with_parameters = gateway_class("other");
    if let Spec::GatewayClass(class) = &mut with_parameters.spec {
        class.parameters = Some(unknown_parameters());
    }
    let mut world = World::of([gateway_class("meshgate"), with_parameters]);
    let class = |world: &World, name: &str| status(world, ObjectKind::GatewayClass, name).clone();
    assert_eq!(class(&world, "meshgate").features, features::SUPPORTED);
    let reasons = |status: &ObjectStatus| -> Vec<_> { status.conditions.iter().map(|one| one.reason).collect() };
    assert_eq!(reasons(&class(&world, "meshgate")), ["Accepted", "SupportedVersion"]);
    assert_eq!(reasons(&class(&world, "other")), ["InvalidParameters", "SupportedVersion"]);
    world.apply(vec![put(generation(gateway_class("meshgate"), 2))]);
    assert_eq!(class(&world, "meshgate").generation, 2);
    assert_eq!(world.last.statuses.len(), 1, "no news of others");
}

#[test]
fn routes_are_counted_where_they_are_accepted() {
    let mut world = World::of([
        gateway_class("meshgate"),
        service("ns/web", &["80"]),
        gateway("ns/g", vec![listener("a HTTP 80 foo.com"), listener("b HTTP 81"), tls("c HTTPS 443", &["none"])]),
        to("ns/all", "ns/g", &[]),
        to("ns/b", "ns/g/b", &[]),
        to("ns/port", "ns/g:81", &[]),
        // Of the listeners only those count that have a hostname in common with it.
        to("ns/host", "ns/g", &["bar.com"]),
        to("ns/none", "ns/g/a", &["bar.com"]),
        // Its own references don't matter.
        route("ns/unresolved", "ns/g/c", &[], vec![rule("/", &["none:80"])]),
    ]);
    assert_eq!(world.condition(R, "ns/none", "ns/g/a", "Accepted"), "False NoMatchingListenerHostname");
    assert_eq!(attached(&world, "ns/g"), [1, 4, 3]);

    // Two references to one listener are one route.
    let twice = with_route(to("ns/b", "ns/g/b", &[]), |route| route.parents.push(parent("ns/g:81")));
    world.apply(vec![put(twice), gone(&to("ns/host", "ns/g", &[]))]);
    assert_eq!(attached(&world, "ns/g"), [1, 3, 2]);
    let unsupported = HttpRule { unsupported: vec![("filters[0].type".into(), "X".into())], ..rule("/", &["web:80"]) };
    world.apply(vec![put(route("ns/all", "ns/g", &[], vec![unsupported]))]);
    assert_eq!(world.condition(R, "ns/all", "ns/g", "Accepted"), "False UnsupportedValue");
    assert_eq!(attached(&world, "ns/g"), [0, 2, 1], "not accepted");
    world.apply(vec![put(to("ns/all", "ns/g", &[]))]);
    assert_eq!(attached(&world, "ns/g"), [1, 3, 2]);

    let same = Listener { allowed_namespaces: AllowedNamespaces::Same, ..listener("b HTTP 81") };
    world.apply(vec![put(gateway("ns/g", vec![same])), put(to("other/r", "ns/g", &[]))]);
    assert_eq!(world.condition(R, "other/r", "ns/g", "Accepted"), "False NotAllowedByListeners");
    assert_eq!(attached(&world, "ns/g"), [3]);
}

#[test]
fn a_thousand_routes_in_one_go_are_one_news_of_their_gateway() {
    let mut world = World::of([
        gateway_class("meshgate"),
        service("ns/web", &["80"]),
        gateway("ns/g", vec![listener("a HTTP 80")]),
        gateway("ns/other", vec![listener("a HTTP 80")]),
    ]);
    let name = |n: usize| format!("h{n}.com");
    world.apply((0..1000).map(|n| put(to(&format!("ns/r{n}"), "ns/g", &[&name(n)]))).collect());
    assert_eq!(attached(&world, "ns/g"), [1000]);
    assert_eq!(world.last.statuses.len(), 1001);
    let before = world.compiler.effort();
    world.apply(vec![gone(&to("ns/r7", "ns/g", &[]))]);
    assert_eq!(attached(&world, "ns/g"), [999]);
    assert_eq!(world.last.statuses.len(), 2, "the route and its Gateway");
    assert!(world.compiler.effort() - before < 20, "{}", world.compiler.effort() - before);
}

#[test]
fn a_route_has_an_entry_for_each_parent_that_is_ours_as_declared() {
    let mut references: Vec<ParentRef> = ["ns/g/a", "ns/g/none", "ns/g", "ns/theirs", "ns/missing"].map(parent).into();
    references.push(ParentRef { namespace: None, ..parent("ns/g:81") });
    references.push(ParentRef { kind: "Service".into(), group: "".into(), ..parent("ns/web") });
    let declared = with_route(to("ns/r", "ns/g", &[]), |route| route.parents = references.clone());
    let mut theirs = gateway("ns/theirs", vec![listener("a HTTP 80")]);
    if let Spec::Gateway(gateway) = &mut theirs.spec {
        gateway.class = "theirs".into();
    }
    let mut class = gateway_class("theirs");
    if let Spec::GatewayClass(class) = &mut class.spec {
        class.controller_name = "example.com/other".into();
    }
    let mut world = World::of([
        gateway_class("meshgate"),
        class,
        theirs,
        service("ns/web", &["80"]),
        gateway("ns/g", vec![listener("a HTTP 80"), listener("b HTTP 81")]),
        generation(declared.clone(), 5),
    ]);
    let found = status(&world, R, "ns/r");
    let shown: Vec<&ParentRef> = found.parents.iter().map(|parent| &parent.reference).collect();
    assert_eq!(shown, [&references[0], &references[1], &references[2], &references[5], &references[6]]);
    assert_eq!(found.generation, 5);
    for parent in &found.parents {
        let of: Vec<_> = found.conditions.iter().filter(|one| one.scope == parent.scope).map(|one| one.kind).collect();
        assert_eq!(of, ["Accepted", "ResolvedRefs"], "{}", parent.scope);
    }
    assert_eq!(world.condition(R, "ns/r", "ns/g/none", "Accepted"), "False NoMatchingParent");
    assert_eq!(world.condition(R, "ns/r", "ns/g/none", "ResolvedRefs"), "True ResolvedRefs");

    // Without a parent that is ours, it is not ours to speak of.
    world.apply(vec![put(with_route(declared, |route| route.parents = vec![parent("ns/theirs")]))]);
    assert_eq!(world.last.statuses.iter().filter(|(_, status)| status.is_none()).count(), 1);
}

#[test]
fn the_reasons_of_routes_are_those_of_the_specification() {
    let other_kind = BackendRef { kind: "NotService".into(), group: "x.io".into(), ..backend("web:80") };
    let unsupported = HttpRule { unsupported: vec![("filters[0].type".into(), "X".into())], ..rule("/", &["web:80"]) };
    let world = World::of([
        gateway_class("meshgate"),
        service("ns/web", &["80"]),
        service("other/web", &["80"]),
        // Of another Service, and to another kind of referrer.
        grant("other/wrong", "HTTPRoute ns", "Service api"),
        grant("other/kind", "Gateway ns", "Service web"),
        gateway("ns/g", vec![kinds("a HTTP 80", &["HTTPRoute"]), kinds("t HTTP 81", &["InvalidRoute"])]),
        route("ns/missing", "ns/g/a", &[], vec![rule("/", &["none:80"])]),
        route("ns/port", "ns/g/a", &[], vec![rule("/", &["web:81"])]),
        route("ns/kind", "ns/g/a", &[], vec![HttpRule { backends: vec![other_kind], ..rule("/", &[]) }]),
        route("ns/grant", "ns/g/a", &[], vec![rule("/", &["other/web:80"]), rule("/ok", &["web:80"])]),
        route("ns/empty", "ns/g/a", &[], vec![rule("/", &[])]),
        route("ns/partly", "ns/g/a", &[], vec![unsupported, rule("/", &["web:80"])]),
        to("ns/disallowed", "ns/g/t", &[]),
        to("ns/section", "ns/g/none", &[]),
        to("ns/noport", "ns/g:82", &[]),
        to("ns/both", "ns/g/a:81", &[]),
    ]);
    for (name, scope, accepted, resolved) in [
        ("ns/missing", "ns/g/a", "True Accepted", "False BackendNotFound"),
        ("ns/port", "ns/g/a", "True Accepted", "False BackendNotFound"),
        ("ns/kind", "ns/g/a", "True Accepted", "False InvalidKind"),
        ("ns/grant", "ns/g/a", "True Accepted", "False RefNotPermitted"),
        ("ns/empty", "ns/g/a", "True Accepted", "True ResolvedRefs"),
        ("ns/partly", "ns/g/a", "True Accepted", "True ResolvedRefs"),
        ("ns/disallowed", "ns/g/t", "False NotAllowedByListeners", "True ResolvedRefs"),
        ("ns/section", "ns/g/none", "False NoMatchingParent", "True ResolvedRefs"),
        ("ns/noport", "ns/g:82", "False NoMatchingParent", "True ResolvedRefs"),
        ("ns/both", "ns/g/a:81", "False NoMatchingParent", "True ResolvedRefs"),
    ] {
        assert_eq!(world.condition(R, name, scope, "Accepted"), accepted, "{name}");
        assert_eq!(world.condition(R, name, scope, "ResolvedRefs"), resolved, "{name}");
    }
    let partly = status(&world, R, "ns/partly").conditions.iter().find(|one| one.kind == "PartiallyInvalid");
    assert!(partly.is_some_and(|one| one.status && one.message.starts_with("Dropped Rule")), "{partly:?}");
    let invalid = |(_, status): &(_, &std::sync::Arc<ObjectStatus>)| {
        status.conditions.iter().any(|one| one.kind == "PartiallyInvalid")
    };
    assert_eq!(world.statuses.iter().filter(invalid).count(), 1);
}

#[test]
fn an_ingress_shows_the_addresses_of_its_class() {
    let world = World::of([
        ingress_class("meshgate", true),
        service("ns/web", &["80"]),
        ingress("ns/i", None, &["- / web:80"]),
    ]);
    let key = meshgate_core::snapshot::Key::new(meshgate_core::snapshot::Kind::Gateway, "", "meshgate");
    assert_eq!(status(&world, ObjectKind::Ingress, "ns/i").gateway.as_ref(), Some(&key));
}

#[test]
fn a_listener_that_asks_for_too_much_is_refused_alone() {
    let filtered = Listener {
        unsupported: vec![(".filters".into(), "filters of a listener are not supported".into())],
        ..listener("filtered HTTP 80 a.com")
    };
    let world = World::of([
        gateway_class("meshgate"),
        gateway("ns/g", vec![filtered, listener("plain HTTP 80")]),
        service("ns/web", &["80"]),
        route("ns/r", "ns/g/filtered", &[], vec![rule("/", &["web:80"])]),
    ]);
    let of = |scope: &str, kind: &str| world.condition(ObjectKind::Gateway, "ns/g", scope, kind);
    assert_eq!([of("filtered", "Accepted"), of("filtered", "Programmed")], ["False UnsupportedValue", "False Invalid"]);
    assert_eq!([of("plain", "Accepted"), of("", "Accepted")], ["True Accepted", "True ListenersNotValid"]);
    assert_eq!(world.findings(), ["MG0212 Gateway ns/g spec.listeners[0].filters"]);
    assert_eq!(world.gateway("ns/g").listeners.len(), 1);
}

#[test]
fn a_finding_without_a_field_has_no_stray_colon() {
    let mut finding = meshgate_core::compile::codes::NO_NODE_SELECTED.finding("no node");
    assert_eq!(["", "MG0214"].map(|subject| finding.describe(subject)), ["no node", "MG0214: no node"]);
    finding.field = "spec".to_owned();
    assert_eq!(["", "MG0214"].map(|subject| finding.describe(subject)), ["spec: no node", "MG0214 spec: no node"]);
}
