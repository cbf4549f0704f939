//! Requests that the proxy sends on its own account: authorization checks, OIDC token requests, mirrored copies, calls
//! to endpoint pickers, error pages and spans.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, StatusCode, header, request, response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use meshgate_core::snapshot::{BackendTarget, BackendTls};
use meshgate_core::table::ServicePort;
use meshgate_http::replay::Replay;
use tokio::time::{Instant, timeout_at};

use super::attempt::{AttemptError, Sender, ServiceTls};
use super::attempts::{Attempts, Next, Outcome, Plan, Recorded, Timing, after};
use super::destination::{Destination, UNVERIFYING, poll_newer_table, upstream_tls};
use super::failure::Failure;
use super::retry::{Purpose, RetryPolicy};
use crate::proxy::exchange::InFlight;
use crate::proxy::exchange::response_body::BodySource;
use crate::proxy::local_reply::{BACKEND_INVALID, BACKEND_UNTRUSTED, LocalReply};
use crate::proxy::policy::gateway::OriginalTarget;
use crate::proxy::policy::permits::Permit;
use crate::proxy::reason::OK;
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::request_origin::AsOrigin;
use crate::proxy::state::view::View;
use crate::proxy::telemetry::backend_log::{BackendId, status_reason};
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::fault::Fault;

/// The most response bytes that are read and discarded in order to reuse the connection.
const MAX_DISCARD: usize = 1024 * 1024;

/// A request that is not a client's own.
pub(crate) struct Subrequest<O: ?Sized = Arc<ConnectionInfo>> {
    /// The state of this thread.
    pub local: Arc<LocalState>,
    /// The table that routed the client's request.
    pub view: Arc<View>,
    /// The destination.
    pub target: BackendTarget,
    /// The pods speak HTTP/2, whatever their Service's port says.
    pub rpc: bool,
    /// The request head, ready to send.
    pub parts: request::Parts,
    /// The body.
    pub body: Replay,
    /// The client's connection, or the Gateway for a request of its own.
    pub connection: O,
}

/// How a subrequest is sent.
#[derive(Clone, Copy)]
pub(crate) struct SendOptions<'a> {
    pub purpose: Purpose,
    /// The time for all attempts and for [`SubResponse::collect`]. A pod that sends no head within it has failed.
    pub timeout: Duration,
    /// The TLS settings for a Service that has none.
    pub default_tls: Option<&'a Arc<BackendTls>>,
    /// An error status that is no fault, because the pod is asked for it.
    pub expected_status: Option<StatusCode>,
}

impl SendOptions<'_> {
    pub(crate) fn new(purpose: Purpose, timeout: Duration) -> Self {
        SendOptions { purpose, timeout, default_tls: None, expected_status: None }
    }
}

/// Why a subrequest has no response.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum SubrequestError {
    /// The backend does not resolve, or its TLS settings are unusable.
    Backend(LocalReply),
    /// Its endpoints failed.
    Failed(Failure),
}

impl SubrequestError {
    pub(crate) const TIMEOUT: Self = SubrequestError::Failed(Failure::Timeout);

    /// The `reason` that a client's request would have.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            SubrequestError::Backend(reply) => reply.reason,
            SubrequestError::Failed(failure) => failure.reply().reason,
        }
    }

    /// The `outcome` label of a mirrored copy.
    pub(crate) fn mirror_outcome(&self) -> &'static str {
        match self {
            Self::Backend(reply) if [BACKEND_INVALID, BACKEND_UNTRUSTED].contains(reply) => "invalid",
            Self::Backend(reply) => reply.reason,
            Self::Failed(Failure::Timeout | Failure::ClientSlow) => "timeout",
            Self::Failed(Failure::Broken(_) | Failure::Revoked | Failure::Body(_)) => "failed",
            Self::Failed(_) => "refused",
        }
    }
}

/// The response to a subrequest, before its body is read.
pub(crate) struct SubResponse {
    pub head: response::Parts,
    pub body: BodySource,
    /// For the long-lived call to a picker: tells when a policy change denies it.
    pub permit: Option<Permit>,
    deadline: Instant,
    _in_flight: InFlight,
}

/// A response that was read to its end.
pub(crate) struct FullResponse {
    pub head: response::Parts,
    /// `None` if it was too long.
    pub body: Option<Bytes>,
    pub trailers: Option<HeaderMap>,
}

impl SubResponse {
    /// Reads a body of up to `max_bytes`.
    pub(crate) async fn collect(self, max_bytes: usize) -> Result<FullResponse, SubrequestError> {
        let head = self.head;
        match timeout_at(self.deadline, Limited::new(self.body, max_bytes).collect()).await {
            Ok(Ok(all)) => Ok(FullResponse { head, trailers: all.trailers().cloned(), body: Some(all.to_bytes()) }),
            Ok(Err(error)) if error.is::<LengthLimitError>() => Ok(FullResponse { head, body: None, trailers: None }),
            Ok(Err(error)) => Err(SubrequestError::Failed(Failure::Broken(Fault::of(&error)))),
            Err(_) => Err(SubrequestError::TIMEOUT),
        }
    }
}

/// Sends a subrequest, and returns as soon as a response head has arrived.
pub(crate) async fn send(
    request: &Subrequest<dyn AsOrigin>,
    options: SendOptions<'_>,
) -> Result<SubResponse, SubrequestError> {
    let result = request.attempt_loop(options).await;
    if options.purpose.reports_health() {
        let log = &request.local.context().metrics.backends;
        let backend = BackendId::of(&request.target);
        match result.as_ref().map(|response| response.head.status) {
            Ok(status) if status.is_server_error() && Some(status) != options.expected_status => {
                log.failed(backend, status_reason(status))
            }
            Ok(_) => log.finished(OK, || backend),
            Err(error) => log.finished(error.reason(), || backend),
        }
    }
    result
}

impl Subrequest<dyn AsOrigin> {
    async fn attempt_loop(&self, options: SendOptions<'_>) -> Result<SubResponse, SubrequestError> {
        let context = self.local.context();
        let started = context.clock.now();
        let deadline = Instant::from_std(context.clock.instant(after(started, options.timeout)));
        let mut attempts = Attempts::default();
        let mut latest = Arc::clone(&self.view);
        loop {
            let view = latest;
            let found = timeout_at(deadline, Destination::find(context, &view.table, &self.target)).await;
            let port = found.map_err(|_| SubrequestError::TIMEOUT)?.map_err(SubrequestError::Backend)?;
            let sender = self.sender(&view, &port, options).map_err(SubrequestError::Backend)?;
            let plan = self.plan(&sender, &port, options, started);
            latest = loop {
                let sent = context.clock.now();
                let (mut attempt, in_flight) = match attempts.next(&plan, sent) {
                    Next::Send(attempt, in_flight) => (attempt, in_flight),
                    Next::Backoff(pause) => {
                        tokio::time::sleep(pause).await;
                        continue;
                    }
                    Next::AwaitTable => match poll_newer_table(&self.local, &view.table).await {
                        Some(newer) => break newer,
                        None => continue,
                    },
                    Next::Fail(failure) => return Err(SubrequestError::Failed(failure)),
                };
                // The pod's own peer would follow the Service's settings, and use no TLS. It knows only unverified TLS.
                let is_known = |tls: &ServiceTls<'_>| port.tls.is_some() || tls.stand_in == Some(&*UNVERIFYING);
                if attempt.via == Via::Tunnel && sender.tls.as_ref().is_some_and(|tls| !is_known(tls)) {
                    attempt.via = Via::Direct;
                }
                let body = self.body.attempt().ok_or_else(|| SubrequestError::Failed(attempts.give_up(&plan)))?;
                let sending = timeout_at(deadline, sender.send(attempt, None, &self.parts, body, None));
                let result = sending.await.unwrap_or(Err(AttemptError::TimedOut));
                let outcome = match &result {
                    Ok((head, _)) => Outcome::of_response(head, sender.app, options.expected_status),
                    Err(error) => Outcome::Error(*error),
                };
                match (attempts.record(&plan, attempt, outcome, Timing { sent, now: context.clock.now() }), result) {
                    (Recorded::Accepted, Ok((head, body))) => {
                        self.body.forget();
                        let to = (attempt.endpoint, attempt.via);
                        let permit = (options.purpose == Purpose::Picker).then(|| sender.permit(to, &self.parts));
                        return Ok(SubResponse { head, body, permit, deadline, _in_flight: in_flight });
                    }
                    (Recorded::Retry(reason), _) if options.purpose.reports_health() => {
                        context.metrics.retried(reason, "again")
                    }
                    _ => {}
                }
            };
        }
    }

    fn sender<'a>(
        &'a self,
        view: &'a View,
        port: &ServicePort,
        options: SendOptions<'_>,
    ) -> Result<Sender<'a>, LocalReply> {
        let gateway = self.connection.origin().gateway;
        let tls = port.tls.as_ref().or(options.default_tls);
        Ok(Sender {
            local: &self.local,
            connection: &self.connection,
            interim: None,
            table: &view.table,
            original: OriginalTarget { host: None, path: self.parts.uri.path() },
            admitted: None,
            app: port.spoken(self.rpc),
            tls: upstream_tls(self.local.context(), (view, gateway, None), (&self.target, tls))?,
            proxy_protocol: port.proxy_protocol,
        })
    }

    fn plan<'a>(
        &'a self,
        sender: &Sender<'a>,
        port: &'a ServicePort,
        options: SendOptions<'_>,
        started: u64,
    ) -> Plan<'a> {
        let mut plan = Plan::for_request(sender, &self.target, port, &self.parts, &self.body, started);
        plan.policy = RetryPolicy::for_purpose(options.purpose);
        plan.deadline = Some(after(started, options.timeout));
        if options.purpose == Purpose::Mirror {
            // Copies that wait for a dead backend would take the slots of all other mirrors.
            plan.awaits_rollout = false;
            plan.awaits_unknown_pods = false;
        } else if options.purpose == Purpose::Picker {
            // One picker has a stream for every request to its whole pool. If it is down, the failure mode applies at once.
            plan.peer_limit = u32::MAX;
            plan.awaits_rollout = false;
        }
        plan
    }
}

/// Removes the headers that describe the client's body, for a request that is sent without it.
pub(crate) fn remove_body_headers(headers: &mut HeaderMap) {
    const BODY_HEADERS: [HeaderName; 6] = [
        header::CONTENT_ENCODING,
        header::CONTENT_LENGTH,
        header::CONTENT_TYPE,
        header::EXPECT,
        header::TRAILER,
        header::TRANSFER_ENCODING,
    ];
    BODY_HEADERS.iter().for_each(|name| drop(headers.remove(name)));
}

/// Reads and discards a response body, up to [`MAX_DISCARD`] bytes.
pub(crate) async fn discard(mut inner: BodySource) {
    let mut read = 0;
    while let Some(Ok(frame)) = inner.frame().await {
        read += frame.data_ref().map_or(0, Bytes::len);
        if read > MAX_DISCARD {
            return;
        }
    }
}
