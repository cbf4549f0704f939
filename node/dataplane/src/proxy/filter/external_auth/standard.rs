//! The Gateway API's `ExternalAuth` filter: what its two protocols have in common.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, TRANSFER_ENCODING};
use http::{HeaderMap, HeaderName, StatusCode, request, response};
use http_body::Body as _;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use meshgate_core::filter::remove_lookalikes;
use meshgate_core::sanitize;
use meshgate_core::snapshot::{AuthProtocol, ExternalAuth, StandardAuth};
use meshgate_http::replay::Replay;

use super::head::is_read_as;
use super::verdict::{Admission, Answer, Verdict};
use super::{grpc, plain_http, subrequest};
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::exchange::grpc::GrpcProtocol;
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::upstream::subrequest::remove_body_headers;

/// The longest wait for the service's whole response. A shorter timeout of the rule takes its place.
const AUTH_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for a request body that is forwarded to the service.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest response body that is read from the service.
const MAX_RESPONSE_BODY: usize = 128 * 1024;

/// Asks the service, and carries out its decision.
pub(super) async fn check(
    auth: &ExternalAuth,
    standard: &StandardAuth,
    request: &mut FilteredRequest<'_>,
) -> Result<(), LocalReply> {
    // Only the service may set these, so neither it nor the backend sees the client's.
    remove_headers(&mut request.parts.headers, auth.headers.iter().map(String::as_str));
    let body = if standard.max_body == 0 { None } else { Some(buffer_body(request, standard.max_body).await?) };
    let question = match standard.protocol {
        AuthProtocol::Http => plain_http::question(auth, standard, request, body),
        AuthProtocol::Grpc => grpc::question(auth, standard, request, body),
    };
    let asking = ask(auth, standard.protocol, request.routed, question.ok_or(local_reply::AUTH_SERVICE_FAILED)?);
    let answer = tokio::time::timeout(timeout(request.routed), asking)
        .await
        .map_err(|_| local_reply::AUTH_TIMEOUT)?
        .ok_or(local_reply::AUTH_SERVICE_FAILED)?;
    let verdict = match standard.protocol {
        AuthProtocol::Http => plain_http::verdict(auth, answer),
        AuthProtocol::Grpc => grpc::verdict(answer),
    };
    match verdict.ok_or(local_reply::AUTH_SERVICE_FAILED)? {
        Verdict::Admit(admission) => {
            admit(*admission, request);
            Ok(())
        }
        Verdict::Deny { status, headers, body } => Err(deny(status, headers, body, request)),
    }
}

fn timeout(routed: Routed<'_>) -> Duration {
    let of_rule = routed.matched.action.timeouts();
    let set = [of_rule.request, of_rule.backend_request].into_iter().flatten().filter(|timeout| !timeout.is_zero());
    set.fold(AUTH_TIMEOUT, Duration::min)
}

/// Reads the whole request body, and puts a copy back for the backend.
async fn buffer_body(request: &mut FilteredRequest<'_>, max_size: u32) -> Result<Bytes, LocalReply> {
    let body = request.take_body();
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    let reading = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, max_size as usize).collect());
    let collected = reading.await.map_err(|_| local_reply::CLIENT_SLOW)?.map_err(|error| {
        if error.is::<LengthLimitError>() { local_reply::AUTH_BODY_TOO_LARGE } else { local_reply::CLIENT_BROKEN }
    })?;
    let (trailers, bytes) = (collected.trailers().cloned(), collected.to_bytes());
    let copy = Full::new(bytes.clone()).map_err(|never| match never {});
    request.parts.headers.remove(EXPECT);
    let body = match trailers {
        None => {
            request.parts.headers.remove(TRANSFER_ENCODING);
            request.parts.headers.insert(CONTENT_LENGTH, bytes.len().into());
            copy.boxed_unsync()
        }
        Some(trailers) => {
            let frames = [http_body::Frame::data(bytes.clone()), http_body::Frame::trailers(trailers)];
            http_body_util::StreamBody::new(futures_util::stream::iter(frames.map(Ok))).boxed_unsync()
        }
    };
    request.put_body(ClientBody::Other(body));
    Ok(bytes)
}

/// Sends the question and reads the response. Returns `None` if there is none.
async fn ask(
    auth: &ExternalAuth,
    protocol: AuthProtocol,
    routed: Routed<'_>,
    (head, body): (request::Parts, Bytes),
) -> Option<Answer> {
    let body = Replay::new(Full::new(body), &routed.local.context().retained);
    let mut subrequest = subrequest(routed, auth.target.clone()?, head, body);
    subrequest.rpc = protocol == AuthProtocol::Grpc;
    // A check changes nothing, so whatever its method, it is repeated if its connection broke.
    let (head, body, _in_flight): (response::Parts, _, _) = match subrequest.run().await {
        Err("failed") => subrequest.run().await.ok()?,
        other => other.ok()?,
    };
    let (trailers, body) = match Limited::new(body, MAX_RESPONSE_BODY).collect().await {
        Ok(collected) => (collected.trailers().cloned(), collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => (None, Bytes::new()),
        Err(_) => return None,
    };
    Some(Answer { head, body, trailers })
}

/// Removes headers under all names that a backend could read as theirs.
fn remove_headers<'n>(headers: &mut HeaderMap, names: impl Iterator<Item = &'n str>) {
    let names: Vec<_> = names.filter(|name| !describes_message(name)).collect();
    remove_lookalikes(headers, |found| names.iter().any(|name| is_read_as(name, found)));
    for name in names {
        headers.remove(name);
    }
}

/// Whether a header says where the request goes or what its body is. A service cannot change those.
fn describes_message(name: &str) -> bool {
    [HOST, CONTENT_LENGTH, CONTENT_TYPE, CONTENT_ENCODING, TRANSFER_ENCODING, EXPECT]
        .iter()
        .any(|fixed| name.eq_ignore_ascii_case(fixed.as_str()))
}

fn admit(admission: Admission, request: &mut FilteredRequest<'_>) {
    let Admission { mut set, mut append, remove, remove_parameters, mut for_client } = admission;
    for headers in [&mut set, &mut append, &mut for_client] {
        sanitize::interim(headers);
        remove_body_headers(headers);
        headers.remove(HOST);
    }
    let headers = &mut request.parts.headers;
    remove_headers(headers, set.keys().map(HeaderName::as_str).chain(remove.iter().map(String::as_str)));
    for (name, value) in set.iter().chain(&append) {
        headers.append(name, value.clone());
    }
    set.keys().for_each(|name| request.keep_header(name));
    remove_parameters.iter().for_each(|name| request.remove_query_parameter(name));
    if !for_client.is_empty() {
        request.hooks.on_response(move |response| {
            for (name, value) in &for_client {
                response.headers_mut().append(name, value.clone());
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
        (reply.status, reply.headers) = (status, Some(Box::new(headers)));
        return reply;
    }
    request.relays_denial = true;
    LocalReply::with_body(status, local_reply::AUTH_DENIED.reason, headers, body)
}
