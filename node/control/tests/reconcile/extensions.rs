//! Extensions on their way from an object through the compiler and the wire format to a table.

use bytes::Bytes;
use meshgate_api::{load_directory, translate};
use meshgate_core::compile::{Allocations, Compiler, ObjectChange, Settings};
use meshgate_core::intent::ObjectExtensions;
use meshgate_core::snapshot::{ExtendedChange, Key, Kind, Resource, SnapshotId, feature};
use meshgate_core::table::{Decision, RequestHead, Table};
use meshgate_wire::{decode, decode_extended, encode, encode_extended};
use serde_json::json;

const KNOWN: u32 = feature::NODE_REPORTS;
const UNKNOWN: u32 = 999;

/// A policy for the route, with a restriction in its extensions for each of `needs`.
fn policy(needs: &[u32]) -> ObjectChange {
    let manifest = json!({
        "apiVersion": "meshgate.dev/v1alpha1", "kind": "RoutePolicy", "metadata": {"namespace": "shop", "name": "new"},
        "spec": {"targetRefs": [{"kind": "HTTPRoute", "name": "cart"}]},
    });
    let mut object = translate(manifest, "").object.unwrap();
    let mut extensions = ObjectExtensions::default();
    extensions.needs.extend(needs);
    object.meta.set_extensions(&extensions);
    (object.meta.object.clone(), Some(object))
}

/// A compiler that has the route and that policy, and all its resources.
fn compiled(needs: &[u32]) -> (Compiler, Vec<ExtendedChange>) {
    let (objects, _) = load_directory(super::folders().path().join("source")).unwrap();
    let objects = objects.into_iter().map(|object| (object.meta.object.clone(), Some(object)));
    let mut compiler = Compiler::new(Settings::default(), Allocations::new());
    let resources = compiler.apply(objects.chain([policy(needs)]).collect()).resources;
    let resources = compiler.with_extensions(resources);
    (compiler, resources)
}

fn updated(table: &Table, changes: impl IntoIterator<Item = ExtendedChange>) -> Table {
    let (table, held) = table.update_extended(SnapshotId::default(), &Vec::from_iter(changes));
    assert_eq!(held, []);
    table
}

fn replicated((key, resource): ExtendedChange) -> ExtendedChange {
    let resource = resource.map(|resource| decode_extended(key.kind, &encode_extended(&resource)).unwrap());
    (key, resource)
}

fn is_closed(table: &Table) -> bool {
    let method = &Default::default();
    let headers = &Default::default();
    let head =
        RequestHead { host: "shop.test", path: "/cart", query: None, method, headers, sni: None, verified: None };
    match table.decide(&Key::new(Kind::Gateway, "shop", "web"), 8080, &head) {
        Decision::Rule(matched) => matched.action.broken,
        Decision::Reject(status, reason) => unreachable!("the route does not match: {status} {reason}"),
    }
}

#[test]
fn a_restriction_closes_its_route_only_where_it_is_unknown() {
    let (mut compiler, resources) = compiled(&[]);
    let mut local = updated(&Table::default(), resources);
    let mut remote = local.clone();
    for needs in [&[KNOWN][..], &[UNKNOWN], &[KNOWN], &[KNOWN, UNKNOWN], &[]] {
        let changes = compiler.apply(vec![policy(needs)]).resources;
        let changes = compiler.with_extensions(changes);
        local = updated(&local, changes.clone());
        remote = updated(&remote, changes.into_iter().map(replicated));
        assert_eq!([is_closed(&local), is_closed(&remote)], [needs.contains(&UNKNOWN); 2], "{needs:?}");
    }
}

#[test]
fn the_released_functions_close_a_route_whose_restriction_they_drop() {
    let (compiler, resources) = compiled(&[KNOWN]);
    let from_compiler = compiler.resources().iter().map(|(key, it)| (key.clone(), Some(it.clone().into())));
    assert!(is_closed(&updated(&Table::default(), from_compiler)));
    let from_wire = resources.into_iter().map(|(key, resource)| {
        let resource = decode(key.kind, &encode_extended(&resource.unwrap())).unwrap();
        (key, Some(resource.into()))
    });
    assert!(is_closed(&updated(&Table::default(), from_wire)));
    let route = &compiler.resources()[&Key::new(Kind::HttpRoute, "shop", "cart")];
    assert!(matches!(route, Resource::Route(route) if route.needs == [feature::ROUTE_POLICIES]), "for 0.1.0");
}

#[test]
fn extensions_follow_the_released_bytes() {
    for change in compiled(&[KNOWN]).1 {
        assert_eq!(replicated(change.clone()), change);
        let (key, resource) = change;
        let resource = resource.unwrap();
        // The need is in field 1, which released peers read, and again in field 2000.
        let suffix: &[u8] = if key.kind == Kind::RoutePolicy { b"\x0a\x01\x3e\x82\x7d\x03\x0a\x01\x3e" } else { b"" };
        assert_eq!(encode_extended(&resource), [&encode(resource.resource()), suffix].concat(), "{key}");
    }
}

#[test]
fn malformed_extensions_break_a_policy() {
    let value = Bytes::from_static(b"\x82\x7d\x01\xff");
    let decoded = decode_extended(Kind::RoutePolicy, &value).unwrap();
    assert!(matches!(&**decoded.resource(), Resource::RoutePolicy(policy) if policy.broken));
    assert!(decode_extended(Kind::Service, &value).is_err());
}

#[test]
fn a_manifest_cannot_set_extensions_with_a_label() {
    let labels = policy(&[KNOWN]).1.unwrap().meta.labels;
    let manifest = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "labels": labels}});
    assert_eq!(translate(manifest, "").object.unwrap().meta.extensions(), ObjectExtensions::default());
}
