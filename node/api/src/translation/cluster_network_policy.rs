//! Translates ClusterNetworkPolicy, whose `v1beta1` and `v1alpha2` have the same fields.
//!
//! An invalid policy is never dropped, because that would allow what it denies. Its faulty rules are
//! [closed](ClusterRule::closed), and all of its rules if the fault is in its tier, priority or subject.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as KubeSelector;
use meshgate_core::resource::{ClusterNetworkPolicy, ClusterRule, RuleAction, Tier};
use meshgate_core::snapshot::{LabelSelector, NetworkPeer, NetworkPort, NetworkRule, Transport};
use serde::Deserialize;
use serde_json::Value;

use super::check::Checker;
use super::gateway::selector;
use super::mesh_annotations::{is_audited, unless_audited};
use super::network_policy::{UnknownFields, range, reject_unknown_fields};
use super::{code, decode};

const MAX_PRIORITY: u32 = 1000;
/// The API's limit on the rules of one direction, and on each list in a rule.
const MAX_ITEMS: usize = 25;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    tier: Option<String>,
    /// Not a number, so that a quoted one leaves the rest of the policy readable.
    priority: Value,
    subject: Peer,
    ingress: Option<Vec<Rule>>,
    egress: Option<Vec<Rule>>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Rule {
    #[serde(rename = "name")]
    _name: Option<String>,
    action: Option<String>,
    from: Option<Vec<Peer>>,
    to: Option<Vec<Peer>>,
    protocols: Option<Vec<Protocol>>,
    #[serde(flatten)]
    rest: UnknownFields,
}

/// A subject, or a peer of either direction.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Peer {
    namespaces: Option<KubeSelector>,
    pods: Option<Pods>,
    networks: Option<Vec<String>>,
    nodes: Option<Value>,
    domain_names: Option<Value>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Pods {
    namespace_selector: KubeSelector,
    pod_selector: Option<KubeSelector>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Protocol {
    tcp: Option<Ports>,
    udp: Option<Ports>,
    sctp: Option<Ports>,
    destination_named_port: Option<String>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Ports {
    destination_port: Option<Port>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Port {
    number: Option<i64>,
    range: Option<PortRange>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PortRange {
    start: i64,
    end: i64,
    #[serde(flatten)]
    rest: UnknownFields,
}

pub(super) fn policy(value: Value, check: &mut Checker) -> ClusterNetworkPolicy {
    let mut policy = ClusterNetworkPolicy::default();
    policy.audit = is_audited(&value, check);
    let subject = Peer::deserialize(&value["spec"]["subject"]).unwrap_or_default();
    policy.tier = if value["spec"]["tier"] == "Baseline" { Tier::Baseline } else { Tier::Admin };
    let spec = decode::<Object>(value, check).map(|object| object.spec);
    spec.iter().for_each(|spec| reject_unknown_fields("spec", &spec.rest, check));
    // An unknown or unreadable field may hold any rules.
    let lacks_rules = spec.as_ref().is_none_or(|spec| !spec.rest.is_empty());
    match spec {
        Some(spec) => read_spec(spec, &mut policy, check),
        None => (policy.namespaces, policy.pods) = selected_pods("spec.subject", subject, &mut check.trial()),
    }
    if lacks_rules {
        policy.close();
    }
    check.refused = false;
    if has_error(check) {
        let effect = match lacks_rules {
            true => "it denies all traffic of the pods that it selects",
            false => "each affected Accept matches nothing, and each affected Deny or Pass denies everything",
        };
        check.error(
            code::DENIES,
            "",
            format!("cannot be enforced as written, so {effect}{}", unless_audited(policy.audit)),
        );
    }
    policy
}

fn read_spec(spec: Spec, policy: &mut ClusterNetworkPolicy, check: &mut Checker) {
    check.required_choice("spec.tier", spec.tier.as_deref(), Tier::NAMED);
    if !spec.priority.is_i64() {
        check.refuse(
            code::VALUE,
            "spec.priority",
            format!("must be a number from 0 to {MAX_PRIORITY}, without quotes"),
        );
    }
    let priority = check.number("spec.priority", spec.priority.as_i64(), 0..=MAX_PRIORITY);
    policy.priority = priority.and_then(|number| number.try_into().ok()).unwrap_or_default();
    (policy.namespaces, policy.pods) = selected_pods("spec.subject", spec.subject, check);
    let is_valid = !has_error(check);
    policy.ingress = rules("spec.ingress", spec.ingress.unwrap_or_default(), is_valid, check);
    policy.egress = rules("spec.egress", spec.egress.unwrap_or_default(), is_valid, check);
}

/// Also counts the errors that would not reject an object, such as a selector's empty list of values.
fn has_error(check: &Checker) -> bool {
    check.has_error_in("")
}

/// `is_valid` tells whether the policy's tier, priority and subject are.
fn rules(at: &str, rules: Vec<Rule>, is_valid: bool, check: &mut Checker) -> Vec<ClusterRule> {
    let is_egress = at == "spec.egress";
    let translate = |(index, rule): (usize, Rule)| {
        let (at, mut trial) = (format!("{at}[{index}]"), check.trial());
        let action = trial.required_choice(&format!("{at}.action"), rule.action.as_deref(), RuleAction::NAMED);
        let traffic = traffic(&at, rule, is_egress, &mut trial);
        let valid = action.filter(|_| is_valid && !has_error(&trial));
        check.adopt(trial);
        valid.map(|action| ClusterRule::new(action, traffic)).or_else(|| ClusterRule::closed(action))
    };
    rules.into_iter().enumerate().filter_map(translate).collect()
}

fn traffic(at: &str, rule: Rule, is_egress: bool, check: &mut Checker) -> NetworkRule {
    reject_unknown_fields(at, &rule.rest, check);
    let (from, to) = (("from", rule.from), ("to", rule.to));
    let ((side, peers), (other_side, others)) = if is_egress { (to, from) } else { (from, to) };
    if others.is_some() {
        check.refuse(code::CONFLICT, &format!("{at}.{other_side}"), format!("is not allowed here: use {side}"));
    }
    let mut traffic = NetworkRule::default();
    check.count(&format!("{at}.{side}"), peers.as_ref().map_or(0, Vec::len), 1, MAX_ITEMS);
    for (index, peer) in peers.into_iter().flatten().enumerate() {
        traffic.peers.extend(network_peers(&format!("{at}.{side}[{index}]"), peer, is_egress, check));
    }
    rule.protocols.iter().for_each(|all| check.count(&format!("{at}.protocols"), all.len(), 1, MAX_ITEMS));
    for (index, protocol) in rule.protocols.into_iter().flatten().enumerate() {
        traffic.ports.extend(network_ports(&format!("{at}.protocols[{index}]"), protocol, check));
    }
    traffic
}

fn network_peers(at: &str, mut peer: Peer, is_egress: bool, check: &mut Checker) -> Vec<NetworkPeer> {
    if !is_egress || peer.namespaces.is_some() || peer.pods.is_some() {
        let (namespaces, pods) = selected_pods(at, peer, check);
        return vec![NetworkPeer::Pods { namespaces: Some(namespaces), pods }];
    }
    reject_unknown_fields(at, &peer.rest, check);
    let given = [peer.networks.is_some(), peer.nodes.is_some(), peer.domain_names.is_some()];
    require_one(at, &given, "namespaces, pods, networks, nodes and domainNames", check);
    let Some(networks) = peer.networks.take() else { return vec![NetworkPeer::Unknown] };
    check.count(&format!("{at}.networks"), networks.len(), 1, MAX_ITEMS);
    let ranges =
        networks.iter().enumerate().filter_map(|(index, text)| range(&format!("{at}.networks[{index}]"), text, check));
    ranges.map(|range| NetworkPeer::Addresses { range, except: Vec::new() }).collect()
}

/// The selectors of namespaces and of pods. One that is missing selects everything.
fn selected_pods(at: &str, peer: Peer, check: &mut Checker) -> (LabelSelector, LabelSelector) {
    reject_unknown_fields(at, &peer.rest, check);
    if peer.networks.is_some() || peer.nodes.is_some() || peer.domain_names.is_some() {
        check.refuse(
            code::CONFLICT,
            at,
            "may have networks, nodes or domainNames only in an egress rule, as its only field",
        );
    } else {
        require_one(at, &[peer.namespaces.is_some(), peer.pods.is_some()], "namespaces and pods", check);
    }
    let Some(pods) = peer.pods else {
        return (
            selector(&format!("{at}.namespaces"), peer.namespaces.unwrap_or_default(), check),
            LabelSelector::default(),
        );
    };
    let at = format!("{at}.pods");
    reject_unknown_fields(&at, &pods.rest, check);
    if pods.pod_selector.is_none() {
        check.refuse(code::REQUIRED, &format!("{at}.podSelector"), "is required: write {} for all pods");
    }
    let namespaces = selector(&format!("{at}.namespaceSelector"), pods.namespace_selector, check);
    (namespaces, selector(&format!("{at}.podSelector"), pods.pod_selector.unwrap_or_default(), check))
}

fn network_ports(at: &str, protocol: Protocol, check: &mut Checker) -> Vec<NetworkPort> {
    let Protocol { tcp, udp, sctp, destination_named_port: name, rest } = protocol;
    reject_unknown_fields(at, &rest, check);
    let given = [tcp.is_some(), udp.is_some(), sctp.is_some(), name.is_some()];
    require_one(at, &given, "tcp, udp, sctp and destinationNamedPort", check);
    match (tcp, udp, name) {
        (Some(ports), ..) => vec![port_numbers(&format!("{at}.tcp"), Transport::Tcp, ports, check)],
        (_, Some(ports), _) => vec![port_numbers(&format!("{at}.udp"), Transport::Udp, ports, check)],
        (.., Some(name)) => [Transport::Tcp, Transport::Udp].map(|of| NetworkPort::Named(of, name.clone())).into(),
        // The mesh carries no SCTP.
        _ => vec![NetworkPort::Unknown],
    }
}

fn port_numbers(at: &str, transport: Transport, ports: Ports, check: &mut Checker) -> NetworkPort {
    reject_unknown_fields(at, &ports.rest, check);
    let Some(port) = ports.destination_port else { return NetworkPort::Numbers(transport, 0, u16::MAX) };
    let at = format!("{at}.destinationPort");
    reject_unknown_fields(&at, &port.rest, check);
    require_one(&at, &[port.number.is_some(), port.range.is_some()], "number and range", check);
    let Some(PortRange { start, end, rest }) = port.range else {
        let number = port.number.map_or(0, |number| check.port(&format!("{at}.number"), number));
        return NetworkPort::Numbers(transport, number, number);
    };
    reject_unknown_fields(&format!("{at}.range"), &rest, check);
    let (first, last) = (check.port(&format!("{at}.range.start"), start), check.port(&format!("{at}.range.end"), end));
    if end < start {
        check.refuse(
            code::CONFLICT,
            &format!("{at}.range.end"),
            format!("{end} must not be less than start ({start})"),
        );
    }
    NetworkPort::Numbers(transport, first, last)
}

/// Checks that exactly one of the fields with these `names` is given.
fn require_one(at: &str, given: &[bool], names: &str, check: &mut Checker) {
    if given.iter().filter(|is_given| **is_given).count() != 1 {
        check.refuse(code::CONFLICT, at, format!("requires exactly one of {names}"));
    }
}
