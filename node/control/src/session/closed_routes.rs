//! Closes the restricted mesh routes of the namespaces that a new leader cannot read.
//!
//! Deleting a Gateway's route takes away a way in, but deleting a mesh route opens its Service. So the published route
//! stays, with all rules closed, until its namespace is read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use meshgate_core::compile::Compiler;
use meshgate_core::object::ObjectRef;
use meshgate_core::resource::{Resource, Route};
use meshgate_core::snapshot::{BackendTarget, Filter, Frontend, Key, Kind};
use meshgate_wire::Snapshot;

use crate::last_good::resource;
use crate::publish::Resources;
use crate::source::ObjectSource;
use crate::status_store::key_of;

/// The closed routes of each unread namespace, with their frontends, Services and endpoints.
#[derive(Default)]
pub(super) struct ClosedRoutes(BTreeMap<Arc<str>, BTreeSet<Key>>);

impl ClosedRoutes {
    /// Changes the first commit of a term, `pending`, so that it closes the routes instead of deleting them.
    pub(super) fn close(source: &dyn ObjectSource, published: &Snapshot, pending: &mut Resources) -> Self {
        let deleted = pending.iter().filter(|(key, now)| now.is_none() && source.is_unread(&key.namespace));
        let deleted: Vec<_> = deleted.filter_map(|(key, _)| Some((key.clone(), resource(published, key)?))).collect();
        let mut kept: BTreeMap<Arc<str>, BTreeSet<Key>> = BTreeMap::new();
        let mut slices = Vec::new();
        for (key, mut before) in deleted {
            match &mut before {
                Resource::Endpoints(slice) => slices.push((key, slice.service.clone())),
                Resource::Route(route) if is_restricted_mesh_route(route) => {
                    route.attachments.retain(|to| to.gateway.kind == Kind::Frontend);
                    let keys = kept.entry(Arc::clone(&key.namespace)).or_default();
                    keys.extend(dependencies(route));
                    keys.insert(key.clone());
                    before.close();
                    pending.insert(key, Some(before));
                }
                _ => {}
            }
        }
        for (slice, service) in slices {
            if let Some(keys) = kept.get_mut(&slice.namespace).filter(|keys| keys.contains(&service)) {
                keys.insert(slice);
            }
        }
        let closed = ClosedRoutes(kept);
        pending.retain(|key, now| now.is_some() || !closed.has(key));
        closed
    }

    /// Deletes what was kept for the namespaces that are read now, unless the compiler has replaced it. A route
    /// that turns out to be `refused` stays closed.
    pub(super) fn release(
        &mut self,
        source: &dyn ObjectSource,
        compiler: &Compiler,
        refused: &BTreeSet<ObjectRef>,
        pending: &mut Resources,
    ) {
        let read = self.0.extract_if(.., |namespace, keys| {
            !source.is_unread(namespace) && !refused.iter().filter_map(key_of).any(|key| keys.contains(&key))
        });
        let mut gone: Vec<Key> = read.flat_map(|(_, keys)| keys).collect();
        gone.retain(|key| !self.has(key) && !compiler.compiled_resources().contains_key(key));
        pending.extend(gone.into_iter().map(|key| (key, None)));
    }

    fn has(&self, key: &Key) -> bool {
        self.0.values().any(|keys| keys.contains(key))
    }
}

/// Any RoutePolicy counts as a restriction, because its current content is unknown.
fn is_restricted_mesh_route(route: &Route) -> bool {
    let authorizes = |filter: &Filter| matches!(filter, Filter::ExternalAuth(_));
    let has_own = route.rules.iter().any(|rule| rule.broken || rule.filters.iter().any(authorizes));
    (has_own || !route.policies.is_empty()) && route.attachments.iter().any(|to| to.gateway.kind == Kind::Frontend)
}

/// The frontends of a mesh route, and the Services by which peers find the pods that it protects.
fn dependencies(route: &Route) -> Vec<Key> {
    let mut keys = Vec::new();
    for frontend in route.attachments.iter().filter_map(|to| Frontend::of(&to.gateway)) {
        keys.extend([frontend.key(), Key::new(Kind::Service, frontend.namespace, frontend.service)]);
    }
    for backend in route.rules.iter().flat_map(|rule| &rule.backends) {
        if let BackendTarget::Service { service, .. } = &backend.target {
            keys.push(service.clone());
        }
    }
    keys
}
