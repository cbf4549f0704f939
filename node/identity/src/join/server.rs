//! The join server, which runs on reconcilers: reviews the token and issues a certificate for the node that it names.
//!
//! Anyone who can reach the port can send a request. Every resource is therefore bounded, and checks that do not need
//! the API server come first.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use meshgate_proto::join as pb;
use meshgate_runtime::conn_limit::ConnectionLimiter;
use meshgate_runtime::drain::{Drain, Phase};
use parking_lot::Mutex;
use pb::join_server::{Join, JoinServer};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::{Request, Response, Status};
use tower::Service as _;
use tracing::{debug, info, warn};

use super::{JOIN_TIMEOUT, JoinError, MAX_MESSAGE, REVIEW_TIMEOUT, Reviewer, to_text};
use crate::{InstanceId, JoinTls, MeshCa, pem};

/// Maximum concurrent connections, in total and from one address. A node needs only one.
const MAX_CONNECTIONS: usize = 128;
const MAX_CONNECTIONS_EACH: usize = 8;
/// Maximum concurrent token reviews. Each is a request to the API server.
const MAX_REVIEWS: usize = 8;
/// The global rate limit, sized for a restart of the whole cluster.
const ALL: Limit = Limit { burst: 400.0, each_second: 50.0 };
/// The rate limit of one address, so that a single pod cannot keep nodes from joining.
const EACH: Limit = Limit { burst: 20.0, each_second: 2.0 };
/// Maximum addresses with a token bucket.
const MAX_ADDRESSES: usize = 4096;
/// Maximum length of a token that is sent for review.
const MAX_TOKEN: usize = 16 * 1024;
/// Pause after a failed accept, as when the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The join service, which issues node certificates. Cheap to clone.
#[derive(Clone)]
pub struct JoinService(Arc<Inner>);

struct Inner {
    ca: MeshCa,
    reviewer: Arc<dyn Reviewer>,
    seeds: Box<dyn Fn() -> Vec<SocketAddr> + Send + Sync>,
    reviews: Semaphore,
    rates: Mutex<JoinRateLimiter>,
    results: Family<[(&'static str, &'static str); 1], Counter>,
}

impl JoinService {
    /// Creates a service that signs with `ca` for the nodes that `reviewer` authenticates. `seeds` returns the current
    /// gossip seeds.
    pub fn new(
        ca: MeshCa,
        reviewer: Arc<dyn Reviewer>,
        seeds: impl Fn() -> Vec<SocketAddr> + Send + Sync + 'static,
        registry: &mut Registry,
    ) -> Self {
        let answers = Family::default();
        // metrics.md#certificates: counter by result
        let help = "Requests for a node certificate: `ok`, `refused` or `unavailable`. Only on a cluster's reconcilers";
        registry.register("meshgate_joins", help, Family::clone(&answers));
        let (reviews, rates) = (Semaphore::new(MAX_REVIEWS), Mutex::new(JoinRateLimiter::new(Instant::now())));
        JoinService(Arc::new(Inner { ca, reviewer, seeds: Box::new(seeds), reviews, rates, results: answers }))
    }

    async fn handle(&self, from: IpAddr, request: pb::JoinRequest) -> Result<pb::JoinResponse, JoinError> {
        let inner = &self.0;
        if request.token.is_empty() || request.token.len() > MAX_TOKEN {
            let why = format!("the token has {} bytes, 1 to {MAX_TOKEN} are allowed", request.token.len());
            return Err(JoinError::Refused(why));
        }
        if !inner.rates.lock().take(from, Instant::now()) {
            return Err(JoinError::Unavailable("too many join requests; try again".into()));
        }
        let busy = |_| JoinError::Unavailable(format!("the token review timed out after {REVIEW_TIMEOUT:?}"));
        let reviewed = timeout(REVIEW_TIMEOUT, async {
            let _permit = inner.reviews.acquire().await;
            inner.reviewer.review_with_uid(&request.token).await
        });
        let (node, uid) = reviewed.await.map_err(busy)??;
        let certificate = inner.ca.sign_node(&node, uid.as_deref(), &request.csr);
        let certificate = certificate.map_err(|error| JoinError::Refused(error.to_string()))?;
        info!(%node, instance = %InstanceId(request.instance), "a node joined");
        Ok(pb::JoinResponse {
            node: node.to_string(),
            certificate: certificate.to_vec().into(),
            mesh_id: inner.ca.mesh_id().to_owned(),
            roots: inner.ca.roots().iter().map(|root| root.to_vec().into()).collect(),
            seeds: to_text((inner.seeds)()),
        })
    }

    /// The roots that it hands out (PEM).
    pub fn roots(&self) -> String {
        self.0.ca.roots().iter().map(pem).collect()
    }
}

/// The gRPC service of one connection, with the client's address.
struct JoinConnection {
    joining: JoinService,
    from: IpAddr,
}

#[tonic::async_trait]
impl Join for JoinConnection {
    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinResponse>, Status> {
        let answer = self.joining.handle(self.from, request.into_inner()).await;
        let word = match &answer {
            Ok(_) => "ok",
            Err(JoinError::Refused(_)) => "refused",
            Err(JoinError::Unavailable(_)) => "unavailable",
        };
        self.joining.0.results.get_or_create(&[("result", word)]).inc();
        answer.map(Response::new).map_err(|error| {
            warn!("join request failed: {error}");
            match error {
                JoinError::Refused(why) => Status::permission_denied(why),
                JoinError::Unavailable(why) => Status::unavailable(why),
            }
        })
    }
}

/// Serves join requests until the process starts to drain.
pub async fn serve(listener: TcpListener, tls: JoinTls, joining: JoinService, drain: Drain) {
    let mut connections = JoinSet::new();
    let mut seats = ConnectionLimiter::new(MAX_CONNECTIONS_EACH);
    let mut draining = std::pin::pin!(drain.reached(Phase::Draining));
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            () = &mut draining => return,
        };
        let Ok((stream, from)) = accepted else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let Some(seat) = seats.take(from.ip()) else {
            debug!(%from, "join connection refused: the address already has {MAX_CONNECTIONS_EACH}");
            continue;
        };
        let (tls, asking) = (tls.clone(), JoinConnection { joining: joining.clone(), from: from.ip() });
        connections.spawn(async move {
            let _seat = seat;
            match timeout(JOIN_TIMEOUT, connection(stream, tls, asking)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => debug!(%from, "join connection failed: {error}"),
                Err(_) => debug!(%from, "join connection timed out after {JOIN_TIMEOUT:?}"),
            }
        });
    }
}

async fn connection(
    stream: TcpStream,
    tls: JoinTls,
    asking: JoinConnection,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let stream = tls.accept(stream).await?;
    let service = JoinServer::new(asking).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE);
    let service = hyper::service::service_fn(move |request| service.clone().call(request));
    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).max_concurrent_streams(1);
    builder.serve_connection(TokioIo::new(stream), service).await?;
    Ok(())
}

/// The parameters of a token bucket.
#[derive(Clone, Copy)]
struct Limit {
    burst: f64,
    each_second: f64,
}

/// A token bucket.
struct TokenBucket {
    left: f64,
    at: Instant,
}

impl TokenBucket {
    fn full(limit: Limit, at: Instant) -> Self {
        TokenBucket { left: limit.burst, at }
    }

    fn refill(&mut self, limit: Limit, now: Instant) {
        let since = now.saturating_duration_since(self.at).as_secs_f64();
        *self = TokenBucket { left: (self.left + since * limit.each_second).min(limit.burst), at: now };
    }

    fn take(&mut self, limit: Limit, now: Instant) -> bool {
        self.refill(limit, now);
        let room = self.left >= 1.0;
        if room {
            self.left -= 1.0;
        }
        room
    }
}

/// The global token bucket, and one for each recent client address.
struct JoinRateLimiter {
    all: TokenBucket,
    each: HashMap<IpAddr, TokenBucket>,
}

impl JoinRateLimiter {
    fn new(now: Instant) -> Self {
        JoinRateLimiter { all: TokenBucket::full(ALL, now), each: HashMap::new() }
    }

    fn take(&mut self, from: IpAddr, now: Instant) -> bool {
        if self.each.len() >= MAX_ADDRESSES {
            self.each.retain(|_, rate| {
                rate.refill(EACH, now);
                rate.left < EACH.burst
            });
        }
        if self.each.len() >= MAX_ADDRESSES && !self.each.contains_key(&from) {
            return false;
        }
        self.each.entry(from).or_insert_with(|| TokenBucket::full(EACH, now)).take(EACH, now) && self.all.take(ALL, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> IpAddr {
        std::net::Ipv4Addr::from_bits(0x0a00_0000 + number).into()
    }

    #[test]
    fn joins_are_limited_by_rate() {
        let now = Instant::now();
        let mut rates = JoinRateLimiter::new(now);
        assert_eq!((0..1_000).filter(|node| rates.take(address(*node), now)).count(), 400);
        let later = now + Duration::from_secs(1);
        assert_eq!((0..1_000).filter(|node| rates.take(address(*node), later)).count(), 50);
    }

    #[test]
    fn one_address_leaves_room_for_the_others() {
        let now = Instant::now();
        let mut rates = JoinRateLimiter::new(now);
        assert_eq!((0..10_000).filter(|_| rates.take(address(0), now)).count(), 20);
        assert_eq!((1..1_000).filter(|node| rates.take(address(*node), now)).count(), 380);
        let later = now + Duration::from_secs(3600);
        assert!((0..5_000).all(|node| rates.take(address(node), later + Duration::from_millis(20) * node)));
        assert!(rates.each.len() <= MAX_ADDRESSES);
    }
}
