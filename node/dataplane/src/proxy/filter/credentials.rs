//! Removes the credentials that are meant for the gateway, and the identity headers that a client has forged.

use http::HeaderName;
use meshgate_core::admission::Request as _;
use meshgate_core::credential::Reserved;
use meshgate_core::header_name::is_read_alike;
use meshgate_core::template::Variable;

use super::request::FilteredRequest;
use crate::proxy::state::authentication::Event;

/// Removes a filter's identity headers, and marks its credentials. Later access filters still see those.
pub(super) fn reserve(reserved: Reserved<'_>, request: &mut FilteredRequest<'_>) {
    reserved.identity_headers().for_each(|name| remove_forged(name, request));
    request.withheld.add(reserved, request.parts);
}

/// Removes the marked credentials from the headers, the query and the variables, whether or not they were accepted.
pub(super) fn remove(request: &mut FilteredRequest<'_>) {
    request.redact_rule_variables();
    if request.withheld.is_empty() {
        return;
    }
    let may_meet_producers = request.is_from_mesh() && request.routed.view.table.has_restricted_services();
    let before = (may_meet_producers && request.removed_credentials.is_none()).then(|| request.parts.headers.clone());
    request.withheld.remove_headers(&mut request.parts.headers);
    if let Some(before) = before {
        let changed = before.iter().filter(|(name, _)| before.get_all(*name) != request.parts.headers.get_all(*name));
        request.removed_credentials =
            Some(Box::new(changed.map(|(name, value)| (name.clone(), value.clone())).collect()));
    }
    if let Some(target) = request.withheld.strip_target(&request.variables()) {
        request.redacted_target = Some(Box::new(target));
    }
    let query = request.rewritten_query.as_ref().or(request.routed.canonical.query.as_ref());
    let Some(rest) = query.and_then(|query| request.withheld.strip_query(query.as_bytes())) else { return };
    // Request rules that replace the query also set its variable.
    if request.rewritten_query.replace(String::from_utf8_lossy(&rest).into_owned()).is_some() {
        request.set_variables.push((Variable::Query, rest));
    }
}

/// Removes the credentials of a request that is refused before its rule's steps run.
pub(crate) fn remove_all(request: &mut FilteredRequest<'_>) {
    request.routed.matched.action.reserved().for_each(|reserved| request.withheld.add(reserved, request.parts));
    remove(request);
}

/// Removes a header that only the filter may set, in every spelling that a backend could take for it.
fn remove_forged(name: &HeaderName, request: &mut FilteredRequest<'_>) {
    let headers = &mut request.parts.headers;
    let forged: Vec<HeaderName> =
        headers.keys().filter(|found| is_read_alike(name.as_str(), found.as_str())).cloned().collect();
    forged.iter().for_each(|name| drop(headers.remove(name)));
    // After another filter has identified the client, the header may be that filter's.
    if !forged.is_empty() && request.identity.claims.is_none() && request.identity.api_client.is_none() {
        request.routed.local.context().policies.authentication.count(Event::ForgedHeader);
    }
}

/// Removes the headers that an ACME server has no need for, so that none can make a backend serve another path.
pub(super) fn keep_only_challenge_headers(request: &mut FilteredRequest<'_>) {
    const KEPT: [&str; 7] =
        ["host", "user-agent", "accept", "x-request-id", "x-forwarded-for", "x-forwarded-proto", "x-real-ip"];
    let headers = &mut request.parts.headers;
    let others: Vec<HeaderName> = headers.keys().filter(|name| !KEPT.contains(&name.as_str())).cloned().collect();
    others.iter().for_each(|name| drop(headers.remove(name)));
}
