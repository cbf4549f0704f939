//! Serves tunnel streams from other peers: verifies the source, applies policies and connects to the local pod.

use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::header::{TRANSFER_ENCODING, UPGRADE};
use http::{Method, Request, Response, Uri, Version, request};
use http_body::Body as _;
use http_body_util::{BodyExt, Full};
use meshgate_core::sanitize::path::{is_spelling_of, normalise_with};
use meshgate_core::snapshot::{AppProtocol, SnapshotId, Transport};
use meshgate_core::table::{Denial, LocalEndpointState as Known, PolicyVerdict};
use meshgate_http::h1::Interim;
use meshgate_http::relay::{PodStream, ResetOnDrop, Upgraded};
use meshgate_http::replay::Replay;
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::timer::{CoarseTimer, within};
use meshgate_tunnel::{
    Admitted, Connected as Answer, InboundConnector, InvalidResponse, PodConnection, Revoked, StreamHeader,
    StreamRefusal, TlsFailure, Unsent,
};
use prometheus_client::registry::Registry;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::authorization::{InboundAuthorizer, InboundStream, RevocableBody};
use super::metrics::InboundMetrics;
use super::source::{Source, Sources};
use crate::proxy::local_reply;
use crate::proxy::policy::authorization::{Initiator, PolicyRequest};
use crate::proxy::policy::revocation::{RevocationWatch, may_be_long_lived, while_allowed};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::pool::{Lease, Owner, Pool, PooledBody, RequestBody, SendError, Target, connect};
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;
use crate::proxy::transport::socket::{dial_udp, is_overload};
use crate::proxy::transport::tls::UpstreamTlsConfig;

/// How long a stream waits for this peer to reach the table revision that the sender used.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a request's stream waits for a new connection before it is accepted anyway. The sender waits only 5 s for
/// that, and a TLS handshake may take longer. A TCP connect times out sooner, so a dead pod is still a refusal.
const ACCEPT_DELAY: Duration = Duration::from_millis(2200);

/// How often idle connections are swept.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Serves other peers' requests on one thread. Cheap to clone.
#[derive(Clone)]
pub struct PodHost(Arc<Host>);

struct Host {
    context: Arc<ProxyContext>,
    applied: watch::Receiver<SnapshotId>,
    pool: Pool,
    sources: Sources,
    metrics: InboundMetrics,
    authorizer: Arc<InboundAuthorizer>,
    /// The timer of the host's thread.
    timer: CoarseTimer,
}

impl PodHost {
    /// Creates a host. `applied` reports the revision of the context's table.
    pub fn new(context: Arc<ProxyContext>, applied: watch::Receiver<SnapshotId>) -> Self {
        PodHost::with_sources(context, applied, Sources::default())
    }

    /// Creates a host for another thread. The two share only their counters.
    pub(crate) fn for_another_thread(&self) -> Self {
        PodHost::with_sources(Arc::clone(&self.0.context), self.0.applied.clone(), self.0.sources.with_same_counters())
    }

    fn with_sources(context: Arc<ProxyContext>, applied: watch::Receiver<SnapshotId>, sources: Sources) -> Self {
        let pool = Pool::with_idle_timeout(context.source, context.upstream_idle);
        let (authorizer, metrics, timer) = Default::default();
        PodHost(Arc::new(Host { context, applied, pool, sources, authorizer, metrics, timer }))
    }

    /// Runs until dropped, on the host's thread. Closes idle connections, and ends streams whose source pod has
    /// changed or that policies now deny.
    pub fn maintain(&self) -> impl Future<Output = ()> + Send + 'static {
        let host = Arc::clone(&self.0);
        async move {
            let (mut applied, mut followed) = (host.applied.clone(), true);
            let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
            loop {
                tokio::select! {
                    _ = sweep.tick() => host.pool.sweep(),
                    () = host.timer.due(SWEEP_INTERVAL) => host.timer.tick(),
                    changed = applied.changed(), if followed => {
                        host.sources.apply_table(&host.context.table.load());
                        host.authorizer.permits.revoke_denied(&host.context);
                        followed = changed.is_ok();
                    }
                }
            }
        }
    }

    /// Registers the host's metrics.
    pub fn register(&self, registry: &mut Registry) {
        self.0.sources.register(registry);
    }
}

impl Host {
    /// Verifies the source of a stream. The sender may have learned of a new pod first, so a failure is checked again
    /// with the sender's table revision.
    async fn source(&self, peer: &NodeName, header: &StreamHeader) -> Result<Source, StreamRefusal> {
        let verified = || self.sources.verify(&self.context.table, peer, header);
        let mut source = verified();
        if source.is_err() && self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
            source = verified();
        }
        source.map_err(|unbound| {
            self.sources.refuse(peer, header, unbound);
            StreamRefusal::Denied
        })
    }

    async fn open_http(
        self: Arc<Self>,
        peer: NodeName,
        header: StreamHeader,
    ) -> Result<Admitted<Box<dyn PodConnection>>, StreamRefusal> {
        let owner = Owner::remote(&peer, header.connection.map(|connection| connection.id), header.client);
        let target = Target { owner: Some(owner), ..self.target(&header).await? };
        let source = self.source(&peer, &header).await?;
        let (verdict, opener) = self.authorize(&source, &header, Transport::Tcp).await?;
        let lease = self.checkout(&target).await.map_err(|error| dial_refusal(&header, &error))?;
        let (host, ended) = (Arc::clone(&self), source.ended().cloned());
        let hosted = Connected { host, target, lease, verdict, initiator: opener, source, client: header.client.ip() };
        let pod = self.metrics.count(&self.context, &header, Box::new(hosted));
        Ok(Admitted { pod, ended, held: None })
    }

    /// Gets a connection for a request, or at least starts to.
    async fn checkout(&self, target: &Target) -> std::io::Result<Checkout> {
        if let Some(lease) = self.pool.idle(target) {
            return Ok(Checkout::Ready(lease));
        }
        let (pool, target) = (self.pool.clone(), target.clone());
        let mut dial = async move { pool.fresh(&target).await }.boxed();
        match within(ACCEPT_DELAY, &mut dial).await {
            Some(dialled) => dialled.map(Checkout::Ready),
            None => Ok(Checkout::Slow(dial)),
        }
    }

    /// Returns the policy verdict for a stream, and its initiator. The sender may have allowed it under newer policies,
    /// so a denial is checked again with the sender's table revision.
    async fn authorize(
        &self,
        source: &Source,
        header: &StreamHeader,
        transport: Transport,
    ) -> Result<(PolicyVerdict, Option<Initiator>), StreamRefusal> {
        let authorize = || self.authorizer.authorize(&self.context, &inbound_stream(source, header, transport));
        let (mut verdict, mut opener) = authorize();
        if matches!(verdict, PolicyVerdict::Denied(_)) && self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
            (verdict, opener) = authorize();
        }
        match verdict {
            PolicyVerdict::Denied(denial) => Err(deny_stream(header, denial)),
            verdict => Ok((verdict, opener)),
        }
    }

    /// Admits a connection or flow until policies deny it or its source pod changes.
    fn admit<T>(&self, pod: T, stream: &InboundStream<'_>, opener: Option<Initiator>) -> Admitted<T> {
        let ended = stream.source.ended().map_or_else(CancellationToken::new, CancellationToken::child_token);
        let active = stream.describe(&self.context, opener, None);
        let permit = self.authorizer.permits.grant(active, &self.context, ended.clone());
        Admitted { pod, ended: Some(ended), held: Some(Box::new(permit)) }
    }

    /// The endpoint, with the protocol options that the sender asked for.
    async fn target(&self, header: &StreamHeader) -> Result<Target, StreamRefusal> {
        let listed = self.find_endpoint(header, Self::look_up).await?;
        let tls = self.tls_config(header).await?;
        let proxied = header.proxied.map(|dialled| ProxiedAddresses { client: header.client, dialled });
        let max_head = self.context.max_header_bytes;
        Ok(Target { address: header.endpoint, app: header.app.unwrap_or(listed), tls, proxied, owner: None, max_head })
    }

    /// Looks up the endpoint. If it is not found and the sender's table is newer, waits for that table and tries again.
    async fn find_endpoint(
        &self,
        header: &StreamHeader,
        look_up: impl Fn(&Self, SocketAddr) -> Known,
    ) -> Result<AppProtocol, StreamRefusal> {
        let known = look_up(self, header.endpoint);
        let known = match known {
            Known::Here(app) => return Ok(app),
            _ if self.context.table.load().head() >= header.chosen_by => known,
            _ => {
                self.catch_up(header.chosen_by).await;
                look_up(self, header.endpoint)
            }
        };
        match known {
            Known::Here(app) => Ok(app),
            Known::Terminating => Err(StreamRefusal::Terminating),
            Known::NotHere => Err(StreamRefusal::NotHere),
        }
    }

    /// Waits for a table revision. After a timeout, or if updates have stopped, the caller uses the current table.
    async fn catch_up(&self, wanted: SnapshotId) {
        let mut applied = self.applied.clone();
        let newer = applied.wait_for(|head| *head >= wanted);
        let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, newer).await;
    }

    /// The TLS configuration for the endpoint, if the sender asked for TLS. Refuses the stream if none is usable. It
    /// never falls back to plain text, whatever this peer's table says.
    async fn tls_config(&self, header: &StreamHeader) -> Result<Option<Arc<UpstreamTlsConfig>>, StreamRefusal> {
        let Some(target) = &header.secure else { return Ok(None) };
        let now = || {
            let table = self.context.table.load();
            let tls = table.service(&target.service, target.port)?.tls.as_ref()?;
            self.context.upstream_tls.get(&table, tls, &target.gateway)
        };
        if self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
        }
        now().ok_or(StreamRefusal::NotHere).map(Some)
    }

    fn look_up(&self, address: SocketAddr) -> Known {
        self.context.table.load().hosted(&self.context.node.0, address)
    }

    fn look_up_udp(&self, address: SocketAddr) -> Known {
        self.context.table.load().hosted_udp(&self.context.node.0, address)
    }
}

impl InboundConnector for PodHost {
    fn connect(&self, peer: &NodeName, header: StreamHeader) -> Answer<Box<dyn PodConnection>> {
        Arc::clone(&self.0).open_http(peer.clone(), header).boxed()
    }

    fn connect_tcp(&self, peer: &NodeName, header: StreamHeader) -> Answer<PodStream<ResetOnDrop>> {
        let (host, peer) = (Arc::clone(&self.0), peer.clone());
        let connected = async move {
            let target = host.target(&header).await?;
            let source = host.source(&peer, &header).await?;
            let (verdict, opener) = host.authorize(&source, &header, Transport::Tcp).await?;
            verdict.of_bytes().map_err(|denial| deny_stream(&header, denial))?;
            let pod = connect(&target, host.context.source).await.map_err(|error| dial_refusal(&header, &error))?;
            Ok(host.admit(pod, &inbound_stream(&source, &header, Transport::Tcp), opener))
        };
        connected.boxed()
    }

    fn connect_udp(&self, peer: &NodeName, header: StreamHeader) -> Answer<UdpSocket> {
        let (host, peer) = (Arc::clone(&self.0), peer.clone());
        let connected = async move {
            host.find_endpoint(&header, Host::look_up_udp).await?;
            let source = host.source(&peer, &header).await?;
            let (verdict, opener) = host.authorize(&source, &header, Transport::Udp).await?;
            verdict.of_bytes().map_err(|denial| deny_stream(&header, denial))?;
            let (pod, port) =
                dial_udp(header.endpoint, host.context.source).map_err(|error| dial_refusal(&header, &error))?;
            let admitted = host.admit(pod, &inbound_stream(&source, &header, Transport::Udp), opener);
            Ok(Admitted { held: Some(Box::new((admitted.held, port))), ..admitted })
        };
        connected.boxed()
    }
}

fn inbound_stream<'a>(source: &'a Source, header: &StreamHeader, transport: Transport) -> InboundStream<'a> {
    InboundStream { source, client: header.client.ip(), to: header.endpoint, transport }
}

/// Logs a failed dial and returns the refusal for the sender.
fn dial_refusal(header: &StreamHeader, error: &std::io::Error) -> StreamRefusal {
    tracing::debug!(endpoint = %header.endpoint, %error, "cannot connect to local pod");
    match Fault::of_io(error) {
        _ if is_overload(error) => StreamRefusal::Overloaded,
        Fault::Tls => StreamRefusal::TlsFailed,
        _ => StreamRefusal::NotHere,
    }
}

/// Logs a policy denial and returns the refusal for the sender.
fn deny_stream(header: &StreamHeader, denial: Denial) -> StreamRefusal {
    let StreamHeader { client, endpoint, .. } = header;
    tracing::debug!(%client, %endpoint, reason = denial.name(), "inbound stream denied by policy");
    StreamRefusal::Denied
}

/// A connection from the pool.
#[allow(clippy::large_enum_variant, reason = "the large variant is the usual one")]
enum Checkout {
    Ready(Lease<'static>),
    /// Its TLS handshake is still in progress.
    Slow(BoxFuture<'static, std::io::Result<Lease<'static>>>),
}

/// A connection to a local pod, ready for one request.
struct Connected {
    host: Arc<Host>,
    target: Target,
    lease: Checkout,
    /// Which requests policies allow.
    verdict: PolicyVerdict,
    /// The initiator, if there were policies when the stream opened.
    initiator: Option<Initiator>,
    source: Source,
    client: IpAddr,
}

impl PodConnection for Connected {
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>> {
        match request.headers().contains_key(UPGRADE) {
            true => self.send_upgrade(request).boxed(),
            false => self.exchange(request).boxed(),
        }
    }
}

impl Connected {
    /// Sends an upgrade request. The upgraded connection ends when policies deny that request.
    async fn send_upgrade(self: Box<Self>, request: Request<Body>) -> Result<Response<Body>, BodyError> {
        let (host, source, client, to) = (self.host.clone(), self.source.clone(), self.client, self.target.address);
        let opener = self.initiator.clone();
        let described = PolicyRequest::inbound(request.method(), request.uri());
        let mut response = self.exchange(request).await?;
        if let Some(upgraded) = response.extensions_mut().remove::<Upgraded>() {
            let stream = InboundStream { source: &source, client, to, transport: Transport::Tcp };
            let active = stream.describe(&host.context, opener, Some(described));
            let permit = host.authorizer.permits.grant(active, &host.context, CancellationToken::new());
            response.extensions_mut().insert(upgraded.until(async move { permit.revoked().await }));
        }
        Ok(response)
    }

    /// Sends the request, and aborts it as soon as policies deny it.
    async fn exchange(self: Box<Self>, request: Request<Body>) -> Result<Response<Body>, BodyError> {
        let Connected { host, target, lease, verdict, initiator: opener, source, client } = *self;
        host.context.metrics.hosted();
        let (parts, body) = request.into_parts();
        if let Err(denial) = authorize_request(&verdict, &parts) {
            return Ok(denied_response(denial.name()));
        }
        let (context, to) = (&host.context, target.address);
        let describe = move |context: &ProxyContext, source: &Source, (method, uri): (&Method, &Uri)| {
            let stream = InboundStream { source, client, to, transport: Transport::Tcp };
            stream.describe(context, opener.clone(), Some(PolicyRequest::inbound(method, uri)))
        };
        let permit = || {
            let active = describe(context, &source, (&parts.method, &parts.uri));
            host.authorizer.permits.grant(active, context, CancellationToken::new())
        };
        let result = {
            let sending = pin!(host.send_to_pod(&target, lease, &parts, body));
            while_allowed(&host.timer, sending, permit).await
        };
        let Some(result) = result else { return Err(Revoked.into()) };
        let response = result?;
        if response.body().is_end_stream() || !may_be_long_lived(response.body().size_hint().exact()) {
            return Ok(response);
        }
        let request::Parts { method, uri, .. } = parts;
        let revocation = RevocationWatch::new(&host.timer, move |context| describe(context, &source, (&method, &uri)));
        let (authorizer, context) = (Arc::clone(&host.authorizer), Arc::clone(context));
        Ok(response.map(|body| RevocableBody { body, revocation, authorizer, context }.boxed_unsync()))
    }
}

impl Host {
    /// Sends a request to a pod. Retries once on a new connection if the pooled one was stale and a retry is safe.
    async fn send_to_pod(
        &self,
        target: &Target,
        lease: Checkout,
        parts: &request::Parts,
        body: Body,
    ) -> Result<Response<Body>, BodyError> {
        let interim = parts.extensions.get::<Interim>();
        let lease = match lease {
            Checkout::Ready(lease) => lease,
            Checkout::Slow(dial) => dial.await.map_err(|error| mark(error.into(), true))?,
        };
        let lease = lease.interim(interim);
        let into_tunnel_result = |sent, unsent| into_tunnel_result(target.address, sent, unsent);
        if !lease.reused() {
            return into_tunnel_result(lease.send(parts, RequestBody::Other(body)).await, true);
        }
        let replay = Replay::new(body, &self.context.retained);
        let first = replay.attempt().ok_or("cannot read the request body")?;
        let failed = match lease.send(parts, RequestBody::from(first)).await {
            Err(failed) => failed,
            sent => {
                replay.forget();
                return into_tunnel_result(sent, true);
            }
        };
        let safe = parts.method.is_safe() && replay.is_empty();
        match (may_retry(&failed, safe), replay.attempt()) {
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
fn authorize_request(verdict: &PolicyVerdict, parts: &request::Parts) -> Result<(), Denial> {
    let (method, path) = (parts.method.as_str(), parts.uri.path());
    if !matches!(verdict, PolicyVerdict::Requests(_)) {
        return verdict.of_request(method, path);
    }
    // Peers of the first release leave some characters unescaped, such as braces.
    let normal = normalise_with(path, true).ok().filter(|normal| is_spelling_of(path.as_bytes(), normal));
    let mut protocols = parts.headers.get_all(UPGRADE).iter().flat_map(|line| line.as_bytes().split(|b| *b == b','));
    match normal {
        Some(normal) if !protocols.any(|protocol| protocol.trim_ascii().eq_ignore_ascii_case(b"h2c")) => {
            verdict.of_request(method, &normal)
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
