//! Serves tunnel streams from other peers: verifies the source, applies policies and connects to the local pod.

mod adopt;

use std::future::Future;
use std::net::IpAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use meshgate_core::snapshot::{AppProtocol, MeshMode, SnapshotId, Transport};
use meshgate_core::table::{Denial, LocalEndpointState as Known, Permission, Table};
use meshgate_http::relay::{Flow, Interruptions, PodStream, ResetOnDrop, SocketFlow};
use meshgate_identity::{Account, NodeName};
use meshgate_runtime::future::boxed;
use meshgate_runtime::migration::Saved;
use meshgate_runtime::timer::{CoarseTimer, within};
use meshgate_tunnel::{
    Admitted, AdoptedStream, Connected as Answer, InboundConnector, PodConnection, StreamHeader, StreamPrincipal,
    StreamRefusal,
};
use prometheus_client::registry::Registry;
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::authorization::{InboundAuthorizer, InboundStream};
use super::metrics::InboundMetrics;
use super::pod_request::{Checkout, Connected};
use super::source::{Source, Sources};
use crate::proxy::filter::oidc;
use crate::proxy::policy::authorization::{ActiveStream, Initiator, Leg};
use crate::proxy::state::context::{LocalState, ProxyContext};
use crate::proxy::state::peer_calls::Topic;
use crate::proxy::state::{health, rate_limits};
use crate::proxy::transport::fault::Fault;
use crate::proxy::transport::inside::{Inside, dial_udp_from, enter_udp, lacks_response};
use crate::proxy::transport::pool::{Owner, Pool, Target};
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;
use crate::proxy::transport::socket::is_overload;
use crate::proxy::transport::tls::UpstreamTlsConfig;
use crate::proxy::upstream::destination::{UNVERIFIED, UNVERIFYING};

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

pub(super) struct Host {
    pub context: Arc<ProxyContext>,
    applied: watch::Receiver<SnapshotId>,
    pub pool: Pool,
    sources: Sources,
    metrics: InboundMetrics,
    pub authorizer: Arc<InboundAuthorizer>,
    /// The timer of the host's thread.
    pub timer: CoarseTimer,
    /// The state for calls from other peers. It has the same pool and timer.
    local: Arc<LocalState>,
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
        let local = Arc::new(LocalState::new(Arc::clone(&context)));
        let (pool, timer) = (local.pool.clone(), local.timer.clone());
        let (authorizer, metrics) = Default::default();
        PodHost(Arc::new(Host { context, applied, pool, sources, authorizer, metrics, timer, local }))
    }

    /// Runs until dropped, on the host's thread. Closes idle connections, and ends streams whose source pod has
    /// changed or that policies now deny.
    pub fn maintain(&self) -> impl Future<Output = ()> + Send + 'static {
        let host = Arc::clone(&self.0);
        async move {
            let (mut applied, mut followed) = (host.applied.clone(), true);
            let mut sweep = tokio::time::interval(SWEEP_INTERVAL);
            loop {
                host.authorizer.routes.follow(&host.context.table.load());
                tokio::select! {
                    _ = sweep.tick() => host.local.tick(),
                    () = host.timer.due(SWEEP_INTERVAL) => host.timer.tick(),
                    changed = applied.changed(), if followed => {
                        host.sources.apply_table(&host.context.table.load());
                        host.authorizer.permits.revoke_denied(&host.context);
                        // Notes removed pods, and releases the replaced table.
                        host.local.view();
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
    async fn source(
        &self,
        peer: &NodeName,
        header: &StreamHeader,
        transport: Transport,
    ) -> Result<Source, StreamRefusal> {
        let is_behind = || self.context.table.load().head() < header.chosen_by;
        let verified = || {
            // A sender with a newer table may mean a new pod at the removed one's address.
            let may_be_removed = transport == Transport::Udp && !is_behind();
            let restored = may_be_removed.then(|| self.local.view_with_removed_pod(header.client.ip()));
            self.sources.verify(&self.context.table, peer, header, restored.as_ref().map(|view| &*view.table))
        };
        let mut source = verified();
        if source.is_err() && is_behind() {
            self.catch_up(header.chosen_by).await;
            source = verified();
        }
        source.map_err(|unbound| {
            self.sources.refuse(peer, header, unbound);
            StreamRefusal::Denied
        })
    }

    /// The current table. For a flow, it still has a source pod that was removed only just now.
    fn table_for(&self, stream: &InboundStream<'_>) -> Guard<Arc<Table>> {
        match (stream.source, stream.transport) {
            (Source::Pod(_), Transport::Udp) => {
                Guard::from_inner(Arc::clone(&self.local.view_with_removed_pod(stream.client).table))
            }
            _ => self.context.table.load(),
        }
    }

    async fn open_http(
        self: Arc<Self>,
        peer: NodeName,
        header: StreamHeader,
    ) -> Result<Admitted<Box<dyn PodConnection>>, StreamRefusal> {
        let owner = Owner::remote(&peer, header.connection.map(|connection| connection.id), header.client);
        let target = self.target(&header, Self::look_up_http).await?;
        let source = self.source(&peer, &header, Transport::Tcp).await?;
        let target = Target { owner: Some(owner), inside: self.inside(&source, &header, Transport::Tcp), ..target };
        let (verdict, opener) = self.authorize(&source, &header, Transport::Tcp).await?;
        let lease = self.checkout(&target).await.map_err(|error| dial_refusal(&header, &error))?;
        let (host, ended) = (Arc::clone(&self), source.ended().cloned());
        let hosted = Connected { host, target, lease, verdict, initiator: opener, source, client: header.client.ip() };
        let pod = self.metrics.count(&self.context, &header, Box::new(hosted));
        Ok(Admitted { pod, ended, held: None })
    }

    /// The pod in which the connection starts, if any. Only a verified pod's address is shown to the destination.
    fn inside(&self, source: &Source, header: &StreamHeader, transport: Transport) -> Option<Box<Inside>> {
        let ProxyContext { pods, node, .. } = &*self.context;
        let client = matches!(source, Source::Pod(_)).then_some(header.client);
        let table = pods.is_enabled().then(|| self.table_for(&inbound_stream(source, header, transport)))?;
        Inside::destination((pods, &table, &node.0), client, header.endpoint.ip())
    }

    /// Admits a UDP flow, and returns the pod in which it starts, if any.
    async fn admit_udp(
        &self,
        peer: &NodeName,
        header: &StreamHeader,
    ) -> Result<Admitted<Option<Box<Inside>>>, StreamRefusal> {
        let source = self.source(peer, header, Transport::Udp).await?;
        self.find_endpoint(header, |host, header| host.look_up_udp(&source, header)).await?;
        let (verdict, opener) = self.authorize(&source, header, Transport::Udp).await?;
        verdict.of_bytes().result().map_err(|denial| deny_stream(header, denial))?;
        let inside = self.inside(&source, header, Transport::Udp);
        let is_inside = inside.is_some();
        Ok(self.admit(inside, &inbound_stream(&source, header, Transport::Udp), opener, is_inside))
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
    ) -> Result<(Permission, Option<Initiator>), StreamRefusal> {
        let stream = inbound_stream(source, header, transport);
        let authorize =
            || self.authorizer.authorize(&self.context, &self.table_for(&stream), &stream, header.chosen_by);
        let (mut verdict, mut opener) = authorize();
        if verdict.denial().is_some() && self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
            (verdict, opener) = authorize();
        }
        match verdict.denial() {
            Some(denial) => Err(deny_stream(header, denial)),
            None => Ok((verdict, opener)),
        }
    }

    /// Admits a connection or flow until policies deny it or its source pod changes.
    fn admit<T>(&self, pod: T, stream: &InboundStream<'_>, opener: Option<Initiator>, inside: bool) -> Admitted<T> {
        let ended = stream.source.ended().map_or_else(CancellationToken::new, CancellationToken::child_token);
        let leg = if inside { Leg::IntoPod } else { Leg::Any };
        let active = ActiveStream { leg, ..stream.describe(&self.context, opener, None) };
        let table = self.table_for(stream);
        let permit = self.authorizer.permits.grant_as_of(&table, active, &self.context, ended.clone());
        let held: Box<dyn std::any::Any + Send> = match stream.transport {
            Transport::Udp if !inside => Box::new(permit),
            _ => Box::new(permit.into_interruptions(&self.context)),
        };
        Admitted { pod, ended: Some(ended), held: Some(held) }
    }

    /// The endpoint, with the protocol options that the sender asked for.
    async fn target(
        &self,
        header: &StreamHeader,
        look_up: impl Fn(&Self, &StreamHeader) -> Known,
    ) -> Result<Target, StreamRefusal> {
        let listed = self.find_endpoint(header, look_up).await?;
        let tls = self.tls_config(header).await?;
        let proxied = header.proxied.map(|dialled| ProxiedAddresses { client: header.client, dialled });
        let max_head = self.context.max_header_bytes;
        let (address, app) = (header.endpoint, header.app.unwrap_or(listed));
        Ok(Target { address, app, tls, proxied, owner: None, max_head, inside: None })
    }

    /// Looks up the endpoint. If it is not found and the sender's table is newer, waits for that table and tries again.
    async fn find_endpoint(
        &self,
        header: &StreamHeader,
        look_up: impl Fn(&Self, &StreamHeader) -> Known,
    ) -> Result<AppProtocol, StreamRefusal> {
        let known = look_up(self, header);
        let known = match known {
            Known::Here(app) => return Ok(app),
            _ if self.context.table.load().head() >= header.chosen_by => known,
            _ => {
                self.catch_up(header.chosen_by).await;
                // Without any table it cannot speak for the pod. This refusal blames the peer, in every version.
                if self.context.table.load().head() == SnapshotId::default() {
                    return Err(StreamRefusal::Draining);
                }
                look_up(self, header)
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
            let of_port = table.service(&target.service, target.port)?.tls.as_ref();
            let tls = of_port.or((target.gateway == *UNVERIFYING).then(|| &*UNVERIFIED))?;
            self.context.upstream_tls.get(&table, tls, &target.gateway)
        };
        if self.context.table.load().head() < header.chosen_by {
            self.catch_up(header.chosen_by).await;
        }
        now().ok_or(StreamRefusal::NotHere).map(Some)
    }

    /// An enrolled client waits for an overloaded server, and must be refused only if the server has refused.
    fn tcp_refusal(&self, header: &StreamHeader, error: &std::io::Error) -> StreamRefusal {
        let refusal = dial_refusal(header, error);
        let table = self.context.table.load();
        let is_silent = lacks_response(error, &table, header.endpoint.ip());
        if is_silent && self.look_up_enrolled(&table, header).is_some() { StreamRefusal::Overloaded } else { refusal }
    }

    fn look_up_http(&self, header: &StreamHeader) -> Known {
        self.context.table.load().hosted_http(&self.context.node.0, header.endpoint)
    }

    fn look_up_tcp(&self, header: &StreamHeader) -> Known {
        let table = self.context.table.load();
        self.look_up_enrolled(&table, header).unwrap_or_else(|| table.hosted(&self.context.node.0, header.endpoint))
    }

    fn look_up_udp(&self, source: &Source, header: &StreamHeader) -> Known {
        let table = self.table_for(&inbound_stream(source, header, Transport::Udp));
        let listed = || table.hosted_udp(&self.context.node.0, header.endpoint);
        self.look_up_enrolled(&table, header).unwrap_or_else(listed)
    }

    /// One enrolled pod may dial any port of another, whether or not a Service lists it or it is terminating. Policies
    /// are checked afterwards, against the verified source.
    fn look_up_enrolled(&self, table: &Table, header: &StreamHeader) -> Option<Known> {
        let (_, pod) = table.workload(header.endpoint.ip())?;
        let is_mesh = header.speaker != StreamPrincipal::Node
            && pod.mesh.mode != MeshMode::Off
            && *pod.node == *self.context.node.0
            && table.mesh_mode(header.client.ip()) != MeshMode::Off;
        is_mesh.then(|| Known::Here(AppProtocol::default()))
    }
}

impl InboundConnector for PodHost {
    fn connect(&self, peer: &NodeName, header: StreamHeader) -> Answer<Box<dyn PodConnection>> {
        let (host, peer) = (Arc::clone(&self.0), peer.clone());
        boxed(|| host.open_http(peer, header))
    }

    fn connect_tcp(&self, peer: &NodeName, header: StreamHeader) -> Answer<PodStream<ResetOnDrop>> {
        let (host, peer) = (Arc::clone(&self.0), peer.clone());
        let connected = async move {
            let target = host.target(&header, Host::look_up_tcp).await?;
            let source = host.source(&peer, &header, Transport::Tcp).await?;
            let target = Target { inside: host.inside(&source, &header, Transport::Tcp), ..target };
            let (verdict, opener) = host.authorize(&source, &header, Transport::Tcp).await?;
            verdict.of_bytes().result().map_err(|denial| deny_stream(&header, denial))?;
            let pod = host.pool.connect(&target).await.map_err(|error| host.tcp_refusal(&header, &error))?;
            Ok(host.admit(pod, &inbound_stream(&source, &header, Transport::Tcp), opener, target.inside.is_some()))
        };
        connected.boxed()
    }

    fn connect_flow(&self, peer: &NodeName, header: StreamHeader) -> Answer<Box<dyn Flow>> {
        let host = Arc::clone(&self.0);
        let peer = peer.clone();
        let connected = async move {
            let Admitted { pod: inside, ended, held } = host.admit_udp(&peer, &header).await?;
            if let Some(pod) = enter_udp(inside.as_deref(), header.endpoint, host.context.source).await {
                return Ok(Admitted { pod, ended, held });
            }
            let dialled = dial_udp_from(inside.as_deref(), header.endpoint, host.context.source).await;
            let (socket, port) = dialled.map_err(|error| dial_refusal(&header, &error))?;
            Ok(with_socket(Admitted { pod: SocketFlow::new(socket, port), ended, held }))
        };
        connected.boxed()
    }

    fn connect_udp(&self, peer: &NodeName, header: StreamHeader) -> Answer<UdpSocket> {
        let (host, peer) = (Arc::clone(&self.0), peer.clone());
        let connected = async move {
            let Admitted { pod: inside, ended, held } = host.admit_udp(&peer, &header).await?;
            let dialled = dial_udp_from(inside.as_deref(), header.endpoint, host.context.source).await;
            let (pod, port) = dialled.map_err(|error| dial_refusal(&header, &error))?;
            Ok(Admitted { pod, ended, held: Some(Box::new((held, port))) })
        };
        connected.boxed()
    }

    fn describe(&self, header: &StreamHeader, transport: Transport) -> Bytes {
        self.0.describe(header, transport)
    }

    fn adopt_tcp(&self, stream: AdoptedStream) -> Answer<()> {
        Arc::clone(&self.0).adopt(stream, Transport::Tcp).boxed()
    }

    fn adopt_flow(&self, stream: AdoptedStream, saved: &Saved, socket: Option<OwnedFd>) -> Answer<Box<dyn Flow>> {
        Arc::clone(&self.0).adopt_flow(stream, saved.clone(), socket).boxed()
    }

    fn is_enrolled(&self, address: IpAddr) -> bool {
        self.0.context.pods.get(address).is_some()
    }

    fn account_at(&self, address: IpAddr) -> Option<Account> {
        let table = self.0.context.table.load();
        table.workload(address).map(|(pod, workload)| Account::new(&pod.namespace, &workload.service_account))
    }

    fn serve_call(&self, peer: &NodeName, topic: u8, body: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let (local, peer) = (Arc::clone(&self.0.local), peer.clone());
        match Topic::from_code(topic) {
            Some(Topic::RateLimit) => async move { Some(rate_limits::serve_call(&local, body)) }.boxed(),
            Some(Topic::Login) => async move { Some(oidc::serve_call(&local, &peer, body).await) }.boxed(),
            Some(Topic::Health) => {
                async move { Some(health::serve_call(&local.context().policies.health, &peer, body)) }.boxed()
            }
            None => async { None }.boxed(),
        }
    }
}

/// A flow's socket could reach the next pod at the same address, so it ends with its pod.
fn with_socket(Admitted { pod, ended, mut held }: Admitted<impl Flow + 'static>) -> Admitted<Box<dyn Flow>> {
    if let Some(events) = held.as_mut().and_then(|held| held.downcast_mut::<Interruptions>()) {
        events.deny_when_pod_leaves();
    }
    Admitted { pod: Box::new(pod), ended, held }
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
