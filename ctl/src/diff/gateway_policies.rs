//! Describes the AuthorizationPolicies of Gateways and IngressClasses.
//!
//! Requests show the conditions on ports, hosts, methods and paths. The client is assumed to pass the conditions on its
//! address and headers, so the table is built without them, and they are listed as restrictions of each request.

use std::sync::Arc;

use meshgate_core::resource::{AuthorizationPolicy, Resource};
use meshgate_core::snapshot::{AuthorizationRules, AuthorizationTarget, InspectedRequest, Key, TrafficRule};

use super::authorization::client_conditions;
use super::outcome::Facts;
use super::text;

/// The resource as it applies to a client that passes every condition on its address and headers.
pub fn for_admitted_client(resource: &Arc<Resource>) -> Arc<Resource> {
    let Resource::AuthorizationPolicy(policy) = &**resource else { return Arc::clone(resource) };
    let mut policy = AuthorizationPolicy::clone(policy);
    if matches!(policy.target, AuthorizationTarget::Gateways(_)) {
        let kept = policy.rules.rules.iter().filter(|it| !policy.rules.denies || client_conditions(it).is_empty());
        policy.rules.rules = kept.map(without_client_conditions).collect();
    }
    Arc::new(Resource::AuthorizationPolicy(policy))
}

fn without_client_conditions(rule: &TrafficRule) -> TrafficRule {
    let mut rule = rule.clone();
    rule.clients.clear();
    rule.not_clients.clear();
    if let Some(http) = rule.http.as_mut().map(Arc::make_mut) {
        http.headers.clear();
        http.not_headers.clear();
    }
    rule
}

/// The rules of the enforced policies of one Gateway or class.
#[derive(Default)]
pub struct GatewayRules(Vec<Rule>);

struct Rule {
    denies: bool,
    /// The conditions that requests show.
    traffic: TrafficRule,
    /// The conditions on the client's address and headers, if it has any.
    clients: String,
}

impl GatewayRules {
    /// Adds the rules of a policy.
    pub fn add(&mut self, policy: &AuthorizationRules) {
        self.0.extend(policy.rules.iter().map(|rule| Rule {
            denies: policy.denies,
            traffic: without_client_conditions(rule),
            clients: client_conditions(rule),
        }));
    }

    /// The rules for a port, without their conditions on the client.
    pub fn on_port(&self, port: u16) -> impl Iterator<Item = &TrafficRule> {
        self.0.iter().map(|rule| &rule.traffic).filter(move |rule| rule.has_port(port))
    }

    /// Adds the clients that may send a request.
    pub fn of_request(&self, port: u16, request: InspectedRequest<'_>, facts: &mut Facts) {
        let applies = |rule: &Rule| rule.traffic.http.as_ref().is_none_or(|http| http.selects(request, rule.denies));
        self.describe(port, applies, facts);
    }

    /// Adds the clients that may open a connection that is not read as HTTP.
    pub fn of_connection(&self, gateway: &Key, port: u16, facts: &mut Facts) {
        // A class passes TLS through on its HTTPS port.
        let is_http_port = gateway.namespace.is_empty() && port == 443;
        let applies = |rule: &Rule| {
            rule.traffic.http.is_none() || rule.denies && (is_http_port || !rule.traffic.is_for_http_listeners)
        };
        self.describe(port, applies, facts);
    }

    fn describe(&self, port: u16, applies: impl Fn(&Rule) -> bool, facts: &mut Facts) {
        let rules = self.0.iter().filter(|rule| rule.traffic.has_port(port) && applies(rule));
        let (denying, allowing): (Vec<_>, Vec<_>) = rules.partition(|rule| rule.denies);
        denying.iter().for_each(|rule| facts.restriction("denied clients", rule.clients.clone()));
        if allowing.iter().all(|rule| !rule.clients.is_empty()) {
            facts.restriction("allowed clients", text::set(allowing.iter().map(|rule| format!("({})", rule.clients))));
        }
    }
}
