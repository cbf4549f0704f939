//! Requests that a filter sends on its own account: a mirrored copy, or a check with an authentication service.

use std::sync::{Arc, LazyLock};

use http::{HeaderMap, HeaderName, header, request, response};
use http_body_util::BodyExt;
use meshgate_core::balance::{PickRequest, Picked, pick};
use meshgate_core::snapshot::{Authorities, BackendTarget, BackendTls};
use meshgate_core::table::{Endpoint, ServicePort};
use meshgate_http::replay::Replay;

use super::attempt::{AttemptError, Sender, choose_via};
use super::destination::{Destination, upstream_tls};
use super::retry::{RetryPolicy, RetryState};
use crate::proxy::exchange::InFlight;
use crate::proxy::exchange::response_body::BodySource;
use crate::proxy::local_reply::BACKEND_INVALID;
use crate::proxy::state::context::{ConnectionInfo, LocalState};
use crate::proxy::state::view::View;
use crate::proxy::telemetry::metrics::Via;

/// The most response bytes that are read and discarded in order to reuse the connection.
const MAX_DISCARD: usize = 1024 * 1024;

/// TLS without a server name or verification, as nginx uses by default.
static UNVERIFIED: LazyLock<Arc<BackendTls>> = LazyLock::new(|| {
    Arc::new(BackendTls {
        hostname: String::new(),
        names: Vec::new(),
        authorities: Authorities::Anybody,
        client_certificate: None,
        any_gateway: false,
    })
});

/// A request that a filter sends in addition to the client's.
pub(crate) struct Subrequest {
    /// The state of this thread.
    pub local: Arc<LocalState>,
    /// The client's connection.
    pub connection: Arc<ConnectionInfo>,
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
}

impl Subrequest {
    /// Sends the request, and retries where the default retry policy allows. Returns the response and its in-flight
    /// guard, or the `outcome` label of the failure.
    pub async fn run(&self) -> Result<(response::Parts, BodySource, InFlight), &'static str> {
        self.run_with(false).await
    }

    /// The same. With `needs_tls`, a Service that has no TLS settings is asked over TLS without verification.
    pub async fn run_with(&self, needs_tls: bool) -> Result<(response::Parts, BodySource, InFlight), &'static str> {
        self.run_with_tls(needs_tls.then(|| &*UNVERIFIED)).await
    }

    /// The same. A Service that has no TLS settings is asked with `default_tls`.
    pub async fn run_with_tls(
        &self,
        default_tls: Option<&Arc<BackendTls>>,
    ) -> Result<(response::Parts, BodySource, InFlight), &'static str> {
        let (local, connection) = (&self.local, &self.connection);
        let found = Destination::find(local.context(), &self.view.table, &self.target).await;
        let found = found.map_err(|reply| if reply == BACKEND_INVALID { "invalid" } else { reply.reason })?;
        let port = &*found;
        let own_tls = default_tls.filter(|_| port.tls.is_none());
        let tls = port.tls.as_ref().or(own_tls);
        let secure = upstream_tls(local.context(), (&self.view, &connection.gateway, None), (&self.target, tls));
        let secure = secure.map_err(|_| "invalid")?;
        // Interim responses are dropped.
        let (app, proxied) = (port.spoken(self.rpc), port.proxy_protocol);
        let (table, original_path) = (&self.view.table, self.parts.uri.path());
        let sender = Sender {
            local,
            connection,
            interim: None,
            table,
            original_path,
            app,
            tls: secure,
            proxy_protocol: proxied,
        };
        let clock = &self.local.context().clock;
        let mut tried = RetryState::default();
        while let Some((endpoint, via)) = self.next_endpoint(port, &mut tried) {
            // The pod's own peer would follow the Service's settings, and use no TLS.
            let via = if own_tls.is_some() && via == Via::Tunnel { Via::Direct } else { via };
            let body = self.body.attempt().ok_or("failed")?;
            let in_flight = InFlight::new(&endpoint.state);
            let sent = clock.now();
            match sender.send((endpoint, via), (tried.dial, None), &self.parts, body).await {
                Ok((parts, inner)) => {
                    let now = clock.now();
                    endpoint.state.observe(now, now.saturating_sub(sent));
                    self.body.forget();
                    return Ok((parts, inner, in_flight));
                }
                Err(AttemptError::Stale) => tried.redial(endpoint, via),
                Err(AttemptError::Node(why)) => tried.record_peer_failure(why, endpoint, port, clock.now()),
                Err(AttemptError::Refused(_) | AttemptError::Handshake) => {
                    tried.attempts += 1;
                    tried.record_refusal(endpoint, clock.now());
                }
                Err(AttemptError::Denied(_)) => tried.record_denial(endpoint),
                Err(AttemptError::UnknownPod) => tried.record_unknown_pod(endpoint),
                // The pod probably closed the idle connection. Retry on a new one, where this cannot happen again.
                Err(AttemptError::Broken { silent: true, reused: true, .. }) if self.may_resend() => {
                    tried.redial(endpoint, via)
                }
                Err(AttemptError::Broken { .. } | AttemptError::TimedOut | AttemptError::Revoked) => {
                    return Err("failed");
                }
            }
        }
        Err("refused")
    }

    /// Whether the request may be retried even though a pod may have received it.
    fn may_resend(&self) -> bool {
        RetryPolicy::new(None).may_resend(&self.parts.method, !self.body.is_empty())
    }

    /// Picks the next endpoint. One whose peer is unavailable is dialled directly: at once if it has the client's
    /// login, and otherwise as a last resort.
    fn next_endpoint<'p>(&self, port: &'p ServicePort, tried: &mut RetryState<'p>) -> Option<(&'p Endpoint, Via)> {
        let of_login = self.connection.logins.endpoint(port).map(|endpoint| endpoint.id);
        let is_pinned = tried.fallback.is_some_and(|endpoint| Some(endpoint.id) == of_login);
        if !is_pinned
            && !tried.is_exhausted(RetryPolicy::new(None), false)
            && let Some(endpoint) = self.pick(port, tried, of_login)
        {
            return Some((endpoint, choose_via(self.local.context(), endpoint)));
        }
        Some((tried.fallback.take()?, Via::Fallback))
    }

    fn pick<'p>(&self, port: &'p ServicePort, tried: &RetryState<'_>, wanted: Option<u64>) -> Option<&'p Endpoint> {
        let context = self.local.context();
        let pick_request = PickRequest {
            now: context.clock.now(),
            entropy: rand::random(),
            exclude: &tried.refused,
            wanted,
            client: self.connection.client_address(&self.parts.headers),
            limit: context.max_requests_per_endpoint,
            // A subrequest does not report endpoint health, so it must not be the probe of an ejected endpoint.
            may_try: false,
        };
        match pick(port, &pick_request) {
            Picked::Endpoint(endpoint) => Some(endpoint),
            Picked::Full | Picked::Nothing => None,
        }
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
        read += frame.data_ref().map_or(0, bytes::Bytes::len);
        if read > MAX_DISCARD {
            return;
        }
    }
}
