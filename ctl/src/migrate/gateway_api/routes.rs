//! Generates the HTTPRoutes and RoutePolicies of converted hosts. The hosts of an Ingress that have equal rules share a route.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::HostPattern;
use serde_json::{Map, Value, json};

use super::drafts::{Draft, DraftRule, MAX_RULES};
use super::gateway::{Listeners, hostname, parent_ref, slug};
use super::hosts::Class;
use super::objects::Objects;
use super::paths::Path;
use super::policy::{PolicySpec, compact};
use super::rule::Action;
use super::source::Source;
use crate::migrate::inventory::{entries, items, text};

/// The CRD's limits for the hostnames and the parents of a route.
const MAX_HOSTS: usize = 16;
const MAX_PARENTS: usize = 32;

/// The fields that only undo a default of the Gateway, and so do not decide about a policy's name.
const OVERRIDES: [&str; 2] = ["https", "defaultMaxBodySize"];

const EXTERNAL_DNS: &str = "external-dns.alpha.kubernetes.io/";

/// Generates the routes of one class.
pub struct RouteWriter<'a> {
    source: &'a Source<'a>,
    class: &'a Class<'a>,
    listeners: Listeners,
    /// The policies of each Ingress. Its hosts share them, as they shared its rate limits. A namespace's policy that only
    /// decides about the redirect to HTTPS is listed under its own name.
    policies: BTreeMap<ObjectRef, Vec<(PolicySpec, ObjectRef)>>,
}

/// The hosts that share a route.
struct Group<'d> {
    draft: &'d Draft,
    hosts: Vec<&'d HostPattern>,
}

impl<'a> RouteWriter<'a> {
    /// A writer of routes for these listeners.
    pub fn new(source: &'a Source<'a>, class: &'a Class<'a>, listeners: Listeners) -> Self {
        RouteWriter { source, class, listeners, policies: BTreeMap::new() }
    }

    /// Adds the routes of the hosts' drafts, and their policies.
    pub fn write<'d>(&mut self, drafts: impl Iterator<Item = (&'d HostPattern, &'d Draft)>, out: &mut Objects<'_>) {
        let mut by_name: BTreeMap<(&ObjectRef, String), Vec<Group<'_>>> = BTreeMap::new();
        let names = route_names(self.source, self.class);
        for (host, draft) in drafts {
            let name = names.get(&(&draft.ingress, host)).map_or(&*draft.ingress.name, String::as_str);
            let groups = by_name.entry((&draft.ingress, name.to_owned())).or_default();
            let has_room = |group: &Group<'_>| {
                let parents = self.parents(&[&group.hosts[..], &[host]].concat());
                group.hosts.len() < MAX_HOSTS && parents.len() <= MAX_PARENTS
            };
            match groups.iter_mut().find(|group| group.draft == draft && has_room(group)) {
                Some(group) => group.hosts.push(host),
                None => groups.push(Group { draft, hosts: vec![host] }),
            }
        }
        for ((_, name), groups) in &by_name {
            groups.iter().for_each(|group| self.write_group(name, group, out));
        }
    }

    fn parents(&self, hosts: &[&HostPattern]) -> Vec<&ObjectRef> {
        let Listeners { gateway, https, .. } = &self.listeners;
        let of_hosts = hosts.iter().flat_map(|host| self.class.tls_hosts(host)).filter_map(|host| https.get(host));
        std::iter::once(gateway).chain(BTreeSet::from_iter(of_hosts.filter(|parent| *parent != gateway))).collect()
    }

    fn write_group(&mut self, name: &str, Group { draft, hosts }: &Group<'_>, out: &mut Objects<'_>) {
        let ingress = &draft.ingress;
        for rules in draft.rules.chunks(MAX_RULES) {
            let mut needed = Vec::new();
            let rules = Vec::from_iter(rules.iter().map(|rule| self.rule(rule, &mut needed, out)));
            let parents = self.parents(hosts);
            let spec = compact(json!({
                "parentRefs": Vec::from_iter(parents.iter().map(|parent| parent_ref(parent, &ingress.namespace))),
                "hostnames": Vec::from_iter(hosts.iter().filter_map(|host| hostname(host))),
                "rules": rules,
            }));
            let wanted = ObjectRef::new(ObjectKind::HttpRoute, &ingress.namespace, name);
            let route = out.add_for(&ingress.name, &wanted, spec);
            out.annotate(&route, self.external_dns_annotations(ingress, hosts));
            let of_parents = parents.into_iter().chain(&self.listeners.companions);
            for object in of_parents.chain(&needed).chain([&route]) {
                hosts.iter().for_each(|host| out.need(object, &self.class.id(host)));
            }
        }
    }

    /// A rule names its policies in `ExtensionRef` filters, so that it responds with 500 while one is missing.
    fn rule(&mut self, rule: &DraftRule, needed: &mut Vec<ObjectRef>, out: &mut Objects<'_>) -> Value {
        let Action { filters, backends, session, policy, request_headers: _, attached } = &rule.action;
        let own = (!policy.is_empty()).then(|| self.policy(&rule.ingress, policy, out));
        let names = attached.iter().map(String::as_str).chain(own.iter().map(|policy| &*policy.name));
        let kind = ObjectKind::RoutePolicy;
        let references = names.map(|name| {
            json!({"type": "ExtensionRef", "extensionRef": {"group": kind.group(), "kind": kind.name(), "name": name}})
        });
        let filters = Vec::from_iter(references.chain(filters.manifest()));
        needed.extend(own);
        let is_default = rule.matches == [json!({"path": Path::root().manifest()})];
        compact(json!({
            "matches": (!is_default).then_some(&rule.matches),
            "filters": filters,
            "backendRefs": backends,
            "sessionPersistence": session,
        }))
    }

    fn policy(&mut self, ingress: &ObjectRef, spec: &PolicySpec, out: &mut Objects<'_>) -> ObjectRef {
        let named = |name: &str| ObjectRef::new(ObjectKind::RoutePolicy, &ingress.namespace, name);
        let shared = [("Always", "https"), ("Never", "no-redirect")].into_iter().find_map(|(when, suffix)| {
            (json!(spec) == json!({"https": {"redirect": when}}))
                .then(|| named(&format!("{}-{suffix}", self.class.name)))
        });
        let known = self.policies.entry(shared.clone().unwrap_or_else(|| ingress.clone())).or_default();
        if let Some((_, name)) = known.iter().find(|(other, _)| other == spec) {
            return name.clone();
        }
        let suffix = match Vec::from_iter(spec.keys().map(String::as_str).filter(|it| !OVERRIDES.contains(it)))[..] {
            ["directResponse"] => "-not-found",
            ["responseHeaders"] => "-headers",
            ["maxHeadSize"] => "-head-size",
            ["corsHandling"] => "-cors",
            _ => "",
        };
        let wanted = shared.unwrap_or_else(|| named(&format!("{}{suffix}", ingress.name)));
        let name = out.add_for(&ingress.name, &wanted, json!(spec));
        known.push((spec.clone(), name.clone()));
        name
    }

    /// external-dns must not move the names of other hosts, which may stay Ingresses.
    fn external_dns_annotations(&self, ingress: &ObjectRef, hosts: &[&HostPattern]) -> Map<String, Value> {
        let mut carried = Map::new();
        for (key, value) in entries(&self.source.manifest(ingress)["metadata"]["annotations"]) {
            let value = match key.strip_prefix(EXTERNAL_DNS) {
                None => continue,
                Some("hostname") => {
                    let is_ours = |name: &&str| {
                        let named = HostPattern::of_ingress(&name.trim_end_matches('.').to_ascii_lowercase());
                        hosts.contains(&&named) || !self.class.hosts.contains_key(&named)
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

/// The names of the routes for each Ingress and host, where that of the Ingress does not tell its hosts apart.
///
/// Hosts that an Ingress declares alike get one name. It does not depend on which of them are converted, so that a later
/// run does not give the route of a moved host to another.
fn route_names<'c>(source: &Source<'_>, class: &'c Class<'_>) -> BTreeMap<(&'c ObjectRef, &'c HostPattern), String> {
    let mut hosts_of: BTreeMap<&ObjectRef, Vec<_>> = BTreeMap::new();
    for (pattern, host) in &class.hosts {
        for ingress in &host.ingresses {
            let is_on_host =
                |rule: &&Value| HostPattern::of_ingress(&text(&rule["host"]).to_ascii_lowercase()) == *pattern;
            let rules = items(&source.manifest(ingress)["spec"]["rules"]).iter().filter(is_on_host);
            let wildcard = (!matches!(pattern, HostPattern::Exact(_))).then_some(pattern);
            let has_tls = !class.tls_hosts(pattern).is_empty();
            let traits = (wildcard, has_tls, &host.ingresses, Vec::from_iter(rules.map(|rule| &rule["http"])));
            hosts_of.entry(ingress).or_default().push((pattern, traits));
        }
    }
    let mut names = BTreeMap::new();
    for (ingress, hosts) in hosts_of {
        if hosts.array_windows().all(|[(_, one), (_, next)]| one == next) {
            continue;
        }
        for (host, traits) in &hosts {
            let first = hosts.iter().find(|(_, other)| other == traits).map_or(*host, |(first, _)| first);
            names.insert((ingress, *host), format!("{}-{}", ingress.name, slug(first)));
        }
    }
    names
}
