//! The proxy's state for the process ([`ProxyContext`]), for each thread ([`LocalState`]) and for each client connection
//! ([`ConnectionInfo`]).

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderValue, request};
use meshgate_ambient::peer::CapturedPods;
use meshgate_core::sanitize::{self, Canonical, Cidr};
use meshgate_core::snapshot::Key;
use meshgate_core::table::{Decision, RequestHead, Table};
use meshgate_identity::{ClientCertificate, KeyStore, NodeName};
use meshgate_runtime::timer::CoarseTimer;
use meshgate_tunnel::StreamPrincipal;
use parking_lot::Mutex;

use super::authentication::TokenCache;
use super::caller::Caller;
use super::client_certificate::{ForwardedCertificate, PresentedChain};
use super::clock::Clock;
use super::credentials::CredentialCache;
use super::external_hosts::ExternalHosts;
use super::limits::ClientLimiter;
use super::logins::Logins;
use super::mirrors::Mirrors;
use super::policies::PolicyState;
use super::removed_pods::RemovedPods;
use super::unknown_addresses::UnknownAddresses;
use super::view::View;
use crate::proxy::availability::Availability;
use crate::proxy::origin::is_captured;
use crate::proxy::policy::authorization::ConnectionVerdicts;
use crate::proxy::policy::permits::Permits;
use crate::proxy::telemetry::access_log::AccessLog;
use crate::proxy::telemetry::metrics::{ClientLimit, ProxyMetrics};
use crate::proxy::telemetry::spans::Spans;
use crate::proxy::telemetry::watch::{Recorder, TrafficWatch};
use crate::proxy::transport::pool::Pool;
use crate::proxy::transport::tls::UpstreamTls;
use crate::proxy::transport::tunnel::Remote;

/// The nodes that are expected to run a peer. Their endpoints are reached through the tunnel.
pub type ExpectedPeers = Arc<ArcSwap<HashSet<NodeName>>>;

/// The state that all threads share.
pub struct ProxyContext {
    /// This node.
    pub node: NodeName,
    /// The source address of direct connections (127.n.0.1 in loopback mode).
    pub source: Option<IpAddr>,
    /// The routing table. Each request loads it once.
    pub table: Arc<ArcSwap<Table>>,
    /// The tunnel to other nodes.
    pub remote: Arc<dyn Remote>,
    /// Nodes reached by tunnel.
    pub expected: ExpectedPeers,
    /// Counters.
    pub metrics: Arc<ProxyMetrics>,
    /// The monotonic clock of `EndpointState`.
    pub clock: Clock,
    /// Where finished requests are written.
    pub access_log: AccessLog,
    /// The open sessions of `meshctl tap` and `meshctl top`.
    pub watch: TrafficWatch,
    /// The span exporter, if tracing is configured.
    pub spans: Option<Spans>,
    /// Adds debug headers such as `x-meshgate-via` to responses. For demos and tests.
    pub debug_headers: bool,
    /// Keeps request headers with `_` in their names.
    pub keep_underscores: bool,
    /// The maximum size of a request or response head.
    pub max_header_bytes: usize,
    /// The most concurrent requests from this peer to one endpoint.
    pub max_requests_per_endpoint: u32,
    /// How long an idle connection to a pod is kept.
    pub upstream_idle: Duration,
    /// Request body bytes that are buffered for retries, across the process.
    pub retained: Arc<AtomicUsize>,
    /// The state of per-client rate and concurrency limits.
    pub used: ClientLimiter,
    /// TLS configurations for connections to pods.
    pub upstream_tls: UpstreamTls,
    /// The addresses that enrolled pods dial, but the table lacks.
    pub unknown_addresses: UnknownAddresses,
    /// The addresses of backends outside the cluster.
    pub external: ExternalHosts,
    /// Private keys, including the one that encrypts session tokens.
    pub keys: Option<Arc<KeyStore>>,
    /// This node's pods in the ambient mesh.
    pub pods: CapturedPods,
    /// The state of route policies.
    pub policies: PolicyState,
}

impl ProxyContext {
    /// The traffic that waits for an endpoint or moves to a standby.
    pub fn availability(&self) -> &Availability {
        &self.metrics.availability
    }

    /// The rules that have failed recently on this peer. `wanted` selects by route and generation. `missing` is empty if
    /// no rule was left out.
    pub fn route_failures(
        &self,
        wanted: &dyn Fn(&Key, u64) -> bool,
    ) -> meshgate_proto::admin::ListRouteFailuresResponse {
        self.metrics.failures.report(&self.table.load(), wanted)
    }
}

/// The state of one worker thread.
pub struct LocalState {
    context: Arc<ProxyContext>,
    /// The pool of connections to pods.
    pub pool: Pool,
    /// The timer for request deadlines.
    pub timer: CoarseTimer,
    /// Mirrored requests in flight.
    pub(crate) mirrors: Mirrors,
    /// Credentials that were verified earlier.
    pub(crate) credentials: CredentialCache,
    /// Tokens that were verified earlier.
    pub(crate) tokens: TokenCache,
    /// Long-lived traffic that a policy change may revoke.
    pub(crate) permits: Permits,
    /// Passes traffic to tap and top.
    pub(crate) recorder: Recorder,
    view: Mutex<Arc<View>>,
    removed: Mutex<RemovedPods>,
}

/// Describes a client's connection.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The Gateway whose address was dialled.
    pub gateway: Key,
    /// The listener's logical port.
    pub port: u16,
    /// TLS is terminated here.
    pub tls: bool,
    /// The client.
    pub client: SocketAddr,
    /// The address that the client dialled, with the logical port.
    pub dialled: SocketAddr,
    /// The client's identity, for a captured connection.
    pub caller: Option<Arc<Caller>>,
    /// The TLS server name (SNI). Empty if the client sent none, and `None` without TLS.
    pub sni: Option<String>,
    /// The client's certificate, if the listener verified one.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// What the client presented, if the handshake requested a certificate for a filter to check.
    pub presented: Option<Arc<PresentedChain>>,
    /// The `Client-Cert` headers, if the Gateway sets them.
    pub forwarded_certificate: Option<Box<ForwardedCertificate>>,
    /// The TLS version, as logs show it.
    pub tls_version: Option<&'static str>,
    /// The connection details that `sanitize` needs.
    pub canonical: sanitize::Connection,
    /// The address ranges of trusted proxies, if the client is one of them.
    pub trusted: Option<Arc<[Cidr]>>,
    /// How this trusted proxy reports its clients, if not in the usual way.
    pub forwarding: Option<meshgate_core::snapshot::Forwarding>,
    /// The time allowed from the first to the last byte of a request head.
    pub header_timeout: Duration,
    /// How long the connection may be idle between requests.
    pub idle_timeout: Duration,
    /// Whether requests are written to the access log, if that is enabled, and shown to taps.
    pub logged: bool,
    /// Whether header names keep their case over HTTP/1.1.
    pub keep_case: bool,
    /// The `Alt-Svc` header for responses.
    pub alternative: Option<HeaderValue>,
    /// Cached policy verdicts.
    pub verdicts: Arc<ConnectionVerdicts>,
    /// Where the client has logged in by NTLM or Negotiate.
    pub logins: Arc<Logins>,
}

impl LocalState {
    /// Creates a thread's state. The owner must call [`LocalState::tick`] whenever the timer is due.
    pub fn new(context: Arc<ProxyContext>) -> Self {
        LocalState {
            pool: Pool::with_idle_timeout(context.source, context.upstream_idle),
            timer: CoarseTimer::default(),
            mirrors: Mirrors::default(),
            credentials: CredentialCache::default(),
            tokens: TokenCache::default(),
            permits: Permits::watched(&context),
            recorder: context.watch.recorder(&context.node.0, &context.table),
            view: Mutex::new(Arc::new(View::new(context.table.load_full()))),
            removed: Mutex::default(),
            context,
        }
    }

    /// The shared state. Requests borrow it from here, so threads do not contend on one reference count.
    pub fn context(&self) -> &ProxyContext {
        &self.context
    }

    /// The shared state, for work that may outlive a request's borrow.
    pub(crate) fn owned_context(&self) -> Arc<ProxyContext> {
        Arc::clone(&self.context)
    }

    /// The current routing table.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.view().table)
    }

    /// Fires due timers, and closes connections that are idle or that policies now deny. Also releases a replaced
    /// table, which a thread without requests would otherwise keep in memory.
    pub fn tick(&self) {
        self.view();
        self.permits.revoke_denied(&self.context);
        self.timer.tick();
        self.pool.sweep();
    }

    /// Whether client certificates of open streams wait for the next tick to be verified again.
    pub(crate) fn has_unverified_certificates(&self) -> bool {
        self.permits.has_unverified()
    }

    /// The current table for one request, behind a reference count that only this thread uses.
    pub(crate) fn view(&self) -> Arc<View> {
        let current = self.context.table.load();
        let mut view = self.view.lock();
        if !Arc::ptr_eq(&view.table, &current) {
            if self.context.pods.is_enabled() {
                self.removed.lock().update(&view.table, &current, Instant::now());
                self.pool.leaving().update(&view.table, &current);
            }
            *view = Arc::new(View::new(Arc::clone(&current)));
            self.context.policies.health.new_table().notify_one();
        }
        Arc::clone(&view)
    }

    /// The current table, plus the pod that has just been removed from the client's address. For its last datagrams.
    pub(crate) fn view_with_removed_pod(&self, client: IpAddr) -> Arc<View> {
        let view = self.view();
        if view.table.workload(client).is_some() {
            return view;
        }
        self.removed.lock().restore(&view.table, client, Instant::now()).unwrap_or(view)
    }
}

impl ConnectionInfo {
    /// Records that the connection is being closed for a limit. Call it before its open requests are dropped.
    pub(crate) fn set_closed_for(&self, limit: ClientLimit) {
        let _ = self.logins.closed_for.set(limit);
    }

    /// The limit for which the connection was closed.
    pub(crate) fn closed_for(&self) -> Option<ClientLimit> {
        self.logins.closed_for.get().copied()
    }

    /// Finds the rule for a sanitized request on this connection.
    pub(crate) fn route<'t>(&self, table: &'t Table, canonical: &Canonical, parts: &request::Parts) -> Decision<'t> {
        table.decide(&self.gateway, self.port, &self.head(canonical, parts))
    }

    /// A request on this connection, as the table sees it.
    pub(crate) fn head<'a>(&'a self, canonical: &'a Canonical, parts: &'a request::Parts) -> RequestHead<'a> {
        self.with_handshake(RequestHead::new(canonical, parts, None, None))
    }

    /// Gives a head this connection's SNI and verified trust bundles.
    pub(crate) fn with_handshake<'a>(&'a self, head: RequestHead<'a>) -> RequestHead<'a> {
        let verified = self.certificate.as_ref().map(|certificate| &*certificate.trust);
        RequestHead { sni: self.sni.as_deref(), verified, ..head }
    }

    /// The client's address, as reported by trusted proxies if there are any.
    pub fn client_address(&self, headers: &HeaderMap) -> IpAddr {
        match &self.trusted {
            Some(trusted) => sanitize::client_address(self.client.ip(), headers, trusted),
            None => self.client.ip(),
        }
    }

    /// Leaves only the client's address in `X-Forwarded-For`, if the Gateway asks for that.
    pub(crate) fn hide_chain(&self, headers: &mut HeaderMap) {
        if self.forwarding.as_ref().is_some_and(|forwarding| forwarding.hide_chain)
            && let Ok(client) = HeaderValue::try_from(self.client_address(headers).to_string())
        {
            headers.insert("x-forwarded-for", client);
        }
    }

    /// The identity to claim towards other peers. If a captured client's pod was unknown when it connected, none is
    /// claimed, and the receiving peer looks the pod up itself.
    pub(crate) fn principal(&self) -> StreamPrincipal {
        let unknown = if is_captured(&self.gateway) { StreamPrincipal::Unsaid } else { StreamPrincipal::Node };
        self.caller.as_ref().and_then(|caller| caller.account.clone()).map_or(unknown, StreamPrincipal::Pod)
    }

    /// Whether the client uses TLS, which may be terminated at a trusted proxy. `headers` must be sanitized, so that
    /// only a trusted proxy can have set `X-Forwarded-Proto`.
    pub(crate) fn is_secure(&self, headers: &HeaderMap) -> bool {
        let reported = self.trusted.as_ref().and_then(|_| meshgate_core::table::forwarded_tls(headers));
        reported.unwrap_or(self.tls || self.canonical.is_tls_offloaded())
    }

    /// The client's scheme: `http` or `https`.
    pub(crate) fn scheme(&self, headers: &HeaderMap) -> &'static str {
        if self.is_secure(headers) { "https" } else { "http" }
    }

    /// The port that the client most likely dialled. If a proxy in front changed the scheme, that is the scheme's
    /// default port, not the listener's.
    pub(crate) fn public_port(&self, headers: &HeaderMap) -> u16 {
        meshgate_core::table::public_port(self.canonical.port(), self.tls, self.is_secure(headers))
    }
}
