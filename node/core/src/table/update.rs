//! Incremental table updates. The next table shares everything that did not change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use super::gateway::{ChangedRoute, GatewayEntry};
use super::listening::ListenerRequirements;
use super::route::{CompileContext, CompiledRoute};
use super::{Bind, HeldResource, ResourceChange, Table};
use crate::snapshot::{Gateway, Key, Kind, Resource, SnapshotId, TlsHost};

/// The kinds whose resource is a route.
macro_rules! route {
    () => {
        Kind::HttpRoute | Kind::GrpcRoute | Kind::Ingress | Kind::TlsRoute | Kind::TcpRoute | Kind::UdpRoute
    };
}

/// Changed routes by key.
type ChangedRoutes = HashMap<Key, ChangedRoute>;

/// The table after `changes`; of several changes to one key the last counts.
pub(super) fn update(old: &Table, head: SnapshotId, changes: &[ResourceChange]) -> Table {
    let mut next = Table { head, touched: changes.len(), ..old.clone() };
    let last: BTreeMap<&Key, Option<&Arc<Resource>>> =
        changes.iter().map(|(key, resource)| (key, resource.as_ref())).collect();
    let mut gateways: BTreeMap<&Key, Option<&Gateway>> = BTreeMap::new();
    let mut routes = ChangedRoutes::new();
    let (mut declared, mut services) = (Vec::new(), Vec::new());
    for (key, resource) in last {
        next.unhold(key);
        if matches!(key.kind, Kind::Service | Kind::Ingress) {
            ListenerRequirements::put_backends(&mut next.listening, key, resource.map(|it| &**it), &next.certificates);
        }
        match (key.kind, resource.map(|resource| &**resource)) {
            (Kind::Gateway | Kind::Frontend, Some(Resource::Gateway(gateway))) => {
                gateways.insert(key, Some(gateway));
            }
            (Kind::Gateway | Kind::Frontend, None) => drop(gateways.insert(key, None)),
            (Kind::Workload, Some(Resource::Workload(_)) | None) => next.mesh.put(key, resource),
            (Kind::Namespace, Some(Resource::Namespace(_)) | None)
            | (Kind::NetworkPolicy, Some(Resource::NetworkPolicy(_)) | None)
            | (Kind::AuthorizationPolicy, Some(Resource::AuthorizationPolicy(_)) | None) => {
                next.mesh.put_policy(key, resource);
            }
            (Kind::NamespaceMesh, Some(Resource::NamespaceMesh(_)) | None) => {
                next.mesh.namespaces.set(Arc::clone(&key.name), resource.cloned());
            }
            (route!(), Some(Resource::Route(route))) => declared.push((key, route)),
            (route!(), None) => next.replace_route(key, None, &mut routes),
            (Kind::Service, Some(Resource::Service(_)) | None)
            | (Kind::Endpoints, Some(Resource::Endpoints(_)) | None) => services.push((key, resource)),
            (Kind::Certificate, Some(Resource::Certificate(_)) | None)
            | (Kind::TrustBundle, Some(Resource::TrustBundle(_)) | None) => {
                next.certificates.set(key.clone(), resource.cloned());
                Arc::make_mut(&mut next.listening).refresh(key, &next.certificates);
            }
            (Kind::TlsHost, Some(Resource::TlsHost(host))) => {
                Arc::make_mut(&mut next.listening).put_host(key, Some(host), &next.certificates);
            }
            (Kind::TlsHost, None) => Arc::make_mut(&mut next.listening).put_host(key, None, &next.certificates),
            (Kind::Other(_), _) => {}
            (_, Some(_)) => next.hold(key, "the content of the resource does not match its kind".to_owned()),
        }
    }
    let capture = !services.is_empty() && next.update_services(old, &services);
    // Routes are compiled after Services, because they share the Services' keys.
    for (key, route) in declared {
        let known = |key: &Key| match key.kind {
            Kind::Service => next.services.key(key).cloned(),
            _ => next.gateways.get_key_value(key).map(|(key, _)| key.clone()),
        };
        match CompiledRoute::compile(key, route, CompileContext { key: &known, expressions: &old.expressions }) {
            Ok(compiled) => next.replace_route(key, Some(compiled), &mut routes),
            Err(reason) => next.hold(key, reason),
        }
    }
    next.reroute(old, &gateways, &routes);
    let changed = |kind| gateways.keys().any(|key| key.kind == kind);
    if capture || changed(Kind::Frontend) {
        next.mesh.capture(next.ports_to_capture());
    }
    if changed(Kind::Gateway) {
        next.listen(&gateways);
    }
    next
}

impl Table {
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
        let (datagrams, of_udp) = old.datagrams.update(changed.iter().copied());
        let (services, of_tcp) = old.services.update(changed.iter().copied());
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
                    GatewayEntry::build(key, gateway, old.map(|old| &**old), attached, &changed, touched)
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
