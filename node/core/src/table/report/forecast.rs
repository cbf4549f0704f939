//! Predicts the response to a routed request without sending it, for `meshctl explain`.
//!
//! It runs the admission plan that the proxy runs, and lists what may come of each need instead of fulfilling it.

use std::net::IpAddr;

use http::header::CONTENT_LENGTH;
use http::{HeaderMap, StatusCode, request};

use super::standbys::after_move;
use crate::admission::{
    ErrorResponse, Need, Page, Phase, Progress, Request, Run, check_unrouted, denied, why_not_exempt,
};
use crate::evaluate::Plan;
use crate::local_reply::{self, LocalReply};
use crate::sanitize::Canonical;
use crate::snapshot::{Authorities, Backend, BackendTarget, ExternalTarget, InspectedRequest, Key, Kind, Transport};
use crate::table::{
    AppliedPolicy, Denial, Endpoint, Flow, Matched, Origin, PolicyLine, RequestHead, Ruling, ServicePort, Table,
    public_port,
};

/// The status and reason of a local reply.
pub type Reply = (u16, &'static str);

pub(super) fn summary(reply: LocalReply) -> Reply {
    (reply.status.as_u16(), reply.reason)
}

/// The response that a request would get.
#[derive(Debug, Default, PartialEq)]
pub struct Forecast {
    /// The local reply; `None` if the request can reach a pod. If the backends of a rule lead to different local
    /// replies, it is the one of the backend with the highest weight.
    pub reply: Option<Reply>,
    /// Other local replies that the request can get.
    pub possible: Vec<PossibleReply>,
}

/// A local reply that depends on chance, or on something that the table and the request do not show.
#[derive(Clone, Debug, PartialEq)]
pub struct PossibleReply {
    /// The reply.
    pub reply: Reply,
    /// When the client gets it, such as `if the credentials are wrong`.
    pub condition: String,
    /// The percentage of requests that get it, if backend weights decide that.
    pub percent: Option<f64>,
}

/// A sanitized request and the rule that it matched.
pub(super) struct RoutedRequest<'a> {
    pub(super) table: &'a Table,
    pub(super) gateway: &'a Key,
    pub(super) port: u16,
    pub(super) matched: Matched<'a>,
    pub(super) parts: &'a request::Parts,
    pub(super) canonical: &'a Canonical,
    /// The client's address, as reported by trusted proxies if there are any.
    pub(super) client: Option<IpAddr>,
    /// Whether the client uses TLS, which a trusted proxy may have terminated.
    pub(super) secure: bool,
    /// Whether this peer terminates the client's TLS.
    pub(super) tls: bool,
    /// The result of its request rules.
    pub(super) plan: Option<Plan<'a>>,
    /// The rules of the listener's filters.
    pub(super) before_routing: Vec<Matched<'a>>,
    /// The reply of the table, if `matched` is the listener's rule for requests without a route.
    pub(super) unrouted: Option<LocalReply>,
    /// The AuthorizationPolicies and NetworkPolicies that have decided about it.
    pub(super) deciding: std::cell::RefCell<Vec<PolicyLine>>,
}

impl Forecast {
    /// The response to a request that has no rule at all.
    pub(super) fn unrouted(table: &Table, gateway: &Key, client: Option<IpAddr>, headers: &HeaderMap) -> Self {
        let mut forecast = Forecast { reply: Some(summary(local_reply::no_route())), possible: Vec::new() };
        match table.gateway_traffic(gateway).map(|traffic| check_unrouted(traffic, client, headers)) {
            Some(Err(reply)) => forecast.reply = Some(summary(reply)),
            Some(Ok(Some(Need::Address { refusal, condition }))) => {
                let condition = condition.to_owned();
                forecast.possible.push(PossibleReply { reply: summary(*refusal), condition, percent: None });
            }
            _ => {}
        }
        forecast
    }
}

impl RoutedRequest<'_> {
    pub(super) fn prediction(&self) -> Prediction<'_> {
        let rewritten = self.plan.as_ref().and_then(|plan| plan.path.as_ref());
        Prediction {
            request: self,
            parts: self.parts.clone(),
            path: rewritten.unwrap_or(&self.canonical.path).clone(),
            may_have_password: false,
            may_have_claims: false,
            rules: None,
            progress: Progress::default(),
            passed: &[],
            possible: Vec::new(),
        }
    }

    pub(super) fn forecast(&self) -> Forecast {
        let mut prediction = self.prediction();
        let reply = prediction.serve().err().map(|reply| {
            prediction.consider_browser(&reply);
            prediction.consider_error_backend(&reply);
            prediction.after_error_pages(reply)
        });
        if let Some(pages) = prediction.progress.error_pages().filter(|pages| pages.intercept && reply.is_none())
            && !prediction.has_error_backend()
        {
            let condition = format!("if the backend responds with one of {:?}", pages.codes);
            prediction.may_get(local_reply::NO_ERROR_PAGE, condition);
        }
        Forecast { reply, possible: prediction.possible }
    }

    /// Adds to the line of each policy why its exemption does not apply to the request.
    pub(super) fn note_lost_exemptions(&self, lines: &mut [PolicyLine]) {
        let request = Prediction { rules: self.plan.as_ref(), ..self.prediction() };
        for line in lines {
            let policy = self.matched.action.sources().find(|source| source.applied.key == line.object);
            let why = policy.and_then(|it| {
                why_not_exempt(self.table, it.applied.scope, &it.details.access, &self.matched, &request)
            });
            line.restrictions.extend(why.map(|why| format!("this request is not exempt, because {why}")));
        }
    }

    fn flow_to<'f>(&'f self, endpoint: &'f Endpoint) -> Flow<'f> {
        let origin = match self.client.filter(|_| self.is_captured()) {
            Some(client) => Origin::Client(client),
            None => Origin::Gateways(std::slice::from_ref(self.gateway)),
        };
        let (to, node) = (endpoint.address, endpoint.node.as_deref());
        Flow { origin, to, transport: Transport::Tcp, node, to_own_node: false }
    }

    fn authorize(&self, endpoint: &Endpoint, path: &str, headers: &HeaderMap) -> Result<(), Denial> {
        if !self.table.has_policies(self.is_captured()) {
            return Ok(());
        }
        let flow = self.flow_to(endpoint);
        let sent = InspectedRequest::new(self.parts.method.as_str(), path, Some(headers));
        self.record("pod", self.table.authorize(&flow, None).of_request(sent))
    }

    /// Whether an endpoint picker has an endpoint at which policies admit the call.
    fn reaches_picker(&self, picker: &BackendTarget) -> bool {
        let BackendTarget::Service { service, port } = picker else { return false };
        let headers = HeaderMap::new();
        self.table.service(service, *port).into_iter().flat_map(|port| &port.endpoints).any(|endpoint| {
            let call = InspectedRequest::new("POST", crate::picker::PROCESS, Some(&headers));
            !self.table.has_policies(self.is_captured())
                || self.record("picker", self.table.authorize(&self.flow_to(endpoint), None).of_request(call)).is_ok()
        })
    }

    /// Notes which policy has made a decision, and returns that decision.
    pub(super) fn record(&self, scope: &'static str, ruling: &Ruling) -> Result<(), Denial> {
        let effect = match ruling.denial {
            None => "allows this request",
            Some(Denial::Ingress) if !self.is_captured() && !ruling.is_silent_denial() => {
                "denies this request, unless an ipBlock has the sending node"
            }
            Some(_) => "denies this request",
        };
        let line = |policy: &Key| PolicyLine {
            object: policy.clone(),
            scope,
            restrictions: vec![effect.to_owned()],
            problem: None,
        };
        let mut known = self.deciding.borrow_mut();
        let new = ruling.policy.as_deref().map(line).filter(|line| !known.contains(line));
        known.extend(new);
        ruling.result()
    }

    pub(super) fn is_captured(&self) -> bool {
        self.gateway.kind == Kind::Frontend
    }
}

/// An explained request on its way through the plan.
#[derive(Clone)]
pub(super) struct Prediction<'a> {
    pub(super) request: &'a RoutedRequest<'a>,
    /// The head, with the changes of the steps so far.
    pub(super) parts: request::Parts,
    /// The path, likewise.
    pub(super) path: String,
    /// A password may have admitted the client in place of an authorization service.
    pub(super) may_have_password: bool,
    /// A token or a session may have been verified.
    pub(super) may_have_claims: bool,
    /// The result of the request rules, once the request is routed.
    rules: Option<&'a Plan<'a>>,
    pub(super) progress: Progress<'a>,
    /// The policies that have admitted the request on another rule.
    passed: &'a [AppliedPolicy],
    possible: Vec<PossibleReply>,
}

/// Takes the need or the refusal of each step. The request goes on unless it returns a reply.
pub(super) type StepHandler<'h, 'a> =
    &'h mut dyn FnMut(&mut Prediction<'a>, Result<Need<'a>, LocalReply>) -> Result<(), LocalReply>;

impl Request for Prediction<'_> {
    fn parts(&self) -> &request::Parts {
        &self.parts
    }

    fn canonical(&self) -> &Canonical {
        self.request.canonical
    }

    fn client(&self) -> Option<IpAddr> {
        self.request.client
    }

    fn has_tls(&self) -> bool {
        self.request.tls
    }

    fn is_secure(&self) -> bool {
        self.request.secure
    }

    fn has_https_listener(&self) -> bool {
        self.request.table.serves_https(self.request.gateway, &self.request.canonical.host)
    }

    fn is_from_mesh(&self) -> bool {
        self.request.is_captured()
    }

    fn public_port(&self) -> u16 {
        public_port(self.request.port, self.request.tls, self.request.secure)
    }

    fn declared_length(&self) -> u64 {
        self.parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok()).unwrap_or(0)
    }

    fn evaluated_rules(&self) -> Option<&Plan<'_>> {
        self.rules
    }

    fn has_valid_password(&self) -> bool {
        false
    }
}

impl<'a> Prediction<'a> {
    pub(super) fn may_get(&mut self, reply: LocalReply, condition: impl Into<String>) {
        let reply = self.after_error_pages(reply);
        let possible = PossibleReply { reply, condition: condition.into(), percent: None };
        if !self.possible.contains(&possible) {
            self.possible.push(possible);
        }
    }

    /// The error page for a reply of the current step.
    pub(super) fn page(&self, reply: &LocalReply) -> Option<Page<'a>> {
        let response = ErrorResponse::Local(reply.reason);
        self.progress.page(self.request.matched.action, self, reply.status.as_u16(), response)
    }

    /// Whether an error backend's response replaces a reply of the current step.
    fn asks_error_backend(&self, reply: &LocalReply) -> bool {
        matches!(self.page(reply), Some(Page::Response(_)))
    }

    fn has_error_backend(&self) -> bool {
        self.request.table.error_backend(self.request.matched.action).is_some()
    }

    fn consider_error_backend(&mut self, reply: &LocalReply) {
        if self.asks_error_backend(reply) && self.has_error_backend() {
            self.may_get(reply.clone(), "as a page of the error backend, which may change the status");
        }
    }

    /// What the client gets for a reply of the current step. An error backend is expected to repeat the status.
    fn after_error_pages(&self, reply: LocalReply) -> Reply {
        let lacks_page = self.asks_error_backend(&reply) && !self.has_error_backend();
        summary(if lacks_page { local_reply::NO_ERROR_PAGE } else { reply })
    }

    fn run(&mut self, rule: &'a Matched<'a>, phase: Phase) -> Result<(), LocalReply> {
        self.run_with(rule, phase, &mut |prediction, step| prediction.consider(step?))
    }

    pub(super) fn run_with(
        &mut self,
        rule: &'a Matched<'a>,
        phase: Phase,
        handle: StepHandler<'_, 'a>,
    ) -> Result<(), LocalReply> {
        let RoutedRequest { table, gateway, .. } = self.request;
        let mut run =
            Run::new(table, table.gateway_plan(gateway, rule.route), rule, phase, self.progress).skipping(self.passed);
        loop {
            let outcome = run.next_need(self);
            self.progress = run.progress();
            let Some(step) = outcome.transpose() else { return Ok(()) };
            handle(self, step)?;
        }
    }

    fn serve(&mut self) -> Result<(), LocalReply> {
        self.admit(&mut |prediction, step| prediction.consider(step?))?;
        self.dispatch()
    }

    /// Runs everything before the choice of a backend.
    pub(super) fn admit(&mut self, handle: StepHandler<'_, 'a>) -> Result<(), LocalReply> {
        let request = self.request;
        for rule in &request.before_routing {
            self.run_with(rule, Phase::ListenerFilter, handle)?;
        }
        self.rules = request.plan.as_ref();
        if request.unrouted.as_ref().is_none_or(|reply| reply.status == StatusCode::NOT_FOUND) {
            self.run_with(&request.matched, Phase::Admission, handle)?;
        }
        match &request.unrouted {
            Some(reply) => Err(reply.clone()),
            None if request.matched.action.broken => Err(local_reply::RULE_BROKEN),
            None => Ok(()),
        }
    }

    /// Follows the request to every backend that can be chosen.
    fn dispatch(&mut self) -> Result<(), LocalReply> {
        let action = self.request.matched.action;
        let parts = self.parts.clone();
        let path = self.path.clone();
        let mut send = |(index, backend)| {
            let result = self.send(index, backend);
            self.parts.clone_from(&parts);
            self.path.clone_from(&path);
            (backend, result)
        };
        let standbys = Vec::from_iter(action.standbys().map(&mut send));
        let weighted = action.backends.iter().enumerate().filter(|(_, backend)| backend.weight > 0).map(send);
        let results = Vec::from_iter(weighted.map(|(backend, result)| (backend, after_move(result, &standbys))));
        for (standby, result) in &standbys {
            let Some(reply) = result.clone().err().filter(|it| it.reason != local_reply::NO_ENDPOINTS.reason) else {
                continue;
            };
            self.may_get(reply, format!("if it moves to the standby {}", standby.target.reference()));
        }
        let (_, heaviest) = results.iter().max_by_key(|(backend, _)| backend.weight).ok_or(local_reply::NO_BACKEND)?;
        let result = if results.iter().any(|(_, result)| result.is_ok()) { Ok(()) } else { heaviest.clone() };
        let shown = result.clone().err().map(|reply| self.after_error_pages(reply));
        let total: f64 = results.iter().map(|(backend, _)| f64::from(backend.weight)).sum();
        for (backend, other) in results {
            let other = other.err().map(|reply| self.after_error_pages(reply));
            let Some(reply) = other.filter(|_| other != shown) else { continue };
            let condition = format!("if the backend {} is chosen", backend.target.reference());
            let percent = Some(100.0 * f64::from(backend.weight) / total);
            self.possible.push(PossibleReply { reply, condition, percent });
        }
        result
    }

    fn send(&mut self, index: usize, backend: &Backend) -> Result<(), LocalReply> {
        let RoutedRequest { table, matched, .. } = self.request;
        let destination = table.resolve_or_fallback(matched.action, backend)?;
        self.run(matched, Phase::Forwarding(index))?;
        self.pass_producer_rules(destination.0)?;
        match destination {
            (_, Some(port)) => self.send_to_service(backend, port),
            (BackendTarget::External(target), None) => self.send_outside(target),
            (_, None) => Err(local_reply::BACKEND_INVALID),
        }
    }

    /// Runs the restrictions of the routes that protect a backend's pods.
    fn pass_producer_rules(&mut self, backend: &BackendTarget) -> Result<(), LocalReply> {
        let RoutedRequest { table, gateway, port, client, matched: own, .. } = *self.request;
        let canonical = Canonical { path: self.path.clone(), ..self.request.canonical.clone() };
        let parts = self.parts.clone();
        for rule in table.producer_rules(
            gateway,
            port,
            own.route,
            backend,
            &RequestHead::new(&canonical, &parts, None, None),
        )? {
            let request = RoutedRequest {
                table,
                gateway: rule.frontend,
                port: rule.port,
                matched: rule.matched,
                parts: &parts,
                canonical: &canonical,
                client,
                secure: false,
                tls: false,
                plan: None,
                before_routing: Vec::new(),
                unrouted: None,
                deciding: Default::default(),
            };
            let mut prediction = request.prediction();
            prediction.passed = own.action.policies.as_ref().map_or(&[], |policies| &policies.layers);
            let result = prediction.run(&request.matched, Phase::Producer);
            self.possible.append(&mut prediction.possible);
            result?;
            // Without headers, the match fails if it reads any header that the rule sets.
            if !own.holds_after_producer(&request.matched, &HeaderMap::new()) {
                self.consider(Need::VerifiedMatch)?;
            }
        }
        Ok(())
    }

    fn send_to_service(&mut self, backend: &Backend, port: &ServicePort) -> Result<(), LocalReply> {
        let request = self.request;
        if let Some(Authorities::Bundles(keys)) = port.tls.as_ref().map(|tls| &tls.authorities)
            && keys.iter().all(|key| request.table.trust_bundle(key).is_none())
        {
            return Err(local_reply::BACKEND_UNTRUSTED);
        }
        if let Some(picker) = request.table.endpoint_picker(&backend.target).filter(|it| !it.fails_open) {
            if !request.reaches_picker(&picker.target) {
                return Err(local_reply::PICKER_UNAVAILABLE);
            }
            let condition = format!("if the endpoint picker {} fails", picker.target.reference());
            self.may_get(local_reply::PICKER_UNAVAILABLE, condition);
        }
        if port.endpoints.is_empty() {
            let end = request.table.end_of_wait(request.matched.action, backend);
            let (reply, condition) = end.ok_or(local_reply::NO_ENDPOINTS)?;
            self.may_get(reply, condition);
            return Ok(());
        }
        let denials: Vec<_> = port
            .endpoints
            .iter()
            .filter_map(|to| request.authorize(to, &self.path, &self.parts.headers).err())
            .collect();
        if denials.len() < port.endpoints.len()
            && let Some(policy) =
                port.endpoints.iter().find_map(|to| request.table.policy_on_sending_node(&request.flow_to(to)))
        {
            let condition = format!(
                "if no ipBlock of networkpolicy/{}/{} admits the address of the node that the client connects to",
                policy.namespace, policy.name
            );
            self.may_get(denied(Denial::Ingress.name()), condition);
        }
        // The proxy waits for an unknown pod, so that denial outlasts the others.
        let Some(denial) = denials.iter().find(|denial| **denial == Denial::UnknownPod).or(denials.first()) else {
            return Ok(());
        };
        let denying = denials.len();
        let all = port.endpoints.len();
        if denying == all {
            return Err(denied(denial.name()));
        }
        let name = backend.target.reference();
        let condition = format!("if every attempt goes to a pod of {name} that denies it ({denying} of {all} do)");
        self.may_get(denied(denial.name()), condition);
        Ok(())
    }

    /// Only the peer that serves a request knows the addresses of a host outside the cluster.
    fn send_outside(&mut self, target: &ExternalTarget) -> Result<(), LocalReply> {
        if target.refusal().is_some() {
            return Err(local_reply::ADDRESS_REFUSED);
        }
        if target.address().is_none() {
            self.may_get(local_reply::UNRESOLVED, format!("if DNS has no address for {}", target.host));
        }
        self.may_get(local_reply::ADDRESS_REFUSED, format!("if {} has no address that the class allows", target.host));
        Ok(())
    }
}
