//! What a new leader takes over from the published Gateways.

use std::collections::BTreeSet;

use meshgate_core::compile::Allocations;
use meshgate_core::resource::{Gateway, Resource};
use meshgate_core::snapshot::{GatewayAddress, Key, Kind};
use meshgate_wire::{Snapshot, decode_resource};

/// Merges earlier address allocations. Those recovered from the source (`shown`) fill in for an empty disk. Others can
/// write to the source, so they never take an address or port that the local snapshot (`held`) gives to a Gateway.
pub(crate) fn merge_allocations(held: Allocations, shown: Allocations) -> Allocations {
    let (mut numbers, mut fixed, mut ports) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    for address in held.values() {
        match address {
            GatewayAddress::Loopback(number) => _ = numbers.insert(*number),
            GatewayAddress::Fixed(addresses) => fixed.extend(addresses.iter().copied()),
            GatewayAddress::Node(targets) => ports.extend(targets.iter().map(|it| (it.target, it.transport))),
            GatewayAddress::Captured => {}
        }
    }
    let mut all = shown;
    all.retain(|_, address| match address {
        GatewayAddress::Loopback(number) => !numbers.contains(number),
        GatewayAddress::Fixed(addresses) => {
            addresses.retain(|address| !fixed.contains(address));
            !addresses.is_empty()
        }
        GatewayAddress::Node(targets) => {
            targets.retain(|it| !ports.contains(&(it.target, it.transport)));
            !targets.is_empty()
        }
        GatewayAddress::Captured => false,
    });
    all.extend(held);
    all
}

/// The Gateways' addresses in a snapshot.
pub(crate) fn held_allocations(snapshot: &Snapshot) -> Allocations {
    gateways(snapshot).map(|(key, gateway)| (key.clone(), gateway.address)).collect()
}

/// Whether the snapshot is in the format for older peers, in which a class's Gateway lists certificates itself.
pub(crate) fn was_for_older_peers(snapshot: &Snapshot) -> bool {
    gateways(snapshot).any(|(key, gateway)| key.namespace.is_empty() && gateway.references().next().is_some())
}

fn gateways(snapshot: &Snapshot) -> impl Iterator<Item = (&Key, Gateway)> {
    let gateways = snapshot.iter().filter(|(key, _)| key.kind == Kind::Gateway);
    gateways.filter_map(|(key, leaf)| match decode_resource(key.kind, &leaf.value) {
        Ok(Resource::Gateway(gateway)) => Some((key, *gateway)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{TargetPort, Transport};

    use super::*;

    #[test]
    fn what_the_source_shows_takes_nothing_from_gateways_that_are_known() {
        let node = |targets: &[u16]| {
            let target = |target: &u16| TargetPort { port: 80, transport: Transport::Tcp, target: *target };
            GatewayAddress::Node(targets.iter().map(target).collect())
        };
        let key = |name| Key::new(Kind::Gateway, "ns", name);
        let held = Allocations::from([(key("web"), node(&[23_584]))]);
        let shown = Allocations::from([
            (key("evil"), node(&[23_584])),
            (key("new"), node(&[20_001])),
            (key("web"), node(&[9])),
        ]);
        let expected = Allocations::from([(key("new"), node(&[20_001])), (key("web"), node(&[23_584]))]);
        assert_eq!(merge_allocations(held, shown), expected);
    }
}
