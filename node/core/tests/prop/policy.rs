//! Property: the policy verdicts of an incrementally updated table agree with a naive reading of the NetworkPolicy and
//! AuthorizationPolicy documentation.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::*;
use meshgate_core::table::{Flow, Origin, ResourceChange, Table};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

const NAMESPACES: [&str; 2] = ["n1", "n2"];
const NODES: [&str; 2] = ["m1", "m2"];
const PORTS: [u16; 3] = [80, 81, 82];

fn labels() -> impl Strategy<Value = Labels> {
    let all = vec![("app", "a"), ("app", "b"), ("team", "a"), ("team", "b")];
    // The last value of a name wins, as in a map.
    subsequence(all, 0..3).prop_map(|some| some.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect())
}

fn selector() -> impl Strategy<Value = LabelSelector> {
    let name = || select(vec!["app", "team"]).prop_map(str::to_owned);
    let values = || subsequence(vec!["a".to_owned(), "b".to_owned()], 1..=2);
    let requirement = prop_oneof![
        3 => (name(), values()).prop_map(|(name, values)| LabelRequirement::In(name, values)),
        1 => (name(), values()).prop_map(|(name, values)| LabelRequirement::NotIn(name, values)),
        1 => name().prop_map(LabelRequirement::Exists),
        1 => name().prop_map(LabelRequirement::DoesNotExist),
    ];
    vec(requirement, 0..2).prop_map(|requirements| LabelSelector { requirements })
}

fn transport() -> impl Strategy<Value = Transport> {
    prop_oneof![4 => Just(Transport::Tcp), 1 => Just(Transport::Udp)]
}

fn pods() -> impl Strategy<Value = (Key, Resource)> {
    let names = (select(&NAMESPACES[..]), select(vec!["p1", "p2", "p3"]));
    let ports = subsequence(PORTS.to_vec(), 0..3);
    (names, 1_u8..5, labels(), ports, select(&NODES[..]), option::of(0_i64..2)).prop_map(
        |((namespace, name), last, labels, ports, node, created)| {
            let named = |port: u16| NamedPort { name: format!("p{}", port % 2), port, transport: Transport::Tcp };
            let workload = Workload {
                addresses: vec![IpAddr::from([10, 0, 0, last])],
                node: node.to_owned(),
                service_account: format!("{name}-account"),
                created,
                labels,
                ports: ports.into_iter().map(named).collect(),
                ..Workload::default()
            };
            (Key::new(Kind::Workload, namespace, name), Resource::Workload(workload))
        },
    )
}

fn network_policies() -> impl Strategy<Value = (Key, Resource)> {
    let range = |text: &str| -> Cidr { text.parse().unwrap() };
    let ranges = [range("10.0.0.0/8"), range("10.0.0.2/31"), range("10.0.0.3/32")];
    let peer = prop_oneof![
        4 => (option::of(selector()), selector()).prop_map(|(namespaces, pods)| NetworkPeer::Pods { namespaces, pods }),
        2 => (select(ranges.to_vec()), subsequence(ranges.to_vec(), 0..2))
            .prop_map(|(range, except)| NetworkPeer::Addresses { range, except }),
        1 => Just(NetworkPeer::Unknown),
    ];
    let port = prop_oneof![
        3 => (transport(), select(&PORTS[..]), 0_u16..2)
            .prop_map(|(transport, first, more)| NetworkPort::Numbers(transport, first, first + more)),
        2 => transport().prop_map(|transport| NetworkPort::Named(transport, "p1".to_owned())),
        1 => Just(NetworkPort::Unknown),
    ];
    let rule = (vec(peer, 0..3), vec(port, 0..2)).prop_map(|(peers, ports)| NetworkRule { peers, ports });
    let rules = option::weighted(0.7, vec(rule, 0..3));
    (select(&NAMESPACES[..]), select(vec!["q1", "q2"]), selector(), rules.clone(), rules).prop_map(
        |(namespace, name, pods, ingress, egress)| {
            let policy = NetworkPolicy { pods, ingress, egress, audit: false };
            (Key::new(Kind::NetworkPolicy, namespace, name), Resource::NetworkPolicy(policy))
        },
    )
}

fn authorization_policies() -> impl Strategy<Value = (Key, Resource)> {
    let source = prop_oneof![
        3 => (select(&NAMESPACES[..]), option::of(select(vec!["p1-account", "p2-account"])))
            .prop_map(|(of, name)| AuthorizationSource::ServiceAccount(of.to_owned(), name.map(str::to_owned))),
        1 => option::of(select(vec!["web", "other"]))
            .prop_map(|name| AuthorizationSource::Gateway("edge".to_owned(), name.map(str::to_owned))),
        1 => Just(AuthorizationSource::Unknown),
    ];
    let paths = vec![PathRange::Exact("/a".to_owned()), PathRange::Prefix("/b".to_owned()), PathRange::Unknown];
    let methods = vec!["GET".to_owned(), "POST".to_owned()];
    let http = (subsequence(methods, 0..2), subsequence(paths, 0..3))
        .prop_map(|(methods, paths)| Arc::new(HttpAttributes { methods, paths }));
    let rule = (option::of(vec(source, 0..3)), subsequence(PORTS.to_vec(), 0..2), option::of(http))
        .prop_map(|(sources, ports, http)| AuthorizationRule { sources, ports, http });
    let target = prop_oneof![
        3 => selector().prop_map(AuthorizationTarget::Pods),
        1 => Just(AuthorizationTarget::Gateways(vec!["web".to_owned()])),
    ];
    (select(vec!["n1", "n2", "edge"]), select(vec!["a1", "a2"]), target, vec(rule, 0..3)).prop_map(
        |(namespace, name, target, rules)| {
            let policy = AuthorizationPolicy { target, rules, audit: false };
            (Key::new(Kind::AuthorizationPolicy, namespace, name), Resource::AuthorizationPolicy(policy))
        },
    )
}

fn namespaces() -> impl Strategy<Value = (Key, Resource)> {
    (select(&NAMESPACES[..]), labels())
        .prop_map(|(name, labels)| (Key::new(Kind::Namespace, "", name), Resource::Namespace(labels)))
}

pub type World = BTreeMap<Key, Arc<Resource>>;
pub type Pod<'w> = (&'w Key, &'w Workload);

/// The newest pod with this address.
pub fn pod(world: &World, ip: IpAddr) -> Option<Pod<'_>> {
    let having = world.iter().filter_map(|(key, resource)| match &**resource {
        Resource::Workload(workload) if workload.addresses.contains(&ip) => Some((key, workload)),
        _ => None,
    });
    having.min_by_key(|(key, workload)| (Reverse(workload.created), *key))
}

fn selects(selector: &LabelSelector, labels: &Labels) -> bool {
    let labels: BTreeMap<&str, &str> = labels.iter().collect();
    selector.requirements.iter().all(|requirement| match requirement {
        LabelRequirement::In(name, any) => labels.get(&**name).is_some_and(|value| any.contains(&(*value).to_owned())),
        LabelRequirement::NotIn(name, any) => {
            !labels.get(&**name).is_some_and(|value| any.contains(&(*value).to_owned()))
        }
        LabelRequirement::Exists(name) => labels.contains_key(&**name),
        LabelRequirement::DoesNotExist(name) => !labels.contains_key(&**name),
    })
}

/// The policies of a pod's namespace that select it.
fn policies_of<'w>(world: &'w World, (key, workload): Pod<'_>) -> Vec<&'w NetworkPolicy> {
    let mut all = Vec::new();
    for (policy, resource) in world {
        if let Resource::NetworkPolicy(declared) = &**resource
            && policy.namespace == key.namespace
            && selects(&declared.pods, &workload.labels)
        {
            all.push(declared);
        }
    }
    all
}

/// A connection: its source and destination.
struct Dialled<'w> {
    world: &'w World,
    to: SocketAddr,
    transport: Transport,
}

impl Dialled<'_> {
    fn rule_allows(&self, rule: &NetworkRule, policy: &str, other: IpAddr) -> bool {
        let party = pod(self.world, other);
        let peer = rule.peers.iter().any(|peer| match peer {
            NetworkPeer::Pods { namespaces, pods } => party.is_some_and(|(key, workload)| {
                let labels = match self.world.get(&Key::new(Kind::Namespace, "", &key.namespace)).map(|one| &**one) {
                    Some(Resource::Namespace(labels)) => labels.clone(),
                    _ => Labels::default(),
                };
                let there = namespaces.as_ref().map_or(*key.namespace == *policy, |named| selects(named, &labels));
                there && selects(pods, &workload.labels)
            }),
            NetworkPeer::Addresses { range, except } => {
                range.contains(other) && except.iter().all(|range| !range.contains(other))
            }
            NetworkPeer::Unknown => false,
        });
        let port = rule.ports.iter().any(|port| match port {
            NetworkPort::Numbers(of, first, last) => {
                *of == self.transport && *first <= self.to.port() && self.to.port() <= *last
            }
            NetworkPort::Named(of, name) => {
                let ports = pod(self.world, self.to.ip()).map(|(_, workload)| workload.ports.clone());
                let named = NamedPort { name: name.clone(), port: self.to.port(), transport: *of };
                *of == self.transport && ports.is_some_and(|ports| ports.contains(&named))
            }
            NetworkPort::Unknown => false,
        });
        (peer || rule.peers.is_empty()) && (port || rule.ports.is_empty())
    }

    /// "By default, a pod is non-isolated [...]; a pod is isolated if there is any NetworkPolicy that both selects the
    /// pod and has [the direction] in its policyTypes."
    fn network(&self, client: IpAddr, node: Option<&str>) -> bool {
        let (from, to) = (pod(self.world, client), pod(self.world, self.to.ip()));
        if from.is_some() && from.map(|(key, _)| key) == to.map(|(key, _)| key) {
            return true;
        }
        let some_egress = self
            .world
            .values()
            .any(|resource| matches!(&**resource, Resource::NetworkPolicy(NetworkPolicy { egress: Some(_), .. })));
        let leaves = match from {
            None => !some_egress,
            Some(from) => {
                let all: Vec<_> = policies_of(self.world, from).iter().filter_map(|one| one.egress.clone()).collect();
                let to_node = to.is_none() && node == Some(&*from.1.node);
                let mut rules = all.iter().flatten();
                all.is_empty() || to_node || rules.any(|rule| self.rule_allows(rule, &from.0.namespace, self.to.ip()))
            }
        };
        let arrives = to.is_none_or(|to| {
            let all: Vec<_> = policies_of(self.world, to).iter().filter_map(|one| one.ingress.clone()).collect();
            let mut rules = all.iter().flatten();
            all.is_empty() || rules.any(|rule| self.rule_allows(rule, &to.0.namespace, client))
        });
        leaves && arrives
    }
}

/// "A request is allowed if and only if it matches at least one rule in any ALLOW policy targeting the workload. If no
/// authorization policies exist for a workload [...], traffic is permitted."
fn authorized(
    world: &World,
    (namespace, is_target): (&str, impl Fn(&AuthorizationTarget) -> bool),
    is_source: impl Fn(&AuthorizationSource) -> bool,
    (port, method, path): (u16, &str, &str),
) -> bool {
    let of = world.iter().filter(|(key, _)| *key.namespace == *namespace).map(|(_, resource)| &**resource);
    let targeting: Vec<&AuthorizationPolicy> = of
        .filter_map(|resource| match resource {
            Resource::AuthorizationPolicy(policy) if is_target(&policy.target) => Some(policy),
            _ => None,
        })
        .collect();
    let matches = |rule: &AuthorizationRule| {
        let source = rule.sources.as_ref().is_none_or(|any| any.iter().any(&is_source));
        let http = rule.http.as_ref().is_none_or(|http| {
            let path = http.paths.iter().any(|known| match known {
                PathRange::Exact(exact) => path == exact,
                PathRange::Prefix(prefix) => path == prefix || path.starts_with(&format!("{prefix}/")),
                PathRange::Unknown => false,
            });
            (http.methods.is_empty() || http.methods.iter().any(|known| known == method))
                && (http.paths.is_empty() || path)
        });
        source && http && (rule.ports.is_empty() || rule.ports.contains(&port))
    };
    targeting.is_empty() || targeting.iter().flat_map(|policy| &policy.rules).any(matches)
}

fn check(table: &Table, world: &World) -> Result<(), TestCaseError> {
    let gateway = Key::new(Kind::Gateway, "edge", "web");
    let asks = [("GET", "/a"), ("POST", "/b/c"), ("PUT", "/bc")];
    let is_gateway = |name: &Option<String>| name.as_deref().is_none_or(|name| name == "web");
    for port in PORTS {
        for (method, path) in asks {
            let targets = |target: &AuthorizationTarget| matches!(target, AuthorizationTarget::Gateways(_));
            let expected = authorized(world, ("edge", targets), |_| false, (port, method, path));
            prop_assert_eq!(table.judge_entering(&gateway, port).of_request(method, path).is_ok(), expected);
        }
    }
    // The last address of each list belongs to no pod.
    let ips: Vec<IpAddr> = (1..6).map(|last| IpAddr::from([10, 0, 0, last])).collect();
    for ((to, port), transport) in ips.iter().flat_map(|ip| PORTS.map(|port| (*ip, port))).zip([Transport::Tcp; 15]) {
        let to = SocketAddr::new(to, port);
        let dialled = Dialled { world, to, transport };
        let pod_targets = |target: &AuthorizationTarget| match target {
            AuthorizationTarget::Pods(selector) => {
                pod(world, to.ip()).is_some_and(|to| selects(selector, &to.1.labels))
            }
            AuthorizationTarget::Gateways(_) => false,
        };
        let namespace = pod(world, to.ip()).map_or("", |(key, _)| &*key.namespace);
        for (method, path) in asks {
            let asked = (port, method, path);
            let from_gateway = |source: &AuthorizationSource| matches!(source, AuthorizationSource::Gateway(_, name) if is_gateway(name));
            let expected = authorized(world, (namespace, &pod_targets), from_gateway, asked);
            let flow = Flow {
                origin: Origin::Gateways(std::slice::from_ref(&gateway)),
                to,
                transport,
                node: None,
                to_own_node: false,
            };
            prop_assert_eq!(table.judge(&flow).of_request(method, path).is_ok(), expected, "{:?}", flow);
            for client in &ips {
                let account = |source: &AuthorizationSource| {
                    pod(world, *client).is_some_and(|(key, workload)| match source {
                        AuthorizationSource::ServiceAccount(of, name) => {
                            *key.namespace == **of && name.as_ref().is_none_or(|name| *name == workload.service_account)
                        }
                        _ => false,
                    })
                };
                let expected = dialled.network(*client, Some("m1"))
                    && authorized(world, (namespace, &pod_targets), account, asked);
                let flow = Flow { origin: Origin::Client(*client), to, transport, node: Some("m1"), to_own_node: true };
                prop_assert_eq!(table.judge(&flow).of_request(method, path).is_ok(), expected, "{:?}", flow);
            }
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn verdicts_are_those_of_a_naive_reading(
        steps in vec(
            vec((
                prop_oneof![
                    6 => pods(), 1 => namespaces(), 3 => network_policies(), 2 => authorization_policies(),
                ],
                prop::bool::weighted(0.85),
            ), 1..10),
            1..5,
        ),
    ) {
        let mut table = Table::default();
        let mut world = World::new();
        for step in steps {
            let mut changes: Vec<ResourceChange> = Vec::new();
            for ((key, resource), stays) in step {
                let resource = stays.then(|| Arc::new(resource));
                match &resource {
                    Some(resource) => drop(world.insert(key.clone(), Arc::clone(resource))),
                    None => drop(world.remove(&key)),
                }
                changes.push((key, resource));
            }
            let (next, held) = table.update(SnapshotId::default(), &changes);
            prop_assert!(held.is_empty(), "{:?}", held);
            prop_assert!(!Arc::ptr_eq(table.judges_by(), next.judges_by()), "whoever keeps verdicts must see it");
            check(&next, &world)?;
            let has = |kind| world.keys().any(|key| key.kind == kind);
            let authorizes = has(Kind::AuthorizationPolicy);
            prop_assert_eq!(next.has_policies(false), authorizes);
            prop_assert_eq!(next.has_policies(true), authorizes || has(Kind::NetworkPolicy));
            table = next;
        }
    }
}

/// Changing a pod or a policy visits no other pod.
#[test]
fn what_a_change_costs_does_not_grow_with_pods() {
    let pod = |n: u8| {
        let workload = Workload { addresses: vec![IpAddr::from([10, 1, n, 1])], ..Workload::default() };
        (Key::new(Kind::Workload, "n1", &format!("p{n}")), Some(Arc::new(Resource::Workload(workload))))
    };
    let policy =
        (Key::new(Kind::NetworkPolicy, "n1", "q"), Some(Arc::new(Resource::NetworkPolicy(Default::default()))));
    let costs = [2_u8, 200].map(|pods| {
        let (table, _) = Table::default().update(SnapshotId::default(), &(0..pods).map(pod).collect::<Vec<_>>());
        let (with_policy, _) = table.update(SnapshotId::default(), std::slice::from_ref(&policy));
        let (with_pod, _) = with_policy.update(SnapshotId::default(), &[pod(250)]);
        (with_policy.touched(), with_pod.touched())
    });
    assert_eq!(costs, [(1, 1); 2]);
}
