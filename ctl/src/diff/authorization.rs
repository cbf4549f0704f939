//! Describes AuthorizationPolicies and network policies by their rules, where requests do not show their effect.

use meshgate_core::resource::{AuthorizationPolicy, ClusterNetworkPolicy, ClusterRule, Resource};
use meshgate_core::snapshot::{
    AuthorizationTarget, HeaderCondition, Key, LabelSelector, NetworkPeer, NetworkPolicy, NetworkPort, NetworkRule,
    PathRange, SourceMatch, TrafficRule,
};

use super::outcome::Facts;
use super::spelling::Spell;
use super::text::{self, options};

/// A policy that is compared by its rules: an enforced one for pods, or for Gateways with a condition on headers.
pub struct DeclaredPolicy<'c> {
    /// What it applies to.
    pub target: &'c AuthorizationTarget,
    /// The IngressClasses that it applies to.
    pub classes: &'c [String],
    /// Whether it is a DENY.
    pub denies: bool,
    /// Its rules.
    pub rules: Vec<TrafficRule>,
}

impl<'c> DeclaredPolicy<'c> {
    /// The resource as such a policy, if it is one.
    pub fn of(resource: &'c Resource) -> Option<Self> {
        let Resource::AuthorizationPolicy(declared) = resource else { return None };
        let policy = (!declared.audit).then_some(&declared.rules)?;
        let reads_headers = policy.rules.iter().flat_map(|it| &it.http).any(|it| it.reads_headers());
        let is_compared = match &declared.target {
            AuthorizationTarget::Pods(_) => true,
            // The compiler drops a class that accepts no policies from this namespace, which may leave no target.
            AuthorizationTarget::Gateways(names) => reads_headers && !(names.is_empty() && policy.classes.is_empty()),
        };
        is_compared.then(|| Self {
            target: &declared.target,
            classes: &policy.classes,
            denies: policy.denies,
            rules: policy.rules.clone(),
        })
    }

    /// `the pods in shop`
    pub fn scope(&self, namespace: &str) -> String {
        match self.target {
            AuthorizationTarget::Pods(_) => format!("the pods in {namespace}"),
            AuthorizationTarget::Gateways(_) => format!("the Gateways in {namespace}"),
        }
    }

    /// Its target and rules.
    pub fn text(&self) -> String {
        let target = match self.target {
            AuthorizationTarget::Pods(pods) => selected("pods", pods),
            AuthorizationTarget::Gateways(names) => {
                text::set(names.iter().cloned().chain(self.classes.iter().map(|it| format!("ingressclass/{it}"))))
            }
        };
        let action = if self.denies { "deny" } else { "allow" };
        format!("{target} {action} [{}]", text::set(self.rules.iter().map(rule)))
    }
}

/// Adds the rules of an enforced policy for pods that name a Gateway.
pub fn of_gateway(gateway: &Key, declared: &AuthorizationPolicy, facts: &mut Facts) {
    let policy = &declared.rules;
    let AuthorizationTarget::Pods(pods) = &declared.target else { return };
    let names = |sources: &[SourceMatch]| sources.iter().any(|source| source.names_gateway(gateway));
    for it in &policy.rules {
        let is_excepted = names(&it.not_sources);
        if is_excepted || names(it.sources.as_deref().unwrap_or_default()) {
            let traffic = format!("{} ({})", selected("pods", pods), conditions(it));
            if policy.denies == is_excepted {
                facts.setting("pods that admit the Gateway", traffic);
            } else {
                facts.restriction("pods that refuse the Gateway", traffic);
            }
        }
    }
}

/// The pods and rules of a NetworkPolicy.
pub fn network_policy(policy: &NetworkPolicy) -> String {
    let rules = |rules: &Vec<NetworkRule>| format!("[{}]", text::set(rules.iter().map(network_rule)));
    let directions = [("ingress", policy.ingress.as_ref().map(rules)), ("egress", policy.egress.as_ref().map(rules))];
    format!("{} allow {}", selected("pods", &policy.pods), options(&directions))
}

/// The place, pods and rules of a ClusterNetworkPolicy. Its name decides among equal priorities, and its rules are in order.
pub fn cluster_policy(name: &str, policy: &ClusterNetworkPolicy) -> String {
    let rule = |rule: &ClusterRule| format!("{:?} {}", rule.action, network_rule(&rule.traffic));
    let rules = |all: &[ClusterRule]| {
        (!all.is_empty()).then(|| format!("[{}]", Vec::from_iter(all.iter().map(rule)).join(", ")))
    };
    let subject = format!("{} in {}", selected("pods", &policy.pods), selected("namespaces", &policy.namespaces));
    let directions = options(&[("ingress", rules(&policy.ingress)), ("egress", rules(&policy.egress))]);
    format!("{name} ({:?} tier, priority {}) for {subject} {directions}", policy.tier, policy.priority)
        .trim_end()
        .to_owned()
}

fn network_rule(rule: &NetworkRule) -> String {
    let peer = |peer: &NetworkPeer| match peer {
        NetworkPeer::Pods { namespaces: None, pods } => selected("pods", pods),
        NetworkPeer::Pods { namespaces: Some(all), pods } => {
            format!("{} in {}", selected("pods", pods), selected("namespaces", all))
        }
        NetworkPeer::Addresses { range, except } if except.is_empty() => range.to_string(),
        NetworkPeer::Addresses { range, except } => format!("{range} except [{}]", text::set(except)),
        NetworkPeer::Unknown => "unknown".to_owned(),
    };
    let port = |port: &NetworkPort| match port {
        NetworkPort::Numbers(transport, first, last) if first == last => format!("{first}/{}", transport.spell()),
        NetworkPort::Numbers(transport, first, last) => format!("{first}-{last}/{}", transport.spell()),
        NetworkPort::Named(transport, name) => format!("{name}/{}", transport.spell()),
        NetworkPort::Unknown => "unknown".to_owned(),
    };
    let peers = if rule.peers.is_empty() { "anyone".to_owned() } else { text::set(rule.peers.iter().map(peer)) };
    format!("({})", options(&[("with", Some(peers)), ("ports", Some(text::set(rule.ports.iter().map(port))))]))
}

/// `all pods`, or `pods with app=cart`.
pub fn selected(what: &str, selector: &LabelSelector) -> String {
    if selector.requirements.is_empty() { format!("all {what}") } else { format!("{what} with {selector}") }
}

fn rule(rule: &TrafficRule) -> String {
    let source = |it: &SourceMatch| {
        let [namespace, name] = [&it.namespace, &it.name].map(|part| part.as_deref().unwrap_or("(all)"));
        format!("{} {namespace}/{name}", if it.is_gateway { "Gateway" } else { "ServiceAccount" })
    };
    let clients =
        rule.sources.as_ref().map_or("any client".to_owned(), |all| format!("[{}]", text::set(all.iter().map(source))));
    let all = [
        ("from", Some(clients)),
        ("except", Some(text::set(rule.not_sources.iter().map(source)))),
        ("with", Some(conditions(rule))),
    ];
    format!("({})", options(&all))
}

fn conditions(rule: &TrafficRule) -> String {
    let path = |range: &PathRange| match range {
        PathRange::Exact(path) => format!("={path}"),
        PathRange::Prefix(path) => path.clone(),
        PathRange::Unknown => "unknown".to_owned(),
    };
    let http = rule.http.as_deref();
    let traffic = options(&[
        ("ports", Some(text::set(&rule.ports))),
        ("notPorts", Some(text::set(&rule.not_ports))),
        ("protocol", http.map(|_| "HTTP".to_owned())),
        ("on", rule.is_for_http_listeners.then(|| "all HTTP listeners".to_owned())),
        ("hosts", http.map(|it| text::set(&it.hosts))),
        ("notHosts", http.map(|it| text::set(&it.not_hosts))),
        ("methods", http.map(|it| text::set(&it.methods))),
        ("notMethods", http.map(|it| text::set(&it.not_methods))),
        ("paths", http.map(|it| text::set(it.paths.iter().map(path)))),
        ("notPaths", http.map(|it| text::set(it.not_paths.iter().map(path)))),
    ]);
    Vec::from_iter([traffic, client_conditions(rule)].into_iter().filter(|it| !it.is_empty())).join("; ")
}

/// The conditions of a rule on the client's address and headers. The text is empty if it has none.
pub fn client_conditions(rule: &TrafficRule) -> String {
    // A value may be a credential.
    let header = |it: &HeaderCondition| {
        it.value.as_ref().map_or(it.name.clone(), |value| format!("{}={}", it.name, text::digest(value.as_bytes())))
    };
    let http = rule.http.as_deref();
    options(&[
        ("clientAddresses", Some(text::ranges(&rule.clients))),
        ("notClientAddresses", Some(text::ranges(&rule.not_clients))),
        ("headers", http.map(|it| text::set(it.headers.iter().map(header)))),
        ("notHeaders", http.map(|it| text::set(it.not_headers.iter().map(header)))),
    ])
}
