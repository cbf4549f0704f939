//! Gateways: listeners by port and hostname, and the routes of each listener by host.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::host::HostMap;
use super::ingress_hosts::{IngressHosts, is_class};
use super::path::{Candidate, PathIndex};
use super::route::CompiledRoute;
use crate::admission::GatewayPlan;
use crate::resource::Gateway;
use crate::snapshot::{
    GatewayAddress, HostPattern, Key, Listener, Parameters, Protocol, Specificity, TlsHost, Transport,
};

/// The routes of a listener. Unchanged hosts are shared between tables.
pub(super) type Hosts = HostMap<PathIndex>;

/// Listeners per copy-on-write chunk. With ListenerSets a Gateway may have thousands of listeners.
const CHUNK_SIZE: usize = 64;

/// A Gateway, indexed for lookups.
#[derive(Clone, Debug)]
pub(super) struct GatewayEntry {
    pub(super) address: GatewayAddress,
    /// In chunks of [`CHUNK_SIZE`].
    listeners: Vec<Arc<[ListenerEntry]>>,
    pub(super) tls_hosts: bool,
    pub(super) client_certificate: Option<Key>,
    pub(super) parameters: Arc<Parameters>,
    pub(super) plan: Option<Arc<GatewayPlan>>,
    index: Arc<ListenerIndex>,
}

/// A listener with its routes.
#[derive(Clone, Debug)]
pub(super) struct ListenerEntry {
    pub(super) listener: Arc<Listener>,
    pub(super) hosts: Hosts,
    /// Set for the listeners of an IngressClass.
    pub(super) ingress: Option<Box<IngressHosts>>,
    /// The matches that hold request rules for the unmatched paths of their hosts, if there have been any.
    pub(super) unmatched: Option<Box<Hosts>>,
}

/// Maps ports, hostnames and names to positions in [`GatewayEntry::listeners`]. Route changes do not affect it.
#[derive(Debug, Default)]
struct ListenerIndex {
    ports: Vec<Port>,
    /// UDP ports are separate from TCP ports.
    udp: Vec<(u16, usize)>,
    names: HashMap<String, Vec<usize>>,
    /// A class's listener for passthrough, which shares the HTTPS port and is not in `ports`.
    passthrough: Option<usize>,
}

/// The listeners of one port by hostname.
#[derive(Debug)]
struct Port {
    number: u16,
    listeners: HostMap<usize>,
    /// The protocols of the listeners, without duplicates.
    protocols: Vec<Protocol>,
}

/// The old and new versions of a changed route.
pub(super) type ChangedRoute = (Option<Arc<CompiledRoute>>, Option<Arc<CompiledRoute>>);

/// Routes by the names of the listeners that they are attached to.
type ByListener<'r> = BTreeMap<&'r str, Vec<&'r Arc<CompiledRoute>>>;

fn by_listener<'r>(gateway: &Key, routes: impl Iterator<Item = &'r Arc<CompiledRoute>>) -> ByListener<'r> {
    let mut all = ByListener::new();
    for route in routes {
        for attachment in route.attachments.iter().filter(|attachment| attachment.gateway == *gateway) {
            let here = all.entry(&attachment.listener).or_default();
            if !here.last().is_some_and(|last| Arc::ptr_eq(last, route)) {
                here.push(route);
            }
        }
    }
    all
}

/// The old and new versions of one Gateway's changed routes.
struct RouteChanges<'r> {
    removed: ByListener<'r>,
    added: ByListener<'r>,
}

impl<'r> RouteChanges<'r> {
    fn of(gateway: &Key, changed: &'r [ChangedRoute]) -> Self {
        RouteChanges {
            removed: by_listener(gateway, changed.iter().filter_map(|(before, _)| before.as_ref())),
            added: by_listener(gateway, changed.iter().filter_map(|(_, after)| after.as_ref())),
        }
    }
}

impl GatewayEntry {
    /// Builds the entry of a Gateway, without its plan. A listener whose name exists in `old` reuses the hosts that no changed route
    /// affects. `attached` holds the current version of every route attached to the other listeners. `touched` is
    /// incremented for each candidate added or removed.
    pub(super) fn build(
        key: &Key,
        gateway: &Gateway,
        old: Option<&GatewayEntry>,
        attached: &[&Arc<CompiledRoute>],
        changed: &[ChangedRoute],
        touched: &mut usize,
    ) -> Self {
        let (attached, changed) = (by_listener(key, attached.iter().copied()), RouteChanges::of(key, changed));
        let https = gateway.listeners.iter().find(|listener| is_class(key) && listener.protocol == Protocol::Https);
        let passthrough = https.map(|https| Listener {
            name: TlsHost::PASSTHROUGH.to_owned(),
            port: https.port,
            protocol: Protocol::TlsPassthrough,
            ..TlsHost::listener()
        });
        let listeners = gateway.listeners.iter().chain(&passthrough).map(|listener| {
            let known = old.and_then(|old| old.at(*old.index.names.get(&listener.name)?.first()?));
            let ingress = is_class(key).then(Box::default);
            let mut entry = ListenerEntry {
                listener: Arc::new(listener.clone()),
                hosts: Hosts::default(),
                ingress,
                unmatched: None,
            };
            match known {
                Some(known) => {
                    (entry.hosts, entry.ingress) = (known.hosts.clone(), known.ingress.clone());
                    entry.unmatched.clone_from(&known.unmatched);
                    *touched += entry.reroute(key, &changed);
                }
                None => {
                    let here = attached.get(&*listener.name).into_iter().flatten();
                    *touched += here.map(|route| entry.add_route(key, route)).sum::<usize>();
                }
            }
            entry
        });
        let listeners: Vec<ListenerEntry> = listeners.collect();
        GatewayEntry {
            address: gateway.address.clone(),
            index: Arc::new(ListenerIndex::of(&listeners)),
            tls_hosts: gateway.tls_hosts,
            client_certificate: gateway.client_certificate.clone(),
            parameters: Arc::new(gateway.parameters.clone()),
            plan: None,
            listeners: listeners.chunks(CHUNK_SIZE).map(Arc::from).collect(),
        }
    }

    /// Returns a copy of this Gateway with route changes applied.
    pub(super) fn reroute(&self, key: &Key, changed: &[ChangedRoute], touched: &mut usize) -> Self {
        let mut next = self.clone();
        let changed = RouteChanges::of(key, changed);
        let names =
            changed.removed.keys().chain(changed.added.keys().filter(|name| !changed.removed.contains_key(*name)));
        for position in names.filter_map(|name| self.index.names.get(*name)).flatten() {
            let piece = next.listeners.get_mut(position / CHUNK_SIZE).map(Arc::make_mut);
            if let Some(entry) = piece.and_then(|piece| piece.get_mut(position % CHUNK_SIZE)) {
                *touched += entry.reroute(key, &changed);
            }
        }
        next
    }

    /// All listeners, as declared.
    pub(super) fn listeners(&self) -> impl Iterator<Item = &ListenerEntry> {
        self.listeners.iter().flat_map(|piece| piece.iter())
    }

    /// Whether a listener has this name.
    pub(super) fn has_listener(&self, name: &str) -> bool {
        self.index.names.contains_key(name)
    }

    fn at(&self, position: usize) -> Option<&ListenerEntry> {
        self.listeners.get(position / CHUNK_SIZE)?.get(position % CHUNK_SIZE)
    }

    /// The listener on a port whose hostname matches a host most specifically.
    pub(super) fn listener(&self, port: u16, host: &str) -> Option<&ListenerEntry> {
        let port = self.index.ports.iter().find(|candidate| candidate.number == port)?;
        let position = port.listeners.find(host, |&position| Some(position))?;
        self.at(position)
    }

    /// The TCP ports of its listeners.
    pub(super) fn ports(&self) -> impl Iterator<Item = u16> {
        self.index.ports.iter().map(|port| port.number)
    }

    /// The listener for the hosts whose TLS a class passes through.
    pub(super) fn passthrough(&self) -> Option<&ListenerEntry> {
        self.at(self.index.passthrough?)
    }

    /// The UDP listener on a port.
    pub(super) fn udp(&self, port: u16) -> Option<&ListenerEntry> {
        let (_, position) = self.index.udp.iter().find(|(number, _)| *number == port)?;
        self.at(*position)
    }

    /// The protocols of the listeners on a TCP port.
    pub(super) fn protocols(&self, port: u16) -> &[Protocol] {
        self.index.ports.iter().find(|it| it.number == port).map(|it| it.protocols.as_slice()).unwrap_or_default()
    }

    /// Whether a port has a listener for TLSRoutes.
    pub(super) fn has_tls_listener(&self, port: u16) -> bool {
        self.protocols(port).iter().any(|protocol| matches!(protocol, Protocol::Tls | Protocol::TlsPassthrough))
    }

    /// The port and socket protocol of each listener. Listeners that are told apart by SNI share a socket, whose
    /// protocol is TLS unless all of them are HTTPS.
    pub(super) fn binds(&self) -> impl Iterator<Item = (u16, Protocol)> {
        let declared = self.listeners().filter(|entry| entry.listener.name != TlsHost::PASSTHROUGH);
        declared.map(move |entry| match (entry.listener.port, entry.listener.protocol) {
            (port, protocol) if protocol.is_tls() && self.has_tls_listener(port) => (port, Protocol::Tls),
            other => other,
        })
    }
}

impl ListenerIndex {
    fn of(listeners: &[ListenerEntry]) -> Self {
        let mut shape = ListenerIndex::default();
        for (position, entry) in listeners.iter().enumerate() {
            shape.names.entry(entry.listener.name.clone()).or_default().push(position);
            if entry.listener.name == TlsHost::PASSTHROUGH {
                shape.passthrough = Some(position);
                continue;
            }
            let ports = &mut shape.ports;
            let number = entry.listener.port;
            if entry.listener.protocol.transport() == Transport::Udp {
                shape.udp.push((number, position));
                continue;
            }
            let at = ports.iter().position(|port| port.number == number).unwrap_or_else(|| {
                ports.push(Port { number, listeners: HostMap::default(), protocols: Vec::new() });
                ports.len() - 1
            });
            if !ports[at].protocols.contains(&entry.listener.protocol) {
                ports[at].protocols.push(entry.listener.protocol);
            }
            // If two listeners have the same hostname, the first declared one serves. The compiler reports the
            // conflict.
            if ports[at].listeners.get(&entry.listener.hostname).is_none() {
                ports[at].listeners.insert(&entry.listener.hostname, position);
            }
        }
        shape
    }
}

impl ListenerEntry {
    /// Removes the old versions of changed routes and adds the new ones, without visiting other routes. Returns the
    /// number of candidates added or removed.
    fn reroute(&mut self, gateway: &Key, changed: &RouteChanges<'_>) -> usize {
        let [gone, come] =
            [&changed.removed, &changed.added].map(|all| all.get(&*self.listener.name).into_iter().flatten());
        let removed: usize = gone.map(|route| self.remove_route(gateway, route)).sum();
        let placed: usize = come.map(|route| self.add_route(gateway, route)).sum();
        removed + placed
    }

    fn remove_route(&mut self, gateway: &Key, route: &Arc<CompiledRoute>) -> usize {
        let candidates = self.candidates(gateway, route);
        for (host, candidate) in &candidates {
            for hosts in self.indexes(candidate) {
                let Some(paths) = hosts.get_mut(host) else { continue };
                paths.remove(candidate);
                if paths.is_empty() {
                    hosts.remove(host);
                }
            }
        }
        candidates.len()
    }

    fn add_route(&mut self, gateway: &Key, route: &Arc<CompiledRoute>) -> usize {
        let candidates = self.candidates(gateway, route);
        let touched = candidates.len();
        for (host, candidate) in candidates {
            for hosts in self.indexes(&candidate) {
                match hosts.get_mut(host) {
                    Some(paths) => paths.add(candidate.clone()),
                    None => hosts.insert(host, PathIndex::of(candidate.clone())),
                }
            }
        }
        touched
    }

    /// The indexes that hold a candidate.
    fn indexes(&mut self, candidate: &Candidate) -> impl Iterator<Item = &mut Hosts> + use<'_> {
        let subsets = self.ingress.as_mut().map(|ingress| ingress.subsets(candidate));
        let unmatched =
            if candidate.is_for_unmatched() { Some(&mut **self.unmatched.get_or_insert_default()) } else { None };
        std::iter::once(&mut self.hosts).chain(subsets.into_iter().flatten()).chain(unmatched)
    }

    /// The candidates that a route contributes to each host of this listener. If several of its hostnames lead to the
    /// same host, the most specific one applies.
    fn candidates<'r>(&self, gateway: &Key, route: &'r Arc<CompiledRoute>) -> Vec<(&'r HostPattern, Candidate)> {
        let mut rules: BTreeMap<(&HostPattern, usize), Specificity> = BTreeMap::new();
        route.placements(gateway, &self.listener.name, |host, declared, rule| {
            rules.entry((host, rule)).and_modify(|known| *known = declared.min(*known)).or_insert(declared);
        });
        let bound = route.rules_on(gateway, &self.listener.name);
        let of_rule = |((host, rule), declared): ((&'r HostPattern, usize), Specificity)| {
            let rule = &bound[rule];
            (0..rule.matches.len()).map(move |index| (host, Candidate::new(declared, rule, index)))
        };
        rules.into_iter().flat_map(of_rule).collect()
    }
}
