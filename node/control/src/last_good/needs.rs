//! Gives retained routes the features that the restrictions of their listeners need.
//!
//! The compiler adds these needs only if it sees both the route and its Gateway. Without them, an older peer would
//! serve the route and ignore the restriction.

use std::collections::BTreeMap;

use meshgate_core::resource::{Gateway, Resource};
use meshgate_core::snapshot::{Key, Kind, feature};
use meshgate_wire::Snapshot;

use super::{LastGood, has_revocations, resource};
use crate::publish::Resources;

impl LastGood {
    /// Adds to `pending` each retained route that lacks a need of its listeners. A need can stay until the rejected
    /// object is valid again.
    pub(crate) fn add_listener_needs(&self, pending: &mut Resources, published: &Snapshot) {
        if self.resources.is_empty() {
            return;
        }
        let current = |key: &Key| pending.get(key).cloned().unwrap_or_else(|| resource(published, key));
        let affects_all = pending.iter().any(|(key, now)| match now {
            Some(Resource::Gateway(_) | Resource::RoutePolicy(_)) => true,
            _ => has_revocations(now.as_ref()) && !has_revocations(resource(published, key).as_ref()),
        });
        let mut needs_by_listener = BTreeMap::new();
        let mut changed = Vec::new();
        for key in self.resources.keys().filter(|key| affects_all || pending.contains_key(key)) {
            let Some(Resource::Route(mut route)) = current(key) else { continue };
            let count_before = route.needs.len();
            for to in &route.attachments {
                let needs = needs_by_listener.entry((to.gateway.clone(), to.listener.clone())).or_insert_with(|| {
                    let Some(Resource::Gateway(gateway)) = current(&to.gateway) else { return Vec::new() };
                    listener_needs(&gateway, &to.listener, current)
                });
                for need in needs.iter().filter(|need| applies_to(**need, key.kind)) {
                    if !route.needs.contains(need) {
                        route.needs.push(*need);
                    }
                }
            }
            if route.needs.len() > count_before {
                changed.push((key.clone(), Some(Resource::Route(route))));
            }
        }
        pending.extend(changed);
    }
}

fn listener_needs(gateway: &Gateway, name: &str, current: impl Fn(&Key) -> Option<Resource>) -> Vec<u32> {
    let Some(listener) = gateway.listeners.iter().find(|listener| listener.name == name) else { return Vec::new() };
    // A policy that is missing closes its targets.
    let restricts = |policy| !matches!(current(policy), Some(Resource::RoutePolicy(it)) if !it.restricts());
    let policies = &listener.policies;
    let is_restricted =
        policies.broken || !policies.filters.is_empty() || policies.bindings.iter().any(|it| restricts(&it.policy));
    let mut bundles = listener.clients.iter().flat_map(|clients| &clients.trust);
    let needs = [
        gateway.parameters.forwards_certificates().then_some(feature::CLIENT_CERT),
        is_restricted.then_some(feature::ROUTE_POLICIES),
        gateway.options.trusted_hops.is_some().then_some(feature::TRUSTED_HOPS),
        gateway.options.node_selector.is_some().then_some(feature::NODE_SETS),
        bundles.any(|key| has_revocations(current(key).as_ref())).then_some(feature::LISTENER_REVOCATIONS),
    ];
    needs.into_iter().flatten().collect()
}

/// An Ingress verifies clients by its own annotations, and a route of connections has no headers.
fn applies_to(need: u32, route: Kind) -> bool {
    match need {
        feature::CLIENT_CERT => route != Kind::Ingress && !route.is_layer4(),
        feature::LISTENER_REVOCATIONS => route != Kind::Ingress,
        feature::TRUSTED_HOPS => !route.is_layer4(),
        _ => true,
    }
}
