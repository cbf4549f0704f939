//! The sticky sessions of Ingresses by backend. In ingress-nginx a session belongs to the backend, so it also holds on
//! the paths of other Ingresses.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::route::{CompiledRoute, CompiledRule};
use super::shared::SharedMap;
use super::{Action, Table};
use crate::snapshot::{BackendTarget, Key, Kind, SessionPersistence};

/// For each backend, one rule with session persistence of each Ingress that has one.
#[derive(Clone, Debug, Default)]
pub(super) struct IngressSessions(SharedMap<BackendTarget, BTreeMap<Key, Arc<CompiledRule>>>);

impl IngressSessions {
    /// Records that a route was added, changed or removed.
    pub(super) fn replace(&mut self, key: &Key, before: Option<&CompiledRoute>, after: Option<&CompiledRoute>) {
        if key.kind != Kind::Ingress {
            return;
        }
        for (target, _) in sticky_rules(before) {
            let Some(rules) = self.0.get_mut(target) else { continue };
            rules.remove(key);
            if rules.is_empty() {
                self.0.remove(target);
            }
        }
        for (target, rule) in sticky_rules(after) {
            if let Some(rules) = self.0.get_or_default(target) {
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
    /// The session persistence that an Ingress has for the backend of a rule.
    pub fn session_of_backend(&self, action: &Action) -> Option<&SessionPersistence> {
        let backend = action.backends.first().filter(|_| !self.ingress_sessions.0.is_empty())?;
        self.ingress_sessions.0.get(&backend.target)?.values().next()?.action.session.as_deref()
    }
}
