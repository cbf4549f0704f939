//! Translation of NetworkPolicy and AuthorizationPolicy, including policies that fail closed.

use std::sync::Arc;

use meshgate_api::{Translated, translate};
use meshgate_core::intent::{AuthorizationPolicy, LabelRequirement, LabelSelector, Spec};
use meshgate_core::snapshot::{
    self, AuthorizationRule, AuthorizationSource, AuthorizationTarget, HttpAttributes, NetworkPeer, NetworkPolicy,
    NetworkPort, NetworkRule, PathRange, Transport,
};
use serde_json::{Value, json};

fn of_kind(version: &str, kind: &str, spec: Value) -> Translated {
    let meta = json!({"name": "x", "namespace": "n"});
    translate(json!({"apiVersion": version, "kind": kind, "metadata": meta, "spec": spec}), "")
}

fn fields(translated: &Translated) -> Vec<String> {
    translated.findings.iter().map(|finding| format!("{} {}", finding.code, finding.field)).collect()
}

fn network(spec: Value) -> (NetworkPolicy, Vec<String>) {
    let translated = of_kind("networking.k8s.io/v1", "NetworkPolicy", spec);
    let fields = fields(&translated);
    match translated.object.map(|object| object.spec) {
        Some(Spec::NetworkPolicy(policy)) => (policy, fields),
        other => panic!("{other:?} {fields:?}"),
    }
}

fn labelled(name: &str, value: &str) -> LabelSelector {
    LabelSelector { requirements: vec![LabelRequirement::In(name.into(), vec![value.into()])] }
}

#[test]
fn all_of_a_network_policy_arrives() {
    let (policy, found) = network(json!({
        "podSelector": {"matchLabels": {"app": "db"}},
        "policyTypes": ["Ingress", "Egress"],
        "ingress": [{
            "from": [
                {"podSelector": {"matchLabels": {"app": "web"}}},
                {"namespaceSelector": {"matchExpressions": [{"key": "team", "operator": "Exists"}]}},
                {"ipBlock": {"cidr": "172.17.0.0/16", "except": ["172.17.1.0/24"]}},
            ],
            "ports": [{"port": 6379}, {"protocol": "UDP", "port": 1, "endPort": 9}, {"port": "http"}, {"protocol": "SCTP"},
                      {"protocol": "UDP"}],
        }, {}],
    }));
    let range = |text: &str| text.parse().unwrap();
    let team = LabelSelector { requirements: vec![LabelRequirement::Exists("team".into())] };
    let peers = vec![
        NetworkPeer::Pods { namespaces: None, pods: labelled("app", "web") },
        NetworkPeer::Pods { namespaces: Some(team), pods: LabelSelector::default() },
        NetworkPeer::Addresses { range: range("172.17.0.0/16"), except: vec![range("172.17.1.0/24")] },
    ];
    let ports = vec![
        NetworkPort::Numbers(Transport::Tcp, 6379, 6379),
        NetworkPort::Numbers(Transport::Udp, 1, 9),
        NetworkPort::Named(Transport::Tcp, "http".into()),
        NetworkPort::Unknown,
        NetworkPort::Numbers(Transport::Udp, 0, u16::MAX),
    ];
    let ingress = Some(vec![NetworkRule { peers, ports }, NetworkRule::default()]);
    assert_eq!(policy, NetworkPolicy { pods: labelled("app", "db"), ingress, egress: Some(vec![]), audit: false });
    assert_eq!(found, [""; 0]);
}

#[test]
fn types_have_the_defaults_of_the_api_server() {
    let types = |spec: Value| {
        let (policy, found) = network(spec.clone());
        assert_eq!(found, [""; 0], "{spec}");
        (policy.ingress.map(|rules| rules.len()), policy.egress.map(|rules| rules.len()))
    };
    assert_eq!(types(json!({"podSelector": {}})), (Some(0), None), "default deny");
    assert_eq!(types(json!({"podSelector": {}, "egress": []})), (Some(0), None));
    assert_eq!(types(json!({"podSelector": {}, "egress": [{}]})), (Some(0), Some(1)));
    assert_eq!(types(json!({"podSelector": {}, "egress": [{}], "policyTypes": ["Ingress"]})), (Some(0), None));
    assert_eq!(types(json!({"podSelector": {}, "ingress": [{}], "policyTypes": ["Egress"]})), (None, Some(0)));
}

#[test]
fn a_network_policy_that_can_t_be_enforced_denies_and_says_so() {
    let rule = |rule: Value| json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [rule]});
    let from = |peer: Value| rule(json!({"from": [peer]}));
    let port = |port: Value| rule(json!({"ports": [port]}));
    for (spec, expected) in [
        (from(json!({})), "MG0013 spec.ingress[0].from[0]"),
        (from(json!({"ipBlock": {"cidr": "ten"}})), "MG0012 spec.ingress[0].from[0].ipBlock.cidr"),
        (from(json!({"podSelector": {}, "newer": 1})), "MG0015 spec.ingress[0].from[0].newer"),
        (from(json!({"podSelector": {}, "ipBlock": {"cidr": "10.0.0.0/8"}})), "MG0013 spec.ingress[0].from[0]"),
        (port(json!({"port": 0})), "MG0012 spec.ingress[0].ports[0].port"),
        (port(json!({"port": 9, "endPort": 8})), "MG0013 spec.ingress[0].ports[0].endPort"),
        (port(json!({"port": "a", "endPort": 8})), "MG0013 spec.ingress[0].ports[0].endPort"),
        (port(json!({"protocol": "QUIC"})), "MG0012 spec.ingress[0].ports[0].protocol"),
        (rule(json!({"to": []})), "MG0013 spec.ingress[0].to"),
    ] {
        let (policy, found) = network(spec.clone());
        assert_eq!(
            policy,
            NetworkPolicy { pods: labelled("app", "db"), ingress: Some(vec![]), egress: None, audit: false },
            "{spec}"
        );
        assert_eq!(found, [expected, "MG0016 "], "{spec}");
    }
    let (policy, found) = network(json!({"podSelector": 7}));
    let all = NetworkPolicy { ingress: Some(vec![]), egress: Some(vec![]), ..NetworkPolicy::default() };
    assert_eq!((policy, found.last().map(String::as_str)), (all, Some("MG0016 ")));
}

fn authorization(spec: Value) -> (AuthorizationPolicy, Vec<String>) {
    let translated = of_kind("meshgate.dev/v1alpha1", "AuthorizationPolicy", spec);
    let fields = fields(&translated);
    match translated.object.map(|object| object.spec) {
        Some(Spec::AuthorizationPolicy(policy)) => (policy, fields),
        other => panic!("{other:?} {fields:?}"),
    }
}

#[test]
fn all_of_an_authorization_policy_arrives() {
    let (policy, found) = authorization(json!({
        "targetRefs": [{"kind": "Pod", "selector": {"matchLabels": {"app": "cart"}}}],
        "action": "ALLOW",
        "rules": [{
            "sources": [
                {"type": "ServiceAccount", "serviceAccount": {"name": "web"}},
                {"type": "ServiceAccount", "serviceAccount": {"namespace": "other", "name": "*"}},
                {"type": "Gateway", "gateway": {"namespace": "edge", "name": "web"}},
            ],
            "networkAttributes": {"ports": [8080]},
            "httpAttributes": {"methods": ["GET"], "paths": [{"value": "/cart"}, {"type": "Exact", "value": "/%61"}]},
        }, {"sources": []}],
    }));
    let sources = vec![
        AuthorizationSource::ServiceAccount("n".into(), Some("web".into())),
        AuthorizationSource::ServiceAccount("other".into(), None),
        AuthorizationSource::Gateway("edge".into(), Some("web".into())),
    ];
    let paths = vec![PathRange::Prefix("/cart".into()), PathRange::Exact("/a".into())];
    let http = Some(Arc::new(HttpAttributes { methods: vec!["GET".into()], paths }));
    let rules = vec![
        AuthorizationRule { sources: Some(sources), ports: vec![8080], http },
        AuthorizationRule { sources: Some(vec![]), ..AuthorizationRule::default() },
    ];
    let expected = snapshot::AuthorizationPolicy {
        target: AuthorizationTarget::Pods(labelled("app", "cart")),
        rules,
        audit: false,
    };
    assert_eq!((policy, found), (AuthorizationPolicy { policy: expected, broken: None }, vec![]));

    let gateways = json!([{"kind": "Gateway", "name": "a"}, {"kind": "Gateway", "name": "b"}]);
    let (policy, found) = authorization(json!({"targetRefs": gateways}));
    let expected = AuthorizationTarget::Gateways(vec!["a".into(), "b".into()]);
    assert_eq!((policy.policy.target, policy.broken, found), (expected, None, vec![]));
}

#[test]
fn an_authorization_policy_that_can_t_be_enforced_denies_and_says_so() {
    let pods = json!({"kind": "Pod", "selector": {}});
    let rule = |rule: Value| json!({"targetRefs": [pods], "rules": [rule]});
    for (spec, expected) in [
        (json!({"rules": [{}]}), "spec.targetRefs"),
        (json!({"targetRefs": [pods, pods], "rules": [{}]}), "spec.targetRefs"),
        (json!({"targetRefs": [{"kind": "Pod", "name": "a"}]}), "spec.targetRefs[0]"),
        (json!({"targetRefs": [{"kind": "Service", "name": "a"}]}), "spec.targetRefs[0].kind"),
        (
            json!({"targetRefs": [{"kind": "Gateway", "name": "a"}], "rules": [{"sources": []}]}),
            "spec.rules[0].sources",
        ),
        (json!({"targetRefs": [pods], "action": "CUSTOM", "rules": [{}]}), "spec.action"),
        (json!({"targetRefs": [pods], "action": "DENY"}), "spec.rules"),
        (
            json!({"targetRefs": [pods], "action": "DENY", "rules": [{"httpAttributes": {}}]}),
            "spec.rules[0].networkAttributes.ports",
        ),
        (rule(json!({"notSources": null})), "spec.rules[0].notSources"),
        (rule(json!({"notSources": [starred()]})), "spec.rules[0].notSources[0].serviceAccount.namespace"),
        (rule(json!({"httpAttributes": {"headers": [{"name": "a"}]}})), "spec.rules[0].httpAttributes.headers[0]"),
        (
            rule(json!({"httpAttributes": {"notHeaders": [{"name": "Host", "value": "a"}]}})),
            "spec.rules[0].httpAttributes.notHeaders[0].name",
        ),
        (rule(json!({"source": []})), "spec.rules[0].source"),
        (rule(json!({"sources": [{"type": "SPIFFE"}]})), "spec.rules[0].sources[0].type"),
        (rule(json!({"sources": [{"type": "Gateway"}]})), "spec.rules[0].sources[0]"),
        (rule(json!({"httpAttributes": {"methods": ["get"]}})), "spec.rules[0].httpAttributes.methods[0]"),
        (rule(json!({"httpAttributes": {"paths": [{}]}})), "spec.rules[0].httpAttributes.paths[0].value"),
    ] {
        let (policy, found) = authorization(spec.clone());
        assert_eq!(policy.policy.rules, [], "{spec}");
        assert!(policy.broken.is_some_and(|why| why.contains(expected)), "{spec}");
        assert!(found[0].ends_with(&format!(" {expected}")) && found[1..] == ["MG0016 "], "{spec}: {found:?}");
    }
}

fn starred() -> Value {
    json!({"type": "ServiceAccount", "serviceAccount": {"namespace": "*", "name": "*"}})
}

#[test]
fn a_star_as_the_namespace_still_admits_nobody_and_gets_a_finding() {
    let (policy, found) =
        authorization(json!({"targetRefs": [{"kind": "Pod", "selector": {}}], "rules": [{"sources": [starred()]}]}));
    assert_eq!(policy.policy.rules[0].sources, Some(vec![AuthorizationSource::ServiceAccount("*".into(), None)]));
    assert!(policy.broken.is_none() && found[0].ends_with("serviceAccount.namespace"), "{found:?}");
}

#[test]
fn a_policy_with_a_wrong_type_still_closes_its_gateway() {
    let (policy, _) = authorization(json!({"targetRefs": [{"kind": "Gateway", "name": "a"}], "rules": "all"}));
    assert_eq!(policy.policy.target, AuthorizationTarget::Gateways(vec!["a".into()]));
    assert!(policy.broken.is_some());
}

#[test]
fn a_deny_with_an_invalid_selector_covers_the_pods_that_its_valid_part_selects() {
    let selector = json!({"matchLabels": {"app": "db"}, "matchExpressions": [{"key": "tier", "operator": "In"}]});
    let (policy, _) =
        authorization(json!({"targetRefs": [{"kind": "Pod", "selector": selector}], "action": "DENY", "rules": [{}]}));
    assert_eq!(policy.policy.target, AuthorizationTarget::Pods(labelled("app", "db")));
    assert!(policy.broken.is_some_and(|why| why.contains("matchExpressions[0].values")));
}

#[test]
fn a_deny_with_several_selectors_closes_the_pods_of_each() {
    let pods = |app: &str| json!({"kind": "Pod", "selector": {"matchLabels": {"app": app}}});
    let (policy, _) = authorization(json!({"action": "DENY", "targetRefs": [pods("a"), pods("b")], "rules": [{}]}));
    assert_eq!(policy.policy.target, AuthorizationTarget::Pods(Default::default()));
    assert!(policy.broken.is_some());
}

#[test]
fn a_misleading_pattern_is_reported_and_its_policy_stays_valid() {
    let rule = json!({"httpAttributes": {"paths": [{"value": "/{tenant}/admin"}], "headers": [{"name": "user-agent", "value": "*bot*"}]}});
    let spec = json!({"action": "DENY", "targetRefs": [{"kind": "Gateway", "name": "web"}], "rules": [rule]});
    let translated = of_kind("meshgate.dev/v1alpha1", "AuthorizationPolicy", spec);
    assert_eq!(
        fields(&translated),
        ["paths", "headers"].map(|it| format!("MG0018 spec.rules[0].httpAttributes.{it}[0].value"))
    );
    assert!(matches!(translated.object.unwrap().spec, Spec::AuthorizationPolicy(it) if it.broken.is_none()));
}

#[test]
fn a_node_selector_needs_a_condition() {
    for (selector, code) in [(json!({}), "MG0011"), (json!({"matchLabels": {}}), "MG0018")] {
        let translated = of_kind("meshgate.dev/v1alpha1", "GatewayParameters", json!({"nodeSelector": selector}));
        assert_eq!(fields(&translated), [format!("{code} spec.nodeSelector")]);
        assert_eq!(translated.object.is_none(), code == "MG0011");
    }
}

#[test]
fn the_status_shows_a_misleading_pattern_and_the_need_for_the_current_crd() {
    use meshgate_core::compile::{Allocations, Compiler, Settings};

    let targets = json!([{"kind": "Gateway", "name": "web"}]);
    let paths = json!([{"value": "/app?debug=1"}]);
    let listeners = json!([{"name": "http", "port": 80, "protocol": "HTTP"}]);
    let (standard, own) = ("gateway.networking.k8s.io/v1", "meshgate.dev/v1alpha1");
    let objects = [
        (standard, "GatewayClass", json!({"controllerName": "meshgate.dev/gateway-controller"})),
        (standard, "Gateway", json!({"gatewayClassName": "web", "listeners": listeners})),
        (
            own,
            "AuthorizationPolicy",
            json!({"targetRefs": targets, "rules": [{"httpAttributes": {"hosts": ["a.test"], "paths": paths}}]}),
        ),
        (
            own,
            "RoutePolicy",
            json!({"targetRefs": targets, "addresses": {"allow": ["10.0.0.1"]}, "exemptions": [{"paths": paths}]}),
        ),
    ];
    let changes = objects.map(|(version, kind, spec)| {
        let manifest = json!({"apiVersion": version, "kind": kind, "metadata": {"name": "web"}, "spec": spec});
        let read = meshgate_api::translation::translate(manifest, "");
        (read.name.unwrap(), read.object)
    });
    let compiled = Compiler::new(Settings::default(), Allocations::new()).compile(changes.into(), Vec::new());
    let statuses = format!("{:?}", compiled.statuses);
    assert_eq!(statuses.matches("status: true, reason: \"MisleadingPattern\"").count(), 2, "{statuses}");
    assert!(statuses.contains("write /app,") && statuses.contains("NeedsCurrentCRD"), "{statuses}");
}
