//! Finds the Gateway that serves a host at the address of an IngressClass.

use http::{HeaderMap, Method, StatusCode, request};

use super::gateway::GatewayEntry;
use super::ingress_hosts::is_class;
use super::nginx::HEALTH_PATH;
use super::policy_filters::is_challenge;
use super::{Decision, RequestHead, Table};
use crate::admission::CHALLENGES;
use crate::sanitize::{self, path::normalise};
use crate::snapshot::{HostPattern, Key, MovedHosts, Protocol};

/// The successor's port on a node outside its set. No listener has it, so the host is not served there.
const NO_PORT: u16 = 0;

/// The Gateway that serves a host in place of a class.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Successor {
    /// The Gateway. If it does not exist, the host is not served.
    pub gateway: Key,
    /// Its port that stands for the class's.
    pub port: u16,
}

impl Table {
    /// The hosts that a class leaves to a Gateway.
    #[inline]
    pub fn moved_hosts(&self, class: &Key) -> Option<&MovedHosts> {
        self.gateway_options.get(Some(class).filter(|key| is_class(key))?)?.moved_hosts.as_ref()
    }

    /// The Gateway that serves a host or a TLS server name on a port of a class, if the class has left it to one.
    pub fn successor(&self, class: &Key, port: u16, host: &str) -> Option<Successor> {
        let moved = self.moved_hosts(class)?;
        let entry = self.gateways.get(class)?;
        if !is_moved(moved, entry, host) {
            return None;
        }
        let gateway = moved.gateway_key();
        let protocol = entry.binds().find(|(own, _)| *own == port)?.1;
        let ports = || {
            let listeners = self.gateways.get(&gateway).into_iter().flat_map(|entry| entry.listeners());
            listeners.filter(|it| it.listener.protocol == protocol).map(|it| it.listener.port)
        };
        // Where both listen on the nodes' own addresses, they cannot have the same ports.
        let port = if ports().any(|theirs| theirs == port) { port } else { ports().min().unwrap_or(port) };
        let port = if self.serves(class) && !self.serves(&gateway) { NO_PORT } else { port };
        matches!(protocol, Protocol::Http | Protocol::Https).then_some(Successor { gateway, port })
    }

    /// The same for a request that is not sanitized yet. `sni` is that of its connection.
    ///
    /// The class keeps the probes of its load balancer, and the challenges that an Ingress solves.
    pub fn successor_of(&self, class: &Key, port: u16, parts: &request::Parts, sni: Option<&str>) -> Option<Successor> {
        self.moved_hosts(class)?;
        let host = sanitize::host(parts, sni.is_some())?;
        let successor = self.successor(class, port, &host)?;
        let sent = Some(parts.uri.path()).filter(|path| *path == HEALTH_PATH || path.starts_with(CHALLENGES));
        let Some(path) = sent.and_then(|path| normalise(path).ok()) else { return Some(successor) };
        let headers = &HeaderMap::new();
        let head =
            RequestHead { host: &host, path: &path, query: None, method: &Method::GET, headers, sni, verified: None };
        let is_kept = match self.decide(class, port, &head) {
            Decision::Rule(matched) => is_challenge(matched.declared_path()),
            Decision::Reject(status, _) => status == StatusCode::OK && !self.names_host(&successor, &host),
        };
        (!is_kept).then_some(successor)
    }

    /// Each class with those of its moved hosts for which the Gateway exists, but has no route.
    pub(crate) fn moved_hosts_without_routes(&self) -> impl Iterator<Item = (&Key, &Key, &str)> {
        self.gateways().flat_map(move |class| {
            let moved = self.moved_hosts(class);
            let hosts = moved.into_iter().flat_map(|moved| &moved.hosts).filter(|host| *host != "*");
            hosts.filter_map(move |host| {
                let (gateway, entry) = self.gateways.get_key_value(&moved?.gateway_key())?;
                let name = host.replace('*', "undeclared");
                let is_served =
                    |(port, _)| entry.listener(port, &name).is_some_and(|it| it.hosts.find(&name, Some).is_some());
                (!entry.binds().any(is_served)).then_some((class, gateway, host.as_str()))
            })
        })
    }

    /// Whether a route of the Gateway names the host, so that its `/healthz` is the application's.
    fn names_host(&self, Successor { gateway, port }: &Successor, host: &str) -> bool {
        let listener = self.gateways.get(gateway).and_then(|entry| entry.listener(*port, host));
        let paths = listener.and_then(|listener| listener.hosts.find(host, Some));
        let of_all = listener.and_then(|listener| listener.hosts.get(&HostPattern::Any));
        paths.map(std::ptr::from_ref) != of_all.map(std::ptr::from_ref)
    }
}

/// A wider entry does not move a host that an Ingress names more specifically.
fn is_moved(moved: &MovedHosts, class: &GatewayEntry, host: &str) -> bool {
    if moved.hosts.contains(host) {
        return true;
    }
    let is_declared = |pattern: HostPattern| {
        let paths = class.listeners().filter_map(|listener| listener.hosts.get(&pattern));
        paths.flat_map(|paths| paths.sorted()).any(|candidate| !is_challenge(&candidate.compiled().path))
    };
    let parent = host.split_once('.').map_or("", |(_, parent)| parent);
    let is_covered = moved.hosts.contains(&format!("*.{parent}"))
        || moved.hosts.contains("*") && !is_declared(HostPattern::WildcardOneLabel(parent.to_owned()));
    is_covered && !is_declared(HostPattern::Exact(host.to_owned()))
}
