//! Turns observed calls that leave the cluster into EgressPolicies in audit mode.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::IpAddr;

use ipnet::IpNet;
use jiff::Timestamp;
use meshgate_proto::admin::{EgressCoverage, ObservedCall};
use serde_json::{Value, json};

use super::manifests::{Suggestions, selector};
use crate::human;

/// The CRD's limits on the rules of a policy, and on each list of a rule.
const MAX_RULES: usize = 64;
const MAX_ITEMS: usize = 256;

/// The fewest consecutive ports that are written as a range.
const MIN_RANGE: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Server<'c> {
    Host(&'c str),
    Address(IpAddr),
}

impl<'c> Server<'c> {
    fn of(call: &'c ObservedCall) -> Option<Self> {
        let server = call.outside.as_ref()?;
        if server.address.is_empty() {
            return Some(Server::Host(&server.host));
        }
        server.address.parse().ok().map(Server::Address)
    }

    /// The field of a rule that lists it.
    fn field(self) -> &'static str {
        match self {
            Server::Host(_) => "hosts",
            Server::Address(_) => "networks",
        }
    }

    fn item(self) -> String {
        match self {
            Server::Host(host) => host.to_owned(),
            Server::Address(address) => IpNet::from(address).to_string(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Port {
    is_udp: bool,
    number: u32,
}

/// The pods of one selector.
#[derive(Default)]
struct Workload<'c> {
    names: BTreeSet<&'c str>,
    servers: BTreeMap<Server<'c>, BTreeSet<Port>>,
}

impl Workload<'_> {
    /// One rule for the hosts that have the same ports, and likewise for addresses.
    fn rules(&self) -> Vec<Value> {
        let mut alike: BTreeMap<(&str, &BTreeSet<Port>), Vec<String>> = BTreeMap::new();
        for (server, ports) in &self.servers {
            alike.entry((server.field(), ports)).or_default().push(server.item());
        }
        let mut rules = Vec::new();
        for ((field, ports), servers) in alike {
            for ports in port_items(ports).chunks(MAX_ITEMS) {
                rules.extend(servers.chunks(MAX_ITEMS).map(|servers| json!({field: servers, "ports": ports})));
            }
        }
        rules
    }
}

/// Such as `443`, `8000-8100` and `8125/udp`.
fn port_items(ports: &BTreeSet<Port>) -> Vec<Value> {
    let ports = Vec::from_iter(ports);
    let mut items = Vec::new();
    for run in ports.chunk_by(|a, b| a.is_udp == b.is_udp && b.number - a.number == 1) {
        match run {
            [first, .., last] if run.len() >= MIN_RANGE => {
                items
                    .push(format!("{}-{}{}", first.number, last.number, if first.is_udp { "/udp" } else { "" }).into());
            }
            _ => items.extend(run.iter().map(|port| port_item(**port))),
        }
    }
    items
}

fn port_item(port: Port) -> Value {
    if port.is_udp { format!("{}/udp", port.number).into() } else { port.number.into() }
}

/// Why the policies will not describe a call, or only for now.
pub(super) fn warning(call: &ObservedCall) -> Option<String> {
    let server = call.outside.as_ref()?;
    let name = if server.host.is_empty() { &server.address } else { &server.host };
    if call.selector.is_empty() {
        return Some(format!(
            "warning: no rule lets {} reach {name} on port {}: no Service selects the pod, and it has no label such as `app`",
            call.source_name, call.port
        ));
    }
    (!server.host.is_empty() && !server.address.is_empty()).then(|| {
        format!("warning: `hosts` cannot hold the name {name}, so the rule lists its addresses, which may change")
    })
}

/// Why peers do not see the outside traffic of some pods.
pub(super) fn gaps(coverage: &EgressCoverage) -> Vec<String> {
    let lists = [
        (&coverage.unenrolled_pods, "they are not in the ambient mesh"),
        (&coverage.unselected_pods, "no EgressPolicy selects them; apply the printed default deny, and watch again"),
    ];
    let gap = |(pods, cause): (&Vec<String>, &str)| {
        let names = human::some_of(&Vec::from_iter(pods.iter().map(String::as_str)));
        (!pods.is_empty()).then(|| format!("warning: partial result: pods are not watched ({names}), because {cause}"))
    };
    lists.into_iter().filter_map(gap).collect()
}

/// The policies that allow `calls`, followed by the namespace's default deny.
pub(super) fn policies(namespace: &str, calls: &HashSet<ObservedCall>, now: Timestamp) -> Vec<Value> {
    let mut workloads: BTreeMap<&[String], Workload<'_>> = BTreeMap::new();
    for call in calls.iter().filter(|call| !call.selector.is_empty()) {
        let Some(server) = Server::of(call) else { continue };
        let workload = workloads.entry(&call.selector).or_default();
        workload.names.insert(&call.destination);
        workload.servers.entry(server).or_default().insert(Port { is_udp: call.protocol == "UDP", number: call.port });
    }
    let mut policies = Suggestions::new("EgressPolicy", namespace, now);
    for (labels, workload) in &workloads {
        let stem = workload.names.first().copied().unwrap_or_default();
        for rules in workload.rules().chunks(MAX_RULES) {
            policies.add(stem, json!({"podSelector": selector(labels), "allow": rules}));
        }
    }
    policies.finish(json!({"podSelector": {}}))
}
