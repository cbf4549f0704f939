//! Reads the scope of a cluster-wide policy, in the format of each pod network.
//!
//! A policy is bypassed between two enrolled pods, so it is enough to keep its subjects out of the mesh.

use kube::core::ApiResource;
use meshgate_core::object::ObjectKind;
use serde_json::Value;

use super::expression::{self, Subject};
use super::scope::{NAME_LABEL, Scope, Test};

/// Cilium's labels of endpoints that are no pods.
const CILIUM_NO_PODS: [&str; 4] = ["reserved:host", "reserved:remote-node", "reserved:health", "reserved:ingress"];

/// AdminNetworkPolicy, BaselineAdminNetworkPolicy, and the ClusterNetworkPolicy of Kubernetes and of EKS.
pub(super) fn admin(policy: &Value) -> Scope {
    let subject = &policy["spec"]["subject"];
    subject.get("namespaces").map_or_else(|| namespaces(&subject["pods"]), selector)
}

/// Whether meshgate enforces a policy itself: a ClusterNetworkPolicy in a version that it reads, without the peers
/// that only the pod network can resolve.
pub(super) fn is_enforced(resource: &ApiResource, policy: &Value) -> bool {
    let kind = ObjectKind::ClusterNetworkPolicy;
    let mut peers = items(&policy["spec"]["egress"]).iter().flat_map(|rule| items(&rule["to"]));
    (&*resource.group, &*resource.plural) == (kind.group(), kind.plural())
        && kind.versions().contains(&&*resource.version)
        && peers.all(|peer| peer["nodes"].is_null() && peer["domainNames"].is_null())
}

/// Antrea's ClusterNetworkPolicy. Either the policy or each of its rules has subjects.
pub(super) fn antrea(policy: &Value) -> Scope {
    let peer = |peer: &Value| {
        let namespace = peer["serviceAccount"]["namespace"].as_str().or(peer["service"]["namespace"].as_str());
        match namespace {
            Some(name) => Scope::namespace(name),
            None if peer["nodeSelector"].is_object() => Scope::Nowhere,
            None => namespaces(peer),
        }
    };
    let spec = &policy["spec"];
    let parts = items(&spec["ingress"]).iter().chain(items(&spec["egress"])).chain([spec]);
    let subjects = Vec::from_iter(parts.flat_map(|part| items(&part["appliedTo"])).map(peer));
    if subjects.is_empty() { Scope::Everywhere } else { Scope::any(subjects) }
}

/// CiliumClusterwideNetworkPolicy, with one `spec` or several `specs`.
pub(super) fn cilium(policy: &Value) -> Scope {
    let of_spec = |spec: &Value| {
        let is_for_hosts = spec["nodeSelector"].is_object() && spec["endpointSelector"].is_null();
        if is_for_hosts { Scope::Nowhere } else { requirements(&spec["endpointSelector"], cilium_label) }
    };
    Scope::any(items(&policy["specs"]).iter().chain(policy.get("spec")).map(of_spec))
}

fn cilium_label(key: &str, test: Test, is_negated: bool) -> Scope {
    if CILIUM_NO_PODS.contains(&key) && !is_negated {
        return Scope::Nowhere;
    }
    let key = match key.strip_prefix("k8s:").or(key.strip_prefix("any:")).unwrap_or(key) {
        "io.kubernetes.pod.namespace" => Some(NAME_LABEL),
        key => key.strip_prefix("io.cilium.k8s.namespace.labels."),
    };
    key.map(|key| Scope::label(key, test, is_negated)).unwrap_or_default()
}

/// Calico's GlobalNetworkPolicy.
pub(super) fn calico(policy: &Value) -> Scope {
    let spec = &policy["spec"];
    // Calico applies these only to the interfaces of hosts.
    if spec["doNotTrack"] == true || spec["preDNAT"] == true {
        return Scope::Nowhere;
    }
    let fields = [("namespaceSelector", Subject::Namespace), ("selector", Subject::Endpoint)];
    Scope::all(fields.map(|(field, subject)| expression::scope(spec[field].as_str().unwrap_or_default(), subject)))
}

fn namespaces(peer: &Value) -> Scope {
    selector(&peer["namespaceSelector"])
}

/// A Kubernetes label selector on namespaces.
fn selector(selector: &Value) -> Scope {
    requirements(selector, Scope::label)
}

/// A Kubernetes label selector. `label` gets each requirement's key and test, and whether that is negated.
fn requirements(selector: &Value, label: fn(&str, Test, bool) -> Scope) -> Scope {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let pairs = selector["matchLabels"].as_object().into_iter().flatten();
    let pairs = pairs.filter_map(|(key, value)| Some(label(key, Test::In(vec![text(value)?]), false)));
    let expressions = items(&selector["matchExpressions"]).iter().filter_map(|expression| {
        let operator = expression["operator"].as_str()?;
        let test = match operator {
            "In" | "NotIn" => Test::In(expression["values"].as_array()?.iter().map(text).collect::<Option<_>>()?),
            "Exists" | "DoesNotExist" => Test::Exists,
            _ => return None,
        };
        Some(label(expression["key"].as_str()?, test, matches!(operator, "NotIn" | "DoesNotExist")))
    });
    Scope::all(pairs.chain(expressions))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::scope::tests::selected;
    use super::*;

    const ALL: &str = "shop bank kube-system";

    fn check<const N: usize>(read: fn(&Value) -> Scope, cases: [(Value, &str); N]) {
        for (spec, expected) in cases {
            assert_eq!(selected(&read(&json!({"spec": spec}))), expected, "{spec}");
        }
    }

    fn matching(key: &str, value: &str) -> Value {
        json!({"matchLabels": {key: value}})
    }

    fn expression(key: &str, operator: &str) -> Value {
        json!({"matchExpressions": [{"key": key, "operator": operator, "values": ["red", "bank"]}]})
    }

    #[test]
    fn an_admin_policy_counts_for_its_subjects() {
        let subject = |selector: Value| json!({"subject": {"namespaces": selector}});
        let pods = json!({"namespaceSelector": matching(NAME_LABEL, "bank"), "podSelector": matching("team", "red")});
        let cases = [
            (subject(json!({})), ALL),
            (subject(expression("team", "In")), "shop"),
            (subject(expression("team", "NotIn")), "bank kube-system"),
            (subject(expression("team", "Exists")), "shop bank"),
            (subject(expression("team", "DoesNotExist")), "kube-system"),
            (subject(expression("team", "Later")), ALL),
            (json!({"subject": {"pods": pods}}), "bank"),
            (json!({"subject": 7}), ALL),
        ];
        check(admin, cases);
    }

    #[test]
    fn antreas_subjects_are_in_the_policy_or_in_its_rules() {
        let red = json!({"namespaceSelector": matching("team", "red")});
        let account = json!({"serviceAccount": {"namespace": "bank", "name": "a"}});
        let cases = [
            (json!({"appliedTo": [red]}), "shop"),
            (json!({"ingress": [{"appliedTo": [red]}], "egress": [{"appliedTo": [account]}]}), "shop bank"),
            (json!({"appliedTo": [red], "ingress": [{"action": "Drop", "from": [account]}]}), "shop"),
            (json!({"appliedTo": [{"nodeSelector": {}}], "ingress": [{"action": "Drop", "from": [red]}]}), ""),
            (json!({"appliedTo": [red, {"group": "databases"}]}), ALL),
            (json!({"appliedTo": [{"podSelector": matching("team", "red")}]}), ALL),
            (json!({}), ALL),
        ];
        check(antrea, cases);
    }

    #[test]
    fn cilium_selects_namespaces_by_labels_of_endpoints() {
        let endpoints = |selector: Value| json!({"endpointSelector": selector});
        let red = matching("io.cilium.k8s.namespace.labels.team", "red");
        let bank = matching("k8s:io.kubernetes.pod.namespace", "bank");
        let cases = [
            (endpoints(json!({})), ALL),
            (endpoints(matching("team", "red")), ALL),
            (endpoints(red.clone()), "shop"),
            (endpoints(expression("io.kubernetes.pod.namespace", "NotIn")), "shop kube-system"),
            (endpoints(matching("reserved:health", "")), ""),
            (endpoints(expression("reserved:host", "DoesNotExist")), ALL),
            (json!({"nodeSelector": {}}), ""),
            (json!({"endpointSelector": red, "ingressDeny": [{"fromEndpoints": [bank]}]}), "shop"),
        ];
        check(cilium, cases);
        assert_eq!(selected(&cilium(&json!({"spec": endpoints(red), "specs": [endpoints(bank)]}))), "shop bank");
    }

    #[test]
    fn both_of_calicos_selectors_must_match() {
        let deny = json!({"action": "Deny", "source": {"namespaceSelector": "team == 'blue'"}});
        let cases = [
            (json!({}), ALL),
            (json!({"namespaceSelector": "has(team)", "selector": "projectcalico.org/namespace != 'shop'"}), "bank"),
            (json!({"namespaceSelector": "team == 'red'", "ingress": [deny]}), "shop"),
            (json!({"selector": "has(role)", "preDNAT": true}), ""),
        ];
        check(calico, cases);
    }
}
