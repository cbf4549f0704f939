//! The Gateway API's `ExternalAuth` filter: what its two protocols have in common.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, EXPECT, HOST, TRANSFER_ENCODING};
use http::request;
use http_body::Body as _;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use meshgate_core::sanitize;
use meshgate_core::snapshot::{AuthProtocol, ExternalAuth, StandardAuth};
use meshgate_http::BodyFailure;
use meshgate_http::replay::Replay;

use super::authorized::Authorized;
use super::verdict::{Admission, Verdict, remove_headers};
use super::{grpc, plain_http, subrequest};
use crate::proxy::exchange::client_body::ClientBody;
use crate::proxy::filter::{FilteredRequest, Routed};
use crate::proxy::local_reply::{self, AUTH_SERVICE_FAILED, LocalReply};
use crate::proxy::upstream::retry::Purpose;
use crate::proxy::upstream::subrequest::{FullResponse, SendOptions, SubrequestError, remove_body_headers, send};

/// The longest wait for the service's whole response. A shorter timeout of the rule takes its place.
const AUTH_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest wait for a request body that is forwarded to the service.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The largest response body that is read from the service.
const MAX_RESPONSE_BODY: usize = 128 * 1024;

/// Gets the verdict of the service.
pub(super) async fn check(
    auth: &ExternalAuth,
    standard: &StandardAuth,
    request: &mut FilteredRequest<'_>,
) -> Result<Verdict, LocalReply> {
    let body = if standard.max_body == 0 { None } else { Some(buffer_body(request, standard.max_body).await?) };
    let check_request = match standard.protocol {
        AuthProtocol::Http => plain_http::check_request(auth, standard, request, body),
        AuthProtocol::Grpc => grpc::check_request(auth, standard, request, body),
    };
    // Only the service may set these, so the backend never sees the client's.
    remove_headers(
        &mut request.parts.headers,
        auth.headers.iter().map(String::as_str).filter(|name| !describes_message(name)),
    );
    let (head, body) = check_request.ok_or(AUTH_SERVICE_FAILED)?;
    let response = ask(auth, request.routed, head, body).await?;
    let mut verdict = match standard.protocol {
        AuthProtocol::Http => plain_http::verdict(auth, response),
        AuthProtocol::Grpc => grpc::verdict(response, &request.parts.headers),
    };
    if let Some(Verdict::Admit(admission)) = &mut verdict {
        restrict(admission);
    }
    verdict.ok_or(AUTH_SERVICE_FAILED)
}

/// Sends a request to the service, and reads its response.
pub(super) async fn ask(
    auth: &ExternalAuth,
    routed: Routed<'_>,
    head: request::Parts,
    body: Bytes,
) -> Result<FullResponse, LocalReply> {
    let body = Replay::new(Full::new(body), &routed.local.context().retained);
    let mut subrequest = subrequest(routed, auth.target.clone().ok_or(AUTH_SERVICE_FAILED)?, head, body);
    subrequest.rpc = auth.options.standard.as_ref().is_some_and(|standard| standard.protocol == AuthProtocol::Grpc);
    let reply = |error| if error == SubrequestError::TIMEOUT { local_reply::AUTH_TIMEOUT } else { AUTH_SERVICE_FAILED };
    let response = send(&subrequest, SendOptions::new(Purpose::Check, timeout(routed))).await.map_err(reply)?;
    response.collect(MAX_RESPONSE_BODY).await.map_err(reply)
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
    Authorized::add_body(request);
    let reading = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, max_size as usize).collect());
    let collected = reading.await.map_err(|_| local_reply::CLIENT_SLOW)?.map_err(|error| {
        if error.is::<LengthLimitError>() {
            local_reply::AUTH_BODY_TOO_LARGE
        } else {
            local_reply::failed_body(BodyFailure::of(&error))
        }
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

/// Whether a header says where the request goes or what its body is. A service cannot change those.
fn describes_message(name: &str) -> bool {
    [HOST, CONTENT_LENGTH, CONTENT_TYPE, CONTENT_ENCODING, TRANSFER_ENCODING, EXPECT]
        .iter()
        .any(|fixed| name.eq_ignore_ascii_case(fixed.as_str()))
}

/// Drops the changes that a service may not make.
pub(super) fn restrict(admission: &mut Admission) {
    for headers in [
        &mut admission.set,
        &mut admission.append,
        &mut admission.for_client,
        &mut admission.defaults_for_client,
        &mut admission.updates_for_client,
    ] {
        sanitize::interim(headers);
        remove_body_headers(headers);
        headers.remove(HOST);
    }
    admission.remove.retain(|name| !describes_message(name));
}
