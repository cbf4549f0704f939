//! What the proxy works with: once a process ([`ProxyContext`]), once a thread ([`Local`]), once
//! a connection ([`ConnectionInfo`]).

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use arc_swap::ArcSwap;
use http::{HeaderMap, HeaderValue, request};
use meshgate_core::sanitize::{self, Canonical, Cidr};
use meshgate_core::snapshot::Key;
use meshgate_core::table::{Decision, RequestHead, Table};
use meshgate_identity::{ClientCertificate, KeyStore, NodeName};
use meshgate_runtime::timer::CoarseTimer;
use meshgate_tunnel::Speaker;
use parking_lot::Mutex;

use super::caller::Caller;
use super::clock::Clock;
use super::credentials::Known;
use super::limits::Used;
use super::mirrors::Mirrors;
use super::view::View;
use crate::proxy::origin::is_captured;
use crate::proxy::policy::authorization::{OfConnection, Permits};
use crate::proxy::telemetry::access_log::AccessLog;
use crate::proxy::telemetry::metrics::ProxyMetrics;
use crate::proxy::telemetry::spans::Spans;
use crate::proxy::transport::pool::Pool;
use crate::proxy::transport::tls::UpstreamTls;
use crate::proxy::transport::tunnel::Remote;

/// Nodes whose peer is expected: endpoints on them are reached by tunnel.
pub type ExpectedPeers = Arc<ArcSwap<HashSet<NodeName>>>;

/// What all threads share.
pub struct ProxyContext {
    /// This node.
    pub node: NodeName,
    /// Where direct dials come from (loopback mode: 127.n.0.1).
    pub source: Option<IpAddr>,
    /// The table; a request loads it once.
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
    /// Spans of requests, where someone collects them.
    pub spans: Option<Spans>,
    /// Responses say how they came (`x-meshgate-via`). For demos and tests.
    pub debug_headers: bool,
    /// Headers of requests keep names with `_`.
    pub keep_underscores: bool,
    /// Requests in flight that an endpoint may have from this peer.
    pub max_requests_per_endpoint: u32,
    /// Bytes of request bodies that are kept for another attempt, in the whole process.
    pub retained: Arc<AtomicUsize>,
    /// What clients have used of their limits.
    pub used: Used,
    /// TLS to pods.
    pub upstream_tls: UpstreamTls,
    /// Private keys; the one that seals session tokens is among them.
    pub keys: Option<Arc<KeyStore>>,
}

/// What one thread has for itself.
pub struct Local {
    context: Arc<ProxyContext>,
    /// Connections to pods.
    pub pool: Pool,
    /// Deadlines.
    pub timer: CoarseTimer,
    /// Copies of requests that are on their way.
    pub(crate) mirrors: Mirrors,
    /// Passwords that were right.
    pub(crate) known: Known,
    /// What lasts, as long as policies allow it.
    pub(crate) permits: Permits,
    view: Mutex<Arc<View>>,
}

/// What is known of a client's connection.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The Gateway whose address was dialled.
    pub gateway: Key,
    /// The listener's logical port.
    pub port: u16,
    /// TLS ended here.
    pub tls: bool,
    /// The client.
    pub client: SocketAddr,
    /// What it dialled, with the logical port.
    pub dialled: SocketAddr,
    /// Who it is of, where it is the mesh's.
    pub caller: Option<Arc<Caller>>,
    /// Server name of the TLS handshake, empty where the client named nobody; `None` without TLS.
    pub sni: Option<String>,
    /// The client's certificate, where the listener verified one.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Version of TLS, as logs show it.
    pub tls_version: Option<&'static str>,
    /// What `sanitize` knows of it.
    pub canonical: sanitize::Connection,
    /// The ranges of trusted hops, where the client is one of them.
    pub trusted: Option<Arc<[Cidr]>>,
    /// From the first byte of a request's head to its last.
    pub header_timeout: Duration,
    /// How long the connection may be idle between requests.
    pub idle_timeout: Duration,
    /// Its requests are written to the access log, where there is one.
    pub logged: bool,
    /// Where else the client may ask, for `Alt-Svc`.
    pub alternative: Option<HeaderValue>,
    /// What policies have said to it.
    pub verdicts: Arc<OfConnection>,
}

impl Local {
    /// A thread's share. Whoever owns it calls [`Local::tick`] whenever its timer is due.
    pub fn new(context: Arc<ProxyContext>) -> Self {
        Local {
            pool: Pool::new(context.source),
            timer: CoarseTimer::default(),
            mirrors: Mirrors::default(),
            known: Known::default(),
            permits: Permits::default(),
            view: Mutex::new(Arc::new(View::new(context.table.load_full()))),
            context,
        }
    }

    /// What all threads share. Reached through the thread's share, so that requests of different
    /// threads don't count references in one place.
    pub fn context(&self) -> &ProxyContext {
        &self.context
    }

    /// The table of now.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.view().table)
    }

    /// Fires what is due, and closes what was idle for too long or is forbidden now. Lets go of a table that is not in
    /// effect any more: a thread without requests would keep all of it.
    pub fn tick(&self) {
        self.view();
        self.permits.follow(&self.context);
        self.timer.tick();
        self.pool.sweep();
    }

    /// The table for one request, with this thread's own counter of references.
    pub(crate) fn view(&self) -> Arc<View> {
        let current = self.context.table.load();
        let mut view = self.view.lock();
        if !Arc::ptr_eq(&view.table, &current) {
            *view = Arc::new(View::new(Arc::clone(&current)));
        }
        Arc::clone(&view)
    }
}

impl ConnectionInfo {
    /// Finds the rule for a sanitized request on this connection.
    pub(crate) fn route<'t>(&self, table: &'t Table, canonical: &Canonical, parts: &request::Parts) -> Decision<'t> {
        let head = RequestHead {
            host: &canonical.host,
            path: &canonical.path,
            query: canonical.query.as_deref(),
            method: &parts.method,
            headers: &parts.headers,
            sni: self.sni.as_deref(),
            verified: self.certificate.as_ref().map(|certificate| &*certificate.trust),
        };
        table.decide(&self.gateway, self.port, &head)
    }

    /// The client's address as trusted hops tell it, for logs and session affinity.
    pub fn client_address(&self, headers: &HeaderMap) -> IpAddr {
        match &self.trusted {
            Some(trusted) => sanitize::client_address(self.client.ip(), headers, trusted),
            None => self.client.ip(),
        }
    }

    /// Sets `X-Real-IP`, as pods that were behind ingress-nginx expect it.
    pub(crate) fn tell_address(&self, headers: &mut HeaderMap) {
        let told = self.trusted.as_ref().map(|_| self.client_address(headers).to_string());
        let told = told.and_then(|address| HeaderValue::try_from(address).ok());
        headers.insert("x-real-ip", told.unwrap_or_else(|| self.canonical.address().clone()));
    }

    /// Who its requests speak as to other peers. A pod that was not known when it connected may be known there, and by
    /// now.
    pub(crate) fn speaker(&self) -> Speaker {
        let unknown = if is_captured(&self.gateway) { Speaker::Unsaid } else { Speaker::Node };
        self.caller.as_ref().and_then(|caller| caller.account.clone()).map_or(unknown, Speaker::Pod)
    }

    /// Whether the client itself speaks TLS, which may end at a trusted hop. `headers` are sanitized: only such a hop can
    /// have said something else than this peer.
    pub(crate) fn is_secure(&self, headers: &HeaderMap) -> bool {
        let Some(told) = self.trusted.as_ref().and_then(|_| headers.get("x-forwarded-proto")) else { return self.tls };
        let first = told.as_bytes().split(|byte| *byte == b',').next().unwrap_or_default().trim_ascii();
        // Some say what is spoken after an upgrade.
        first.eq_ignore_ascii_case(b"https") || first.eq_ignore_ascii_case(b"wss")
    }

    /// `http` or `https`: what the client speaks.
    pub(crate) fn scheme(&self, headers: &HeaderMap) -> &'static str {
        if self.is_secure(headers) { "https" } else { "http" }
    }

    /// The port that the client asks, as far as that is known: where TLS ended before, it is not the listener's.
    pub(crate) fn public_port(&self, headers: &HeaderMap) -> u16 {
        match self.is_secure(headers) {
            secure if secure == self.tls => self.port,
            true => 443,
            false => 80,
        }
    }
}
