//! The `HTTP` protocol of the `ExternalAuth` filter: the service gets a copy of the request, and admits it with 200.

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, SET_COOKIE};
use http::{HeaderMap, Request, StatusCode, request};
use meshgate_core::header_value;
use meshgate_core::snapshot::{ExternalAuth, StandardAuth};

use super::verdict::{Admission, Verdict, is_listed};
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::upstream::subrequest::{FullResponse, remove_body_headers};

/// The request to the service. Returns `None` if the path prefix makes it invalid.
pub(super) fn check_request(
    auth: &ExternalAuth,
    standard: &StandardAuth,
    request: &FilteredRequest<'_>,
    body: Option<Bytes>,
) -> Option<(request::Parts, Bytes)> {
    let (Routed { connection, canonical, .. }, sent) = (request.routed, &request.parts.headers);
    // The host and path are as they were matched. In the client's spelling they could miss the rules of the service.
    let (host, target) = (canonical.authority(), request.normalized_target());
    let (mut head, ()) = Request::new(()).into_parts();
    head.method = request.parts.method.clone();
    head.uri = format!("{}{target}", auth.path.trim_end_matches('/')).parse().ok()?;
    let headers = &mut head.headers;
    for (name, value) in sent {
        let is_own_id = connection.canonical.generates_request_id && name == "x-request-id";
        if name == AUTHORIZATION || is_own_id || standard.request_headers.iter().any(|allowed| allowed == name.as_str())
        {
            headers.append(name, value.clone());
        }
    }
    let content_type = headers.get(CONTENT_TYPE).cloned();
    remove_body_headers(headers);
    headers.extend(content_type.map(|value| (CONTENT_TYPE, value)));
    let body = body.unwrap_or_default();
    if !body.is_empty() {
        headers.extend(
            [CONTENT_TYPE, CONTENT_ENCODING]
                .into_iter()
                .filter_map(|name| Some((name.clone(), sent.get(name)?.clone()))),
        );
    }
    headers.insert(CONTENT_LENGTH, body.len().into());
    let described: [(&'static str, &str); 7] = [
        ("host", &host),
        ("x-forwarded-host", &host),
        ("x-forwarded-proto", connection.scheme(sent)),
        ("x-forwarded-port", &connection.public_port(sent).to_string()),
        ("x-forwarded-method", request.parts.method.as_str()),
        ("x-forwarded-uri", &target),
        // A chain would begin with whatever the client claimed.
        ("x-forwarded-for", &connection.client_address(sent).to_string()),
    ];
    for (name, value) in described {
        headers.insert(name, header_value::from_text(value)?);
    }
    Some((head, body))
}

/// The meaning of the service's response. Returns `None` if the service failed.
pub(super) fn verdict(auth: &ExternalAuth, FullResponse { head, body, .. }: FullResponse) -> Option<Verdict> {
    match head.status {
        StatusCode::OK => Some(Verdict::Admit(Box::new(admission(auth, head.headers)))),
        // The client must not take a denial for a success.
        status if status.is_success() => {
            Some(Verdict::Deny { status: StatusCode::FORBIDDEN, headers: HeaderMap::new(), body: Bytes::new() })
        }
        status if status.is_redirection() || status.is_client_error() => {
            Some(Verdict::Deny { status, headers: head.headers, body: body.unwrap_or_default() })
        }
        _ => None,
    }
}

fn admission(auth: &ExternalAuth, mut headers: HeaderMap) -> Admission {
    // While `Connection` is still there to name the other hop-by-hop headers.
    meshgate_core::sanitize::interim(&mut headers);
    let mut admission = Admission::default();
    for (name, value) in &headers {
        if name == SET_COOKIE {
            admission.for_client.append(name, value.clone());
        } else if auth.headers.is_empty() || is_listed(&auth.headers, name) {
            admission.set.append(name, value.clone());
        }
    }
    admission
}
