//! Compares ClusterNetworkPolicies by their rules, in the order of evaluation.
//!
//! An `Accept` or a `Pass` can lift a later restriction, so a further policy does not always restrict more.

use meshgate_core::resource::{ClusterNetworkPolicy, ClusterRule, Resource, RuleAction, Tier};
use meshgate_core::snapshot::LabelSelector;

use super::authorization;
use super::changes::Changes;
use super::config::Config;
use crate::output::diff::ChangeKind;

/// The enforced policies of one side with their names, in the order of evaluation.
type Policies<'c> = Vec<(&'c str, &'c ClusterNetworkPolicy)>;

/// A rule with everything that decides where it applies, except its position.
#[derive(PartialEq)]
struct PlacedRule<'c> {
    tier: Tier,
    subject: [&'c LabelSelector; 2],
    rule: &'c ClusterRule,
}

/// Records whether the second side may admit more than the first, or denies more.
pub fn compare(before: &Config, after: &Config, changes: &mut Changes) {
    let sides = [before, after].map(enforced);
    changes.has_declarations |= sides.iter().any(|policies| !policies.is_empty());
    let [old, new] = sides.each_ref().map(rules);
    if old == new {
        return;
    }
    let is_kept = old.iter().zip(&new).all(|(old, new)| admits_no_more(old, new));
    let kind = if is_kept { ChangeKind::AddedRestriction } else { ChangeKind::LostRestriction };
    let values = sides.map(|policies| {
        let texts = Vec::from_iter(policies.iter().map(|(name, policy)| authorization::cluster_policy(name, policy)));
        (!texts.is_empty()).then(|| texts.join(" and "))
    });
    changes.add_general(kind, "ClusterNetworkPolicies".to_owned(), values);
}

fn enforced(config: &Config) -> Policies<'_> {
    let mut policies = Vec::from_iter(config.resources.iter().filter_map(|(key, resource)| match &**resource {
        Resource::ClusterNetworkPolicy(policy) if !policy.audit => Some((&*key.name, &**policy)),
        _ => None,
    }));
    policies.sort_by_key(|(name, policy)| policy.rank(name));
    policies
}

/// The rules for ingress, and those for egress.
fn rules<'c>(policies: &Policies<'c>) -> [Vec<PlacedRule<'c>>; 2] {
    let mut all = [Vec::new(), Vec::new()];
    for (_, policy) in policies {
        let place = |rule| PlacedRule { tier: policy.tier, subject: [&policy.namespaces, &policy.pods], rule };
        all[0].extend(policy.ingress.iter().map(place));
        all[1].extend(policy.egress.iter().map(place));
    }
    all
}

/// Whether `new` differs from `old` only by added `Deny` rules and removed `Accept` rules.
fn admits_no_more(mut old: &[PlacedRule<'_>], mut new: &[PlacedRule<'_>]) -> bool {
    loop {
        (old, new) = match (old, new) {
            ([], []) => return true,
            ([before, old @ ..], [after, new @ ..]) if before == after => (old, new),
            ([removed, old @ ..], _) if removed.rule.action == RuleAction::Accept => (old, new),
            (_, [added, new @ ..]) if added.rule.action == RuleAction::Deny => (old, new),
            _ => return false,
        };
    }
}
