//! What differs for the hosts of an IngressClass. As in ingress-nginx, a request sees only the paths of the most
//! specific host, and the rules of that host decide whether TLS is passed through or a client certificate is requested.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderMap, Method};

use super::gateway::{Hosts, ListenerEntry};
use super::path::{Candidate, PathIndex};
use super::{Action, RequestHead, Table, server_name};
use crate::resource::Resource;
use crate::snapshot::{Filter, HostPattern, Key, Kind, Rule};

/// Whether a Gateway is the implicit one of an IngressClass.
pub(super) fn is_class(gateway: &Key) -> bool {
    gateway.kind == Kind::Gateway && gateway.namespace.is_empty()
}

/// Subsets of the matches on a listener of a class.
#[derive(Clone, Debug, Default)]
pub(super) struct IngressHosts {
    /// Default backends, which also get the unmatched requests of more specific hosts.
    defaults: Hosts,
    /// The matches that check client certificates.
    verifying: Hosts,
}

impl IngressHosts {
    /// The subsets to which a match belongs.
    pub(super) fn subsets(&mut self, candidate: &Candidate) -> impl Iterator<Item = &mut Hosts> + use<'_> {
        let verifies = candidate.rule.action.filters.iter().any(|filter| filter.client_certificate().is_some());
        is_default(candidate).then_some(&mut self.defaults).into_iter().chain(verifies.then_some(&mut self.verifying))
    }
}

/// Whether a match of an Ingress belongs to its default backend.
pub(super) fn is_default(candidate: &Candidate) -> bool {
    candidate.rule.host.is_none() || candidate.rule.name.as_deref() == Some(Rule::DEFAULT_BACKEND)
}

impl ListenerEntry {
    /// The match that serves a request.
    pub(super) fn find(&self, head: &RequestHead<'_>) -> Option<&Candidate> {
        let Some(ingress) = &self.ingress else { return self.hosts.find(head.host, |paths| paths.find(head)) };
        let own = self.hosts.find(head.host, Some)?.find(head);
        // The handshake of another host has requested no certificate, so a backend that checks them cannot serve it.
        let is_open = |found: &&Candidate| found.rule.action.filters.iter().all(|it| it.client_certificate().is_none());
        own.or_else(|| ingress.defaults.find(head.host, |paths| paths.find(head).filter(is_open)))
    }

    /// Whether a stricter rule than `taken` is meant for this other reading of a request.
    pub(super) fn guards(&self, reading: &RequestHead<'_>, taken: &Candidate) -> bool {
        let Some(first) = self.find(reading) else { return false };
        let is_stricter = |other: &Candidate| {
            let (other, taken) = (&other.rule.action, &taken.rule.action);
            other.is_stricter_than(taken) || other.is_dead_end() && !taken.is_dead_end()
        };
        let is_own = |other: &Candidate| other.rule.route.namespace == taken.rule.route.namespace;
        // Another team's route must not hide such a rule.
        let hidden = |paths: &PathIndex| paths.matching(reading).any(|it| is_own(it) && is_stricter(it)).then_some(());
        is_stricter(first) || !is_own(first) && self.hosts.find(reading.host, hidden).is_some()
    }

    /// The match whose backend gets the connections for a name. `self` must be a class's passthrough listener.
    pub(super) fn passed_through(&self, name: &str) -> Option<&Candidate> {
        let paths = self.hosts.find(name, Some)?;
        let (method, headers) = (&Method::GET, &HeaderMap::new());
        let head = RequestHead { host: name, path: "/", query: None, method, headers, sni: None, verified: None };
        // A redirect of `/`, such as `app-root`, has no backend.
        let serves = |action: &Action| !action.backends.is_empty() && !action.has_no_paths();
        paths.sorted().into_iter().find(|one| serves(&one.rule.action) && one.mismatch(&head).is_none())
    }
}

impl Action {
    /// Whether the rule admits a connection whose requests the proxy cannot see.
    pub fn admits_connection(&self, client: IpAddr) -> bool {
        let is_closed = self.policies.as_ref().is_some_and(|policies| policies.broken);
        !is_closed
            && self.all_filters().all(|filter| match filter {
                Filter::Clients(ranges) => ranges.admits(client),
                other => !other.needs_termination(),
            })
    }
}

impl Table {
    /// Whether a class passes TLS through for any host.
    pub fn has_passthrough(&self, gateway: &Key) -> bool {
        self.gateways.get(gateway).and_then(|of| of.passthrough()).is_some_and(|entry| !entry.hosts.is_empty())
    }

    /// Whether a class passes TLS through for a server name.
    pub fn is_passed_through(&self, gateway: &Key, port: u16, sni: &str) -> bool {
        self.passthrough(gateway, port, &server_name(sni)).is_some()
    }

    /// The listener and the match for a name whose TLS a class passes through.
    pub(super) fn passthrough(&self, gateway: &Key, port: u16, name: &str) -> Option<(&ListenerEntry, &Candidate)> {
        let entry = self.gateways.get(gateway)?.passthrough().filter(|entry| entry.listener.port == port)?;
        Some((entry, entry.passed_through(name)?))
    }

    /// The trust bundles of the rules that check client certificates on the host that a server name selects. If there
    /// are any, the handshake must request a certificate.
    pub fn requested_trust(&self, gateway: &Key, port: u16, sni: &str) -> BTreeSet<&Key> {
        let name = server_name(sni);
        let verifying = || {
            let entry = self.gateways.get(gateway)?.listener(port, &name)?;
            let verifying = &entry.ingress.as_ref()?.verifying;
            verifying.find(&name, Some)?;
            let wildcard = name.split_once('.').map(|(_, suffix)| HostPattern::WildcardOneLabel(suffix.to_owned()));
            let mut patterns =
                [HostPattern::Exact(name.to_string())].into_iter().chain(wildcard).chain([HostPattern::Any]);
            verifying.get(&patterns.find(|pattern| entry.hosts.get(pattern).is_some())?)
        };
        let filters = verifying().into_iter().flat_map(|paths| paths.sorted()).flat_map(|one| &one.rule.action.filters);
        filters.filter_map(|filter| Some(&filter.client_certificate()?.trust)).collect()
    }

    /// A trust bundle as a resource. The allocation is the same until the bundle changes.
    pub fn trust_bundle_resource(&self, key: &Key) -> Option<&Arc<Resource>> {
        self.certificates.get(key)
    }
}
