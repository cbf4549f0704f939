//! The decision of an authorization service in any of the three protocols, and its effect on the request.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode};
use meshgate_core::filter::modifiable;
use meshgate_core::header_name::is_covered;
use meshgate_core::sanitize;

use super::authorized::Authorized;
use crate::proxy::exchange::grpc::GrpcProtocol;
use crate::proxy::filter::FilteredRequest;
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::upstream::subrequest::remove_body_headers;

/// The service's decision.
pub(super) enum Verdict {
    /// The request goes on.
    Admit(Box<Admission>),
    /// The client gets this response of the service.
    Deny { status: StatusCode, headers: HeaderMap, body: Bytes },
    /// The client gets a reply of the gateway's own, such as a redirect to the sign-in page.
    Reply(LocalReply),
}

/// The changes to a request that is admitted.
#[derive(Default)]
pub(super) struct Admission {
    /// Headers that replace those of the client.
    pub set: HeaderMap,
    /// A credential that another filter has consumed is removed even if `set` repeats it.
    pub drops_consumed: bool,
    /// Headers that are added to those of the client.
    pub append: HeaderMap,
    /// The names of headers that the backend must not get.
    pub remove: Vec<String>,
    /// The names of query parameters that the backend must not get.
    pub remove_parameters: Vec<String>,
    /// Headers that are added to the response, such as a refreshed session cookie.
    pub for_client: HeaderMap,
    /// Headers that the response gets if it lacks them.
    pub defaults_for_client: HeaderMap,
    /// Headers that replace those of the response, if it has them.
    pub updates_for_client: HeaderMap,
    /// Query parameters that replace those of the client.
    pub set_parameters: Vec<(String, String)>,
}

impl Verdict {
    /// Changes the request, or returns the reply that ends it.
    pub(super) fn enforce(self, request: &mut FilteredRequest<'_>) -> Result<(), LocalReply> {
        match self {
            Verdict::Admit(admission) => {
                admit(*admission, request);
                Ok(())
            }
            Verdict::Deny { status, headers, body } => Err(deny(status, headers, body, request)),
            Verdict::Reply(reply) => Err(reply),
        }
    }
}

/// Whether a header is among these names. One that ends with `*` stands for all that begin with the rest.
pub(super) fn is_listed(names: &[String], header: &HeaderName) -> bool {
    names.iter().any(|name| match name.strip_suffix('*') {
        Some(start) => header.as_str().starts_with(start),
        None => name.eq_ignore_ascii_case(header.as_str()),
    })
}

/// Removes [listed](is_listed) headers under all names that a backend could read as theirs.
pub(super) fn remove_headers<'n>(headers: &mut HeaderMap, names: impl Iterator<Item = &'n str>) {
    for name in names {
        present_headers(headers, name).into_iter().for_each(|found| drop(headers.remove(found)));
    }
}

/// The headers that a backend could read as one [listed](is_listed) name.
pub(super) fn present_headers(headers: &HeaderMap, name: &str) -> Vec<HeaderName> {
    let is_meant = |found: &str| is_covered(name, found) && (!name.ends_with('*') || modifiable(found).is_some());
    headers.keys().filter(|found| is_meant(found.as_str())).cloned().collect()
}

fn admit(admission: Admission, request: &mut FilteredRequest<'_>) {
    let Admission { set, drops_consumed, append, remove, remove_parameters, set_parameters, .. } = admission;
    let Admission { for_client, defaults_for_client, updates_for_client, .. } = admission;
    let headers = &mut request.parts.headers;
    remove_headers(headers, set.keys().map(HeaderName::as_str).chain(remove.iter().map(String::as_str)));
    for (name, value) in set.iter().chain(&append) {
        headers.append(name, value.clone());
    }
    if !(set.is_empty() && append.is_empty() && remove.is_empty()) {
        Authorized::add_headers(request, set.keys().chain(append.keys()).map(HeaderName::to_string).chain(remove));
    }
    if !drops_consumed {
        set.keys().for_each(|name| request.keep_header(name));
    }
    remove_parameters.iter().for_each(|name| request.remove_query_parameter(name));
    request.set_query_parameters(&set_parameters);
    if !(for_client.is_empty() && defaults_for_client.is_empty() && updates_for_client.is_empty()) {
        request.hooks.on_response(move |response| {
            let headers = response.headers_mut();
            for (name, value) in &updates_for_client {
                if headers.contains_key(name) {
                    headers.insert(name, value.clone());
                }
            }
            for (name, value) in &defaults_for_client {
                headers.entry(name).or_insert_with(|| value.clone());
            }
            for (name, value) in &for_client {
                headers.append(name, value.clone());
            }
        });
    }
}

/// The service's denial, as the reply to the client.
fn deny(status: StatusCode, mut headers: HeaderMap, body: Bytes, request: &mut FilteredRequest<'_>) -> LocalReply {
    sanitize::interim(&mut headers);
    // A gRPC client gets the body as its status message, for which a page is of no use.
    let body = if GrpcProtocol::of(&request.parts.headers).is_some() { Bytes::new() } else { body };
    if body.is_empty() {
        remove_body_headers(&mut headers);
    }
    if body.is_empty() && status.as_u16() >= 400 {
        let mut reply = local_reply::AUTH_DENIED;
        reply.status = status;
        reply.headers = Some(Box::new(headers));
        return reply;
    }
    request.relays_denial = true;
    LocalReply::with_body(status, local_reply::AUTH_DENIED.reason, headers, body)
}
