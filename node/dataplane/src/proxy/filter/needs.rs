//! Says which code fulfils each need of the admission plan.

use meshgate_core::admission::{Checkpoint, Need};
use meshgate_core::filter::{modify_headers, modify_request_headers};
use meshgate_core::snapshot::Filter;
use meshgate_core::table::Ruling;

use super::request::{FilteredRequest, Routed};
use super::{
    api_keys, basic_auth, client_certificate, compress, cors, credentials, default_headers, external_auth,
    ingress_headers, jwt, limits, mirror, oidc, rate_limit, response_rewrite, rewrite, rules, upstream,
};
use crate::proxy::local_reply::{self, LocalReply};

/// Large futures are boxed, to keep that of every other request small.
#[deny(clippy::wildcard_enum_match_arm, reason = "a new need must get its arm here")]
pub(super) async fn fulfil<'a>(need: Need<'a>, request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    match need {
        Need::Address { refusal, .. } => return Err(*refusal),
        Need::Authorization => authorize(request)?,
        Need::Reauthorization(owner) => reauthorize(Checkpoint::after(request.routed.matched, owner), request)?,
        Need::VerifiedMatch if request.routed.matched.holds_for_verified(&request.parts.headers) => {}
        Need::VerifiedMatch => return Err(local_reply::HEADER_UNVERIFIED),
        Need::ClientCertificate(check) => client_certificate::verify(check, request)?,
        Need::ClientBudget(budget, status) => limits::charge(budget, status, request)?,
        Need::RateBudget(limit) => Box::pin(rate_limit::charge(limit, request)).await?,
        Need::Password(auth, user_header) => Box::pin(basic_auth::require(auth, user_header, request)).await?,
        Need::OptionalPassword(auth) => {
            let is_right = Box::pin(basic_auth::verify(auth, request)).await?;
            request.password_accepted = Some(is_right);
        }
        Need::ApiKey(keys, key) => api_keys::verify(keys, key.as_bytes(), request)?,
        Need::Token(config, token, rules) => jwt::authenticate(config, token.as_bytes(), rules, request).await?,
        Need::Claims(rules) => jwt::require_claims(rules, request)?,
        Need::Challenge => credentials::keep_only_challenge_headers(request),
        Need::Session { login, starts_login } => Box::pin(oidc::resume(login, starts_login, request)).await?,
        Need::Login(login) => Box::pin(oidc::log_in(login, request)).await?,
        Need::Logout(login) => Box::pin(oidc::log_out(login, request)).await?,
        Need::Subrequest(auth) => external_auth::apply(auth, request).await?,
        Need::ForwardAuth(auth) => Box::pin(external_auth::forward(auth, request)).await?,
        Need::SkipSubrequest(auth) => external_auth::skip(auth, request),
        Need::Reserve(reserved) => credentials::reserve(reserved, request),
        Need::RemoveCredentials => credentials::remove(request),
        Need::UnderscoreHeaders => {
            let Routed { connection, view, matched, canonical, .. } = request.routed;
            view.table.restore_underscore_headers(
                &connection.gateway,
                connection.port,
                matched,
                canonical,
                request.parts,
            );
        }
        Need::RequestId => default_headers::add_request_id(&mut request.parts.headers),
        Need::IngressHeaders => ingress_headers::set(request),
        Need::PolicyHeaders(headers) => default_headers::of_policy(headers, request),
        Need::RuleHeaders => rules::transform(request)?,
        Need::Apply(filter) => apply(filter, request)?,
        // A need that is skipped could be a restriction.
        _ => return Err(local_reply::RULE_BROKEN),
    }
    Ok(())
}

fn apply<'a>(filter: &'a Filter, request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    match filter {
        Filter::Compress(config) => compress::apply(config, request),
        Filter::ResponseDefaults(defaults) => default_headers::on_response(defaults, request),
        Filter::Cors(config) => cors::apply(config, request),
        Filter::Rules(config) => rules::apply(config, request)?,
        // A body without a declared length is counted while it is sent.
        Filter::BodySize(limit) => request.hooks.on_request_body(move |_, body| body.limit(*limit)),
        Filter::Balancing(how) => upstream::balancing(how, request),
        Filter::Failover(when) => request.upstream.failover = Some(when),
        Filter::ResponseRewrite(config) => response_rewrite::apply(config, request),
        Filter::Fallback(backend) => upstream::fallback(backend, request),
        Filter::RequestDefaults(headers) => default_headers::on_request(headers, request),
        Filter::RequestHeaders(modifier) => modify_request_headers(modifier, &mut request.parts.headers),
        Filter::Rewrite(config) => rewrite::apply(config, request)?,
        Filter::Mirror(config) => mirror::apply(config, request),
        Filter::ResponseHeaders(modifier) => {
            request.hooks.on_upstream_response(move |headers| modify_headers(modifier, headers));
        }
        _ => return Err(local_reply::RULE_BROKEN),
    }
    Ok(())
}

/// Checks the Gateway's AuthorizationPolicies.
pub(super) fn authorize(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { connection, view, canonical, matched, .. } = request.routed;
    enforce(connection.authorize_gateway(&view.table, request.parts, canonical, Checkpoint::first(matched)), request)
}

fn reauthorize(checkpoint: Checkpoint<'_>, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let Routed { connection, view, canonical, .. } = request.routed;
    let ruling = connection.reauthorize_gateway(&view.table, request.parts, canonical, checkpoint);
    ruling.map_or(Ok(()), |ruling| enforce(ruling, request))
}

fn enforce(ruling: Ruling, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    request.gateway_policy = ruling.policy;
    ruling.denial.map_or(Ok(()), Err).map_err(|denial| {
        request.is_denied_by_gateway = true;
        local_reply::denied(denial.name())
    })
}
