//! Says which steps can run without a map of the headers.
//!
//! The check of a plain step reads no header but `Authorization`, so it has the same result for a request whose other
//! headers are left out. A plain step changes only headers that it names.

use http::HeaderName;
use http::header::AUTHORIZATION;

use super::plan::{Check, Plan};
use crate::sanitize::normal_form::{Treatment, is_lowered, is_set_for_ingress, request_field, response_field};
use crate::snapshot::{AccessRules, Balancing, ClaimRules, CredentialSource, Filter, Jwt};
use crate::template::Template;

/// Whether all steps of a plan are plain, provided that its filters are plain and its match reads no header.
pub(crate) fn is_plain_plan(plan: &Plan) -> bool {
    plan.admission.iter().chain(&plan.forwarding).all(|step| match step.check {
        Check::Filter(_) | Check::GatewaySteps | Check::Trace | Check::LastSlash | Check::Authorization => true,
        Check::RequestId | Check::IngressHeaders | Check::VerifiedMatch => true,
        Check::Reserve(_) | Check::RemoveCredentials | Check::Reauthorization => true,
        Check::RedirectIfInsecure(_) | Check::Exempt | Check::Claims => true,
        // These steps only carry out what a filter that is not plain has decided.
        Check::RuleResult | Check::RuleHeaders | Check::DirectResponse => true,
        Check::ReserveHeader(_) | Check::UnderscoreHeaders | Check::RedirectWithoutTls(_) => false,
        Check::Closed | Check::StillExempt | Check::AnyOf => false,
    })
}

/// Whether a filter of a Gateway, a policy, a rule or a backend is plain.
pub(crate) fn is_plain_filter(filter: &Filter) -> bool {
    let is_fixed = |(name, value): &(HeaderName, Template)| is_ordinary(name.as_str()) && value.as_literal().is_some();
    match filter {
        Filter::RequestHeaders(modifier) | Filter::ResponseHeaders(modifier) => {
            let written = modifier.set.iter().chain(&modifier.add).map(|(name, _)| name);
            written.chain(&modifier.remove).all(|name| is_ordinary(name))
        }
        Filter::RequestDefaults(headers) => headers.iter().all(is_fixed),
        Filter::ResponseDefaults(defaults) => {
            defaults.set.iter().all(is_fixed) && defaults.hide.iter().all(|name| is_ordinary(name.as_str()))
        }
        // Any other redirect forwards nothing.
        Filter::Redirect(redirect) => redirect.unless_tls,
        Filter::Rewrite(_) | Filter::Clients(_) | Filter::BodySize(_) => true,
        Filter::Balancing(Balancing::RoundRobin) | Filter::Failover(_) | Filter::Fallback(_) => true,
        Filter::Jwt(jwt) => is_plain_jwt(jwt),
        _ => false,
    }
}

/// Whether the token is always in `Authorization`, and no claim goes to a header that another step sets.
fn is_plain_jwt(jwt: &Jwt) -> bool {
    // Without `..`, so that a new setting must be judged here.
    let Jwt { from, claims: ClaimRules { to_headers, require: _ }, providers: _, optional: _, forward_token: _ } = jwt;
    let is_free = |name: &HeaderName| name != "x-request-id" && !is_set_for_ingress(name.as_ref());
    matches!(&from[..], [CredentialSource::Header { name, .. }] if name == AUTHORIZATION)
        && to_headers.iter().all(|(_, name)| is_ordinary(name.as_str()) && is_free(name))
}

/// Whether a policy's rules of access are plain, provided that its filters are.
pub(crate) fn is_plain_access(access: &AccessRules) -> bool {
    // Without `..`, so that a new setting must be judged here.
    let AccessRules {
        any_of,
        exemptions: _,
        claims: _,
        token_claims: _,
        plain_providers: _,
        // These complete filters that are not plain.
        user_header: _,
        login: _,
        has_nginx_auth: _,
    } = access;
    any_of.is_empty()
}

/// Whether the proxy reads no header of this name after the filters, and a head in normal form spells it in one way only.
fn is_ordinary(name: &str) -> bool {
    let name = name.as_bytes().to_ascii_lowercase();
    is_lowered(&name)
        && request_field(&name) != Treatment::Inspect
        && response_field(&name) != Treatment::Inspect
        && !matches!(&*name, b"host" | b"authorization" | b"date")
}
