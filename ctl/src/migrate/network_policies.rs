//! Finds the NetworkPolicies that admit a controller's pods, and so may keep meshgate's requests out.

use serde_json::Value;

use super::controller::Controller;
use super::inventory::{Inventory, entries, items, name, namespace, text};
use crate::output::migrate::{Severity, Step};

/// A step for each policy that names the controller as a source.
pub fn steps(inventory: &Inventory, controller: &Controller) -> Vec<Step> {
    let admits = |policy: &&Value| {
        let mut sources = items(&policy["spec"]["ingress"]).iter().flat_map(|rule| items(&rule["from"]));
        sources.any(|source| names_controller(source, &controller.workload))
    };
    let message = "admits the pods of ingress-nginx, but meshgate's requests come from the addresses of the nodes; \
                   check that it admits those too";
    let step = |policy: &Value| {
        Step::new(Severity::Warning, format!("NetworkPolicy {}/{}", namespace(policy), name(policy)), message)
    };
    inventory.all("NetworkPolicy").filter(admits).map(step).collect()
}

/// Namespaces are not read, so this goes by the values in the selectors.
fn names_controller(source: &Value, workload: &Value) -> bool {
    let labels = &workload["spec"]["template"]["metadata"]["labels"];
    let mut wanted = entries(&source["podSelector"]["matchLabels"]).peekable();
    let selects_pods = wanted.peek().is_some() && wanted.all(|(key, value)| labels[key.as_str()] == *value);
    let is_home = |value: &str| value == "ingress-nginx" || !workload.is_null() && value == namespace(workload);
    selects_pods
        || values(&source["namespaceSelector"]).any(is_home)
        || values(&source["podSelector"]).any(|value| value == "ingress-nginx")
}

/// The label values that a selector asks for.
fn values(selector: &Value) -> impl Iterator<Item = &str> {
    let expressions = items(&selector["matchExpressions"]).iter().filter(|it| it["operator"] == "In");
    let listed = expressions.flat_map(|expression| items(&expression["values"]));
    entries(&selector["matchLabels"]).map(|(_, value)| value).chain(listed).map(text)
}
