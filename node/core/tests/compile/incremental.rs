//! Incremental compilation equals compilation from scratch, for any order and batching of changes.

use std::collections::BTreeMap;

use meshgate_core::compile::{Allocations, ObjectChange, RejectionChange};
use meshgate_core::intent::*;
use meshgate_core::snapshot::{AppProtocol, ExtendedResource, Key};
use proptest::prelude::*;

use crate::any::{
    KINDS, OF_CLASSES, OF_EXPERIMENTAL, OF_GATEWAYS, OF_INGRESS_POLICIES, OF_INGRESSES, OF_ROUTE_POLICIES, OF_SERVICES,
    some_object,
};
use crate::fixtures::*;
use crate::policy_fixtures::{basic_auth, password_secret, route_policy};

fn change(kind: impl Strategy<Value = u8>) -> impl Strategy<Value = ObjectChange> {
    (kind, any::<u64>(), prop::bool::weighted(0.2)).prop_map(|(kind, bits, remove)| {
        let object = some_object(kind, bits);
        if remove { gone(&object) } else { put(object) }
    })
}

/// An object that is refused, or not any more.
fn refusal(kind: impl Strategy<Value = u8>) -> impl Strategy<Value = RejectionChange> {
    (kind, any::<u64>(), any::<bool>()).prop_map(|(kind, bits, ends)| {
        let (name, refusal) = refuse(some_object(kind, bits));
        (name, refusal.filter(|_| !ends))
    })
}

fn steps(
    kind: impl Strategy<Value = u8> + Clone,
) -> impl Strategy<Value = Vec<(Vec<ObjectChange>, Vec<RejectionChange>)>> {
    use prop::collection::vec;
    vec((vec(change(kind.clone()), 1..4), vec(refusal(kind), 0..2)), 0..25)
}

/// What always matters, so that most cases reach the depths.
pub fn base() -> Vec<ObjectChange> {
    let listeners = || vec![listener("l HTTP 80"), tls("m HTTPS 443 *.x.com", &["cert"])];
    let objects = vec![
        gateway_class("meshgate"),
        ingress_class("meshgate", true),
        gateway("a/g", listeners()),
        gateway("b/g", listeners()),
        service("a/web", &["80"]),
        secret("a/cert"),
    ];
    objects.into_iter().map(put).collect()
}

proptest! {
    #[test]
    fn order_does_not_matter(
        (plain, shuffled) in prop::collection::vec(change(0..KINDS), 0..40).prop_flat_map(|changes| {
            // One change an object, else the order does matter.
            let last: BTreeMap<ObjectRef, ObjectChange> =
                base().into_iter().chain(changes).map(|change| (change.0.clone(), change)).collect();
            let changes: Vec<ObjectChange> = last.into_values().collect();
            (Just(changes.clone()), Just(changes).prop_shuffle())
        })
    ) {
        let (mut one, mut other) = (World::of([]), World::of([]));
        one.apply(plain);
        other.apply(shuffled);
        prop_assert_eq!(one.compiler.resources(), other.compiler.resources());
        prop_assert_eq!(one.last, other.last);
    }
}

fn with_extensions(world: &World) -> BTreeMap<Key, ExtendedResource> {
    let all = world.compiler.resources().iter().map(|(key, resource)| (key.clone(), Some(resource.clone())));
    world.compiler.with_extensions(all).into_iter().filter_map(|(key, resource)| Some((key, resource?))).collect()
}

fn compare_with_fresh_start(steps: Vec<(Vec<ObjectChange>, Vec<RejectionChange>)>) -> Result<(), TestCaseError> {
    let mut world = World::of([]);
    let (mut objects, mut refusals) = (BTreeMap::new(), BTreeMap::new());
    let mut replayed = BTreeMap::new();
    for (step, refused) in std::iter::once((base(), Vec::new())).chain(steps) {
        objects.extend(step.iter().cloned());
        refusals.extend(refused.iter().cloned());
        world.apply_all(step, refused);
        for (key, resource) in world.compiler.with_extensions(world.last.resources.clone()) {
            let before = match resource.clone() {
                Some(resource) => replayed.insert(key.clone(), resource),
                None => replayed.remove(&key),
            };
            prop_assert_ne!(before, resource, "{} is no change", key);
        }
        prop_assert_eq!(&replayed, &with_extensions(&world));

        let allocations: Allocations = world.compiler.allocations().clone();
        let mut scratch = World::with(allocations, Vec::new());
        scratch.apply_all(objects.clone().into_iter().collect(), refusals.clone().into_iter().collect());
        prop_assert_eq!(scratch.compiler.compiled_resources(), world.compiler.compiled_resources());
        prop_assert_eq!(scratch.compiler.allocations(), world.compiler.allocations());
        prop_assert_eq!(&scratch.findings, &world.findings);
        prop_assert_eq!(&scratch.statuses, &world.statuses);
    }
    Ok(())
}

proptest! {
    #[test]
    fn edits_of_any_kind_equal_a_fresh_start(steps in steps(0..KINDS)) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_ingresses_equal_a_fresh_start(steps in steps(prop::sample::select(OF_INGRESSES))) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_gateways_equal_a_fresh_start(steps in steps(prop::sample::select(OF_GATEWAYS))) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_classes_equal_a_fresh_start(steps in steps(prop::sample::select(OF_CLASSES))) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_route_policies_equal_a_fresh_start(steps in steps(prop::sample::select(OF_ROUTE_POLICIES))) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_ingress_policies_equal_a_fresh_start(steps in steps(prop::sample::select(OF_INGRESS_POLICIES))) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_experimental_kinds_equal_a_fresh_start(steps in steps(prop::sample::select(OF_EXPERIMENTAL))) {
        compare_with_fresh_start(steps)?;
    }

    #[test]
    fn edits_of_services_equal_a_fresh_start(steps in steps(prop::sample::select(OF_SERVICES))) {
        compare_with_fresh_start(steps)?;
    }
}

/// Routes that share a Gateway, some of them a host and a path; as many Ingresses with a host each; and `more`.
fn many(routes: usize, more: Vec<Object>) -> World {
    let objects = (0..routes).map(|n| {
        let rules = vec![rule("/", &["web:80"]), rule(&format!("/{n}"), &["web:80"])];
        let hosts = [format!("h{}.x.com", n / 2), "all.x.com".to_owned()];
        let with_rule = |hosts: &[&str]| born(route(&format!("a/r{n}"), "a/g", hosts, rules.clone()), n as i64);
        with_rule(&hosts.each_ref().map(String::as_str)[..1 + usize::from(n % 3 == 0)])
    });
    let ingresses = (0..routes).map(|n| ingress(&format!("a/i{n}"), None, &[&format!("i{n}.com / web:80")]));
    let mut world = World::of([]);
    world.apply(base().into_iter().chain(objects.chain(ingresses).chain(more).map(put)).collect());
    world
}

/// What changes cost in effort, how many resources and findings they change: with 50 routes, which must
/// be the same with 500.
fn costs(more: impl Fn(usize) -> Vec<Object>, changes: &[ObjectChange]) -> Vec<(usize, usize, usize)> {
    let [few, others] = [50, 500].map(|routes| {
        let mut world = many(routes, more(routes));
        let mut cost = |change: &ObjectChange| {
            let before = world.compiler.effort();
            world.apply(vec![change.clone()]);
            (world.compiler.effort() - before, world.last.resources.len(), world.last.findings.len())
        };
        changes.iter().map(&mut cost).collect::<Vec<_>>()
    });
    assert_eq!(few, others, "50 routes and 500");
    few
}

#[test]
fn what_a_change_of_one_route_costs_does_not_grow_with_the_others() {
    // GRPCRoutes, which are rivals, and policies, whose statuses name Gateways.
    let rivals = |count: usize| -> Vec<Object> {
        let rpc = |n| grpc(&format!("a/rpc{n}"), "a/g", &[&format!("rpc{n}.com")], vec![rule("/", &["web:80"])]);
        (0..count).map(rpc).chain([policy("a/p", &["web"], &["ConfigMap/ca"]), bundle("a/ca")]).collect()
    };
    let edited = |host: &str| route("a/r7", "a/g", &[host], vec![rule("/new", &["web:80"])]);
    let changes = [
        put(edited("h3.x.com")),
        put(edited("all.x.com")),
        put(route("b/new", "a/g", &["h9.x.com"], vec![rule("/", &["web:80"])])),
        gone(&edited("")),
        put(slice("a/s", Some("web"), 2)),
    ];
    for (case, costs) in [costs(|_| Vec::new(), &changes), costs(rivals, &changes)].iter().enumerate() {
        assert!(costs.iter().all(|(effort, resources, _)| *effort < 25 && *resources == 1), "{case}: {costs:?}");
    }
    // Who meets a rival is looked at, and nobody else.
    let rival = costs(rivals, &[put(born(edited("rpc3.com"), 0)), put(edited("h3.x.com"))]);
    assert!(rival.iter().all(|(effort, resources, _)| *effort < 40 && *resources <= 2), "{rival:?}");
}

#[test]
fn what_others_refer_to_concerns_only_them() {
    let renewed = |name: &str| {
        let mut secret = secret(name);
        if let Spec::Certificate(certificate) = &mut secret.spec {
            certificate.key_hash = [8; 32];
        }
        secret
    };
    let edited = |path: &str| ingress("a/i7", None, &[&format!("i7.com {path} web:80")]);
    let changes = [
        (put(edited("/p")), 1),
        (put(edited("/")), 1),
        (put(ingress("a/new", None, &["new.com / web:80"])), 1),
        (gone(&edited("/")), 1),
        (put(route("a/early", "a/g", &["early.com"], vec![rule("/", &["late:80"])])), 1),
        (put(service("a/late", &["80"])), 2),
        (put(renewed("a/cert")), 1),
        (put(secret("a/unused")), 0),
        (put(route("b/far", "a/g", &["far.com"], vec![rule("/", &["a/web:80"])])), 1),
        (put(grant("a/g", "HTTPRoute b", "Service web")), 1),
        (put(namespace("c", &[("team", "red")])), 0),
        (put(namespace("b", &[("team", "red")])), 0),
    ];
    let (changes, resources): (Vec<ObjectChange>, Vec<usize>) = changes.into_iter().unzip();
    let costs = costs(|_| Vec::new(), &changes);
    assert_eq!(costs.iter().map(|(_, resources, _)| *resources).collect::<Vec<_>>(), resources);
    assert!(costs.iter().all(|(effort, ..)| *effort < 20), "{costs:?}");
}

#[test]
fn what_an_ingress_says_of_tls_and_of_its_pods_concerns_only_its_hosts_and_services() {
    let secure = |name: &str, host: &str, secret: &str| {
        with_ingress(ingress(&format!("a/{name}"), None, &[&format!("{name}.org / web:80")]), |ingress| {
            ingress.tls = vec![IngressTls { hosts: vec![host.into()], aliases: vec![], secret: Some(secret.into()) }];
        })
    };
    let speaks = |path: &str| {
        let plain = ingress("a/rpc", None, &[&format!("rpc.com {path} rpc:80")]);
        with_ingress(plain, |ingress| ingress.options.app = Some(AppProtocol::H2c))
    };
    let more = |count: usize| -> Vec<Object> {
        let two =
            |n| [secure(&format!("s{n}"), &format!("s{n}.org"), "cert"), secure(&format!("w{n}"), "*.net", "cert")];
        // These serve every new host, too.
        let for_all = (0..count).map(|n| ingress(&format!("a/all{n}"), None, &[&format!("- /{n} web:80")]));
        let others = [service("a/rpc", &["80"]), ingress("a/wide", None, &["*.org / web:80"])];
        (0..count).flat_map(two).chain(for_all).chain(others).collect()
    };
    let changes = [
        (put(secure("young", "*.net", "cert")), 1),
        (gone(&secure("w0", "*.net", "cert")), 1),
        // As with cert-manager: the Secret follows, and brings the TLS host.
        (put(secure("new", "new.org", "issued")), 1),
        (put(secret("a/issued")), 3),
        (put(secure("new", "new.org", "cert")), 2),
        (gone(&secure("new", "new.org", "cert")), 2),
        (put(speaks("/")), 2),
        (put(speaks("/other")), 1),
        (gone(&speaks("/")), 2),
    ];
    let (changes, resources): (Vec<ObjectChange>, Vec<usize>) = changes.into_iter().unzip();
    assert_eq!(costs(more, &changes).iter().map(|(_, resources, _)| *resources).collect::<Vec<_>>(), resources);
}

#[test]
fn an_edit_of_a_gateway_listener_set_or_policy_visits_only_its_routes() {
    let edited = |more: &[&str]| {
        let usual = [listener("l HTTP 80"), tls("m HTTPS 443 *.x.com", &["cert"])];
        let mut object = gateway("a/g", usual.into_iter().chain(more.iter().copied().map(listener)).collect());
        if let Spec::Gateway(gateway) = &mut object.spec {
            gateway.allowed_listeners = AllowedNamespaces::All;
        }
        object
    };
    let spec = ListenerSet { parent: parent("a/g"), listeners: vec![tls("t HTTPS 443 t.org", &["team"])] };
    let set = object(ObjectKind::ListenerSet, "a/set", Spec::ListenerSet(spec));
    let more = |_: usize| {
        let of_set = with_route(route("a/of-set", "a/set", &[], vec![rule("/", &["api:80"])]), |route| {
            route.parents[0].kind = "ListenerSet".into();
        });
        vec![of_set, service("a/api", &["80"]), bundle("a/ca")]
    };
    let for_api = policy("a/p", &["api"], &["ConfigMap/ca"]);
    let changes = [
        (put(edited(&[])), 0),
        (put(edited(&["n HTTP 81 new.org"])), 1),
        // Two routes have this host.
        (put(edited(&["n HTTP 81 h3.x.com"])), 3),
        (put(edited(&["n HTTP 81 h3.x.com", "t TCP 22"])), 1),
        (put(edited(&[])), 3),
        (put(gateway("a/other", vec![listener("l HTTP 80")])), 1),
        // As with cert-manager: the Secret follows, and brings the listener and its route.
        (put(set.clone()), 0),
        (put(secret("a/team")), 3),
        (put(for_api.clone()), 2),
        (gone(&for_api), 2),
        (gone(&set), 3),
        (put(namespace("a", &[("team", "red")])), 0),
    ];
    let (changes, resources): (Vec<ObjectChange>, Vec<usize>) = changes.into_iter().unzip();
    assert_eq!(costs(more, &changes).iter().map(|(_, resources, _)| *resources).collect::<Vec<_>>(), resources);
}

#[test]
fn the_first_and_the_last_grpc_route_recompile_only_their_rivals() {
    // Routes r4 and r5 have only this host, and are younger.
    let rpc = born(grpc("a/rpc", "a/g", &["h2.x.com"], vec![rule("/", &["web:80"])]), 0);
    let costs = costs(|_| Vec::new(), &[put(rpc.clone()), gone(&rpc)]);
    assert!(costs.iter().all(|(_, resources, _)| *resources == 3), "{costs:?}");
}

#[test]
fn an_edit_of_an_ingress_class_or_its_settings_recompiles_only_its_ingresses() {
    let mut class = ingress_class("small", false);
    if let Spec::IngressClass(spec) = &mut class.spec {
        let (group, kind) = (ObjectKind::GatewayParameters.group().into(), "GatewayParameters".into());
        spec.parameters = Some(ObjectReference { group, kind, namespace: Some("a".into()), name: "small".into() });
    }
    let config_map = Some(ObjectRef::new(ObjectKind::ConfigMap, "a", "nginx"));
    let spec =
        GatewayParameters { ingress: IngressParameters { config_map, ..Default::default() }, ..Default::default() };
    let parameters = object(ObjectKind::GatewayParameters, "a/small", Spec::GatewayParameters(spec));
    let settings = ControllerSettings { restrictions: vec!["block-cidrs"], ..Default::default() };
    let spec = ConfigMap { data: BTreeMap::new(), settings: settings.into() };
    let map = object(ObjectKind::ConfigMap, "a/nginx", Spec::ConfigMap(spec));
    let own = ingress("a/own", Some("small"), &["own.com / web:80"]);
    let changes = [
        put(map.clone()),
        put(class.clone()),
        put(parameters.clone()),
        gone(&map),
        put(map),
        gone(&own),
        put(own.clone()),
        gone(&parameters),
        gone(&class),
    ];
    let costs = costs(|_| vec![own.clone()], &changes);
    // The class's Gateway and its Ingress come and go.
    assert_eq!((costs[0].1, costs[1].1, costs[8].1), (0, 2, 2), "{costs:?}");
}

#[test]
fn a_grant_visits_only_the_routes_of_the_namespaces_that_it_names() {
    let far = |name: String| route(&name, "a/g", &[name.replace('/', ".").as_str()], vec![rule("/", &["a/web:80"])]);
    let more = |count: usize| -> Vec<Object> {
        (0..count).map(|n| format!("b/far{n}")).chain(["c/far".to_owned()]).map(far).collect()
    };
    let costs = costs(more, &[put(grant("a/g", "HTTPRoute c", "Service web"))]);
    assert_eq!(costs[0].1, 1);
}

#[test]
fn a_route_policy_recompiles_routes_only_if_its_effect_on_them_changes() {
    let with_realm = |name: &str, target: &str, realm: &str| {
        route_policy(name, &[target], |policy| {
            policy.basic_auth = Some(BasicAuthPolicy { realm: realm.into(), ..basic_auth("users") });
        })
    };
    let more = |count: usize| -> Vec<Object> {
        let own = (0..count).map(|n| route_policy(&format!("a/own{n}"), &[&format!("HTTPRoute r{n}")], |_| {}));
        own.chain([with_realm("a/all", "Gateway g", "one"), password_secret("a/users", "ann")]).collect()
    };
    let changes = [
        (put(with_realm("a/all", "Gateway g", "two")), 1),
        (put(password_secret("a/users", "bob")), 1),
        (put(with_realm("a/new", "HTTPRoute r7", "one")), 2),
        (put(route("a/r7", "a/g", &["h3.x.com"], vec![rule("/new", &["web:80"])])), 1),
        (gone(&with_realm("a/new", "HTTPRoute r7", "one")), 2),
    ];
    let (changes, resources): (Vec<ObjectChange>, Vec<usize>) = changes.into_iter().unzip();
    assert_eq!(costs(more, &changes).iter().map(|(_, resources, _)| *resources).collect::<Vec<_>>(), resources);
}

#[test]
fn a_change_compiles_only_what_it_must() {
    let mut world = World::of([]);
    world.apply(base());
    world.apply(vec![put(route("a/r", "a/g", &[], vec![rule("/", &["web:80"])])), put(slice("a/s", Some("web"), 1))]);
    let changed = |world: &World| -> Vec<String> {
        world.last.resources.iter().map(|(key, resource)| format!("{key} {}", resource.is_some())).collect()
    };
    let mut external = service("a/web", &["80"]);
    if let Spec::Service(service) = &mut external.spec {
        service.external_name = Some("example.com".into());
    }
    let same = route("a/r", "a/g", &[], vec![rule("/", &["web:80"])]);
    for (change, expected) in [
        (put(same.clone()), &[][..]),
        (put(slice("a/s", Some("web"), 2)), &["EndpointSlice a/s true"]),
        (put(route("a/q", "a/g", &[], vec![rule("/q", &["web:80"])])), &["HTTPRoute a/q true"]),
        (gone(&route("a/q", "a/g", &[], vec![])), &["HTTPRoute a/q false"]),
        (put(service("a/web", &["80", "81"])), &["Service a/web true"]),
        (put(service("a/web", &["81"])), &["HTTPRoute a/r true", "Service a/web true"]),
        (put(external), &["HTTPRoute a/r true", "Service a/web true"]),
        (gone(&secret("a/cert")), &["Gateway a/g true", "HTTPRoute a/r true", "Secret a/cert false"]),
        (gone(&slice("a/s", None, 0)), &["EndpointSlice a/s false"]),
    ] {
        world.apply(vec![change.clone()]);
        assert_eq!(changed(&world), expected, "{change:?}");
    }
}

#[test]
fn an_object_of_a_wrong_kind_is_no_panic() {
    let mut world = World::of([]);
    for kind in 0..KINDS {
        for other in 0..KINDS {
            let (name, mut object) = (some_object(kind, 0).meta.object, some_object(other, 0));
            object.meta.object = name.clone();
            world.apply(vec![(name, Some(object))]);
        }
    }
}
