//! The pool of connections to pods: idle HTTP/1 connections, most recently used first, and shared HTTP/2 connections.
//!
//! Each thread has one pool for its clients and one for inbound tunnel streams. An HTTP/1 connection is driven by the
//! request that uses it. An HTTP/2 connection has a task on the runtime that dialled it.

mod body;
mod connect;
mod departure;
mod idle;
mod lease;
mod leaving;
pub(crate) mod login;
mod websocket;

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use meshgate_core::snapshot::AppProtocol;
use meshgate_runtime::limits;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

pub(crate) use connect::{connect, send_once};

pub use body::{PooledBody, RequestBody};
pub use lease::{Lease, SendError};
pub use login::Owner;

use super::inside::Inside;
use super::proxy_protocol::ProxiedAddresses;
use super::tls::UpstreamTlsConfig;
use departure::Departure;
use idle::{IdleConnection, IdleConnections};
use leaving::LeavingPods;
use meshgate_http::h1::Connection;
use meshgate_http::http2;
use meshgate_http::relay::{PodStream, ResetOnDrop};

/// How long a connection may stay idle by default. Many servers close sooner, and not all announce it. So a connection
/// is checked before it is reused, and a request that meets the close is retried if that is safe.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// How often idle connections are swept.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Streams on one HTTP/2 connection before another is opened, unless the pod allows fewer.
const H2_STREAMS: usize = 100;

/// A sweep keeps enough idle HTTP/2 connections to one endpoint for this many streams. A burst dials many more.
const IDLE_H2_STREAMS: usize = 4 * H2_STREAMS;

/// The number of pools in this process.
static POOLS: AtomicUsize = AtomicUsize::new(0);

/// The most idle connections in one pool. The process's limit is split evenly, so that threads share no counter.
fn idle_limit() -> usize {
    limits::get().idle_upstream_connections.div_ceil(POOLS.load(Ordering::Relaxed).max(1))
}

/// Where to connect to.
#[derive(Clone, Debug)]
pub struct Target {
    /// The endpoint.
    pub address: SocketAddr,
    /// The endpoint's application protocol.
    pub app: AppProtocol,
    /// The TLS configuration, or `None` for plain text.
    pub tls: Option<Arc<UpstreamTlsConfig>>,
    /// The addresses for a PROXY protocol header. Such a connection belongs to one client, so it is not shared.
    pub proxied: Option<ProxiedAddresses>,
    /// The client's connection. Without one, a connection that carried a login is closed.
    pub owner: Option<Owner>,
    /// The maximum size of a response head.
    pub max_head: usize,
    /// The enrolled pod in which the connection starts, if it does not start on the node.
    pub inside: Option<Box<Inside>>,
}

/// Identifies interchangeable connections.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PoolKey {
    address: SocketAddr,
    /// The ID of the TLS configuration, or 0 for none.
    tls: u64,
    /// The client whose address an enrolled pod sees.
    client: Option<IpAddr>,
    /// Set for a private connection.
    owner: Option<Owner>,
}

/// Leaves out the tags of the enums, which a derived hash would mix in one by one.
impl Hash for PoolKey {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        let PoolKey { address, tls, client, owner } = self;
        let bits = |address| match address {
            IpAddr::V4(address) => address.to_bits().into(),
            IpAddr::V6(address) => address.to_bits(),
        };
        (bits(address.ip()), tls ^ u64::from(address.port()).rotate_right(u16::BITS)).hash(state);
        client.iter().for_each(|client| client.hash(state));
        owner.iter().for_each(|owner| owner.hash(state));
    }
}

/// The keys under which a connection may be kept.
#[derive(Clone, Copy)]
struct Keys {
    key: PoolKey,
    /// The connection may serve other clients.
    is_shareable: bool,
    /// The connection has carried a login.
    is_private: bool,
}

impl Keys {
    fn shared(&self) -> Option<PoolKey> {
        self.is_shareable.then_some(PoolKey { owner: None, ..self.key })
    }

    /// The key of the client's private connections.
    fn private(&self) -> Option<PoolKey> {
        self.key.owner.map(|_| self.key)
    }
}

impl Target {
    fn keys(&self) -> Keys {
        let (tls, client) =
            (self.tls.as_ref().map_or(0, |tls| tls.id), self.inside.as_ref().and_then(|it| it.pool_key()));
        let key = PoolKey { address: self.address, tls, client, owner: self.owner };
        Keys { key, is_shareable: self.proxied.is_none(), is_private: false }
    }

    /// Whether a connection comes from the node instead of the client, because the helper was down. If it were reused, the
    /// pod would keep seeing the node.
    fn hides_client(&self, opened: &connect::Opened) -> bool {
        opened.departure.is_none()
            && matches!(self.inside.as_deref(), Some(Inside::Destination { client: Some(_), .. }))
    }
}

/// A connection pool. Clones share it.
#[derive(Clone)]
pub struct Pool(Arc<Inner>);

struct Inner {
    source: Option<IpAddr>,
    idle_timeout: Duration,
    state: Mutex<State>,
    leaving: LeavingPods,
}

impl Drop for Inner {
    fn drop(&mut self) {
        POOLS.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Default)]
struct State {
    h1: IdleConnections,
    h2: HashMap<PoolKey, Vec<SharedH2Connection>, RandomState>,
    swept: Option<Instant>,
}

/// An HTTP/1 connection. It is kept in a box, because each request moves it several times.
struct H1 {
    http: Connection<PodStream>,
    departure: Option<Box<Departure>>,
}

impl H1 {
    /// Whether it can carry another request.
    fn is_usable(&mut self) -> bool {
        !self.departure.as_deref().is_some_and(|it| it.ended.is_cancelled()) && self.http.stream().is_idle()
    }
}

/// An HTTP/2 connection.
struct SharedH2Connection {
    sender: http2::Client,
    used: Instant,
    /// Set if the connection starts inside a pod.
    pod_ended: Option<CancellationToken>,
}

impl Pool {
    /// An empty pool whose dials come from `source`.
    pub fn new(source: Option<IpAddr>) -> Self {
        Pool::with_idle_timeout(source, IDLE_TIMEOUT)
    }

    /// An empty pool that keeps idle connections for `idle_timeout`.
    pub(crate) fn with_idle_timeout(source: Option<IpAddr>, idle_timeout: Duration) -> Self {
        POOLS.fetch_add(1, Ordering::Relaxed);
        Pool(Arc::new(Inner { source, idle_timeout, state: Mutex::default(), leaving: LeavingPods::default() }))
    }

    /// A live connection for one request: an idle one, else a new one.
    ///
    /// # Errors
    /// The endpoint does not accept connections.
    pub async fn checkout(&self, target: &Target) -> io::Result<Lease<'static>> {
        match self.idle(target) {
            Some(lease) => Ok(lease),
            // Boxed, to keep the future small. The allocation is cheap next to a dial.
            None => Box::pin(self.fresh(target)).await,
        }
    }

    /// A new connection for one request.
    ///
    /// # Errors
    /// The endpoint does not accept connections.
    pub async fn fresh(&self, target: &Target) -> io::Result<Lease<'static>> {
        match target.app {
            AppProtocol::Http1 => {
                let opened = self.open_stream(target).await?;
                let mut keys = target.keys();
                keys.is_shareable &= !target.hides_client(&opened);
                Ok(Lease::h1(self.clone(), keys, Box::new(connect::http1(target, opened)), false))
            }
            AppProtocol::H2c => {
                let stream = self.fresh_h2(target, target.keys().shared()).await?;
                Ok(Lease::h2(self.clone(), target.clone(), stream, false))
            }
        }
    }

    async fn open_stream(&self, target: &Target) -> io::Result<connect::Opened> {
        self.0.leaving.redial(target.address.ip(), || connect::open_stream(target, self.0.source)).await
    }

    /// Opens a client's layer 4 connection, which is never pooled.
    pub(crate) async fn connect(&self, target: &Target) -> io::Result<PodStream<ResetOnDrop>> {
        self.0.leaving.redial(target.address.ip(), || connect(target, self.0.source)).await
    }

    /// The pods whose refusals this pool does not take as final.
    pub(crate) fn leaving(&self) -> &LeavingPods {
        &self.0.leaving
    }

    /// A stream on a new HTTP/2 connection, which is kept under `key`.
    async fn fresh_h2(&self, target: &Target, key: Option<PoolKey>) -> io::Result<http2::Stream> {
        let opened = self.open_stream(target).await?;
        let key = key.filter(|key| key.owner.is_some() || !target.hides_client(&opened));
        let pod_ended = opened.departure.as_ref().map(|it| it.ended.clone());
        let sender = connect::http2(target, opened).await?;
        let stream = sender.stream();
        if let Some(key) = key {
            let connection = SharedH2Connection { sender, used: Instant::now(), pod_ended };
            self.0.state.lock().h2.entry(key).or_default().push(connection);
        }
        Ok(stream)
    }

    /// Closes the private connections of a client connection that has ended.
    pub(crate) fn forget(&self, owner: Owner) {
        let mut state = self.0.state.lock();
        state.h1.forget(owner);
        state.h2.retain(|key, _| key.owner != Some(owner));
    }

    /// How long a connection may stay idle. A login needs its connection even if reuse is disabled.
    fn idle_timeout(&self, key: &PoolKey) -> Duration {
        if key.owner.is_some() && self.0.idle_timeout.is_zero() { IDLE_TIMEOUT } else { self.0.idle_timeout }
    }

    /// Closes connections that have been idle for too long, and idle HTTP/2 connections over the limit. Does nothing if
    /// it ran within the last second.
    pub fn sweep(&self) {
        let now = Instant::now();
        let mut state = self.0.state.lock();
        if state.swept.is_some_and(|swept| now.duration_since(swept) < SWEEP_INTERVAL) {
            return;
        }
        state.swept = Some(now);
        state.h1.sweep(now);
        let mut free_slots = 0..idle_limit().saturating_sub(state.h1.count());
        state.h2.retain(|key, shared| {
            shared.retain(|shared| shared.is_usable() && shared.is_in_use(now, self.idle_timeout(key)));
            let mut idle_streams = 0;
            shared.retain(|shared| {
                if shared.sender.streams() > 0 {
                    return true;
                }
                idle_streams += shared.capacity();
                idle_streams <= IDLE_H2_STREAMS && free_slots.next().is_some()
            });
            !shared.is_empty()
        });
    }

    /// Open connections that no request uses: (HTTP/1, HTTP/2).
    pub fn idle_connections(&self) -> (usize, usize) {
        let state = self.0.state.lock();
        let unused = |shared: &&SharedH2Connection| shared.sender.streams() == 0;
        (state.h1.count(), state.h2.values().flatten().filter(unused).count())
    }

    /// An open connection for one request, if there is one. The client's private connection comes first.
    pub(crate) fn idle(&self, target: &Target) -> Option<Lease<'static>> {
        let mut keys = target.keys();
        match target.app {
            AppProtocol::Http1 => {
                let idle = &mut self.0.state.lock().h1;
                let private = keys.private().filter(|_| idle.has_private()).and_then(|key| idle.take(key));
                keys.is_private = private.is_some();
                let mut connection = private.or_else(|| idle.take(keys.shared()?))?;
                connection.http = connection.http.max_head(target.max_head);
                Some(Lease::h1(self.clone(), keys, connection, true))
            }
            AppProtocol::H2c => match keys.private().and_then(|key| self.shared_h2(key)) {
                Some(stream) => Some(Lease::private_h2(self.clone(), target.clone(), stream, true)),
                None => Some(Lease::h2(self.clone(), target.clone(), self.shared_h2(keys.shared()?)?, true)),
            },
        }
    }

    /// Opens a stream on the oldest connection that has room, so that surplus connections become idle.
    fn shared_h2(&self, key: PoolKey) -> Option<http2::Stream> {
        let mut state = self.0.state.lock();
        let shared = state.h2.get_mut(&key)?;
        loop {
            let index = shared.iter().position(|shared| shared.has_room(&key))?;
            if let Some(connection) = shared.get_mut(index).filter(|shared| shared.is_usable()) {
                connection.used = Instant::now();
                return Some(connection.sender.stream());
            }
            shared.remove(index);
        }
    }

    /// Returns an HTTP/1 connection to the pool, or closes it if it must not be reused or the pool is full.
    fn checkin(&self, key: Option<PoolKey>, connection: Box<H1>) {
        let Some(key) = key else { return };
        let (timeout, hint) = (self.idle_timeout(&key), connection.http.reusable_until());
        if timeout.is_zero() {
            return;
        }
        let punctual = hint.is_some() || timeout < IDLE_TIMEOUT || key.owner.is_some();
        let state = &mut *self.0.state.lock();
        // The time of the last sweep saves a clock read. The connection may be closed that much earlier.
        let since = if punctual { Instant::now() } else { *state.swept.get_or_insert_with(Instant::now) };
        let expires = hint.into_iter().fold(since + timeout, Instant::min);
        state.h1.put(key, IdleConnection { connection, expires, punctual }, idle_limit());
    }
}

impl SharedH2Connection {
    /// Whether it can carry another request, once it has room.
    fn is_usable(&self) -> bool {
        !self.pod_ended.as_ref().is_some_and(CancellationToken::is_cancelled) && !self.sender.is_closed()
    }

    /// Whether it takes another stream now. A stalled upload may block those of other clients, so only a login, which
    /// needs its own connection, joins one.
    fn has_room(&self, key: &PoolKey) -> bool {
        let streams = self.sender.streams();
        streams == 0 || (streams < self.capacity() && (!self.sender.has_stalled_upload() || key.owner.is_some()))
    }

    /// The streams that this connection carries before another is opened. A pod that allows none for now counts as
    /// allowing one.
    fn capacity(&self) -> usize {
        self.sender.max_streams().clamp(1, H2_STREAMS)
    }

    fn is_in_use(&self, now: Instant, idle_timeout: Duration) -> bool {
        self.sender.streams() > 0 || now.duration_since(self.used) < idle_timeout
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_http2_connection_takes_no_request_after_its_pod_has_left() {
        let pod = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = pod.local_addr().unwrap();
        let target = Target {
            address,
            app: AppProtocol::H2c,
            tls: None,
            proxied: None,
            owner: None,
            max_head: 1024,
            inside: None,
        };
        let pool = Pool::new(None);
        drop(pool.fresh(&target).await.unwrap());
        let ended = CancellationToken::new();
        pool.0.state.lock().h2.values_mut().flatten().for_each(|shared| shared.pod_ended = Some(ended.clone()));
        assert!(pool.idle(&target).is_some());
        ended.cancel();
        assert!(pool.idle(&target).is_none());
        assert_eq!(pool.idle_connections(), (0, 0));
    }
}
