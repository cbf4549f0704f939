//! Sorts the rules of a converted host into routes. Each Ingress gets its own, unless their order matters.

use std::collections::BTreeMap;

use meshgate_core::object::ObjectRef;
use meshgate_core::snapshot::{HostPattern, StringMatch, ValueMatch};
use serde_json::{Value, json};

use super::filters::take_wildcard_origins;
use super::host::{Converted, Order};
use super::hosts::Class;
use super::obstacle::{Obstacle, unsupported_if};
use super::paths::{NewPath, Path};
use super::policy::compact;
use super::rule::{Action, Entry};
use crate::diff::one_label_below;

/// The CRD's limit for the rules of a route.
pub const MAX_RULES: usize = 16;
/// So many matches in each rule stay below the CRD's limit of 128 for a route.
const MAX_MATCHES: usize = 7;

/// Rules of one host that share a route and its listeners.
#[derive(PartialEq)]
pub struct Draft {
    /// The Ingress after which the route is named.
    pub ingress: ObjectRef,
    /// The end of the route's name.
    pub suffix: &'static str,
    /// Whether it is for the listener without TLS.
    pub on_http: bool,
    /// Whether it is for the listeners with TLS.
    pub on_https: bool,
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
pub fn drafts(class: &Class<'_>, host: &HostPattern, converted: &Converted) -> Result<Vec<Draft>, Obstacle> {
    let has_tls = !class.tls_hosts(host).is_empty();
    let mut entries = Vec::from_iter(converted.entries.iter().flat_map(by_origin));
    entries.iter_mut().for_each(|entry| entry.headers.extend(one_label(host)));
    let for_all = redirect_for_all(host, &entries);
    let redirects = |secure: &Entry| match &for_all {
        Some(all) if all.ingress != secure.ingress || all.path != secure.path || all.headers != secure.headers => None,
        _ => Some(redirect(secure)),
    };
    let mut owned: BTreeMap<&ObjectRef, Vec<Entry>> = BTreeMap::new();
    for entry in &entries {
        let neighbors = entries.iter().map(|it| &it.ingress).filter(|it| it.namespace == entry.ingress.namespace);
        let first = neighbors.take_while(|_| converted.order == Order::InNamespace).min();
        owned.entry(first.unwrap_or(&entry.ingress)).or_default().push(entry.clone());
    }
    let mut drafts = Vec::new();
    for (ingress, own) in owned {
        let (secure, plain): (Vec<Entry>, Vec<Entry>) = own.into_iter().partition(|entry| entry.to_https.is_some());
        let draft = |suffix, entries: Vec<Entry>| Draft {
            ingress: ingress.clone(),
            suffix,
            on_http: true,
            on_https: true,
            rules: merged(entries),
        };
        drafts.push(draft(if secure.is_empty() { "" } else { "-plain" }, plain));
        let redirects = Vec::from_iter(secure.iter().filter_map(redirects));
        if class.trusts_proxies() || !has_tls {
            // TLS may have ended at a proxy, so the listener does not tell the scheme.
            drafts.push(draft("", secure.into_iter().map(with_tls).chain(redirects).collect()));
        } else {
            drafts.push(Draft { on_https: false, ..draft("-redirect", redirects) });
            drafts.push(Draft { on_http: false, ..draft("", secure) });
        }
    }
    let is_split = drafts.iter().any(|draft| draft.rules.len() > MAX_RULES);
    unsupported_if(is_split && converted.order != Order::Free, "more than 16 rules whose order matters")?;
    Ok(drafts)
}

/// The rule for all paths of a host, if its redirect to HTTPS can stand for those of all other rules.
fn redirect_for_all<'e>(host: &HostPattern, entries: &'e [Entry]) -> Option<&'e Entry> {
    let any_request = Vec::from_iter(one_label(host));
    let root = entries.iter().find(|entry| entry.path == Path::root() && entry.headers == any_request)?;
    let action = redirect(root).action;
    entries.iter().all(|entry| entry.to_https.is_some() && redirect(entry).action == action).then_some(root)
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

/// The rule that redirects the requests of another to HTTPS.
fn redirect(entry: &Entry) -> Entry {
    let filters = entry.action.filters.to_https(entry.to_https.unwrap_or_default());
    let mut policy = entry.action.for_redirect();
    policy.remove("redirect");
    Entry { action: Action { filters, policy, ..Action::default() }, ..entry.clone() }
}

/// Limits a rule to clients that use TLS, so that any other value is redirected. The proxy sets the header before it routes.
fn with_tls(mut entry: Entry) -> Entry {
    let value = StringMatch::Regex("(?i)^(https|wss) *(,|$)".to_owned());
    entry.headers.push(ValueMatch { name: "x-forwarded-proto".to_owned(), value });
    entry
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
