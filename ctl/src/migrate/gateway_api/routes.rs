//! Generates the HTTPRoutes and RoutePolicies of converted hosts. Each Ingress gets its own routes for each host.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{HostPattern, StringMatch, ValueMatch};
use serde_json::{Map, Value, json};

use super::filters::take_wildcard_origins;
use super::gateway::{Listeners, Parent, hostname, slug};
use super::host::Converted;
use super::hosts::Class;
use super::objects::Objects;
use super::obstacle::{Obstacle, unsupported_if};
use super::paths::{NewPath, Path};
use super::policy::{PolicySpec, compact};
use super::rule::{Action, Entry};
use super::source::Source;
use crate::diff::one_label_below;
use crate::migrate::inventory::{entries, text};

/// The CRD's limit for the rules of a route.
const MAX_RULES: usize = 16;
/// So many matches in each rule stay below the CRD's limit of 128 for a route.
const MAX_MATCHES: usize = 7;

const EXTERNAL_DNS: &str = "external-dns.alpha.kubernetes.io/";

/// The rules of one Ingress that share their listeners.
pub struct Draft {
    ingress: ObjectRef,
    suffix: &'static str,
    on_http: bool,
    on_https: bool,
    rules: Vec<DraftRule>,
}

struct DraftRule {
    matches: Vec<Value>,
    action: Action,
}

/// Sorts the rules of a host into routes.
pub fn drafts(class: &Class<'_>, host: &HostPattern, converted: &Converted) -> Result<Vec<Draft>, Obstacle> {
    let has_tls = !class.tls_hosts(host).is_empty();
    let mut entries = Vec::from_iter(converted.entries.iter().flat_map(by_origin));
    entries.iter_mut().for_each(|entry| entry.headers.extend(one_label(host)));
    let mut drafts = Vec::new();
    for ingress in BTreeSet::from_iter(entries.iter().map(|entry| &entry.ingress)) {
        let own = entries.iter().filter(|entry| entry.ingress == *ingress).cloned();
        let (secure, plain): (Vec<Entry>, Vec<Entry>) = own.partition(|entry| entry.to_https.is_some());
        let draft = |suffix, entries: Vec<Entry>| Draft {
            ingress: ingress.clone(),
            suffix,
            on_http: true,
            on_https: true,
            rules: merged(entries),
        };
        drafts.push(draft(if secure.is_empty() { "" } else { "-plain" }, plain));
        if class.trusts_proxies() || !has_tls {
            // TLS may have ended at a proxy, so the listener does not tell the scheme.
            let both = secure.into_iter().flat_map(|entry| [with_tls(entry.clone()), redirect(&entry)]);
            drafts.push(draft("", both.collect()));
            continue;
        }
        let mut redirects = Vec::from_iter(secure.iter().map(redirect));
        if let Some(all) = redirects
            .iter()
            .find(|entry| entry.path == Path::root() && entry.headers == Vec::from_iter(one_label(host)))
            && entries.iter().all(|entry| entry.to_https.is_some() && redirect(entry).action == all.action)
        {
            redirects = vec![all.clone()];
        }
        drafts.push(Draft { on_https: false, ..draft("-redirect", redirects) });
        drafts.push(Draft { on_http: false, ..draft("", secure) });
    }
    let is_split = drafts.iter().any(|draft| draft.rules.len() > MAX_RULES);
    unsupported_if(is_split && converted.needs_order, "more than 16 rules whose order matters")?;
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
    for Entry { path, headers, action, .. } in entries {
        let header = |ValueMatch { name, value }: &ValueMatch| match value {
            StringMatch::Exact(value) => json!({"name": name, "value": value}),
            StringMatch::Regex(value) => json!({"name": name, "type": "RegularExpression", "value": value}),
        };
        let matching = compact(json!({"path": path.manifest(), "headers": Vec::from_iter(headers.iter().map(header))}));
        let needs_own_rule = matches!(action.filters.new_path, Some(NewPath::Prefix(_)));
        match rules.last_mut() {
            Some(last) if last.action == action && !needs_own_rule && last.matches.len() < MAX_MATCHES => {
                last.matches.push(matching);
            }
            _ => rules.push(DraftRule { matches: vec![matching], action }),
        }
    }
    rules
}

/// Generates the routes of one class.
pub struct RouteWriter<'a> {
    source: &'a Source<'a>,
    class: &'a Class<'a>,
    listeners: Listeners,
    /// The number of hosts of each Ingress, whether or not they are converted.
    host_counts: BTreeMap<&'a ObjectRef, usize>,
    /// The policies of each Ingress. Its hosts share them, as they shared its rate limits.
    policies: BTreeMap<ObjectRef, Vec<(PolicySpec, ObjectRef)>>,
}

impl<'a> RouteWriter<'a> {
    /// A writer of routes for these listeners.
    pub fn new(source: &'a Source<'a>, class: &'a Class<'a>, listeners: Listeners) -> Self {
        let mut host_counts = BTreeMap::new();
        for ingress in class.hosts.values().flat_map(|host| &host.ingresses) {
            *host_counts.entry(ingress).or_default() += 1;
        }
        RouteWriter { source, class, listeners, host_counts, policies: BTreeMap::new() }
    }

    /// Adds the routes of a draft, and their policies.
    pub fn write(&mut self, host: &HostPattern, draft: &Draft, out: &mut Objects<'_>) {
        let id = self.class.id(host);
        let Draft { ingress, suffix, .. } = draft;
        let name = match self.host_counts.get(ingress) {
            Some(1) => format!("{}{suffix}", ingress.name),
            _ => format!("{}-{}{suffix}", ingress.name, slug(host)),
        };
        for rules in draft.rules.chunks(MAX_RULES) {
            let mut needed = Vec::new();
            let rules = Vec::from_iter(rules.iter().map(|rule| self.rule(ingress, rule, &mut needed, out)));
            let http = &self.listeners.http;
            let tls_hosts = self.class.tls_hosts(host).into_iter().filter(|_| draft.on_https);
            let https = tls_hosts.filter_map(|tls_host| self.listeners.https.get(tls_host));
            let parents: Vec<&Parent> = draft.on_http.then_some(http).into_iter().chain(https).collect();
            let spec = compact(json!({
                "parentRefs": Vec::from_iter(parents.iter().map(|parent| parent.reference(&ingress.namespace))),
                "hostnames": Vec::from_iter(hostname(host)),
                "rules": rules,
            }));
            let wanted = ObjectRef::new(ObjectKind::HttpRoute, &ingress.namespace, &name);
            let route = out.add_for(&ingress.name, &wanted, spec);
            out.annotate(&route, self.external_dns_annotations(ingress, host));
            let of_parents = parents.into_iter().chain([http]).flat_map(|it| it.companions.iter().chain([&it.object]));
            of_parents.chain(&needed).chain([&route]).for_each(|object| out.need(object, &id));
        }
    }

    /// A rule names its policies in `ExtensionRef` filters, so that it responds with 500 while one is missing.
    fn rule(
        &mut self,
        ingress: &ObjectRef,
        rule: &DraftRule,
        needed: &mut Vec<ObjectRef>,
        out: &mut Objects<'_>,
    ) -> Value {
        let Action { filters, backends, session, policy, request_headers: _, attached } = &rule.action;
        let own = (!policy.is_empty()).then(|| self.policy(ingress, policy, out));
        let names = attached.iter().map(String::as_str).chain(own.iter().map(|policy| &*policy.name));
        let kind = ObjectKind::RoutePolicy;
        let references = names.map(|name| {
            json!({"type": "ExtensionRef", "extensionRef": {"group": kind.group(), "kind": kind.name(), "name": name}})
        });
        let filters = Vec::from_iter(references.chain(filters.manifest()));
        needed.extend(own);
        compact(json!({
            "matches": rule.matches,
            "filters": filters,
            "backendRefs": backends,
            "sessionPersistence": session,
        }))
    }

    fn policy(&mut self, ingress: &ObjectRef, spec: &PolicySpec, out: &mut Objects<'_>) -> ObjectRef {
        let known = self.policies.entry(ingress.clone()).or_default();
        if let Some((_, name)) = known.iter().find(|(other, _)| other == spec) {
            return name.clone();
        }
        let suffix = match Vec::from_iter(spec.keys().map(String::as_str))[..] {
            ["directResponse"] => "-not-found",
            ["responseHeaders"] => "-headers",
            ["maxHeadSize"] => "-head-size",
            ["corsHandling"] => "-cors",
            _ => "",
        };
        let wanted = ObjectRef::new(ObjectKind::RoutePolicy, &ingress.namespace, &format!("{}{suffix}", ingress.name));
        let name = out.add_for(&ingress.name, &wanted, json!(spec));
        known.push((spec.clone(), name.clone()));
        name
    }

    /// external-dns must not move the names of other hosts, which may stay Ingresses.
    fn external_dns_annotations(&self, ingress: &ObjectRef, host: &HostPattern) -> Map<String, Value> {
        let mut carried = Map::new();
        for (key, value) in entries(&self.source.manifest(ingress)["metadata"]["annotations"]) {
            let value = match key.strip_prefix(EXTERNAL_DNS) {
                None => continue,
                Some("hostname") => {
                    let is_ours = |name: &&str| {
                        let named = HostPattern::of_ingress(&name.trim_end_matches('.').to_ascii_lowercase());
                        named == *host || !self.class.hosts.contains_key(&named)
                    };
                    let names = Vec::from_iter(text(value).split(',').map(str::trim).filter(is_ours));
                    if names.is_empty() {
                        continue;
                    }
                    json!(names.join(","))
                }
                Some(_) => value.clone(),
            };
            carried.insert(key.clone(), value);
        }
        carried
    }
}
