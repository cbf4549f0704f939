//! `spec.nodeSelector` and `spec.networkPolicy` of a GatewayParameters.

use meshgate_core::snapshot::NetworkIdentity;
use serde_json::Value;

use super::check::Checker;
use super::gateway::selector;
use super::{pattern, strict};

const MAX_LABELS: usize = 64;

/// Moves the fields, which the released type lacks, into the extensions.
pub(super) fn take(value: &mut Value, check: &mut Checker) {
    let Some(spec) = value.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if let Some(labels) = strict::decode("spec.nodeSelector", spec.remove("nodeSelector"), check) {
        let nodes = selector("spec.nodeSelector", labels, check);
        check.refused |= check.has_error_in("nodeSelector");
        check.extensions.node_selector = Some(nodes).filter(|nodes| !nodes.requirements.is_empty());
    }
    let identity: Option<NetworkIdentity> = strict::decode("spec.networkPolicy", spec.remove("networkPolicy"), check);
    for (name, labels) in
        identity.iter().flat_map(|it| [("namespaceLabels", &it.namespace_labels), ("podLabels", &it.pod_labels)])
    {
        let at = format!("spec.networkPolicy.{name}");
        check.count(&at, labels.len(), 0, MAX_LABELS);
        for (key, value) in labels.iter().take(MAX_LABELS) {
            check.text(&at, key, &pattern::METADATA_KEY);
            if !value.is_empty() {
                check.text(&format!("{at}[{key:?}]"), value, &pattern::LABEL_VALUE);
            }
        }
    }
    check.extensions.network_identity = identity;
}
