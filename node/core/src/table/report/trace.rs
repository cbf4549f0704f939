//! Follows a request through the admission plan to each of its backends, for `meshctl diff` and `explain`.
//!
//! The client is assumed to pass every check of its address or credentials, and every backend to have a pod. The trace
//! lists those checks instead, so that it shows both who is admitted and what happens then.

use http::header::HOST;
use http::request;

use super::explain::{Sender, Sent};
use super::forecast::{Prediction, RoutedRequest};
use super::trace_headers::HeaderTrace;
use crate::admission::{Need, Page, Phase, is_exempt};
use crate::local_reply::{self, LocalReply};
use crate::snapshot::rules::Statement;
use crate::snapshot::{AccessRules, Authorities, Backend, BackendTarget, Filter, Key, Listener, PageContent};
use crate::table::{Matched, SettingLine, Table, forwarded_tls};
use crate::template::RequestVariables;

/// What happens to a request.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Trace<'a> {
    /// The listener whose TLS settings the client meets.
    pub listener: Option<&'a Listener>,
    /// The rule, if the request has a route.
    pub rule: Option<Matched<'a>>,
    /// The filters of the Gateway, of the policies that do not exempt the request, and of the rule.
    pub guards: Vec<Guards<'a>>,
    /// The filters of the policies that exempt the request.
    pub exempting: Vec<Guards<'a>>,
    /// The request rules in the blocks around the request.
    pub statements: Vec<&'a Statement>,
    /// The block whose `allow` and `deny` apply.
    pub access: &'a [Statement],
    /// The merged settings of the rule's policies.
    pub settings: Vec<SettingLine>,
    /// One for each backend that can be chosen and then for each standby, whose weight is 0, or a single one that ends
    /// before that choice. Never empty.
    pub branches: Vec<Branch<'a>>,
}

/// The filters of one Gateway, policy or rule.
#[derive(Debug)]
#[non_exhaustive]
pub struct Guards<'a> {
    /// The filters, of which only some restrict access.
    pub filters: Vec<&'a Filter>,
    /// How those of a policy combine.
    pub access: Option<&'a AccessRules>,
}

/// One way in which a request ends.
///
/// In header values, nginx's variables stand for what is unknown: `$http_NAME` is what the client has sent, and
/// `$upstream_http_NAME` is what the backend responds with.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Branch<'a> {
    /// The backend, if one was chosen.
    pub backend: Option<&'a Backend>,
    /// The local reply; `None` if the request is forwarded.
    pub reply: Option<LocalReply>,
    /// The body of that reply, if the configuration sets one.
    pub body: Option<Vec<u8>>,
    /// The Ingress's error backend whose response replaces that reply.
    pub error_backend: Option<&'a BackendTarget>,
    /// The page of a policy that replaces its body.
    pub error_page: Option<&'a PageContent>,
    /// Whether the request has met a check of its address or credentials.
    pub is_checked: bool,
    /// The path and query that the backend gets.
    pub target: String,
    /// Whether a rule has set that query, even if it equals the one that was sent.
    pub(super) has_rule_query: bool,
    /// The request headers that change, with their new values. An empty list means that the header is removed.
    pub request_headers: Vec<(String, Vec<String>)>,
    /// Likewise for the response, if its status is 200 or that of `reply`.
    pub response_headers: Vec<(String, Vec<String>)>,
    /// Whether the request gets the headers that ingress-nginx sets.
    pub has_ingress_headers: bool,
    /// Whether the request gets an ID.
    pub has_request_id: bool,
    /// Whether the client uses TLS, which a proxy may have terminated.
    pub is_secure: bool,
    /// The filters that have been applied, in order.
    pub applied: Vec<&'a Filter>,
}

impl Table {
    /// Traces a request with an absolute URL at one port of a Gateway or frontend, and passes the result to `read`. A
    /// host that has no listener there, or whose TLS is passed through, gets the reply for a request without a route.
    /// A request with `X-Forwarded-Proto: https` is assumed to come from a trusted proxy.
    pub fn trace(&self, gateway: &Key, port: u16, parts: request::Parts, read: &mut dyn FnMut(&Trace<'_>)) {
        let refusal =
            |reply| Trace { branches: vec![Branch { reply: Some(reply), ..Branch::default() }], ..Trace::default() };
        let sender = Sender::default();
        let is_terminated = forwarded_tls(&parts.headers) == Some(true);
        let is_tls = parts.uri.scheme_str() == Some("https");
        let sent = Sent::new(parts, &sender);
        let mut received = match self.receive(&sent, Some(gateway), port) {
            Ok(received) => received,
            Err(refused) => return read(&refusal(local_reply::refused(refused))),
        };
        if is_terminated {
            received.assume_terminated_tls();
        }
        let host = &received.canonical.host;
        let listener = self.select_listener(gateway, port, host);
        let Some((entry, listener)) = listener.filter(|_| self.passthrough(gateway, port, host).is_none()) else {
            return read(&refusal(local_reply::no_route()));
        };
        match self.select_rule(gateway, port, &sent, &received, &received.head(&sent, entry)) {
            Ok(selected) => {
                let routed = self.routed(gateway, port, &sent, &received, selected);
                let variables = received.variables(&sent, gateway, port, routed.matched.route);
                read(&Trace { listener: Some(listener), ..routed.trace(variables) });
            }
            Err(reply) => {
                let filters = self.gateway_traffic(gateway).map_or(&[][..], |traffic| &traffic.filters[..]);
                let headers = HeaderTrace::new(received.variables(&sent, gateway, port, gateway), None, is_tls);
                read(&Trace { listener: Some(listener), ..without_rule(reply, filters, headers) });
            }
        }
    }
}

/// The trace of a request that meets only the `filters` of its Gateway.
fn without_rule<'a>(reply: LocalReply, filters: &'a [Filter], mut headers: HeaderTrace<'_>) -> Trace<'a> {
    for filter in filters {
        if let Filter::ResponseDefaults(defaults) = filter {
            headers.response_defaults(defaults);
        }
    }
    let response_headers = headers.of_reply(reply.status.as_u16(), http::HeaderMap::new());
    Trace {
        guards: vec![Guards { filters: filters.iter().collect(), access: None }],
        branches: vec![Branch { reply: Some(reply), response_headers, ..Branch::default() }],
        ..Trace::default()
    }
}

impl<'a> RoutedRequest<'a> {
    pub(super) fn trace(&'a self, variables: RequestVariables<'a>) -> Trace<'a> {
        let plan = self.plan.as_ref();
        let action = self.matched.action;
        let mut prediction = self.prediction();
        let mut tracer = Tracer {
            branch: Branch { has_request_id: self.table.generates_request_id(self.gateway), ..Branch::default() },
            headers: HeaderTrace::new(variables, plan, self.tls),
            is_challenge: false,
        };
        let admitted = prediction.admit(&mut |prediction, step| tracer.follow(prediction, step));
        let (guards, exempting) = self.guards(&prediction, tracer.is_challenge);
        let mut branches = Vec::new();
        let backends = action.backends.iter().enumerate().filter(|(_, backend)| backend.weight > 0);
        let backends = backends.chain(action.standbys());
        for (index, backend) in backends.filter(|_| admitted.is_ok()) {
            let mut prediction = prediction.clone();
            let mut tracer = tracer.clone();
            tracer.branch.backend = Some(backend);
            let forwarded = self.resolves(backend).and_then(|()| {
                let phase = Phase::Forwarding(index);
                prediction.run_with(&self.matched, phase, &mut |prediction, step| tracer.follow(prediction, step))
            });
            branches.push(tracer.finish(&prediction, forwarded.err()));
        }
        if branches.is_empty() {
            branches.push(tracer.finish(&prediction, Some(admitted.err().unwrap_or(local_reply::NO_BACKEND))));
        }
        Trace {
            listener: None,
            rule: self.unrouted.is_none().then_some(self.matched),
            guards,
            exempting,
            statements: plan.iter().flat_map(|plan| plan.levels()).flatten().collect(),
            access: plan.map(|plan| plan.access()).unwrap_or_default(),
            settings: action.policies.iter().flat_map(|policies| policies.merged().lines(self.matched.route)).collect(),
            branches,
        }
    }

    /// Whether a backend or the rule's fallback exists, with or without pods, and has the CAs that its TLS needs.
    fn resolves(&self, backend: &Backend) -> Result<(), LocalReply> {
        let action = self.matched.action;
        let is_service = |target: &BackendTarget| matches!(target, BackendTarget::Service { .. });
        if action.filters.iter().any(|it| matches!(it, Filter::Fallback(to) if is_service(&to.target))) {
            return Ok(());
        }
        let (_, port) = self.table.resolve_or_fallback(action, backend)?;
        match port.and_then(|port| port.tls.as_ref()).map(|tls| &tls.authorities) {
            Some(Authorities::Bundles(keys)) if keys.iter().all(|key| self.table.trust_bundle(key).is_none()) => {
                Err(local_reply::BACKEND_UNTRUSTED)
            }
            _ => Ok(()),
        }
    }

    /// The filters that apply to the request, and the filters of the policies that exempt it.
    fn guards(&'a self, prediction: &Prediction<'_>, is_challenge: bool) -> (Vec<Guards<'a>>, Vec<Guards<'a>>) {
        let mut exempting = Vec::new();
        let own = |filters: &'a [Filter]| Guards { filters: filters.iter().collect(), access: None };
        let traffic = self.table.traffic(self.gateway, self.matched.route);
        let mut guards = Vec::from_iter(traffic.map(|traffic| own(&traffic.filters)));
        for rule in self.before_routing.iter().chain([&self.matched]) {
            let layers = rule.action.policies.iter().flat_map(|policies| policies.layers_with_access());
            for (layer, access) in layers {
                let exempts = is_exempt(self.table, layer.scope, access, rule, prediction);
                let list = if exempts { &mut exempting } else { &mut guards };
                let filters = layer.policy.filters.iter().filter(|filter| !(is_challenge && filter.authenticates()));
                list.push(Guards { filters: filters.collect(), access: Some(access) });
            }
            guards.push(own(&rule.action.filters));
        }
        (guards, exempting)
    }
}

/// Records the steps of one branch.
#[derive(Clone)]
struct Tracer<'a> {
    branch: Branch<'a>,
    headers: HeaderTrace<'a>,
    is_challenge: bool,
}

impl<'a> Tracer<'a> {
    /// The match has no wildcard arm, because a need that is left out would be a difference that nobody sees.
    fn follow(
        &mut self,
        prediction: &mut Prediction<'a>,
        step: Result<Need<'a>, LocalReply>,
    ) -> Result<(), LocalReply> {
        let need = match step {
            Err(reply) if asks_for_credentials(&reply) => {
                self.branch.is_checked = true;
                return Ok(());
            }
            step => step?,
        };
        match need {
            Need::Address { .. } | Need::ClientCertificate(_) | Need::ClientBudget(..) | Need::RateBudget(_) => {
                self.branch.is_checked = true;
            }
            Need::Password(..) | Need::OptionalPassword(_) | Need::ApiKey(..) | Need::Token(..) | Need::Claims(_) => {
                self.branch.is_checked = true;
            }
            Need::Session { .. } | Need::Login(_) | Need::Subrequest(_) | Need::ForwardAuth(_) => {
                self.branch.is_checked = true;
            }
            // A trace takes the request's identity headers for verified.
            Need::Authorization => prediction.authorize(&[])?,
            Need::Reauthorization(_) | Need::VerifiedMatch => {}
            Need::Logout(_) | Need::UnderscoreHeaders => prediction.consider(need)?,
            Need::Challenge => self.is_challenge = true,
            // They follow from the settings of the access filters.
            Need::SkipSubrequest(_) | Need::Reserve(_) | Need::RemoveCredentials => {}
            Need::RequestId => self.branch.has_request_id = true,
            Need::IngressHeaders => self.branch.has_ingress_headers = true,
            Need::PolicyHeaders(defaults) => self.headers.response_defaults(defaults),
            Need::RuleHeaders => self.headers.rules_for_backend()?,
            Need::Apply(filter) => {
                let host = prediction.parts.headers.get(HOST).cloned();
                prediction.consider(need)?;
                if let Some(new) = prediction.parts.headers.get(HOST).filter(|new| Some(*new) != host.as_ref()) {
                    self.headers.set_host(new.clone());
                }
                self.headers.apply(filter)?;
                self.branch.applied.push(filter);
            }
        }
        Ok(())
    }

    fn finish(mut self, prediction: &Prediction<'a>, reply: Option<LocalReply>) -> Branch<'a> {
        match reply.as_ref().and_then(|reply| prediction.page(reply)) {
            Some(Page::Response(_)) => {
                self.branch.error_backend = prediction.progress.error_pages().map(|errors| &errors.pages.target);
            }
            Some(Page::Body(page)) => self.branch.error_page = Some(&page.content),
            None => {}
        }
        let request = prediction.request;
        let rewritten = request.plan.as_ref().and_then(|plan| plan.query.as_deref());
        let own_headers = |reply: &LocalReply| reply.headers.as_deref().cloned().unwrap_or_default();
        Branch {
            target: target(&prediction.path, rewritten.or(request.canonical.query.as_deref())),
            has_rule_query: rewritten.is_some_and(|query| !query.is_empty()),
            request_headers: self.headers.of_request(),
            response_headers: match &reply {
                Some(reply) => self.headers.of_reply(reply.status.as_u16(), own_headers(reply)),
                None => self.headers.of_response(),
            },
            body: reply.as_ref().and_then(|reply| reply.body.as_ref()).map(|body| body.to_vec()),
            reply,
            is_secure: request.secure,
            ..self.branch
        }
    }
}

/// Joins a path and a query.
pub(super) fn target(path: &str, query: Option<&str>) -> String {
    query.filter(|query| !query.is_empty()).map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"))
}

/// Whether a step refuses a request only because it has no credentials.
fn asks_for_credentials(reply: &LocalReply) -> bool {
    let refusals = [
        LocalReply::unauthorized(""),
        LocalReply::unauthenticated(None),
        local_reply::API_KEY_MISSING,
        local_reply::JWT_MISSING,
        local_reply::LOGIN_REQUIRED,
    ];
    refusals.iter().any(|refusal| refusal.reason == reply.reason)
}
