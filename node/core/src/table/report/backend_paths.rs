//! Lists every way to a Service with the restrictions on each, for `meshctl explain --backend`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use super::lines::line;
use super::policy_report::{access_rules, restriction};
use crate::snapshot::{BackendTarget, Filter, HostPattern, Key, Kind, MeshMode, Specificity, Transport};
use crate::table::admitted::satisfying_ranges;
use crate::table::gateway::ListenerEntry;
use crate::table::path::Candidate;
use crate::table::policy_set::{ConnectionSide, DialledPort, Direction};
use crate::table::{Action, Denial, Flow, Matched, Origin, Table};

/// One way to a Service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackendPath {
    /// Where clients connect: a port of a Gateway or Service, or the addresses of pods.
    pub entrance: String,
    /// The host, path and other conditions of a route's match.
    pub request: String,
    /// The rule, as `Kind namespace/name#number`; empty for pods.
    pub rule: String,
    /// The Service's port.
    pub port: u16,
    /// What limits the clients that get through. If it is empty, everyone does.
    pub restrictions: Vec<String>,
}

/// A match of a route on one host of a listener.
#[derive(Clone)]
pub(super) struct Placement<'t> {
    pub(super) gateway: &'t Key,
    pub(super) listener: &'t ListenerEntry,
    pub(super) host: HostPattern,
    pub(super) candidate: &'t Candidate,
    /// How narrowly its route names the host.
    pub(super) specificity: Option<Specificity>,
}

impl<'t> Placement<'t> {
    pub(super) fn action(&self) -> &'t Action {
        &self.candidate.rule.action
    }

    /// The Service ports that get its clients' requests, also as a mirror, a fallback or an error backend.
    pub(super) fn destinations(&self) -> BTreeSet<(&'t Key, u16)> {
        let action = self.action();
        let of_filters = action.own_filters().filter(|filter| !filter.authenticates()).filter_map(Filter::target);
        let targets = action.backends.iter().map(|backend| &backend.target).chain(of_filters);
        let port = |target: &'t BackendTarget| match target {
            BackendTarget::Service { service, port } => Some((service, *port)),
            BackendTarget::External(_) | BackendTarget::Invalid { .. } => None,
        };
        targets.filter_map(port).collect()
    }
}

impl Table {
    /// The matches of all routes, sorted as [`Table::lines`] are.
    pub(super) fn placements(&self) -> Vec<Placement<'_>> {
        let mut all = Vec::new();
        for (gateway, entry) in self.gateways.iter().collect::<BTreeMap<_, _>>() {
            for listener in entry.listeners() {
                for (host, paths) in listener.hosts.sorted() {
                    let place = |candidate| {
                        let specificity = self.host_specificity(&Matched::new("", candidate));
                        Placement { gateway, listener, host: host.clone(), candidate, specificity }
                    };
                    all.extend(paths.sorted().into_iter().map(place));
                }
            }
        }
        all
    }

    /// Every way to a Service. Returns `None` if there is no such Service.
    pub fn paths_to(&self, service: &Key) -> Option<Vec<BackendPath>> {
        let ports: BTreeSet<u16> =
            self.services.port_numbers(service).chain(self.datagrams.port_numbers(service)).collect();
        let mut paths = Vec::new();
        for placement in self.placements() {
            for (other, port) in placement.destinations() {
                paths.extend(
                    self.own_port(service, other, port).map(|own| self.route_path(&placement, (other, port), own)),
                );
            }
        }
        paths.extend(ports.iter().flat_map(|port| self.pod_paths(service, *port)));
        (self.knows(service) || !paths.is_empty()).then_some(paths)
    }

    /// The port of `service` that a port of `other` leads to: the same, or one with a common endpoint.
    fn own_port(&self, service: &Key, other: &Key, port: u16) -> Option<u16> {
        if other == service {
            return Some(port);
        }
        let theirs = BTreeSet::from_iter(self.services.addresses(other, port).into_iter().map(|(address, _)| address));
        let is_shared =
            |own: &u16| self.services.addresses(service, *own).iter().any(|(ours, _)| theirs.contains(ours));
        self.services.port_numbers(service).find(is_shared)
    }

    fn route_path(&self, placement: &Placement<'_>, (service, port): (&Key, u16), own_port: u16) -> BackendPath {
        let line = line(self, placement.gateway, placement.listener, &placement.host, placement.candidate);
        let host = if placement.gateway.kind == Kind::Frontend { String::new() } else { line.host.to_string() };
        let mut restrictions = self.restrictions_at(placement);
        if placement.gateway.kind == Kind::Frontend {
            restrictions.extend(self.network_policies_of_pods(service, port).into_iter().map(str::to_owned));
        }
        restrictions.extend(self.restriction_by_pods(placement.gateway, service, port).map(str::to_owned));
        if self.has_producer_rules(
            placement.gateway,
            line.port,
            &line.route,
            &BackendTarget::Service { service: service.clone(), port },
        ) {
            restrictions.push("those of the Service's own routes".to_owned());
        }
        let entrance = match &*placement.gateway.namespace {
            "" => format!("IngressClass {}", placement.gateway.name),
            _ => placement.gateway.to_string(),
        };
        BackendPath {
            entrance: format!("{entrance}, port {}", line.port),
            request: format!("{host} {} {}", line.path, line.matches).trim().to_owned(),
            rule: format!("{}#{}", line.route, line.rule),
            port: own_port,
            restrictions,
        }
    }

    /// The kind of policy by which all pods of a Service's port limit the traffic of a Gateway or a mesh route.
    fn restriction_by_pods(&self, gateway: &Key, service: &Key, port: u16) -> Option<&'static str> {
        const AUTHORIZATION: &str = "AuthorizationPolicy of the pods";
        let each = self.services.addresses(service, port).into_iter().map(|(to, node)| {
            if gateway.kind != Kind::Gateway {
                let (pod, workload) = self.workload(to.ip())?;
                return self.has_authorization_policy(pod, workload).then_some(AUTHORIZATION);
            }
            let origin = Origin::Gateways(std::slice::from_ref(gateway));
            let flow = Flow { origin, to, transport: Transport::Tcp, node: node.as_deref(), to_own_node: false };
            let ruling = self.authorize(&flow, None).of_bytes().clone();
            let denial = ruling.denial;
            if denial != Some(Denial::Authorization) && self.policy_on_sending_node(&flow).is_some() {
                return Some("NetworkPolicy of the pods, depending on the node's address");
            }
            match denial? {
                Denial::Ingress if ruling.is_silent_denial() => Some("ClusterNetworkPolicy of the pods"),
                Denial::Ingress => Some("NetworkPolicy of the pods"),
                Denial::Authorization => Some(AUTHORIZATION),
                _ => None,
            }
        });
        each.collect::<Option<Vec<_>>>()?.pop()
    }

    /// The kinds of network policy that keep some clients from a Service's port. It is empty if any pod admits all.
    fn network_policies_of_pods(&self, service: &Key, port: u16) -> BTreeSet<&'static str> {
        let any_client = ConnectionSide { is_unknown_pod: true, ..ConnectionSide::at(Ipv4Addr::UNSPECIFIED.into()) };
        let each = self.services.addresses(service, port).into_iter().map(|(to, _)| {
            let (key, pod) = self.workload(to.ip())?;
            let port = DialledPort { transport: Transport::Tcp, number: to.port(), pod: Some(pod) };
            let policy = self.mesh.policies.denying(Direction::Ingress, (key, pod), any_client, port)?;
            Some(match policy.kind {
                Kind::NetworkPolicy => "NetworkPolicy of the pods",
                _ => "ClusterNetworkPolicy of the pods",
            })
        });
        each.collect::<Option<_>>().unwrap_or_default()
    }

    /// The actions that a match's listener applies before routing.
    pub(super) fn listener_actions(&self, placement: &Placement<'_>) -> impl Iterator<Item = &Action> {
        let bound = self.route_policies.listener(placement.gateway, &placement.listener.listener.name);
        bound.into_iter().flat_map(|bound| &bound.filters).map(|it| &it.rule.action)
    }

    /// What limits the clients of a match.
    fn restrictions_at(&self, placement: &Placement<'_>) -> Vec<String> {
        let action = placement.action();
        let listener = &placement.listener.listener;
        if action.broken {
            return vec!["closed: every request gets 500".to_owned()];
        }
        let mut all = Vec::new();
        all.extend(listener.clients.as_ref().map(|_| "client certificate".to_owned()));
        if !self.authorize_entering(placement.gateway, listener.port).allows_all() {
            all.push("AuthorizationPolicy of the Gateway".to_owned());
        }
        let describe = |filter: &Filter| {
            let ranges = satisfying_ranges(filter).map(|ranges| ranges.iter().map(|range| format!(" or {range}")));
            let alternatives = ranges.map(|ranges| format!("{} (satisfy any)", String::from_iter(ranges)));
            filter.selects_clients().then(|| restriction(filter) + &alternatives.unwrap_or_default())
        };
        for source in action.sources() {
            let access = &source.details.access;
            let mut own: Vec<String> = source.applied.policy.filters.iter().filter_map(describe).collect();
            if !own.is_empty() || !access.claims.is_empty() {
                own.extend(access_rules(access));
                all.push(format!("{} ({})", own.join("; "), source.applied.key));
            }
        }
        let before_routing = self.listener_actions(placement).flat_map(|action| &action.filters);
        all.extend(before_routing.chain(action.own_filters()).filter_map(describe));
        all.dedup();
        all
    }

    /// The ways to the addresses of a port's pods: one for each mode and set of restrictions.
    fn pod_paths(&self, service: &Key, port: u16) -> Vec<BackendPath> {
        let mut counts: BTreeMap<(&str, Vec<String>), usize> = BTreeMap::new();
        let addresses =
            self.services.addresses(service, port).into_iter().chain(self.datagrams.addresses(service, port));
        for address in addresses.map(|(address, _)| address).collect::<BTreeSet<_>>() {
            *counts.entry(self.protection_of(address)).or_default() += 1;
        }
        let path = |((mode, restrictions), count)| BackendPath {
            entrance: format!("directly to {count} {mode} pod{}", if count == 1 { "" } else { "s" }),
            port,
            restrictions,
            ..BackendPath::default()
        };
        counts.into_iter().map(path).collect()
    }

    /// The mode of a pod, and what holds for all clients of its address. Only a strict pod has no clients outside the mesh.
    fn protection_of(&self, address: SocketAddr) -> (&'static str, Vec<String>) {
        match self.workload(address.ip()) {
            Some((pod, workload)) if workload.mesh.mode == MeshMode::Strict => {
                let mut restrictions = vec!["only clients in the mesh".to_owned()];
                restrictions
                    .extend(self.has_authorization_policy(pod, workload).then(|| "AuthorizationPolicy".to_owned()));
                if self.restricting_frontends(address).next().is_some() {
                    restrictions.push("refused unless an AuthorizationPolicy names the client".to_owned());
                }
                ("strict", restrictions)
            }
            Some((_, workload)) if workload.mesh.mode == MeshMode::Permissive => ("permissive", Vec::new()),
            _ => ("unenrolled", Vec::new()),
        }
    }
}
