//! meshgate's EgressPolicy. A test generates its CRD from these types.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::lenient::or_default;
#[cfg(test)]
use super::schema::*;
use super::{internal_structs, policy_structs};

pub(crate) const MAX_RULES: usize = 64;
/// The most items in each list of a rule.
pub(crate) const MAX_ITEMS: usize = 256;

internal_structs! {
    struct EgressPolicy {
        spec: EgressPolicySpec,
    }
}

policy_structs! {
    struct EgressPolicySpec {
        /// The pods in this namespace that the policy applies to. `{}` selects all of them.
        #[cfg_attr(test, schemars(with = "serde_json::Value"))]
        pod_selector: Option<LabelSelector> => [label_selector("pod")],
        /// What the pods may reach outside the cluster. Without rules, they may reach nothing there.
        #[serde(deserialize_with = "or_default")]
        allow: Vec<Rule> => [max_items(MAX_RULES)],
    } => [required(&["podSelector"])]

    struct Rule {
        /// DNS names in lower case. A leading `*.` stands for one or more labels. A pod may reach the addresses that the
        /// cluster's DNS has given it for such a name.
        hosts: Option<Vec<String>> => [some_items(MAX_ITEMS), each(hostname())],
        /// IP addresses and CIDR ranges.
        networks: Option<Vec<String>> => [some_items(MAX_ITEMS), each(address_range())],
        /// Ports and ranges, such as `443`, `8000-8100` or `8125/udp`. Without a protocol, an entry is for TCP. Without
        /// this field, the rule allows all ports of TCP and UDP.
        ports: Option<Vec<Value>> => [
            some_items(MAX_ITEMS),
            each(number_or("^[0-9]{1,5}(-[0-9]{1,5})?(/(tcp|udp|TCP|UDP))?$")),
            each(within(1..=u16::MAX.into())),
        ],
    } => [rule("has(self.hosts) || has(self.networks)", "a rule needs hosts or networks")]
}
