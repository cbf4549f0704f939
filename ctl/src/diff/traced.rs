//! Turns the trace of a request through a side's admission plan into its outcome.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use meshgate_core::resource::{AuthorizationPolicy, Resource};
use meshgate_core::snapshot::rules::Statement;
use meshgate_core::snapshot::{AppProtocol, Backend, BackendTarget, Filter, InspectedRequest, Key, Kind};
use meshgate_core::table::{Branch, Matched, Trace};

use super::config::Config;
use super::outcome::{
    self, Aspect, BACKEND, BODY, CLIENT_ONLY, Ending, Facts, INGRESS_HEADERS, LOCATION, Outcome, PATH, REMOVED,
    REQUEST_ID,
};
use super::probes::Probe;
use super::settings::Spoken;
use super::sites::Site;
use super::{authorization, restrictions, settings, text};

/// Traces requests on one side.
pub struct Tracer<'c> {
    config: &'c Config,
    /// The settings of the Gateways and routes that have any.
    resources: HashMap<&'c Key, Facts>,
    /// The enforced AuthorizationPolicies for pods, by namespace.
    pod_policies: BTreeMap<&'c str, Vec<&'c AuthorizationPolicy>>,
}

impl<'c> Tracer<'c> {
    /// Prepares for a side.
    pub fn new(config: &'c Config) -> Self {
        let mut tracer = Tracer { config, resources: HashMap::new(), pod_policies: BTreeMap::new() };
        for (key, resource) in &config.resources {
            match &**resource {
                Resource::Gateway(_) | Resource::Route(_) => {
                    tracer.resources.insert(key, settings::of_resource(resource));
                }
                Resource::AuthorizationPolicy(policy) if !policy.audit => {
                    tracer.pod_policies.entry(&key.namespace).or_default().push(policy);
                }
                _ => {}
            }
        }
        tracer
    }

    /// What happens to a request at one Gateway of a site. Returns `None` if it is not a valid request.
    pub fn outcome(&self, site: &Site, gateway: Option<&Key>, probe: &Probe) -> Option<Outcome> {
        // Unlike HTTP/1.1, this version needs no `Host` besides the URL.
        let request = http::Request::builder().version(http::Version::HTTP_2);
        let mut request = request.method(probe.method.as_str()).uri(site.url(probe));
        for (name, value) in &probe.headers {
            request = request.header(name, value.as_bytes());
        }
        let (parts, ()) = request.body(()).ok()?.into_parts();
        let Some(gateway) = gateway else { return Some(site.unserved(probe)) };
        let sni = site.entrance.tls.then_some(site.name.as_str());
        let successor = self.config.table.successor_of(gateway, site.entrance.port, &parts, sni);
        let serving = successor.as_ref().map_or(gateway, |successor| &successor.gateway);
        let port = successor.as_ref().map_or(site.entrance.port, |successor| successor.port);
        let mut outcome = None;
        let table = &self.config.table;
        table.trace(serving, port, parts, &mut |trace| {
            let facts = &mut outcome.insert(self.describe(site, serving, trace)).facts;
            if let Some((rules, matched)) = self.config.gateway_rules.get(serving).zip(trace.rule) {
                let path = probe.target.split('?').next().unwrap_or_default();
                let headers = http::HeaderMap::new();
                let request = InspectedRequest::new(&probe.method, path, Some(&headers)).with_host(Some(&site.name));
                rules.of_request(port, request, facts);
                let is_verified =
                    |name: &str| matched.sets_header(name) || table.is_identity_header(serving, &matched, name);
                facts.clients.note_headers(is_verified);
            }
        });
        let mut outcome = outcome?;
        if let Some(service) = self.config.services.get(gateway).filter(|_| outcome.ending != Ending::NoRoute) {
            restrictions::of_service(service, &mut outcome.facts);
        }
        Some(outcome)
    }

    fn describe(&self, site: &Site, gateway: &Key, trace: &Trace<'_>) -> Outcome {
        let table = &self.config.table;
        let is_forwarded = trace.branches.iter().any(|branch| branch.reply.is_none());
        let reply = trace.branches.iter().find_map(|branch| branch.reply.as_ref()).filter(|_| !is_forwarded);
        let mut outcome = Outcome::new(reply.map_or(Ending::Forwarded, |it| Ending::of(it.status.as_u16(), it.reason)));
        outcome.rule = trace.rule.as_ref().map(text::rule);
        outcome.has_listener = trace.listener.is_some();
        if outcome.ending == Ending::NoRoute {
            self.of_unrouted(trace, &mut outcome.facts);
            return outcome;
        }
        outcome.is_ingress = trace.rule.is_some_and(|rule| rule.route.kind == Kind::Ingress);
        let facts = &mut outcome.facts;
        // Other requests may pass a condition that has stopped this one.
        let mut conditions = trace.statements.iter().filter(|it| matches!(it, Statement::If(..)));
        let is_conditional =
            !is_forwarded && conditions.any(|it| it.restricts() && settings::root_redirect(it).is_none());
        if let Some(rule) = trace.rule.filter(|_| is_conditional) {
            let all = text::fingerprint(&(&rule.action.filters, &rule.action.backends));
            facts.setting("filters and backends behind a condition", all);
        }
        // A reply that precedes every check, such as a redirect to HTTPS, is the same for all clients.
        if is_forwarded || is_conditional || trace.branches.iter().any(|branch| branch.is_checked) {
            let is_redirect = reply.is_some_and(|reply| reply.status.is_redirection()) && !is_conditional;
            self.of_guards(trace, is_redirect, facts);
            if let Some(rule) = trace.rule.filter(|rule| !is_redirect || rule.route.kind != Kind::Ingress) {
                settings::of_error_pages(self.config, rule.action, facts);
                let filters = trace.guards.iter().flat_map(|guards| &guards.filters);
                let class = table.gateway_traffic(gateway);
                filters.clone().for_each(|filter| restrictions::of_limit_response(filter, rule.action, class, facts));
                outcome.budgets = filters.filter_map(|filter| restrictions::budget(filter, rule.route)).collect();
            }
        }
        settings::of_nodes(table.node_selector(gateway), facts);
        if let Some(listener) = trace.listener {
            settings::of_listener(table, listener, facts);
        }
        if is_forwarded || trace.rule.is_some_and(|rule| rule.request_rules().is_some()) {
            settings::of_statements(&trace.statements, facts);
        }
        if is_forwarded || trace.branches.iter().any(|branch| branch.body.as_ref().is_some_and(|it| !it.is_empty())) {
            settings::of_substitutions(&trace.statements, facts);
        }
        if let Some(rule) = trace.rule.filter(|_| is_forwarded || is_conditional) {
            settings::of_rule(rule.action, &trace.settings, facts);
            settings::of_behavior(rule.action, table.gateway_plan(gateway, rule.route), facts);
            trace.exempting.iter().for_each(|policy| restrictions::of_exempting(policy, facts));
        } else {
            restrictions::of_body_limit(checked_body_limit(trace), facts);
        }
        if let Some(rule) = trace.rule {
            self.of_any_rule(gateway, &rule, trace, facts);
            if is_forwarded {
                settings::of_canary(rule.action, facts);
            } else if let Some(branch) = trace.branches.first().filter(|_| !is_conditional) {
                settings::of_reply(self.config, branch, facts);
            }
        }
        self.of_branches(site, gateway, trace, facts);
        outcome
    }

    /// Adds the settings that apply whether the rule forwards or responds itself.
    fn of_any_rule(&self, gateway: &Key, rule: &Matched<'_>, trace: &Trace<'_>, facts: &mut Facts) {
        let plan = self.config.table.gateway_plan(gateway, rule.route);
        settings::of_trace_method(rule.action, plan, facts);
        facts.setting("access log", if rule.action.is_logged() { "" } else { "off" }.to_owned());
        settings::of_cors_handling(rule.action, plan, &trace.branches, facts);
        [gateway, rule.route].iter().filter_map(|key| self.resources.get(key)).for_each(|it| facts.merge(it.clone()));
    }

    /// Adds the checks that precede the 404 for a request without a route, and the content of that response.
    fn of_unrouted(&self, trace: &Trace<'_>, facts: &mut Facts) {
        self.of_guards(trace, false, facts);
        trace.listener.into_iter().for_each(|listener| settings::of_listener(&self.config.table, listener, facts));
        for branch in &trace.branches {
            headers(Aspect::ResponseHeader, &branch.response_headers, facts);
            settings::of_reply(self.config, branch, facts);
        }
    }

    fn of_guards(&self, trace: &Trace<'_>, is_redirect: bool, facts: &mut Facts) {
        // Of its own checks, an Ingress makes only that of the certificate before it redirects.
        let skips_own = is_redirect && trace.rule.is_some_and(|rule| rule.route.kind == Kind::Ingress);
        for (index, guards) in trace.guards.iter().enumerate() {
            let is_skipped = skips_own && index + 1 == trace.guards.len();
            let filters = guards.filters.iter().copied();
            let filters =
                Vec::from_iter(filters.filter(|it| !is_skipped || matches!(it, Filter::ClientCertificate(_))));
            restrictions::of_filters(self.config, &filters, guards.access, facts);
        }
        restrictions::of_access_block(trace.access, facts);
    }

    fn of_branches(&self, site: &Site, gateway: &Key, trace: &Trace<'_>, facts: &mut Facts) {
        let is_forwarded = trace.branches.iter().any(|branch| branch.reply.is_none());
        let spoken = Spoken {
            protocol: trace.rule.and_then(|rule| match rule.route.kind {
                Kind::GrpcRoute => Some(AppProtocol::H2c),
                _ => rule.action.backend_protocol(),
            }),
            uses_unverified_tls: trace.rule.is_some_and(|rule| rule.action.uses_unverified_tls()),
        };
        let describe = |branch: &Branch<'_>| (destination(branch), self.of_branch(site, gateway, branch, spoken));
        let mut branches = Vec::from_iter(trace.branches.iter().map(describe));
        let weights = trace.branches.iter().map(|branch| branch.backend.map_or(1, |backend| backend.weight));
        if is_forwarded || branches.len() > 1 {
            let names = branches.iter().map(|(name, _)| name.as_str());
            facts.add(Aspect::Backend, BACKEND, outcome::shares(names.zip(weights.clone())));
        }
        let standbys = branches.iter().zip(weights.clone()).filter(|(_, weight)| *weight == 0);
        facts.add(
            Aspect::Backend,
            "standby",
            Vec::from_iter(standbys.map(|((name, _), _)| name.as_str())).join(", then "),
        );
        // One Service may be listed twice, with different filters.
        if branches.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() < branches.len() {
            let total: f64 = weights.clone().map(f64::from).sum();
            for ((name, _), weight) in branches.iter_mut().zip(weights) {
                *name = format!("{name} {}", outcome::percent(f64::from(weight) / total));
            }
        }
        match branches.as_mut_slice() {
            [(_, only)] => facts.merge(std::mem::take(only)),
            several => facts.merge_backends(several),
        }
    }

    fn of_branch(&self, site: &Site, gateway: &Key, branch: &Branch<'_>, spoken: Spoken) -> Facts {
        let mut facts = Facts::default();
        headers(Aspect::ResponseHeader, &branch.response_headers, &mut facts);
        if let Some(reply) = &branch.reply {
            let location = reply.location.as_ref().map(|to| String::from_utf8_lossy(to.as_bytes())).unwrap_or_default();
            let origin =
                if location.starts_with('/') && !location.starts_with("//") { site.origin() } else { String::new() };
            facts.add(Aspect::Target, LOCATION, format!("{origin}{location}"));
            let configured = branch.body.as_deref().filter(|body| !body.is_empty());
            facts.setting(BODY, configured.map(text::digest).unwrap_or_default());
            // A browser follows a cross-origin redirect, even one to HTTPS, only if it has CORS headers.
            let of_reply = branch.applied.iter().copied().filter(|filter| match filter {
                Filter::Cors(_) => true,
                Filter::Compress(_) => configured.is_some(),
                _ => false,
            });
            settings::of_applied(self.config, &Vec::from_iter(of_reply), &mut facts);
            return facts;
        }
        facts.add(Aspect::Target, PATH, branch.target.clone());
        let forwarding = self.config.table.gateway_traffic(gateway).and_then(|traffic| traffic.forwarding.as_ref());
        let client_only = forwarding.is_some_and(|it| it.hide_chain).then_some(&CLIENT_ONLY);
        let mut request_headers = branch.request_headers.clone();
        if let Some((_, client)) = client_only.filter(|_| branch.has_ingress_headers) {
            // The chain is shortened before another header is set from it.
            let values = request_headers.iter_mut().flat_map(|(_, values)| values);
            values.for_each(|value| *value = value.replace("$http_x_forwarded_for", client));
        }
        headers(Aspect::RequestHeader, &request_headers, &mut facts);
        let implied = INGRESS_HEADERS.iter().chain(client_only).filter(|_| branch.has_ingress_headers);
        for (name, value) in implied.chain(branch.has_request_id.then_some(&REQUEST_ID)) {
            if branch.request_headers.iter().all(|(changed, _)| changed != name) {
                facts.add(
                    Aspect::RequestHeader,
                    name,
                    value.replace("$scheme", if branch.is_secure { "https" } else { "http" }),
                );
            }
        }
        settings::of_applied(self.config, &branch.applied, &mut facts);
        if let Some(backend) = branch.backend {
            restrictions::of_filters(self.config, &Vec::from_iter(&backend.filters), None, &mut facts);
            settings::of_backend(self.config, &backend.target, spoken, &mut facts);
            self.of_pod_policies(gateway, backend, &mut facts);
        }
        facts
    }

    /// A policy that names Gateways treats a route differently once another Gateway serves it.
    fn of_pod_policies(&self, gateway: &Key, backend: &Backend, facts: &mut Facts) {
        let BackendTarget::Service { service, .. } = &backend.target else { return };
        for policy in self.pod_policies.get(&*service.namespace).into_iter().flatten() {
            authorization::of_gateway(gateway, policy, facts);
        }
    }
}

/// The smallest limit that a request's declared length was checked against. A reply may precede some of the rule's.
fn checked_body_limit(trace: &Trace<'_>) -> Option<u64> {
    let applied = trace.branches.iter().flat_map(|branch| &branch.applied);
    applied.filter_map(|filter| filter.body_limit()).min()
}

fn destination(branch: &Branch<'_>) -> String {
    match (&branch.reply, branch.backend) {
        (Some(reply), _) => format!("status {}", reply.status.as_u16()),
        (None, backend) => backend.map(|backend| text::target(&backend.target)).unwrap_or_default(),
    }
}

fn headers(aspect: Aspect, changes: &[(String, Vec<String>)], facts: &mut Facts) {
    for (name, values) in changes {
        let value = match values.as_slice() {
            [] => REMOVED.to_owned(),
            [only] if only.is_empty() => "(empty)".to_owned(),
            _ => values.join(", "),
        };
        facts.add(aspect, name, value);
    }
}
