//! The addresses that may lead to an enrolled pod although the table has no such pod or Service there.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::Table;
use super::address_claims::AddressClaims;
use super::shared::SharedMap;
use crate::resource::AddressPlan;
use crate::sanitize::Cidr;
use crate::snapshot::{Key, Kind};

/// An index of the [`Kind::ADDRESS_PLAN`] resources.
#[derive(Clone, Debug, Default)]
pub(super) struct AddressPlans {
    resources: SharedMap<Key, Arc<AddressPlan>>,
    ranges: AddressClaims<Key, (IpAddr, u8)>,
    contested: AddressClaims<Key>,
}

impl AddressPlans {
    /// Adds, replaces or removes a resource.
    pub(super) fn put(&mut self, key: &Key, now: Option<&Arc<AddressPlan>>) {
        let prefixes = |of: &AddressPlan| Vec::from_iter(of.ranges.iter().map(Cidr::prefix));
        if let Some(before) = self.resources.set(key.clone(), now.cloned()) {
            self.ranges.remove(key, &prefixes(&before));
            self.contested.remove(key, &before.contested);
        }
        if let Some(now) = now {
            self.ranges.add(key, &prefixes(now));
            self.contested.add(key, &now.contested);
        }
    }
}

/// Whether an address is one of the first two of the node's range that begins at `first`. Pod networks give the two to the
/// node's tunnel device and bridge.
pub(crate) fn is_reserved(first: IpAddr, address: IpAddr) -> bool {
    IpNet::from(first).supernet().is_some_and(|pair| pair.contains(&address))
}

impl Table {
    /// Whether only a pod or a Service can have this address. The first two addresses of a node's range do not count.
    pub fn is_in_cluster_range(&self, address: IpAddr) -> bool {
        let mut enclosing = std::iter::successors(Some(IpNet::from(address)), IpNet::supernet);
        enclosing.any(|range| {
            let Some(owner) = self.address_plan.ranges.get((range.network(), range.prefix_len())) else { return false };
            owner.name.is_empty() || !is_reserved(range.network(), address)
        })
    }

    pub(super) fn is_in_service_range(&self, address: IpAddr) -> bool {
        let enclosing = std::iter::successors(Some(IpNet::from(address)), IpNet::supernet);
        let mut owners = enclosing.filter_map(|it| self.address_plan.ranges.get((it.network(), it.prefix_len())));
        owners.any(|owner| owner.name.is_empty())
    }

    /// Whether a node's pods get their addresses from known ranges.
    pub fn has_pod_range(&self, node: &str) -> bool {
        let plan = self.address_plan.resources.get(&Key::new(Kind::ADDRESS_PLAN, "", node));
        plan.is_some_and(|plan| !plan.ranges.is_empty())
    }

    /// Whether an enrolled pod has this address according to its node, while the published addresses say otherwise.
    pub fn is_contested(&self, address: IpAddr) -> bool {
        self.address_plan.contested.get(address).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_range_counts_without_its_bridge_until_it_is_removed() {
        let key = Key::new(Kind::ADDRESS_PLAN, "", "n1");
        let ranges = ["10.244.1.0/24", "fd00:1::/64"].map(|range| range.parse().unwrap()).into();
        let mut table = Table::default();
        table.address_plan.put(&key, Some(&Arc::new(AddressPlan { ranges, ..AddressPlan::default() })));
        for address in ["10.244.1.2", "10.244.1.254", "fd00:1::2"] {
            assert!(table.is_in_cluster_range(address.parse().unwrap()), "{address}");
        }
        for address in ["10.244.1.0", "10.244.1.1", "fd00:1::1", "10.244.2.2"] {
            assert!(!table.is_in_cluster_range(address.parse().unwrap()), "{address}");
        }
        table.address_plan.put(&key, None);
        assert!(!table.is_in_cluster_range([10, 244, 1, 2].into()));
    }
}
