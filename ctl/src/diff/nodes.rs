//! Compares what the labels of nodes decide: which nodes serve a Gateway, and their zones.

use std::collections::BTreeSet;

use meshgate_api::manifests::{LabelsByNode, NODE_LABELS_FILE, node_zone};
use meshgate_core::snapshot::{Kind, NodeSelector};

use super::changes::Changes;
use super::config::Config;
use super::text;
use crate::output::diff::{ALL_HOSTS, ChangeKind, Uncovered, UncoveredKind};

/// Records the differences, or that the nodes of a Gateway are not known.
pub fn compare(before: &Config, after: &Config, changes: &mut Changes) {
    let has_labels = [before, after].iter().any(|side| side.nodes.as_ref().is_some_and(|nodes| !nodes.is_empty()));
    // Manifests without the file change no node's labels.
    if !has_labels && !before.is_sealed {
        return;
    }
    let known = before.nodes.as_ref().zip(after.nodes.as_ref());
    for key in after.resources.keys().filter(|key| key.kind == Kind::Gateway) {
        let Some(selector) = after.table.node_selector(key).filter(|it| !it.is_all()) else { continue };
        let subject = format!("nodes of {}", text::gateway(key));
        let Some((old, new)) = known else {
            let message = format!("the {subject} were not compared; both sides need a folder with {NODE_LABELS_FILE}");
            let kind = if before.is_sealed { UncoveredKind::Live } else { UncoveredKind::Assumed };
            changes.note([Uncovered::new(kind, ALL_HOSTS, message)]);
            continue;
        };
        // The Gateway may have had another name. A changed selector is a change of its own.
        let old_selector = before.table.node_selector(key).unwrap_or(selector);
        let values = [members(old_selector, old), members(selector, new)];
        if values[0] != values[1] {
            changes.add_general(ChangeKind::ChangedRestriction, subject, values);
        }
    }
    if let Some((old, new)) = known {
        compare_zones(old, new, changes);
    }
}

fn members(selector: &NodeSelector, nodes: &LabelsByNode) -> Option<String> {
    let matching = nodes.iter().filter(|(_, labels)| selector.labels().selects(labels));
    let names = text::set(matching.map(|(name, _)| name));
    (!names.is_empty()).then_some(names)
}

fn compare_zones(before: &LabelsByNode, after: &LabelsByNode, changes: &mut Changes) {
    for node in BTreeSet::from_iter(before.keys().chain(after.keys())) {
        let zones = [before, after].map(|side| side.get(node).and_then(node_zone).map(str::to_owned));
        if zones[0] != zones[1] {
            changes.add_general(ChangeKind::Setting, format!("zone of node/{node}"), zones);
        }
    }
}
