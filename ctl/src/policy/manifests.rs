//! Turns observed calls into AuthorizationPolicies in audit mode.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use jiff::Timestamp;
use meshgate_proto::admin::ObservedCall;
use serde_json::{Value, json};

/// The CRD's limit on the rules of a policy, and on the sources of a rule.
const MAX_ITEMS: usize = 64;

/// The most bytes of a destination's name in that of a policy.
const MAX_STEM: usize = 63;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source<'c> {
    ServiceAccount { namespace: &'c str, name: &'c str },
    Gateway { namespace: &'c str, name: &'c str },
    IngressClass(&'c str),
}

impl<'c> Source<'c> {
    fn of(call: &'c ObservedCall) -> Option<Self> {
        let ObservedCall { source_namespace: namespace, source_name: name, .. } = call;
        match call.source_kind.as_str() {
            "ServiceAccount" => Some(Source::ServiceAccount { namespace, name }),
            "Gateway" => Some(Source::Gateway { namespace, name }),
            "IngressClass" => Some(Source::IngressClass(name)),
            _ => None,
        }
    }

    fn manifest(self) -> Value {
        match self {
            Source::ServiceAccount { namespace, name } => {
                json!({"type": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": name}})
            }
            Source::Gateway { namespace, name } => {
                json!({"type": "Gateway", "gateway": {"namespace": namespace, "name": name}})
            }
            Source::IngressClass(name) => json!({"type": "IngressClass", "ingressClass": {"name": name}}),
        }
    }
}

/// Why no policy can describe a call.
pub(super) fn obstacle(call: &ObservedCall) -> Option<&'static str> {
    if Source::of(call).is_none() {
        return Some("the client has no identity");
    }
    call.selector.is_empty().then_some("no Service selects the pod, and it has no label such as `app`")
}

/// The pods of one selector.
#[derive(Default)]
struct Target<'c> {
    names: BTreeSet<&'c str>,
    ports: BTreeMap<u32, Clients<'c>>,
}

/// The clients of one port.
#[derive(Default)]
struct Clients<'c> {
    /// Pods that have taken a route. A rule without `httpAttributes` would let them bypass its restrictions.
    routed: BTreeSet<Source<'c>>,
    others: BTreeSet<Source<'c>>,
}

impl Target<'_> {
    fn rules(&self) -> Vec<Value> {
        let mut rules = Vec::new();
        for (port, Clients { routed, others }) in &self.ports {
            rules.extend(rules_for(others, *port));
            for mut rule in rules_for(&(routed - others), *port) {
                rule["httpAttributes"] = json!({"paths": [{"value": "/"}]});
                rules.push(rule);
            }
        }
        rules
    }
}

fn rules_for(sources: &BTreeSet<Source<'_>>, port: u32) -> Vec<Value> {
    let sources = Vec::from_iter(sources.iter().map(|source| source.manifest()));
    sources
        .chunks(MAX_ITEMS)
        .map(|sources| json!({"sources": sources, "networkAttributes": {"ports": [port]}}))
        .collect()
}

/// The policies that allow `calls`, which have no [`obstacle`], followed by the namespace's default deny.
///
/// Their names end with the time. Otherwise, applying a later suggestion would put enforced policies into audit mode.
pub(super) fn policies(namespace: &str, calls: &HashSet<ObservedCall>, now: Timestamp) -> Vec<Value> {
    let mut targets: BTreeMap<&[String], Target<'_>> = BTreeMap::new();
    for call in calls {
        let Some(source) = Source::of(call) else { continue };
        let target = targets.entry(&call.selector).or_default();
        target.names.insert(&call.destination);
        let clients = target.ports.entry(call.port).or_default();
        match source {
            Source::ServiceAccount { .. } if call.protocol == "HTTP" => clients.routed.insert(source),
            _ => clients.others.insert(source),
        };
    }
    let time = now.strftime("%Y%m%d%H%M%S").to_string();
    let mut uses: BTreeMap<String, usize> = BTreeMap::new();
    let mut policy = |stem: &str, selector: Value, rules: &[Value]| {
        let stem = stem[..stem.floor_char_boundary(MAX_STEM)].trim_end_matches('.');
        let number = *uses.entry(stem.to_owned()).and_modify(|count| *count += 1).or_insert(1);
        let name = if number == 1 { format!("{stem}-{time}") } else { format!("{stem}-{time}-{number}") };
        json!({
            "apiVersion": "meshgate.dev/v1alpha1",
            "kind": "AuthorizationPolicy",
            "metadata": {"name": name, "namespace": namespace, "annotations": {"meshgate.dev/audit": "true"}},
            "spec": {"targetRefs": [{"kind": "Pod", "selector": selector}], "rules": rules},
        })
    };
    let mut policies = Vec::new();
    for (selector, target) in &targets {
        let labels = BTreeMap::from_iter(selector.iter().filter_map(|label| label.split_once('=')));
        let stem = target.names.first().copied().unwrap_or_default();
        policies
            .extend(target.rules().chunks(MAX_ITEMS).map(|rules| policy(stem, json!({"matchLabels": labels}), rules)));
    }
    policies.push(policy("default-deny", json!({}), &[]));
    policies
}
