//! Request rules (an Ingress's snippets). They may choose another route rule, so they are evaluated before the
//! pipeline, by [`steer`]. The other functions carry out the resulting plan, each at its step.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response, StatusCode, request};
use http_body::Body as _;
use meshgate_core::evaluate::{self, Plan, RuleReply};
use meshgate_core::sanitize::Canonical;
use meshgate_core::snapshot::rules::{ABORT, HeaderAction, RequestRules};
use meshgate_core::table::{Decision, RequestHead, Table};
use meshgate_core::template::{RequestVariables, Variable, Variables};
use meshgate_http::Abort;
use parking_lot::Mutex;

use super::request::{FilteredRequest, variables_of};
use crate::proxy::exchange::editor::Editor;
use crate::proxy::exchange::response_body::{Coder, ResponseBody};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::context::ConnectionInfo;

/// The evaluated rules of a request.
pub(crate) struct Planned<'a> {
    plan: Plan<'a>,
    /// The headers of the backend's response before any was hidden, if a variable reads them.
    upstream: Option<Arc<Mutex<HeaderMap>>>,
}

/// Evaluates the request rules that apply after a routing decision, if any, and corrects the decision.
pub(crate) fn steer<'t>(
    table: &'t Table,
    connection: &ConnectionInfo,
    (canonical, parts): (&Canonical, &request::Parts),
    decision: &mut Decision<'t>,
) -> Option<Box<Planned<'t>>> {
    let (entrance, head): (_, RequestHead<'_>) =
        ((&connection.gateway, connection.port), connection.head(canonical, parts));
    let holder = table.request_rules_of(entrance, &head, decision)?;
    let (matched, plan) =
        table.steer(entrance, &head, holder, variables_of(connection, canonical, parts, holder.route))?;
    *decision = Decision::Rule(matched);
    Some(Box::new(Planned { plan, upstream: None }))
}

/// Replies as the rules say, or applies their rewrite and their changes to the client's headers.
pub(super) async fn apply<'a>(rules: &'a RequestRules, request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    if request.routed.matched.action.broken {
        return Err(local_reply::RULE_BROKEN);
    }
    if request.planned.is_none() {
        // A subrequest was not steered, and stays with its rule.
        let site = request.routed.matched.site();
        let plan = evaluate::run(&rules.host, site, request.variables(), &mut |_| Err(RuleReply::NO_ROUTE));
        request.follow(Some(Box::new(Planned { plan, upstream: None })));
    }
    let Some(planned) = &request.planned else { return Ok(()) };
    if let Some(reply) = &planned.plan.reply {
        return Err(local(reply));
    }
    let changes = planned.plan.expand(HeaderAction::SetRequest, &request.variables());
    Plan::change_request(changes, &mut request.parts.headers).map_err(|reply| local(&reply))
}

impl<'a> FilteredRequest<'a> {
    /// Takes over the path, query and variables of evaluated rules.
    pub(crate) fn follow(&mut self, planned: Option<Box<Planned<'a>>>) {
        let Some(mut planned) = planned else { return };
        (self.rewritten_path, self.rewritten_query) = (planned.plan.path.take(), planned.plan.query.take());
        self.set_variables.append(&mut planned.plan.variables);
        self.planned = Some(planned);
    }

    /// Whether the rules reply with a text of their own, which no error page replaces.
    pub(crate) fn has_own_text(&self) -> bool {
        self.planned.as_ref().is_some_and(|planned| planned.plan.has_own_text())
    }
}

/// `allow` and `deny`.
pub(super) async fn check_client(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    match request.planned.as_ref().map(|planned| &planned.plan) {
        // The route rule that a new path led to may have no request rules of its own.
        Some(Plan { reply: Some(reply), .. }) => Err(local(reply)),
        Some(plan) if plan.is_denied => Err(local_reply::CLIENT_DENIED),
        _ => Ok(()),
    }
}

/// Sets the headers for the backend, and prepares for its response.
pub(super) async fn transform(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Some(mut planned) = request.planned.take() else { return Ok(()) };
    let variables = request.variables();
    let changes = planned.plan.expand(HeaderAction::SetUpstream, &variables);
    // The head is about to change, but the response's variables describe the client's request.
    let mut kept: Vec<(Variable, Vec<u8>)> = Vec::new();
    for variable in planned.plan.response_variables() {
        match variable {
            Variable::ResponseHeader(_) => _ = planned.upstream.get_or_insert_default(),
            _ if kept.iter().any(|(known, _)| known == variable) => {}
            _ => kept.push((variable.clone(), variables.value(variable).into_owned())),
        }
    }
    request.set_variables.append(&mut kept);
    let (hidden, upstream) = (planned.plan.rules(HeaderAction::HideResponse), planned.upstream.clone());
    request.hooks.on_upstream_response(move |headers| {
        upstream.iter().for_each(|copy| copy.lock().clone_from(headers));
        for rule in &hidden {
            headers.remove(rule.name.as_str());
        }
    });
    request.planned = Some(planned);
    Plan::change_request(changes, &mut request.parts.headers).map_err(|reply| local(&reply))
}

/// Changes the response to the client, after all other filters.
pub(super) fn finish(request: &FilteredRequest<'_>, response: &mut Response<ResponseBody>) {
    let Some(planned) = &request.planned else { return };
    if planned.plan.reply.as_ref().is_some_and(|reply| reply.status == ABORT) {
        response.extensions_mut().insert(Abort);
    }
    let upstream = planned.upstream.as_ref().map(|headers| headers.lock());
    let variables = RequestVariables { response: upstream.as_deref(), ..request.variables() };
    planned.plan.change_response((response.status().as_u16(), response.headers_mut()), &variables, |seconds| {
        let (now, distance) = (SystemTime::now(), Duration::from_secs(seconds.unsigned_abs().into()));
        httpdate::fmt_http_date(if seconds < 0 { now - distance } else { now + distance }.max(UNIX_EPOCH))
    });
    if let Some(substituter) = planned.plan.substitute((response.status().as_u16(), response.headers_mut()), variables)
        && !response.body().is_end_stream()
    {
        response.body_mut().recode(Coder::Edit(Box::new(Editor::new(substituter))));
    }
}

fn local(reply: &RuleReply) -> LocalReply {
    let status = StatusCode::from_u16(reply.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let error = |text| LocalReply::error(status, reply.reason, text);
    match (&reply.location, &reply.body) {
        (Some(location), _) => LocalReply::redirect(reply.status, location),
        (_, Some((media_type, body))) => {
            let mut local = error("");
            let headers = HeaderValue::try_from(media_type).ok().map(|value| (CONTENT_TYPE, value));
            (local.headers, local.body) =
                (Some(Box::new(headers.into_iter().collect())), Some(Box::new(body.clone().into())));
            local
        }
        _ if *reply == RuleReply::DENIED => local_reply::CLIENT_DENIED,
        _ if *reply == RuleReply::ESCAPES => {
            error("a part of this request would lead out of the route's rewrite or redirect; do not retry it unchanged")
        }
        _ if *reply == RuleReply::TOO_COSTLY => error(
            "the route's rules rewrite this request in a cycle, or make values that are too long; check its snippets",
        ),
        _ if matches!(reply.status, 204 | 304) => error(""),
        _ if reply.reason == "rule_reply" => error("a rule of the route gives this response; check its snippets"),
        _ if reply.status == 403 => local_reply::denied(reply.reason),
        _ => LocalReply::rejected(status, reply.reason),
    }
}
