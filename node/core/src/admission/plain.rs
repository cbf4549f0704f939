//! Says which steps can run without a map of the headers.
//!
//! The check of a plain step reads no header, so it has the same result for a request whose headers are left out. A plain
//! step changes only headers that it names.

use http::HeaderName;

use super::plan::{Check, Plan};
use crate::sanitize::normal_form::{Treatment, is_lowered, request_field, response_field};
use crate::snapshot::{Balancing, Filter};
use crate::template::Template;

/// Whether all steps of a plan are plain, provided that its filters are plain and its match reads no header.
pub(crate) fn is_plain_plan(plan: &Plan) -> bool {
    plan.admission.iter().chain(&plan.forwarding).all(|step| match step.check {
        Check::Filter(_) | Check::GatewaySteps | Check::Trace | Check::LastSlash | Check::Authorization => true,
        Check::RequestId | Check::IngressHeaders | Check::VerifiedMatch => true,
        // These steps only carry out what a filter that is not plain has decided.
        Check::RuleResult | Check::RuleHeaders | Check::RemoveCredentials | Check::DirectResponse => true,
        Check::Reserve(_) | Check::ReserveHeader(_) | Check::Reauthorization | Check::UnderscoreHeaders => false,
        Check::RedirectWithoutTls(_) | Check::RedirectIfInsecure(_) | Check::Closed => false,
        Check::Exempt | Check::StillExempt | Check::AnyOf | Check::Claims => false,
    })
}

/// Whether a filter of a Gateway, a rule or a backend is plain.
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
        _ => false,
    }
}

/// Whether the proxy reads no header of this name after the filters, and a head in normal form spells it in one way only.
fn is_ordinary(name: &str) -> bool {
    let name = name.as_bytes().to_ascii_lowercase();
    is_lowered(&name)
        && request_field(&name) != Treatment::Inspect
        && response_field(&name) != Treatment::Inspect
        && !matches!(&*name, b"host" | b"authorization" | b"date")
}
