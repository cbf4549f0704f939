//! Tests of the slices of a Gateway that thousands of nodes serve.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use super::super::slices::MAX_ENDPOINTS;
use super::*;

const FIRST_SLICE: &str = "meshgate-web-tcp-80-ipv4";

fn peers(numbers: impl IntoIterator<Item = u32>) -> Vec<ServingPeer> {
    let peer = |number: u32| ServingPeer {
        node: format!("node{number}"),
        addresses: vec![Ipv4Addr::from(0x0a58_0000 + number).into()],
        ..peer(0)
    };
    numbers.into_iter().map(peer).collect()
}

/// The number of endpoints in each slice.
fn sizes(server: &Server) -> BTreeMap<String, usize> {
    let size =
        |(name, slice): (&ObjectRef, &Value)| Some((name.name.to_string(), slice["endpoints"].as_array()?.len()));
    server.objects.iter().filter_map(size).collect()
}

fn listed_nodes(server: &Server) -> BTreeSet<&str> {
    let endpoints = server.objects.values().filter_map(|slice| slice["endpoints"].as_array()).flatten();
    endpoints.map(|endpoint| endpoint["nodeName"].as_str().unwrap()).collect()
}

#[test]
fn a_change_of_one_of_5000_nodes_rewrites_one_slice_for_each_port() {
    let (mut server, options, requests) = (Server::default(), options(), [request("web", &[80, 443])]);
    let mut all = peers(1..=5000);
    server.settle(&options, &requests, &all);
    assert_eq!(Vec::from_iter(sizes(&server).into_values()), [MAX_ENDPOINTS; 100]);
    assert_eq!(listed_nodes(&server).len(), 5000);

    all[2500].draining = true;
    assert_eq!(server.settle(&options, &requests, &all), 2, "a node drains");
    all.remove(150);
    assert_eq!(server.settle(&options, &requests, &all), 2, "a node leaves");
    all.extend(peers([0]));
    assert_eq!(server.settle(&options, &requests, &all), 2, "a node with the lowest address joins");
    assert_eq!(sizes(&server).len(), 100, "it fills the free place");
    all.extend(peers([5001]));
    assert_eq!(server.settle(&options, &requests, &all), 2, "a node joins full slices");
    assert_eq!(sizes(&server)["meshgate-web-tcp-443-ipv4-50"], 1);
    assert_eq!(plan(&options, &requests, &[], false, &server.present()), Writes::new(), "a new leader writes nothing");
}

#[test]
fn empty_slices_are_deleted_except_for_the_first() {
    let (mut server, options, requests) = (Server::default(), options(), [request("web", &[80])]);
    server.settle(&options, &requests, &peers(1..=450));
    server.settle(&options, &requests, &peers(201..=250));
    assert_eq!(sizes(&server), [(FIRST_SLICE.to_owned(), 0), (format!("{FIRST_SLICE}-2"), 50)].into());
    server.settle(&options, &[], &peers(201..=250));
    assert!(server.objects.is_empty());
}

#[test]
fn the_single_slice_of_0_3_0_is_split_without_a_gap_in_any_order_of_writes() {
    let (options, requests, all) = (options(), [request("web", &[80])], peers(1..=1000));
    for next_write in [Writes::pop_first, Writes::pop_last] {
        let mut server = Server::default();
        server.settle(&options, &requests, &all[..1]);
        let conditions = json!({"ready": true, "serving": true, "terminating": false});
        let endpoint =
            |it: &ServingPeer| json!({"addresses": it.addresses, "conditions": conditions, "nodeName": it.node});
        let first = ObjectRef::new(ObjectKind::EndpointSlice, "shop", FIRST_SLICE);
        server.objects.get_mut(&first).unwrap()["endpoints"] = all.iter().map(endpoint).collect();
        // No peer has reported to the new leader.
        while let Some(write) = next_write(&mut plan(&options, &requests, &[], false, &server.present())) {
            server.take([write].into());
            assert_eq!(listed_nodes(&server).len(), 1000);
            assert!(server.writes < 25, "it never ends");
        }
        assert_eq!(Vec::from_iter(sizes(&server).into_values()), [MAX_ENDPOINTS; 10]);
    }
}

#[test]
fn a_service_whose_name_begins_like_a_slice_keeps_its_own_slices() {
    let (mut server, options) = (Server::default(), options());
    let requests = [request("web", &[80]), request("web-tcp-80-ipv4-1", &[80])];
    server.settle(&options, &requests, &peers(1..=150));
    assert_eq!(sizes(&server).len(), 4);
    assert_eq!(ready_endpoints(&requests[0].service(&options), &server.present()).len(), 150);
}
