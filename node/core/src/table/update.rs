//! Incremental table updates. The next table shares everything that did not change.

mod implicit_routes;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::gateway::{ChangedRoute, GatewayEntry};
use super::listening::ListenerRequirements;
use super::route::{CompileContext, CompiledRoute};
use super::{Bind, HeldResource, Table};
use crate::admission::GatewayPlan;
use crate::resource::{Gateway, GatewayOptions, Pod, Resource, ResourceChange, Route, RoutePolicy};
use crate::snapshot::{Key, Kind, SnapshotId, TlsHost};

/// The kinds whose resource is a route.
macro_rules! route {
    () => {
        Kind::HttpRoute
            | Kind::GrpcRoute
            | Kind::Ingress
            | Kind::TlsRoute
            | Kind::TcpRoute
            | Kind::UdpRoute
            | Kind::IMPLICIT_ROUTE
    };
}

/// Changed routes by key.
type ChangedRoutes = HashMap<Key, ChangedRoute>;

/// The changes that are applied together, after the other resources of an update.
#[derive(Default)]
struct Deferred<'a> {
    gateways: BTreeMap<&'a Key, Option<&'a Gateway>>,
    /// The routes that are yet to be compiled.
    declared: Vec<(&'a Key, &'a Route)>,
    routes: ChangedRoutes,
    services: Vec<(&'a Key, Option<&'a Arc<Resource>>)>,
    policies: Vec<(&'a Key, Option<&'a Arc<RoutePolicy>>)>,
}

/// The table after `changes`; of several changes to one key the last counts.
fn update(old: &Table, head: SnapshotId, changes: &[ResourceChange]) -> Table {
    let mut next = Table { head, touched: changes.len(), ..old.clone() };
    let last: BTreeMap<&Key, Option<Arc<Resource>>> =
        changes.iter().map(|(key, resource)| (key, resource.as_ref().map(Resource::enforceable))).collect();
    let mut deferred = Deferred::default();
    for (key, resource) in &last {
        next.put(key, resource.as_ref(), &mut deferred);
    }
    let Deferred { gateways, declared, mut routes, services, policies } = deferred;
    let capture = !services.is_empty() && next.update_services(old, &services);
    // Routes are compiled last, because they share the Services' keys and the listeners' policies.
    let stale = next.update_policies(old, &policies, &gateways);
    next.compile_routes(declared, &mut routes);
    next.rebind(&stale, &mut routes);
    next.reroute(old, &gateways, &routes);
    next.update_sockets(&gateways, capture);
    next.update_restricted_pods(old, last.keys().copied());
    if last.keys().any(|key| key.kind == Kind::Service) {
        next.mesh.exposed_plan = Arc::default();
    }
    if last.keys().any(|key| !matches!(key.kind, Kind::Workload | Kind::Endpoints | Kind::NamespaceMesh)) {
        next.mesh.config_stamp = Arc::default();
    }
    let trust_changed = last.keys().any(|key| key.kind == Kind::TrustBundle);
    if trust_changed || !gateways.is_empty() || routes.values().any(has_restriction) {
        // Open connections are then checked again.
        next.mesh.policies.invalidate();
    }
    next
}

/// Whether a route has a restriction, or had one before its change.
fn has_restriction((before, now): &ChangedRoute) -> bool {
    now.iter().chain(before).flat_map(|route| route.all_rules()).any(|rule| rule.action.selects_clients())
}

impl Table {
    /// Returns the next table, which shares unchanged parts and carries over endpoint state. A resource that cannot be
    /// applied keeps its previous version. All resources that are now held back are returned, also from earlier updates.
    pub fn apply(&self, head: SnapshotId, changes: &[ResourceChange]) -> (Self, Vec<HeldResource>) {
        let next = match implicit_routes::derive(self, changes).as_slice() {
            [] => update(self, head, changes),
            derived => update(self, head, &[changes, derived].concat()),
        };
        let held = next.held.values().cloned().collect();
        (next, held)
    }

    /// Follows changed Gateways and frontends. With `capture`, the addresses of a captured Service have changed.
    fn update_sockets(&mut self, gateways: &BTreeMap<&Key, Option<&Gateway>>, capture: bool) {
        let changed = |kind| gateways.keys().any(|key| key.kind == kind);
        if capture || changed(Kind::Frontend) {
            self.mesh.capture(self.ports_to_capture());
        }
        if changed(Kind::Gateway) {
            self.listen(gateways);
        }
    }

    /// Adds, replaces or removes one resource, or adds the change to `deferred`.
    fn put<'a>(&mut self, key: &'a Key, resource: Option<&'a Arc<Resource>>, deferred: &mut Deferred<'a>) {
        self.unhold(key);
        if matches!(key.kind, Kind::Service | Kind::Gateway | Kind::RoutePolicy | route!()) {
            ListenerRequirements::put_backends(&mut self.listening, key, resource.map(|it| &**it), &self.certificates);
        }
        match (key.kind, resource.map(|resource| &**resource)) {
            (Kind::Gateway | Kind::Frontend, Some(Resource::Gateway(it))) => self.put_gateway(key, Some(it), deferred),
            (Kind::Gateway | Kind::Frontend, None) => self.put_gateway(key, None, deferred),
            (Kind::Workload, Some(Resource::Pod(pod))) => self.put_pod(key, Some(pod)),
            (Kind::Workload, None) => self.put_pod(key, None),
            (Kind::Namespace, Some(Resource::Namespace(_)) | None)
            | (Kind::NetworkPolicy, Some(Resource::NetworkPolicy(_)) | None)
            | (Kind::CLUSTER_NETWORK_POLICY, Some(Resource::ClusterNetworkPolicy(_)) | None)
            | (Kind::AuthorizationPolicy, Some(Resource::AuthorizationPolicy(_)) | None) => {
                self.mesh.put_policy(key, resource);
            }
            (Kind::EGRESS_POLICY, Some(Resource::EgressPolicy(policy))) => self.mesh.egress.put(key, Some(policy)),
            (Kind::EGRESS_POLICY, None) => self.mesh.egress.put(key, None),
            (Kind::NamespaceMesh, Some(Resource::NamespaceMesh(_)) | None) => {
                self.mesh.namespaces.set(Arc::clone(&key.name), resource.cloned());
            }
            (route!(), Some(Resource::Route(route))) => deferred.declared.push((key, route)),
            (route!(), None) => self.replace_route(key, None, &mut deferred.routes),
            (Kind::Service, Some(Resource::Service(service))) => {
                self.exposed.put_service(key, Some(service));
                deferred.services.push((key, resource));
            }
            (Kind::Service, None) => {
                self.exposed.put_service(key, None);
                deferred.services.push((key, None));
            }
            (Kind::Endpoints, Some(Resource::Endpoints(_)) | None) => deferred.services.push((key, resource)),
            (Kind::Certificate, Some(Resource::Certificate(_)) | None)
            | (Kind::TrustBundle, Some(Resource::TrustBundle(_)) | None) => {
                self.certificates.set(key.clone(), resource.cloned());
                Arc::make_mut(&mut self.listening).refresh(key, &self.certificates);
            }
            (Kind::TlsHost, Some(Resource::TlsHost(host))) => {
                Arc::make_mut(&mut self.listening).put_host(key, Some(host), &self.certificates);
            }
            (Kind::TlsHost, None) => Arc::make_mut(&mut self.listening).put_host(key, None, &self.certificates),
            (Kind::RoutePolicy, Some(Resource::RoutePolicy(policy))) => deferred.policies.push((key, Some(policy))),
            (Kind::RoutePolicy, None) => deferred.policies.push((key, None)),
            (Kind::KeySet, Some(Resource::KeySet(keys))) => {
                self.route_policies.key_sets.insert(key.clone(), Arc::clone(keys));
            }
            (Kind::KeySet, None) => drop(self.route_policies.key_sets.remove(key)),
            (Kind::NODE, Some(Resource::Node(node))) => self.put_zone(key, node.zone.as_ref()),
            (Kind::NODE, _) => self.put_zone(key, None),
            (Kind::ADDRESS_PLAN, Some(Resource::AddressPlan(plan))) => self.address_plan.put(key, Some(plan)),
            (Kind::ADDRESS_PLAN, _) => self.address_plan.put(key, None),
            (Kind::NODE_SET, Some(Resource::NodeSet(set))) => self.node_sets_mut().put_set(key, Some(set)),
            (Kind::NODE_SET, _) => self.node_sets_mut().put_set(key, None),
            (Kind::Other(_), _) => {}
            (_, Some(_)) => self.hold(key, "the content of the resource does not match its kind".to_owned()),
        }
    }

    fn put_gateway<'a>(&mut self, key: &'a Key, gateway: Option<&'a Gateway>, deferred: &mut Deferred<'a>) {
        deferred.gateways.insert(key, gateway);
        self.gateway_tracing.set(key.clone(), gateway.and_then(|gateway| gateway.parameters.tracing.clone()));
        if key.kind == Kind::Gateway {
            let options = gateway.map(|gateway| &gateway.options).filter(|it| **it != GatewayOptions::default());
            let identity = options.and_then(|it| it.network_identity.clone());
            self.mesh.network_identities.set(key.clone(), identity.map(Arc::new));
            self.put_node_selector(key, options.and_then(|it| it.node_selector.as_ref()));
            self.gateway_options.set(key.clone(), options.cloned().map(Arc::new));
        }
    }

    fn put_pod(&mut self, key: &Key, pod: Option<&Arc<Pod>>) {
        if self.exposed.put_pod(key, pod) {
            self.mesh.exposed_plan = Arc::default();
        }
        self.mesh.put(key, pod);
    }

    fn put_zone(&mut self, node: &Key, zone: Option<&Arc<str>>) {
        self.services.set_node_zone(&node.name, zone.cloned());
        self.datagrams.set_node_zone(&node.name, zone.cloned());
    }

    fn hold(&mut self, key: &Key, reason: String) {
        Arc::make_mut(&mut self.held).insert(key.clone(), HeldResource { key: key.clone(), reason });
    }

    fn unhold(&mut self, key: &Key) {
        if self.held.contains_key(key) {
            Arc::make_mut(&mut self.held).remove(key);
        }
    }

    /// Applies changes to Services and slices. Returns whether any cluster IP changed.
    fn update_services(&mut self, old: &Table, changed: &[(&Key, Option<&Arc<Resource>>)]) -> bool {
        let (datagrams, of_udp) = self.datagrams.update(changed.iter().copied());
        let (services, of_tcp) = self.services.update(changed.iter().copied());
        (self.datagrams, self.services) = (datagrams, services);
        self.touched += of_udp + of_tcp;
        let mut readdressed = false;
        for (key, _) in changed {
            let (before, after) = (old.services.cluster_ips(key), self.services.cluster_ips(key));
            if before != after {
                self.mesh.readdress(key, before, after);
                readdressed = true;
            }
        }
        readdressed
    }

    /// Applies changed policies, and binds the listeners that they or changed Gateways affect. Returns the routes whose
    /// policies may have changed.
    fn update_policies(
        &mut self,
        old: &Table,
        policies: &[(&Key, Option<&Arc<RoutePolicy>>)],
        gateways: &BTreeMap<&Key, Option<&Gateway>>,
    ) -> BTreeSet<Key> {
        policies.iter().for_each(|(key, policy)| self.route_policies.put(key, *policy));
        let users = policies.iter().flat_map(|(key, _)| old.route_policies.users(key));
        let (mut covered, routes): (BTreeSet<&Key>, BTreeSet<&Key>) =
            users.partition(|user| matches!(user.kind, Kind::Gateway | Kind::Frontend));
        covered.extend(gateways.keys());
        let mut listeners: BTreeSet<(&Key, String)> = BTreeSet::new();
        for key in covered {
            match gateways.get(key) {
                Some(gateway) => self.route_policies.put_gateway(key, *gateway),
                None => self.route_policies.refresh_gateway(key),
            }
            let [before, now] = [&old.route_policies, &self.route_policies].map(|it| it.gateways.get(key).cloned());
            self.gateways_by_service.replace_own(key, before.as_deref(), now.as_deref());
            for name in before.iter().chain(&now).flat_map(|bound| bound.listeners.keys()) {
                let [was, is] = [&before, &now].map(|bound| bound.as_ref()?.listeners.get(name).map(Arc::as_ptr));
                if was != is && old.attachments.has(key, name) {
                    listeners.insert((key, name.clone()));
                }
            }
        }
        let mut stale: BTreeSet<Key> = routes.into_iter().cloned().collect();
        // No index lists the routes of a listener, because this is the only use for one and it is rare.
        for (key, route) in old.routes.iter().take_while(|_| !listeners.is_empty()) {
            self.touched += 1;
            if route.attachments.iter().any(|to| listeners.contains(&(&to.gateway, to.listener.clone()))) {
                stale.insert(key.clone());
            }
        }
        stale
    }

    fn compile_routes(&mut self, declared: Vec<(&Key, &Route)>, changed: &mut ChangedRoutes) {
        for (key, route) in declared {
            let known = |key: &Key| match key.kind {
                Kind::Service => self.services.key(key).cloned(),
                _ => self.gateways.get_key_value(key).map(|(key, _)| key.clone()),
            };
            let context = CompileContext { key: &known, expressions: &self.expressions };
            match CompiledRoute::compile(key, route, context) {
                Ok(compiled) => {
                    let bound = self.route_policies.bind(key, &compiled).unwrap_or(compiled);
                    self.replace_route(key, Some(bound), changed);
                }
                Err(reason) => self.hold(key, reason),
            }
        }
    }

    /// Applies the current policies to those of the `stale` routes that this update has not replaced.
    fn rebind(&mut self, stale: &BTreeSet<Key>, changed: &mut ChangedRoutes) {
        for key in stale {
            let route = self.routes.get(key).filter(|_| !changed.contains_key(key));
            if let Some(bound) = route.and_then(|route| self.route_policies.bind(key, route)) {
                self.replace_route(key, Some(bound), changed);
            }
        }
        self.route_policies.index_logins(&self.routes);
    }

    /// Updates the needed sockets and certificates. The entries of the changed Gateways must already be rebuilt.
    fn listen(&mut self, changed: &BTreeMap<&Key, Option<&Gateway>>) {
        let listening = Arc::make_mut(&mut self.listening);
        for (key, gateway) in changed.iter().filter(|(key, _)| key.kind == Kind::Gateway) {
            listening.put_gateway(key, *gateway, &self.certificates);
        }
        let bound = self.gateways.iter().filter(|(key, _)| key.kind == Kind::Gateway);
        let binds = bound.flat_map(|(gateway, entry)| {
            entry.binds().map(|(port, protocol)| Bind { gateway: gateway.clone(), port, protocol })
        });
        listening.binds = binds.collect::<BTreeSet<_>>().into_iter().collect();
    }

    fn replace_route(&mut self, key: &Key, compiled: Option<Arc<CompiledRoute>>, changed: &mut ChangedRoutes) {
        let before = self.routes.set(key.clone(), compiled.clone());
        self.gateways_by_service.replace(before.as_deref(), compiled.as_deref());
        self.attachments.replace(before.as_deref(), compiled.as_deref());
        self.head_sizes.replace(before.as_deref(), compiled.as_deref());
        self.sticky_sessions.replace(key, before.as_deref(), compiled.as_deref());
        self.route_policies.replace_route(key, before.as_deref(), compiled.as_deref());
        self.restricted_pods.put_route(key, compiled.as_ref());
        changed.insert(key.clone(), (before, compiled));
    }

    /// Whether the next version of a Gateway adds a listener that routes of this table already name.
    fn has_routes_waiting(&self, key: &Key, next: &Gateway) -> bool {
        let is_new = |name: &&str| self.gateways.get(key).is_none_or(|entry| !entry.has_listener(name));
        let names = next.listeners.iter().map(|listener| listener.name.as_str()).chain([TlsHost::PASSTHROUGH]);
        names.filter(is_new).any(|name| self.attachments.has(key, name))
    }

    /// Rebuilds Gateways that changed, and those that a changed route was or is attached to.
    fn reroute(&mut self, old: &Table, gateways: &BTreeMap<&Key, Option<&Gateway>>, routes: &ChangedRoutes) {
        let affected = affected(gateways, routes);
        if affected.is_empty() {
            return;
        }
        // A new listener usually arrives with its routes, or before them.
        let waiting = gateways.iter().any(|(key, next)| next.is_some_and(|next| old.has_routes_waiting(key, next)));
        let attached = if waiting {
            self.touched += self.routes.values().count();
            attached(self.routes.values(), gateways)
        } else {
            attached(routes.values().filter_map(|(_, now)| now.as_ref()), gateways)
        };
        let (entries, touched) = (&mut self.gateways, &mut self.touched);
        for (key, changed) in affected {
            let old = entries.get(key);
            let entry = match (gateways.get(key), old) {
                (Some(Some(gateway)), old) => {
                    let attached = attached.get(key).map(Vec::as_slice).unwrap_or_default();
                    let mut entry =
                        GatewayEntry::build(key, gateway, old.map(|old| &**old), attached, &changed, touched);
                    let replaces_nginx = self.gateway_options.get(key).is_some_and(|it| it.replaces_nginx);
                    entry.plan = GatewayPlan::of(gateway.parameters.traffic.as_deref(), replaces_nginx).map(Arc::new);
                    entry
                }
                (None, Some(old)) => old.reroute(key, &changed, touched),
                (Some(None), _) | (None, None) => {
                    entries.remove(key);
                    continue;
                }
            };
            entries.insert(key.clone(), Arc::new(entry));
        }
    }
}

/// Those of `routes` that are attached to Gateways which are new or changed.
fn attached<'r>(
    routes: impl Iterator<Item = &'r Arc<CompiledRoute>>,
    gateways: &BTreeMap<&Key, Option<&Gateway>>,
) -> HashMap<&'r Key, Vec<&'r Arc<CompiledRoute>>> {
    let mut attached: HashMap<&Key, Vec<&Arc<CompiledRoute>>> = HashMap::new();
    if gateways.is_empty() {
        return attached;
    }
    for route in routes {
        for gateway in targets([route]).into_iter().filter(|gateway| gateways.contains_key(gateway)) {
            attached.entry(gateway).or_default().push(route);
        }
    }
    attached
}

/// Gateways that need a new entry, each with the changed routes that were or are attached to it.
fn affected<'c>(
    gateways: &BTreeMap<&'c Key, Option<&Gateway>>,
    routes: &'c ChangedRoutes,
) -> HashMap<&'c Key, Vec<ChangedRoute>> {
    let mut affected: HashMap<&Key, Vec<ChangedRoute>> = gateways.keys().map(|key| (*key, Vec::new())).collect();
    for change in routes.values() {
        for gateway in targets(change.0.iter().chain(&change.1)) {
            affected.entry(gateway).or_default().push(change.clone());
        }
    }
    affected
}

/// The Gateways that routes are attached to, each once.
fn targets<'r>(routes: impl IntoIterator<Item = &'r Arc<CompiledRoute>>) -> Vec<&'r Key> {
    let mut targets: Vec<&Key> =
        routes.into_iter().flat_map(|route| &route.attachments).map(|attachment| &attachment.gateway).collect();
    targets.sort_unstable();
    targets.dedup();
    targets
}
