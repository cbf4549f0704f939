//! Encodes and decodes policies, labels and label selectors.

use std::sync::Arc;

use meshgate_core::resource::AuthorizationPolicy;
use meshgate_core::snapshot::{
    AuthorizationRule, AuthorizationRules, AuthorizationSource, AuthorizationTarget, HttpAttributes, Labels, NamedPort,
    NetworkPeer, NetworkPolicy, NetworkPort, NetworkRule, Transport,
};
use meshgate_proto::snapshot as pb;
use pb::authorization_policy::Target;

use super::authorization_rules::{path_range, path_range_to_proto};
use super::labels::{selector, selector_to_proto};
use super::value::{Decoded, all, check_needs, malformed, port};

pub(super) fn labels_to_proto(labels: &Labels) -> Vec<String> {
    labels.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

pub(super) fn labels(lines: &[String]) -> Labels {
    lines.iter().filter_map(|line| line.split_once('=')).collect()
}

pub(super) fn named_port_to_proto(port: &NamedPort) -> pb::NamedPort {
    pb::NamedPort { name: port.name.clone(), port: port.port.into(), udp: port.transport == Transport::Udp }
}

pub(super) fn named_port(message: pb::NamedPort) -> Decoded<NamedPort> {
    Ok(NamedPort { port: port(message.port)?, name: message.name, transport: transport(message.udp) })
}

pub(super) fn transport(udp: bool) -> Transport {
    if udp { Transport::Udp } else { Transport::Tcp }
}

pub(super) fn network_to_proto(policy: &NetworkPolicy) -> pb::NetworkPolicy {
    let rules = |rules: &Vec<NetworkRule>| pb::NetworkRules { rules: rules.iter().map(rule_to_proto).collect() };
    let (ingress, egress) = (policy.ingress.as_ref().map(rules), policy.egress.as_ref().map(rules));
    let pods = Some(selector_to_proto(&policy.pods));
    let message = pb::NetworkPolicy { pods, audit: policy.audit, ..pb::NetworkPolicy::default() };
    match policy.audit {
        true => pb::NetworkPolicy { audited_ingress: ingress, audited_egress: egress, ..message },
        false => pb::NetworkPolicy { ingress, egress, ..message },
    }
}

pub(super) fn rule_to_proto(rule: &NetworkRule) -> pb::NetworkRule {
    use pb::network_peer::Peer;
    use pb::network_port::Port;
    let peer = |peer: &NetworkPeer| pb::NetworkPeer {
        peer: match peer {
            NetworkPeer::Pods { namespaces, pods } => Some(Peer::Pods(pb::PodPeer {
                namespaces: namespaces.as_ref().map(selector_to_proto),
                pods: Some(selector_to_proto(pods)),
            })),
            NetworkPeer::Addresses { range, except } => Some(Peer::Addresses(pb::AddressPeer {
                range: range.to_string(),
                except: except.iter().map(ToString::to_string).collect(),
            })),
            NetworkPeer::Unknown => None,
        },
    };
    let port = |port: &NetworkPort| match port {
        NetworkPort::Numbers(of, first, last) => {
            let numbers = pb::PortRange { first: u32::from(*first), last: u32::from(*last) };
            pb::NetworkPort { udp: *of == Transport::Udp, port: Some(Port::Numbers(numbers)) }
        }
        NetworkPort::Named(of, name) => {
            pb::NetworkPort { udp: *of == Transport::Udp, port: Some(Port::Name(name.clone())) }
        }
        NetworkPort::Unknown => pb::NetworkPort { udp: false, port: None },
    };
    pb::NetworkRule { peers: rule.peers.iter().map(peer).collect(), ports: rule.ports.iter().map(port).collect() }
}

/// A policy that needs unsupported features decodes as one that allows nothing. Holding it back would allow everything.
pub(super) fn network(message: pb::NetworkPolicy) -> Decoded<NetworkPolicy> {
    let known = check_needs(&message.needs).is_ok();
    let rules = |message: pb::NetworkRules| if known { all(message.rules, rule) } else { Ok(Vec::new()) };
    Ok(NetworkPolicy {
        pods: selector(message.pods.unwrap_or_default())?,
        ingress: message.ingress.or(message.audited_ingress).map(rules).transpose()?,
        egress: message.egress.or(message.audited_egress).map(rules).transpose()?,
        audit: message.audit,
    })
}

pub(super) fn rule(message: pb::NetworkRule) -> Decoded<NetworkRule> {
    Ok(NetworkRule { peers: all(message.peers, peer)?, ports: all(message.ports, network_port)? })
}

fn peer(message: pb::NetworkPeer) -> Decoded<NetworkPeer> {
    use pb::network_peer::Peer;
    let range = |text: String| text.parse().map_err(|_| malformed("a CIDR range is invalid"));
    Ok(match message.peer {
        Some(Peer::Pods(peer)) => NetworkPeer::Pods {
            namespaces: peer.namespaces.map(selector).transpose()?,
            pods: selector(peer.pods.unwrap_or_default())?,
        },
        Some(Peer::Addresses(peer)) => {
            NetworkPeer::Addresses { range: range(peer.range)?, except: all(peer.except, range)? }
        }
        None => NetworkPeer::Unknown,
    })
}

fn network_port(message: pb::NetworkPort) -> Decoded<NetworkPort> {
    use pb::network_port::Port;
    let of = transport(message.udp);
    Ok(match message.port {
        Some(Port::Numbers(numbers)) => NetworkPort::Numbers(of, port(numbers.first)?, port(numbers.last)?),
        Some(Port::Name(name)) => NetworkPort::Named(of, name),
        None => NetworkPort::Unknown,
    })
}

pub(super) fn authorization_to_proto(policy: &AuthorizationPolicy) -> pb::AuthorizationPolicy {
    let target = match &policy.target {
        AuthorizationTarget::Pods(selector) => Target::Pods(selector_to_proto(selector)),
        AuthorizationTarget::Gateways(names) => Target::Gateways(pb::Names { names: names.clone() }),
    };
    // Rules that this message cannot hold are in the extensions, and a peer that skips them allows nothing.
    let rules = policy.rules.released().iter().flatten().map(authorization_rule_to_proto).collect();
    let (target, audited_pods, audited_gateways) = match target {
        Target::Pods(pods) if policy.audit => (Target::Gateways(pb::Names::default()), Some(pods), None),
        Target::Gateways(names) if policy.audit => (Target::Gateways(pb::Names::default()), None, Some(names)),
        target => (target, None, None),
    };
    let (target, audit) = (Some(target), policy.audit);
    pb::AuthorizationPolicy { needs: Vec::new(), target, rules, audit, audited_pods, audited_gateways }
}

fn authorization_rule_to_proto(rule: &AuthorizationRule) -> pb::AuthorizationRule {
    use pb::authorization_source::Source;
    let named = |namespace: &String, name: &Option<String>| pb::NameInNamespace {
        namespace: namespace.clone(),
        name: name.clone(),
    };
    let source = |source: &AuthorizationSource| pb::AuthorizationSource {
        source: match source {
            AuthorizationSource::ServiceAccount(namespace, name) => {
                Some(Source::ServiceAccount(named(namespace, name)))
            }
            AuthorizationSource::Gateway(namespace, name) => Some(Source::Gateway(named(namespace, name))),
            AuthorizationSource::Unknown => None,
        },
    };
    pb::AuthorizationRule {
        sources: rule
            .sources
            .as_ref()
            .map(|sources| pb::AuthorizationSources { sources: sources.iter().map(source).collect() }),
        ports: rule.ports.iter().map(|port| u32::from(*port)).collect(),
        http: rule.http.as_ref().map(|http| pb::HttpAttributes {
            methods: http.methods.clone(),
            paths: http.paths.iter().map(path_range_to_proto).collect(),
        }),
    }
}

/// Fails closed like [`network`].
pub(super) fn authorization(message: pb::AuthorizationPolicy) -> Decoded<AuthorizationPolicy> {
    let known = check_needs(&message.needs).is_ok();
    let audited = message.audited_pods.map(Target::Pods).or(message.audited_gateways.map(Target::Gateways));
    let target = match audited.or(message.target) {
        Some(Target::Pods(pods)) => AuthorizationTarget::Pods(selector(pods)?),
        Some(Target::Gateways(names)) => AuthorizationTarget::Gateways(names.names),
        None => return Err(malformed("unknown target of a policy")),
    };
    let rules = if known { all(message.rules, authorization_rule)? } else { Vec::new() };
    let rules = AuthorizationRules::new(false, rules.iter().map(Into::into).collect());
    let mut policy = AuthorizationPolicy::new(target, rules);
    policy.audit = message.audit;
    Ok(policy)
}

fn authorization_rule(message: pb::AuthorizationRule) -> Decoded<AuthorizationRule> {
    use pb::authorization_source::Source;
    let source = |message: pb::AuthorizationSource| match message.source {
        Some(Source::ServiceAccount(of)) => AuthorizationSource::ServiceAccount(of.namespace, of.name),
        Some(Source::Gateway(of)) => AuthorizationSource::Gateway(of.namespace, of.name),
        None => AuthorizationSource::Unknown,
    };
    let http = |message: pb::HttpAttributes| {
        Arc::new(HttpAttributes {
            methods: message.methods,
            paths: message.paths.into_iter().map(path_range).collect(),
        })
    };
    Ok(AuthorizationRule {
        sources: message.sources.map(|all| all.sources.into_iter().map(source).collect()),
        ports: all(message.ports, port)?,
        http: message.http.map(http),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audited_network_policy_restricts_nothing_on_an_older_peer() {
        let (ingress, egress) = (Some(Vec::new()), Some(vec![NetworkRule::default()]));
        let policy = NetworkPolicy { ingress, egress, audit: true, ..NetworkPolicy::default() };
        let message = network_to_proto(&policy);
        assert_eq!(network(message.clone()), Ok(policy));
        let older = pb::NetworkPolicy { audit: false, audited_ingress: None, audited_egress: None, ..message };
        assert_eq!(network(older), Ok(NetworkPolicy::default()));
    }

    #[test]
    fn an_audited_authorization_policy_has_no_target_on_an_older_peer() {
        let gateways = AuthorizationTarget::Gateways(vec!["web".to_owned()]);
        for target in [AuthorizationTarget::Pods(meshgate_core::snapshot::LabelSelector::default()), gateways] {
            let mut policy = AuthorizationPolicy::new(target, AuthorizationRules::default());
            policy.audit = true;
            let message = authorization_to_proto(&policy);
            assert_eq!(authorization(message.clone()), Ok(policy));
            let older = pb::AuthorizationPolicy { audit: false, audited_pods: None, audited_gateways: None, ..message };
            assert_eq!(authorization(older).unwrap().target, AuthorizationTarget::Gateways(Vec::new()));
        }
    }
}
