//! Predicts the response to a routed request without sending it, for `meshctl explain`.
//!
//! Each decision is made by the function that the proxy calls for it, in the order of the proxy's filter pipeline. A
//! property test compares the result with the responses of a running peer.

use std::net::IpAddr;

use http::header::{AUTHORIZATION, CONTENT_LENGTH};
use http::{HeaderMap, request};

use super::forecast_policies::rate_limit;
use super::{Denial, Endpoint, Flow, Matched, Origin, ServicePort, Table};
use crate::evaluate::Plan;
use crate::filter::{apply_rewrite, preflight};
use crate::sanitize::Cidr;
use crate::snapshot::{Authorities, Backend, BackendTarget, BasicAuth, ExternalAuth, Filter, Key, Kind, Transport};
use crate::snapshot::{Blocklist, ErrorPages, ExternalTarget};

/// The status and reason of a local reply.
pub type Reply = (u16, &'static str);

pub(super) const RULE_BROKEN: Reply = (500, "rule_broken");
const NO_ROUTE: Reply = (404, "no_route");
const CLIENT_BLOCKED: Reply = (403, "client_blocked");
const CLIENT_DENIED: Reply = (403, "client_denied");
const UNAUTHORIZED: Reply = (401, "unauthorized");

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
#[derive(Debug, PartialEq)]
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
    /// The normalised path.
    pub(super) path: &'a str,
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
    pub(super) unrouted: Option<Reply>,
}

impl Table {
    /// The Service of a backend, its port number and that port. `None` if the backend does not resolve.
    pub fn resolve<'t>(&'t self, backend: &'t Backend) -> Option<(&'t Key, u16, &'t ServicePort)> {
        let BackendTarget::Service { service, port } = &backend.target else { return None };
        Some((service, *port, self.service(service, *port)?))
    }
}

impl Forecast {
    /// The response to a request that matches no route. The Gateway's blocklists still apply.
    pub(super) fn unrouted(table: &Table, gateway: &Key, client: Option<IpAddr>, headers: &HeaderMap) -> Self {
        let mut forecast = Forecast::default();
        let mut filters = table.gateway_traffic(gateway).into_iter().flat_map(|traffic| &traffic.filters);
        let blocked = filters.find_map(|filter| match filter {
            Filter::Block(list) => forecast.blocklist(list, client, headers).err(),
            _ => None,
        });
        Forecast { reply: blocked.or(Some(NO_ROUTE)), ..forecast }
    }

    fn blocklist(&mut self, list: &Blocklist, client: Option<IpAddr>, headers: &HeaderMap) -> Result<(), Reply> {
        if list.blocks_headers(headers) || client.is_some_and(|client| list.blocks_client(client)) {
            return Err(CLIENT_BLOCKED);
        }
        if client.is_none() && !list.clients.is_empty() {
            self.may_get(CLIENT_BLOCKED, "if the source address is blocked");
        }
        Ok(())
    }

    pub(super) fn may_get(&mut self, reply: Reply, condition: impl Into<String>) {
        let possible = PossibleReply { reply, condition: condition.into(), percent: None };
        if !self.possible.contains(&possible) {
            self.possible.push(possible);
        }
    }
}

impl RoutedRequest<'_> {
    pub(super) fn forecast(&self) -> Forecast {
        let mut forecast = Forecast::default();
        forecast.reply = self.serve(&mut forecast).err();
        self.error_pages(&mut forecast);
        forecast
    }

    fn serve(&self, forecast: &mut Forecast) -> Result<(), Reply> {
        self.listener_filters(forecast)?;
        match self.unrouted {
            None => self.admit(forecast).and_then(|()| self.dispatch(forecast)),
            Some((404, _)) if self.matched.action.broken => Err(RULE_BROKEN),
            Some(reply @ (404, _)) => self.admit(forecast).and(Err(reply)),
            Some(reply) => Err(reply),
        }
    }

    /// Replaces the local replies that the rule has error pages for. A page comes from a pod.
    fn error_pages(&self, forecast: &mut Forecast) {
        const NO_PAGE: Reply = (404, "no_error_page");
        let action = self.matched.action;
        let Some(errors) = action.error_pages().next().filter(|_| !self.table.is_rpc(action, &self.parts.headers))
        else {
            return;
        };
        // AuthorizationPolicies of the Gateway deny before error pages apply.
        let verdict = self.table.judge_entering(self.gateway, self.port);
        if verdict.of_request(self.parts.method.as_str(), self.path).is_err() {
            return;
        }
        if self.plan.as_ref().is_some_and(|plan| plan.has_own_text()) {
            return;
        }
        let is_replaced = |(status, reason): Reply| errors.codes.contains(&ErrorPages::code(status, reason));
        let has_pages = self.table.error_backend(action).is_some();
        if forecast.reply.is_some_and(is_replaced) {
            forecast.reply = (!has_pages).then_some(NO_PAGE);
        }
        forecast.possible.retain(|possible| !(has_pages && is_replaced(possible.reply)));
        forecast.possible.iter_mut().filter(|one| is_replaced(one.reply)).for_each(|one| one.reply = NO_PAGE);
        if forecast.reply.is_none() && errors.intercept && !has_pages {
            forecast.may_get(NO_PAGE, format!("if the backend responds with one of {:?}", errors.codes));
        }
    }

    /// Everything that comes before the choice of a backend.
    fn admit(&self, forecast: &mut Forecast) -> Result<(), Reply> {
        let filters = &self.matched.action.filters;
        let all = self.traffic().into_iter().flat_map(|traffic| &traffic.filters).chain(filters);
        all.filter(|filter| matches!(filter, Filter::Block(_))).try_for_each(|filter| self.access(filter, forecast))?;
        self.client_certificate(forecast)?;
        self.preflight(filters)?;
        if !self.is_captured() {
            let verdict = self.table.judge_entering(self.gateway, self.port);
            verdict.of_request(self.parts.method.as_str(), self.path).map_err(denied)?;
        }
        self.policies(self.matched.action, forecast)?;
        if let Some(reply) = self.plan.as_ref().and_then(|plan| plan.reply.as_ref()) {
            return Err((reply.status, reply.reason));
        }
        if self.matched.action.broken && self.matched.request_rules().is_some() {
            return Err(RULE_BROKEN);
        }
        self.redirect(filters)?;
        match &self.plan {
            Some(plan) if self.client.is_none() && plan.depends_on_client() => {
                forecast.may_get(CLIENT_DENIED, "if a rule of the route denies the source address");
            }
            Some(plan) if plan.is_denied => return Err(CLIENT_DENIED),
            _ => {}
        }
        self.access_filters(filters, forecast)?;
        self.direct_response()
    }

    /// Runs the access filters of a rule, a policy or a listener.
    pub(super) fn access_filters(&self, filters: &[Filter], forecast: &mut Forecast) -> Result<(), Reply> {
        let mut access: Vec<&Filter> = filters.iter().filter(|filter| filter.is_guard()).collect();
        access.retain(|filter| !matches!(filter, Filter::Block(_)));
        access.sort_by_key(|filter| access_order(filter));
        access.into_iter().try_for_each(|filter| match filter {
            Filter::BasicAuth(BasicAuth { any_of: Some(ranges), .. }) => self.one_of_several(filter, ranges, forecast),
            Filter::ExternalAuth(auth) => match &auth.options.any_of {
                Some(ranges) => self.one_of_several(filter, ranges, forecast),
                None => self.access(filter, forecast),
            },
            _ => self.access(filter, forecast),
        })
    }

    /// An authentication filter that decides only if no other way in admits the client.
    fn one_of_several(&self, filter: &Filter, ranges: &[Cidr], forecast: &mut Forecast) -> Result<(), Reply> {
        let filters = &self.matched.action.filters;
        let is_basic = |filter: &Filter| matches!(filter, Filter::BasicAuth(_));
        let is_last = !is_basic(filter) || !filters.iter().any(|other| matches!(other, Filter::ExternalAuth(_)));
        if !is_last || self.client.is_some_and(|client| ranges.iter().any(|range| range.contains(client))) {
            return Ok(());
        }
        let has_password = filters.iter().any(is_basic) && self.parts.headers.contains_key(AUTHORIZATION);
        match self.access(filter, forecast) {
            Err(reply) if has_password || self.client.is_none() && !ranges.is_empty() => {
                forecast.may_get(reply, "if neither its address nor a password admits the client");
                Ok(())
            }
            result => result,
        }
    }

    fn traffic(&self) -> Option<&crate::snapshot::TrafficSettings> {
        match self.unrouted {
            Some(_) => self.table.gateway_traffic(self.gateway),
            None => self.table.traffic(self.gateway, self.matched.route),
        }
    }

    fn preflight(&self, filters: &[Filter]) -> Result<(), Reply> {
        let request::Parts { method, headers, .. } = self.parts;
        let replies =
            |filter: &Filter| matches!(filter, Filter::Cors(cors) if preflight(cors, method, headers).is_some());
        if filters.iter().any(replies) { Err((204, "preflight")) } else { Ok(()) }
    }

    fn redirect(&self, filters: &[Filter]) -> Result<(), Reply> {
        filters.iter().try_for_each(|filter| match filter {
            Filter::Redirect(redirect) if !(redirect.unless_tls && self.secure) => {
                Err(if self.matched.action.broken { RULE_BROKEN } else { (redirect.status, "redirect") })
            }
            _ => Ok(()),
        })
    }

    /// The match has no wildcard arm, so that a new filter must be considered here.
    fn access(&self, filter: &Filter, forecast: &mut Forecast) -> Result<(), Reply> {
        let headers = &self.parts.headers;
        match filter {
            Filter::Block(list) => forecast.blocklist(list, self.client, headers)?,
            Filter::Compress(_) | Filter::ResponseDefaults(_) | Filter::RequestDefaults(_) => {}
            Filter::Limits(limits) => {
                let status = self.traffic().and_then(|traffic| traffic.limit_status(limits)).unwrap_or(503);
                forecast.may_get((status, "client_limited"), "if the client exceeds the route's limits");
            }
            // Already checked, before every other filter.
            Filter::ClientCertificate(_) => {}
            Filter::Clients(ranges) => match self.client {
                Some(client) if ranges.admits(client) => {}
                Some(_) => return Err(CLIENT_DENIED),
                None => forecast.may_get(CLIENT_DENIED, "if the route does not allow the source address"),
            },
            Filter::BodySize(limit) => self.body_size(*limit)?,
            Filter::BasicAuth(_) if !headers.contains_key(AUTHORIZATION) => return Err(UNAUTHORIZED),
            Filter::BasicAuth(_) => forecast.may_get(UNAUTHORIZED, "if the credentials are wrong"),
            Filter::ExternalAuth(auth) => self.external_auth(auth, forecast)?,
            Filter::RequestHeaders(_) | Filter::ResponseHeaders(_) | Filter::Redirect(_) => {}
            Filter::Rewrite(_) | Filter::Mirror(_) | Filter::Cors(_) | Filter::Rules(_) => {}
            Filter::ApiKeys(keys) => self.api_key(keys, forecast)?,
            Filter::Jwt(jwt) => self.jwt(jwt, forecast)?,
            Filter::Oidc(login) => self.login(login, forecast)?,
            Filter::RateLimit(limit) => rate_limit(limit, forecast),
            // It follows all access filters.
            Filter::DirectResponse(_) => {}
            Filter::ErrorPages(_) | Filter::Fallback(_) => {}
            Filter::Balancing(_) | Filter::Failover(_) | Filter::ResponseRewrite(_) => {}
        }
        Ok(())
    }

    fn body_size(&self, limit: u64) -> Result<(), Reply> {
        let declared =
            self.parts.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
        if declared.is_some_and(|length| length > limit) { Err((413, "body_too_large")) } else { Ok(()) }
    }

    fn external_auth(&self, auth: &ExternalAuth, forecast: &mut Forecast) -> Result<(), Reply> {
        const FAILED: Reply = (500, "auth_failed");
        let is_reachable = |target: &BackendTarget| match target {
            BackendTarget::Service { service, port } => {
                self.table.service(service, *port).is_some_and(|port| !port.endpoints.is_empty())
            }
            BackendTarget::External(target) => target.refusal().is_none(),
            BackendTarget::Invalid { .. } => false,
        };
        if let Some(standard) = auth.options.standard.as_ref().filter(|standard| standard.max_body > 0) {
            self.body_size(standard.max_body.into())?;
        }
        // Its rules may answer in place of the service.
        if auth.options.rules.is_empty()
            && auth.options.local.is_none()
            && !auth.target.as_ref().is_none_or(is_reachable)
        {
            return Err(FAILED);
        }
        if auth.options.standard.is_some() {
            forecast
                .may_get((403, "auth_denied"), "if the authorization service denies it; the service sets the status");
            forecast.may_get(FAILED, "if the authorization service fails");
            forecast.may_get((500, "auth_timeout"), "if the authorization service does not respond in time");
            return Ok(());
        }
        let anonymous = if auth.sign_in.is_some() { (302, "redirect") } else { UNAUTHORIZED };
        forecast.may_get(anonymous, "if the authentication service does not know the client");
        forecast.may_get((403, "auth_denied"), "if the authentication service denies the request");
        forecast.may_get(FAILED, "if the authentication service fails");
        Ok(())
    }

    /// Follows the request to every backend that can be chosen.
    fn dispatch(&self, forecast: &mut Forecast) -> Result<(), Reply> {
        let action = self.matched.action;
        if action.broken {
            return Err(RULE_BROKEN);
        }
        let weighted = action.backends.iter().filter(|backend| backend.weight > 0);
        let results: Vec<_> = weighted.map(|backend| (backend, self.send(backend, forecast))).collect();
        let (_, heaviest) = results.iter().max_by_key(|(backend, _)| backend.weight).ok_or((500, "no_backend"))?;
        let result = if results.iter().any(|(_, result)| result.is_ok()) { Ok(()) } else { *heaviest };
        let total: f64 = results.iter().map(|(backend, _)| f64::from(backend.weight)).sum();
        for (backend, other) in results.iter().filter(|(_, other)| *other != result) {
            let Err(reply) = *other else { continue };
            let condition = format!("if the backend {} is chosen", backend.target.reference());
            let percent = Some(100.0 * f64::from(backend.weight) / total);
            forecast.possible.push(PossibleReply { reply, condition, percent });
        }
        result
    }

    fn send(&self, backend: &Backend, forecast: &mut Forecast) -> Result<(), Reply> {
        let fallback = self.table.fallback(self.matched.action, &backend.target).map(|(_, port)| port);
        let port = match (fallback.or_else(|| Some(self.table.resolve(backend)?.2)), &backend.target) {
            (Some(port), _) => Ok(port),
            (None, BackendTarget::External(target)) => Err(target),
            (None, target) if target.is_no_paths() => return Err(NO_ROUTE),
            (None, _) => return Err((500, "backend_invalid")),
        };
        let is_standard = |filter: &Filter| matches!(filter, Filter::ExternalAuth(it) if it.options.standard.is_some());
        if backend.filters.iter().any(|filter| filter.restricts() && !is_standard(filter)) {
            return Err(RULE_BROKEN);
        }
        self.redirect(&backend.filters)?;
        self.preflight(&backend.filters)?;
        self.access_filters(&backend.filters, forecast)?;
        let path = self.rewritten_path(backend)?;
        let port = match port {
            Ok(port) => port,
            Err(target) => return send_outside(target, forecast),
        };
        if let Some(Authorities::Bundles(keys)) = port.tls.as_ref().map(|tls| &tls.authorities)
            && keys.iter().all(|key| self.table.trust_bundle(key).is_none())
        {
            return Err((500, "backend_untrusted"));
        }
        if port.endpoints.is_empty() {
            return Err((503, "no_endpoints"));
        }
        let denials: Vec<Denial> = port.endpoints.iter().filter_map(|to| self.authorize(to, &path).err()).collect();
        // The proxy waits for an unknown pod, so that denial outlasts the others.
        let Some(denial) = denials.iter().find(|denial| **denial == Denial::UnknownPod).or(denials.first()) else {
            return Ok(());
        };
        let (denying, all) = (denials.len(), port.endpoints.len());
        if denying == all {
            return Err(denied(*denial));
        }
        let name = backend.target.reference();
        let condition = format!("if every attempt goes to a pod of {name} that denies it ({denying} of {all} do)");
        forecast.may_get(denied(*denial), condition);
        Ok(())
    }

    /// The path that the pod gets.
    fn rewritten_path(&self, backend: &Backend) -> Result<String, Reply> {
        let planned = self.plan.as_ref().and_then(|plan| plan.path.as_deref());
        let (mut path, mut headers) = (planned.unwrap_or(self.path).to_owned(), self.parts.headers.clone());
        for filter in self.matched.action.filters.iter().chain(&backend.filters) {
            let Filter::Rewrite(rewrite) = filter else { continue };
            let rewritten = apply_rewrite(rewrite, &path, self.matched.path(), &mut headers);
            path = rewritten.map_err(|refused| (refused.status.as_u16(), refused.reason))?.unwrap_or(path);
        }
        Ok(path)
    }

    fn authorize(&self, endpoint: &Endpoint, path: &str) -> Result<(), Denial> {
        if !self.table.has_policies(self.is_captured()) {
            return Ok(());
        }
        let origin = match self.client.filter(|_| self.is_captured()) {
            Some(client) => Origin::Client(client),
            None => Origin::Gateways(std::slice::from_ref(self.gateway)),
        };
        let (to, node) = (endpoint.address, endpoint.node.as_deref());
        let flow = Flow { origin, to, transport: Transport::Tcp, node, to_own_node: false };
        self.table.judge(&flow).of_request(self.parts.method.as_str(), path)
    }

    fn is_captured(&self) -> bool {
        self.gateway.kind == Kind::Frontend
    }
}

/// The position of a filter among the access filters of one rule or policy.
pub(super) fn access_order(filter: &Filter) -> u8 {
    match filter {
        Filter::Limits(_) => 0,
        Filter::Clients(_) => 1,
        Filter::RateLimit(limit) if !limit.key.needs_identity() => 2,
        Filter::BodySize(_) => 3,
        Filter::BasicAuth(_) => 4,
        Filter::ApiKeys(_) => 5,
        Filter::Jwt(_) => 6,
        Filter::Oidc(_) => 7,
        Filter::RateLimit(_) => 9,
        Filter::DirectResponse(_) => 10,
        _ => 8,
    }
}

/// Only the peer that serves a request knows the addresses of a host outside the cluster.
fn send_outside(target: &ExternalTarget, forecast: &mut Forecast) -> Result<(), Reply> {
    const REFUSED: Reply = (503, "address_refused");
    if target.refusal().is_some() {
        return Err(REFUSED);
    }
    if target.address().is_none() {
        forecast.may_get((503, "unresolved"), format!("if DNS has no address for {}", target.host));
    }
    forecast.may_get(REFUSED, format!("if {} has no address that the class allows", target.host));
    Ok(())
}

fn denied(denial: Denial) -> Reply {
    (403, denial.name())
}
