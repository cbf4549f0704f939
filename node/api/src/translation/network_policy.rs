//! Translates NetworkPolicy. A policy that cannot be enforced as written allows nothing, because dropping it would
//! allow everything.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as KubeSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use meshgate_core::object::ObjectKind;
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{LabelSelector, NetworkPeer, NetworkPolicy, NetworkPort, NetworkRule, Transport};
use serde::Deserialize;
use serde_json::Value;

use super::check::{Checker, quote};
use super::gateway::selector;
use super::mesh_annotations::{is_audited, unless_audited};
use super::{code, decode, spelling};

/// The fields of ClusterNetworkPolicy, for suggestions.
const CLUSTER_POLICY_FIELDS: &str = "tier priority subject ingress egress name action from to protocols namespaces pods \
    networks nodes domainNames namespaceSelector podSelector tcp udp sctp destinationNamedPort destinationPort number \
    range start end";

/// The fields of EgressPolicy, for suggestions.
const EGRESS_POLICY_FIELDS: &str = "podSelector allow hosts networks ports";

/// The fields of NetworkPolicy and AuthorizationPolicy, for suggestions.
const POLICY_FIELDS: &str = "podSelector policyTypes ingress egress from to ports namespaceSelector ipBlock cidr except \
    protocol port endPort targetRefs action rules group kind name selector sources networkAttributes httpAttributes \
    type serviceAccount gateway namespace methods paths value notSources notPorts notMethods notPaths headers \
    notHeaders allNamespaces ingressClass";

/// Unknown fields. They cannot be ignored, because they might narrow what the known fields allow.
pub(super) type UnknownFields = BTreeMap<String, Value>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Object {
    spec: Option<Spec>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    pod_selector: Option<KubeSelector>,
    policy_types: Option<Vec<String>>,
    ingress: Option<Vec<Rule>>,
    egress: Option<Vec<Rule>>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Rule {
    from: Option<Vec<Peer>>,
    to: Option<Vec<Peer>>,
    ports: Option<Vec<Port>>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Peer {
    pod_selector: Option<KubeSelector>,
    namespace_selector: Option<KubeSelector>,
    ip_block: Option<IpBlock>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpBlock {
    cidr: String,
    except: Option<Vec<String>>,
    #[serde(flatten)]
    rest: UnknownFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Port {
    protocol: Option<String>,
    port: Option<IntOrString>,
    end_port: Option<i64>,
    #[serde(flatten)]
    rest: UnknownFields,
}

/// Reports an error for each unknown field.
pub(super) fn reject_unknown_fields(at: &str, rest: &UnknownFields, check: &mut Checker) {
    let fields = match check.kind() {
        Some(ObjectKind::ClusterNetworkPolicy) => CLUSTER_POLICY_FIELDS,
        Some(ObjectKind::EgressPolicy) => EGRESS_POLICY_FIELDS,
        _ => POLICY_FIELDS,
    };
    for name in rest.keys() {
        let hint = match spelling::nearest(name, fields.split(' ')) {
            Some(meant) if meant == name => " at this place; check its indentation".to_owned(),
            Some(meant) => format!(" (did you mean `{meant}`?)"),
            None => String::new(),
        };
        check.refuse(
            code::UNSUPPORTED,
            &format!("{at}.{name}"),
            format!("is not known to this version of meshgate{hint}"),
        );
    }
}

pub(super) fn policy(value: Value, check: &mut Checker) -> NetworkPolicy {
    let audit = is_audited(&value, check);
    let read = decode::<Object>(value, check).and_then(|object| object.spec);
    let mut policy = match read {
        Some(spec) => declared(spec, check),
        None => NetworkPolicy { ingress: Some(Vec::new()), egress: Some(Vec::new()), ..NetworkPolicy::default() },
    };
    if std::mem::take(&mut check.refused) {
        policy.ingress.iter_mut().chain(&mut policy.egress).for_each(Vec::clear);
        let when = unless_audited(audit);
        let message =
            format!("cannot be enforced as written, so it allows no traffic for the pods that it selects{when}");
        check.error(code::DENIES, "", message);
    }
    NetworkPolicy { audit, ..policy }
}

fn declared(spec: Spec, check: &mut Checker) -> NetworkPolicy {
    reject_unknown_fields("spec", &spec.rest, check);
    let pods = spec.pod_selector.map(|pods| selector("spec.podSelector", pods, check)).unwrap_or_default();
    let types = spec.policy_types.unwrap_or_default();
    for (i, other) in types.iter().enumerate().filter(|(_, name)| !matches!(name.as_str(), "Ingress" | "Egress")) {
        check.unknown_value(&format!("spec.policyTypes[{i}]"), other, &["Ingress", "Egress"]);
    }
    let egress = spec.egress.unwrap_or_default();
    // Without `policyTypes`, a policy applies to ingress, and also to egress if it has egress rules.
    let is_for = |name: &str, by_default: bool| match types.as_slice() {
        [] => by_default,
        types => types.iter().any(|known| known == name),
    };
    let (of_ingress, of_egress) = (is_for("Ingress", true), is_for("Egress", !egress.is_empty()));
    let ingress = rules("spec.ingress", "from", spec.ingress.unwrap_or_default(), check);
    let egress = rules("spec.egress", "to", egress, check);
    NetworkPolicy { pods, ingress: of_ingress.then_some(ingress), egress: of_egress.then_some(egress), audit: false }
}

fn rules(at: &str, side: &str, rules: Vec<Rule>, check: &mut Checker) -> Vec<NetworkRule> {
    let mut out = Vec::with_capacity(rules.len());
    for (i, rule) in rules.into_iter().enumerate() {
        let at = format!("{at}[{i}]");
        reject_unknown_fields(&at, &rule.rest, check);
        let (peers, others, other) =
            if side == "from" { (rule.from, rule.to, "to") } else { (rule.to, rule.from, "from") };
        if others.is_some() {
            check.refuse(code::CONFLICT, &format!("{at}.{other}"), format!("is not allowed here: use {side}"));
        }
        let peers = peers.unwrap_or_default().into_iter().enumerate();
        let ports = rule.ports.unwrap_or_default().into_iter().enumerate();
        out.push(NetworkRule {
            peers: peers.map(|(i, item)| peer(&format!("{at}.{side}[{i}]"), item, check)).collect(),
            ports: ports.map(|(i, item)| port(&format!("{at}.ports[{i}]"), item, check)).collect(),
        });
    }
    out
}

fn peer(at: &str, peer: Peer, check: &mut Checker) -> NetworkPeer {
    reject_unknown_fields(at, &peer.rest, check);
    match peer {
        Peer { pod_selector: None, namespace_selector: None, ip_block: Some(block), .. } => {
            let at = format!("{at}.ipBlock");
            reject_unknown_fields(&at, &block.rest, check);
            let except = block.except.unwrap_or_default().into_iter().enumerate();
            let except = except.filter_map(|(i, text)| range(&format!("{at}.except[{i}]"), &text, check)).collect();
            match range(&format!("{at}.cidr"), &block.cidr, check) {
                Some(range) => NetworkPeer::Addresses { range, except },
                None => NetworkPeer::Unknown,
            }
        }
        Peer { pod_selector, namespace_selector, ip_block: None, .. }
            if pod_selector.is_some() || namespace_selector.is_some() =>
        {
            let mut read = |name: &str, labels| selector(&format!("{at}.{name}"), labels, check);
            NetworkPeer::Pods {
                namespaces: namespace_selector.map(|labels| read("namespaceSelector", labels)),
                pods: pod_selector.map_or_else(LabelSelector::default, |labels| read("podSelector", labels)),
            }
        }
        _ => {
            check.refuse(
                code::CONFLICT,
                at,
                "requires either ipBlock alone, or at least one of podSelector and namespaceSelector",
            );
            NetworkPeer::Unknown
        }
    }
}

pub(super) fn range(field: &str, text: &str, check: &mut Checker) -> Option<Cidr> {
    text.parse().map_err(|message: String| check.refuse(code::VALUE, field, message)).ok()
}

fn port(at: &str, port: Port, check: &mut Checker) -> NetworkPort {
    reject_unknown_fields(at, &port.rest, check);
    let transport = match port.protocol.as_deref() {
        None | Some("" | "TCP") => Transport::Tcp,
        Some("UDP") => Transport::Udp,
        Some("SCTP") => return NetworkPort::Unknown,
        Some(other) => {
            check.unknown_value(&format!("{at}.protocol"), other, &["TCP", "UDP", "SCTP"]);
            return NetworkPort::Unknown;
        }
    };
    match (port.port, port.end_port) {
        (None, None) => NetworkPort::Numbers(transport, 0, u16::MAX),
        (Some(IntOrString::String(name)), None) => NetworkPort::Named(transport, name),
        (Some(IntOrString::Int(first)), last) => {
            let first = check.port(&format!("{at}.port"), first.into());
            let last = last.map_or(first, |last| check.port(&format!("{at}.endPort"), last));
            if last < first {
                let message = format!("{last} must not be less than port ({first})");
                check.refuse(code::CONFLICT, &format!("{at}.endPort"), message);
            }
            NetworkPort::Numbers(transport, first, last)
        }
        (None | Some(IntOrString::String(_)), Some(last)) => {
            let message = format!("{} requires a numeric port", quote(&last.to_string()));
            check.refuse(code::CONFLICT, &format!("{at}.endPort"), message);
            NetworkPort::Unknown
        }
    }
}
