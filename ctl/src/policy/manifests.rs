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
    let spec = |selector: Value, rules: &[Value]| json!({"targetRefs": [{"kind": "Pod", "selector": selector}], "rules": rules});
    let mut policies = Suggestions::new("AuthorizationPolicy", namespace, now);
    for (labels, target) in &targets {
        let stem = target.names.first().copied().unwrap_or_default();
        target.rules().chunks(MAX_ITEMS).for_each(|rules| policies.add(stem, spec(selector(labels), rules)));
    }
    policies.finish(spec(json!({}), &[]))
}

/// The selector for labels that are spelled `name=value`.
pub(super) fn selector(labels: &[String]) -> Value {
    json!({"matchLabels": BTreeMap::from_iter(labels.iter().filter_map(|label| label.split_once('=')))})
}

/// Policies of one kind in audit mode.
///
/// Their names end with the time. Otherwise, applying a later suggestion would put enforced policies into audit mode.
pub(super) struct Suggestions<'n> {
    kind: &'static str,
    namespace: &'n str,
    time: String,
    /// The number of names with each stem.
    uses: BTreeMap<String, usize>,
    manifests: Vec<Value>,
}

impl<'n> Suggestions<'n> {
    pub(super) fn new(kind: &'static str, namespace: &'n str, now: Timestamp) -> Self {
        let time = now.strftime("%Y%m%d%H%M%S").to_string();
        Suggestions { kind, namespace, time, uses: BTreeMap::new(), manifests: Vec::new() }
    }

    /// Adds a policy whose name begins with `stem`.
    pub(super) fn add(&mut self, stem: &str, spec: Value) {
        let time = &self.time;
        let stem = stem[..stem.floor_char_boundary(MAX_STEM)].trim_end_matches('.');
        let number = *self.uses.entry(stem.to_owned()).and_modify(|count| *count += 1).or_insert(1);
        let name = if number == 1 { format!("{stem}-{time}") } else { format!("{stem}-{time}-{number}") };
        let mut manifest = json!({
            "apiVersion": "meshgate.dev/v1alpha1",
            "kind": self.kind,
            "metadata": {"name": name, "namespace": self.namespace, "annotations": {"meshgate.dev/audit": "true"}},
        });
        manifest["spec"] = spec;
        self.manifests.push(manifest);
    }

    /// The manifests, followed by the namespace's default deny, which has this spec.
    pub(super) fn finish(mut self, default_deny: Value) -> Vec<Value> {
        self.add("default-deny", default_deny);
        self.manifests
    }
}
