//! Makes the restrictions of a Service's own routes hold on every way through the mesh to its pods.
//!
//! A rule that admits only some clients protects the pods of its Service and of its backends, on that port. Only pods in
//! the route's namespace count, so that no team can close another's.

mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::StatusCode;

use self::update::Protection;
use super::address_claims::AddressClaims;
use super::route::CompiledRoute;
use super::shared::SharedMap;
use super::{Action, Decision, Matched, RequestHead, Table};
use crate::admission::identity::includes;
use crate::local_reply::{self, LocalReply};
use crate::snapshot::{BackendTarget, Filter, Frontend, Key, Kind};

/// A port of a Service, or of its frontend.
type Port = (Key, u16);

/// The pods that the restrictions of Services protect.
#[derive(Clone, Debug, Default)]
pub(super) struct RestrictedPods {
    /// The routes that have a restriction on a Service of their own namespace.
    pub(super) routes: SharedMap<Key, Arc<CompiledRoute>>,
    /// The routes that have a restriction on each frontend's port.
    routes_on: AddressClaims<Key, Port>,
    /// By frontend.
    protections: SharedMap<Port, Arc<Protection>>,
    /// The frontends whose rules protect each pod's port.
    pub(super) by_address: AddressClaims<Port, SocketAddr>,
    /// The protected Services, and those that list a protected pod.
    by_service: SharedMap<Key, Arc<ProtectedEndpoints>>,
    /// The Services of `by_service` that list each address.
    services_by_address: AddressClaims<Key>,
    /// The frontends whose protection depends on a Service or its slices.
    readers_by_service: AddressClaims<Port, Key>,
    /// The frontends whose protection depends on the pods and endpoints with an address.
    readers_by_address: AddressClaims<Port>,
    /// The frontends whose protected Services may select a pod of a namespace.
    readers_by_namespace: AddressClaims<Port, Arc<str>>,
}

/// The endpoints of one Service.
#[derive(Debug, Default)]
struct ProtectedEndpoints {
    /// The protected endpoints, by the Service's port and the protecting frontend.
    by_port: BTreeMap<u16, BTreeMap<Port, Vec<SocketAddr>>>,
    /// The addresses of all endpoints, protected or not.
    addresses: Vec<IpAddr>,
}

/// A rule of a Service's own routes, whose restrictions a request has to pass.
#[non_exhaustive]
pub struct ProducerRule<'t> {
    /// The Service's frontend.
    pub frontend: &'t Key,
    /// The Service's port.
    pub port: u16,
    /// The rule.
    pub matched: Matched<'t>,
}

impl CompiledRoute {
    /// The rules that admit only some clients of a Service in the route's namespace, each with that frontend.
    pub(super) fn restricted_service_rules(&self) -> impl Iterator<Item = (Port, &Action)> {
        let own =
            self.attachments.iter().filter(|to| Frontend::of(&to.gateway).is_some_and(|it| it.clients().is_none()));
        own.flat_map(|to| {
            let actions = self.rules_on(&to.gateway, &to.listener).iter().map(|rule| &rule.action);
            let restricted = actions.filter(|action| action.selects_clients());
            restricted.filter_map(|action| Some(((to.gateway.clone(), to.listener.parse().ok()?), action)))
        })
    }
}

impl RestrictedPods {
    /// Records that a route was added, changed or removed.
    pub(super) fn put_route(&mut self, key: &Key, route: Option<&Arc<CompiledRoute>>) {
        let route = route.filter(|route| route.restricted_service_rules().next().is_some());
        if route.is_some() || self.routes.get(key).is_some() {
            self.routes.set(key.clone(), route.cloned());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.routes_on.is_empty()
    }
}

fn service_ports(action: &Action) -> impl Iterator<Item = Port> {
    action.backends.iter().filter_map(|backend| match &backend.target {
        BackendTarget::Service { service, port } => Some((service.clone(), *port)),
        BackendTarget::External(_) | BackendTarget::Invalid { .. } => None,
    })
}

impl Table {
    /// Whether any Service has a route of its own with a restriction.
    pub fn has_restricted_services(&self) -> bool {
        !self.restricted_pods.is_empty()
    }

    /// The frontends, each with its port, whose restrictions protect a pod's port.
    pub fn restricting_frontends(&self, pod: SocketAddr) -> impl Iterator<Item = (&Key, u16)> {
        self.restricted_pods.by_address.all(pod).iter().map(|(frontend, port)| (frontend, *port))
    }

    /// The addresses of the pods that the restrictions on a frontend's port protect.
    pub(super) fn pods_restricted_by(&self, frontend: &Key, port: u16) -> BTreeSet<IpAddr> {
        let protection = self.restricted_pods.protections.get(&(frontend.clone(), port));
        protection.into_iter().flat_map(|it| &it.pods).map(SocketAddr::ip).collect()
    }

    /// Whether a route has all the restrictions of a frontend's port. Its requests have passed those, wherever they arrived.
    pub fn is_only_restricting_route(&self, route: &Key, frontend: &Key, port: u16) -> bool {
        self.restricted_pods.routes_on.all_of(&(frontend.clone(), port)).iter().eq([route])
    }

    /// The frontends other than the client's own whose restrictions protect the pods of a backend of `route`.
    fn other_frontends<'t>(
        &'t self,
        frontend: &Key,
        port: u16,
        route: &Key,
        backend: &BackendTarget,
    ) -> impl Iterator<Item = (&'t Port, &'t Vec<SocketAddr>)> {
        let of_backend = match backend {
            BackendTarget::Service { service, port } if frontend.kind == Kind::Frontend => {
                self.restricted_pods.by_service.get(service).and_then(|endpoints| endpoints.by_port.get(port))
            }
            _ => None,
        };
        of_backend.into_iter().flatten().filter(move |(other, _)| {
            (other.0 != *frontend || other.1 != port) && !self.is_only_restricting_route(route, &other.0, other.1)
        })
    }

    /// Whether a request that arrived at a frontend's port has [rules to pass](Table::producer_rules) for a backend.
    pub fn has_producer_rules(&self, frontend: &Key, port: u16, route: &Key, backend: &BackendTarget) -> bool {
        self.other_frontends(frontend, port, route, backend).next().is_some()
    }

    /// Whether a rule that protects the pods of a mesh rule's backends sets an identity header.
    pub(super) fn is_set_by_producer(&self, frontend: &Key, matched: &Matched<'_>, name: &str) -> bool {
        let Ok(port) = matched.listener.parse() else { return false };
        let RestrictedPods { routes, routes_on, .. } = &self.restricted_pods;
        let backends = matched.action.backends.iter();
        backends.flat_map(|it| self.other_frontends(frontend, port, matched.route, &it.target)).any(|(other, _)| {
            let routes = routes_on.all_of(other).iter().filter_map(|key| routes.get(key));
            let mut rules = routes.flat_map(|route| route.restricted_service_rules());
            rules.any(|(of, action)| of == *other && includes(action.admission_headers(), name))
        })
    }

    /// The rules that a request for a backend has to pass besides its own. `head` is what the pods will get.
    ///
    /// # Errors
    /// The routes that protect the pods would not lead the request there.
    pub fn producer_rules(
        &self,
        frontend: &Key,
        port: u16,
        route: &Key,
        backend: &BackendTarget,
        head: &RequestHead<'_>,
    ) -> Result<Vec<ProducerRule<'_>>, LocalReply> {
        let mut rules = Vec::new();
        for (other, pods) in self.other_frontends(frontend, port, route, backend) {
            let matched = match self.decide(&other.0, other.1, head) {
                Decision::Rule(matched) => matched,
                Decision::Reject(StatusCode::NOT_FOUND, _) => return Err(local_reply::SERVICE_RESTRICTED),
                Decision::Reject(status, reason) => return Err(LocalReply::rejected(status, reason)),
            };
            if matched.action.broken {
                return Err(local_reply::RULE_BROKEN);
            }
            // The filters of a backend run only for the producer's own choice of backends.
            let of_backends = matched.action.backends.iter().flat_map(|backend| &backend.filters);
            if of_backends.into_iter().any(Filter::is_guard)
                || self.reaches_stricter_backend(other, matched.action, backend, pods)
            {
                return Err(local_reply::SERVICE_RESTRICTED);
            }
            rules.push(ProducerRule { frontend: &other.0, port: other.1, matched });
        }
        Ok(rules)
    }

    /// Whether one of `pods` is the backend of a stricter rule, and the matched one would not send it this very path. Rules
    /// may rewrite paths, so the request's path then says nothing about which rule it belongs to. While `backend` has no
    /// pods, its future ones may be those of any rule, unless the selectors show that the matched rule leads to them.
    fn reaches_stricter_backend(
        &self,
        frontend: &Port,
        matched: &Action,
        backend: &BackendTarget,
        pods: &[SocketAddr],
    ) -> bool {
        let reached = |action: &Action| -> BTreeSet<SocketAddr> {
            let by_service = &self.restricted_pods.by_service;
            let lists = service_ports(action)
                .filter_map(|(service, port)| by_service.get(&service)?.by_port.get(&port)?.get(frontend));
            lists.flatten().copied().collect()
        };
        let rewrites = matched.own_filters().any(Filter::rewrites_path);
        let own = if rewrites { BTreeSet::new() } else { reached(matched) };
        let others: BTreeSet<&SocketAddr> = pods.iter().filter(|pod| !own.contains(pod)).collect();
        let has_its_pods = |(own, own_port): Port| match backend {
            BackendTarget::Service { service, port } => self.share_future_pods((&own, own_port), (service, *port)),
            BackendTarget::External(_) | BackendTarget::Invalid { .. } => false,
        };
        let is_unknown = pods.is_empty() && (rewrites || !service_ports(matched).any(has_its_pods));
        let keys = self.restricted_pods.routes_on.all_of(frontend).iter().filter(|_| is_unknown || !others.is_empty());
        let routes = keys.filter_map(|key| self.restricted_pods.routes.get(key));
        let mut rules = routes.flat_map(|route| route.restricted_service_rules()).filter(|(of, _)| of == frontend);
        rules.any(|(_, action)| {
            action.is_stricter_than(matched) && (is_unknown || reached(action).iter().any(|pod| others.contains(&pod)))
        })
    }
}
