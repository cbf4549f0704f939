//! Asks the endpoint picker of an InferencePool which pods may get an admitted request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use http::header::HOST;
use http_body::Body as _;
use meshgate_core::picker::{DESTINATION, Passage, chosen_addresses, is_protocol_header, is_reserved_request_header};
use meshgate_core::resource::EndpointPicker;
use meshgate_core::snapshot::BackendTarget;
use meshgate_core::table::{Denial, Endpoint, Table};
use meshgate_http::relay::Interim;
use meshgate_runtime::spool::{Spool, SpooledBody};

use super::buffering;
use crate::proxy::exchange::Exchange;
use crate::proxy::exchange::framing::Message;
use crate::proxy::filter::{Authorized, FilteredRequest, Routed};
use crate::proxy::local_reply::{self, LocalReply};
use crate::proxy::state::request_origin::AsOrigin as _;
use crate::proxy::telemetry::backend_log::BackendId;
use crate::proxy::upstream::forward::{DEFAULT_HEAD_TIMEOUT, positive};
use crate::proxy::upstream::picker::stream::{PickerStream, Question, Returned};
use crate::proxy::upstream::picker::{Cause, Ending, PickerCall, Pool, headers};

/// The longest body of a request to a pool with a picker.
const MAX_BODY_BYTES: u64 = 32 * 1024 * 1024;

/// The longest body that a picker may return in its place.
const MAX_RETURNED_BYTES: u64 = 2 * MAX_BODY_BYTES;

/// What a picker has decided.
struct Decision {
    stream: PickerStream,
    headers: HeaderMap,
    /// `None` if the pod must get the client's body.
    body: Option<SpooledBody>,
    /// The chosen members in the latest table.
    members: Vec<Endpoint>,
}

/// Reads the whole body, asks the picker, and applies its changes. Returns `None` if the picker has failed and the pool
/// fails open. The request is then as it was.
pub(super) async fn ask(
    request: &mut FilteredRequest<'_>,
    (backend, picker): (&BackendTarget, &EndpointPicker),
    interim: &Interim,
    exchange: &mut Exchange,
) -> Result<Option<Box<PickerCall>>, LocalReply> {
    let Routed { local, view, .. } = request.routed;
    if let BackendTarget::Service { service, port } = backend {
        check_policies(request, &view.table, view.table.service(service, *port).map_or(&[], |it| &it.endpoints))?;
    }
    interim.cancel_on_half_close();
    remove_destination(&mut request.parts.headers);
    let original = read_body(request, exchange).await?;
    let name = BackendId::of(backend).map(|it| it.to_string()).unwrap_or_default().into();
    let timeout = picker_timeout(request, picker);
    let pool = Pool { local: Arc::clone(local), name, fails_open: picker.fails_open, timeout };
    let began = local.context().clock.now();
    let deciding = tokio::time::timeout(pool.timeout, decide(request, (backend, picker), original.clone(), &pool));
    let decided = deciding.await.unwrap_or_else(|_| Err(Cause::Timeout.because("it has not decided")));
    if !matches!(decided, Err(Ending::Failed(..))) {
        local.context().metrics.pickers.decided(&pool.name, local.context().clock.now().saturating_sub(began));
    }
    let (body, call) = match decided {
        Ok(Decision { stream, headers, body, members }) => {
            let chosen = usable_members(request, backend, &members)?;
            request.parts.headers = headers;
            let call = PickerCall::new(pool, stream, chosen);
            (original.map(|original| body.unwrap_or(original)), Some(Box::new(call)))
        }
        Err(Ending::Responded(reply)) => return Err(*reply),
        Err(failure) => {
            pool.report(&failure);
            if !picker.fails_open {
                return Err(local_reply::PICKER_UNAVAILABLE);
            }
            (original, None)
        }
    };
    if let Some(body) = body {
        let body = buffering::with_length(&mut request.parts.headers, body);
        request.put_body(body);
    }
    Ok(call)
}

/// Returns `None` for a request without a body.
async fn read_body(request: &mut FilteredRequest<'_>, exchange: &Exchange) -> Result<Option<SpooledBody>, LocalReply> {
    if request.routed.declared_length > MAX_BODY_BYTES {
        return Err(local_reply::BODY_TOO_LARGE);
    }
    let mut body = request.take_body();
    if body.is_end_stream() {
        request.put_body(body);
        return Ok(None);
    }
    buffering::read(request, &mut body, exchange.trailer_loss(Message::Request), MAX_BODY_BYTES).await.map(Some)
}

/// How long a picker may be silent. With `FailOpen`, a part of the rule's time must be left for the pod.
fn picker_timeout(request: &FilteredRequest<'_>, picker: &EndpointPicker) -> Duration {
    match request.routed.matched.action.timeouts().request.and_then(positive) {
        Some(timeout) if picker.fails_open => (timeout / 2).min(DEFAULT_HEAD_TIMEOUT),
        timeout => timeout.unwrap_or(DEFAULT_HEAD_TIMEOUT),
    }
}

async fn decide(
    request: &FilteredRequest<'_>,
    (backend, picker): (&BackendTarget, &EndpointPicker),
    body: Option<SpooledBody>,
    pool: &Pool,
) -> Result<Decision, Ending> {
    let Routed { local, view, connection, matched, .. } = request.routed;
    let sent = &request.parts.headers;
    let pseudo = [
        (":method", request.parts.method.as_str()),
        (":scheme", connection.scheme(sent)),
        (":authority", sent.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()),
        (":path", request.parts.uri.path_and_query().map_or("/", |target| target.as_str())),
    ];
    let is_reserved = |name: &str| {
        is_reserved_request_header(name)
            || view.table.vouches_for_header(&connection.gateway, matched, name)
            || Authorized::covers_header(request.parts, name)
    };
    let body = body.filter(|body| body.length() > 0);
    let mut passage = Passage::new(body.is_some());
    // The stream sends all of the body by itself.
    passage.send_end();
    let question = Question { local, view, connection, pseudo: &pseudo, headers: sent, body };
    let mut stream = PickerStream::open(picker, question, pool.timeout).await?;
    let mut headers = HeaderMap::new();
    // Pickers encode JSON anew, so a different body does not show that the picker means to change anything.
    let mut body = (!Authorized::covers_body(request.parts)).then(|| buffering::new_spool(request));
    while !passage.is_complete() {
        match stream.next(&mut passage).await {
            Ok(Returned::Headers(changes)) => headers = headers::changed((&pseudo, sent), &changes, is_reserved)?,
            Ok(Returned::Chunk(chunk)) => {
                let Some(body) = &mut body else { continue };
                if body.length() + chunk.body.len() as u64 > MAX_RETURNED_BYTES {
                    return Err(Cause::InvalidReply.because("it returns too long a body"));
                }
                let appended = buffering::append(body, &chunk.body, matched.route).await;
                appended.map_err(|reply| Ending::Responded(Box::new(reply)))?;
            }
            Err(Ending::Closed) => return Err(Cause::Broken.because("it has ended the call without a decision")),
            Err(ending) => return Err(ending),
        }
    }
    let list = stream.take_destination().or_else(|| Some(headers.get(DESTINATION)?.to_str().ok()?.to_owned()));
    let list = list.unwrap_or_default();
    // A picker may have queued the request until a pod came, so the latest table counts.
    let members = local.view().table.chosen_members(backend, &chosen_addresses(&list));
    let members = members.map(|port| port.endpoints).unwrap_or_default();
    if members.is_empty() {
        return Err(Cause::NoMember.because(format!("it has chosen no member of the pool, but \"{list:.200}\"")));
    }
    remove_destination(&mut headers);
    if !connection.gateway_admits_changes(&view.table, request.parts, request.routed.canonical, &headers) {
        return Err(Cause::ForbiddenChange.because("a policy of the Gateway denies the request with its headers"));
    }
    Ok(Decision { stream, headers, body: body.map(Spool::finish), members })
}

/// The chosen `members` that admit the request without the picker's headers, which must not open an endpoint to a client.
/// Those that fail the rule's health check come last.
fn usable_members(
    request: &FilteredRequest<'_>,
    backend: &BackendTarget,
    members: &[Endpoint],
) -> Result<Vec<SocketAddr>, LocalReply> {
    let Routed { local, matched, .. } = request.routed;
    let latest = local.view();
    let admitting = members.iter().filter(|member| denial(request, &latest.table, member).is_none());
    let mut usable = Vec::from_iter(admitting.map(|member| member.address));
    if usable.is_empty() {
        check_policies(request, &latest.table, members)?;
    }
    if let BackendTarget::Service { service, port } = backend
        && let Some(unhealthy) =
            local.context().policies.health.unhealthy(service, *port, matched.route.kind, matched.action)
    {
        usable.sort_by_key(|address| unhealthy.contains(address));
    }
    Ok(usable)
}

/// Removes the protocol's own headers, which only the picker may set and no pod gets.
fn remove_destination(headers: &mut HeaderMap) {
    for name in Vec::from_iter(headers.keys().filter(|name| is_protocol_header(name.as_str())).cloned()) {
        headers.remove(name);
    }
}

/// Fails if there are endpoints, and policies deny the request at every one of them.
fn check_policies(request: &FilteredRequest<'_>, table: &Table, endpoints: &[Endpoint]) -> Result<(), LocalReply> {
    let denials: Option<Vec<Denial>> = endpoints.iter().map(|endpoint| denial(request, table, endpoint)).collect();
    denials.unwrap_or_default().first().map_or(Ok(()), |denial| Err(local_reply::denied(denial.name())))
}

/// Why policies deny the request at an endpoint. An unknown pod is judged later, by the attempt that waits for it.
fn denial(request: &FilteredRequest<'_>, table: &Table, endpoint: &Endpoint) -> Option<Denial> {
    let Routed { local, connection, .. } = request.routed;
    let ruling = connection.origin().ruling(local.context(), table, endpoint, request.parts);
    ruling.result().err().filter(|denial| *denial != Denial::UnknownPod)
}
