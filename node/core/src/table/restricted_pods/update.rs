//! Keeps the index of protected pods up to date. Each frontend records what it has read, and is derived again only when
//! that changes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::{Port, ProtectedEndpoints, RestrictedPods, service_ports};
use crate::snapshot::{Frontend, Key, Kind};
use crate::table::Table;
use crate::table::selected_pods::SelectedPods;

/// What the restrictions on one port of a frontend protect.
#[derive(Debug, Default)]
pub(super) struct Protection {
    /// The ports of the pods in the frontend's namespace.
    pub(super) pods: Vec<SocketAddr>,
    /// The endpoints that are no pods, by the port of the team's Service that lists them. The list is empty for a port whose
    /// traffic waits for its first endpoint, because a request must pass the restrictions before it waits.
    other_endpoints: BTreeMap<Port, Vec<SocketAddr>>,
    /// The pods that each protected Service selects. One can accept connections long before it is listed.
    selected: BTreeMap<Key, SelectedPods>,
    /// The protected Services, those that list one of `pods`, and the waiting ones that share pods with a protected Service.
    services: BTreeSet<Key>,
    /// The addresses of the protected Services' endpoints and selected pods.
    addresses: Vec<IpAddr>,
}

impl Protection {
    fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.selected.keys().map(|service| &service.namespace)
    }
}

impl RestrictedPods {
    /// Applies the changes of routes since `old` to `routes_on`. Returns the frontends that they concern.
    fn index_routes(&mut self, old: &RestrictedPods) -> BTreeSet<Port> {
        let mut frontends = BTreeSet::new();
        for (key, route) in old.routes.diff(&self.routes, Arc::ptr_eq) {
            for (frontend, _) in route.restricted_service_rules() {
                self.routes_on.remove(key, [&frontend]);
                frontends.insert(frontend);
            }
        }
        for (key, route) in self.routes.diff(&old.routes, Arc::ptr_eq) {
            for (frontend, _) in route.restricted_service_rules() {
                self.routes_on.add(key, [&frontend]);
                frontends.insert(frontend);
            }
        }
        frontends
    }

    /// Replaces what a frontend protects. Returns the Services whose protected endpoints may have changed.
    fn put_protection(&mut self, frontend: &Port, now: Option<Arc<Protection>>) -> BTreeSet<Key> {
        let before = self.protections.set(frontend.clone(), now.clone()).unwrap_or_default();
        let now = now.unwrap_or_default();
        self.readers_by_service.replace(frontend, &before.services, &now.services);
        self.readers_by_address.replace(frontend, &before.addresses, &now.addresses);
        self.readers_by_namespace.replace(frontend, before.namespaces(), now.namespaces());
        let changed = self.by_address.replace(frontend, &before.pods, &now.pods);
        let listing = changed.into_iter().flat_map(|address| self.services_by_address.all(address.ip()));
        before.services.iter().chain(&now.services).chain(listing).cloned().collect()
    }
}

impl Table {
    /// Updates the protected pods after the `changed` resources have replaced those of `old`.
    pub(in crate::table) fn update_restricted_pods<'k>(&mut self, old: &Table, changed: impl Iterator<Item = &'k Key>) {
        if self.restricted_pods.routes.is_empty() && self.restricted_pods.is_empty() {
            return;
        }
        let mut frontends = self.restricted_pods.index_routes(&old.restricted_pods);
        let mut changed = Vec::from_iter(changed);
        frontends.extend(changed.iter().flat_map(|key| [old.readers_of(key), self.readers_of(key)]).flatten().cloned());
        changed.retain(|key| matches!(key.kind, Kind::Workload | Kind::Service));
        let mut services = BTreeSet::new();
        for frontend in &frontends {
            let has_routes = !self.restricted_pods.routes_on.all_of(frontend).is_empty();
            let protection = has_routes.then(|| Arc::new(self.protection(frontend, &changed)));
            services.append(&mut self.restricted_pods.put_protection(frontend, protection));
        }
        services.iter().for_each(|service| self.index_service(service));
        if !self.restricted_pods.by_address.same(&old.restricted_pods.by_address) {
            self.mesh.policies.invalidate();
        }
    }

    /// The frontends whose protection depends on this table's version of a resource. They may repeat.
    fn readers_of(&self, key: &Key) -> Vec<&Port> {
        let index = &self.restricted_pods;
        let of_address = |address: IpAddr| index.readers_by_address.all(address);
        match key.kind {
            Kind::Service => {
                let of_namespace = self.endpoint_wait(key).map(|_| index.readers_by_namespace.all_of(&key.namespace));
                index.readers_by_service.all_of(key).iter().chain(of_namespace.unwrap_or_default()).collect()
            }
            Kind::Endpoints => {
                let Some(service) = self.services.owner(key) else { return Vec::new() };
                let of_endpoints = self.services.endpoint_ips(service).flat_map(of_address);
                index.readers_by_service.all_of(service).iter().chain(of_endpoints).collect()
            }
            Kind::Workload => {
                let Some((_, pod)) = self.mesh.workloads.get(key) else { return Vec::new() };
                let selects_pod = |frontend: &&Port| {
                    let protection = index.protections.get(*frontend);
                    protection.is_some_and(|it| it.selected.keys().any(|service| self.selects_pod(service, key)))
                };
                let selecting = index.readers_by_namespace.all_of(&key.namespace).iter().filter(selects_pod);
                selecting.chain(pod.addresses.iter().copied().flat_map(of_address)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// The ports of the Services that a frontend's restrictions protect: its own, and the backends of those rules.
    fn protected_ports(&self, frontend: &Port) -> BTreeSet<Port> {
        let RestrictedPods { routes, routes_on, .. } = &self.restricted_pods;
        let routes = routes_on.all_of(frontend).iter().filter_map(|key| routes.get(key));
        let rules = routes.flat_map(|route| route.restricted_service_rules()).filter(|(of, _)| of == frontend);
        let own = Frontend::of(&frontend.0).map(|it| (Key::new(Kind::Service, it.namespace, it.service), frontend.1));
        rules.flat_map(|(_, action)| service_ports(action)).chain(own).collect()
    }

    fn protection(&self, frontend: &Port, changed: &[&Key]) -> Protection {
        let before = self.restricted_pods.protections.get(frontend);
        let mut now = Protection::default();
        for (service, port) in self.protected_ports(frontend) {
            let selected = self.select_pods(&service, before.and_then(|it| it.selected.get(&service)), changed);
            let mut addresses = self.services.addresses(&service, port);
            let unlisted = self.selected_addresses(&service, port, &selected).into_iter();
            addresses.extend(unlisted.map(|(address, node)| (address, Some(node.into()))));
            if service.namespace == frontend.0.namespace {
                self.protect_future_pods((&service, port), &mut now);
            }
            for (address, node) in addresses {
                now.addresses.push(address.ip());
                match self.workload(address.ip()) {
                    Some((pod, _)) if pod.namespace == frontend.0.namespace => {
                        now.pods.push(address);
                        let listing = self.services.listed_by(node.as_deref().unwrap_or_default(), address);
                        now.services.extend(listing.cloned());
                    }
                    // A node's address, for example, is not the team's. Its own Service is.
                    None if service.namespace == frontend.0.namespace => {
                        now.other_endpoints.entry((service.clone(), port)).or_default().push(address);
                    }
                    _ => {}
                }
            }
            // An address that a selected pod has lost to a newer one can return.
            let pods = selected.iter().filter_map(|(key, ())| self.mesh.enrolled_pod(key));
            now.addresses.extend(pods.flat_map(|pod| &pod.addresses));
            now.selected.insert(service.clone(), selected);
            now.services.insert(service);
        }
        now.addresses.sort_unstable();
        now.addresses.dedup();
        now.addresses.shrink_to_fit();
        now
    }

    /// Adds the ports whose traffic waits for a first endpoint that a `protected` port will have too.
    fn protect_future_pods(&self, protected: (&Key, u16), protection: &mut Protection) {
        for service in self.services.waiting.all_of(&protected.0.namespace) {
            let ports = self.services.port_numbers(service);
            for port in ports.filter(|port| self.share_future_pods(protected, (service, *port))) {
                protection.services.insert(service.clone());
                if self.services.addresses(service, port).is_empty() {
                    protection.other_endpoints.entry((service.clone(), port)).or_default();
                }
            }
        }
    }

    /// Finds the protected addresses among the endpoints of a Service, or forgets a Service that no frontend reads.
    fn index_service(&mut self, service: &Key) {
        let index = &mut self.restricted_pods;
        let readers = index.readers_by_service.all_of(service);
        let mut now = ProtectedEndpoints::default();
        for (frontend, protection) in readers.iter().filter_map(|it| index.protections.get_key_value(it)) {
            for ((_, port), addresses) in protection.other_endpoints.iter().filter(|((of, _), _)| of == service) {
                now.by_port.entry(*port).or_default().insert(frontend.clone(), addresses.clone());
            }
        }
        for port in self.services.port_numbers(service).filter(|_| !readers.is_empty()) {
            for (address, _) in self.services.addresses(service, port) {
                now.addresses.push(address.ip());
                for frontend in index.by_address.all(address) {
                    now.by_port.entry(port).or_default().entry(frontend.clone()).or_default().push(address);
                }
            }
        }
        let now = Arc::new(now);
        let before = index.by_service.set(service.clone(), (!readers.is_empty()).then(|| Arc::clone(&now)));
        index.services_by_address.replace(service, &before.unwrap_or_default().addresses, &now.addresses);
    }
}
