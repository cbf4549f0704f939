//! Allocates addresses from configured ranges (mode `pool`). A Gateway gets the addresses that it requests, or one of
//! each IP family if it requests none.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{
    AddressEffect, AddressProblem, Allocation, AllocationRequest, ParsedAddresses, exhausted, not_usable, search_start,
};
use crate::compile::{Allocations, codes};
use crate::sanitize::Cidr;
use crate::snapshot::{GatewayAddress, Key};

/// The allocation in progress for one Gateway.
struct PendingAllocation<'a> {
    wanted: &'a AllocationRequest<'a>,
    request: ParsedAddresses,
    /// The requested addresses that were granted.
    fixed: Vec<IpAddr>,
    /// The addresses chosen by the allocator, in the order of `slots`.
    chosen: Vec<Option<IpAddr>>,
    /// One entry for each address to choose: true for IPv4.
    slots: Vec<bool>,
}

impl<'a> PendingAllocation<'a> {
    fn new(wanted: &'a AllocationRequest<'a>, families: &[bool]) -> Self {
        let request = ParsedAddresses::read(wanted.requested, false);
        let slots: Vec<bool> = match wanted.requested {
            [] => families.to_vec(),
            _ => families.iter().copied().cycle().take(request.any).collect(),
        };
        PendingAllocation { wanted, request, fixed: Vec::new(), chosen: vec![None; slots.len()], slots }
    }

    /// Keeps a previously allocated address. Returns false if the Gateway no longer needs it.
    fn keep(&mut self, ip: IpAddr) -> bool {
        if self.request.fixed.iter().any(|(_, fixed)| *fixed == ip) {
            return true;
        }
        let mut free =
            self.slots.iter().zip(&mut self.chosen).filter(|(v4, chosen)| **v4 == ip.is_ipv4() && chosen.is_none());
        match free.next() {
            Some((_, chosen)) => {
                *chosen = Some(ip);
                true
            }
            None => false,
        }
    }
}

/// The ranges, and the owner of each allocated address.
struct AddressPool<'a> {
    ranges: &'a [Cidr],
    taken: BTreeMap<IpAddr, Key>,
}

impl AddressPool<'_> {
    fn contains(&self, ip: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(ip))
    }

    /// Finds a free address of one family, starting at the hash of the Gateway's name.
    fn free(&self, key: &Key, v4: bool) -> Option<IpAddr> {
        let of_family = self.ranges.iter().filter(|range| range.is_ipv4() == v4);
        let mut candidates = of_family.flat_map(|range| {
            let tries = range.hosts().min(self.taken.len() as u128 + 1);
            let start = u128::from(search_start(key, &[]));
            (0..tries).map(move |step| range.host(start + step))
        });
        candidates.find(|ip| !self.taken.contains_key(ip))
    }

    /// Grants the specific addresses that a Gateway requests, unless another Gateway has them.
    fn give_fixed(&mut self, plan: &mut PendingAllocation<'_>) {
        let key = &plan.wanted.key;
        for (index, ip) in std::mem::take(&mut plan.request.fixed) {
            let trouble = match self.taken.get(&ip) {
                _ if !self.contains(ip) => format!("{ip} is not in the address pool: {}", self.describe()),
                Some(owner) if owner != key => format!("{owner} already has {ip}; request another address"),
                _ => {
                    self.taken.insert(ip, key.clone());
                    plan.fixed.push(ip);
                    continue;
                }
            };
            plan.request.problems.push(not_usable(index, trouble));
        }
    }

    fn describe(&self) -> String {
        self.ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }
}

/// Allocates in three passes: previous addresses, specific requests (oldest Gateway first), then any free address.
pub(super) fn allocate(
    wanted: &[AllocationRequest<'_>],
    ranges: &[Cidr],
    announced: bool,
    earlier: &Allocations,
) -> BTreeMap<Key, Allocation> {
    let families: Vec<bool> =
        [true, false].into_iter().filter(|v4| ranges.iter().any(|range| range.is_ipv4() == *v4)).collect();
    let mut plans: Vec<PendingAllocation<'_>> =
        wanted.iter().map(|wanted| PendingAllocation::new(wanted, &families)).collect();
    let mut pool = AddressPool { ranges, taken: BTreeMap::new() };
    for plan in plans.iter_mut().filter(|plan| plan.request.supported()) {
        let Some(GatewayAddress::Fixed(before)) = earlier.get(&plan.wanted.key) else { continue };
        for ip in before {
            if pool.contains(*ip) && !pool.taken.contains_key(ip) && plan.keep(*ip) {
                pool.taken.insert(*ip, plan.wanted.key.clone());
            }
        }
    }
    let mut by_age: Vec<&mut PendingAllocation<'_>> =
        plans.iter_mut().filter(|plan| plan.request.supported()).collect();
    by_age.sort_by_key(|plan| plan.wanted.created);
    by_age.into_iter().for_each(|plan| pool.give_fixed(plan));
    plans.into_iter().map(|plan| (plan.wanted.key.clone(), pool.finish(plan, announced))).collect()
}

impl AddressPool<'_> {
    /// Fills a Gateway's remaining slots with free addresses.
    fn finish(&mut self, plan: PendingAllocation<'_>, announced: bool) -> Allocation {
        let PendingAllocation { wanted, request, mut fixed, chosen, slots } = plan;
        let supported = request.supported();
        let mut allotment = Allocation { problems: request.problems, ..Allocation::default() };
        if !supported {
            return allotment;
        }
        for (chosen, v4) in chosen.into_iter().zip(slots) {
            match chosen.or_else(|| self.free(&wanted.key, v4)) {
                Some(ip) => {
                    self.taken.insert(ip, wanted.key.clone());
                    fixed.push(ip);
                }
                None => {
                    let family = if v4 { "IPv4" } else { "IPv6" };
                    let message = format!("all {family} addresses of the pool are taken: {}", self.describe());
                    allotment.problems.push(exhausted(message));
                }
            }
        }
        if !fixed.is_empty() {
            if !announced {
                allotment.problems.push(unannounced(&fixed));
            }
            allotment.address = Some(GatewayAddress::Fixed(fixed));
        }
        allotment
    }
}

fn unannounced(ips: &[IpAddr]) -> AddressProblem {
    let ips = ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    AddressProblem {
        code: codes::ADDRESS_NOT_ANNOUNCED,
        field: String::new(),
        effect: AddressEffect::NotAssigned,
        message: format!(
            "the address pool is not marked `announced`; route {ips} to the nodes, then set it in gatewayAddresses"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::key;
    use super::*;
    use crate::intent::RequestedAddress;

    fn ask(values: &[&str]) -> Vec<RequestedAddress> {
        let address = |value: &&str| RequestedAddress {
            kind: if *value == "odd" { "example.com/odd" } else { "IPAddress" }.to_owned(),
            value: (!value.is_empty()).then(|| (*value).to_owned()),
            routability: None,
        };
        values.iter().map(address).collect()
    }

    struct World {
        ranges: Vec<Cidr>,
        earlier: Allocations,
        last: BTreeMap<Key, Allocation>,
    }

    impl World {
        fn new(ranges: &[&str]) -> Self {
            let ranges = ranges.iter().map(|range| range.parse().unwrap()).collect();
            World { ranges, earlier: Allocations::new(), last: BTreeMap::new() }
        }

        /// Allocates for (name, creation time, requested addresses).
        fn give(&mut self, gateways: &[(&str, i64, &[&str])]) -> Vec<Vec<String>> {
            let wishes: Vec<_> = gateways.iter().map(|(_, _, wishes)| ask(wishes)).collect();
            let wanted: Vec<AllocationRequest<'_>> = gateways
                .iter()
                .zip(&wishes)
                .map(|((name, created, _), requested)| AllocationRequest {
                    key: key(name),
                    created: Some(*created),
                    requested,
                    ports: [].into(),
                })
                .collect();
            self.last = allocate(&wanted, &self.ranges, true, &self.earlier);
            let address = |(key, given): (&Key, &Allocation)| Some((key.clone(), given.address.clone()?));
            self.earlier = self.last.iter().filter_map(address).collect();
            let ips = |name: &str| match self.earlier.get(&key(name)) {
                Some(GatewayAddress::Fixed(ips)) => ips.iter().map(ToString::to_string).collect(),
                _ => Vec::new(),
            };
            gateways.iter().map(|(name, _, _)| ips(name)).collect()
        }

        fn effects(&self, name: &str) -> Vec<(&str, AddressEffect)> {
            let troubles = &self.last[&key(name)].problems;
            troubles.iter().map(|trouble| (trouble.field.as_str(), trouble.effect)).collect()
        }
    }

    #[test]
    fn every_gateway_has_its_own_address_and_keeps_it() {
        let mut world = World::new(&["10.97.1.0/30"]);
        let first = world.give(&[("b", 0, &[]), ("c", 0, &[])]);
        let mut all = first.concat();
        all.sort();
        assert_eq!(all, ["10.97.1.1", "10.97.1.2"], "neither the network's nor the broadcast address");
        let second = world.give(&[("a", 0, &[]), ("b", 0, &[]), ("c", 0, &[])]);
        assert_eq!(second[1..], first[..]);
        assert_eq!((second[0].len(), world.effects("a")), (0, vec![("", AddressEffect::NotAssigned)]));
        let third = world.give(&[("a", 0, &[]), ("c", 0, &[])]);
        assert_eq!(third, [first[0].clone(), first[1].clone()], "what b has left is free");
    }

    #[test]
    fn what_is_asked_for_is_had_by_the_first_who_had_it_then_by_the_oldest() {
        let mut world = World::new(&["10.97.1.0/24"]);
        let given = world.give(&[("a", 9, &["10.97.1.7"]), ("b", 1, &["10.97.1.7", "10.97.1.8"])]);
        assert_eq!(given, [vec![], vec!["10.97.1.7".to_owned(), "10.97.1.8".to_owned()]]);
        assert_eq!(world.effects("a"), [("spec.addresses[0].value", AddressEffect::NotUsable)]);
        let given = world.give(&[("b", 1, &["10.97.1.7"]), ("c", 0, &["10.97.1.7"]), ("d", 0, &["10.98.0.1"])]);
        assert_eq!(given[0], ["10.97.1.7"]);
        for name in ["c", "d"] {
            assert_eq!(world.effects(name), [("spec.addresses[0].value", AddressEffect::NotUsable)]);
        }
    }

    #[test]
    fn an_empty_value_gets_any_address_and_one_without_wishes_one_of_each_family() {
        let mut world = World::new(&["fd00:97::/64", "10.97.1.0/24"]);
        let given = world.give(&[("a", 0, &[]), ("b", 0, &["", "10.97.1.9"]), ("c", 0, &["odd", ""])]);
        assert!(given[0].len() == 2 && given[0][0].starts_with("10.97.1.") && given[0][1].starts_with("fd00:97::"));
        assert!(given[1].len() == 2 && given[1][0] == "10.97.1.9" && given[1][1].starts_with("10.97.1."));
        assert_eq!(
            (given[2].len(), world.effects("c")),
            (0, vec![("spec.addresses[0].type", AddressEffect::Unsupported)])
        );
        assert_eq!(world.give(&[("b", 0, &["", "10.97.1.9"])]), given[1..2]);
    }

    #[test]
    fn what_nobody_announces_is_said_not_to_be_assigned() {
        let wanted = [AllocationRequest { key: key("a"), created: None, requested: &[], ports: [].into() }];
        let given = allocate(&wanted, &["10.97.1.0/24".parse().unwrap()], false, &Allocations::new());
        let a = &given[&key("a")];
        assert!(a.address.is_some() && a.problems.iter().all(|trouble| trouble.effect == AddressEffect::NotAssigned));
    }
}
