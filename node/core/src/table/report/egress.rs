//! Explains the verdict of EgressPolicies on a destination, for `meshctl explain`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::resource::EgressRule;
use crate::snapshot::{Key, Labels};
use crate::table::{EgressMode, EgressVerdict, OutsideDestination, Table};

/// What the EgressPolicies of a namespace say about one pod and destination.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct EgressReport<'t> {
    /// `None` if no policy selects the pod.
    pub verdict: Option<EgressVerdict>,
    /// The first rule that allows it.
    pub rule: Option<EgressRuleLine<'t>>,
    /// If no rule allows it, those that would after a suitable lookup: `networks` for a name, and `hosts` for an address.
    pub possible: Vec<EgressRuleLine<'t>>,
    /// The policies that decide.
    pub policies: Vec<&'t Key>,
    /// Whether the deciding policies are in audit mode.
    pub audit: bool,
    /// The namespace's policies that do not decide.
    pub other_policies: Vec<&'t Key>,
}

/// A rule of an EgressPolicy, with its place.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct EgressRuleLine<'t> {
    /// The policy.
    pub policy: &'t Key,
    /// The index in its `allow`.
    pub index: usize,
    /// The rule.
    pub rule: &'t EgressRule,
}

impl Table {
    /// Explains whether a pod with these labels may reach a destination, which has either an address or a name.
    pub fn explain_egress(&self, namespace: &str, labels: &Labels, to: &OutsideDestination) -> EgressReport<'_> {
        let other_policies = self.mesh.egress.of(namespace).map(|(key, _)| &**key).collect();
        let mut report = EgressReport { other_policies, ..EgressReport::default() };
        let Some(egress) = self.egress_of(namespace, labels) else { return report };
        report.policies = egress.policies.iter().map(|&(key, _)| &**key).collect();
        report.other_policies.retain(|key| !report.policies.contains(key));
        report.audit = egress.mode() == EgressMode::Audit;
        let rules = egress.policies.iter().flat_map(|&(policy, declared)| {
            declared.allow.iter().enumerate().map(move |(index, rule)| EgressRuleLine { policy, index, rule })
        });
        let on_port = Vec::from_iter(rules.filter(|line| line.rule.has_port(to.transport, to.port)));
        report.rule = on_port.iter().find(|line| allows(line.rule, to)).copied();
        report.verdict =
            Some(if report.rule.is_some() { EgressVerdict::Allowed } else { egress.authorize(to).verdict });
        if report.rule.is_none() {
            let depends_on_lookup = |line: &EgressRuleLine<'_>| match to.address {
                Some(_) => !line.rule.hosts.is_empty(),
                None => !line.rule.networks.is_empty(),
            };
            report.possible = on_port.into_iter().filter(depends_on_lookup).collect();
        }
        report
    }

    /// Whether a destination of a pod in `namespace` is a pod, a Service or one of the cluster's servers.
    pub fn is_inside(&self, namespace: &str, to: &OutsideDestination) -> bool {
        let Some(address) = to.address.map(|address| SocketAddr::new(address, to.port)) else {
            return to.hosts.iter().any(|host| self.service_named(host, to.port, Some(namespace)).is_some());
        };
        let servers = self.cluster_servers(&[]);
        self.is_pod_or_service(address, to.transport)
            || servers.dns.contains(&address)
            || servers.api.contains(&address)
    }
}

/// `0.0.0.0/0` allows a name whatever its IPv4 address is.
fn allows(rule: &EgressRule, to: &OutsideDestination) -> bool {
    let has_address = match to.address {
        Some(address) => rule.has_address(address),
        None => rule.networks.iter().any(|network| network.prefix() == (IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0)),
    };
    has_address || to.hosts.iter().any(|host| rule.has_host(host))
}
