//! Finds the NetworkPolicies whose verdict on a Gateway's traffic depends on the node that the client connects to.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::sanitize::Cidr;
use crate::snapshot::{Key, NetworkPeer};
use crate::table::{Denial, Flow, Origin, Table};

impl Table {
    /// The NetworkPolicy that denies a Gateway's flow from some node addresses, if it is admitted from others.
    pub(super) fn policy_on_sending_node(&self, flow: &Flow<'_>) -> Option<Key> {
        if !self.has_network_identities() || !matches!(flow.origin, Origin::Gateways(_)) {
            return None;
        }
        // The verdict can change only where a range begins or ends.
        let mut addresses = BTreeSet::from([IpAddr::V4(Ipv4Addr::UNSPECIFIED)]);
        addresses.extend(flow.to.is_ipv6().then_some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)));
        let namespace = self.workload(flow.to.ip()).map(|(pod, _)| &*pod.namespace);
        for peer in self.mesh.policies.ingress_peers(namespace) {
            if let NetworkPeer::Addresses { range, except } = peer {
                addresses.extend(except.iter().chain([range]).flat_map(boundaries));
            }
        }
        let mut denying: Option<Key> = None;
        let mut is_admitted = false;
        for address in addresses {
            let permission = self.authorize(flow, Some(address));
            let ruling = permission.of_bytes();
            if ruling.denial == Some(Denial::Ingress) {
                denying = ruling.policy.as_deref().cloned();
            } else {
                is_admitted = true;
            }
            if is_admitted && denying.is_some() {
                return denying;
            }
        }
        None
    }
}

/// The first address of a range and the first one after it, wrapping around.
fn boundaries(range: &Cidr) -> [IpAddr; 2] {
    let (first, length) = range.prefix();
    let after = match first {
        IpAddr::V4(first) => {
            let last = first.to_bits() | u32::MAX.checked_shr(u32::from(length)).unwrap_or(0);
            IpAddr::V4(Ipv4Addr::from_bits(last.wrapping_add(1)))
        }
        IpAddr::V6(first) => {
            let last = first.to_bits() | u128::MAX.checked_shr(u32::from(length)).unwrap_or(0);
            IpAddr::V6(Ipv6Addr::from_bits(last.wrapping_add(1)))
        }
    };
    [first, after]
}
