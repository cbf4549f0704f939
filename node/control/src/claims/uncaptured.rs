//! Follows the addresses to which a strict pod may send plain text without its gateway asking anybody: those that its
//! kernel rules leave uncaptured, and those that the table lists as something other than a pod.

use std::collections::HashMap;
use std::net::IpAddr;

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{EndpointSlice, SnapshotId};
use meshgate_core::table::captured_range;

/// The published addresses that decide what is captured.
#[derive(Default)]
pub(super) struct Uncaptured {
    /// For each captured range that has a published pod: the number of addresses, and the version since which it has had any.
    ranges: HashMap<(IpAddr, u8), (usize, SnapshotId)>,
    /// The endpoints of DNS servers and API servers, which are exempt unless a pod there is enrolled.
    pub(super) exempt: AddressCounts,
    /// The addresses of endpoints, load balancers and nodes. Only a node's range tells that one is a pod's.
    pub(super) listed: AddressCounts,
}

impl Uncaptured {
    pub(super) fn add_pod(&mut self, head: SnapshotId, addresses: &[IpAddr]) {
        addresses.iter().for_each(|address| self.ranges.entry(captured_range(*address)).or_insert((0, head)).0 += 1);
    }

    pub(super) fn remove_pod(&mut self, addresses: &[IpAddr]) {
        for range in addresses.iter().copied().map(captured_range) {
            match self.ranges.get_mut(&range) {
                Some((count @ 2.., _)) => *count -= 1,
                _ => drop(self.ranges.remove(&range)),
            }
        }
    }

    /// The version since which a range with this address has been captured.
    pub(super) fn captured_since(&self, address: IpAddr) -> Option<SnapshotId> {
        self.ranges.get(&captured_range(address)).map(|(_, since)| *since)
    }
}

/// How often the published resources name each address.
#[derive(Default)]
pub(super) struct AddressCounts(HashMap<IpAddr, u32>);

impl AddressCounts {
    pub(super) fn add(&mut self, addresses: Vec<IpAddr>) {
        for address in addresses {
            *self.0.entry(address).or_default() += 1;
        }
    }

    /// Returns the addresses that no resource names any more.
    pub(super) fn remove(&mut self, mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
        addresses.retain(|address| match self.0.get_mut(address) {
            Some(count @ 2..) => {
                *count -= 1;
                false
            }
            _ => self.0.remove(address).is_some(),
        });
        addresses
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        self.0.contains_key(&address)
    }
}

/// A resource's part of [`Uncaptured::exempt`]. Any Service with a UDP port may be the DNS server of some node.
pub(super) fn exempt_addresses(resource: &Resource) -> Vec<IpAddr> {
    let is_api_server =
        |slice: &EndpointSlice| (&*slice.service.namespace, &*slice.service.name) == ("default", "kubernetes");
    match resource {
        Resource::Endpoints(slice) if is_api_server(slice) || !slice.udp.is_empty() => listed_addresses(resource),
        _ => Vec::new(),
    }
}

/// A resource's part of [`Uncaptured::listed`].
pub(super) fn listed_addresses(resource: &Resource) -> Vec<IpAddr> {
    match resource {
        Resource::Endpoints(slice) => slice.endpoints.iter().map(|endpoint| endpoint.address).collect(),
        Resource::Pod(pod) => pod.host_addresses.to_vec(),
        Resource::Service(service) => {
            let exposed = service.exposure.iter().flat_map(|it| it.load_balancer_ips.iter().chain(&it.external_ips));
            exposed.copied().collect()
        }
        _ => Vec::new(),
    }
}
