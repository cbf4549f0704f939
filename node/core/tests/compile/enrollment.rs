//! Enrollment in the ambient mesh.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::compile::{Allocations, AmbientMode, ForeignPolicies, PolicyScopes, Settings};
use meshgate_core::intent::*;
use meshgate_core::snapshot::MeshMode::{Off, Permissive, Strict};
use meshgate_core::snapshot::{
    ForeignPolicy, Key, Kind, MeshMode, NamespaceMesh, PodMesh, Resource, Transport, feature,
};

use crate::fixtures::*;

const CILIUM: &str = "the cluster has ciliumnetworkpolicies.cilium.io";

fn labeled(mut object: Object, mode: &str) -> Object {
    object.meta.labels.insert(MeshMode::LABEL.to_owned(), mode.to_owned());
    object
}

fn space(name: &str, mode: &str) -> Object {
    namespace(name, &[(MeshMode::LABEL, mode)])
}

fn pod_with(name: &str, change: impl FnOnce(&mut Pod)) -> Object {
    let mut pod = Pod { addresses: vec![IpAddr::from([10, 0, 0, 1])], node: "n1".to_owned(), ..Pod::default() };
    change(&mut pod);
    object(ObjectKind::Pod, name, Spec::Pod(pod))
}

fn pod(name: &str) -> Object {
    pod_with(name, |_| {})
}

fn starting(name: &str) -> Object {
    pod_with(name, |pod| pod.addresses.clear())
}

fn cluster(ambient: AmbientMode, objects: &[Object]) -> World {
    World::set(Settings { ambient, ..settings() }, Allocations::new(), objects.iter().cloned().map(put).collect())
}

fn mesh(world: &World, pod: &str) -> PodMesh {
    let Some(Resource::Workload(workload)) = world.get(Kind::Workload, pod) else { panic!("{pod} is not published") };
    workload.mesh.clone()
}

fn foreign_policy(world: &World, pod: &str) -> ForeignPolicy {
    let (namespace, name) = pod.split_once('/').expect("a namespace");
    let change = (Key::new(Kind::Workload, namespace, name), world.get(Kind::Workload, pod).cloned());
    let (_, resource) = world.compiler.with_extensions([change]).remove(0);
    resource.expect("a pod").extensions().map(|extensions| extensions.foreign_policy).unwrap_or_default()
}

fn of_namespace(world: &World, name: &str) -> Option<NamespaceMesh> {
    match world.get(Kind::NamespaceMesh, &format!("/{name}"))? {
        Resource::NamespaceMesh(mesh) => Some(mesh.clone()),
        other => panic!("{other:?}"),
    }
}

/// Findings as `code object`.
fn findings(world: &World) -> Vec<String> {
    world.findings().iter().map(|line| line.rsplit_once(' ').expect("a field").0.to_owned()).collect()
}

#[test]
fn the_label_of_a_pod_wins_over_that_of_its_namespace() {
    let names = ["a/plain", "a/off", "a/soft", "b/plain", "b/hard"];
    let objects = [
        space("a", "strict"),
        namespace("b", &[]),
        pod("a/plain"),
        labeled(pod("a/off"), "off"),
        labeled(pod("a/soft"), "permissive"),
        pod("b/plain"),
        labeled(pod("b/hard"), "strict"),
    ];
    let mut world = cluster(AmbientMode::Enabled, &objects);
    assert_eq!(names.map(|name| mesh(&world, name).mode), [Strict, Off, Permissive, Off, Strict]);
    assert!(world.findings().is_empty());
    world.apply(vec![put(namespace("a", &[])), put(space("b", "permissive"))]);
    assert_eq!(names.map(|name| mesh(&world, name).mode), [Off, Off, Permissive, Permissive, Strict]);
}

#[test]
fn only_an_enrolled_pod_has_plain_ports_and_probe_ports() {
    let (plain_ports, probe_ports) = (vec![(Transport::Udp, 8125)], vec![8081]);
    let cart =
        pod_with("a/cart", |pod| (pod.plain_ports, pod.probe_ports) = (plain_ports.clone(), probe_ports.clone()));
    let mut world = cluster(AmbientMode::Enabled, &[cart]);
    assert_eq!(mesh(&world, "a/cart"), PodMesh::default());
    world.apply(vec![put(space("a", "strict"))]);
    assert_eq!(mesh(&world, "a/cart"), PodMesh { mode: Strict, plain_ports, probe_ports, refused: None });
}

#[test]
fn a_change_visits_only_the_pods_that_it_concerns() {
    let mut objects: Vec<Object> = (0..200).map(|n| pod(&format!("a/p{n}"))).collect();
    objects.extend([space("a", "strict"), namespace("b", &[]), pod("b/p")]);
    let mut world = cluster(AmbientMode::Enabled, &objects);
    let other_label = namespace("a", &[(MeshMode::LABEL, "strict"), ("team", "red")]);
    for change in [pod("a/new"), space("b", "strict"), other_label] {
        let before = world.compiler.effort();
        world.apply(vec![put(change)]);
        assert!(world.compiler.effort() - before < 10);
    }
}

#[test]
fn an_unknown_mode_is_strict() {
    let objects = [space("a", "enabled"), pod("a/p"), labeled(pod("b/p"), "false")];
    let mut world = cluster(AmbientMode::Enabled, &objects);
    assert_eq!(["a/p", "b/p"].map(|name| mesh(&world, name).mode), [Strict, Strict]);
    assert_eq!(findings(&world), ["MG0370 Namespace a", "MG0370 Pod b/p"]);
    // A full compilation keeps what is known about pods and namespaces.
    world.compiler.serve_older_peers(true);
    world.apply(Vec::new());
    assert!(world.last.resources.is_empty() && world.last.findings.is_empty(), "{:?}", world.last);
    world.apply(objects.iter().map(gone).collect());
    assert_eq!((world.findings().len(), world.keys().count()), (0, 0));
}

#[test]
fn a_pod_that_cannot_be_captured_is_refused() {
    let runs_in = |name: &str, class: &str| pod_with(name, |pod| pod.runtime_class = Some(class.to_owned()));
    let objects = [
        space("a", "strict"),
        pod_with("a/host", |pod| pod.host_network = true),
        labeled(pod_with("a/exempt", |pod| pod.host_network = true), "off"),
        runs_in("a/kata", "kata-qemu"),
        runs_in("a/sandbox", "gvisor"),
        runs_in("a/gpu", "nvidia"),
    ];
    let world = cluster(AmbientMode::Enabled, &objects);
    assert_eq!(findings(&world), ["MG0371 Pod a/host", "MG0371 Pod a/kata", "MG0371 Pod a/sandbox"]);
    let refused = Some("it uses the host network".to_owned());
    assert_eq!(mesh(&world, "a/host"), PodMesh { refused, ..PodMesh::default() });
    assert_eq!(["a/kata", "a/sandbox", "a/gpu"].map(|name| mesh(&world, name).mode), [Off, Off, Strict]);
}

#[test]
fn a_namespace_lists_the_starting_pods_that_differ_from_it() {
    let objects = [
        space("a", "strict"),
        starting("a/same"),
        labeled(starting("a/off"), "off"),
        labeled(starting("b/hard"), "strict"),
        labeled(starting("c/off"), "off"),
    ];
    let mut world = cluster(AmbientMode::Enabled, &objects);
    let with = |mode, pod: &str, own| Some(NamespaceMesh { mode, starting: vec![(pod.to_owned(), own)] });
    let expected = [with(Strict, "off", Off), with(Off, "hard", Strict), None];
    assert_eq!(["a", "b", "c"].map(|name| of_namespace(&world, name)), expected);
    world.apply(vec![put(labeled(pod("a/off"), "off")), gone(&starting("b/hard"))]);
    let expected = [Some(NamespaceMesh { mode: Strict, starting: Vec::new() }), None];
    assert_eq!(["a", "b"].map(|name| of_namespace(&world, name)), expected);
}

#[test]
fn of_too_many_starting_pods_the_scheduled_ones_are_listed() {
    let unscheduled = |n| pod_with(&format!("a/p{n}"), |pod| (pod.addresses, pod.node) = Default::default());
    let pods = (0..1100).map(unscheduled).chain([starting("a/z")]);
    let objects: Vec<Object> = pods.map(|pod| labeled(pod, "strict")).collect();
    let mesh = of_namespace(&cluster(AmbientMode::Enabled, &objects), "a").unwrap();
    assert_eq!((mesh.starting.len(), mesh.mode_of("z")), (1000, Strict));
    assert!(mesh.starting.is_sorted());
}

#[test]
fn the_setting_decides_what_is_published() {
    let policy = object(ObjectKind::NetworkPolicy, "a/deny", Spec::NetworkPolicy(Default::default()));
    let objects = [namespace("a", &[]), pod("a/p"), policy];
    assert_eq!(cluster(AmbientMode::Enabled, &objects).keys().count(), 3);

    let mut disabled = cluster(AmbientMode::Disabled, &objects);
    disabled.apply(vec![put(space("a", "strict"))]);
    assert_eq!((disabled.keys().count(), findings(&disabled)), (0, vec!["MG0374 Namespace a".to_owned()]));

    let mut directory = cluster(AmbientMode::WhenLabeled, &objects);
    assert_eq!(directory.keys().count(), 0);
    directory.apply(vec![put(space("a", "strict"))]);
    assert_eq!((directory.keys().count(), mesh(&directory, "a/p").mode), (4, Strict));
    // Its node must learn that the pod has left the mesh.
    directory.apply(vec![put(namespace("a", &[]))]);
    assert_eq!((directory.keys().count(), mesh(&directory, "a/p").mode), (3, Off));
}

#[test]
fn bypassed_policies_refuse_new_namespaces_and_leave_enrolled_ones_protected() {
    let objects = [space("a", "strict"), pod("a/p"), namespace("b", &[]), labeled(pod("b/p"), "strict")];
    let mut world = cluster(AmbientMode::Enabled, &objects);
    assert!(world.compiler.set_bypassed_policies(Some(CILIUM.to_owned())));
    world.apply(vec![put(space("c", "strict")), put(pod("c/p")), put(pod("a/new")), gone(&pod("b/p"))]);
    assert!(!world.compiler.set_bypassed_policies(Some(CILIUM.to_owned())));
    world.apply(vec![put(labeled(pod("b/next"), "strict"))]);
    let names = ["a/p", "a/new", "b/next", "c/p"];
    assert_eq!(names.map(|name| mesh(&world, name).mode), [Strict, Strict, Strict, Off]);
    assert!(mesh(&world, "c/p").refused.unwrap().starts_with(CILIUM));
    assert_eq!(of_namespace(&world, "c"), None);
    let expected = ["MG0372 Namespace c", "MG0372 Pod c/p", "MG0373 Namespace a", "MG0373 Namespace b"];
    assert_eq!(findings(&world), expected);

    // The next leader continues from the published namespaces.
    let mut next = cluster(AmbientMode::Enabled, &[]);
    let published = world.keys().filter(|key| key.kind == Kind::NamespaceMesh).map(|key| key.name.clone());
    next.compiler.resume_enrollment(published.chain(["deleted".into()]));
    next.compiler.set_bypassed_policies(Some(CILIUM.to_owned()));
    let resources = world.compiler.resources().clone();
    next.apply(world.compiler.into_objects().0);
    assert_eq!(*next.compiler.resources(), resources);
    assert_eq!(findings(&next), expected);
    assert!(next.compiler.enrolled_namespaces().iter().map(|name| &**name).eq(["a", "b"]));

    assert!(next.compiler.set_bypassed_policies(None));
    next.apply(Vec::new());
    assert_eq!((mesh(&next, "c/p").mode, next.findings().len()), (Strict, 0));
}

/// A policy for the named namespaces, and for those with the label `guarded`.
#[derive(Debug)]
struct Guarded(&'static [&'static str]);

impl PolicyScopes for Guarded {
    fn policy_in(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> Option<&str> {
        (self.0.contains(&namespace) || labels.is_none_or(|labels| labels.contains_key("guarded"))).then_some(CILIUM)
    }
}

fn found(policy: Option<Guarded>, checked: Instant) -> ForeignPolicies {
    let mut policies = ForeignPolicies::default();
    policies.known = policy.map(|policy| Arc::new(policy) as Arc<dyn PolicyScopes>);
    policies.checked = Some(checked);
    policies
}

#[test]
fn a_policy_follows_the_labels_of_a_namespace_and_counts_until_they_are_read() {
    let mut world = cluster(AmbientMode::Enabled, &[]);
    world.compiler.set_foreign_policies(found(Some(Guarded(&[])), Instant::now()));
    for (change, mode) in [
        (labeled(pod("a/p"), "strict"), Off),
        (namespace("a", &[("guarded", "")]), Off),
        (namespace("a", &[]), Strict),
        (namespace("a", &[("guarded", "")]), Off),
    ] {
        world.apply(vec![put(change)]);
        assert_eq!(mesh(&world, "a/p").mode, mode);
    }
}

#[test]
fn peers_learn_which_pods_outside_the_mesh_have_a_policy() {
    use ForeignPolicy::{Absent, Present, Unknown};
    let mut world = cluster(AmbientMode::Enabled, &[space("old", "strict"), namespace("a", &[]), namespace("b", &[])]);
    let names = ["a/p", "b/p", "old/p"];
    world.apply(Vec::from(names.map(|name| put(pod(name)))));
    let guarded = || found(Some(Guarded(&["a", "old"])), Instant::now());
    let mut incomplete = guarded();
    incomplete.unknown = Some("a kind cannot be listed".to_owned());
    for (policies, expected) in [
        (guarded(), [Present, Absent, Absent]),
        (incomplete, [Present, Unknown, Absent]),
        (found(None, Instant::now()), [Absent; 3]),
    ] {
        world.compiler.set_foreign_policies(policies);
        world.apply(Vec::new());
        assert_eq!(names.map(|name| foreign_policy(&world, name)), expected);
    }
}

#[test]
fn an_older_peer_closes_the_routes_that_would_bypass_a_policy() {
    let mesh_route = |namespace: &str, prefix| {
        let name = format!("{namespace}/web");
        let route = route(&name, &name, &[], vec![rule(prefix, &["web:80"])]);
        with_route(route, |route| (route.parents[0].group, route.parents[0].kind) = (String::new(), "Service".into()))
    };
    let settings = Settings { ambient: AmbientMode::Enabled, mesh: true, ..settings() };
    let objects = ["a", "b"].into_iter().flat_map(|name| {
        [
            namespace(name, &[]),
            pod(&format!("{name}/p")),
            service(&format!("{name}/web"), &["80"]),
            mesh_route(name, "/"),
        ]
    });
    let mut world = World::set(settings, Allocations::new(), objects.map(put).collect());
    world.compiler.set_foreign_policies(found(Some(Guarded(&["a"])), Instant::now()));
    let mut closed_after = |changes| {
        world.apply(changes);
        let needs = |name| &world.route(Kind::HttpRoute, name).expect("a route").needs;
        ["a/web", "b/web"].map(|name| needs(name).contains(&feature::FOREIGN_POLICIES))
    };
    assert_eq!(closed_after(Vec::new()), [false, false], "no client is enrolled");
    assert_eq!(closed_after(vec![put(space("clients", "strict"))]), [true, false]);
    assert_eq!(closed_after(vec![put(mesh_route("a", "/edited"))]), [true, false]);
    assert_eq!(closed_after(vec![gone(&pod("a/p"))]), [false, false], "the policy guards no pod");
    assert_eq!(closed_after(vec![put(pod("a/q"))]), [true, false]);
    assert_eq!(closed_after(vec![gone(&space("clients", "strict"))]), [false, false]);
}

#[test]
fn only_a_label_in_a_further_namespace_asks_for_a_check() {
    let world = cluster(AmbientMode::Enabled, &[space("old", "strict")]);
    let asks = |object| world.compiler.may_enroll(&[put(object)]);
    assert_eq!([space("new", "strict"), labeled(pod("new/p"), "permissive")].map(asks), [true; 2]);
    let others = [space("old", "permissive"), labeled(pod("old/p"), "strict"), space("new", "off"), pod("new/p")];
    assert_eq!(others.map(asks), [false; 4]);
}

#[test]
fn a_policy_refuses_only_its_namespaces_unless_they_were_enrolled_long_before() {
    let start = Instant::now();
    let minute = Duration::from_secs(60);
    let mut world = cluster(AmbientMode::Enabled, &[]);
    world.compiler.set_foreign_policies(found(None, start));
    world.apply(vec![put(space("old", "strict"))]);
    assert!(!world.compiler.set_foreign_policies(found(None, start + minute)));
    world.apply(vec![put(space("recent", "strict")), put(pod("recent/p"))]);
    // The next check ends late, as after an outage.
    let policies = found(Some(Guarded(&["old", "recent", "a"])), start + 2 * minute);
    assert!(world.compiler.set_foreign_policies(policies.clone()) && world.compiler.set_foreign_policies(policies));
    world.apply(vec![put(space("a", "strict")), put(pod("a/p")), put(space("b", "strict")), put(pod("b/p"))]);
    assert_eq!(["a/p", "recent/p", "b/p"].map(|name| mesh(&world, name).mode), [Off, Off, Strict]);
    let refused = ["MG0372 Namespace a", "MG0372 Namespace recent", "MG0372 Pod a/p", "MG0372 Pod recent/p"];
    assert_eq!(findings(&world), [&refused[..], &["MG0373 Namespace old"]].concat());
    assert_eq!(of_namespace(&world, "recent"), None);
}

#[test]
fn a_namespace_that_is_created_again_is_new() {
    let mut world = cluster(AmbientMode::Enabled, &[space("a", "strict")]);
    world.compiler.set_bypassed_policies(Some(CILIUM.to_owned()));
    world.apply(vec![gone(&space("a", "strict"))]);
    world.apply(vec![put(space("a", "strict"))]);
    assert_eq!(findings(&world), ["MG0372 Namespace a"]);
}

#[test]
fn a_policy_for_pods_needs_no_routes() {
    let world = cluster(AmbientMode::Enabled, &[authorization("a/all", &[], None)]);
    assert_eq!(world.condition(ObjectKind::AuthorizationPolicy, "a/all", "", "Accepted"), "True Accepted");
    assert!(world.findings().is_empty());
}
