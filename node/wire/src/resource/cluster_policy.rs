//! Encodes and decodes ClusterNetworkPolicies. Their messages are declared here, so that they can get further fields.

use meshgate_core::resource::{ClusterNetworkPolicy, ClusterRule, RuleAction, Tier};
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::labels::{selector, selector_to_proto};
use super::policy::{rule, rule_to_proto};
use super::value::{Decoded, check_needs};

/// The code of an action is its position. `Deny` is the default of the field.
const ACTIONS: [RuleAction; 3] = [RuleAction::Deny, RuleAction::Accept, RuleAction::Pass];

#[derive(Message)]
pub(super) struct PolicyMessage {
    #[prost(uint32, repeated, tag = "1")]
    needs: Vec<u32>,
    #[prost(bool, tag = "2")]
    is_baseline: bool,
    #[prost(uint32, tag = "3")]
    priority: u32,
    #[prost(message, optional, tag = "4")]
    namespaces: Option<pb::LabelSelector>,
    #[prost(message, optional, tag = "5")]
    pods: Option<pb::LabelSelector>,
    #[prost(message, repeated, tag = "6")]
    ingress: Vec<RuleMessage>,
    #[prost(message, repeated, tag = "7")]
    egress: Vec<RuleMessage>,
    #[prost(bool, tag = "8")]
    audit: bool,
}

#[derive(Message)]
struct RuleMessage {
    #[prost(uint32, tag = "1")]
    action: u32,
    #[prost(message, optional, tag = "2")]
    traffic: Option<pb::NetworkRule>,
}

pub(super) fn encode(policy: &ClusterNetworkPolicy) -> PolicyMessage {
    let encode_rule = |rule: &ClusterRule| RuleMessage {
        action: ACTIONS.iter().position(|action| *action == rule.action).unwrap_or_default() as u32,
        traffic: Some(rule_to_proto(&rule.traffic)),
    };
    PolicyMessage {
        needs: Vec::new(),
        is_baseline: policy.tier == Tier::Baseline,
        priority: policy.priority.into(),
        namespaces: Some(selector_to_proto(&policy.namespaces)),
        pods: Some(selector_to_proto(&policy.pods)),
        ingress: policy.ingress.iter().map(encode_rule).collect(),
        egress: policy.egress.iter().map(encode_rule).collect(),
        audit: policy.audit,
    }
}

/// A rule that this version cannot read is [closed](ClusterRule::closed). Holding the policy back would allow more.
pub(super) fn decode(message: PolicyMessage) -> Decoded<ClusterNetworkPolicy> {
    let is_supported = check_needs(&message.needs).is_ok();
    let decode_rule = |message: RuleMessage| {
        let action = ACTIONS.get(message.action as usize).copied();
        match (action, rule(message.traffic.unwrap_or_default())) {
            (Some(action), Ok(traffic)) if is_supported => Some(ClusterRule::new(action, traffic)),
            _ => ClusterRule::closed(action),
        }
    };
    let mut policy = ClusterNetworkPolicy::default();
    policy.tier = if message.is_baseline { Tier::Baseline } else { Tier::Admin };
    policy.priority = message.priority.try_into().unwrap_or(u16::MAX);
    policy.namespaces = selector(message.namespaces.unwrap_or_default())?;
    policy.pods = selector(message.pods.unwrap_or_default())?;
    policy.ingress = message.ingress.into_iter().filter_map(decode_rule).collect();
    policy.egress = message.egress.into_iter().filter_map(decode_rule).collect();
    policy.audit = message.audit;
    Ok(policy)
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{LabelRequirement, NetworkPeer, NetworkRule};

    use super::*;

    fn example() -> ClusterNetworkPolicy {
        let traffic = NetworkRule { peers: vec![NetworkPeer::Unknown], ports: Vec::new() };
        let mut policy = ClusterNetworkPolicy::default();
        (policy.tier, policy.priority, policy.audit) = (Tier::Baseline, 7, true);
        policy.namespaces.requirements.push(LabelRequirement::Exists("a".to_owned()));
        policy.ingress = vec![ClusterRule::new(RuleAction::Accept, traffic.clone())];
        policy.egress = vec![ClusterRule::new(RuleAction::Pass, traffic)];
        policy
    }

    #[test]
    fn the_bytes_of_a_policy_do_not_change() {
        let hex: String = encode(&example()).encode_to_vec().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "1001180722070a050a016110032a003206080112020a003a06080212020a004001");
        assert_eq!(decode(encode(&example())), Ok(example()));
    }

    #[test]
    fn a_rule_of_a_later_version_accepts_nothing_and_denies_everything() {
        let denies_all = Vec::from_iter(ClusterRule::closed(None));
        let later = decode(PolicyMessage { needs: vec![u32::MAX], ..encode(&example()) }).unwrap();
        assert_eq!((later.ingress, later.egress), (Vec::new(), denies_all.clone()));
        let mut message = encode(&example());
        message.ingress[0].action = 9;
        assert_eq!(decode(message).unwrap().ingress, denies_all);
    }
}
