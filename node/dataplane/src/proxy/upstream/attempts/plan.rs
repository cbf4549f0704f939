//! The inputs of the attempt loop: the backend in one table, the request, and the settings of its rule.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::{Method, request};
use meshgate_ambient::peer::Affinities;
use meshgate_core::balance::{Balancer, PickRequest, Picked, Strategy};
use meshgate_core::snapshot::{BackendTarget, SessionAffinity, SnapshotId, Transport};
use meshgate_core::table::{Endpoint, ServicePort, Table};
use meshgate_http::replay::Replay;

use crate::proxy::exchange::InFlight;
use crate::proxy::state::context::ProxyContext;
use crate::proxy::telemetry::backend_log::{self, BackendId};
use crate::proxy::telemetry::metrics::ProxyMetrics;
use crate::proxy::upstream::attempt::Sender;
use crate::proxy::upstream::failure::Failure;
use crate::proxy::upstream::peers::Peers;
use crate::proxy::upstream::retry::{Purpose, RetryPolicy};

/// What is sent where, and within which limits.
pub(crate) struct Plan<'a> {
    pub metrics: &'a ProxyMetrics,
    pub peers: Peers<'a>,
    /// The revision of the table that the endpoints come from.
    pub table: SnapshotId,
    pub port: &'a ServicePort,
    /// Names the port in the log and in metrics.
    pub backend: Option<BackendId<'a>>,
    /// Endpoints that this client must never get.
    pub unreachable: &'a [SocketAddr],
    pub balancer: Balancer<'a>,
    /// How an endpoint is chosen without a session; `None` is the least loaded.
    pub strategy: Option<Strategy>,
    /// The ID of the endpoint that has the client's login or session.
    pub pinned: Option<u64>,
    /// An endpoint picker has chosen the port's endpoints, so they are tried in order, even if they are ejected.
    pub is_ordered: bool,
    /// The client, for session affinity.
    pub client: IpAddr,
    /// Where its endpoint is remembered, if it is an enrolled pod and the port has session affinity.
    pub affinities: Option<&'a Affinities>,
    pub transport: Transport,
    /// This peer's limit of concurrent requests to one endpoint.
    pub peer_limit: u32,
    /// The limit of a RoutePolicy, which replaces it.
    pub policy_limit: Option<u32>,
    pub policy: RetryPolicy<'a>,
    /// `None` at layer 4.
    pub request: Option<HttpRequest<'a>>,
    pub started: u64,
    /// The deadline for all attempts together.
    pub deadline: Option<u64>,
    /// Whether to wait for a newer table when all endpoints have refused.
    pub awaits_rollout: bool,
    /// Whether to wait for a table that has the pod of an endpoint.
    pub awaits_unknown_pods: bool,
}

/// The parts of a request that decide whether it can be sent again.
#[derive(Clone, Copy)]
pub(crate) struct HttpRequest<'a> {
    pub method: &'a Method,
    pub body: &'a Replay,
}

/// The clock's reading `duration` after `time`.
pub(crate) fn after(time: u64, duration: Duration) -> u64 {
    time.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX))
}

impl<'a> Plan<'a> {
    /// A plan with the default settings.
    pub(crate) fn new(
        context: &'a ProxyContext,
        table: &Table,
        port: &'a ServicePort,
        client: IpAddr,
        started: u64,
    ) -> Self {
        let is_remembered = port.affinity != SessionAffinity::None && context.pods.get(client).is_some();
        Plan {
            metrics: &context.metrics,
            peers: Peers::of(context),
            table: table.head(),
            port,
            backend: None,
            unreachable: &[],
            balancer: Balancer::DEFAULT,
            strategy: None,
            pinned: None,
            is_ordered: false,
            client,
            affinities: is_remembered.then(|| context.pods.affinities()),
            transport: Transport::Tcp,
            peer_limit: context.max_requests_per_endpoint,
            policy_limit: None,
            policy: RetryPolicy::new(None),
            request: None,
            started,
            deadline: None,
            awaits_rollout: true,
            awaits_unknown_pods: true,
        }
    }

    /// A plan with the default settings for an HTTP request.
    pub(crate) fn for_request(
        sender: &Sender<'a>,
        target: &'a BackendTarget,
        port: &'a ServicePort,
        parts: &'a request::Parts,
        body: &'a Replay,
        started: u64,
    ) -> Self {
        let origin = sender.connection.origin();
        let client = origin.connection.map_or(origin.client.ip(), |it| it.client_address(&parts.headers));
        Plan {
            peers: sender.peers(),
            backend: BackendId::of(target),
            pinned: origin.logins().and_then(|logins| logins.endpoint(port)).map(|endpoint| endpoint.id),
            request: Some(HttpRequest { method: &parts.method, body }),
            // No table brings other addresses for a host outside the cluster.
            awaits_rollout: matches!(target, BackendTarget::Service { .. }),
            ..Plan::new(sender.local.context(), sender.table, port, client, started)
        }
    }

    pub(super) fn is_connection(&self) -> bool {
        self.policy.purpose() == Purpose::Connection
    }

    pub(super) fn pick(&self, excluded: &[SocketAddr], now: u64) -> Picked<'a> {
        let exclude = match self.unreachable {
            [] => Cow::Borrowed(excluded),
            unreachable => Cow::Owned([unreachable, excluded].concat()),
        };
        let request = PickRequest {
            now,
            entropy: rand::random(),
            exclude: &exclude,
            wanted: self.pinned,
            client: self.client,
            limit: self.policy_limit.unwrap_or(self.peer_limit),
            may_try: self.policy.purpose().reports_health(),
        };
        if self.is_ordered {
            return self.pick_in_order(&request);
        }
        if let Some(affinities) = self.affinities
            && let Some(picked) = self.pick_remembered(affinities, request)
        {
            return picked;
        }
        self.balancer.pick(self.port, &request, self.strategy)
    }

    fn pick_in_order(&self, request: &PickRequest<'_>) -> Picked<'a> {
        let left = || self.port.endpoints.iter().filter(|it| !request.exclude.contains(&it.address));
        match left().find(|it| it.state.in_flight.load(Ordering::Relaxed) < request.limit) {
            Some(endpoint) => Picked::Endpoint(endpoint),
            None if left().next().is_some() => Picked::Full,
            None => Picked::Nothing,
        }
    }

    /// Prefers the client's last endpoint. As with kube-proxy, that stays the client's for as long as the Service
    /// offers it, even if another stands in after a failure. Returns `None` if the rule chooses in its own way.
    fn pick_remembered(&self, affinities: &Affinities, request: PickRequest<'_>) -> Option<Picked<'a>> {
        let SessionAffinity::ClientIp { timeout } = self.port.affinity else { return None };
        let backend = self.backend.filter(|_| self.pinned.is_none() && self.strategy.is_none())?;
        let port = format!("{backend}/{}", if self.transport == Transport::Udp { "udp" } else { "tcp" });
        let is_offered =
            |id: &u64| self.port.endpoints.iter().any(|it| it.id == *id && !self.unreachable.contains(&it.address));
        let wanted = affinities.get(self.client, &port, timeout).filter(is_offered);
        let picked = self.balancer.pick(self.port, &PickRequest { wanted, ..request }, None);
        if let Picked::Endpoint(endpoint) = picked {
            affinities.set(self.client, port, wanted.unwrap_or(endpoint.id));
        }
        Some(picked)
    }

    /// Counts an attempt as in flight. A policy's limit is exact, so this fails if another thread has taken the
    /// endpoint's last place since it was picked.
    pub(super) fn reserve(&self, endpoint: &Endpoint) -> Option<InFlight> {
        match self.policy_limit {
            Some(limit) => InFlight::within(&endpoint.state, limit),
            None => Some(InFlight::new(&endpoint.state)),
        }
    }

    /// Whether the deadline is still ahead after `pause`.
    pub(super) fn has_time_for(&self, pause: Duration, now: u64) -> bool {
        self.deadline.is_none_or(|deadline| after(now, pause) < deadline)
    }

    /// Whether the rule's failover still allows another attempt to begin.
    pub(super) fn is_in_failover_time(&self, now: u64) -> bool {
        self.policy.failover().is_none_or(|it| it.within.is_zero() || now < after(self.started, it.within))
    }

    pub(super) fn body_failure(&self) -> Option<Failure> {
        self.request?.body.failure().map(Failure::Body)
    }

    /// Records an endpoint's latency. Connections have none, and are balanced by their number alone.
    pub(super) fn report_latency(&self, endpoint: &Endpoint, now: u64, latency: u64) {
        if !self.is_connection() {
            endpoint.state.observe(now, latency);
        }
    }

    /// Counts a failure towards the endpoint's ejection. If that keeps failing, logs its backend with `reason`.
    pub(super) fn report_failure(&self, endpoint: &Endpoint, reason: &'static str, now: u64) {
        if !self.policy.purpose().reports_health() {
            return;
        }
        let ejected = self.balancer.failed(self.port, endpoint, now);
        if backend_log::is_failing(endpoint) {
            self.metrics.backends.keeps_failing(self.backend, reason, Some(endpoint.address));
        }
        if ejected {
            tracing::debug!(endpoint = %endpoint.address, "endpoint ejected after consecutive failures");
            self.metrics.ejected(&self.backend.map(|backend| backend.to_string()).unwrap_or_default());
        }
    }
}
