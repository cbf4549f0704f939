//! The pod that a Gateway's traffic counts as in NetworkPolicies.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::LabelSelector;

/// `spec.networkPolicy` of a GatewayParameters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct NetworkIdentity {
    /// The labels of the pod's namespace.
    pub namespace_labels: BTreeMap<String, String>,
    /// The labels of the pod.
    pub pod_labels: BTreeMap<String, String>,
}

impl NetworkIdentity {
    /// The label in which every namespace has its name.
    pub const NAMESPACE_NAME: &str = "kubernetes.io/metadata.name";

    /// Whether a peer of a NetworkPolicy in `namespace` selects it.
    pub fn is_selected(&self, namespace: &str, namespaces: Option<&LabelSelector>, pods: &LabelSelector) -> bool {
        let of_namespace = |name: &str| self.namespace_labels.get(name).map(String::as_str);
        let is_there = match namespaces {
            Some(selector) => selector.selects_by(of_namespace),
            None => of_namespace(Self::NAMESPACE_NAME) == Some(namespace),
        };
        is_there && pods.selects_by(|name| self.pod_labels.get(name).map(String::as_str))
    }
}
