//! `spec.nodeSelector` and `spec.networkPolicy` of a GatewayParameters.

use meshgate_core::snapshot::{LabelSelector, NetworkIdentity};

use super::check::Checker;
use super::gateway::selector;
use super::{code, pattern, strict};
use crate::types::parameters::{GatewayParametersSpec, MAX_ITEMS};

/// `None` selects all nodes.
pub(super) fn node_selector(spec: &GatewayParametersSpec, check: &mut Checker) -> Option<LabelSelector> {
    let labels = strict::decode("spec.nodeSelector", &spec.node_selector, check)?;
    // An API server drops labels that are written as in a Pod, without `matchLabels`. An empty `matchLabels` cannot result
    // from that mistake, and is a released way to select all nodes.
    let is_explicit = labels.match_labels.is_some() || labels.match_expressions.is_some();
    let nodes = selector("spec.nodeSelector", labels, check);
    if nodes.requirements.is_empty() && !check.has_error_in("nodeSelector") {
        let advice = "write {matchLabels: {NAME: VALUE}}, or remove it";
        if is_explicit {
            check.warn(
                code::MISLEADING,
                "spec.nodeSelector",
                format!("has no condition, so every node gets the keys; {advice}"),
            );
        } else {
            let message = format!("has no condition, and would give every node the keys; {advice}");
            check.refuse(code::REQUIRED, "spec.nodeSelector", message);
        }
    }
    check.refused |= check.has_error_in("nodeSelector");
    Some(nodes).filter(|nodes| !nodes.requirements.is_empty())
}

pub(super) fn network_identity(spec: &GatewayParametersSpec, check: &mut Checker) -> Option<NetworkIdentity> {
    let item = strict::decode("spec.networkPolicy", &spec.network_policy, check)?;
    for (name, labels) in [("namespaceLabels", &item.namespace_labels), ("podLabels", &item.pod_labels)] {
        let at = format!("spec.networkPolicy.{name}");
        check.count(&at, labels.len(), 0, MAX_ITEMS);
        for (key, value) in labels.iter().take(MAX_ITEMS) {
            check.text(&at, key, &pattern::METADATA_KEY);
            if !value.is_empty() {
                check.text(&format!("{at}[{key:?}]"), value, &pattern::LABEL_VALUE);
            }
        }
    }
    let mut identity = NetworkIdentity::default();
    identity.namespace_labels = item.namespace_labels;
    identity.pod_labels = item.pod_labels;
    Some(identity)
}
