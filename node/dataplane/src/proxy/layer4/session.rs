//! One connection or flow, from the choice of its backend to its end.

use std::sync::Arc;

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::balance::choose_backend;
use meshgate_core::snapshot::{BackendTarget, ExternalTarget, Key, Kind, Transport};
use meshgate_core::table::AdmittedTraffic;
use meshgate_core::table::ServicePort;
use meshgate_http::relay::{self, End, IDLE, Outcome, Portability, RelayError, RelayedBytes};
use meshgate_tunnel::{StreamIdCell, StreamPrincipal};
use tokio::io::{AsyncRead, AsyncWrite};

use super::ambient::traffic_path;
use super::connect::Established;
use super::protocol_label;
use super::saved::{Movable, SessionOrigin};
use super::session_info::SessionInfo;
use super::session_stats::{CUT, SessionStats};
use crate::proxy::local_reply::RULE_BROKEN;
use crate::proxy::policy::admitted::EarlierRule;
use crate::proxy::reason::{HANDED_OVER, REVOKED};
use crate::proxy::state::caller::principal;
use crate::proxy::state::context::LocalState;
use crate::proxy::telemetry::metrics::{OK, Via, backend_name};
use crate::proxy::telemetry::watch::Stage;
use crate::proxy::telemetry::workload_metrics::{WorkloadConnection, WorkloadMetrics};

/// The Service port that the route chose.
#[derive(Clone, Debug)]
pub(super) struct ChosenBackend {
    pub(super) service: Key,
    pub(super) port: u16,
    /// The host outside the cluster, for an XBackend or a Service of type ExternalName.
    pub(super) external: Option<Arc<ExternalTarget>>,
    /// Its endpoints once they are looked up, or the one address that an enrolled pod dialled.
    pub(super) resolved: Option<Arc<ServicePort>>,
}

/// A connection or flow. Counted and logged when it is dropped.
pub struct Layer4Session {
    pub(super) local: Arc<LocalState>,
    pub(super) info: SessionInfo,
    pub(super) chosen: ChosenBackend,
    /// The identity that is claimed for the client towards other peers.
    pub(super) principal: StreamPrincipal,
    /// The enrolled pod in which it was captured.
    pub(super) pod: Option<Arc<CapturedPod>>,
    /// The rule that has admitted it, if it has a route.
    pub(super) admitted: Option<Box<AdmittedTraffic>>,
    /// The same if that was in another process.
    pub(super) earlier_rule: Option<Arc<EarlierRule>>,
    /// Set if it can go on in another process.
    pub(super) movable: Option<Box<Movable>>,
    /// Whether it began in another process.
    pub(super) is_adopted: bool,
    /// Whether it only repeats an attempt that was reported.
    pub(super) is_repetition: bool,
    /// The counters of that pod's workload, once it is connected.
    counted: Option<WorkloadConnection>,
    stats: SessionStats,
}

impl Layer4Session {
    /// Finds the route and chooses a backend. If there is none, records that and returns `None`.
    pub fn begin(local: &Arc<LocalState>, info: SessionInfo) -> Option<Layer4Session> {
        let context = local.context();
        let view = local.view();
        let (gateway, port) = (&info.gateway, info.port);
        let decision = info.route_in(&view.table);
        let mut stats = SessionStats::begin(context.clock.now());
        stats.listener = decision.map(|decision| decision.listener.name.clone()).unwrap_or_default();
        let chosen = decision.and_then(|decision| decision.route).and_then(|matched| {
            stats.route = format!("{}/{}", matched.route.namespace, matched.route.name);
            stats.rule = Some(matched.owned());
            stats.reason = RULE_BROKEN.reason;
            (!matched.action.broken || matched.action.policies.is_none()).then_some(())?;
            stats.reason = "client_denied";
            matched.action.admits_connection(info.client.ip()).then_some(())?;
            stats.reason = "no_backend";
            let backends = &matched.action.backends;
            stats.backend_index = choose_backend(backends, rand::random());
            let backend = backends.get(stats.backend_index?)?;
            stats.backend = backend_name(backend);
            stats.reason = "backend_invalid";
            let (service, port, external) = match &backend.target {
                BackendTarget::Service { service, port } => (service.clone(), *port, None),
                BackendTarget::External(to) => (to.service.clone()?, to.port, Some(Arc::clone(to))),
                BackendTarget::Invalid { .. } => return None,
            };
            (!matched.action.broken).then_some(ChosenBackend { service, port, external, resolved: None })
        });
        let Some(chosen) = chosen else {
            stats.end(local, &info);
            return None;
        };
        stats.reason = CUT;
        let principal = principal(&view.table, context, &info.gateway, info.client.ip());
        let matched = decision.and_then(|decision| decision.route);
        let admitted = matched.map(|matched| Box::new(view.table.admitted(gateway, port, &matched, info.client.ip())));
        Some(Layer4Session {
            local: Arc::clone(local),
            info,
            chosen,
            principal,
            pod: None,
            admitted,
            earlier_rule: None,
            movable: None,
            is_adopted: false,
            is_repetition: false,
            counted: None,
            stats,
        })
    }

    /// Starts a session without a route. It goes to the Service port that the client dialled; `arrived.gateway` names
    /// that Service.
    pub fn unrouted(local: &Arc<LocalState>, info: SessionInfo) -> Layer4Session {
        let mut stats = SessionStats::begin(local.context().clock.now());
        let (service, port) = (info.gateway.clone(), info.port);
        if service.kind == Kind::Service {
            stats.backend = format!("{}/{}:{port}", service.namespace, service.name);
        }
        stats.reason = CUT;
        let principal = principal(&local.table(), local.context(), &service, info.client.ip());
        let chosen = ChosenBackend { service, port, external: None, resolved: None };
        Layer4Session {
            local: Arc::clone(local),
            info,
            chosen,
            principal,
            pod: None,
            admitted: None,
            earlier_rule: None,
            movable: None,
            is_adopted: false,
            is_repetition: false,
            counted: None,
            stats,
        }
    }

    /// Records the rule that has admitted the session in another process.
    pub(super) fn set_earlier_rule(&mut self, route: Key, listener: String, backend: String) {
        let table = self.local.table();
        let matched = self.info.route_in(&table).and_then(|decision| decision.route);
        self.stats.rule = matched.filter(|matched| *matched.route == route).map(|matched| matched.owned());
        self.stats.listener.clone_from(&listener);
        self.stats.route = format!("{}/{}", route.namespace, route.name);
        self.stats.backend = backend;
        let SessionInfo { gateway, port, client, sni, .. } = self.info.clone();
        self.earlier_rule = Some(Arc::new(EarlierRule { gateway, port, sni, listener, route, client: client.ip() }));
    }

    /// The ALPN protocol ID of the chosen backend.
    pub(crate) fn alpn_protocol(&self) -> Option<String> {
        let ChosenBackend { service, port, external: None, .. } = &self.chosen else { return None };
        self.local.table().alpn_protocol(service, *port).map(str::to_owned)
    }

    /// Records the TLS version after TLS was terminated here.
    pub fn speaks(&mut self, version: Option<&'static str>) {
        self.info.tls_version = version;
    }

    /// Connects to a pod and copies bytes in both directions. Returns true if both directions ended cleanly.
    pub async fn relay<S>(self, client: &mut S) -> bool
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        self.splice(&mut relay::opaque(client)).await
    }

    /// Like [`Self::relay`], for a client whose socket is known. Bulk data is spliced, and a reset waits for the
    /// bytes before it.
    pub(crate) async fn splice<S>(mut self, client: &mut S) -> bool
    where
        S: End,
    {
        match self.connect(false).await {
            Ok(established) => self.relay_established(established, client).await,
            Err(error) => {
                self.stats.reason = error.reason();
                false
            }
        }
    }

    /// The second half of [`Self::splice`], for a session that is connected already.
    pub(super) async fn relay_established<S>(&mut self, established: Established, client: &mut S) -> bool
    where
        S: End,
    {
        let Established { mut pod, in_flight, permit, saved } = established;
        // Between pods, a connection may stay idle as long as without a mesh. TCP keepalive finds dead ones.
        let idle = self.pod.is_none().then_some((&self.local.timer, IDLE));
        let interruptions = permit.into_interruptions(self.local.context());
        let portability = self.movable.take().zip(saved).map_or_else(Portability::default, |(movable, saved)| {
            Portability::new(movable.migration, *saved, matches!(movable.origin, SessionOrigin::PodConnection { .. }))
        });
        let moved = |moved| self.stats.moved = moved;
        self.stats.reason =
            match relay::between_migrating(client, &mut pod, interruptions, idle, portability, moved).await {
                Outcome::Complete => OK,
                Outcome::Failed(RelayError::Client(_)) => "client_gone",
                Outcome::Failed(RelayError::Pod(_)) => "upstream_broken",
                Outcome::Failed(RelayError::Idle) => "idle",
                Outcome::HandedOver => HANDED_OVER,
                _ => REVOKED,
            };
        let whole = self.stats.reason == OK;
        if whole {
            pod.ended();
        }
        drop(in_flight);
        whole
    }

    /// Records the start of an attempt.
    pub(super) fn record_attempt(&mut self, endpoint: &meshgate_core::table::Endpoint, via: Via) {
        let context = self.local.context();
        self.stats.carriage = (via == Via::Tunnel && context.access_log.on()).then(StreamIdCell::default);
        self.stats.via = Some(via);
        self.stats.dst = Some(endpoint.address);
        self.stats.pod.clone_from(&endpoint.pod);
        self.stats.node.clone_from(&endpoint.node);
        let protocol = self.info.protocol;
        self.stats.zones = match via {
            Via::Local => None,
            _ => context.metrics.zones.counters(
                &self.local.table(),
                endpoint,
                protocol.transport(),
                protocol_label(protocol),
            ),
        };
    }

    pub(super) fn record_policy(&mut self, policy: Option<Arc<Key>>) {
        self.stats.policy = policy;
    }

    /// The slot in which the tunnel reports its stream ID, if the access log needs it.
    pub(super) fn carriage(&self) -> Option<StreamIdCell> {
        self.stats.carriage.clone()
    }

    /// Records that an attempt failed and another one will follow.
    pub(super) fn record_retry(&mut self, why: &'static str) {
        self.stats.retries += 1;
        self.local.context().metrics.retried(why, "again");
    }

    /// Records that a pod is connected.
    pub(super) fn record_connected(&mut self) {
        let context = self.local.context();
        self.stats.connected = context.clock.now();
        let active = context.metrics.streams.active(protocol_label(self.info.protocol));
        active.inc();
        self.stats.active = Some(active);
        self.counted = self.count_for_workload(OK);
        self.stats.observe(&self.local, &self.info, Stage::Opened);
        if self.info.protocol.transport() == Transport::Tcp {
            self.stats.rule.iter().for_each(|rule| self.local.context().metrics.failures.record_open(&rule.matched()));
        }
    }

    fn count_for_workload(&self, reason: &'static str) -> Option<WorkloadConnection> {
        self.pod.as_ref()?;
        let (table, to) = (self.local.table(), self.stats.dst.unwrap_or(self.info.dialled).ip());
        let (ends, path) = ((self.info.client.ip(), to), traffic_path(self.stats.via, to, &table));
        let count = if self.is_adopted { WorkloadMetrics::uncounted_connection } else { WorkloadMetrics::connection };
        Some(count(&self.local.context().metrics.workloads, &table, ends, self.info.protocol.transport(), path, reason))
    }

    /// The backend's name, for metrics.
    pub(super) fn backend(&self) -> &str {
        &self.stats.backend
    }

    /// Records how a flow ended.
    pub fn ends(&mut self, reason: &'static str, moved: RelayedBytes) {
        (self.stats.reason, self.stats.moved) = (reason, moved);
    }
}

impl Drop for Layer4Session {
    fn drop(&mut self) {
        if self.is_repetition {
            return;
        }
        if let Some(counted) = self.counted.take().or_else(|| self.count_for_workload(self.stats.reason)) {
            counted.moved(self.stats.moved);
        }
        self.stats.end(&self.local, &self.info);
    }
}
