//! Keeps the meaning of the NetworkPolicies that were written for a controller's pods.

use meshgate_core::snapshot::NetworkIdentity;
use serde_json::{Value, json};

use super::controller::Controller;
use super::inventory::{Inventory, entries, items, name, namespace, text};
use crate::output::migrate::{Severity, Step};

const FIELD: &str = "spec.networkPolicy";

/// `spec.networkPolicy` of the class, if there are NetworkPolicies and they see the controller as a pod.
pub fn identity(inventory: &Inventory, controller: &Controller, steps: &mut Vec<Step>) -> Option<Value> {
    inventory.all("NetworkPolicy").next()?;
    let template = &controller.workload["spec"]["template"];
    if template.is_null() || template["spec"]["hostNetwork"] == true {
        let cause = if template.is_null() { "was not found" } else { "runs in the host network" };
        let message = format!(
            "is not set, because the controller {cause}; NetworkPolicies will not apply to the traffic of Ingresses"
        );
        steps.push(Step::new(Severity::Warning, FIELD, message));
        return None;
    }
    let home = namespace(&controller.workload);
    let read = inventory.all("Namespace").find(|it| name(it) == home);
    let mut labels = read.and_then(|it| it["metadata"]["labels"].as_object()).cloned().unwrap_or_default();
    labels.insert(NetworkIdentity::NAMESPACE_NAME.to_owned(), home.into());
    let message = "has the labels of the controller, so NetworkPolicies admit and refuse meshgate as they did its pods. \
                   meshgate enforces them even if your pod network does not";
    steps.push(Step::new(Severity::Note, FIELD, message));
    for policy in inventory.all("NetworkPolicy") {
        let problem = if read.is_none() && sources(policy).any(needs_namespace_labels) {
            format!(
                "selects namespaces by label, and the Namespace {home} was not read; add its labels to {FIELD}.namespaceLabels"
            )
        } else if sources(policy).any(|it| it["ipBlock"]["cidr"].as_str().is_some_and(|range| !range.ends_with("/0"))) {
            "has an ipBlock; if that admits the controller's pods, it must now admit the addresses of the nodes"
                .to_owned()
        } else if namespace(policy) == home && items(&policy["spec"]["policyTypes"]).contains(&json!("Egress")) {
            "may restrict the controller's egress, but only ingress rules apply to meshgate's Gateways".to_owned()
        } else {
            continue;
        };
        steps.push(Step::new(
            Severity::Warning,
            format!("NetworkPolicy {}/{}", namespace(policy), name(policy)),
            problem,
        ));
    }
    Some(
        json!({"namespaceLabels": labels, "podLabels": template["metadata"]["labels"].as_object().cloned().unwrap_or_default()}),
    )
}

fn sources(policy: &Value) -> impl Iterator<Item = &Value> {
    items(&policy["spec"]["ingress"]).iter().flat_map(|rule| items(&rule["from"]))
}

/// Whether a source selects namespaces by more than their name.
fn needs_namespace_labels(source: &Value) -> bool {
    let selector = &source["namespaceSelector"];
    let of_expressions = items(&selector["matchExpressions"]).iter().map(|it| text(&it["key"]));
    let mut keys = entries(&selector["matchLabels"]).map(|(key, _)| key.as_str()).chain(of_expressions);
    keys.any(|key| key != NetworkIdentity::NAMESPACE_NAME)
}
