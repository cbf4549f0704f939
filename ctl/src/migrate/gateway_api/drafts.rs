//! Sorts the rules of a converted host into routes. Each Ingress gets its own, unless their order matters.

use std::collections::BTreeMap;

use meshgate_core::object::ObjectRef;
use meshgate_core::snapshot::{HostPattern, StringMatch, ValueMatch};
use serde_json::{Value, json};

use super::filters::take_wildcard_origins;
use super::host::{Converted, Order};
use super::obstacle::{Obstacle, unsupported_if};
use super::paths::NewPath;
use super::policy::compact;
use super::rule::{Action, Entry};
use crate::diff::one_label_below;

/// The CRD's limit for the rules of a route.
pub const MAX_RULES: usize = 16;
/// So many matches in each rule stay below the CRD's limit of 128 for a route.
const MAX_MATCHES: usize = 7;

/// Rules of one host that share a route.
#[derive(PartialEq)]
pub struct Draft {
    /// The Ingress after which the route is named.
    pub ingress: ObjectRef,
    /// Its rules.
    pub rules: Vec<DraftRule>,
}

/// A rule of an HTTPRoute.
#[derive(PartialEq)]
pub struct DraftRule {
    /// The Ingress whose policy it gets.
    pub ingress: ObjectRef,
    /// `matches`.
    pub matches: Vec<Value>,
    /// The rest of the rule.
    pub action: Action,
}

/// Sorts the rules of a host into routes.
pub fn drafts(host: &HostPattern, converted: &Converted) -> Result<Vec<Draft>, Obstacle> {
    let mut entries = Vec::from_iter(converted.entries.iter().flat_map(by_origin));
    entries.iter_mut().for_each(|entry| entry.headers.extend(one_label(host)));
    let mut owned: BTreeMap<&ObjectRef, Vec<Entry>> = BTreeMap::new();
    for entry in &entries {
        let neighbors = entries.iter().map(|it| &it.ingress).filter(|it| it.namespace == entry.ingress.namespace);
        let first = neighbors.take_while(|_| converted.order == Order::InNamespace).min();
        owned.entry(first.unwrap_or(&entry.ingress)).or_default().push(entry.clone());
    }
    let drafts = owned.into_iter().map(|(ingress, own)| Draft { ingress: ingress.clone(), rules: merged(own) });
    let drafts = Vec::from_iter(drafts);
    let is_split = drafts.iter().any(|draft| draft.rules.len() > MAX_RULES);
    unsupported_if(is_split && converted.order != Order::Free, "more than 16 rules whose order matters")?;
    Ok(drafts)
}

/// The condition that keeps the `*` of a host to one label. In an HTTPRoute, it is any number of them.
fn one_label(host: &HostPattern) -> Option<ValueMatch> {
    let HostPattern::WildcardOneLabel(parent) = host else { return None };
    Some(one_label_below(parent))
}

/// Gives the CORS origins with a wildcard a rule of their own, whose match admits only one label.
fn by_origin(entry: &Entry) -> Vec<Entry> {
    let mut others = entry.clone();
    let is_standard = !entry.action.policy.contains_key("corsHandling");
    let Some(regex) = others.action.filters.cors.as_mut().filter(|_| is_standard).and_then(take_wildcard_origins)
    else {
        return vec![others];
    };
    let mut allowed = entry.clone();
    allowed.headers.push(ValueMatch { name: "origin".to_owned(), value: StringMatch::Regex(regex) });
    vec![allowed, others]
}

/// Joins neighbors that differ only in their match.
fn merged(entries: Vec<Entry>) -> Vec<DraftRule> {
    let mut rules: Vec<DraftRule> = Vec::new();
    for Entry { ingress, path, headers, action, .. } in entries {
        let header = |ValueMatch { name, value }: &ValueMatch| match value {
            StringMatch::Exact(value) => json!({"name": name, "value": value}),
            StringMatch::Regex(value) => json!({"name": name, "type": "RegularExpression", "value": value}),
        };
        let matching = compact(json!({"path": path.manifest(), "headers": Vec::from_iter(headers.iter().map(header))}));
        let needs_own_rule = matches!(action.filters.new_path, Some(NewPath::Prefix(_)));
        match rules.last_mut() {
            Some(last)
                if (&last.ingress, &last.action) == (&ingress, &action)
                    && !needs_own_rule
                    && last.matches.len() < MAX_MATCHES =>
            {
                last.matches.push(matching);
            }
            _ => rules.push(DraftRule { ingress, matches: vec![matching], action }),
        }
    }
    rules
}
