//! Builds the next table from verified changes: decodes them, updates a copy of the table and self-tests it. An
//! unusable resource is held back, without affecting the others.

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
#[cfg(debug_assertions)]
use std::sync::LazyLock;

use http::{HeaderMap, Method};
use meshgate_core::resource::{Resource, ResourceChange};
use meshgate_core::snapshot::{HostPattern, Key, Kind, PathMatch, Protocol, SnapshotId};
use meshgate_core::table::{HeldResource, RequestHead, Table};
use meshgate_wire::{LeafChange, decode_resource, leaf_hash};

use super::store::ResourceFingerprint;

/// Maximum changed routes that the self-test sends a request through.
const PROBES: usize = 64;

/// The number of resources decoded in one batch.
const STEP: usize = 128;

/// A table that may be swapped in.
#[derive(Debug)]
pub(super) struct PreparedTable {
    pub(super) table: Table,
    /// The changed resources that were held back.
    pub(super) held: Vec<HeldResource>,
}

/// The key and content hash of each added or changed resource, for the crash marker.
pub(super) fn pairs(changes: &[LeafChange]) -> Vec<ResourceFingerprint> {
    changes
        .iter()
        .filter_map(|change| {
            let value = change.value.as_ref()?;
            Some((change.key.clone(), leaf_hash(&change.key, value)))
        })
        .collect()
}

/// Decodes changes and builds the next table. It works in batches, because decoded resources are larger than their
/// table entries and would fragment the heap. Returns `None` when [`build`] does.
pub(super) fn make(
    table: &Table,
    head: SnapshotId,
    changes: &[LeafChange],
    quarantine: &BTreeSet<ResourceFingerprint>,
) -> Option<PreparedTable> {
    let mut order: Vec<&LeafChange> = changes.iter().collect();
    if changes.len() > STEP {
        // Services and policies go first, so that routes can share their keys and are bound only once.
        order.sort_by_key(|change| !matches!(change.key.kind, Kind::Service | Kind::Endpoints | Kind::RoutePolicy));
    }
    let (first, rest) = order.split_at(changes.len().min(STEP));
    let step = |table: &Table, changes: &[&LeafChange]| {
        let (decoded, mut held) = decode_changes(changes, quarantine);
        let mut built = build(table, head, &decoded)?;
        built.held.append(&mut held);
        Some(built)
    };
    let mut built = step(table, first)?;
    for changes in rest.chunks(STEP) {
        let next = step(&built.table, changes)?;
        built.table = next.table;
        built.held.extend(next.held);
    }
    Some(built)
}

/// Decodes changes. Resources that are undecodable or quarantined are held back.
fn decode_changes(
    changes: &[&LeafChange],
    quarantine: &BTreeSet<ResourceFingerprint>,
) -> (Vec<ResourceChange>, Vec<HeldResource>) {
    let mut decoded = Vec::with_capacity(changes.len());
    let mut held = Vec::new();
    for LeafChange { key, value } in changes {
        let Some(value) = value else {
            decoded.push((key.clone(), None));
            continue;
        };
        if !quarantine.is_empty() && quarantine.contains(&(key.clone(), leaf_hash(key, value))) {
            held.push(hold(key, "it is quarantined: applying it crashed the process repeatedly"));
            continue;
        }
        #[cfg(debug_assertions)]
        abort_if_marked(value);
        match decode_resource(key.kind, value) {
            Ok(resource) => decoded.push((key.clone(), Some(resource.into()))),
            Err(error) => held.push(hold(key, &error.to_string())),
        }
    }
    (decoded, held)
}

/// For tests, in debug builds only: the process aborts when it applies a resource that contains this variable's value.
#[cfg(debug_assertions)]
const DEADLY: &str = "MESHGATE_DEADLY";

#[cfg(debug_assertions)]
fn abort_if_marked(value: &[u8]) {
    static TEXT: LazyLock<Option<String>> =
        LazyLock::new(|| std::env::var(DEADLY).ok().filter(|text| !text.is_empty()));
    if let Some(text) = &*TEXT
        && value.windows(text.len()).any(|part| part == text.as_bytes())
    {
        tracing::warn!("aborting on purpose: a resource contains {text}");
        std::process::abort();
    }
}

/// Builds and self-tests the next table. A resource that causes a panic is found by bisection and held back. Returns
/// `None` if even an empty change panics.
fn build(table: &Table, head: SnapshotId, changes: &[ResourceChange]) -> Option<PreparedTable> {
    if let Some(built) = attempt(table, head, changes) {
        return Some(built);
    }
    tracing::error!(%head, changes = changes.len(), "applying a change panicked; looking for the resource");
    match changes {
        [] => None,
        [(key, _)] => {
            let built = attempt(table, head, &[])?;
            Some(PreparedTable { table: built.table, held: vec![hold(key, "applying it panicked")] })
        }
        _ => {
            let (left, right) = changes.split_at(changes.len() / 2);
            let mut built = build(table, head, left)?;
            let rest = build(&built.table, head, right)?;
            built.held.extend(rest.held);
            Some(PreparedTable { table: rest.table, held: built.held })
        }
    }
}

fn attempt(table: &Table, head: SnapshotId, changes: &[ResourceChange]) -> Option<PreparedTable> {
    let guarded = AssertUnwindSafe(|| {
        let (table, mut held) = table.apply(head, changes);
        // The table also reports resources that were held back earlier.
        held.retain(|held| changes.iter().any(|(key, _)| *key == held.key));
        probe(&table, changes);
        PreparedTable { table, held }
    });
    catch_unwind(guarded).ok()
}

/// The self-test: makes the lookups that the edge will make. It passes unless it panics.
fn probe(table: &Table, changes: &[ResourceChange]) {
    let of_listeners = changes.iter().any(|(key, _)| matches!(key.kind, Kind::Gateway | Kind::Certificate));
    for bind in if of_listeners { table.binds() } else { Vec::new() } {
        let _ = table.gateway_address(&bind.gateway);
        let _ = table.certificate(&bind.gateway, bind.port, None);
    }
    let routes = changes.iter().filter_map(|(_, resource)| match resource.as_deref()? {
        Resource::Route(route) => Some(route),
        _ => None,
    });
    let headers = HeaderMap::new();
    for route in routes.take(PROBES) {
        let path = match route.rules.first().and_then(|rule| rule.matches.first()).map(|matcher| &matcher.path) {
            Some(PathMatch::Exact(path) | PathMatch::Prefix(path) | PathMatch::TextPrefix(path)) => path.as_str(),
            // No matching path is known, and any other path would be tried against every regex of the host.
            Some(PathMatch::Regex(_) | PathMatch::RegexPrefix(_)) => continue,
            Some(PathMatch::Rpc(_)) | None => "/",
        };
        for attachment in &route.attachments {
            let host = match attachment.hosts.first().map(|host| &host.served) {
                Some(HostPattern::Exact(name)) => name.as_str(),
                _ => "probe.invalid",
            };
            let (method, query) = (&Method::GET, None);
            for bind in table.binds_of(&attachment.gateway) {
                let sni = (bind.protocol == Protocol::Https).then_some(host);
                let head = RequestHead { host, path, query, method, headers: &headers, sni, verified: None };
                let _ = table.decide(&bind.gateway, bind.port, &head);
            }
        }
    }
}

fn hold(key: &Key, reason: &str) -> HeldResource {
    HeldResource { key: key.clone(), reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use meshgate_wire::encode_resource;

    use super::*;

    #[test]
    fn what_does_not_decode_is_held_alone() {
        let good = Resource::Service(Default::default());
        let change = |name: &str, value| LeafChange { key: Key::new(Kind::Service, "a", name), value: Some(value) };
        let changes = [change("bad", Bytes::from_static(&[0xff])), change("good", encode_resource(&good))];
        let (decoded, held) = decode_changes(&changes.each_ref(), &BTreeSet::new());
        assert_eq!(decoded.len(), 1);
        assert_eq!(decoded[0].0.name.as_ref(), "good");
        assert_eq!(held.len(), 1);
        assert_eq!(held[0].key.name.as_ref(), "bad");
    }

    #[test]
    fn quarantine_is_by_content() {
        let mut service = meshgate_core::resource::Service::default();
        service.internal_local = true;
        let value = encode_resource(&Resource::Service(service.into()));
        let change = LeafChange { key: Key::new(Kind::Service, "a", "b"), value: Some(value) };
        let quarantine = BTreeSet::from_iter(pairs(std::slice::from_ref(&change)));
        assert_eq!(decode_changes(&[&change], &quarantine).1.len(), 1);
        let other = LeafChange { value: Some(Bytes::new()), ..change };
        assert!(decode_changes(&[&other], &quarantine).1.is_empty());
    }
}
