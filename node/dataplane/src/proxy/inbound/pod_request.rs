//! Sends the request of an admitted tunnel stream to the local pod, for as long as policies allow it.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::{TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, Request, Response, StatusCode, Version, request};
use http_body::Body as _;
use http_body_util::{BodyExt, Full};
use meshgate_core::sanitize::path::{is_spelling_of, normalise_with};
use meshgate_core::sanitize::{Inspection, UnverifiedProxyHeaders};
use meshgate_core::snapshot::{AppProtocol, InspectedRequest, Transport};
use meshgate_core::table::{Denial, Permission};
use meshgate_http::h1::{EncodedRequest, Interim, Reply, WholeRequest};
use meshgate_http::relay::Upgraded;
use meshgate_http::replay::{Replay, TrailerFilter};
use meshgate_http::{Body, BodyError};
use meshgate_runtime::future::boxed;
use meshgate_runtime::timer::Deadline;
use meshgate_tunnel::{InvalidResponse, PodConnection, Revoked, TlsFailure, Unsent, parse_whole};
use tokio_util::sync::CancellationToken;

use super::authorization::{InboundStream, RevocableBody};
use super::pod_host::Host;
use super::source::Source;
use crate::proxy::local_reply;
use crate::proxy::policy::authorization::{Initiator, PolicyRequest, SavedHeaders, as_encoded, unless_headers_decide};
use crate::proxy::policy::revocation::{REGISTRATION_DELAY, RevocationWatch, may_be_long_lived, while_allowed};
use crate::proxy::policy::trailers::head_inspection;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::pool::login::is_login;
use crate::proxy::transport::pool::{Lease, PooledBody, RequestBody, SendError, Target};

/// A connection from the pool.
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one")]
pub(super) enum Checkout {
    Ready(Lease<'static>),
    /// Its TLS handshake is still in progress.
    Slow(BoxFuture<'static, std::io::Result<Lease<'static>>>),
}

/// A connection to a local pod, ready for one request.
pub(super) struct Connected {
    pub host: Arc<Host>,
    pub target: Target,
    pub lease: Checkout,
    /// Which requests policies allow.
    pub verdict: Permission,
    /// The initiator, if there were policies when the stream opened.
    pub initiator: Option<Initiator>,
    pub source: Source,
    pub client: IpAddr,
}

impl PodConnection for Connected {
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>> {
        match request.headers().contains_key(UPGRADE) {
            true => self.send_upgrade(request).boxed(),
            false => {
                let registration = self.registration();
                boxed(|| self.exchange(request, registration))
            }
        }
    }

    fn send_whole(
        self: Box<Self>,
        request: WholeRequest,
        interim: Interim,
    ) -> BoxFuture<'static, Result<Reply<Body>, BodyError>> {
        boxed(|| self.exchange_whole(request, interim))
    }
}

impl Connected {
    /// The time at which a request that begins now is registered for revocation.
    fn registration(&self) -> Deadline {
        self.host.timer.after(REGISTRATION_DELAY)
    }

    /// The receiver's short path. It hands every denial, failure and slow or unusual response to [`Self::exchange`].
    async fn exchange_whole(
        mut self: Box<Self>,
        request: WholeRequest,
        interim: Interim,
    ) -> Result<Reply<Body>, BodyError> {
        let mut registration = self.registration();
        if let Some(checked) = request.check().filter(|checked| self.may_forward(checked))
            && let Checkout::Ready(lease) = self.lease
        {
            match lease.exchange_encoded(&checked, &mut registration, |_| true).await {
                Ok(response) => {
                    self.host.context.metrics.hosted();
                    return Ok(Reply::Encoded(response));
                }
                Err(lease) => self.lease = Checkout::Ready(*lease),
            }
        }
        Box::pin(self.exchange(parse_whole(&request, interim)?, registration)).await.map(Reply::from)
    }

    /// Whether the pod takes the bytes as they are, and policies allow them whatever their headers are.
    fn may_forward(&self, request: &EncodedRequest<'_>) -> bool {
        let Target { app, tls, proxied, .. } = &self.target;
        *app == AppProtocol::Http1
            && tls.is_none()
            && proxied.is_none()
            && !request.authorization.is_some_and(is_login)
            && unless_headers_decide(&self.verdict, as_encoded(request)).is_some_and(|ruling| ruling.result().is_ok())
    }

    /// Sends an upgrade request. The upgraded connection ends when policies deny that request.
    async fn send_upgrade(self: Box<Self>, request: Request<Body>) -> Result<Response<Body>, BodyError> {
        let (host, source, client, to) = (self.host.clone(), self.source.clone(), self.client, self.target.address);
        let opener = self.initiator.clone();
        let headers = SavedHeaders::if_needed(&host.context.table.load(), request.headers());
        let described =
            PolicyRequest::inbound(request.method(), request.uri(), headers, request.extensions().get().copied());
        let registration = self.registration();
        let mut response = self.exchange(request, registration).await?;
        if let Some(upgraded) = response.extensions_mut().remove::<Upgraded>() {
            let stream = InboundStream { source: &source, client, to, transport: Transport::Tcp };
            let active = stream.describe(&host.context, opener, Some(described));
            let permit = host.authorizer.permits.grant(active, &host.context, CancellationToken::new());
            response.extensions_mut().insert(upgraded.interrupted_by(permit.into_interruptions(&host.context)));
        }
        Ok(response)
    }

    /// Sends the request, and aborts it as soon as policies deny it.
    async fn exchange(
        self: Box<Self>,
        request: Request<Body>,
        registration: Deadline,
    ) -> Result<Response<Body>, BodyError> {
        // The target and the verdict are large, and stay in the box.
        let Connected { ref host, ref target, lease, ref verdict, initiator: opener, source, client } = *self;
        host.context.metrics.hosted();
        let (mut parts, body) = request.into_parts();
        if let Err(denial) = authorize_request(verdict, &mut parts) {
            return Ok(denied_response(denial.name()));
        }
        let (context, to) = (&host.context, target.address);
        let describe = move |context: &ProxyContext, source: &Source, request: PolicyRequest| {
            let stream = InboundStream { source, client, to, transport: Transport::Tcp };
            stream.describe(context, opener.clone(), Some(request))
        };
        let save_headers = || SavedHeaders::if_needed(&context.table.load(), &parts.headers);
        let permit = || {
            let mark = parts.extensions.get().copied();
            let active =
                describe(context, &source, PolicyRequest::inbound(&parts.method, &parts.uri, save_headers(), mark));
            host.authorizer.permits.grant(active, context, CancellationToken::new())
        };
        let result = {
            let filter = |head| host.trailer_filter(source.clone(), client, to, head);
            let sending = pin!(host.send_to_pod(target, lease, &parts, body, filter));
            while_allowed(registration, sending, permit).await
        };
        let Some(result) = result else { return Err(Revoked.into()) };
        let response = result?;
        if response.body().is_end_stream() || !may_be_long_lived(response.body().size_hint().exact()) {
            return Ok(response);
        }
        let headers = save_headers();
        let mark = parts.extensions.get::<UnverifiedProxyHeaders>().copied();
        let is_from_pod = mark.is_some() || !matches!(source, Source::Node(_));
        let request::Parts { method, uri, .. } = parts;
        let revocation = RevocationWatch::new(&host.timer, move |context| {
            describe(context, &source, PolicyRequest::inbound(&method, &uri, headers, mark))
        });
        let (authorizer, context) = (Arc::clone(&host.authorizer), Arc::clone(context));
        let (mut head, body) = response.into_parts();
        let body = RevocableBody { body, revocation, authorizer, context };
        if !is_from_pod {
            return Ok(Response::from_parts(head, body.boxed_unsync()));
        }
        let (body, revocation) = body.share_watch();
        head.extensions.insert(revocation);
        Ok(Response::from_parts(head, body.boxed_unsync()))
    }
}

impl Host {
    /// Sanitizes a request's trailers for the policies that the pod has when the trailers arrive.
    fn trailer_filter(&self, source: Source, client: IpAddr, to: SocketAddr, head: Inspection) -> TrailerFilter {
        let authorizer = Arc::clone(&self.authorizer);
        let context = Arc::clone(&self.context);
        Box::new(move |fields| {
            let table = context.table.load();
            let stream = InboundStream { source: &source, client, to, transport: Transport::Tcp };
            let (permission, _) = authorizer.authorize(&context, &table, &stream, table.head());
            permission.sanitize_trailers(fields, head);
        })
    }

    /// Sends a request to a pod. Retries once on a new connection if the pooled one was stale and a retry is safe.
    async fn send_to_pod(
        &self,
        target: &Target,
        lease: Checkout,
        parts: &request::Parts,
        body: Body,
        trailer_filter: impl Fn(Inspection) -> TrailerFilter,
    ) -> Result<Response<Body>, BodyError> {
        let interim = parts.extensions.get::<Interim>();
        let lease = match lease {
            Checkout::Ready(lease) => lease,
            Checkout::Slow(dial) => dial.await.map_err(|error| mark(error.into(), true))?,
        };
        let lease = lease.interim(interim);
        let into_tunnel_result = |sent, unsent| into_tunnel_result(target.address, sent, unsent);
        let head = if body.is_end_stream() { None } else { head_inspection(&self.context.table.load(), parts) };
        let is_reused = lease.reused();
        if !is_reused && head.is_none() {
            return into_tunnel_result(lease.send(parts, RequestBody::Other(body)).await, true);
        }
        let replay = Replay::new(body, &self.context.retained);
        let attempt = || {
            let body = replay.attempt()?;
            if let Some(head) = head {
                body.filter_trailers(trailer_filter(head));
            }
            Some(body)
        };
        let first = attempt().ok_or("cannot read the request body")?;
        let failed = match lease.send(parts, RequestBody::from(first)).await {
            Err(failed) if is_reused => failed,
            sent => {
                replay.forget();
                return into_tunnel_result(sent, true);
            }
        };
        let safe = parts.method.is_safe() && replay.is_empty();
        match (may_retry(&failed, safe), attempt()) {
            (true, Some(second)) => {
                let lease = self.pool.fresh(target).await.map_err(|error| mark(error.into(), failed.unsent))?;
                into_tunnel_result(lease.interim(interim).send(parts, RequestBody::from(second)).await, failed.unsent)
            }
            _ => into_tunnel_result(Err(failed), true),
        }
    }
}

/// The response that tells the sending node that policies deny its request.
fn denied_response(reason: &'static str) -> Response<Body> {
    let (head, text) = local_reply::denied(reason).response();
    head.map(|()| Full::new(text).map_err(|never| match never {}).boxed_unsync())
}

/// Checks a request against the verdict. The sending peer may be compromised. So if rules inspect requests, the path
/// may differ from its normal form only in escapes, and an `h2c` upgrade is denied because the requests after it
/// would not be inspected.
///
/// A sender that lacks the policy passes on the client's own proxy headers, which must not meet a condition.
fn authorize_request(verdict: &Permission, parts: &mut request::Parts) -> Result<(), Denial> {
    let (method, path) = (parts.method.as_str(), parts.uri.path());
    if !verdict.depends_on_request() {
        return verdict.denial().map_or(Ok(()), Err);
    }
    let mark = parts.extensions.get::<UnverifiedProxyHeaders>();
    if let Some(mark) = mark {
        mark.sanitize_for_policy(&mut parts.headers);
    }
    // Peers of the first release leave some characters unescaped, such as braces.
    let normal = normalise_with(path, true).ok().filter(|normal| is_spelling_of(path.as_bytes(), normal));
    let mut protocols = parts.headers.get_all(UPGRADE).iter().flat_map(|line| line.as_bytes().split(|b| *b == b','));
    match normal {
        Some(normal) if !protocols.any(|protocol| protocol.trim_ascii().eq_ignore_ascii_case(b"h2c")) => {
            let request = InspectedRequest::new(method, &normal, Some(&parts.headers));
            verdict.of_request(request.with_unverified_proxy_headers(mark.is_some())).result()?;
            if let Some(interim) = mark.and_then(|_| parts.extensions.get::<Interim>()) {
                // `Expect` is removed, so the pod sends no 100 to a client that waits for one.
                interim.put(StatusCode::CONTINUE, HeaderMap::new());
            }
            Ok(())
        }
        _ => Err(Denial::Authorization),
    }
}

/// Whether a request may be retried: nothing was sent, or it is a safe request that got no response.
fn may_retry(failed: &SendError, safe: bool) -> bool {
    failed.unsent || failed.silent && safe
}

/// Converts the pod's result into the one for the sender. `unsent` means that no earlier attempt sent anything.
fn into_tunnel_result(
    endpoint: SocketAddr,
    sent: Result<Response<PooledBody>, SendError>,
    unsent: bool,
) -> Result<Response<Body>, BodyError> {
    match sent {
        // The tunnel does not carry the HTTP version, so this faulty framing can only be detected here (RFC 9112 6.1).
        Ok(response)
            if response.version() == Version::HTTP_10 && response.headers().contains_key(TRANSFER_ENCODING) =>
        {
            let error = InvalidResponse("Transfer-Encoding in HTTP/1.0".into());
            Fault::InvalidResponse.log(endpoint, &error);
            Err(error.into())
        }
        Ok(response) => Ok(response.map(|body| body.boxed_unsync())),
        Err(failed) => {
            Fault::of(&failed.error).log(endpoint, &failed.error);
            Err(mark(failed.error, unsent && failed.unsent))
        }
    }
}

/// Marks the error as a [`TlsFailure`] if it is one, and as [`Unsent`] if nothing reached the pod.
fn mark(error: BodyError, unsent: bool) -> BodyError {
    let error = if Fault::of(&error) == Fault::Tls { TlsFailure(error).into() } else { error };
    if unsent { Unsent(error).into() } else { error }
}
