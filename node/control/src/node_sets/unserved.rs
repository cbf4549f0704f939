//! Reports the Gateways whose node set is empty or has no gateway, in findings and conditions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_core::compile::{Condition, codes};
use meshgate_core::object::{Finding, ObjectKind, ObjectRef, ObjectStatus};
use meshgate_core::snapshot::{Key, NodeSelector};

use crate::placement::Placement;

pub(super) type StatusChanges = Vec<(ObjectRef, Option<Arc<ObjectStatus>>)>;

const PROGRAMMED: &str = "Programmed";

#[derive(Default)]
pub(super) struct Unserved {
    /// The cause, by Gateway.
    pub causes: BTreeMap<Key, String>,
    has_changed: bool,
    /// The compiler's statuses of Gateways and ListenerSets.
    compiled: BTreeMap<ObjectRef, Arc<ObjectStatus>>,
}

impl Unserved {
    pub(super) fn update(
        &mut self,
        placements: &BTreeMap<Key, Placement>,
        without_gateways: &BTreeSet<NodeSelector>,
        are_nodes_known: bool,
    ) {
        let cause = |selector: &NodeSelector| {
            if *selector == NodeSelector::unknown() {
                "the class's GatewayParameters are missing or invalid and may have a spec.nodeSelector, so no node serves \
                 it; correct them or the reference"
                    .to_owned()
            } else if without_gateways.contains(selector) {
                format!(
                    "no gateway runs on the nodes that match spec.nodeSelector ({selector}); let the DaemonSet tolerate \
                     their taints, or label other nodes"
                )
            } else if are_nodes_known {
                format!(
                    "no node matches spec.nodeSelector of its GatewayParameters ({selector}); label a node or correct it"
                )
            } else {
                format!("the nodes' labels have not been read, so none matches spec.nodeSelector ({selector})")
            }
        };
        let empty = placements
            .iter()
            .filter(|(_, placement)| placement.members.is_empty() || without_gateways.contains(&placement.selector));
        let causes = BTreeMap::from_iter(empty.map(|(key, placement)| (key.clone(), cause(&placement.selector))));
        self.has_changed |= causes != self.causes;
        self.causes = causes;
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = Finding> {
        self.causes.iter().map(|(key, cause)| {
            let kind = if key.namespace.is_empty() { ObjectKind::IngressClass } else { ObjectKind::Gateway };
            let mut finding = codes::NO_NODE_SELECTED.to_finding(cause);
            finding.object = Some(ObjectRef::new(kind, &key.namespace, &key.name));
            finding
        })
    }

    /// Adds the conditions to the compiler's changed statuses, and adds the statuses that a change of nodes affects.
    pub(super) fn amend(&mut self, statuses: &mut StatusChanges) {
        for (object, status) in statuses.iter_mut() {
            if matches!(object.kind, ObjectKind::Gateway | ObjectKind::ListenerSet) {
                self.compiled.remove(object);
                self.compiled.extend(status.clone().map(|status| (object.clone(), status)));
                *status = status.as_ref().map(|status| self.amended(status));
            }
        }
        if std::mem::take(&mut self.has_changed) {
            statuses.extend(self.compiled.iter().map(|(object, status)| (object.clone(), Some(self.amended(status)))));
        }
    }

    fn amended(&self, compiled: &Arc<ObjectStatus>) -> Arc<ObjectStatus> {
        let Some(cause) = compiled.key.as_ref().and_then(|key| self.causes.get(key)) else {
            return Arc::clone(compiled);
        };
        let mut status = ObjectStatus::clone(compiled);
        for scope in compiled.listeners.iter().map(|listener| listener.name.clone()).chain([String::new()]) {
            if !status.conditions.iter().any(|it| it.scope == scope && it.kind == PROGRAMMED) {
                let reason = if scope.is_empty() { "NoResources" } else { "Pending" };
                status.conditions.push(Condition {
                    scope,
                    kind: PROGRAMMED,
                    status: false,
                    reason,
                    message: cause.clone(),
                });
            }
        }
        status.conditions.sort_by(|a, b| (&a.scope, a.kind).cmp(&(&b.scope, b.kind)));
        Arc::new(status)
    }
}
