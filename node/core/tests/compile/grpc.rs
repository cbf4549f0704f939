//! GRPCRoutes: differences from HTTPRoutes, and conflicts between the two kinds on one listener.

use meshgate_core::intent::*;
use meshgate_core::snapshot::{Kind, PathMatch, RpcMatch, StringMatch};

use crate::fixtures::*;

const G: ObjectKind = ObjectKind::GrpcRoute;
const H: ObjectKind = ObjectKind::HttpRoute;

fn call(service: &str, backends: &[&str]) -> HttpRule {
    let service = Some(StringMatch::Exact(service.into()));
    HttpRule {
        matches: vec![matching(PathMatch::Rpc(Box::new(RpcMatch { service, method: None })))],
        ..rule("/", backends)
    }
}

fn base() -> Vec<Object> {
    let kinds =
        |kinds: &[&str]| kinds.iter().map(|kind| ("gateway.networking.k8s.io".into(), (*kind).into())).collect();
    let only_http = Listener { allowed_kinds: kinds(&["HTTPRoute"]), ..listener("http HTTP 81") };
    let only_grpc = Listener { allowed_kinds: kinds(&["GRPCRoute"]), ..listener("grpc HTTP 82") };
    vec![
        gateway_class("meshgate"),
        gateway("gw/g", vec![listener("all HTTP 80"), only_http, only_grpc, listener("more HTTP 83")]),
        service("ns/web", &["80"]),
        service("other/web", &["80"]),
    ]
}

fn world(more: impl IntoIterator<Item = Object>) -> World {
    World::of(base().into_iter().chain(more))
}

#[test]
fn listeners_tell_kinds_apart() {
    let r = || vec![call("a.B", &["web:80"])];
    let all = world([grpc("ns/r", "gw/g", &["a.com"], r())]);
    assert_eq!(all.attachments(Kind::GrpcRoute, "ns/r"), ["all: a.com", "grpc: a.com", "more: a.com"]);
    assert_eq!(all.findings(), [""; 0]);
    let refused = world([grpc("ns/r", "gw/g/http", &[], r()), route("ns/r", "gw/g/grpc", &[], vec![rule("/", &[])])]);
    assert_eq!(refused.condition(G, "ns/r", "gw/g/http", "Accepted"), "False NotAllowedByListeners");
    assert_eq!(refused.condition(H, "ns/r", "gw/g/grpc", "Accepted"), "False NotAllowedByListeners");
    assert_eq!(refused.condition(H, "ns/r", "gw/g/grpc", "ResolvedRefs"), "True ResolvedRefs");
}

#[test]
fn references_are_of_the_routes_own_kind() {
    let far = || grpc("ns/r", "gw/g", &[], vec![call("a.B", &["other/web:80"])]);
    let resolved = |grant: &str| {
        let world = world([far(), self::grant("other/g", grant, "Service web")]);
        world.condition(G, "ns/r", "gw/g", "ResolvedRefs")
    };
    assert_eq!(resolved("HTTPRoute ns"), "False RefNotPermitted");
    assert_eq!(resolved("GRPCRoute ns"), "True ResolvedRefs");
}

#[test]
fn a_bad_expression_breaks_its_rule_alone() {
    let mut bad = call("a.B", &["web:80"]);
    bad.matches = vec![matching(PathMatch::Rpc(Box::new(RpcMatch {
        service: None,
        method: Some(StringMatch::Regex("(".into())),
    })))];
    let world = world([grpc("ns/r", "gw/g", &[], vec![bad, call("a.B", &["web:80"])])]);
    assert_eq!(world.findings(), ["MG0304 GRPCRoute ns/r spec.rules[0].matches[0].method.method"]);
    let rules = &world.route(Kind::GrpcRoute, "ns/r").expect("a route").rules;
    assert_eq!(rules.iter().map(|rule| rule.broken).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn equal_calls_of_two_routes_are_reported() {
    let same = || vec![call("a.B", &["web:80"])];
    let world =
        world([born(grpc("ns/old", "gw/g/all", &[], same()), 1), born(grpc("ns/new", "gw/g/all", &[], same()), 2)]);
    assert_eq!(world.findings(), ["MG0306 GRPCRoute ns/new spec.rules[0].matches[0]"]);
}

/// Who is accepted by `gw/g/all`.
fn accepted(world: &World, names: &[(ObjectKind, &str)]) -> Vec<String> {
    let of = |(kind, name): &(ObjectKind, &str)| world.condition(*kind, name, "gw/g/all", "Accepted");
    names.iter().map(of).collect()
}

#[test]
fn of_two_kinds_on_one_host_the_older_has_it() {
    const YES: &str = "True Accepted";
    const NO: &str = "False HostnameConflict";
    let http = |name: &str, host: &str, age| born(route(name, "gw/g/all", &[host], vec![rule("/", &["web:80"])]), age);
    let rpc = |name: &str, host: &str, age| born(grpc(name, "gw/g/all", &[host], vec![call("a.B", &["web:80"])]), age);
    let (a, b, c) = (http("ns/a", "*.x.com", 1), rpc("ns/b", "r.x.com", 2), http("ns/c", "r.x.com", 3));
    let free = rpc("ns/free", "y.com", 9);
    let names = [(H, "ns/a"), (G, "ns/b"), (H, "ns/c"), (G, "ns/free")];
    let mut world = world([c.clone(), b.clone(), a.clone(), free.clone()]);
    // Who lost keeps nobody else away.
    assert_eq!(accepted(&world, &names), [YES, NO, YES, YES]);
    assert_eq!(world.findings(), ["MG0309 GRPCRoute ns/b spec.parentRefs[0]"]);
    assert!(world.route(Kind::GrpcRoute, "ns/b").is_none());
    world.apply(vec![gone(&a)]);
    assert_eq!(accepted(&world, &names), ["", YES, NO, YES]);
    world.apply(vec![put(http("ns/a", "z.x.com", 1))]);
    assert_eq!(accepted(&world, &names), [YES, YES, NO, YES]);
    world.apply(vec![put(rpc("ns/b", "*.x.com", 2))]);
    assert_eq!(accepted(&world, &names), [YES, NO, YES, YES]);
    world.apply(vec![gone(&b), gone(&free)]);
    assert_eq!(accepted(&world, &names), [YES, "", YES, ""]);
    world.apply(vec![put(born(b, 0))]);
    assert_eq!(accepted(&world, &names), [YES, YES, NO, ""]);
    // Whatever the way, the end is that of a new compiler.
    let all = base().into_iter().chain([http("ns/a", "z.x.com", 1), c, born(rpc("ns/b", "r.x.com", 2), 0)]);
    assert_eq!(World::of(all).compiler.resources(), world.compiler.resources());
}

#[test]
fn one_listener_of_several_may_be_lost() {
    let http = born(route("ns/h", "gw/g/all", &[], vec![rule("/", &["web:80"])]), 1);
    let world = world([http, born(grpc("ns/r", "gw/g", &[], vec![call("a.B", &["web:80"])]), 2)]);
    assert_eq!(world.attachments(Kind::GrpcRoute, "ns/r"), ["grpc: *", "more: *"]);
    assert_eq!(world.condition(G, "ns/r", "gw/g", "Accepted"), "True Accepted");
    assert_eq!(world.findings(), ["MG0309 GRPCRoute ns/r spec.parentRefs[0]"]);
}

#[test]
fn many_rivals_cost_what_their_listener_has() {
    let many =
        (0..2_000).map(|n| route(&format!("ns/h{n}"), "gw/g/more", &[&format!("h{n}.com")], vec![rule("/", &[])]));
    let mut world = world(many.chain([grpc("ns/r", "gw/g/all", &["r.com"], vec![call("a.B", &["web:80"])])]));
    let before = world.compiler.effort();
    world.apply(vec![put(route("ns/h7", "gw/g/more", &["other.com"], vec![rule("/x", &[])]))]);
    assert!(world.compiler.effort() - before < 20, "{}", world.compiler.effort() - before);
}
