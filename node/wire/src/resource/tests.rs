//! Tests that resources round-trip, and that invalid bytes yield an error instead of a panic.

use meshgate_core::snapshot::{
    Authorities, BackendTls, Key, Kind, PathMatch, Resource, Route, Rule, Service, ServicePort, feature,
};
use meshgate_proto::snapshot as pb;
use proptest::prelude::*;
use prost::Message;

use super::*;
use crate::{decode, encode, examples};

const KINDS: [Kind; 16] = [
    Kind::Gateway,
    Kind::HttpRoute,
    Kind::Ingress,
    Kind::Service,
    Kind::Certificate,
    Kind::Endpoints,
    Kind::TrustBundle,
    Kind::TlsHost,
    Kind::TlsRoute,
    Kind::NetworkPolicy,
    Kind::AuthorizationPolicy,
    Kind::Workload,
    Kind::NamespaceMesh,
    Kind::RoutePolicy,
    Kind::KeySet,
    Kind::Other(99),
];

#[test]
fn round_trip() {
    let sticky = (Key::new(Kind::HttpRoute, "shop", "sticky"), examples::sticky());
    let guarded = (Key::new(Kind::Ingress, "shop", "guarded"), examples::guarded());
    let tuned = (Key::new(Kind::Gateway, "shop", "tuned"), examples::tuned());
    let verified = (Key::new(Kind::Ingress, "shop", "verified"), examples::verified());
    let more = [sticky, guarded, tuned, verified].into_iter().chain(examples::tls_hosts());
    for (key, resource) in examples::resources().into_iter().chain(examples::policies()).chain(more) {
        let value = encode(&resource);
        assert_eq!(decode(key.kind, &value).unwrap(), resource, "{key}");
        assert_eq!(encode(&resource), value, "{key} is deterministic");
    }
}

#[test]
fn a_peer_without_tls_hosts_holds_their_gateway_back() {
    let [gateway, _] = examples::tls_hosts().map(|(_, resource)| encode(&resource));
    assert_eq!(pb::Gateway::decode(gateway).unwrap().needs, [feature::TLS_HOSTS]);
}

#[test]
fn a_gateway_s_proxy_protocol_arrives_and_an_older_peer_holds_it_back() {
    use meshgate_core::snapshot::ProxyProtocol;

    let Resource::Gateway(mut gateway) = examples::tuned() else { panic!("a Gateway") };
    let needs = |value| pb::Gateway::decode(value).unwrap().needs.contains(&feature::CLIENT_PROXY_PROTOCOL);
    gateway.parameters.http3 = Some(false);
    gateway.parameters.allow_hidden_dot_segments = Some(true);
    gateway.parameters.preserve_header_case = Some(false);
    assert!(!needs(encode(&Resource::Gateway(gateway.clone()))));
    let optional = ProxyProtocol { from: ["10.0.0.0/8".parse().unwrap()].into(), optional: true };
    for clients in [optional, ProxyProtocol::default()] {
        gateway.parameters.proxy_protocol = Some(clients);
        let resource = Resource::Gateway(gateway.clone());
        assert_eq!(decode(Kind::Gateway, &encode(&resource)).unwrap(), resource);
        assert!(needs(encode(&resource)));
    }
}

#[test]
fn a_gateway_s_traffic_settings_arrive() {
    let resource = examples::configured();
    assert_eq!(decode(Kind::Gateway, &encode(&resource)).unwrap(), resource);
}

#[test]
fn unknown_fields_are_ignored() {
    for (key, resource) in examples::resources() {
        // Field 1000, length-delimited, of two bytes.
        let value = [&encode(&resource)[..], &[0xc2, 0x3e, 0x02, 0x01, 0x02]].concat();
        assert_eq!(decode(key.kind, &value.into()).unwrap(), resource, "{key}");
    }
}

#[test]
fn unknown_kinds_are_kept_unread() {
    assert_eq!(decode(Kind::Other(99), &vec![0xff; 10].into()).unwrap(), Resource::Unknown);
    assert!(encode(&Resource::Unknown).is_empty());
}

fn only_rule(value: Vec<u8>) -> Rule {
    let Resource::Route(route) = decode(Kind::HttpRoute, &value.into()).unwrap() else { panic!("a route") };
    route.rules.into_iter().next().unwrap()
}

#[test]
fn request_rules_survive_the_wire() {
    let route = examples::with_rules();
    assert_eq!(decode(Kind::Ingress, &encode(&route)).unwrap(), route);
}

#[test]
fn a_prefix_within_a_segment_is_a_prefix_to_older_peers() {
    let Resource::Route(mut route) = examples::guarded() else { panic!("a route") };
    route.rules[0].matches[0].path = PathMatch::TextPrefix("/wp-login".into());
    let value = encode(&Resource::Route(route));
    assert_eq!(only_rule(value.to_vec()).matches[0].path, PathMatch::TextPrefix("/wp-login".into()));
    let mut older = pb::Route::decode(value).unwrap();
    older.rules[0].matches[0].path.as_mut().unwrap().within_segment = false;
    assert_eq!(only_rule(older.encode_to_vec()).matches[0].path, PathMatch::Prefix("/wp-login".into()));
}

#[test]
fn an_unknown_filter_breaks_its_rule() {
    let unknown = || pb::Filter { filter: None };
    let rule = pb::Rule { filters: vec![unknown()], ..Default::default() };
    assert!(only_rule(pb::Route { rules: vec![rule], ..Default::default() }.encode_to_vec()).broken);
    let backend = pb::Backend { filters: vec![unknown()], weight: 1, ..Default::default() };
    let rule = pb::Rule { backends: vec![backend], ..Default::default() };
    assert!(only_rule(pb::Route { rules: vec![rule], ..Default::default() }.encode_to_vec()).broken);
    let rule = pb::Rule::default();
    assert!(!only_rule(pb::Route { rules: vec![rule], ..Default::default() }.encode_to_vec()).broken);
}

#[test]
fn needs_reach_the_table_or_hold_the_resource_back() {
    let route = Route {
        generation: 1,
        created: None,
        attachments: vec![],
        rules: vec![],
        needs: vec![127],
        policies: Vec::new(),
    };
    let value = encode(&Resource::Route(route.clone()));
    assert_eq!(decode(Kind::Ingress, &value).unwrap(), Resource::Route(route));
    let value = pb::Service { needs: vec![127], ..Default::default() }.encode_to_vec();
    assert_eq!(decode(Kind::Service, &value.into()), Err(DecodeError::Needs(vec![127])));
}

#[test]
fn a_peer_that_knows_no_proxy_protocol_holds_a_service_back_that_asks_for_it() {
    let port = ServicePort { name: "http".into(), port: 80, app: Default::default(), tls: None, proxy_protocol: true };
    let (affinity, distribution) = Default::default();
    let (ports, udp, cluster_ips) = (vec![port], vec![], vec![]);
    let service = Service { ports, udp, affinity, distribution, internal_local: false, cluster_ips, retry: None };
    let value = encode(&Resource::Service(service.clone()));
    // Feature 18, then the port: `http`, 80, field 10.
    assert_eq!(value, &b"\x0a\x01\x12\x12\x0a\x0a\x04http\x10\x50\x50\x01"[..]);
    assert_eq!(decode(Kind::Service, &value).unwrap(), Resource::Service(service));
}

#[test]
fn the_client_certificate_for_a_backend_survives() {
    let client_certificate = Some(meshgate_core::snapshot::Key::new(Kind::Certificate, "shop", "client"));
    let tls = BackendTls {
        hostname: String::new(),
        names: vec![],
        authorities: Authorities::Anybody,
        client_certificate,
        any_gateway: false,
    };
    assert_eq!(super::value::backend_tls(super::value::backend_tls_to_proto(&tls)).unwrap(), tls);
}

#[test]
fn to_a_peer_that_knows_no_unchecked_certificates_nobody_is_trusted() {
    let tls = BackendTls {
        hostname: String::new(),
        names: vec![],
        authorities: Authorities::Anybody,
        client_certificate: None,
        any_gateway: false,
    };
    let port =
        ServicePort { name: "s".into(), port: 443, app: Default::default(), tls: Some(tls), proxy_protocol: false };
    let (affinity, distribution) = Default::default();
    let (ports, udp, cluster_ips) = (vec![port], vec![], vec![]);
    let service = Resource::Service(Service {
        ports,
        udp,
        affinity,
        distribution,
        internal_local: false,
        cluster_ips,
        retry: None,
    });
    let value = encode(&service);
    assert_eq!(decode(Kind::Service, &value).unwrap(), service);
    // The TLS message has only field 5. Older peers skip it and then trust no CA.
    assert!(value.ends_with(b"\x22\x02\x28\x01"), "{value:?}");
}

#[test]
fn a_policy_that_needs_more_than_is_known_allows_nothing() {
    for (key, resource) in examples::policies() {
        let value = [&encode(&resource)[..], &[0x08, 0x7f]].concat();
        match (decode(key.kind, &value.into()), resource) {
            (Ok(Resource::NetworkPolicy(read)), Resource::NetworkPolicy(declared)) => {
                assert_eq!((read.pods, read.ingress, read.egress), (declared.pods, Some(vec![]), Some(vec![])));
            }
            (Ok(Resource::AuthorizationPolicy(read)), Resource::AuthorizationPolicy(declared)) => {
                assert_eq!((read.target, read.rules), (declared.target, vec![]));
            }
            (read, _) => assert!(matches!(key.kind, Kind::Workload | Kind::Namespace), "{key}: {read:?}"),
        }
    }
}

#[test]
fn too_large_is_refused() {
    let value = vec![0; crate::MAX_VALUE_BYTES + 1];
    assert_eq!(decode(Kind::Service, &value.into()), Err(DecodeError::TooLarge(crate::MAX_VALUE_BYTES + 1)));
}

proptest! {
    #[test]
    fn any_bytes_are_total(value in prop::collection::vec(any::<u8>(), 0..200)) {
        for kind in KINDS {
            let _ = decode(kind, &value.clone().into());
        }
    }

    #[test]
    fn damaged_values_are_total(at in any::<prop::sample::Index>(), bit in 0..8_u8, cut in any::<prop::sample::Index>()) {
        let policies = examples::route_policies(&meshgate_core::snapshot::SecretValue::Sealed(vec![1]));
        for (key, resource) in examples::resources().into_iter().chain(policies) {
            let mut value = encode(&resource).to_vec();
            if value.is_empty() { continue; }
            let at = at.index(value.len());
            value[at] ^= 1 << bit;
            value.truncate(cut.index(value.len() + 1));
            let _ = decode(key.kind, &value.into());
        }
    }
}

#[test]
fn client_certificate_settings_survive_and_older_peers_cannot_ignore_them() {
    let Resource::Gateway(mut gateway) = crate::examples::tuned() else { panic!("no Gateway") };
    for (forwarding, needed) in [
        (meshgate_core::snapshot::CertificateForwarding::Disabled, false),
        (meshgate_core::snapshot::CertificateForwarding::Leaf, true),
        (meshgate_core::snapshot::CertificateForwarding::Chain, true),
    ] {
        gateway.parameters.forward_client_certificate = Some(forwarding);
        let resource = Resource::Gateway(gateway.clone());
        assert_eq!(decode(Kind::Gateway, &encode(&resource)).unwrap(), resource);
        let needs = pb::Gateway::decode(encode(&resource)).unwrap().needs;
        assert_eq!(needs.contains(&feature::CLIENT_CERT), needed);
    }
    let filter = examples::client_certificate_check();
    let message = super::filter::encode::filter(&filter);
    assert_eq!(super::filter::decode::filters(vec![message]).unwrap(), (vec![filter], false));
}

#[test]
fn optional_filters_arrive_and_one_that_is_unknown_does_not_break_its_rule() {
    let Resource::Route(mut route) = examples::upstream() else { panic!("no route") };
    route.rules[0].broken = false;
    let resource = Resource::Route(route);
    let mut message = pb::Route::decode(encode(&resource)).unwrap();
    assert_eq!((message.rules[0].filters.len(), message.rules[0].optional_filters.len()), (1, 6));
    message.rules[0].optional_filters.push(pb::Filter { filter: None });
    assert_eq!(decode(Kind::Ingress, &message.encode_to_vec().into()).unwrap(), resource);
}
