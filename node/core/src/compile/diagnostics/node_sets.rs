//! The findings about node selectors that do not depend on which nodes there are.

use super::codes;
use crate::object::{Finding, ObjectKind, ObjectRef};
use crate::snapshot::Key;
use crate::table::Table;

pub(super) fn findings(table: &Table, gateway: &Key) -> Vec<Finding> {
    let kind = if gateway.namespace.is_empty() { ObjectKind::IngressClass } else { ObjectKind::Gateway };
    let object = ObjectRef::new(kind, &gateway.namespace, &gateway.name);
    let selector = table.node_selector(gateway).cloned().unwrap_or_default();
    let mut findings = Vec::new();
    for label in selector.unprotected_labels() {
        let message = format!(
            "spec.nodeSelector of its GatewayParameters: a kubelet can set the label {label:?} itself; use one with the \
             prefix node-restriction.kubernetes.io/"
        );
        findings.push(codes::NODE_LABEL_UNPROTECTED.at(&object, "", message));
    }
    if let Some(successor) = table.moved_hosts(gateway).map(|moved| moved.gateway_key())
        && let Some(theirs) = table.node_selector(&successor)
        && !theirs.labels().requirements.iter().all(|it| selector.labels().requirements.contains(it))
    {
        let message = format!(
            "spec.ingress.movedHosts: {successor} is served only by nodes with {theirs}, so the moved hosts fail on the \
             class's other nodes; add that to the class's nodeSelector"
        );
        findings.push(codes::SUCCESSOR_ON_OTHER_NODES.at(&object, "spec.parameters", message));
    }
    findings
}
