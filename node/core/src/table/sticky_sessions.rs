//! The backends that have sticky sessions.
//!
//! An Ingress follows ingress-nginx: a session belongs to the backend, so it also holds on the paths of other Ingresses,
//! and it leaves a pod that begins to terminate. The session of a route stays for as long as its pod is serving.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use super::listening::count;
use super::route::{CompiledRoute, CompiledRule};
use super::shared::SharedMap;
use super::{Action, Endpoint, LocalEndpointState, Table};
use crate::snapshot::{BackendTarget, Key, Kind, SessionPersistence};

/// The rules with session persistence, by backend.
#[derive(Clone, Debug, Default)]
pub(super) struct StickySessions {
    /// One rule of each Ingress that has any.
    of_ingresses: SharedMap<BackendTarget, BTreeMap<Key, Arc<CompiledRule>>>,
    /// The number of rules in HTTPRoutes and GRPCRoutes.
    of_routes: SharedMap<BackendTarget, usize>,
}

impl StickySessions {
    /// Records that a route was added, changed or removed.
    pub(super) fn replace(&mut self, key: &Key, before: Option<&CompiledRoute>, after: Option<&CompiledRoute>) {
        if key.kind != Kind::Ingress {
            for (route, by) in [(after, 1), (before, -1)] {
                for backend in sticky_rules(route).flat_map(|(_, rule)| rule.action.backends.iter()) {
                    count(&mut self.of_routes, &backend.target, by);
                }
            }
            return;
        }
        for (target, _) in sticky_rules(before) {
            let Some(rules) = self.of_ingresses.get_mut(target) else { continue };
            rules.remove(key);
            if rules.is_empty() {
                self.of_ingresses.remove(target);
            }
        }
        for (target, rule) in sticky_rules(after) {
            if let Some(rules) = self.of_ingresses.get_or_default(target) {
                rules.insert(key.clone(), Arc::clone(rule));
            }
        }
    }
}

fn sticky_rules(route: Option<&CompiledRoute>) -> impl Iterator<Item = (&BackendTarget, &Arc<CompiledRule>)> {
    let sticky = route.into_iter().flat_map(|route| &route.rules).filter(|rule| rule.action.session.is_some());
    sticky.filter_map(|rule| Some((&rule.action.backends.first()?.target, rule)))
}

impl Table {
    /// The endpoints of a backend that are terminating but still serve their sessions.
    pub fn draining_endpoints(&self, backend: &BackendTarget) -> Vec<Endpoint> {
        let BackendTarget::Service { service, port } = backend else { return Vec::new() };
        if self.sticky_sessions.of_routes.get(backend).is_none() {
            return Vec::new();
        }
        self.services.serving(service, *port).into_iter().filter(|it| !it.ready).map(|it| it.endpoint).collect()
    }

    /// Like [`Table::hosted`], for an HTTP request, which may belong to a session on a terminating endpoint.
    pub fn hosted_http(&self, node: &str, address: SocketAddr) -> LocalEndpointState {
        let state = self.hosted(node, address);
        if state != LocalEndpointState::Terminating {
            return state;
        }
        let draining_port = |service: &Key| {
            let port = self.services.port_numbers(service).find(|&port| {
                let backend = BackendTarget::Service { service: service.clone(), port };
                self.draining_endpoints(&backend).iter().any(|endpoint| endpoint.address == address)
            })?;
            Some(LocalEndpointState::Here(self.service(service, port)?.app))
        };
        self.services.listed_by(node, address).find_map(draining_port).unwrap_or(state)
    }

    /// The session persistence that an Ingress has for the backend of a rule.
    pub fn session_of_backend(&self, action: &Action) -> Option<&SessionPersistence> {
        let backend = action.backends.first().filter(|_| !self.sticky_sessions.of_ingresses.is_empty())?;
        self.sticky_sessions.of_ingresses.get(&backend.target)?.values().next()?.action.session.as_deref()
    }
}
