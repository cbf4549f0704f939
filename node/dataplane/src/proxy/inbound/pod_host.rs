//! The hosting side of the tunnel: other peers' requests for pods of this node.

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
use meshgate_core::sanitize::path::normalise;
use meshgate_core::snapshot::{AppProtocol, HeadId, Transport};
use meshgate_core::table::{Denial, Hosted as Known, Verdict};
use meshgate_http::h1::Interim;
use meshgate_http::relay::{Abrupt, Upgraded, Wire};
use meshgate_http::replay::Replay;
use meshgate_http::{Body, BodyError};
use meshgate_identity::NodeName;
use meshgate_runtime::timer::CoarseTimer;
use meshgate_tunnel::{Admitted, Connected as Answer, Garbled, Host, Hosted, Refusal, Revoked, StreamHeader, Unsent};
use prometheus_client::registry::Registry;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::authorization::{Arrival, Arrivals, Guarded};
use super::metrics::Called;
use super::source::{Source, Sources};
use crate::proxy::layer4::dial_udp;
use crate::proxy::local_reply;
use crate::proxy::policy::authorization::{Began, Opener};
use crate::proxy::policy::revocation::{Lasts, may_last, while_allowed};
use crate::proxy::state::context::ProxyContext;
use crate::proxy::transport::pool::{Lease, Pool, PooledBody, RequestBody, SendError, Target, connect};
use crate::proxy::transport::proxy_protocol::Ends;
use crate::proxy::transport::tls::Secure;

/// How long a request waits for the head that its sender decided by.
const WAIT_FOR_HEAD: Duration = Duration::from_secs(2);

/// How often idle connections are looked at.
const SWEEP: Duration = Duration::from_secs(5);

/// Serves other peers' requests. Cheap to clone.
#[derive(Clone)]
pub struct PodHost {
    context: Arc<ProxyContext>,
    applied: watch::Receiver<HeadId>,
    pool: Pool,
    sources: Arc<Sources>,
    called: Arc<Called>,
    arrivals: Arc<Arrivals>,
    /// Of the tunnel's runtime.
    timer: CoarseTimer,
}

impl PodHost {
    /// A host; `applied` says which head the context's table shows.
    pub fn new(context: Arc<ProxyContext>, applied: watch::Receiver<HeadId>) -> Self {
        let pool = Pool::new(context.source);
        let (sources, arrivals, called) = (Arc::default(), Arc::default(), Arc::default());
        PodHost { context, applied, pool, sources, arrivals, called, timer: CoarseTimer::default() }
    }

    /// Closes idle connections, and ends streams of pods that are not who they were, or that are forbidden now,
    /// until dropped. For the tunnel's runtime.
    pub fn maintain(&self) -> impl Future<Output = ()> + Send + 'static {
        let host = self.clone();
        async move {
            let (mut applied, mut followed) = (host.applied.clone(), true);
            let mut sweep = tokio::time::interval(SWEEP);
            loop {
                tokio::select! {
                    _ = sweep.tick() => host.pool.sweep(),
                    () = host.timer.due(SWEEP) => host.timer.tick(),
                    changed = applied.changed(), if followed => {
                        host.sources.follow(&host.context.table.load());
                        host.arrivals.permits.follow(&host.context);
                        followed = changed.is_ok();
                    }
                }
            }
        }
    }

    /// Shows what it counts.
    pub fn register(&self, registry: &mut Registry) {
        self.sources.register(registry);
    }

    /// Who speaks on a stream of a peer. What the leader says of a new pod may have reached the sender first.
    async fn source(&self, peer: &NodeName, header: &StreamHeader) -> Result<Source, Refusal> {
        let verified = || self.sources.verify(&self.context.table, peer, header);
        let mut source = verified();
        if source.is_err() && self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
            source = verified();
        }
        source.map_err(|unbound| {
            self.sources.refuse(peer, header, unbound);
            Refusal::Denied
        })
    }

    async fn reach(self, peer: NodeName, header: StreamHeader) -> Result<Admitted<Box<dyn Hosted>>, Refusal> {
        let target = self.target(&header).await?;
        let source = self.source(&peer, &header).await?;
        let (verdict, opener) = self.judged(&source, &header, Transport::Tcp).await?;
        let lease = self.pool.checkout(&target).await.map_err(|error| {
            tracing::debug!(endpoint = %header.endpoint, %error, "a pod of this node can't be reached");
            Refusal::NotHere
        })?;
        let (context, called) = (Arc::clone(&self.context), Arc::clone(&self.called));
        let ended = source.ended().cloned();
        let hosted = Connected { host: self, target, lease, verdict, opener, source, client: header.client.ip() };
        let pod = called.count(&context, &header, Box::new(hosted));
        Ok(Admitted { pod, ended, held: None })
    }

    /// What policies say of a stream, and who opens it. The sender has judged, too, perhaps by newer ones.
    async fn judged(
        &self,
        source: &Source,
        header: &StreamHeader,
        transport: Transport,
    ) -> Result<(Verdict, Option<Opener>), Refusal> {
        let judge = || self.arrivals.judge(&self.context, &arrival(source, header, transport));
        let (mut verdict, mut opener) = judge();
        if matches!(verdict, Verdict::Denied(_)) && self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
            (verdict, opener) = judge();
        }
        match verdict {
            Verdict::Denied(denial) => Err(forbidden(header, denial)),
            verdict => Ok((verdict, opener)),
        }
    }

    /// What goes on until policies forbid it, or its source is not who it was.
    fn lasting<T>(&self, pod: T, arrival: &Arrival<'_>, opener: Option<Opener>) -> Admitted<T> {
        let ended = arrival.source.ended().map_or_else(CancellationToken::new, CancellationToken::child_token);
        let lasting = arrival.going_on(&self.context, opener, None);
        let permit = self.arrivals.permits.grant(lasting, &self.context, ended.clone());
        Admitted { pod, ended: Some(ended), held: Some(Box::new(permit)) }
    }

    /// The endpoint, as the sender wants it to be spoken to.
    async fn target(&self, header: &StreamHeader) -> Result<Target, Refusal> {
        let listed = self.known(header, Self::look_up).await?;
        let tls = self.secure(header).await?;
        let proxied = header.proxied.map(|dialled| Ends { client: header.client, dialled });
        Ok(Target { address: header.endpoint, app: header.app.unwrap_or(listed), tls, proxied })
    }

    /// Looks the endpoint up, in a table at least as new as the sender's, if it comes in time.
    async fn known(
        &self,
        header: &StreamHeader,
        look_up: impl Fn(&Self, SocketAddr) -> Known,
    ) -> Result<AppProtocol, Refusal> {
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
            Known::Terminating => Err(Refusal::Terminating),
            Known::NotHere => Err(Refusal::NotHere),
        }
    }

    /// Waits for a head; where it comes too late, or no more do, the answer is what is known then.
    async fn catch_up(&self, wanted: HeadId) {
        let mut applied = self.applied.clone();
        let newer = applied.wait_for(|head| *head >= wanted);
        let _ = tokio::time::timeout(WAIT_FOR_HEAD, newer).await;
    }

    /// How an endpoint is spoken to over TLS, if it is; refused where it can't be. Never falls back to
    /// plain text: the sender's table asks for TLS, whatever this one says.
    async fn secure(&self, header: &StreamHeader) -> Result<Option<Arc<Secure>>, Refusal> {
        let Some(target) = &header.secure else { return Ok(None) };
        let now = || {
            let table = self.context.table.load();
            let tls = table.service(&target.service, target.port)?.tls.as_ref()?;
            self.context.upstream_tls.get(&table, tls, &target.gateway)
        };
        if self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
        }
        now().ok_or(Refusal::NotHere).map(Some)
    }

    fn look_up(&self, address: SocketAddr) -> Known {
        self.context.table.load().hosted(&self.context.node.0, address)
    }

    fn look_up_udp(&self, address: SocketAddr) -> Known {
        self.context.table.load().hosted_udp(&self.context.node.0, address)
    }
}

impl Host for PodHost {
    fn connect(&self, peer: &NodeName, header: StreamHeader) -> Answer<Box<dyn Hosted>> {
        self.clone().reach(peer.clone(), header).boxed()
    }

    fn connect_tcp(&self, peer: &NodeName, header: StreamHeader) -> Answer<Wire<Abrupt>> {
        let (host, peer) = (self.clone(), peer.clone());
        let connected = async move {
            let target = host.target(&header).await?;
            let source = host.source(&peer, &header).await?;
            let (verdict, opener) = host.judged(&source, &header, Transport::Tcp).await?;
            verdict.of_bytes().map_err(|denial| forbidden(&header, denial))?;
            let pod = connect(&target, host.context.source).await.map_err(|_| Refusal::NotHere)?;
            Ok(host.lasting(pod, &arrival(&source, &header, Transport::Tcp), opener))
        };
        connected.boxed()
    }

    fn connect_udp(&self, peer: &NodeName, header: StreamHeader) -> Answer<UdpSocket> {
        let (host, peer) = (self.clone(), peer.clone());
        let connected = async move {
            host.known(&header, Self::look_up_udp).await?;
            let source = host.source(&peer, &header).await?;
            let (verdict, opener) = host.judged(&source, &header, Transport::Udp).await?;
            verdict.of_bytes().map_err(|denial| forbidden(&header, denial))?;
            let pod = dial_udp(header.endpoint, host.context.source).map_err(|_| Refusal::NotHere)?;
            Ok(host.lasting(pod, &arrival(&source, &header, Transport::Udp), opener))
        };
        connected.boxed()
    }
}

fn arrival<'a>(source: &'a Source, header: &StreamHeader, transport: Transport) -> Arrival<'a> {
    Arrival { source, client: header.client.ip(), to: header.endpoint, transport }
}

/// Policies forbid what another peer asks for.
fn forbidden(header: &StreamHeader, denial: Denial) -> Refusal {
    let StreamHeader { client, endpoint, .. } = header;
    tracing::debug!(%client, %endpoint, reason = denial.name(), "policies forbid a stream of another node");
    Refusal::Denied
}

/// A pod's connection.
struct Connected {
    host: PodHost,
    target: Target,
    lease: Lease<'static>,
    /// Which requests may come.
    verdict: Verdict,
    /// Who asks, where there were policies when it came.
    opener: Option<Opener>,
    source: Source,
    client: IpAddr,
}

impl Hosted for Connected {
    fn send(self: Box<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BodyError>> {
        match request.headers().contains_key(UPGRADE) {
            true => self.switch(request).boxed(),
            false => self.exchange(request).boxed(),
        }
    }
}

impl Connected {
    /// Sends a request that may switch protocols; what the pod switches to ends when policies forbid the request.
    async fn switch(self: Box<Self>, request: Request<Body>) -> Result<Response<Body>, BodyError> {
        let (host, source, client, to) = (self.host.clone(), self.source.clone(), self.client, self.target.address);
        let opener = self.opener.clone();
        let began = Began::seen(request.method(), request.uri());
        let mut response = self.exchange(request).await?;
        if let Some(upgraded) = response.extensions_mut().remove::<Upgraded>() {
            let arrival = Arrival { source: &source, client, to, transport: Transport::Tcp };
            let lasting = arrival.going_on(&host.context, opener, Some(began));
            let permit = host.arrivals.permits.grant(lasting, &host.context, CancellationToken::new());
            response.extensions_mut().insert(upgraded.until(async move { permit.revoked().await }));
        }
        Ok(response)
    }

    /// Sends the request, which is forbidden as soon as policies forbid it.
    async fn exchange(self: Box<Self>, request: Request<Body>) -> Result<Response<Body>, BodyError> {
        let Connected { host, target, lease, verdict, opener, source, client } = *self;
        host.context.metrics.hosted();
        let (parts, body) = request.into_parts();
        if let Err(denial) = judged(&verdict, &parts) {
            return Ok(denied(denial.name()));
        }
        let (context, to) = (Arc::clone(&host.context), target.address);
        let going_on = move |context: &ProxyContext, source: &Source, (method, uri): (&Method, &Uri)| {
            let arrival = Arrival { source, client, to, transport: Transport::Tcp };
            arrival.going_on(context, opener.clone(), Some(Began::seen(method, uri)))
        };
        let permit = || {
            let lasting = going_on(&context, &source, (&parts.method, &parts.uri));
            host.arrivals.permits.grant(lasting, &context, CancellationToken::new())
        };
        let answered = {
            let asking = pin!(host.ask(&target, lease, &parts, body));
            while_allowed(&host.timer, asking, permit).await
        };
        let Some(answered) = answered else { return Err(Revoked.into()) };
        let response = answered?;
        if response.body().is_end_stream() || !may_last(response.body().size_hint().exact()) {
            return Ok(response);
        }
        let request::Parts { method, uri, .. } = parts;
        let lasts = Lasts::new(&host.timer, move |context| going_on(context, &source, (&method, &uri)));
        let arrivals = Arc::clone(&host.arrivals);
        Ok(response.map(|body| Guarded { body, lasts, arrivals, context }.boxed_unsync()))
    }
}

impl PodHost {
    /// Asks a pod; once more on a new connection where the pooled one was stale and nothing was sent.
    async fn ask(
        &self,
        target: &Target,
        lease: Lease<'static>,
        parts: &request::Parts,
        body: Body,
    ) -> Result<Response<Body>, BodyError> {
        let interim = parts.extensions.get::<Interim>();
        let lease = lease.interim(interim);
        if !lease.reused() {
            return answered(lease.send(parts, RequestBody::Other(body)).await, true);
        }
        let replay = Replay::new(body, &self.context.retained);
        let first = replay.attempt().ok_or("the request's body can't be read")?;
        let failed = match lease.send(parts, RequestBody::from(first)).await {
            Err(failed) => failed,
            sent => {
                replay.forget();
                return answered(sent, true);
            }
        };
        let safe = parts.method.is_safe() && replay.is_empty();
        match (may_repeat(&failed, safe), replay.attempt()) {
            (true, Some(again)) => {
                let lease = self.pool.fresh(target).await.map_err(|error| told(error.into(), failed.unsent))?;
                answered(lease.interim(interim).send(parts, RequestBody::from(again)).await, failed.unsent)
            }
            _ => answered(Err(failed), true),
        }
    }
}

/// Tells another node that policies forbid its request.
fn denied(reason: &'static str) -> Response<Body> {
    let (head, text) = local_reply::denied(reason).response();
    head.map(|()| Full::new(text).map_err(|never| match never {}).boxed_unsync())
}

/// Whether policies let the pod have a request. Its peer may be stolen: where rules look at requests, a path must be as
/// pods will read it, and nothing may follow that is not looked at.
fn judged(verdict: &Verdict, parts: &request::Parts) -> Result<(), Denial> {
    let path = parts.uri.path();
    let looked_at = || {
        let mut protocols =
            parts.headers.get_all(UPGRADE).iter().flat_map(|line| line.as_bytes().split(|b| *b == b','));
        normalise(path).is_ok_and(|normal| normal == path)
            && !protocols.any(|protocol| protocol.trim_ascii().eq_ignore_ascii_case(b"h2c"))
    };
    match verdict {
        Verdict::Requests(_) if !looked_at() => Err(Denial::Authorization),
        _ => verdict.of_request(parts.method.as_str(), path),
    }
}

/// A stale connection took nothing, or took what does no harm twice.
fn may_repeat(failed: &SendError, safe: bool) -> bool {
    failed.unsent || failed.silent && safe
}

/// What the sender is told. `unsent`: nothing was sent before either.
fn answered(sent: Result<Response<PooledBody>, SendError>, unsent: bool) -> Result<Response<Body>, BodyError> {
    match sent {
        // The version ends here, and without it nobody could tell that such a body has no end (RFC 9112 6.1).
        Ok(answer) if answer.version() == Version::HTTP_10 && answer.headers().contains_key(TRANSFER_ENCODING) => {
            Err(Garbled("Transfer-Encoding in HTTP/1.0".into()).into())
        }
        Ok(answer) => Ok(answer.map(|body| body.boxed_unsync())),
        Err(failed) if !failed.silent => Err(Garbled(failed.error).into()),
        Err(failed) => Err(told(failed.error, unsent && failed.unsent)),
    }
}

/// Says so where nothing was sent.
fn told(error: BodyError, unsent: bool) -> BodyError {
    if unsent { Unsent(error).into() } else { error }
}
