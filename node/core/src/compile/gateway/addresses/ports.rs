//! Maps Gateway ports to node ports: from a range in mode `service`, unchanged in mode `host`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::{Allocation, AllocationRequest, ParsedAddresses, search_start};
use crate::compile::Allocations;
use crate::snapshot::{GatewayAddress, Key, TargetPort, Transport};

/// The allocated node ports and their owners. They are the same on every node.
type AllocatedPorts<'a> = BTreeMap<(u16, Transport), &'a Key>;

/// Mode `service`: allocates from a range and keeps previous allocations.
pub(super) fn of_a_range(
    wanted: &[AllocationRequest<'_>],
    range: RangeInclusive<u16>,
    earlier: &Allocations,
) -> BTreeMap<Key, Allocation> {
    let mut taken = AllocatedPorts::new();
    let mut given: BTreeMap<&Key, Vec<TargetPort>> = BTreeMap::new();
    for wanted in wanted {
        let Some(GatewayAddress::Node(before)) = earlier.get(&wanted.key) else { continue };
        for kept in before.iter().filter(|kept| range.contains(&kept.target)) {
            let has = |targets: &&mut Vec<TargetPort>| {
                targets.iter().any(|has| (has.port, has.transport) == (kept.port, kept.transport))
            };
            let double = given.get_mut(&wanted.key).as_ref().is_some_and(has);
            let is_wanted = wanted.ports.contains(&(kept.port, kept.transport)) && !double;
            if is_wanted && !taken.contains_key(&(kept.target, kept.transport)) {
                taken.insert((kept.target, kept.transport), &wanted.key);
                given.entry(&wanted.key).or_default().push(*kept);
            }
        }
    }
    let mut allotments = BTreeMap::new();
    for wanted in wanted {
        let mut allotment = Allocation::default();
        let mut targets = given.remove(&wanted.key).unwrap_or_default();
        for &(port, transport) in &wanted.ports {
            if targets.iter().any(|target| (target.port, target.transport) == (port, transport)) {
                continue;
            }
            match free(&wanted.key, (port, transport), &range, &taken) {
                Some(target) => {
                    taken.insert((target, transport), &wanted.key);
                    targets.push(TargetPort { port, transport, target });
                }
                None => {
                    let (first, last) = (range.start(), range.end());
                    let message = format!("all target ports of the nodes, {first} to {last}, are taken");
                    allotment.unavailable_ports.insert((port, transport), message);
                }
            }
        }
        targets.sort_unstable();
        allotments.insert(wanted.key.clone(), allotment.with(targets, wanted, true));
    }
    allotments
}

/// Finds the first free port, starting at the hash of the Gateway's name and port.
fn free(key: &Key, port: (u16, Transport), range: &RangeInclusive<u16>, taken: &AllocatedPorts<'_>) -> Option<u16> {
    let [high, low] = port.0.to_be_bytes();
    let count = u64::try_from(range.len()).unwrap_or(u64::MAX);
    let start = search_start(key, &[0, high, low]).checked_rem(count)?;
    let mut around = (0..count).map(|step| (start + step) % count);
    let at = |offset| range.start().checked_add(u16::try_from(offset).ok()?);
    around.find_map(|offset| at(offset).filter(|target| !taken.contains_key(&(*target, port.1))))
}

/// Mode `host`: a listener binds its own port. If two Gateways declare the same port, the older one gets it.
pub(super) fn of_the_host(wanted: &[AllocationRequest<'_>]) -> BTreeMap<Key, Allocation> {
    let mut by_age: Vec<&AllocationRequest<'_>> = wanted.iter().collect();
    by_age.sort_by_key(|wanted| wanted.created);
    let mut taken = AllocatedPorts::new();
    let mut allotments = BTreeMap::new();
    for wanted in by_age {
        let mut allotment = Allocation::default();
        let mut targets = Vec::new();
        for &(port, transport) in &wanted.ports {
            match taken.get(&(port, transport)) {
                Some(owner) => {
                    let message = format!("{owner} is older and already uses node port {port}; choose another port");
                    allotment.unavailable_ports.insert((port, transport), message);
                }
                None => {
                    taken.insert((port, transport), &wanted.key);
                    targets.push(TargetPort { port, transport, target: port });
                }
            }
        }
        allotments.insert(wanted.key.clone(), allotment.with(targets, wanted, false));
    }
    allotments
}

impl Allocation {
    /// Serves the Gateway on the node's address, unless it requests an unsupported kind of address. Whether a specific
    /// address is available is only known once the Gateway's Service has it.
    fn with(mut self, targets: Vec<TargetPort>, wanted: &AllocationRequest<'_>, services: bool) -> Self {
        let request = ParsedAddresses::read(wanted.requested, services);
        self.address = request.supported().then_some(GatewayAddress::Node(targets));
        self.problems = request.problems;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::key;
    use super::*;
    use crate::snapshot::Transport::{Tcp, Udp};

    fn wanted(name: &str, created: i64, ports: &[(u16, Transport)]) -> AllocationRequest<'static> {
        let ports = ports.iter().copied().collect();
        AllocationRequest { key: key(name), created: Some(created), requested: &[], ports }
    }

    fn targets(allotments: &BTreeMap<Key, Allocation>, name: &str) -> Vec<TargetPort> {
        match allotments.get(&key(name)).and_then(|allotment| allotment.address.clone()) {
            Some(GatewayAddress::Node(targets)) => targets,
            other => panic!("{other:?}"),
        }
    }

    fn kept(allotments: &BTreeMap<Key, Allocation>) -> Allocations {
        let address = |(key, allotment): (&Key, &Allocation)| Some((key.clone(), allotment.address.clone()?));
        allotments.iter().filter_map(address).collect()
    }

    #[test]
    fn ports_are_unique_across_gateways_and_stay() {
        let ports = [(80, Tcp), (80, Udp), (443, Tcp)];
        let all: Vec<AllocationRequest<'_>> = (0..50).map(|n| wanted(&format!("g{n:02}"), 0, &ports)).collect();
        let first = of_a_range(&all, 20_000..=20_099, &Allocations::new());
        let mut tcp: Vec<u16> = Vec::new();
        for wanted in &all {
            let targets = targets(&first, &wanted.key.name);
            assert_eq!(targets.len(), 3);
            tcp.extend(targets.iter().filter(|target| target.transport == Tcp).map(|target| target.target));
        }
        tcp.sort_unstable();
        assert_eq!(tcp, (20_000..=20_099).collect::<Vec<u16>>(), "TCP is full, and UDP has ports of its own");

        // The range is full. After the first Gateway is removed, the others keep their ports.
        let mut more = all.iter().skip(1).map(|w| wanted(&w.key.name, 0, &ports)).collect::<Vec<_>>();
        more.insert(0, wanted("a", 0, &[(80, Tcp), (8080, Tcp), (8081, Tcp)]));
        let second = of_a_range(&more, 20_000..=20_099, &kept(&first));
        for wanted in &more[1..] {
            assert_eq!(targets(&second, &wanted.key.name), targets(&first, &wanted.key.name));
        }
        assert_eq!(targets(&second, "a").len(), 2, "what the first has left");
        assert_eq!(second[&key("a")].unavailable_ports.keys().collect::<Vec<_>>(), [&(8081, Tcp)]);
    }

    #[test]
    fn what_lies_outside_the_range_or_twice_is_given_anew() {
        let target = |port, target| TargetPort { port, transport: Tcp, target };
        let earlier = Allocations::from([
            (key("a"), GatewayAddress::Node(vec![target(80, 20_001), target(80, 20_002), target(443, 9)])),
            (key("b"), GatewayAddress::Node(vec![target(80, 20_001)])),
        ]);
        let all = [wanted("a", 0, &[(80, Tcp), (443, Tcp)]), wanted("b", 0, &[(80, Tcp)])];
        let given = of_a_range(&all, 20_000..=20_009, &earlier);
        let (a, b) = (targets(&given, "a"), targets(&given, "b"));
        assert_eq!((a[0], a.len(), b.len()), (target(80, 20_001), 2, 1));
        assert!((20_000..=20_009).contains(&a[1].target) && a[1].target != 20_001 && b[0].target != 20_001);
    }

    #[test]
    fn on_the_host_the_older_gateway_has_the_port() {
        let all = [wanted("a", 2, &[(80, Tcp), (81, Tcp)]), wanted("b", 1, &[(80, Tcp)]), wanted("c", 3, &[(80, Udp)])];
        let given = of_the_host(&all);
        let port = |port, transport| TargetPort { port, transport, target: port };
        assert_eq!(targets(&given, "a"), [port(81, Tcp)]);
        assert_eq!(targets(&given, "b"), [port(80, Tcp)]);
        assert_eq!(targets(&given, "c"), [port(80, Udp)]);
        assert!(given[&key("a")].unavailable_ports[&(80, Tcp)].contains("ns/b"));
    }
}
