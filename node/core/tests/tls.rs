//! Tests listener selection under TLS: a connection's SNI against the request's host (GEP-3567), and connections that
//! predate a listener's requirement for client certificates.

#![allow(clippy::unwrap_used, clippy::panic)]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use http::{HeaderMap, Method};
use meshgate_core::snapshot::{
    Attachment, Certificate, ClientValidation, ClientValidationMode, Gateway, GatewayAddress, HostPattern, HttpMatch,
    Key, Kind, Listener, PathMatch, Protocol, Resource, Route, RouteHost, Rule, SnapshotId, Timeouts, TlsHost,
    TlsVersions,
};
use meshgate_core::table::{Decision, ListenerRequirements, RequestHead, ResourceChange, Table};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

fn gateway_key() -> Key {
    Key::new(Kind::Gateway, "", "web")
}

fn bundle(name: &str) -> Key {
    Key::new(Kind::TrustBundle, "infra", name)
}

fn pattern(host: &str) -> HostPattern {
    match host.strip_prefix("*.") {
        _ if host == "*" => HostPattern::Any,
        Some(suffix) => HostPattern::Wildcard(suffix.into()),
        None => HostPattern::Exact(host.into()),
    }
}

fn listener(name: &str, hostname: &str, clients: Option<ClientValidation>) -> Listener {
    Listener {
        name: name.into(),
        port: 443,
        protocol: Protocol::Https,
        hostname: pattern(hostname),
        certificates: vec![Key::new(Kind::Certificate, "infra", name)],
        versions: TlsVersions::default(),
        clients,
        policies: Default::default(),
    }
}

/// A route of the listener's name that serves hosts on it.
fn route(listener: &str, hosts: &[&str]) -> (Key, Arc<Resource>) {
    let attachment = Attachment {
        gateway: gateway_key(),
        listener: listener.into(),
        hosts: hosts.iter().map(|host| RouteHost::named(pattern(host))).collect(),
    };
    let path = PathMatch::Prefix("/".into());
    let rule = Rule {
        name: None,
        matches: vec![HttpMatch { path, method: None, headers: Vec::new(), query: Vec::new() }],
        host: None,
        filters: Vec::new(),
        backends: Vec::new(),
        timeouts: Timeouts::default(),
        retry: None,
        session: None,
        broken: false,
    };
    let route = Route {
        generation: 1,
        created: None,
        attachments: vec![attachment],
        rules: vec![rule],
        needs: Vec::new(),
        policies: Vec::new(),
    };
    (Key::new(Kind::HttpRoute, "infra", listener), Arc::new(Resource::Route(route)))
}

fn table(listeners: Vec<Listener>, routes: Vec<(Key, Arc<Resource>)>) -> Table {
    let (client_certificate, parameters) = Default::default();
    let address = GatewayAddress::Loopback(1);
    let gateway = Gateway { generation: 1, address, listeners, tls_hosts: false, client_certificate, parameters };
    let mut all = routes;
    all.push((gateway_key(), Arc::new(Resource::Gateway(gateway))));
    let (table, held) = Table::build(SnapshotId::default(), all.iter().map(|(key, resource)| (key, resource)));
    assert!(held.is_empty(), "{held:?}");
    table
}

/// The route that serves, or the status.
fn decide(table: &Table, sni: &str, host: &str, verified: Option<&[Key]>) -> String {
    decide_over(table, Some(sni), host, verified)
}

/// The same, of a connection that may have no TLS.
fn decide_over(table: &Table, sni: Option<&str>, host: &str, verified: Option<&[Key]>) -> String {
    let headers = HeaderMap::new();
    let (method, query) = (&Method::GET, None);
    let head = RequestHead { host, path: "/x", query, method, headers: &headers, sni, verified };
    match table.decide(&gateway_key(), 443, &head) {
        Decision::Rule(matched) => matched.route.name.to_string(),
        Decision::Reject(status, _) => status.as_str().to_owned(),
    }
}

/// Four listeners as in the conformance test of misdirected requests.
fn four() -> Table {
    let listeners = vec![
        listener("any", "*", None),
        listener("second", "second-example.org", None),
        listener("wild", "*.wildcard.org", None),
        listener("fourth", "fourth-example.wildcard.org", None),
    ];
    let routes = vec![
        route("any", &["example.org"]),
        route("second", &["second-example.org"]),
        route("wild", &["*.wildcard.org"]),
        route("fourth", &["fourth-example.wildcard.org"]),
    ];
    table(listeners, routes)
}

#[test]
fn a_misdirected_request_is_answered_as_the_specification_says() {
    let table = four();
    let cases = [
        ("example.org", "example.org", "any"),
        ("example.org", "second-example.org", "421"),
        ("example.org", "unknown-example.org", "404"),
        ("second-example.org", "second-example.org", "second"),
        ("second-example.org", "example.org", "421"),
        ("second-example.org", "unknown-example.org", "421"),
        ("third-example.wildcard.org", "third-example.wildcard.org", "wild"),
        ("third-example.wildcard.org", "fith-example.wildcard.org", "wild"),
        ("third-example.wildcard.org", "fourth-example.wildcard.org", "421"),
        ("third-example.wildcard.org", "second-example.org", "421"),
        ("third-example.wildcard.org", "unknown-example.org", "421"),
        ("fourth-example.wildcard.org", "fourth-example.wildcard.org", "fourth"),
        ("fourth-example.wildcard.org", "fith-example.wildcard.org", "421"),
        ("unknown-example.org", "example.org", "any"),
        ("unknown-example.org", "unknown-example.org", "404"),
        // A client without SNI selects only the listener without a hostname.
        ("", "example.org", "any"),
        ("", "second-example.org", "421"),
        ("", "third-example.wildcard.org", "421"),
        // Server names are compared as hosts are.
        ("Second-Example.ORG.", "second-example.org", "second"),
        ("192.0.2.1", "second-example.org", "421"),
    ];
    for (sni, host, expected) in cases {
        assert_eq!(decide(&table, sni, host, None), expected, "server name {sni:?}, host {host:?}");
    }
}

#[test]
fn without_a_listener_for_every_host_an_unknown_host_is_not_found() {
    let listeners = vec![listener("a", "a.example", None), listener("b", "b.example", None)];
    let table = table(listeners, vec![route("a", &["a.example"]), route("b", &["b.example"])]);
    for (sni, host, expected) in [
        ("a.example", "a.example", "a"),
        ("a.example", "b.example", "421"),
        ("a.example", "c.example", "404"),
        ("", "c.example", "404"),
        ("", "a.example", "421"),
        // The listener went away under the connection.
        ("c.example", "a.example", "421"),
    ] {
        assert_eq!(decide(&table, sni, host, None), expected, "server name {sni:?}, host {host:?}");
    }
}

#[test]
fn a_connection_older_than_a_demand_for_certificates_is_misdirected() {
    let demand = |mode, trust: &str| Some(ClientValidation { trust: vec![bundle(trust)], mode });
    let asked = |clients| table(vec![listener("a", "a.example", clients)], vec![route("a", &["a.example"])]);
    let strict = asked(demand(ClientValidationMode::AllowValidOnly, "new"));
    let (new, old) = ([bundle("new")], [bundle("old")]);
    assert_eq!(decide(&strict, "a.example", "a.example", Some(&new)), "a");
    assert_eq!(decide(&strict, "a.example", "a.example", None), "421");
    assert_eq!(decide(&strict, "a.example", "a.example", Some(&old)), "421", "verified for somebody else");
    let fallback = asked(demand(ClientValidationMode::AllowInsecureFallback, "new"));
    assert_eq!(decide(&fallback, "a.example", "a.example", None), "a");
    for mode in [ClientValidationMode::AllowValidOnly, ClientValidationMode::AllowInsecureFallback] {
        let nobody = asked(Some(ClientValidation { trust: Vec::new(), mode }));
        for verified in [None, Some(&new[..]), Some(&[][..])] {
            assert_eq!(decide(&nobody, "a.example", "a.example", verified), "421", "{mode:?} trusts nobody");
        }
    }
    assert_eq!(decide(&asked(None), "a.example", "a.example", Some(&old)), "a");
}

#[test]
fn a_connection_older_than_the_protocol_of_its_port_is_misdirected() {
    let of = |protocol| {
        let listener = Listener { protocol, ..listener("a", "a.example", None) };
        table(vec![listener], vec![route("a", &["a.example"])])
    };
    let (plain, secure) = (of(Protocol::Http), of(Protocol::Https));
    assert_eq!(decide_over(&plain, None, "a.example", None), "a");
    assert_eq!(decide_over(&secure, None, "a.example", None), "421", "without TLS, where TLS is wanted");
    assert_eq!(decide_over(&plain, Some("a.example"), "a.example", None), "421");
    assert_eq!(decide_over(&secure, Some("a.example"), "a.example", None), "a");
}

const NAMES: [&str; 7] = ["a.test", "b.test", "x.a.test", "y.x.a.test", ".test", "test", ""];
const ROUTED: [&str; 2] = ["a.test", "*.a.test"];

/// A TLS host or a certificate comes, changes or goes.
fn tls_change() -> impl Strategy<Value = ResourceChange> {
    let secrets = Vec::from(["c1", "c2", "c3"].map(|name| Key::new(Kind::Certificate, "infra", name)));
    let hostname = select(&["a.test", "x.a.test", "*.test", "*.a.test", "*"][..]);
    let host = (select(&["n1", "n2"][..]), hostname, subsequence(secrets.clone(), 1..3));
    let host = host.prop_map(|(namespace, host, certificates)| {
        let key = TlsHost::key(&gateway_key(), namespace, &HostPattern::of_ingress(host));
        (key, Resource::TlsHost(TlsHost { certificates }))
    });
    let certificate = (select(secrets), 0..3u8).prop_map(|(key, hash)| {
        let certificate = Certificate { chain: Vec::new(), key_hash: [hash; 32], dns_names: Vec::new(), not_after: 0 };
        (key, Resource::Certificate(certificate))
    });
    (prop_oneof![host, certificate], any::<bool>()).prop_map(|((key, one), stays)| (key, stays.then(|| Arc::new(one))))
}

/// A class's Gateway with a route, before it has any host.
fn of_class() -> Table {
    let (client_certificate, parameters) = Default::default();
    let (address, listeners) = (GatewayAddress::Loopback(1), vec![TlsHost::listener()]);
    let gateway = Gateway { generation: 1, address, listeners, tls_hosts: true, client_certificate, parameters };
    let routed = table(Vec::new(), vec![route(TlsHost::LISTENER, &ROUTED)]);
    routed.update(SnapshotId::default(), &[(gateway_key(), Some(Arc::new(Resource::Gateway(gateway))))]).0
}

/// The TLS hosts among resources as the listeners of a Gateway of the Gateway API; the one route is on them all.
fn as_listeners(resources: &BTreeMap<Key, Option<Arc<Resource>>>) -> Vec<Listener> {
    let listeners = resources.iter().filter_map(|(key, resource)| {
        let Resource::TlsHost(TlsHost { certificates }) = resource.as_deref()?.clone() else { return None };
        Some(Listener { hostname: TlsHost::place(key)?.1, certificates, ..TlsHost::listener() })
    });
    listeners.collect()
}

proptest! {
    #[test]
    fn tls_hosts_answer_as_a_listener_for_each_would(
        steps in prop::collection::vec(prop::collection::vec(tls_change(), 1..5), 1..10),
    ) {
        let (mut hosts, mut resources) = (of_class(), BTreeMap::new());
        for changes in steps {
            hosts = hosts.update(SnapshotId::default(), &changes).0;
            resources.extend(changes);
            let listeners = as_listeners(&resources);
            let referred = listeners.iter().flat_map(|listener| &listener.certificates);
            let here: BTreeSet<&Key> = referred.filter(|key| matches!(resources.get(key), Some(Some(_)))).collect();
            prop_assert_eq!(hosts.certificates().map(|(key, _)| key).collect::<BTreeSet<_>>(), here);
            let oracle = table(listeners, vec![route(TlsHost::LISTENER, &ROUTED)]);
            for sni in NAMES {
                let met = [&hosts, &oracle].map(|table| table.listener(&gateway_key(), 443, Some(sni)));
                let met = met.map(|met| met.map(|met| (&met.hostname, &met.certificates)));
                prop_assert_eq!(met[0], met[1], "{}", sni);
                // Unlike a listener, the default certificate lets a client ask for any host.
                let is_default = met[0].is_some_and(|(hostname, _)| *hostname == HostPattern::Any);
                let expected = NAMES.map(|host| decide(&oracle, if is_default { host } else { sni }, host, None));
                prop_assert_eq!(NAMES.map(|host| decide(&hosts, sni, host, None)), expected, "{}", sni);
            }
        }
    }

    #[test]
    fn who_follows_what_differs_has_what_the_table_wants(
        steps in prop::collection::vec(prop::collection::vec(tls_change(), 1..5), 1..10),
    ) {
        let unlike = |one: &ListenerRequirements, other: &ListenerRequirements| -> BTreeMap<String, Arc<Listener>> {
            one.listeners_unlike(other).into_iter().map(|(_, one)| (one.name.clone(), Arc::clone(one))).collect()
        };
        let (mut table, mut before) = (of_class(), Arc::<ListenerRequirements>::default());
        let (mut listeners, mut hashes, mut keys) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for changes in steps {
            table = table.update(SnapshotId::default(), &changes).0;
            let now = table.listening();
            unlike(&before, now).keys().for_each(|name| drop(listeners.remove(name)));
            listeners.extend(unlike(now, &before));
            prop_assert_eq!(&listeners, &unlike(now, &ListenerRequirements::default()));
            before.referred_unlike(now).into_iter().for_each(|key| _ = hashes.remove(key));
            let come = now.referred_unlike(&before).into_iter();
            hashes.extend(come.map(|key| (key.clone(), now.certificate(key).unwrap().key_hash)));
            prop_assert_eq!(&hashes, &table.certificates().map(|(key, one)| (key.clone(), one.key_hash)).collect());
            keys = &(&keys - &before.keys_unlike(now)) | &now.keys_unlike(&before);
            prop_assert_eq!(&keys, &table.needed_keys().collect());
            before = Arc::clone(now);
        }
    }
}

#[test]
fn one_more_tls_host_is_all_that_differs() {
    let host = |number: u32| {
        let key = TlsHost::key(&gateway_key(), "n1", &HostPattern::Exact(format!("h{number}.test")));
        (key, Some(Arc::new(Resource::TlsHost(TlsHost { certificates: Vec::new() }))))
    };
    let (before, _) = of_class().update(SnapshotId::default(), &Vec::from_iter((0..1000).map(host)));
    let (now, _) = before.update(SnapshotId::default(), &[host(1000)]);
    assert_eq!(now.listening().listeners_unlike(before.listening()).len(), 1);
    assert_eq!(before.listening().listeners_unlike(now.listening()).len(), 0);
}
