//! Describes a session for the next process of this node, and continues it there.

use std::net::SocketAddr;
use std::sync::Arc;

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{Protocol, SnapshotId};
use meshgate_core::table::Endpoint;
use meshgate_runtime::migration::{Arrival, Migration, Saved};
use serde::{Deserialize, Serialize};

use super::connect::Candidate;
use super::session::Layer4Session;
use super::session_info::SessionInfo;
use crate::proxy::exchange::InFlight;
use crate::proxy::policy::admitted::EarlierRule;
use crate::proxy::policy::authorization::Leg;
use crate::proxy::state::context::LocalState;
use crate::proxy::state::saved_key::SavedKey;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::proxy_protocol::ProxiedAddresses;

/// Where a session's client is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum SessionOrigin {
    /// A TCP connection to this node.
    Connection,
    /// A flow to the UDP listener with this address.
    Listener(SocketAddr),
    /// A TCP connection of an enrolled pod.
    PodConnection { pod: String },
    /// A flow of an enrolled pod, from this address of the pod or its guest.
    PodFlow { pod: String, local: SocketAddr },
}

/// What lets a session move.
pub(super) struct Movable {
    pub migration: Migration,
    pub origin: SessionOrigin,
}

/// Other versions read it, so a new field needs a default.
#[derive(Serialize, Deserialize)]
pub(super) struct SavedSession {
    origin: SessionOrigin,
    gateway: SavedKey,
    port: u16,
    client: SocketAddr,
    dialled: SocketAddr,
    sni: Option<String>,
    /// Whether it is an enrolled pod's, and has no route.
    is_captured: bool,
    is_established: bool,
    rule: Option<SavedRule>,
    backend: String,
    service: SavedKey,
    service_port: u16,
    pub endpoint: SocketAddr,
    endpoint_pod: Option<Arc<str>>,
    node: Option<Arc<str>>,
    via: String,
    leg: Leg,
    is_proxied: bool,
    epoch: u64,
    revision: u64,
}

/// The rule that has admitted a session.
#[derive(Serialize, Deserialize)]
struct SavedRule {
    route: SavedKey,
    listener: String,
}

/// A session that another process has left to this one.
pub(crate) struct Adoption {
    pub(super) session: SavedSession,
    pub(super) arrival: Arrival,
    pub(super) migration: Migration,
}

impl SessionOrigin {
    pub(crate) fn name_of(pod: &CapturedPod) -> String {
        format!("{}/{}", pod.key.namespace, pod.key.name)
    }
}

impl Adoption {
    /// Returns `None` if the description is unknown, or `current` is older than the table that chose the endpoint.
    pub(crate) fn new(arrival: Arrival, migration: Migration, current: SnapshotId) -> Option<Box<Adoption>> {
        let session: SavedSession = serde_json::from_slice(arrival.saved.session.as_ref()?).ok()?;
        (current >= session.head()).then(|| Box::new(Adoption { session, arrival, migration }))
    }

    pub(crate) fn origin(&self) -> &SessionOrigin {
        &self.session.origin
    }

    pub(crate) fn client(&self) -> SocketAddr {
        self.session.client
    }

    /// See [`FlowClient::is_established`](super::FlowClient::is_established).
    pub(crate) fn is_established(&self) -> bool {
        self.session.is_established
    }

    pub(crate) fn dialled(&self) -> SocketAddr {
        self.session.dialled
    }
}

impl SavedSession {
    fn head(&self) -> SnapshotId {
        SnapshotId { epoch: self.epoch, rev: self.revision }
    }

    /// The session's permit ends it if it is denied by now.
    pub(super) async fn restore(
        self,
        local: &Arc<LocalState>,
        migration: Migration,
        pod: Option<&Arc<CapturedPod>>,
    ) -> (Layer4Session, Candidate) {
        let head = self.head();
        let SavedSession { port, client, dialled, sni, .. } = self;
        let protocol = match self.origin {
            SessionOrigin::Listener(_) | SessionOrigin::PodFlow { .. } => Protocol::Udp,
            _ if sni.is_some() => Protocol::TlsPassthrough,
            _ => Protocol::Tcp,
        };
        let mut session = match pod.filter(|_| self.is_captured) {
            Some(pod) => Layer4Session::captured(local, pod, protocol, (client, dialled)).await,
            None => {
                let info = SessionInfo {
                    gateway: self.gateway.into(),
                    port,
                    protocol,
                    client,
                    dialled,
                    sni,
                    tls_version: None,
                };
                let mut session = Layer4Session::unrouted(local, info);
                session.chosen.service = self.service.into();
                session.chosen.port = self.service_port;
                session
            }
        };
        if let Some(SavedRule { route, listener }) = self.rule {
            session.set_earlier_rule(route.into(), listener, self.backend);
        }
        session.make_movable(&migration, self.origin);
        session.is_adopted = true;
        let table = local.table();
        let listed = session.port(&table).and_then(|port| port.endpoints.iter().find(|it| it.address == self.endpoint));
        let state = listed.map(|endpoint| &endpoint.state).or_else(|| table.state_of_sleeper(self.endpoint));
        let state = state.cloned().unwrap_or_default();
        let next = Candidate {
            in_flight: InFlight::new(&state),
            endpoint: Endpoint {
                address: self.endpoint,
                node: self.node,
                pod: self.endpoint_pod,
                id: 0,
                state,
                ready_since: None,
            },
            via: [Via::Local, Via::Tunnel, Via::Fallback]
                .into_iter()
                .find(|via| via.name() == self.via)
                .unwrap_or(Via::Direct),
            leg: self.leg,
            inside: None,
            tls: None,
            proxied: self.is_proxied.then_some(ProxiedAddresses { client, dialled }),
            preface: None,
            head,
        };
        session.record_attempt(&next.endpoint, next.via);
        session.record_connected();
        (session, next)
    }
}

impl Layer4Session {
    /// Lets the session go on in the next process of this node. Its client must be a plain socket.
    pub(crate) fn make_movable(&mut self, migration: &Migration, origin: SessionOrigin) {
        self.movable = migration.is_enabled().then(|| Box::new(Movable { migration: migration.clone(), origin }));
    }

    /// Returns `None` if it cannot move.
    pub(super) fn save(&self, next: &Candidate, is_established: bool) -> Option<Saved> {
        let SessionInfo { gateway, port, protocol, client, dialled, sni, .. } = &self.info;
        let own =
            self.admitted.as_ref().map(|it| SavedRule { route: it.route().into(), listener: it.listener().to_owned() });
        let earlier = self
            .earlier_rule
            .as_deref()
            .map(|EarlierRule { route, listener, .. }| SavedRule { route: route.into(), listener: listener.clone() });
        let session = SavedSession {
            origin: self.movable.as_ref()?.origin.clone(),
            gateway: gateway.into(),
            port: *port,
            client: *client,
            dialled: *dialled,
            sni: sni.clone(),
            is_captured: self.pod.is_some(),
            is_established,
            rule: own.or(earlier),
            backend: self.backend().to_owned(),
            service: (&self.chosen.service).into(),
            service_port: self.chosen.port,
            endpoint: next.endpoint.address,
            endpoint_pod: next.endpoint.pod.clone(),
            node: next.endpoint.node.clone(),
            via: next.via.name().to_owned(),
            leg: next.leg,
            is_proxied: next.proxied.is_some(),
            epoch: next.head.epoch,
            revision: next.head.rev,
        };
        let mut saved = Saved::default();
        saved.is_flow = *protocol == Protocol::Udp;
        saved.session = Some(serde_json::to_vec(&session).ok()?.into());
        Some(saved)
    }
}

#[cfg(test)]
mod tests;
