//! Evaluates EgressPolicies: what a pod may reach outside the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::Table;
use super::ambient::api_server;
use super::capture_plan::DNS_PORT;
use super::shared::SharedMap;
use crate::resource::EgressPolicy;
use crate::snapshot::{Key, Labels, Transport};

/// The policies of one namespace.
type OfNamespace = BTreeMap<Arc<Key>, Arc<EgressPolicy>>;

/// All EgressPolicies, by namespace.
#[derive(Clone, Debug, Default)]
pub(super) struct EgressIndex(SharedMap<Arc<str>, Arc<OfNamespace>>);

/// What EgressPolicies do to a pod's traffic. The stricter mode is greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum EgressMode {
    /// It is checked and reported, but not denied.
    Audit,
    /// What no rule allows is denied. A mode of a later version counts as this one.
    #[serde(other)]
    Enforce,
}

/// The policies that decide about one pod: the enforced ones that select it or, without any, those in audit mode.
#[derive(Clone, Debug)]
pub struct PodEgress<'t> {
    first: &'t Arc<Key>,
    pub(super) policies: SmallVec<[(&'t Arc<Key>, &'t EgressPolicy); 2]>,
    mode: EgressMode,
}

/// A destination outside the cluster.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OutsideDestination {
    /// Its address. Without one, only `hosts` can match.
    pub address: Option<IpAddr>,
    /// The names whose lookups have returned the address, the latest first.
    pub hosts: Vec<Arc<str>>,
    /// TCP or UDP.
    pub transport: Transport,
    /// Its port.
    pub port: u16,
}

/// Whether a pod may reach an [`OutsideDestination`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum EgressVerdict {
    /// A rule allows it.
    Allowed,
    /// No rule allows it, but the policies are in audit mode.
    Audited,
    /// No rule allows it.
    Denied,
}

/// A verdict and its grounds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EgressRuling {
    /// The verdict.
    pub verdict: EgressVerdict,
    /// The policy whose rule matched. If none did, the first that selects the pod.
    pub policy: Arc<Key>,
    /// The host that the rule lists, or else the destination's latest name.
    pub host: Option<Arc<str>>,
}

/// The servers that a pod reaches whatever its EgressPolicies say, and without its peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ClusterServers {
    /// The cluster's DNS. Only its responses give an address a name.
    pub dns: BTreeSet<SocketAddr>,
    /// The API server.
    pub api: BTreeSet<SocketAddr>,
}

impl EgressIndex {
    /// Adds, replaces or removes a policy.
    pub(super) fn put(&mut self, key: &Key, policy: Option<&Arc<EgressPolicy>>) {
        let mut policies = self.0.get(&key.namespace).map(|known| OfNamespace::clone(known)).unwrap_or_default();
        policies.remove(key);
        policies.extend(policy.map(|policy| (Arc::new(key.clone()), Arc::clone(policy))));
        self.0.set(Arc::clone(&key.namespace), (!policies.is_empty()).then(|| Arc::new(policies)));
    }

    pub(super) fn of<'t>(
        &'t self,
        namespace: &str,
    ) -> impl Iterator<Item = (&'t Arc<Key>, &'t EgressPolicy)> + use<'t> {
        let policies = self.0.get(namespace).into_iter().flat_map(|policies| policies.iter());
        policies.map(|(key, policy)| (key, &**policy))
    }
}

fn mode_of(policy: &EgressPolicy) -> EgressMode {
    if policy.audit { EgressMode::Audit } else { EgressMode::Enforce }
}

impl OutsideDestination {
    /// A destination whose address and names are not set yet.
    pub fn on_port(transport: Transport, port: u16) -> Self {
        OutsideDestination { address: None, hosts: Vec::new(), transport, port }
    }
}

impl EgressVerdict {
    /// The name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            EgressVerdict::Allowed => "allowed",
            EgressVerdict::Audited => "audited",
            EgressVerdict::Denied => "denied",
        }
    }
}

impl PodEgress<'_> {
    /// Whether the policies are enforced.
    pub fn mode(&self) -> EgressMode {
        self.mode
    }

    /// Decides about a connection or flow.
    pub fn authorize(&self, to: &OutsideDestination) -> EgressRuling {
        let ruling = |verdict, policy, host: Option<&Arc<str>>| EgressRuling {
            verdict,
            policy: Arc::clone(policy),
            host: host.or(to.hosts.first()).cloned(),
        };
        for (key, policy) in &self.policies {
            for rule in policy.allow.iter().filter(|rule| rule.has_port(to.transport, to.port)) {
                let host = to.hosts.iter().find(|host| rule.has_host(host));
                if host.is_some() || to.address.is_some_and(|address| rule.has_address(address)) {
                    return ruling(EgressVerdict::Allowed, *key, host);
                }
            }
        }
        let verdict = if self.mode == EgressMode::Audit { EgressVerdict::Audited } else { EgressVerdict::Denied };
        ruling(verdict, self.first, None)
    }
}

impl Table {
    /// The EgressPolicies of a pod with these labels. Returns `None` if none selects it, so that it may reach anything.
    pub fn egress_of(&self, namespace: &str, labels: &Labels) -> Option<PodEgress<'_>> {
        let selecting = self.mesh.egress.of(namespace).filter(|(_, policy)| policy.pods.selects(labels));
        let mut policies: SmallVec<[_; 2]> = selecting.collect();
        let mode = policies.iter().map(|(_, policy)| mode_of(policy)).max()?;
        policies.retain(|(_, policy)| mode_of(policy) == mode);
        Some(PodEgress { first: policies.first()?.0, policies, mode })
    }

    /// Whether any namespace has an EgressPolicy.
    pub fn has_egress_policies(&self) -> bool {
        !self.mesh.egress.0.is_empty()
    }

    /// The strictest mode that a pod of the namespace can have, whatever its labels are.
    pub fn egress_mode_in(&self, namespace: &str) -> Option<EgressMode> {
        self.mesh.egress.of(namespace).map(|(_, policy)| mode_of(policy)).max()
    }

    /// Whether any EgressPolicy of the namespace lists a host.
    pub fn lists_egress_host(&self, namespace: &str, host: &str) -> bool {
        self.mesh.egress.of(namespace).flat_map(|(_, policy)| &policy.allow).any(|rule| rule.has_host(host))
    }

    /// Whether the EgressPolicies have not changed between two tables of which one was derived from the other.
    pub fn has_egress_policies_of(&self, other: &Table) -> bool {
        self.mesh.egress.0.same(&other.mesh.egress.0)
    }

    /// Whether neither a pod nor the EgressPolicies of its namespace have changed between two tables of which one was
    /// derived from the other. A change that was undone in between counts.
    pub fn has_egress_of(&self, other: &Table, pod: &Key) -> bool {
        let [ours, theirs] = [self, other].map(|table| {
            let workload = table.mesh.workloads.get(pod).map(|(_, workload)| std::ptr::from_ref(workload));
            (workload, table.mesh.egress.0.get(&pod.namespace).map(Arc::as_ptr))
        });
        ours == theirs
    }

    /// Whether a destination is a pod's or a Service's, so that EgressPolicies do not apply to it.
    pub fn is_pod_or_service(&self, to: SocketAddr, transport: Transport) -> bool {
        self.is_in_cluster(to.ip())
            || self.is_gateway_cluster_ip(to.ip())
            || self.service_port_at(to, transport).is_some()
    }

    /// The cluster's servers, as a node whose resolver has these name servers sees them. They are empty while there is no
    /// EgressPolicy, so that their changes then rewrite no rules.
    pub fn cluster_servers(&self, name_servers: &[IpAddr]) -> ClusterServers {
        if self.mesh.egress.0.is_empty() {
            return ClusterServers::default();
        }
        let mut dns = BTreeSet::from_iter(name_servers.iter().map(|address| SocketAddr::new(*address, DNS_PORT)));
        dns.extend(self.dns_services(name_servers).flat_map(|service| self.addresses_of_port(&service, DNS_PORT)));
        let api_server = api_server();
        let api = self.services.port_numbers(&api_server).flat_map(|port| self.addresses_of_port(&api_server, port));
        ClusterServers { dns, api: api.collect() }
    }

    /// The cluster IPs and all endpoints. With socket load balancing, a pod's packets have the endpoint's address.
    fn addresses_of_port(&self, service: &Key, port: u16) -> Vec<SocketAddr> {
        let endpoints = [&self.services, &self.datagrams].into_iter().flat_map(|index| index.addresses(service, port));
        let cluster_ips = self.services.cluster_ips(service).iter().map(|address| SocketAddr::new(*address, port));
        cluster_ips.chain(endpoints.map(|(address, _)| address)).collect()
    }
}
