//! The kinds of policy that pod networks have, and the names of single policies.

use std::str::FromStr;

use serde_json::Value;

use super::scope::Scope;
use super::specs::{admin, antrea, calico, cilium};

/// Calico's own API server shows the objects of this group again, in [`CALICO`].
pub(super) const CALICO_STORAGE: &str = "crd.projectcalico.org";
pub(super) const CALICO: &str = "projectcalico.org";

/// Reads from a cluster-wide policy which namespaces it applies to.
type ReadScope = fn(&Value) -> Scope;

/// A kind of policy.
#[derive(Clone, Copy)]
pub(super) struct PolicyKind {
    /// Its name in API paths.
    pub resource: &'static str,
    pub group: &'static str,
    /// `None` for a namespaced kind, of which only the names are read.
    pub scope: Option<ReadScope>,
}

pub(super) const KINDS: [PolicyKind; 14] = [
    PolicyKind { resource: "ciliumnetworkpolicies", group: "cilium.io", scope: None },
    PolicyKind { resource: "ciliumclusterwidenetworkpolicies", group: "cilium.io", scope: Some(cilium) },
    PolicyKind { resource: "networkpolicies", group: CALICO_STORAGE, scope: None },
    PolicyKind { resource: "networkpolicies", group: CALICO, scope: None },
    PolicyKind { resource: "globalnetworkpolicies", group: CALICO_STORAGE, scope: Some(calico) },
    PolicyKind { resource: "globalnetworkpolicies", group: CALICO, scope: Some(calico) },
    PolicyKind { resource: "networkpolicies", group: "crd.antrea.io", scope: None },
    PolicyKind { resource: "clusternetworkpolicies", group: "crd.antrea.io", scope: Some(antrea) },
    PolicyKind { resource: "applicationnetworkpolicies", group: "networking.k8s.aws", scope: None },
    PolicyKind { resource: "clusternetworkpolicies", group: "networking.k8s.aws", scope: Some(admin) },
    PolicyKind { resource: "securitygrouppolicies", group: "vpcresources.k8s.aws", scope: None },
    PolicyKind { resource: "adminnetworkpolicies", group: "policy.networking.k8s.io", scope: Some(admin) },
    PolicyKind { resource: "baselineadminnetworkpolicies", group: "policy.networking.k8s.io", scope: Some(admin) },
    PolicyKind { resource: "clusternetworkpolicies", group: "policy.networking.k8s.io", scope: Some(admin) },
];

impl PolicyKind {
    pub(super) fn name(self) -> String {
        format!("{}.{}", self.resource, self.group)
    }

    pub(super) fn policy(self, namespace: Option<&str>, name: &str) -> PolicyName {
        let namespace = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
        PolicyName(format!("{}/{namespace}{name}", self.name()))
    }
}

/// A policy of the pod network, as `RESOURCE.GROUP/NAME` or `RESOURCE.GROUP/NAMESPACE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PolicyName(pub(super) String);

impl FromStr for PolicyName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = Vec::from_iter(text.split('/'));
        let kinds = KINDS.map(PolicyKind::name);
        if !(2..=3).contains(&parts.len()) || parts.contains(&"") {
            return Err("expected RESOURCE.GROUP/NAME or RESOURCE.GROUP/NAMESPACE/NAME, as in the finding".to_owned());
        }
        if !kinds.iter().any(|kind| kind == parts[0]) {
            return Err(format!("it must begin with one of {}", kinds.join(", ")));
        }
        Ok(PolicyName(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_needs_a_known_kind_and_two_or_three_parts() {
        for text in [
            "deny",
            "CiliumNetworkPolicy/shop/deny",
            "networkpolicies.crd.antrea.io/",
            "networkpolicies.crd.antrea.io/a/b/c",
        ] {
            assert!(text.parse::<PolicyName>().is_err(), "{text}");
        }
    }
}
