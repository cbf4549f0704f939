//! What is special about a connection or flow of an enrolled pod: it may go to any address, and it never starts on the
//! node.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use meshgate_ambient::peer::CapturedPod;
use meshgate_core::snapshot::{AppProtocol, Frontend, MeshMode, Protocol, SessionAffinity};
use meshgate_core::table::{Endpoint, ServicePort, Table};

use super::classify::Dialled;
use super::session::Layer4Session;
use super::session_info::SessionInfo;
use crate::proxy::origin::is_captured;
use crate::proxy::policy::authorization::Leg;
use crate::proxy::state::caller::principal;
use crate::proxy::state::context::{LocalState, ProxyContext};
use crate::proxy::state::view::View;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::telemetry::workload_metrics::TrafficPath;
use crate::proxy::transport::inside::Inside;
use crate::proxy::upstream::peers::Peers;

/// How an endpoint is reached.
pub(super) struct Way {
    pub via: Via,
    pub leg: Leg,
    pub inside: Option<Box<Inside>>,
}

impl Layer4Session {
    /// Starts a session for a connection or flow that was captured in `pod`, and to which no routes apply.
    pub async fn captured(
        local: &Arc<LocalState>,
        pod: &Arc<CapturedPod>,
        protocol: Protocol,
        (client, dialled): (SocketAddr, SocketAddr),
    ) -> Layer4Session {
        let service = local.table().service_port_at(dialled, protocol.transport());
        let is_address = service.is_none();
        // All other addresses share one name, which keeps the metrics' labels few.
        let (gateway, port) = service.unwrap_or_else(|| (Frontend::all(), dialled.port()));
        let info = SessionInfo { gateway, port, protocol, client, dialled, sni: None, tls_version: None };
        let mut session = Layer4Session::unrouted(local, info);
        session.chosen.resolved = is_address.then(|| Arc::new(port_of(dialled, &local.table())));
        session.pod = Some(Arc::clone(pod));
        session.principal = principal(&session.view().table, local.context(), &session.info.gateway, client.ip());
        session
    }

    /// The current table. A removed pod's last datagrams are still sent in its name.
    pub(super) fn view(&self) -> Arc<View> {
        if self.pod.is_some() { self.dialled(self.info.dialled).view(&self.local) } else { self.local.view() }
    }

    fn dialled(&self, to: SocketAddr) -> Dialled {
        Dialled { client: self.info.client.ip(), to, transport: self.info.protocol.transport() }
    }

    /// Whether another pod has the client's address by now. Policies would take the traffic for that pod's.
    pub(super) fn has_lost_address(&self, table: &Table) -> bool {
        self.pod.as_ref().zip(table.workload(self.info.client.ip())).is_some_and(|(pod, (owner, _))| pod.key != *owner)
    }

    /// Whether the client or the endpoint's pod is not published yet. The latter may turn out to be enrolled.
    pub(super) fn awaits_pod_of(&self, endpoint: &Endpoint, table: &Table) -> bool {
        let is_new = || endpoint.pod.is_some() && may_be_new(self.local.context(), table, endpoint.address.ip());
        self.pod.is_some() && (self.dialled(endpoint.address).must_wait(&self.local) || is_new())
    }

    /// The endpoints that kube-proxy would not offer an enrolled pod: those of the other IP family, and with
    /// `internalTrafficPolicy: Local` those on other nodes. At other addresses than the cluster IPs, no traffic policy
    /// applies to a pod, but `loadBalancerSourceRanges` do.
    pub(super) fn out_of_reach(&self, port: &ServicePort, table: &Table) -> Vec<SocketAddr> {
        if self.pod.is_none() {
            return Vec::new();
        }
        let dialled = self.info.dialled;
        let is_barred = self.is_outside_source_ranges(table);
        let is_local = table.keeps_traffic_local(&self.chosen.service) && table.is_in_cluster(dialled.ip());
        let here = &self.local.context().node.0;
        let is_out = |endpoint: &&Endpoint| {
            is_barred
                || endpoint.address.is_ipv4() != dialled.is_ipv4()
                || is_local && endpoint.node.as_ref() != Some(here)
        };
        port.endpoints.iter().filter(is_out).map(|endpoint| endpoint.address).collect()
    }

    /// Whether an enrolled pod has dialled a load balancer that does not admit it. kube-proxy drops such packets.
    pub(super) fn is_outside_source_ranges(&self, table: &Table) -> bool {
        let SessionInfo { client, dialled, protocol, .. } = self.info;
        self.pod.is_some() && table.is_outside_source_ranges(client.ip(), dialled, protocol.transport())
    }

    /// Decides how to reach an endpoint. With `fallback`, the peer of its node is unavailable.
    pub(super) fn way(&self, endpoint: &mut Endpoint, fallback: bool, table: &Table) -> Way {
        let (context, to) = (self.local.context(), endpoint.address.ip());
        let enrolled = table.workload(to).filter(|(_, pod)| pod.mesh.mode != MeshMode::Off);
        if let Some((key, pod)) = enrolled {
            // A slice may be silent or wrong about the node.
            (endpoint.pod, endpoint.node) = (Some(Arc::clone(&key.name)), Some(pod.node.as_str().into()));
        }
        let via = match enrolled {
            _ if fallback => Via::Fallback,
            None if self.pod.is_some() => Via::Direct,
            _ => Peers::of(context).via(endpoint),
        };
        let (leg, inside) = match (via, &self.pod) {
            (Via::Tunnel, _) => (Leg::Any, None),
            (Via::Local, _) => {
                let client = is_captured(&self.info.gateway).then_some(self.info.client);
                let inside = Inside::destination((&context.pods, table, &context.node.0), client, to);
                (if inside.is_some() { Leg::IntoPod } else { Leg::Any }, inside)
            }
            (_, Some(pod)) => (Leg::OutOfPod, Some(Box::new(Inside::Client(Arc::clone(pod))))),
            (_, None) => (Leg::Plain, None),
        };
        Way { via, leg, inside }
    }
}

/// Whether to wait for an address to appear in the table.
fn may_be_new(context: &ProxyContext, table: &Table, address: IpAddr) -> bool {
    !table.is_in_cluster(address)
        && (context.unknown_addresses.is_awaited(address, Instant::now())
            || context.table.load().is_in_cluster(address))
}

/// A port whose only endpoint is `address`.
fn port_of(address: SocketAddr, table: &Table) -> ServicePort {
    let state = table.state_of_sleeper(address).cloned().unwrap_or_default();
    ServicePort {
        app: AppProtocol::default(),
        tls: None,
        proxy_protocol: false,
        affinity: SessionAffinity::None,
        endpoints: vec![Endpoint { address, node: None, pod: None, id: 0, state, ready_since: None }],
        preferred: 1,
        retries: Arc::default(),
        retry: None,
    }
}

/// The path of an enrolled pod's traffic to `to`, for the metrics.
pub(super) fn traffic_path(via: Option<Via>, to: IpAddr, table: &Table) -> TrafficPath {
    match via {
        Some(Via::Tunnel) => TrafficPath::Tunnel,
        Some(Via::Local) => TrafficPath::Local,
        _ if table.mesh_mode(to) == MeshMode::Off => TrafficPath::Plain,
        _ => TrafficPath::Fallback,
    }
}
