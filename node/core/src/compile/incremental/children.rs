//! Finds the routes that a change to a Gateway or ListenerSet affects, without visiting its other routes.

use std::collections::{BTreeMap, BTreeSet};

use crate::collections::HashMap;
use crate::compile::codes;
use crate::compile::gateway::gateways::{Gateways, Parent};
use crate::compile::gateway::listeners::Section;
use crate::compile::matching::hosts::HostSets;
use crate::compile::objects::store::Objects;
use crate::compile::route::parents;
use crate::intent::{DEFAULT_GATEWAYS, ParentRef};
use crate::object::{Finding, Object, ObjectKind, ObjectRef, Route};
use crate::snapshot::HostPattern;

/// The `sectionName` and `port` of a parent reference.
type Selector = (Option<String>, Option<u16>);

/// Routes by the parents that they name. The parents need not exist.
#[derive(Debug, Default)]
pub(crate) struct Children {
    by_parent: HashMap<ObjectRef, BTreeMap<Selector, HostSets<ObjectRef>>>,
    /// The routes that fit no listener of some parent. Their findings list that parent's listeners.
    refused: BTreeSet<ObjectRef>,
}

/// The name under which routes with `useDefaultGateways` are indexed.
fn default_gateways() -> ObjectRef {
    ObjectRef::new(ObjectKind::Gateway, "", DEFAULT_GATEWAYS)
}

/// Returns the Gateway or ListenerSet that a route's reference names.
fn parent_of(route: &ObjectRef, reference: &ParentRef) -> Option<ObjectRef> {
    if reference.name == DEFAULT_GATEWAYS {
        return Some(default_gateways());
    }
    let namespace = reference.namespace.as_deref().unwrap_or(&route.namespace);
    Some(ObjectRef::new(parents::kind(reference)?, namespace, &reference.name))
}

/// Returns the entries of a route in the index.
fn entries(name: &ObjectRef, route: Option<&Route>) -> Vec<(ObjectRef, Selector, HostPattern)> {
    let Some(route) = route else { return Vec::new() };
    let named = route.hostnames.iter().map(|host| HostPattern::of_gateway(host));
    let hosts: Vec<HostPattern> = named.chain(route.hostnames.is_empty().then_some(HostPattern::Any)).collect();
    let mut entries = Vec::new();
    for reference in &route.parents {
        let Some(parent) = parent_of(name, reference) else { continue };
        let selector = match reference.name == DEFAULT_GATEWAYS {
            true => (None, None),
            false => (reference.section_name.clone(), reference.port),
        };
        entries.extend(hosts.iter().map(|host| (parent.clone(), selector.clone(), host.clone())));
    }
    entries
}

impl Children {
    /// Records that a route changed from `old` to `new`.
    pub(crate) fn change(&mut self, name: &ObjectRef, old: Option<&Object>, new: Option<&Object>) {
        let [old, new] = [old, new].map(|object| object.and_then(|object| object.spec.as_route()));
        // Most edits change neither.
        if old.zip(new).is_some_and(|(old, new)| old.parents == new.parents && old.hostnames == new.hostnames) {
            return;
        }
        for (parent, selector, host) in entries(name, old) {
            let Some(selectors) = self.by_parent.get_mut(&parent) else { continue };
            let Some(hosts) = selectors.get_mut(&selector) else { continue };
            hosts.remove(&host, name);
            if hosts.is_empty() {
                selectors.remove(&selector);
            }
            if selectors.is_empty() {
                self.by_parent.remove(&parent);
            }
        }
        for (parent, selector, host) in entries(name, new) {
            self.by_parent.entry(parent).or_default().entry(selector).or_default().insert(&host, name);
        }
        if new.is_none() {
            self.refused.remove(name);
        }
    }

    /// Records the current findings of a route.
    pub(crate) fn note_findings(&mut self, name: &ObjectRef, findings: &[Finding]) {
        let refusals = [codes::NO_MATCHING_LISTENER, codes::NOT_ALLOWED_BY_LISTENERS, codes::NO_MATCHING_HOSTNAME];
        match findings.iter().any(|finding| refusals.iter().any(|code| finding.code == code.id)) {
            true => self.refused.insert(name.clone()),
            false => self.refused.remove(name),
        };
    }

    /// Returns all routes that name a parent.
    pub(crate) fn of(&self, parent: &ObjectRef) -> Vec<ObjectRef> {
        let all = self.by_parent.get(parent).into_iter().flat_map(BTreeMap::values);
        all.flat_map(|hosts| hosts.overlapping(&HostPattern::Any)).flatten().cloned().collect()
    }

    /// Returns the routes that may compile differently with the parents `now` than with those `before`.
    pub(crate) fn affected(&self, objects: &Objects, before: &Gateways, now: &Gateways) -> BTreeSet<ObjectRef> {
        let (mut routes, mut changed) = (BTreeSet::new(), BTreeSet::new());
        if !before.defaults().eq(now.defaults()) {
            routes.extend(self.of(&default_gateways()));
        }
        let gone = before.parents().filter(|old| now.parent(&old.object).is_none());
        for parent in now.parents().chain(gone) {
            let name = &parent.object;
            let both = before.parent(name).zip(now.parent(name));
            let both = both.filter(|(old, new)| old.key == new.key && before.has_parameters_of(now, &new.key));
            if both.is_some_and(|(old, new)| old.sections == new.sections) {
                continue;
            }
            let sections = both.and_then(|(old, new)| changed_sections(old, new));
            for named in [name.clone()].into_iter().chain(now.is_default(name).then(default_gateways)) {
                match &sections {
                    None => routes.extend(self.of(&named)),
                    Some(sections) => {
                        for section in sections {
                            let allowed =
                                |route: &ObjectRef| parents::allowed(objects, section, &name.namespace, route);
                            routes.extend(self.selecting(&named, section).into_iter().filter(allowed));
                        }
                    }
                }
                changed.insert(named);
            }
        }
        let names_changed = |name: &&ObjectRef| {
            let route = objects.get(name.kind, &name.namespace, &name.name).and_then(|object| object.spec.as_route());
            let mut named = route.into_iter().flat_map(|route| &route.parents).filter_map(|to| parent_of(name, to));
            named.any(|parent| changed.contains(&parent))
        };
        routes.extend(self.refused.iter().filter(names_changed).cloned());
        routes
    }

    /// Returns the routes whose references and hostnames select a listener of `parent`.
    fn selecting(&self, parent: &ObjectRef, section: &Section) -> Vec<ObjectRef> {
        let Some(selectors) = self.by_parent.get(parent) else { return Vec::new() };
        let (name, port) = (Some(section.name.clone()), Some(section.port));
        let all = [(None, None), (None, port), (name.clone(), None), (name, port)];
        let hosts = all.iter().filter_map(|selector| selectors.get(selector));
        hosts.flat_map(|hosts| hosts.overlapping(&section.hostname)).flatten().cloned().collect()
    }
}

/// Returns the listeners that only one version of a parent has. `None` if the others changed their order, which the
/// attachments of routes follow.
fn changed_sections<'a>(old: &'a Parent, new: &'a Parent) -> Option<Vec<&'a Section>> {
    let split = |one: &'a Parent, other: &Parent| -> (Vec<&'a Section>, Vec<&'a Section>) {
        one.sections.iter().partition(|section| other.sections.contains(section))
    };
    let ((kept_before, removed), (kept_now, added)) = (split(old, new), split(new, old));
    (kept_before == kept_now).then(|| [removed, added].concat())
}
