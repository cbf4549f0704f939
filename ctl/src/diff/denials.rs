//! Compares DENY policies by the traffic that they cover.
//!
//! A rule is kept if, on each of its ports, one rule of the other side denies at least as much. Otherwise it counts as
//! lost, even if several rules together replace it.

use std::collections::{BTreeMap, BTreeSet};

use super::authorization::DeclaredPolicy;
use super::changes::Changes;
use super::config::Config;
use super::containment::{covers_target, covers_traffic, is_subset};
use crate::output::diff::ChangeKind;

/// Records where the second side denies less or more than the first.
pub fn compare(before: &Config, after: &Config, changes: &mut Changes) {
    let mut by_scope: BTreeMap<String, [Vec<DeclaredPolicy<'_>>; 2]> = BTreeMap::new();
    for (side, config) in [before, after].into_iter().enumerate() {
        for (key, resource) in &config.resources {
            if let Some(policy) = DeclaredPolicy::of(resource).filter(|policy| policy.denies) {
                by_scope.entry(policy.scope(&key.namespace)).or_default()[side].push(policy);
            }
        }
    }
    changes.has_declarations |= !by_scope.is_empty();
    for (scope, [old, new]) in by_scope {
        let kind = if !old.iter().all(|policy| is_kept(policy, &new)) {
            ChangeKind::LostRestriction
        } else if !new.iter().all(|policy| is_kept(policy, &old)) {
            ChangeKind::AddedRestriction
        } else {
            continue;
        };
        let values = [old, new].map(|policies| {
            let texts = Vec::from_iter(BTreeSet::from_iter(policies.iter().map(DeclaredPolicy::text)));
            (!texts.is_empty()).then(|| texts.join(" and "))
        });
        changes.add_general(kind, format!("DENY rules of {scope}"), values);
    }
}

fn is_kept(policy: &DeclaredPolicy<'_>, others: &[DeclaredPolicy<'_>]) -> bool {
    let rules = others
        .iter()
        .filter(|other| covers_target(other.target, policy.target) && is_subset(policy.classes, other.classes))
        .flat_map(|it| &it.rules);
    policy.rules.iter().all(|rule| {
        let mut wider = rules.clone().filter(|it| covers_traffic(it, rule));
        if rule.ports.is_empty() {
            return wider.any(|it| it.ports.is_empty() && is_subset(&it.not_ports, &rule.not_ports));
        }
        rule.ports.iter().all(|port| !rule.has_port(*port) || wider.clone().any(|it| it.has_port(*port)))
    })
}
