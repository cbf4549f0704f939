//! Decides which network namespace belongs to which pod.
//!
//! An address alone is not proof. The namespace of a deleted pod can linger with an address that a new pod has, and
//! the peer's state can still name a deleted pod when its address is in use again.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::SystemTime;

use crate::protocol::{DesiredPod, NamespaceId};

/// A pod, as distinct from an earlier one of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owner {
    pub name: String,
    pub created: Option<i64>,
}

impl Owner {
    pub(super) fn is(&self, name: &str, pod: &DesiredPod) -> bool {
        self.name == name && self.created == pod.created
    }
}

/// What is known about a namespace.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    pub created: SystemTime,
    pub addresses: Vec<IpAddr>,
    /// The pod that the container runtime made it for, if the CNI plugin has said so.
    pub prepared_for: Option<String>,
    /// The pod that it was last given to.
    pub owner: Option<Owner>,
}

/// Gives each pod at most one namespace, and returns the pod of each. A pod in `bereft` has just lost its namespace and
/// is most likely gone, so it gets only one that was prepared for it.
pub(super) fn place<'p>(
    pods: &'p BTreeMap<String, DesiredPod>,
    namespaces: &[(NamespaceId, &Evidence)],
    bereft: &[&Owner],
) -> BTreeMap<NamespaceId, (&'p String, &'p DesiredPod)> {
    let mut holders: BTreeMap<IpAddr, Vec<(NamespaceId, &Evidence)>> = BTreeMap::new();
    for (id, evidence) in namespaces {
        evidence.addresses.iter().for_each(|address| holders.entry(*address).or_default().push((*id, *evidence)));
    }
    let mut matches = Vec::new();
    for (name, pod) in pods {
        for (id, evidence) in pod.addresses.iter().filter_map(|address| holders.get(address)).flatten() {
            let prepared = evidence.prepared_for.as_ref() == Some(name);
            let owned = evidence.owner.as_ref().is_some_and(|owner| owner.is(name, pod));
            let doubtful = evidence.prepared_for.is_some() || !owned && bereft.iter().any(|lost| lost.is(name, pod));
            if prepared || !doubtful {
                // A new sandbox of the same pod replaces the old one.
                let rank = (prepared, owned && !prepared, evidence.owner.is_none(), evidence.created);
                matches.push((rank, *id, name, pod));
            }
        }
    }
    matches.sort_by_key(|(rank, id, ..)| Reverse((*rank, *id)));
    let mut placed: BTreeMap<NamespaceId, (&String, &DesiredPod)> = BTreeMap::new();
    let mut served = BTreeSet::new();
    for (_, id, name, pod) in matches {
        if !placed.contains_key(&id) && served.insert(name) {
            placed.insert(id, (name, pod));
        }
    }
    placed
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const ADDRESS: [u8; 4] = [10, 0, 0, 1];

    fn owner(name: &str) -> Owner {
        Owner { name: name.to_owned(), created: None }
    }

    /// The namespace of the pod `a`, among some that all have its address. They are given as the pod that they were
    /// prepared for and their owner, from the oldest to the newest.
    fn place_of_a(namespaces: &[(Option<&str>, Option<&str>)], bereft: &[&Owner]) -> Option<NamespaceId> {
        let pods = [("a".to_owned(), DesiredPod { addresses: vec![ADDRESS.into()], ..DesiredPod::default() })].into();
        let evidence = |(at, (prepared_for, owned_by)): (u64, &(Option<&str>, Option<&str>))| Evidence {
            created: SystemTime::UNIX_EPOCH + Duration::from_secs(at),
            addresses: vec![ADDRESS.into()],
            prepared_for: prepared_for.map(str::to_owned),
            owner: owned_by.map(owner),
        };
        let all: Vec<Evidence> = (0..).zip(namespaces).map(evidence).collect();
        let placed = place(&pods, &(0..).zip(&all).collect::<Vec<_>>(), bereft);
        assert!(placed.len() <= 1);
        placed.into_keys().next()
    }

    #[test]
    fn of_two_namespaces_with_one_address_a_new_pod_gets_the_new_one() {
        assert_eq!(place_of_a(&[(None, None), (None, None)], &[]), Some(1));
        assert_eq!(place_of_a(&[(None, None), (None, Some("gone"))], &[]), Some(0));
        assert_eq!(place_of_a(&[(Some("a"), None), (None, None)], &[]), Some(0));
    }

    #[test]
    fn a_pod_keeps_its_namespace_until_another_is_prepared_for_it() {
        assert_eq!(place_of_a(&[(None, Some("a")), (None, None)], &[]), Some(0));
        assert_eq!(place_of_a(&[(Some("a"), Some("a")), (Some("a"), None)], &[]), Some(1));
        assert_eq!(place_of_a(&[(Some("a"), Some("a")), (Some("a"), Some("a"))], &[]), Some(1));
    }

    #[test]
    fn a_deleted_pod_does_not_get_the_namespace_that_reuses_its_address() {
        assert_eq!(place_of_a(&[(Some("b"), None)], &[]), None);
        assert_eq!(place_of_a(&[(None, None)], &[&owner("a")]), None);
        assert_eq!(place_of_a(&[(Some("a"), None)], &[&owner("a")]), Some(0));
    }
}
