//! ListenerSets, which add listeners to a Gateway.

use meshgate_core::intent::*;
use meshgate_core::snapshot::{ClientValidationMode, Kind};

use crate::fixtures::*;

const S: ObjectKind = ObjectKind::ListenerSet;
const G: ObjectKind = ObjectKind::Gateway;

fn set(name: &str, listeners: Vec<Listener>) -> Object {
    object(S, name, Spec::ListenerSet(ListenerSet { parent: parent("gw/g"), listeners }))
}

fn open_gateway(allowed: AllowedNamespaces) -> Object {
    let mut object = gateway("gw/g", vec![listener("own HTTP 80 own.com")]);
    if let Spec::Gateway(gateway) = &mut object.spec {
        gateway.allowed_listeners = allowed;
    }
    object
}

fn world(allowed: AllowedNamespaces, more: impl IntoIterator<Item = Object>) -> World {
    let red = namespace("red", &[("team", "red")]);
    let base = [gateway_class("meshgate"), open_gateway(allowed), red, service("ns/web", &["80"])];
    World::of(base.into_iter().chain(more))
}

fn of_set(world: &World, name: &str) -> [String; 2] {
    ["Accepted", "Programmed"].map(|condition| world.condition(S, name, "", condition))
}

fn attached_sets(world: &World) -> u32 {
    world.statuses[&ObjectRef::new(G, "gw", "g")].attached_sets
}

fn names(world: &World) -> Vec<&str> {
    world.gateway("gw/g").listeners.iter().map(|listener| listener.name.as_str()).collect()
}

/// A route to a set (`namespace/name[/section]`) or, with `None`, to the Gateway.
fn to(name: &str, of: Option<&str>) -> Object {
    with_route(route(name, "gw/g", &[], vec![rule("/", &["web:80"])]), |route| {
        if let Some(of) = of {
            route.parents = vec![ParentRef { kind: "ListenerSet".into(), ..parent(of) }];
        }
    })
}

#[test]
fn who_may_attach_is_the_gateways_to_say() {
    let requirements = vec![LabelRequirement::In("team".into(), vec!["red".into()])];
    let red = AllowedNamespaces::Selector(LabelSelector { requirements });
    let cases = [
        (AllowedNamespaces::None, [false, false, false]),
        (AllowedNamespaces::Same, [true, false, false]),
        (AllowedNamespaces::All, [true, true, true]),
        (red, [false, true, false]),
    ];
    for (allowed, wanted) in cases {
        let case = format!("{allowed:?}");
        let sets = ["gw/s", "red/s", "ns/s"];
        let made = sets.iter().enumerate().map(|(n, name)| set(name, vec![listener(&format!("l HTTP 80 h{n}.com"))]));
        let world = world(allowed, made);
        for (name, wanted) in sets.iter().zip(wanted) {
            let verdict = if wanted { ["True Accepted", ""] } else { ["False NotAllowed"; 2] };
            assert_eq!(of_set(&world, name), verdict, "{name} with {case}");
        }
        let count = wanted.iter().filter(|wanted| **wanted).count();
        assert_eq!((attached_sets(&world) as usize, names(&world).len()), (count, count + 1), "{case}");
    }
}

#[test]
fn the_gateway_comes_before_the_older_set_before_the_younger() {
    let own = |name: &str| listener(&format!("{name} HTTP 80 {name}.com"));
    let old = born(set("ns/z", vec![own("own"), own("shared"), own("old")]), 1);
    let new = born(set("ns/a", vec![own("shared")]), 2);
    let udp = born(set("ns/m", vec![listener("tls HTTPS 80 t.com")]), 3);
    let world = world(AllowedNamespaces::All, [new, old, udp]);
    assert_eq!(names(&world), ["own", "ns/z/shared", "ns/z/old"]);
    assert_eq!(of_set(&world, "ns/z"), ["True ListenersNotValid", ""]);
    assert_eq!(of_set(&world, "ns/a"), ["False ListenersNotValid"; 2]);
    assert_eq!(of_set(&world, "ns/m"), ["False ListenersNotValid"; 2]);
    let lost = |set: &str, name: &str| ["Accepted", "Conflicted"].map(|kind| world.condition(S, set, name, kind));
    assert_eq!(lost("ns/z", "own"), ["False HostnameConflict", "True HostnameConflict"]);
    assert_eq!(lost("ns/a", "shared"), ["False HostnameConflict", "True HostnameConflict"]);
    assert_eq!(lost("ns/m", "tls"), ["False ProtocolConflict", "True ProtocolConflict"]);
    assert_eq!(attached_sets(&world), 1);
}

#[test]
fn routes_name_the_set_or_the_gateway() {
    let listeners = || vec![listener("a HTTP 80 a.com"), listener("b HTTP 80 b.com")];
    let parents = [
        to("ns/gateway", None),
        to("ns/set", Some("ns/s")),
        to("ns/section", Some("ns/s/b")),
        to("ns/foreign", Some("ns/s/own")),
        with_route(to("ns/hidden", None), |route| route.parents[0].section_name = Some("a".into())),
        with_route(to("ns/both", None), |route| {
            route.parents.push(ParentRef { kind: "ListenerSet".into(), ..parent("gw/g") });
        }),
    ];
    let world = world(
        AllowedNamespaces::All,
        parents.into_iter().chain([set("ns/s", listeners()), set("gw/g", vec![listener("c HTTP 81")])]),
    );
    assert_eq!(world.attachments(Kind::HttpRoute, "ns/gateway"), ["own: own.com"]);
    assert_eq!(world.attachments(Kind::HttpRoute, "ns/set"), ["ns/s/a: a.com", "ns/s/b: b.com"]);
    assert_eq!(world.attachments(Kind::HttpRoute, "ns/section"), ["ns/s/b: b.com"]);
    assert_eq!(world.attachments(Kind::HttpRoute, "ns/both"), ["own: own.com", "gw/g/c: *"]);
    let accepted = |name: &str, scope: &str| world.condition(ObjectKind::HttpRoute, name, scope, "Accepted");
    assert_eq!(accepted("ns/foreign", "ListenerSet ns/s/own"), "False NoMatchingParent");
    assert_eq!(accepted("ns/hidden", "gw/g/a"), "False NoMatchingParent");
    assert_eq!([accepted("ns/both", "gw/g"), accepted("ns/both", "ListenerSet gw/g")], ["True Accepted"; 2]);
    let counts = |kind, namespace: &str, name: &str| {
        let status = &world.statuses[&ObjectRef::new(kind, namespace, name)];
        status.listeners.iter().map(|listener| listener.attached).collect::<Vec<_>>()
    };
    assert_eq!((counts(S, "ns", "s"), counts(G, "gw", "g")), (vec![1, 2], vec![2]));
}

#[test]
fn a_route_attaches_to_a_listener_that_lost_a_conflict() {
    let lost = set("ns/s", vec![listener("own HTTP 80 own.com")]);
    let world = world(AllowedNamespaces::All, [lost, to("ns/r", Some("ns/s"))]);
    assert_eq!(world.condition(ObjectKind::HttpRoute, "ns/r", "ListenerSet ns/s", "Accepted"), "True Accepted");
    assert_eq!(world.statuses[&ObjectRef::new(S, "ns", "s")].listeners[0].attached, 1);
    assert!(world.route(Kind::HttpRoute, "ns/r").is_none(), "it must not be served on the winner");
}

#[test]
fn allowed_routes_are_of_the_sets_own_namespace() {
    let same = Listener { allowed_namespaces: AllowedNamespaces::Same, ..listener("a HTTP 80 a.com") };
    let parents = [to("ns/near", Some("ns/s")), to("gw/far", Some("ns/s"))];
    let world = world(AllowedNamespaces::All, parents.into_iter().chain([set("ns/s", vec![same])]));
    let accepted = |name: &str| world.condition(ObjectKind::HttpRoute, name, "ListenerSet ns/s", "Accepted");
    assert_eq!([accepted("ns/near"), accepted("gw/far")], ["True Accepted", "False NotAllowedByListeners"]);
}

#[test]
fn certificates_need_a_grant_to_the_set() {
    let with = |grant: &str| {
        let secure = tls("a HTTPS 443", &["far/secret"]);
        let objects = [set("ns/s", vec![secure]), secret("far/secret"), self::grant("far/g", grant, "Secret")];
        let world = world(AllowedNamespaces::All, objects);
        (of_set(&world, "ns/s")[0].clone(), world.condition(S, "ns/s", "a", "ResolvedRefs"))
    };
    assert_eq!(with("Gateway ns"), ("False ListenersNotValid".into(), "False RefNotPermitted".into()));
    assert_eq!(with("ListenerSet ns"), ("True Accepted".into(), "True ResolvedRefs".into()));
}

#[test]
fn what_a_gateway_asks_of_clients_holds_on_every_listener() {
    let reference =
        ObjectReference { group: String::new(), kind: "ConfigMap".into(), namespace: None, name: "clients".into() };
    let mode = ClientValidationMode::AllowValidOnly;
    let validation =
        ClientValidation { field: "spec.tls.frontend.default.validation".into(), refs: vec![reference], mode };
    let mut gateway = open_gateway(AllowedNamespaces::All);
    if let Spec::Gateway(spec) = &mut gateway.spec {
        spec.frontend.default = Some(validation);
        spec.frontend.ports.insert(8443, None);
    }
    let bundle = object(
        ObjectKind::ConfigMap,
        "gw/clients",
        Spec::TrustBundle(TrustBundle { certificates: vec![vec![1]], revocations: Vec::new() }),
    );
    let listeners = vec![tls("asks HTTPS 443", &["secret"]), tls("free HTTPS 8443", &["secret"])];
    let world = world(AllowedNamespaces::All, [gateway, bundle, secret("ns/secret"), set("ns/s", listeners)]);
    let asks: Vec<bool> = world.gateway("gw/g").listeners.iter().map(|listener| listener.clients.is_some()).collect();
    assert_eq!(asks, [false, true, false]);
    assert_eq!(world.condition(S, "ns/s", "asks", "ResolvedRefs"), "True ResolvedRefs");
}

#[test]
fn a_listener_that_gives_way_is_in_nobody_s_way() {
    let tcp = born(set("ns/a", vec![listener("tcp TCP 80")]), 1);
    let http = born(set("ns/b", vec![listener("http HTTP 80 b.com")]), 2);
    assert_eq!(names(&world(AllowedNamespaces::All, [tcp, http])), ["own", "ns/b/http"]);
}
