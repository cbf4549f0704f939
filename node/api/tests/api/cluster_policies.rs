//! ClusterNetworkPolicies, from their manifests to the verdicts of a table.

use meshgate_api::translation::translate;
use meshgate_core::compile::{AmbientMode, ForeignPolicies};
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{Key, Kind, Transport};
use meshgate_core::table::{Flow, Origin, Ruling};
use serde_json::{Value, json};

use crate::compiled::{CLIENT, Mesh, namespace};

const CART: &str = "10.0.0.2:8080";
const ALLOWED: &str = "allowed";

impl Mesh {
    fn verdict_for(&self, origin: Origin<'_>, to: &str, transport: Transport) -> String {
        assert!(self.table.has_policies(matches!(origin, Origin::Client(_))));
        describe(self.table.authorize(&flow(origin, to, transport), None).of_bytes())
    }

    fn verdict(&self) -> String {
        self.verdict_for(client(CLIENT), CART, Transport::Tcp)
    }
}

fn client(address: &str) -> Origin<'static> {
    Origin::Client(address.parse().unwrap())
}

fn flow<'a>(origin: Origin<'a>, to: &str, transport: Transport) -> Flow<'a> {
    Flow { origin, to: to.parse().unwrap(), transport, node: Some("a"), to_own_node: false }
}

/// `allowed`, or what the client sees and the name of the policy.
fn describe(ruling: &Ruling) -> String {
    match (ruling.denial, &ruling.policy) {
        (None, _) => ALLOWED.to_owned(),
        (Some(denial), None) => denial.name().to_owned(),
        (_, Some(policy)) => {
            format!("{} by {}", if ruling.is_silent_denial() { "dropped" } else { "refused" }, policy.name)
        }
    }
}

fn team(name: &str) -> Value {
    json!({"namespaces": {"matchLabels": {"team": name}}})
}

fn cluster_policy(name: &str, spec: Value) -> Value {
    let api = "policy.networking.k8s.io/v1beta1";
    json!({"apiVersion": api, "kind": "ClusterNetworkPolicy", "metadata": {"name": name}, "spec": spec})
}

/// A policy with one rule for each action, about the client's connections to the cart.
fn policy(direction: &str, name: &str, tier: &str, priority: u16, actions: &[&str]) -> Value {
    let (subject, side, peer) =
        if direction == "ingress" { ("shop", "from", "tools") } else { ("tools", "to", "shop") };
    let rules = Vec::from_iter(actions.iter().map(|action| json!({"action": action, side: [team(peer)]})));
    cluster_policy(name, json!({"tier": tier, "priority": priority, "subject": team(subject), direction: rules}))
}

fn network_policy(direction: &str, allows: bool) -> Value {
    let (namespace, kind) = if direction == "ingress" { ("shop", "Ingress") } else { ("tools", "Egress") };
    let rules = if allows { json!([{}]) } else { json!([]) };
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"namespace": namespace, "name": "own"},
        "spec": {"podSelector": {}, "policyTypes": [kind], direction: rules},
    })
}

/// An Admin policy with these egress rules, for all pods.
fn egress(rules: Value) -> Value {
    cluster_policy("out", json!({"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": rules}))
}

#[test]
fn the_tiers_decide_in_order_in_each_direction() {
    let cases = [
        (Some("Deny"), Some(true), Some("Accept"), "dropped by admin"),
        (Some("Accept"), Some(false), Some("Deny"), ALLOWED),
        (Some("Pass"), Some(false), Some("Accept"), "refused by own"),
        (Some("Pass"), Some(true), Some("Deny"), ALLOWED),
        (Some("Pass"), None, Some("Deny"), "dropped by baseline"),
        (None, None, Some("Accept"), ALLOWED),
        (None, None, Some("Pass"), ALLOWED),
    ];
    for direction in ["ingress", "egress"] {
        for (admin, own, baseline, expected) in cases {
            // The second rule of each policy must never be reached.
            let admin = admin.map(|action| policy(direction, "admin", "Admin", 9, &[action, "Deny"]));
            let baseline = baseline.map(|action| policy(direction, "baseline", "Baseline", 0, &[action, "Deny"]));
            let all = Vec::from_iter(
                [baseline, own.map(|allows| network_policy(direction, allows)), admin].into_iter().flatten(),
            );
            assert_eq!(Mesh::of(&all).verdict(), expected, "{all:?}");
        }
    }
}

#[test]
fn the_lower_priority_comes_first_and_then_the_name() {
    let admin = |name, priority, action| policy("ingress", name, "Admin", priority, &[action]);
    let mut mesh = Mesh::of(&[admin("b", 10, "Deny"), admin("c", 9, "Accept")]);
    assert_eq!(mesh.verdict(), ALLOWED);
    mesh.put(&[admin("c", 10, "Accept")]);
    assert_eq!(mesh.verdict(), "dropped by b");
    mesh.put(&[admin("a", 10, "Pass")]);
    assert_eq!(mesh.verdict(), ALLOWED);
    mesh.delete(ObjectKind::ClusterNetworkPolicy, "", "a");
    assert_eq!(mesh.verdict(), "dropped by b");
    ["b", "c"].into_iter().for_each(|name| mesh.delete(ObjectKind::ClusterNetworkPolicy, "", name));
    assert!(!mesh.table.has_policies(true));
}

#[test]
fn an_accept_lifts_neither_the_other_direction_nor_an_authorization_policy() {
    let accept = |direction| policy(direction, direction, "Admin", 0, &["Accept"]);
    assert_eq!(Mesh::of(&[accept("egress"), network_policy("ingress", false)]).verdict(), "refused by own");
    let authorization = json!({
        "apiVersion": "meshgate.dev/v1alpha1", "kind": "AuthorizationPolicy", "metadata": {"namespace": "shop", "name": "nobody"},
        "spec": {"targetRefs": [{"kind": "Pod", "selector": {}}], "rules": []},
    });
    assert_eq!(Mesh::of(&[accept("egress"), accept("ingress"), authorization]).verdict(), "refused by nobody");
}

#[test]
fn a_rule_matches_by_peer_and_by_port() {
    let pods = |app: &str| json!({"pods": {"podSelector": {"matchLabels": {"app": app}}}});
    let port = |protocol: &str, port: Value| Some(json!([{protocol: {"destinationPort": port}}]));
    let cases = [
        (pods("cart"), None, true),
        (pods("other"), None, false),
        (team("tools"), None, false),
        (json!({"networks": ["192.0.2.0/24", "10.0.0.0/30"]}), None, true),
        (json!({"networks": ["::/0"]}), None, false),
        (json!({"nodes": {}}), None, false),
        (team("shop"), port("tcp", json!({"number": 8080})), true),
        (team("shop"), port("tcp", json!({"number": 80})), false),
        (team("shop"), port("tcp", json!({"range": {"start": 8000, "end": 8080}})), true),
        (team("shop"), port("udp", json!({"number": 8080})), false),
        (team("shop"), port("sctp", json!({"number": 8080})), false),
        (team("shop"), Some(json!([{"destinationNamedPort": "web"}])), true),
        (team("shop"), Some(json!([{"destinationNamedPort": "admin"}])), false),
    ];
    for (peer, protocols, matches) in cases {
        let policy = egress(json!([{"name": "rule", "action": "Deny", "to": [peer], "protocols": protocols}]));
        assert_eq!(translate(policy.clone(), "").findings, []);
        assert_eq!(Mesh::of(std::slice::from_ref(&policy)).verdict() != ALLOWED, matches, "{policy}");
    }
}

#[test]
fn a_pod_reaches_itself_but_can_be_kept_from_its_node() {
    let mesh = Mesh::of(&[egress(json!([{"action": "Deny", "to": [{"networks": ["0.0.0.0/0"]}]}]))]);
    assert_eq!(mesh.verdict_for(client(CLIENT), "10.0.0.1:80", Transport::Tcp), ALLOWED);
    let to_node = Flow { to_own_node: true, ..flow(client(CLIENT), "192.0.2.1:80", Transport::Tcp) };
    assert_eq!(describe(mesh.table.authorize(&to_node, None).of_bytes()), "dropped by out");
}

#[test]
fn what_is_not_known_yet_may_be_denied_and_is_never_accepted() {
    let from_new_pod = |policies: &[Value]| Mesh::of(policies).verdict_for(client("10.0.0.9"), CART, Transport::Udp);
    let admin = |action| policy("ingress", "admin", "Admin", 0, &[action]);
    assert_eq!(from_new_pod(&[admin("Deny")]), "dropped by admin");
    assert_eq!(from_new_pod(&[admin("Accept"), network_policy("ingress", false)]), "refused by own");
    assert_eq!(from_new_pod(&[policy("egress", "admin", "Admin", 0, &["Deny"])]), "denied_unknown_client");

    for unread in ["shop", "tools"] {
        let mut mesh = Mesh::of(&[admin("Deny")]);
        mesh.delete(ObjectKind::Namespace, "", unread);
        assert_eq!(mesh.verdict(), "dropped by admin");
    }
    // If the first rule matches, the NetworkPolicy decides.
    let rules =
        json!([{"action": "Pass", "to": [team("shop")]}, {"action": "Accept", "to": [{"networks": ["10.0.0.0/8"]}]}]);
    let mut mesh = Mesh::of(&[egress(rules), network_policy("egress", false)]);
    mesh.delete(ObjectKind::Namespace, "", "shop");
    assert_eq!(mesh.verdict(), "refused by own");
}

#[test]
fn a_new_pod_gets_no_traffic_while_a_policy_may_protect_it() {
    let metadata = json!({"namespace": "shop", "name": "cart", "labels": {"kubernetes.io/service-name": "cart"}});
    let endpoint = json!({"addresses": ["10.0.0.7"], "nodeName": "a", "targetRef": {"kind": "Pod", "name": "new"}});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata,
        "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [endpoint],
    });
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"ports": [{"port": 8080}]}});
    for direction in ["ingress", "egress"] {
        for (action, expected) in [("Deny", "denied_unknown_pod"), ("Accept", ALLOWED)] {
            let mesh = Mesh::of(&[service.clone(), slice.clone(), policy(direction, "admin", "Admin", 0, &[action])]);
            assert_eq!(
                mesh.verdict_for(client(CLIENT), "10.0.0.7:8080", Transport::Tcp),
                expected,
                "{direction} {action}"
            );
        }
    }
}

#[test]
fn an_invalid_policy_names_its_fault_and_opens_nothing() {
    let without_values = json!({"namespaces": {"matchExpressions": [{"key": "a", "operator": "NotIn", "values": []}]}});
    let faults = [
        ("/spec/subject", without_values.clone(), "spec.subject.namespaces.matchExpressions[0].values"),
        ("/spec/ingress/0/from/0", without_values, "spec.ingress[0].from[0].namespaces.matchExpressions[0].values"),
        ("/spec/tier", json!("admin"), "spec.tier"),
        ("/spec/priority", json!(1001), "spec.priority"),
        ("/spec/priority", json!("high"), "spec.priority"),
        ("/spec/subject", json!({}), "spec.subject"),
        ("/spec/ingress/0/action", json!("Allow"), "spec.ingress[0].action"),
        ("/spec/ingress/0/from", json!([]), "spec.ingress[0].from"),
        ("/spec/ingress/0/from/0", json!({}), "spec.ingress[0].from[0]"),
        ("/spec/ingress/0/from/0", json!({"namespace": {}}), "spec.ingress[0].from[0].namespace"),
        ("/spec/ingress/0/from/0", json!({"networks": ["10.0.0.0/8"]}), "spec.ingress[0].from[0]"),
    ];
    for (pointer, value, field) in faults {
        for action in ["Accept", "Deny", "Pass"] {
            let mut invalid = policy("ingress", "admin", "Admin", 0, &[action]);
            *invalid.pointer_mut(pointer).unwrap() = value.clone();
            let findings = translate(invalid.clone(), "").findings;
            assert_eq!((&*findings[0].field, findings.last().unwrap().code), (field, "MG0016"), "{findings:?}");
            let mesh = Mesh::of(&[invalid.clone(), network_policy("ingress", action != "Accept")]);
            assert_ne!(mesh.verdict(), ALLOWED, "{invalid}");
        }
    }
}

#[test]
fn a_faulty_rule_leaves_the_other_rules_and_other_pods_alone() {
    let mut invalid = policy("ingress", "admin", "Admin", 0, &["Accept", "Deny"]);
    invalid["spec"]["ingress"][1]["protocols"] = json!([{"icmp": {}}]);
    assert_eq!(Mesh::of(&[invalid.clone()]).verdict(), ALLOWED);
    invalid["spec"]["ingress"] = json!(7);
    invalid["spec"]["subject"] = team("other");
    assert_eq!(Mesh::of(&[invalid]).verdict(), ALLOWED);
}

#[test]
fn a_policy_in_audit_mode_only_reports() {
    let mut audited = policy("ingress", "admin", "Admin", 0, &["Deny"]);
    audited["metadata"]["annotations"] = json!({"meshgate.dev/audit": "true"});
    let Mesh { table, .. } = Mesh::of(&[audited]);
    assert!(table.has_audit_policies() && !table.has_policies(true));
    let flow = flow(client(CLIENT), CART, Transport::Tcp);
    assert_eq!(describe(table.authorize_audited(&flow, None).of_bytes()), "dropped by admin");
}

#[test]
fn without_a_mesh_it_applies_only_to_a_gateway_with_a_network_identity() {
    let mut mesh = Mesh::with(AmbientMode::Disabled, &[policy("ingress", "admin", "Admin", 0, &["Deny"])]);
    assert!(mesh.compiler.compiled_resources().is_empty());
    let api = "gateway.networking.k8s.io/v1";
    let metadata = json!({"namespace": "edge", "name": "web"});
    let parameters = |team: &str| {
        let spec = json!({"networkPolicy": {"namespaceLabels": {"team": team}}});
        json!({"apiVersion": "meshgate.dev/v1alpha1", "kind": "GatewayParameters", "metadata": metadata, "spec": spec})
    };
    let reference = json!({"group": "meshgate.dev", "kind": "GatewayParameters", "namespace": "edge", "name": "web"});
    let class = json!({"controllerName": "meshgate.dev/gateway-controller", "parametersRef": reference});
    let gateway = json!({"gatewayClassName": "own", "listeners": [{"name": "http", "port": 80, "protocol": "HTTP"}]});
    mesh.put(&[
        json!({"apiVersion": api, "kind": "GatewayClass", "metadata": {"name": "own"}, "spec": class}),
        json!({"apiVersion": api, "kind": "Gateway", "metadata": metadata, "spec": gateway}),
    ]);
    let gateways = [Key::new(Kind::Gateway, "edge", "web")];
    for (team, expected) in [("tools", "dropped by admin"), ("other", ALLOWED)] {
        mesh.put(&[parameters(team)]);
        assert_eq!(mesh.verdict_for(Origin::Gateways(&gateways), CART, Transport::Tcp), expected);
    }
    // The subject is selected by the labels of its namespace, which only this policy needs.
    let is_published =
        |mesh: &Mesh| mesh.compiler.compiled_resources().contains_key(&Key::new(Kind::Namespace, "", "shop"));
    assert!(is_published(&mesh));
    mesh.delete(ObjectKind::ClusterNetworkPolicy, "", "admin");
    assert!(!is_published(&mesh));
}

#[test]
fn older_peers_are_reported_until_they_are_gone() {
    let mut mesh = Mesh::of(&[policy("ingress", "admin", "Admin", 0, &["Deny"])]);
    for (has_older_peers, expected) in [(true, &["MG0364"][..]), (false, &[])] {
        let mut policies = ForeignPolicies::default();
        policies.has_older_peers = has_older_peers;
        assert!(mesh.compiler.set_foreign_policies(policies));
        mesh.apply(Vec::new());
        // A class makes the compiler compile everything again.
        let class = json!({"controllerName": format!("example.com/{has_older_peers}")});
        mesh.put(&[json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": {"name": "a"}, "spec": class})]);
        assert_eq!((mesh.codes(), mesh.verdict()), (expected.to_vec(), "dropped by admin".to_owned()));
    }
}

/// The Service `shop/cart`, and a route to it from this parent.
fn routed_cart(parent: Value) -> [Value; 3] {
    let metadata = json!({"namespace": "shop", "name": "cart", "labels": {"kubernetes.io/service-name": "cart"}});
    let service =
        json!({"clusterIP": "10.96.0.9", "selector": {"app": "cart"}, "ports": [{"port": 80, "targetPort": 8080}]});
    let route = json!({"parentRefs": [parent], "rules": [{"backendRefs": [{"name": "cart", "port": 80}]}]});
    [
        json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service}),
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata, "addressType": "IPv4",
            "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.0.0.2"], "nodeName": "a"}],
        }),
        json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute", "metadata": metadata, "spec": route}),
    ]
}

#[test]
fn a_gateway_without_a_network_identity_that_gets_past_a_deny_is_reported() {
    let api = "gateway.networking.k8s.io/v1";
    let listener =
        json!({"name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": {"namespaces": {"from": "All"}}});
    let class = json!({"controllerName": "meshgate.dev/gateway-controller"});
    let mut mesh = Mesh::of(&[
        json!({"apiVersion": api, "kind": "GatewayClass", "metadata": {"name": "own"}, "spec": class}),
        json!({
            "apiVersion": api, "kind": "Gateway", "metadata": {"namespace": "tools", "name": "web"},
            "spec": {"gatewayClassName": "own", "listeners": [listener]},
        }),
        policy("ingress", "deny", "Baseline", 5, &["Deny"]),
    ]);
    let is_reported = |mesh: &Mesh| mesh.codes().contains(&"MG0357");
    assert!(!is_reported(&mesh));
    mesh.put(&routed_cart(json!({"namespace": "tools", "name": "web"})));
    let [finding] = &mesh.findings[&ObjectRef::new(ObjectKind::ClusterNetworkPolicy, "", "deny")][..] else { panic!() };
    assert!(finding.code == "MG0357" && finding.message.contains("tools/web reaches them"), "{finding:?}");

    for (tier, action, expected) in [("Admin", "Accept", false), ("Baseline", "Pass", false), ("Admin", "Pass", true)] {
        mesh.put(&[policy("ingress", "first", tier, 1, &[action])]);
        assert_eq!(is_reported(&mesh), expected, "{tier} {action}");
    }
    mesh.put(&[network_policy("ingress", true)]);
    assert!(!is_reported(&mesh), "a NetworkPolicy comes before the Baseline tier");
    mesh.delete(ObjectKind::NetworkPolicy, "shop", "own");
    for name in ["shop", "tools"] {
        mesh.put(&[json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}})]);
        assert!(!is_reported(&mesh), "{name} has lost its label");
        mesh.put(&[namespace(name)]);
        assert!(is_reported(&mesh), "{name} has its label again");
    }
    mesh.delete(ObjectKind::ClusterNetworkPolicy, "", "deny");
    assert!(!is_reported(&mesh));
    mesh.put(&[policy("ingress", "deny", "Baseline", 5, &["Deny"])]);
    assert!(is_reported(&mesh));
    mesh.delete(ObjectKind::HttpRoute, "shop", "cart");
    assert!(!is_reported(&mesh));
}

#[test]
fn the_way_through_a_mesh_route_has_the_network_policies_of_the_pods() {
    let mut mesh = Mesh::of(&routed_cart(json!({"group": "", "kind": "Service", "name": "cart"})));
    let restrictions = |mesh: &Mesh| {
        let paths = mesh.table.paths_to(&Key::new(Kind::Service, "shop", "cart")).unwrap();
        paths.into_iter().find(|path| !path.rule.is_empty()).unwrap().restrictions
    };
    assert_eq!(restrictions(&mesh), [""; 0]);
    mesh.put(&[network_policy("ingress", false)]);
    assert_eq!(restrictions(&mesh), ["NetworkPolicy of the pods"]);
    mesh.put(&[network_policy("ingress", true)]);
    assert_eq!(restrictions(&mesh), [""; 0]);
    mesh.put(&[policy("ingress", "deny", "Admin", 5, &["Deny"])]);
    assert_eq!(restrictions(&mesh), ["ClusterNetworkPolicy of the pods"]);
}

#[test]
fn a_policy_is_listed_only_for_the_namespaces_that_it_selects() {
    let mesh = Mesh::of(&[policy("ingress", "deny", "Admin", 5, &["Deny"])]);
    let name = ObjectRef::new(ObjectKind::ClusterNetworkPolicy, "", "deny");
    for (namespace, expected) in [("shop", true), ("tools", false), ("undeclared", false)] {
        assert_eq!(mesh.compiler.is_policy_of_namespace(&name, namespace), expected, "{namespace}");
        let described = mesh.compiler.policies_of(&ObjectRef::new(ObjectKind::Namespace, "", namespace));
        assert_eq!(described.contains(&name), expected, "{namespace}");
    }
}
