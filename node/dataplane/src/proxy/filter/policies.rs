//! Runs the RoutePolicies of a rule, and the filters of a listener.

use meshgate_core::snapshot::{Filter, PolicyScope, Redirect};

use super::jwt::{self, credential};
use super::request::FilteredRequest;
use super::{Stage, compress, default_headers, oidc, redirect, run_access, stage_of};
use crate::proxy::local_reply::{self, LocalReply};

/// Registers the hooks of the merged settings: compression and default response headers.
pub(crate) async fn apply_settings(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    for filter in request.settings() {
        match filter {
            Filter::Compress(config) => compress::apply(config, request).await?,
            Filter::ResponseDefaults(defaults) => default_headers::of_policy(defaults, request),
            // Balancing runs once a backend is chosen.
            _ => {}
        }
    }
    Ok(())
}

/// Runs the restrictions of each policy, from the least to the most specific.
pub(super) async fn restrict(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    let action = request.routed.matched.action;
    let Some(policies) = action.policies.as_deref() else { return Ok(()) };
    if action.broken {
        return Err(local_reply::RULE_BROKEN);
    }
    // No credentials are asked for in plain text if the rule leads to HTTPS. All other replies of the rule are protected.
    for filter in request.rule() {
        if let Filter::Redirect(to) = filter
            && leads_to_https(to)
            && !request.routed.connection.is_secure(&request.parts.headers)
        {
            redirect::apply(to, request).await?;
        }
    }
    for (index, layer) in policies.layers.iter().enumerate() {
        if request.passed_policies.iter().any(|passed| passed.key == layer.key) {
            continue;
        }
        if let Err(reply) = enforce(&layer.policy.filters, request).await {
            // An Ingress's own error backend must not serve what the operator's policy refuses.
            if !matches!(layer.scope, PolicyScope::Route | PolicyScope::Rule(_)) {
                request.upstream.errors = None;
            } else if request.upstream.errors.is_some() {
                let remaining = policies.layers[index..].iter().flat_map(|layer| &layer.policy.filters);
                remaining.for_each(|filter| remove_unverified(filter, request));
            }
            return Err(reply);
        }
    }
    Ok(())
}

/// Removes the identity headers and credentials that a filter removes when it runs. A refusal by an earlier filter
/// skips it, and the request may still go to an error backend.
fn remove_unverified(filter: &Filter, request: &mut FilteredRequest<'_>) {
    match filter {
        Filter::ApiKeys(keys) => {
            credential::remove_forged(&keys.client_header, request);
            credential::remove(&keys.from, request);
        }
        Filter::Jwt(config) => jwt::remove_unverified(config, request),
        Filter::Oidc(config) => oidc::remove_unverified(config, request),
        _ => {}
    }
}

/// Runs one listener filter. The request's rule is the one that the table has made for that filter.
pub(crate) async fn run_listener_filter(request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
    if request.routed.matched.action.broken {
        return Err(local_reply::RULE_BROKEN);
    }
    restrict(request).await?;
    enforce(request.rule(), request).await
}

/// Runs access filters. Any other filter would be skipped here, so it closes the route.
async fn enforce<'a>(filters: &'a [Filter], request: &mut FilteredRequest<'a>) -> Result<(), LocalReply> {
    if filters.iter().any(|filter| stage_of(filter) != Stage::Access) {
        return Err(local_reply::RULE_BROKEN);
    }
    run_access(filters, request).await
}

fn leads_to_https(redirect: &Redirect) -> bool {
    redirect.unless_tls || redirect.scheme.as_deref() == Some("https")
}
