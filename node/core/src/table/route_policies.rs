//! The RoutePolicies and key sets of a table, and the listeners and routes that they are bound to.
//!
//! Policies are combined when the table is built, never for a request. A change to a policy binds only the listeners
//! and routes that it covers again.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, LazyLock, Weak};

use super::applied::{AppliedPolicies, AppliedPolicy, PolicyDetails, Source, Sources};
use super::listener_policies::{BoundGateway, BoundListener};
use super::listening::count;
use super::path::PathIndex;
use super::route::{CompiledRoute, CompiledRule};
use super::shared::SharedMap;
use super::{Action, Matched, Table};
use crate::resource::{self, RoutePolicy};
use crate::snapshot::{
    self, AccessRules, Attachment, BackendTarget, Filter, HealthCheck, Key, KeySet, Kind, Oidc, PolicyScope,
    ProviderEndpoints, TlsHost,
};

/// Stands for a policy that is bound but that this peer does not have.
static MISSING: LazyLock<StoredPolicy> =
    LazyLock::new(|| StoredPolicy::new(&Arc::new(RoutePolicy { broken: true, ..RoutePolicy::default() })));

/// The two parts of a policy, which all rules that it covers share.
#[derive(Clone, Debug)]
struct StoredPolicy {
    details: Arc<PolicyDetails>,
    applied: Arc<snapshot::RoutePolicy>,
}

impl StoredPolicy {
    fn new(policy: &Arc<RoutePolicy>) -> Self {
        StoredPolicy { details: Arc::new(PolicyDetails::of(policy)), applied: Arc::new(policy.to_applied()) }
    }
}

/// The logins of each Gateway, by callback or logout path.
type Logins = HashMap<Key, HashMap<String, Vec<Arc<Oidc>>>>;

/// The part of a table that concerns RoutePolicies.
#[derive(Clone, Debug, Default)]
pub(super) struct RoutePolicies {
    policies: SharedMap<Key, StoredPolicy>,
    pub(super) key_sets: SharedMap<Key, Arc<resource::KeySet>>,
    /// The Gateways that have a policy, a listener filter or a trace collector.
    pub(super) gateways: SharedMap<Key, Arc<BoundGateway>>,
    /// The Gateways and routes that name each policy, whether or not it exists.
    users: SharedMap<Key, SharedMap<Key, ()>>,
    /// The combinations that rules can share, by their most specific policy.
    combinations: SharedMap<Key, Vec<Weak<AppliedPolicies>>>,
    /// The number of backends that ask for each health check.
    health_checks: SharedMap<PortCheck, usize>,
    /// The login of each policy that has one.
    login_policies: SharedMap<Key, Arc<Oidc>>,
    logins: Arc<Logins>,
    /// A login or one of its users changed in this update.
    logins_are_stale: bool,
}

/// A health check that at least one rule has for a port of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct PortCheck {
    /// The Service.
    pub service: Key,
    /// Its port.
    pub port: u16,
    /// The check.
    pub check: HealthCheck,
    /// Whether the rule sends TLS even if the port has no TLS settings.
    pub uses_unverified_tls: bool,
    /// Whether the rule is in a GRPCRoute or selects that protocol, and so uses HTTP/2 whatever the port declares.
    pub is_grpc_route: bool,
}

impl AppliedPolicy {
    /// Whether this peer does not have the policy.
    pub(super) fn is_missing(&self) -> bool {
        Arc::ptr_eq(&self.policy, &MISSING.applied)
    }
}

impl RoutePolicies {
    /// Adds, replaces or removes a policy. Its users must then be bound again.
    pub(super) fn put(&mut self, key: &Key, policy: Option<&Arc<RoutePolicy>>) {
        self.policies.set(key.clone(), policy.map(StoredPolicy::new));
        self.combinations.remove(key);
        let login = policy.into_iter().flat_map(|policy| &policy.filters).find_map(|filter| match filter {
            Filter::Oidc(login) => Some(Arc::clone(login)),
            _ => None,
        });
        self.logins_are_stale |= login.is_some();
        self.logins_are_stale |= self.login_policies.set(key.clone(), login).is_some();
    }

    /// The Gateways and routes that name a policy.
    pub(super) fn users(&self, policy: &Key) -> impl Iterator<Item = &Key> {
        self.users.get(policy).into_iter().flat_map(SharedMap::iter).map(|(user, ())| user)
    }

    /// Records the policies that a changed Gateway or route named before, and those that it names now.
    pub(super) fn replace_user(&mut self, user: &Key, before: &BTreeSet<&Key>, now: &BTreeSet<&Key>) {
        self.logins_are_stale |= before.union(now).any(|policy| self.login_policies.get(*policy).is_some());
        for policy in before.symmetric_difference(now) {
            let mut users = self.users.get(*policy).cloned().unwrap_or_default();
            users.set(user.clone(), now.contains(policy).then_some(()));
            self.users.set((*policy).clone(), (!users.is_empty()).then_some(users));
        }
    }

    /// Records that a route was added, changed or removed.
    pub(super) fn replace_route(&mut self, key: &Key, before: Option<&CompiledRoute>, now: Option<&CompiledRoute>) {
        let [named_before, named_now] = [before, now].map(|route| {
            route.into_iter().flat_map(|route| &route.policies).map(|binding| &binding.policy).collect::<BTreeSet<_>>()
        });
        self.replace_user(key, &named_before, &named_now);
        for (route, by) in [(now, 1), (before, -1)] {
            for rule in route.into_iter().flat_map(CompiledRoute::all_rules) {
                for check in health_checks(rule) {
                    count(&mut self.health_checks, &check, by);
                }
            }
        }
    }

    /// The current version of a policy.
    pub(super) fn source(&self, key: &Key, scope: PolicyScope, runs: bool) -> Source {
        let scope = if let PolicyScope::Rule(_) = scope { PolicyScope::Rule(0) } else { scope };
        let StoredPolicy { details, applied } = self.policies.get(key).unwrap_or(&MISSING).clone();
        Source { applied: AppliedPolicy { key: key.clone(), scope, policy: applied }, details, runs }
    }

    /// Combines policies, or returns the combination that another rule already has. `None` if there is nothing to apply.
    pub(super) fn combine(&mut self, sources: Sources) -> Option<Arc<AppliedPolicies>> {
        let Some(last) = sources.policies.iter().rfind(|source| !source.applied.is_missing()) else {
            let is_closed = sources.broken || !sources.policies.is_empty();
            return is_closed.then(|| Arc::new(AppliedPolicies::combine(sources)));
        };
        let last = last.applied.key.clone();
        let mut known = self.combinations.get(&last).into_iter().flatten().filter_map(Weak::upgrade);
        if let Some(shared) = known.find(|known| known.sources.is_same(&sources)) {
            return Some(shared);
        }
        let combined = Arc::new(AppliedPolicies::combine(sources));
        if let Some(known) = self.combinations.get_or_default(&last) {
            known.retain(|known| known.strong_count() > 0);
            known.push(Arc::downgrade(&combined));
        }
        Some(combined)
    }

    /// Returns the route with the current policies applied to its rules, or `None` if it already has them.
    pub(super) fn bind(&mut self, key: &Key, route: &CompiledRoute) -> Option<Arc<CompiledRoute>> {
        let is_covered = |to: &Attachment| self.listener(&to.gateway, &to.listener).is_some();
        if route.policies.is_empty()
            && !route.attachments.iter().any(is_covered)
            && route.all_rules().all(|rule| rule.action.policies.is_none())
        {
            return None;
        }
        let mut bound: Vec<Vec<Arc<CompiledRule>>> = Vec::with_capacity(route.attachments.len());
        for attachment in &route.attachments {
            let opaque = key.kind.is_layer4() || attachment.listener == TlsHost::PASSTHROUGH;
            let listener = self.listener(&attachment.gateway, &attachment.listener);
            let outer = listener.map_or(Sources { opaque, ..Sources::default() }, |it| it.sources_of_routes(opaque));
            let rules = route.rules.iter().enumerate().map(|(number, rule)| {
                let policies = self.combine(self.sources_of_rule(&outer, route, number));
                // A rule that is reused keeps the proxy's state for it.
                let mut known = route.versions().chain(&bound).filter_map(|rules| rules.get(number));
                let known = known.find(|known| known.action.has_policies(policies.as_deref()));
                known.cloned().unwrap_or_else(|| Arc::new(rule.with_policies(policies)))
            });
            let rules = rules.collect();
            bound.push(rules);
        }
        route.with_rules(bound).map(Arc::new)
    }

    /// Adds the policies of a route and of one of its rules to those of a listener.
    fn sources_of_rule(&self, outer: &Sources, route: &CompiledRoute, number: usize) -> Sources {
        let mut sources = outer.clone();
        for binding in &route.policies {
            if !matches!(binding.scope, PolicyScope::Rule(index) if usize::try_from(index) != Ok(number)) {
                // A policy that is also a listener filter has run before routing.
                let runs = outer.policies.iter().all(|it| it.runs || it.applied.key != binding.policy);
                sources.policies.push(self.source(&binding.policy, binding.scope, runs));
            }
        }
        sources
    }

    /// A listener, if it has a filter or a policy.
    pub(super) fn listener(&self, gateway: &Key, name: &str) -> Option<&Arc<BoundListener>> {
        self.gateways.get(gateway)?.listeners.get(name)
    }

    /// Indexes the logins again, if an update changed one of them or one of their users.
    pub(super) fn index_logins(&mut self, routes: &SharedMap<Key, Arc<CompiledRoute>>) {
        if !std::mem::take(&mut self.logins_are_stale) {
            return;
        }
        let mut logins = Logins::new();
        for (policy, login) in self.login_policies.iter().collect::<BTreeMap<_, _>>() {
            let gateways = self.users(policy).flat_map(|user| {
                let attached = routes.get(user).into_iter().flat_map(|route| &route.attachments);
                attached.map(|to| &to.gateway).chain((user.kind == Kind::Gateway).then_some(user))
            });
            for gateway in gateways.collect::<BTreeSet<_>>() {
                for path in BTreeSet::from([&login.callback_path, &login.logout_path]) {
                    logins.entry(gateway.clone()).or_default().entry(path.clone()).or_default().push(Arc::clone(login));
                }
            }
        }
        self.logins = Arc::new(logins);
    }
}

impl Oidc {
    /// The key of the login's RoutePolicy.
    pub(crate) fn policy_key(&self) -> Option<Key> {
        self.policy.split_once('/').map(|(namespace, name)| Key::new(Kind::RoutePolicy, namespace, name))
    }
}

/// The health check of a rule, with each Service port that it applies to.
fn health_checks(rule: &CompiledRule) -> impl Iterator<Item = PortCheck> {
    let check = rule.action.policies.as_ref().and_then(|policies| policies.backend.health_check.as_ref()?.as_ref());
    rule.action.backends.iter().filter_map(move |backend| match (&backend.target, check) {
        (BackendTarget::Service { service, port }, Some(check)) => Some(PortCheck {
            service: service.clone(),
            port: *port,
            check: check.clone(),
            uses_unverified_tls: rule.action.uses_unverified_tls(),
            is_grpc_route: rule.action.requires_http2(rule.route.kind),
        }),
        _ => None,
    })
}

impl Table {
    /// Whether any listener or route has a RoutePolicy, or any listener has a filter.
    pub fn has_route_policies(&self) -> bool {
        !self.route_policies.users.is_empty()
            || self.route_policies.gateways.values().any(|gateway| !gateway.listeners.is_empty())
    }

    /// The filters of the listener for a host, each as a rule without backends, in the order in which they run. The
    /// route of those rules is the Gateway. Returns `None` if the listener has no filter.
    pub fn before_routing(&self, gateway: &Key, port: u16, host: &str) -> Option<Vec<Matched<'_>>> {
        let bound = self.route_policies.gateways.get(gateway).filter(|bound| bound.has_filters)?;
        let name = &self.gateways.get(gateway)?.listener(port, host)?.listener.name;
        let filters = &bound.listeners.get(name)?.filters;
        (!filters.is_empty()).then(|| filters.iter().map(|rule| Matched::new(name, rule)).collect())
    }

    /// A rule without backends that has the policies of the listener for a host, for requests that match no route. Its
    /// route is the Gateway. Returns `None` if the listener has no policy and no filter.
    pub fn unrouted_rule(&self, gateway: &Key, port: u16, host: &str) -> Option<Matched<'_>> {
        let bound = self.route_policies.gateways.get(gateway)?;
        let name = &self.gateways.get(gateway)?.listener(port, host)?.listener.name;
        Some(Matched::new(name, &bound.listeners.get(name)?.unrouted))
    }

    /// What the leader last fetched for a [`KeySource`](crate::snapshot::KeySource). The allocation is the same until
    /// that changes.
    pub fn key_set(&self, key: &Key) -> Option<&Arc<KeySet>> {
        self.route_policies.key_sets.get(key).map(|set| &set.keys)
    }

    /// The endpoints of a key set's provider that [`KeySet::login`] lacks.
    pub fn provider_endpoints(&self, key_set: &Key) -> &ProviderEndpoints {
        static NONE: LazyLock<ProviderEndpoints> = LazyLock::new(ProviderEndpoints::default);
        self.route_policies.key_sets.get(key_set).map_or(&NONE, |set| &set.endpoints)
    }

    /// Whether the Service of a key set's provider speaks plain HTTP, although its URL says `https`.
    pub fn is_plain_provider(&self, key_set: &Key) -> bool {
        self.route_policies().any(|(key, policy)| {
            key.namespace == key_set.namespace && policy.access.plain_providers.iter().any(|it| **it == *key_set.name)
        })
    }

    /// All RoutePolicies, in no order.
    pub(crate) fn route_policies(&self) -> impl Iterator<Item = (&Key, &PolicyDetails)> {
        self.route_policies.policies.iter().map(|(key, stored)| (key, &*stored.details))
    }

    /// The access rules of a login's policy, which include the login's further options.
    pub fn login_access(&self, login: &Oidc) -> &AccessRules {
        &login.policy_key().and_then(|key| self.route_policies.policies.get(&key)).unwrap_or(&MISSING).details.access
    }

    /// Whether a login covers any request for a host.
    pub fn has_login_on(&self, gateway: &Key, port: u16, host: &str, login: &Oidc) -> bool {
        let Some(policy) = login.policy_key() else { return false };
        let has_policy = |action: &Action| action.sources().any(|source| source.applied.key == policy);
        let on_routes = |paths: &PathIndex| paths.sorted().iter().any(|it| has_policy(&it.rule.action)).then_some(());
        self.unrouted_rule(gateway, port, host).is_some_and(|rule| has_policy(rule.action))
            || self.select_listener(gateway, port, host).is_some_and(|(it, _)| it.hosts.find(host, on_routes).is_some())
    }

    /// The logins of a Gateway's listeners and routes whose callback or logout path is `path`, sorted by policy.
    pub fn logins_at<'t>(&'t self, gateway: &Key, path: &str) -> impl Iterator<Item = &'t Arc<Oidc>> + use<'t> {
        self.route_policies.logins.get(gateway).and_then(|paths| paths.get(path)).into_iter().flatten()
    }

    /// The health checks that need probes of their own, in no order.
    pub fn port_checks(&self) -> impl Iterator<Item = &PortCheck> {
        self.route_policies.health_checks.iter().map(|(check, _)| check)
    }

    /// The health checks that policies ask for, each with its Service and port; without duplicates, in no order.
    pub fn health_checks(&self) -> Vec<(Key, u16, HealthCheck)> {
        let distinct: HashSet<_> =
            self.port_checks().map(|it| (it.service.clone(), it.port, it.check.clone())).collect();
        distinct.into_iter().collect()
    }
}
