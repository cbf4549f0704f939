//! Describes the AuthorizationPolicies of Gateways and IngressClasses.
//!
//! Requests show the conditions on ports, hosts, methods and paths. The client is assumed to pass the conditions on its
//! address and headers, so the table is built without them, and they are listed as restrictions of each request.

use std::sync::Arc;

use meshgate_core::resource::{AuthorizationPolicy, Resource};
use meshgate_core::snapshot::{AuthorizationTarget, InspectedRequest, Key, RequestMatch, SnapshotId, TrafficRule};
use meshgate_core::table::Table;

use super::authorization::client_conditions;
use super::clients::{ALLOWED, DENIED};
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

fn only_client_conditions(rule: &TrafficRule) -> TrafficRule {
    let mut http = RequestMatch::default();
    if let Some(declared) = &rule.http {
        http.headers.clone_from(&declared.headers);
        http.not_headers.clone_from(&declared.not_headers);
    }
    let mut only = TrafficRule::default();
    only.clients.clone_from(&rule.clients);
    only.not_clients.clone_from(&rule.not_clients);
    only.http = Some(Arc::new(http));
    only
}

/// A table that has nothing but one rule of a policy, and so tells whether that rule applies.
fn table_of(key: &Key, policy: &AuthorizationPolicy, rule: TrafficRule) -> Table {
    let mut policy = policy.clone();
    policy.rules.rules = vec![rule];
    let resource = Arc::new(Resource::AuthorizationPolicy(policy));
    Table::default().apply(SnapshotId::default(), &[(key.clone(), Some(resource))]).0
}

/// The rules of the enforced policies of one Gateway or class.
#[derive(Default)]
pub struct GatewayRules(Vec<Rule>);

struct Rule {
    denies: bool,
    /// The conditions that requests show.
    traffic: TrafficRule,
    /// A table whose only rule is `traffic`.
    table: Table,
    /// The conditions on the client's address and headers.
    clients: Arc<TrafficRule>,
    /// The text of `clients`, which is empty if the rule is for any client.
    text: String,
}

impl GatewayRules {
    /// Adds the rules of a policy.
    pub fn add(&mut self, key: &Key, policy: &AuthorizationPolicy) {
        self.0.extend(policy.rules.rules.iter().map(|rule| Rule {
            denies: policy.rules.denies,
            traffic: without_client_conditions(rule),
            table: table_of(key, policy, without_client_conditions(rule)),
            clients: Arc::new(only_client_conditions(rule)),
            text: client_conditions(rule),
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
        let is_denied = |rule: &Rule| rule.table.authorize_entering(gateway, port).of_bytes().denial.is_some();
        let applies = |rule: &Rule| is_denied(rule) == rule.denies;
        self.describe(port, applies, facts);
    }

    fn describe(&self, port: u16, applies: impl Fn(&Rule) -> bool, facts: &mut Facts) {
        let rules = self.0.iter().filter(|rule| rule.traffic.has_port(port) && applies(rule));
        let (denying, allowing): (Vec<_>, Vec<_>) = rules.partition(|rule| rule.denies);
        for rule in denying {
            facts.restriction(DENIED, rule.text.clone());
            facts.clients.denied.push(Arc::clone(&rule.clients));
        }
        if allowing.iter().all(|rule| !rule.text.is_empty()) {
            facts.restriction(ALLOWED, text::set(allowing.iter().map(|rule| format!("({})", rule.text))));
            facts.clients.allowed.extend(allowing.iter().map(|rule| Arc::clone(&rule.clients)));
        }
    }
}
