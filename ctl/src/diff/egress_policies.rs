//! Compares the enforced EgressPolicies of each namespace by what they let pods reach.
//!
//! The first policy that selects a pod restricts it, and each further one allows more. The comparison holds for pods with
//! any labels, and what it cannot prove to be no wider counts as a lost restriction.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::slice;

use meshgate_core::resource::{EgressPolicy, EgressRule, Resource};
use meshgate_core::snapshot::{LabelRequirement, LabelSelector, Transport};

use super::authorization::selected;
use super::changes::Changes;
use super::config::Config;
use super::containment::{covers_hosts, covers_ranges};
use super::text;
use crate::output::diff::ChangeKind;

type Ports = (Transport, RangeInclusive<u16>);

/// The ports of a rule that lists none.
static ALL_PORTS: [Ports; 2] = [(Transport::Tcp, 1..=u16::MAX), (Transport::Udp, 1..=u16::MAX)];

/// Records for each namespace whether its pods may reach more on the second side, or only less.
pub fn compare(before: &Config, after: &Config, changes: &mut Changes) {
    let mut namespaces: BTreeMap<&str, [Vec<&EgressPolicy>; 2]> = BTreeMap::new();
    for (side, config) in [before, after].into_iter().enumerate() {
        for (key, resource) in &config.resources {
            let Resource::EgressPolicy(policy) = &**resource else { continue };
            namespaces.entry(&key.namespace).or_default()[side].extend((!policy.audit).then_some(&**policy));
        }
    }
    changes.has_declarations |= !namespaces.is_empty();
    for (namespace, [old, new]) in &namespaces {
        let kind = if !allows_no_more(new, old) {
            ChangeKind::LostRestriction
        } else if !allows_no_more(old, new) {
            ChangeKind::AddedRestriction
        } else {
            continue;
        };
        let [old, new] = [old, new].map(|policies| BTreeSet::from_iter(policies.iter().map(|policy| spell(policy))));
        let values = [&old - &new, &new - &old].map(|own| (!own.is_empty()).then(|| Vec::from_iter(own).join(" and ")));
        changes.add_general(kind, format!("EgressPolicies of the pods in {namespace}"), values);
    }
}

/// Whether `narrow` lets no pod reach anything that `wide` denies it.
fn allows_no_more(narrow: &[&EgressPolicy], wide: &[&EgressPolicy]) -> bool {
    wide.iter().all(|restricting| {
        let is_still_selected = narrow.iter().any(|policy| selects_all(&policy.pods, &[&restricting.pods]));
        let mut overlapping = narrow.iter().filter(|policy| !are_disjoint(&policy.pods, &restricting.pods));
        is_still_selected
            && overlapping.all(|policy| {
                let applying = wide.iter().filter(|other| selects_all(&other.pods, &[&restricting.pods, &policy.pods]));
                let allowed = Vec::from_iter(applying.flat_map(|other| &other.allow));
                policy.allow.iter().all(|rule| allowed.contains(&rule) || is_covered(rule, &allowed))
            })
    })
}

/// Whether a selector matches every pod that all of `known` match.
fn selects_all(selector: &LabelSelector, known: &[&LabelSelector]) -> bool {
    let implies = |known: &LabelRequirement, wanted: &LabelRequirement| match known {
        _ if label(known) != label(wanted) => false,
        LabelRequirement::In(_, values) => values.iter().all(|value| admits(wanted, value)),
        _ => known == wanted,
    };
    let known = known.iter().flat_map(|selector| &selector.requirements);
    selector.requirements.iter().all(|wanted| known.clone().any(|known| implies(known, wanted)))
}

/// Whether no pod can match both selectors.
fn are_disjoint(one: &LabelSelector, other: &LabelSelector) -> bool {
    let excludes = |listing: &LabelRequirement, other: &LabelRequirement| {
        matches!(listing, LabelRequirement::In(name, values)
            if name == label(other) && !values.iter().any(|value| admits(other, value)))
    };
    one.requirements.iter().any(|a| other.requirements.iter().any(|b| excludes(a, b) || excludes(b, a)))
}

fn label(requirement: &LabelRequirement) -> &str {
    use LabelRequirement::{DoesNotExist, Exists, In, NotIn};
    let (In(name, _) | NotIn(name, _) | Exists(name) | DoesNotExist(name)) = requirement;
    name
}

/// Whether a requirement holds if its label has this value.
fn admits(requirement: &LabelRequirement, value: &str) -> bool {
    let selector = LabelSelector { requirements: vec![requirement.clone()] };
    selector.selects(&[(label(requirement), value)].into_iter().collect())
}

/// Whether the `allowed` rules together allow each host and network of a rule on all of its ports.
fn is_covered(rule: &EgressRule, allowed: &[&EgressRule]) -> bool {
    let has_ports = |lists: &dyn Fn(&EgressRule) -> bool| {
        let mut open = Vec::from_iter(allowed.iter().filter(|other| lists(other)).flat_map(|other| ports(other)));
        open.sort_by_key(|(_, range)| *range.start());
        ports(rule).iter().all(|wanted| covers_ports(&open, wanted))
    };
    rule.hosts.iter().all(|host| has_ports(&|other| covers_hosts(&other.hosts, slice::from_ref(host))))
        && rule.networks.iter().all(|range| has_ports(&|other| covers_ranges(&other.networks, slice::from_ref(range))))
}

fn ports(rule: &EgressRule) -> &[Ports] {
    if rule.ports.is_empty() { &ALL_PORTS } else { &rule.ports }
}

/// `open` is sorted by the first port.
fn covers_ports(open: &[&Ports], (transport, wanted): &Ports) -> bool {
    let mut first_missing = u32::from(*wanted.start());
    for (_, range) in open.iter().filter(|(of, _)| of == transport) {
        if u32::from(*range.start()) <= first_missing {
            first_missing = first_missing.max(u32::from(*range.end()) + 1);
        }
    }
    first_missing > u32::from(*wanted.end())
}

/// `pods with app=cart may reach [api.example on 443]`
fn spell(policy: &EgressPolicy) -> String {
    let port = |(transport, range): &Ports| {
        let last = if range.start() == range.end() { String::new() } else { format!("-{}", range.end()) };
        format!("{}{last}{}", range.start(), if *transport == Transport::Udp { "/udp" } else { "" })
    };
    let rule = |rule: &EgressRule| {
        let servers = text::set(rule.hosts.iter().cloned().chain(rule.networks.iter().map(ToString::to_string)));
        let ports = if rule.ports.is_empty() { "all ports".to_owned() } else { text::set(rule.ports.iter().map(port)) };
        format!("[{servers} on {ports}]")
    };
    let rules = if policy.allow.is_empty() { "nothing".to_owned() } else { text::set(policy.allow.iter().map(rule)) };
    format!("{} may reach {rules}", selected("pods", &policy.pods))
}
