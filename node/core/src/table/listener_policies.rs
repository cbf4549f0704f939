//! The filters and RoutePolicies of a Gateway's listeners.
//!
//! What runs without a route is a synthetic rule: one for each listener filter, and one for requests that match nothing.
//! The proxy therefore needs no second way to run filters.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use super::applied::Sources;
use super::ingress_hosts::is_class;
use super::path::Candidate;
use super::route::CompiledRule;
use super::route_policies::RoutePolicies;
use crate::resource::Gateway;
use crate::snapshot::{
    BackendTarget, Filter, HostPattern, Key, ListenerFilter, ListenerPolicies, PolicyScope, Protocol, TlsHost,
};

/// The listeners of a Gateway that have a filter or a policy.
#[derive(Debug, Default)]
pub(super) struct BoundGateway {
    /// By name.
    pub(super) listeners: HashMap<String, Arc<BoundListener>>,
    /// Whether any of them has a filter.
    pub(super) has_filters: bool,
    /// The Gateway's trace collector.
    collector: Option<BackendTarget>,
}

/// A listener with the current versions of its policies.
#[derive(Debug)]
pub(super) struct BoundListener {
    declared: ListenerPolicies,
    /// The policies of its bindings, and then those of its filters.
    sources: Sources,
    /// One rule for each filter.
    pub(super) filters: Vec<Candidate>,
    /// The rule for requests that match no route.
    pub(super) unrouted: Candidate,
}

impl BoundListener {
    /// What the routes of the listener inherit. With `opaque` there are no requests, so nothing runs before routing.
    pub(super) fn sources_of_routes(&self, opaque: bool) -> Sources {
        let mut sources = self.sources.clone();
        if opaque {
            sources.opaque = true;
            sources.policies.iter_mut().for_each(|source| source.runs = true);
            sources.broken |= self.declared.filters.iter().any(|it| matches!(it, ListenerFilter::ExternalAuth(_)));
        }
        sources
    }
}

impl BoundGateway {
    fn policies(&self) -> BTreeSet<&Key> {
        self.listeners.values().flat_map(|listener| listener.declared.policies()).collect()
    }

    /// The backends to which the Gateway sends requests of its own, whatever its routes are.
    pub(super) fn targets(&self) -> impl Iterator<Item = &BackendTarget> {
        let listeners = self.listeners.values().flat_map(|listener| {
            let filters = listener.filters.iter().flat_map(|filter| &filter.rule.action.filters);
            let policies = listener.sources.policies.iter().flat_map(|source| source.applied.policy.targets());
            filters.filter_map(Filter::target).chain(policies)
        });
        listeners.chain(&self.collector)
    }
}

impl RoutePolicies {
    /// Adds, replaces or removes a Gateway.
    pub(super) fn put_gateway(&mut self, key: &Key, gateway: Option<&Gateway>) {
        let listeners = gateway.into_iter().flat_map(|gateway| &gateway.listeners);
        let https = listeners.clone().find(|listener| is_class(key) && listener.protocol == Protocol::Https);
        let passthrough = https.map(|https| (TlsHost::PASSTHROUGH, &https.policies));
        let declared = listeners.map(|listener| (listener.name.as_str(), &listener.policies)).chain(passthrough);
        let collector = gateway.and_then(|gateway| gateway.parameters.tracing.as_ref()?.collector.clone());
        self.bind_listeners(key, declared.filter(|(_, policies)| !policies.is_empty()), collector);
    }

    /// Applies the current policies to a Gateway that has not changed itself.
    pub(super) fn refresh_gateway(&mut self, key: &Key) {
        let Some(old) = self.gateways.get(key).cloned() else { return };
        let declared = old.listeners.iter().map(|(name, listener)| (name.as_str(), &listener.declared));
        self.bind_listeners(key, declared, old.collector.clone());
    }

    fn bind_listeners<'l>(
        &mut self,
        key: &Key,
        declared: impl Iterator<Item = (&'l str, &'l ListenerPolicies)>,
        collector: Option<BackendTarget>,
    ) {
        let old = self.gateways.get(key).cloned().unwrap_or_default();
        let mut gateway = BoundGateway { collector, ..BoundGateway::default() };
        for (name, declared) in declared {
            let sources = self.sources_of_listener(declared);
            let known = old.listeners.get(name).filter(|it| it.declared == *declared && it.sources.is_same(&sources));
            let listener = known.cloned().unwrap_or_else(|| Arc::new(self.bind_listener(key, declared, sources)));
            gateway.has_filters |= !listener.filters.is_empty();
            gateway.listeners.entry(name.to_owned()).or_insert(listener);
        }
        self.replace_user(key, &old.policies(), &gateway.policies());
        let is_needed = !gateway.listeners.is_empty() || gateway.collector.is_some();
        self.gateways.set(key.clone(), is_needed.then(|| Arc::new(gateway)));
    }

    fn sources_of_listener(&self, declared: &ListenerPolicies) -> Sources {
        let filters = || declared.policies().skip(declared.bindings.len());
        let bindings = declared.bindings.iter().map(|binding| {
            let runs = filters().all(|key| *key != binding.policy);
            self.source(&binding.policy, binding.scope, runs)
        });
        let of_filters = filters().map(|key| self.source(key, PolicyScope::Listener, false));
        Sources { policies: bindings.chain(of_filters).collect(), broken: declared.broken, opaque: false }
    }

    fn bind_listener(&mut self, gateway: &Key, declared: &ListenerPolicies, sources: Sources) -> BoundListener {
        let mut rule = |number: usize, filters: Vec<Filter>, sources: Sources| {
            let rule = CompiledRule::synthetic(gateway, number, filters).with_policies(self.combine(sources));
            Candidate::new(HostPattern::Any.specificity(), &Arc::new(rule), 0)
        };
        // The rule of a filter has all settings of the listener, because they apply to its local replies too.
        let running = |policy: Option<&Key>| {
            let mut sources = sources.clone();
            sources.policies.iter_mut().for_each(|source| source.runs = Some(&source.applied.key) == policy);
            sources
        };
        let mut filters = Vec::new();
        for (number, filter) in declared.filters.iter().enumerate() {
            filters.push(match filter {
                ListenerFilter::ExternalAuth(auth) => {
                    rule(number, vec![Filter::ExternalAuth((**auth).clone())], running(None))
                }
                ListenerFilter::Policy(key) => rule(number, Vec::new(), running(Some(key))),
            });
        }
        if declared.broken && filters.is_empty() {
            filters.push(rule(0, Vec::new(), running(None)));
        }
        let unrouted = rule(filters.len(), Vec::new(), sources.clone());
        BoundListener { declared: declared.clone(), sources, filters, unrouted }
    }
}
