//! Follows the pod addresses that a strict pod's kernel rules may leave uncaptured. Traffic to such an address never
//! reaches the gateway, so it is plain text whatever the gateway would decide.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use meshgate_core::snapshot::{EndpointSlice, SnapshotId};

/// The published addresses that decide what is captured.
#[derive(Default)]
pub(super) struct Uncaptured {
    /// For each block that has a published pod: the number of addresses, and the version since which it has had any.
    blocks: HashMap<IpAddr, (usize, SnapshotId)>,
    /// How often the slices of DNS servers and API servers list each address. Those are exempt unless a pod there is enrolled.
    exempt: HashMap<IpAddr, usize>,
}

impl Uncaptured {
    pub(super) fn add_pod(&mut self, head: SnapshotId, addresses: &[IpAddr]) {
        addresses.iter().for_each(|address| self.blocks.entry(block(*address)).or_insert((0, head)).0 += 1);
    }

    pub(super) fn remove_pod(&mut self, addresses: &[IpAddr]) {
        for block in addresses.iter().copied().map(block) {
            match self.blocks.get_mut(&block) {
                Some((count @ 2.., _)) => *count -= 1,
                _ => drop(self.blocks.remove(&block)),
            }
        }
    }

    pub(super) fn add_slice(&mut self, slice: &EndpointSlice) {
        exempt_addresses(slice).for_each(|address| *self.exempt.entry(address).or_default() += 1);
    }

    /// Returns the addresses that are no longer exempt.
    pub(super) fn remove_slice(&mut self, slice: &EndpointSlice) -> Vec<IpAddr> {
        let was_last = |address: &IpAddr| match self.exempt.get_mut(address) {
            Some(count @ 2..) => {
                *count -= 1;
                false
            }
            _ => self.exempt.remove(address).is_some(),
        };
        exempt_addresses(slice).filter(was_last).collect()
    }

    /// The version since which a range with this address has been captured.
    pub(super) fn captured_since(&self, address: IpAddr) -> Option<SnapshotId> {
        self.blocks.get(&block(address)).map(|(_, since)| *since)
    }

    pub(super) fn may_be_exempt(&self, address: IpAddr) -> bool {
        self.exempt.contains_key(&address)
    }
}

/// The /16 or /48 of an address, which is the smallest range that is captured for a published pod.
fn block(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => Ipv4Addr::from_bits(address.to_bits() >> 16 << 16).into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 80 << 80).into(),
    }
}

/// Any Service with a UDP port may be the DNS server of some node.
fn exempt_addresses(slice: &EndpointSlice) -> impl Iterator<Item = IpAddr> {
    let is_api_server = (&*slice.service.namespace, &*slice.service.name) == ("default", "kubernetes");
    let is_exempt = is_api_server || !slice.udp.is_empty();
    slice.endpoints.iter().filter(move |_| is_exempt).map(|endpoint| endpoint.address)
}
