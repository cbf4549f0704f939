//! Allocates addresses to Gateways, and node ports to their listener ports.
//!
//! A Gateway keeps its previous allocation, so nothing moves when the leader changes. The search for a new one starts
//! at a hash of the Gateway's name. A freed address is therefore rarely reused at once, while clients and load
//! balancers may still associate it with the old Gateway.

mod pool;
mod ports;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::compile::{AddressMode, Allocations, codes};
use crate::intent::{Listener, RequestedAddress};
use crate::snapshot::{GatewayAddress, Key, Protocol, Transport};

/// The highest g of 127.n.g.1.
const LAST: u8 = 254;

/// A Gateway that needs an address.
#[derive(Clone, Debug)]
pub(crate) struct AllocationRequest<'a> {
    /// The Gateway's key.
    pub(crate) key: Key,
    /// When it was created.
    pub(crate) created: Option<i64>,
    /// The addresses in `spec.addresses`. If there are none, the allocator chooses.
    pub(crate) requested: &'a [RequestedAddress],
    /// The ports that its listeners declare.
    pub(crate) ports: BTreeSet<(u16, Transport)>,
}

/// The result of allocation for one Gateway.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Allocation {
    /// The address, or `None` if the Gateway cannot be served.
    pub(crate) address: Option<GatewayAddress>,
    /// Problems with the requested addresses.
    pub(crate) problems: Vec<AddressProblem>,
    /// The ports that could not be allocated, each with a message.
    pub(crate) unavailable_ports: BTreeMap<(u16, Transport), String>,
}

/// A problem with the addresses of a Gateway.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AddressProblem {
    /// The finding code.
    pub(crate) code: codes::Code,
    /// The field.
    pub(crate) field: String,
    /// The effect on the Gateway's conditions.
    pub(crate) effect: AddressEffect,
    /// The message for the user.
    pub(crate) message: String,
}

/// How an address problem shows in a Gateway's conditions, ordered from most to least severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AddressEffect {
    /// Not accepted: `UnsupportedAddress`.
    Unsupported,
    /// Not programmed, and no address at all: `AddressNotAssigned`.
    Unroutable,
    /// Not programmed: `AddressNotUsable`.
    NotUsable,
    /// Not programmed: `AddressNotAssigned`.
    NotAssigned,
    /// No condition changes.
    Nothing,
}

/// A Gateway's `spec.addresses`, parsed.
#[derive(Debug, Default)]
struct ParsedAddresses {
    /// Specific addresses, each with its index in the list.
    fixed: Vec<(usize, IpAddr)>,
    /// The number of entries without a value, which accept any address.
    any: usize,
    /// Whether a cluster-internal address is requested (GEP-5093).
    cluster: bool,
    problems: Vec<AddressProblem>,
}

/// The only supported value of `routability`.
pub(crate) const CLUSTER: &str = "Cluster";

impl ParsedAddresses {
    /// `services` is true if each Gateway has a Service, and so a cluster-internal address.
    fn read(requested: &[RequestedAddress], services: bool) -> Self {
        let mut request = ParsedAddresses::default();
        for (index, address) in requested.iter().enumerate() {
            if let Some(routability) = &address.routability {
                request.routable(index, address, routability, services);
                continue;
            }
            match (address.kind.as_str(), &address.value) {
                ("IPAddress", None) => request.any += 1,
                ("IPAddress", Some(value)) => match value.parse() {
                    Ok(ip) if request.fixed.iter().any(|(_, other)| *other == ip) => {}
                    Ok(ip) => request.fixed.push((index, ip)),
                    Err(_) => request.unusable(index, format!("{value:?} is not an IP address")),
                },
                ("Hostname", _) => {
                    request.unusable(index, "a Gateway cannot be assigned a Hostname; use IPAddress".to_owned());
                }
                (other, _) => {
                    let message = format!("address type {other} is not supported; use IPAddress");
                    let field = format!("spec.addresses[{index}].type");
                    let code = codes::ADDRESS_UNSUPPORTED;
                    request.problems.push(AddressProblem { code, field, effect: AddressEffect::Unsupported, message });
                }
            }
        }
        request
    }

    /// Handles an entry with `routability`. There is no fallback address, because it could expose the Gateway more
    /// widely than requested.
    fn routable(&mut self, index: usize, address: &RequestedAddress, routability: &str, services: bool) {
        let message = match (routability, address.kind.as_str(), &address.value) {
            (CLUSTER, "IPAddress", None) if services && !self.cluster => {
                self.cluster = true;
                return;
            }
            (CLUSTER, "IPAddress", None) if services => "a Gateway can have only one Cluster address".to_owned(),
            (CLUSTER, ..) if services => "a Cluster address must be an IPAddress without a value".to_owned(),
            (CLUSTER, ..) => "Cluster addresses require gatewayAddresses mode service".to_owned(),
            (other, ..) => format!("routability {other} is not supported; use {CLUSTER}"),
        };
        let (code, field) = (codes::ADDRESS_ROUTABILITY, format!("spec.addresses[{index}].routability"));
        self.problems.push(AddressProblem { code, field, effect: AddressEffect::Unroutable, message });
    }

    fn unusable(&mut self, index: usize, message: String) {
        self.problems.push(not_usable(index, message));
    }

    fn supported(&self) -> bool {
        self.problems.iter().all(|trouble| trouble.effect > AddressEffect::Unroutable)
    }
}

fn not_usable(index: usize, message: String) -> AddressProblem {
    let (code, field) = (codes::ADDRESS_NOT_USABLE, format!("spec.addresses[{index}].value"));
    AddressProblem { code, field, effect: AddressEffect::NotUsable, message }
}

/// Returns the ports of listeners with a supported protocol, including the UDP port that HTTP/3 adds to HTTPS.
pub(crate) fn declared_ports<'a>(
    listeners: impl Iterator<Item = &'a Listener>,
    http3: bool,
) -> BTreeSet<(u16, Transport)> {
    let transports = |protocol: &str| -> &'static [Transport] {
        match protocol {
            "HTTPS" => listener_transports(Protocol::Https, http3),
            "HTTP" | "TLS" | "TCP" => &[Transport::Tcp],
            "UDP" => &[Transport::Udp],
            _ => &[],
        }
    };
    listeners.flat_map(|one| transports(&one.protocol).iter().map(move |transport| (one.port, *transport))).collect()
}

/// Returns the transports that a listener of this protocol binds.
pub(crate) fn listener_transports(protocol: Protocol, http3: bool) -> &'static [Transport] {
    match protocol.transport() {
        Transport::Tcp if http3 && protocol == Protocol::Https => &[Transport::Tcp, Transport::Udp],
        Transport::Tcp => &[Transport::Tcp],
        Transport::Udp => &[Transport::Udp],
    }
}

/// Allocates an address to each Gateway, while addresses last.
pub(crate) fn allocate(
    mode: &AddressMode,
    mut wanted: Vec<AllocationRequest<'_>>,
    earlier: &Allocations,
) -> BTreeMap<Key, Allocation> {
    // Gateways of IngressClasses (without namespace) choose last.
    wanted.sort_by(|a, b| (a.key.namespace.is_empty(), &a.key).cmp(&(b.key.namespace.is_empty(), &b.key)));
    match mode {
        AddressMode::Loopback => loopback(&wanted, earlier),
        AddressMode::Service { ports } => ports::of_a_range(&wanted, ports.clone(), earlier),
        AddressMode::Pool { ranges, announced } => pool::allocate(&wanted, ranges, *announced, earlier),
        AddressMode::Host => ports::of_the_host(&wanted),
    }
}

/// Returns the addresses that were allocated.
pub(crate) fn given(allotments: &BTreeMap<Key, Allocation>) -> Allocations {
    allotments.iter().filter_map(|(key, allotment)| Some((key.clone(), allotment.address.clone()?))).collect()
}

/// Mode `loopback`: a Gateway keeps its previous number or gets the lowest free one. Removed Gateways free theirs.
fn loopback(wanted: &[AllocationRequest<'_>], earlier: &Allocations) -> BTreeMap<Key, Allocation> {
    let mut numbers: BTreeMap<u8, &Key> = BTreeMap::new();
    for key in wanted.iter().map(|wanted| &wanted.key) {
        if let Some(GatewayAddress::Loopback(number @ 1..=LAST)) = earlier.get(key) {
            numbers.entry(*number).or_insert(key);
        }
    }
    let kept: BTreeSet<&Key> = numbers.values().copied().collect();
    let free: Vec<u8> = (1..=LAST).filter(|number| !numbers.contains_key(number)).collect();
    let without = wanted.iter().map(|wanted| &wanted.key).filter(|key| !kept.contains(key));
    numbers.extend(free.into_iter().zip(without));
    let by_key: BTreeMap<&Key, u8> = numbers.into_iter().map(|(number, key)| (key, number)).collect();
    let allotment = |wanted: &AllocationRequest<'_>| {
        let mut allotment = Allocation {
            address: by_key.get(&wanted.key).map(|number| GatewayAddress::Loopback(*number)),
            ..Allocation::default()
        };
        if !wanted.requested.is_empty() {
            let message = "is ignored: in directory mode, Gateway addresses are assigned automatically".to_owned();
            let (code, field) = (codes::ADDRESSES_IGNORED, "spec.addresses".to_owned());
            allotment.problems.push(AddressProblem { code, field, effect: AddressEffect::Nothing, message });
        }
        if allotment.address.is_none() {
            let message = "all 254 loopback addresses are taken; remove a Gateway that is not needed";
            allotment.problems.push(exhausted(message.to_owned()));
        }
        (wanted.key.clone(), allotment)
    };
    wanted.iter().map(allotment).collect()
}

fn exhausted(message: String) -> AddressProblem {
    AddressProblem {
        code: codes::ADDRESSES_EXHAUSTED,
        field: String::new(),
        effect: AddressEffect::NotAssigned,
        message,
    }
}

/// Hashes a Gateway's name (FNV-1a) to the position in a range where the search starts.
fn search_start(key: &Key, more: &[u8]) -> u64 {
    let bytes = key.namespace.bytes().chain(*b"/").chain(key.name.bytes()).chain(more.iter().copied());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Kind;

    pub(crate) fn key(name: &str) -> Key {
        Key::new(Kind::Gateway, "ns", name)
    }

    fn numbers(keys: &[Key], earlier: &[(Key, u8)]) -> Vec<Option<u8>> {
        let wanted =
            |key: &Key| AllocationRequest { key: key.clone(), created: None, requested: &[], ports: BTreeSet::new() };
        let earlier = earlier.iter().map(|(key, number)| (key.clone(), GatewayAddress::Loopback(*number))).collect();
        let given = allocate(&AddressMode::Loopback, keys.iter().map(wanted).collect(), &earlier);
        let number = |key| match given.get(key).and_then(|allotment| allotment.address.as_ref()) {
            Some(GatewayAddress::Loopback(number)) => Some(*number),
            _ => None,
        };
        keys.iter().map(number).collect()
    }

    #[test]
    fn earlier_numbers_stay_and_gaps_are_filled() {
        let earlier = [(key("b"), 1), (key("c"), 3), (key("gone"), 2), (key("d"), 255)];
        let given = numbers(&[key("a"), key("b"), key("c"), key("d")], &earlier);
        assert_eq!(given, [Some(2), Some(1), Some(3), Some(4)]);
    }

    #[test]
    fn gateways_of_ingress_classes_come_last() {
        let class = Key::new(Kind::Gateway, "", "a");
        assert_eq!(numbers(&[class, key("b")], &[]), [Some(2), Some(1)]);
    }

    #[test]
    fn two_claims_on_one_number_leave_it_to_the_first() {
        assert_eq!(numbers(&[key("a"), key("b")], &[(key("a"), 7), (key("b"), 7)]), [Some(7), Some(1)]);
    }

    #[test]
    fn running_out_leaves_the_last_without() {
        let keys: Vec<Key> = (0..255).map(|n| key(&format!("{n:03}"))).collect();
        let given = numbers(&keys, &[]);
        assert_eq!((given.get(253), given.get(254)), (Some(&Some(254)), Some(&None)));
    }

    #[test]
    fn what_is_asked_for_is_read() {
        let ask = |kind: &str, value: Option<&str>| RequestedAddress {
            kind: kind.to_owned(),
            value: value.map(ToOwned::to_owned),
            routability: None,
        };
        let good = [ask("IPAddress", Some("10.0.0.1")), ask("IPAddress", None), ask("IPAddress", Some("10.0.0.1"))];
        let request = ParsedAddresses::read(&good, false);
        assert_eq!((request.fixed.len(), request.any, request.problems.len(), request.supported()), (1, 1, 0, true));
        let bad = [ask("IPAddress", Some("x")), ask("Hostname", Some("a.example")), ask("example.com/pool", None)];
        let request = ParsedAddresses::read(&bad, false);
        let seen: Vec<_> = request.problems.iter().map(|trouble| (trouble.field.as_str(), trouble.effect)).collect();
        let expected = [
            ("spec.addresses[0].value", AddressEffect::NotUsable),
            ("spec.addresses[1].value", AddressEffect::NotUsable),
            ("spec.addresses[2].type", AddressEffect::Unsupported),
        ];
        assert_eq!((seen.as_slice(), request.supported()), (expected.as_slice(), false));
    }

    #[test]
    fn an_address_is_reached_from_where_it_was_asked_for_or_not_given() {
        let ask = |routability: &str, value: Option<&str>| RequestedAddress {
            kind: "IPAddress".to_owned(),
            value: value.map(ToOwned::to_owned),
            routability: (!routability.is_empty()).then(|| routability.to_owned()),
        };
        let within = [ask("", None), ask(CLUSTER, None)];
        let request = ParsedAddresses::read(&within, true);
        assert_eq!((request.any, request.cluster, request.supported()), (1, true, true));
        assert!(!ParsedAddresses::read(&within, false).supported(), "there is none within the cluster");
        for bad in [ask(CLUSTER, Some("10.96.0.7")), ask("example.com/wan", None)] {
            let request = ParsedAddresses::read(&[bad], true);
            assert_eq!((request.problems[0].effect, request.supported()), (AddressEffect::Unroutable, false));
        }
        assert!(
            !ParsedAddresses::read(&[ask(CLUSTER, None), ask(CLUSTER, None)], true).supported(),
            "there is but one"
        );
    }
}
