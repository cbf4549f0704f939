//! Infers the range of Services from their addresses, for a cluster whose API server does not name it.
//!
//! Such a cluster has one range for each family, so the smallest prefix with all cluster IPs lies within it. Addresses
//! are assigned at random, so a few Services reveal the whole range.

use std::collections::BTreeSet;
use std::net::IpAddr;

use meshgate_core::object::ObjectRef;
use meshgate_core::sanitize::Cidr;

/// The API server accepts no larger range. Addresses that are further apart do not come from one.
const MAX_HOSTS: u128 = 1 << 20;

/// The IPv4 and the IPv6 addresses, each with its Service.
#[derive(Default)]
pub(super) struct ClusterIps([BTreeSet<(IpAddr, ObjectRef)>; 2]);

impl ClusterIps {
    pub(super) fn add(&mut self, service: &ObjectRef, addresses: &[IpAddr]) {
        for address in addresses {
            self.0[usize::from(address.is_ipv6())].insert((*address, service.clone()));
        }
    }

    pub(super) fn remove<'a>(&mut self, service: &ObjectRef, addresses: impl Iterator<Item = &'a IpAddr>) {
        for address in addresses {
            self.0[usize::from(address.is_ipv6())].remove(&(*address, service.clone()));
        }
    }

    /// The inferred range of each family whose lowest or highest address is in none of the `known` ranges.
    pub(super) fn ranges_beyond(&self, known: &[Cidr]) -> Vec<Cidr> {
        let is_known = |address| known.iter().any(|range| range.contains(address));
        let infer = |family: &BTreeSet<(IpAddr, ObjectRef)>| {
            let lowest = family.first()?.0;
            let highest = family.last()?.0;
            let is_explained = lowest == highest || is_known(lowest) && is_known(highest);
            Cidr::spanning(lowest, highest).filter(|range| !is_explained && range.hosts() <= MAX_HOSTS)
        };
        self.0.iter().filter_map(infer).collect()
    }
}
