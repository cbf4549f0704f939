//! Rejected objects: their statuses and those of objects that refer to them. The last known good version stays in use.

use meshgate_core::intent::*;
use meshgate_core::snapshot::Kind;

use crate::fixtures::*;

const G: ObjectKind = ObjectKind::Gateway;
const R: ObjectKind = ObjectKind::HttpRoute;

fn world(more: impl IntoIterator<Item = Object>) -> World {
    let base = [
        gateway_class("meshgate"),
        gateway("ns/g", vec![tls("secure HTTPS 443", &["cert"])]),
        secret("ns/cert"),
        service("ns/web", &["80"]),
    ];
    World::of(base.into_iter().chain(more))
}

fn generation(world: &World, kind: ObjectKind, name: &str) -> Option<u64> {
    let (namespace, name) = name.split_once('/').expect("namespace/name");
    world.statuses.get(&ObjectRef::new(kind, namespace, name)).map(|status| status.generation)
}

#[test]
fn a_spoiled_secret_is_said_where_it_is_used_and_its_certificate_goes_on() {
    let mut world = world([]);
    let of = |world: &World, scope: &str| world.condition(G, "ns/g", scope, "ResolvedRefs");
    let before = world.gateway("ns/g").clone();
    world.apply_all(Vec::new(), vec![refuse(secret("ns/cert"))]);
    assert_eq!(of(&world, "secure"), "False InvalidCertificateRef");
    assert_eq!(of(&world, ""), "False ListenersNotResolved");
    assert_eq!(world.condition(G, "ns/g", "secure", "Programmed"), "", "it is served");
    assert_eq!((world.gateway("ns/g"), world.findings().len()), (&before, 1));
    world.apply_all(Vec::new(), vec![(secret("ns/cert").meta.object, None)]);
    assert_eq!((of(&world, "secure").as_str(), world.findings().len()), ("True ResolvedRefs", 0));
    // Without an earlier version there is nothing to go on.
    world.apply_all(vec![gone(&secret("ns/cert"))], vec![refuse(secret("ns/cert"))]);
    assert_eq!(world.condition(G, "ns/g", "secure", "Programmed"), "False Invalid");
}

#[test]
fn a_refused_gateway_says_so_for_its_new_generation_and_goes_on() {
    let mut world = world([]);
    let of = |world: &World, name: &str| ["Accepted", "Programmed"].map(|kind| world.condition(G, name, "", kind));
    let foreign = |mut object: Object| {
        if let Spec::Gateway(gateway) = &mut object.spec {
            gateway.class = "other".into();
        }
        object
    };
    let refused = [gateway("ns/g", vec![]), gateway("ns/new", vec![]), foreign(gateway("ns/foreign", vec![]))];
    world.apply_all(Vec::new(), refused.map(refuse).into());
    for name in ["ns/g", "ns/new"] {
        assert_eq!((of(&world, name), generation(&world, G, name)), (["False Invalid"; 2].map(Into::into), Some(7)));
    }
    assert_eq!(generation(&world, G, "ns/foreign"), None, "not ours to say");
    assert_eq!(world.gateway("ns/g").listeners.len(), 1, "as it was before");
    let mended = gateway("ns/g", vec![tls("secure HTTPS 443", &["cert"])]);
    world.apply_all(vec![put(mended.clone())], vec![(mended.meta.object, None)]);
    assert_eq!((of(&world, "ns/g")[0].as_str(), generation(&world, G, "ns/g")), ("True Accepted", Some(1)));
}

#[test]
fn refused_routes_and_policies_answer_to_each_parent() {
    let to = |name: &str| route(name, "ns/g", &["a.com"], vec![rule("/", &["web:80"])]);
    let mut world = world([to("ns/old")]);
    let both = with_route(to("ns/new"), |route| route.parents.push(parent("ns/foreign")));
    world.apply_all(Vec::new(), vec![refuse(to("ns/old")), refuse(both), refuse(policy("ns/p", &["web"], &[]))]);
    for name in ["ns/old", "ns/new"] {
        assert_eq!(world.condition(R, name, "ns/g", "Accepted"), "False UnsupportedValue");
        assert_eq!(generation(&world, R, name), Some(7));
    }
    assert_eq!(world.condition(R, "ns/new", "ns/foreign", "Accepted"), "");
    assert!(world.route(Kind::HttpRoute, "ns/old").is_some() && world.route(Kind::HttpRoute, "ns/new").is_none());
    let policy = world.condition(ObjectKind::BackendTlsPolicy, "ns/p", "ns/g", "Accepted");
    assert_eq!(policy, "False Invalid");
    world.apply_all(vec![], vec![(to("ns/new").meta.object, None), (to("ns/old").meta.object, None)]);
    assert_eq!((generation(&world, R, "ns/old"), generation(&world, R, "ns/new")), (Some(1), None));
}
