//! Encodes and decodes EgressPolicies. Their messages are declared here, so that they can get further fields.

use meshgate_core::resource::{EgressPolicy, EgressRule};
use meshgate_core::snapshot::Transport;
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::labels::{selector, selector_to_proto};
use super::policy::transport;
use super::value::{Decoded, all, check_needs, malformed, port};

#[derive(Message)]
pub(super) struct PolicyMessage {
    #[prost(uint32, repeated, tag = "1")]
    needs: Vec<u32>,
    #[prost(message, optional, tag = "2")]
    pods: Option<pb::LabelSelector>,
    #[prost(message, repeated, tag = "3")]
    allow: Vec<RuleMessage>,
    #[prost(bool, tag = "4")]
    audit: bool,
}

#[derive(Message)]
struct RuleMessage {
    #[prost(string, repeated, tag = "1")]
    hosts: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    networks: Vec<String>,
    #[prost(message, repeated, tag = "3")]
    ports: Vec<PortsMessage>,
}

#[derive(Message)]
struct PortsMessage {
    #[prost(bool, tag = "1")]
    udp: bool,
    #[prost(uint32, tag = "2")]
    first: u32,
    #[prost(uint32, tag = "3")]
    last: u32,
}

pub(super) fn encode(policy: &EgressPolicy) -> PolicyMessage {
    PolicyMessage {
        needs: Vec::new(),
        pods: Some(selector_to_proto(&policy.pods)),
        allow: policy.allow.iter().map(encode_rule).collect(),
        audit: policy.audit,
    }
}

fn encode_rule(rule: &EgressRule) -> RuleMessage {
    let ports = rule.ports.iter().map(|(transport, ports)| PortsMessage {
        udp: *transport == Transport::Udp,
        first: u32::from(*ports.start()),
        last: u32::from(*ports.end()),
    });
    let networks = rule.networks.iter().map(ToString::to_string).collect();
    RuleMessage { hosts: rule.hosts.clone(), networks, ports: ports.collect() }
}

/// A policy whose rules this version cannot read allows nothing. Holding it back would allow everything.
pub(super) fn decode(message: PolicyMessage) -> Decoded<EgressPolicy> {
    let mut policy = EgressPolicy::default();
    policy.pods = selector(message.pods.unwrap_or_default())?;
    policy.allow = check_needs(&message.needs).and_then(|()| all(message.allow, decode_rule)).unwrap_or_default();
    policy.audit = message.audit;
    Ok(policy)
}

fn decode_rule(message: RuleMessage) -> Decoded<EgressRule> {
    let mut rule = EgressRule::default();
    rule.hosts = message.hosts;
    rule.networks = all(message.networks, |text| text.parse().map_err(|_| malformed("a CIDR range is invalid")))?;
    rule.ports = all(message.ports, |ports| Ok((transport(ports.udp), port(ports.first)?..=port(ports.last)?)))?;
    Ok(rule)
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::LabelRequirement;

    use super::*;

    fn example() -> EgressPolicy {
        let mut rule = EgressRule::default();
        rule.hosts = vec!["*.a".to_owned()];
        rule.networks = vec!["::/0".parse().unwrap()];
        rule.ports = vec![(Transport::Udp, 1..=2)];
        let mut policy = EgressPolicy::default();
        policy.pods.requirements.push(LabelRequirement::Exists("a".to_owned()));
        policy.allow = vec![rule];
        policy.audit = true;
        policy
    }

    #[test]
    fn the_bytes_of_a_policy_do_not_change() {
        let hex: String = encode(&example()).encode_to_vec().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "12070a050a016110031a130a032a2e6112043a3a2f301a060801100118022001");
        assert_eq!(decode(encode(&example())), Ok(example()));
    }

    #[test]
    fn a_policy_of_a_later_version_selects_its_pods_and_allows_nothing() {
        let later = decode(PolicyMessage { needs: vec![u32::MAX], ..encode(&example()) }).unwrap();
        assert_eq!((later.pods, later.allow), (example().pods, Vec::new()));
    }
}
