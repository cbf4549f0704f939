//! Gateway addresses on a cluster: the modes, requested addresses, and requests that cannot be met.

use meshgate_core::compile::{AddressMode, Allocations, Routability, ServiceRequirements, Settings, TARGET_PORTS};
use meshgate_core::intent::*;
use meshgate_core::snapshot::{GatewayAddress, Kind, Transport};

use crate::fixtures::*;

const G: ObjectKind = ObjectKind::Gateway;

fn world(addresses: AddressMode, objects: impl IntoIterator<Item = Object>) -> World {
    let objects = objects.into_iter().chain([gateway_class("meshgate")]);
    World::set(Settings { addresses, ..settings() }, Allocations::new(), objects.map(put).collect())
}

/// A Gateway that asks for addresses, `type value`.
fn asking(name: &str, addresses: &[&str]) -> Object {
    let mut object = gateway(name, vec![listener("http HTTP 80")]);
    if let Spec::Gateway(gateway) = &mut object.spec {
        let read = |text: &&str| {
            let (kind, value) = text.split_once(' ').unwrap_or((text, ""));
            RequestedAddress { kind: kind.into(), value: (!value.is_empty()).then(|| value.into()), routability: None }
        };
        gateway.addresses = addresses.iter().map(read).collect();
    }
    object
}

fn pool() -> AddressMode {
    AddressMode::Pool { ranges: vec!["10.97.1.0/24".parse().expect("a range")], announced: true }
}

#[test]
fn what_a_gateway_asks_for_and_can_t_have_is_in_its_conditions() {
    let cases: [(&str, &[&str], &str, &str, bool); 6] = [
        ("ns/usable", &["IPAddress 10.97.1.9"], "True Accepted", "", true),
        ("ns/any", &["IPAddress"], "True Accepted", "", true),
        ("ns/odd", &["test/fake example.com"], "False UnsupportedAddress", "False Invalid", false),
        ("ns/name", &["Hostname bogus.example.com"], "True Accepted", "False AddressNotUsable", false),
        ("ns/outside", &["IPAddress 10.98.0.1"], "True Accepted", "False AddressNotUsable", false),
        ("ns/both", &["IPAddress 10.97.1.8", "Hostname a"], "True Accepted", "False AddressNotUsable", true),
    ];
    let world = world(pool(), cases.map(|(name, addresses, ..)| asking(name, addresses)));
    for (name, addresses, accepted, programmed, served) in cases {
        assert_eq!(world.condition(G, name, "", "Accepted"), accepted, "{name}");
        assert_eq!(world.condition(G, name, "", "Programmed"), programmed, "{name}");
        assert_eq!(world.get(Kind::Gateway, name).is_some(), served, "{name}");
        if let (true, Some(fixed)) = (served, addresses[0].strip_prefix("IPAddress ")) {
            assert_eq!(world.gateway(name).address, GatewayAddress::Fixed(vec![fixed.parse().unwrap()]));
        }
    }
    assert_eq!(
        world.findings(),
        [
            "MG0220 Gateway ns/odd spec.addresses[0].type",
            "MG0221 Gateway ns/both spec.addresses[1].value",
            "MG0221 Gateway ns/name spec.addresses[0].value",
            "MG0221 Gateway ns/outside spec.addresses[0].value",
        ]
    );
}

#[test]
fn with_a_directory_as_source_addresses_are_chosen() {
    let world = world(AddressMode::Loopback, [asking("ns/g", &["IPAddress 10.97.1.9"])]);
    assert_eq!(world.findings(), ["MG0224 Gateway ns/g spec.addresses"]);
    assert_eq!(world.condition(G, "ns/g", "", "Programmed"), "");
    assert_eq!(world.gateway("ns/g").address, GatewayAddress::Loopback(1));
}

#[test]
fn with_services_every_port_has_a_port_of_the_nodes() {
    let listeners = vec![listener("a HTTP 80 a.com"), listener("b HTTP 80 b.com"), listener("c HTTP 8080")];
    let ingress = [ingress_class("edge", true), ingress("ns/i", Some("edge"), &["x.com / none:80"])];
    let mut world = world(
        AddressMode::Service { ports: TARGET_PORTS },
        [gateway("ns/g", listeners), asking("ns/h", &["IPAddress 10.97.0.9"])].into_iter().chain(ingress),
    );
    let target = |world: &World, name, port| {
        let target = world.gateway(name).address.target(port, Transport::Tcp);
        target.filter(|target| TARGET_PORTS.contains(target)).expect("a port of the range")
    };
    let all =
        |world: &World| [("ns/g", 80), ("ns/g", 8080), ("ns/h", 80), ("/edge", 80)].map(|(g, p)| target(world, g, p));
    let first = all(&world);
    assert_eq!(std::collections::BTreeSet::from(first).len(), 4, "{first:?}");
    assert_eq!(world.gateway("ns/g").address.target(443, Transport::Tcp), None);
    assert_eq!(world.gateway("ns/g").address.target(80, Transport::Udp), None);
    // What the load balancer gives is not known here.
    assert_eq!(world.condition(G, "ns/h", "", "Programmed"), "");
    let asks = world.statuses.get(&ObjectRef::new(G, "ns", "h")).and_then(|status| status.asks.clone());
    let addresses = vec!["10.97.0.9".parse().unwrap()];
    let expected = ServiceRequirements { addresses, ..ServiceRequirements::default() };
    assert_eq!(asks, Some(expected));

    world.apply(vec![put(asking("ns/a", &[])), put(asking("ns/h", &[]))]);
    assert_eq!(all(&world), first, "nothing moves");
}

#[test]
fn a_class_has_an_address_that_costs_from_its_first_ingress_to_its_last() {
    let ingress = ["ns/a", "ns/b"].map(|name| ingress(name, Some("edge"), &["x.com / none:80"]));
    for (mode, costs) in [
        (AddressMode::Service { ports: TARGET_PORTS }, true),
        (AddressMode::Host, true),
        (pool(), false),
        (AddressMode::Loopback, false),
    ] {
        let mut world = world(mode, [ingress_class("edge", true)]);
        let has = |world: &World| world.get(Kind::Gateway, "/edge").is_some();
        assert_eq!(has(&world), !costs);
        for (change, expected) in [
            (put(ingress[0].clone()), true),
            (put(ingress[1].clone()), true),
            (gone(&ingress[0]), true),
            (gone(&ingress[1]), !costs),
        ] {
            world.apply(vec![change]);
            assert_eq!(has(&world), expected);
        }
        assert!(world.findings().is_empty(), "{:?}", world.findings());
    }
}

#[test]
fn on_the_host_the_older_gateway_keeps_its_port() {
    let two = vec![listener("http HTTP 80"), listener("alt HTTP 8080")];
    let young = born(gateway("ns/a", two), 20);
    let old = born(gateway("ns/b", vec![listener("http HTTP 80")]), 10);
    let looking = route("ns/r", "ns/a", &[], vec![rule("/", &["none:80"])]);
    let mut world = world(AddressMode::Host, [young, old.clone(), looking]);
    let served = |world: &World, name: &str| -> Vec<String> {
        world.gateway(name).listeners.iter().map(|listener| listener.name.clone()).collect()
    };
    assert_eq!((served(&world, "ns/a"), served(&world, "ns/b")), (vec!["alt".to_owned()], vec!["http".to_owned()]));
    assert_eq!(world.condition(G, "ns/a", "http", "Accepted"), "False PortUnavailable");
    assert_eq!(world.condition(G, "ns/a", "http", "Programmed"), "False Invalid");
    assert_eq!(world.condition(G, "ns/a", "", "Accepted"), "True ListenersNotValid");
    assert_eq!(world.condition(G, "ns/b", "http", "Accepted"), "True Accepted");
    assert_eq!(world.attachments(Kind::HttpRoute, "ns/r"), ["alt: *"]);
    assert!(world.findings().contains(&"MG0222 Gateway ns/a spec.listeners[0].port".to_owned()));
    world.apply(vec![gone(&old)]);
    assert_eq!(world.condition(G, "ns/a", "http", "Accepted"), "True Accepted");
    assert_eq!(world.gateway("ns/a").address.target(80, Transport::Tcp), Some(80));
}

#[test]
fn a_gateway_is_reached_from_where_it_asks_or_not_at_all() {
    let reached = |addresses: AddressMode, routabilities: &[&str]| {
        let mut object = asking("ns/g", &vec!["IPAddress"; routabilities.len()]);
        if let Spec::Gateway(gateway) = &mut object.spec {
            for (address, routability) in gateway.addresses.iter_mut().zip(routabilities) {
                address.routability = (!routability.is_empty()).then(|| routability.to_string());
            }
        }
        let world = world(addresses, [object]);
        let said = ["Programmed", "AddressesAssigned"].map(|kind| world.condition(G, "ns/g", "", kind));
        let status = &world.statuses[&ObjectRef::new(G, "ns", "g")];
        assert_eq!(world.get(Kind::Gateway, "ns/g").is_some(), said[1].is_empty(), "nothing in its place");
        (said, status.asks.as_ref().map(|asks| asks.reach).unwrap_or_default())
    };
    let services = || AddressMode::Service { ports: TARGET_PORTS };
    let (good, bad) = (["", ""].map(String::from), ["False AddressNotAssigned", "False NotAssigned"].map(String::from));
    assert_eq!(reached(services(), &["Cluster"]), (good.clone(), Routability::Cluster));
    assert_eq!(reached(services(), &["", "Cluster"]), (good, Routability::Both));
    for (mode, asked) in [(services(), "example.com/wan"), (pool(), "Cluster"), (AddressMode::Host, "Cluster")] {
        assert_eq!(reached(mode, &[asked]).0, bad, "{asked}");
    }
}

#[test]
fn http3_has_a_udp_port_beside_https_and_only_where_it_is_on() {
    for http3 in [false, true] {
        let addresses = AddressMode::Service { ports: TARGET_PORTS };
        let objects =
            [gateway_class("meshgate"), gateway("ns/a", vec![listener("a HTTP 80"), listener("b HTTPS 443")])];
        let settings = Settings { addresses, http3, ..settings() };
        let world = World::set(settings, Allocations::new(), objects.map(put).into());
        let GatewayAddress::Node(targets) = world.gateway("ns/a").address.clone() else { panic!("no ports") };
        let mut ports: Vec<_> = targets.iter().map(|target| (target.port, target.transport)).collect();
        ports.sort_unstable();
        let expected = [(80, Transport::Tcp), (443, Transport::Tcp), (443, Transport::Udp)];
        assert_eq!(ports, expected[..if http3 { 3 } else { 2 }]);
    }
}
