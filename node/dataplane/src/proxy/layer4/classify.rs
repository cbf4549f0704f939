//! Decides whether an enrolled pod's traffic belongs to the mesh, or stays in the kernel.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Key, MeshMode, Transport};
use meshgate_core::table::{Endpoint, ServicePort, Table};

use crate::proxy::state::context::{LocalState, ProxyContext};
use crate::proxy::state::plain_text::{is_contested, may_be_unpublished};
use crate::proxy::state::unknown_addresses::UNKNOWN_ADDRESS_WAIT;
use crate::proxy::state::view::View;
use crate::proxy::telemetry::metrics::OK;
use crate::proxy::telemetry::workload_metrics::TrafficPath;

/// How long one SYN or datagram waits to be classified. It ends before a client's third SYN.
pub(super) const CLASSIFY_WAIT: Duration = Duration::from_millis(2900);
/// How long a connection waits whose SYN could not be held.
const ACCEPTED_WAIT: Duration = Duration::from_secs(30);
const LIMIT_RESOLUTION: Duration = Duration::from_millis(100);

/// Where traffic goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// It may reach an enrolled pod, so the peer carries it.
    Mesh,
    /// It reaches none, so the pod network carries it.
    Outside,
    /// That is not known yet, so it must not be sent.
    Unknown,
}

/// A new connection or flow of an enrolled pod.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dialled {
    /// The pod's address.
    pub client: IpAddr,
    pub to: SocketAddr,
    pub transport: Transport,
}

impl Dialled {
    /// The current table. For datagrams, it still has a client that was removed only just now.
    pub(super) fn view(&self, local: &LocalState) -> Arc<View> {
        if self.transport == Transport::Udp { local.view_with_removed_pod(self.client) } else { local.view() }
    }

    /// The table of [`Dialled::view`].
    pub(crate) fn table(&self, local: &LocalState) -> Arc<Table> {
        Arc::clone(&self.view(local).table)
    }

    /// Classifies the destination. It waits for a while if the table lacks the destination or the client.
    pub(crate) async fn classify(&self, local: &LocalState) -> Destination {
        self.classify_within(local, CLASSIFY_WAIT).await
    }

    /// Like [`Dialled::classify`], for a connection that is already accepted, and whose SYN is thus not repeated.
    pub(crate) async fn classify_accepted(&self, local: &LocalState) -> Destination {
        self.classify_within(local, ACCEPTED_WAIT).await
    }

    async fn classify_within(&self, local: &LocalState, limit: Duration) -> Destination {
        let started = Instant::now();
        loop {
            let changed = local.context().unknown_addresses.changed();
            let waited = started.elapsed();
            let destination = self.classify_now(local, waited);
            if destination != Destination::Unknown || waited >= limit {
                return destination;
            }
            // The time limits of unknown addresses pass without a signal.
            let _ = Box::pin(tokio::time::timeout(LIMIT_RESOLUTION, changed)).await;
        }
    }

    /// Whether it must not be sent yet, although a permissive pod's wait is over.
    pub(super) fn must_wait(&self, local: &LocalState) -> bool {
        self.classify_now(local, UNKNOWN_ADDRESS_WAIT) == Destination::Unknown
    }

    fn classify_now(&self, local: &LocalState, waited: Duration) -> Destination {
        let context @ ProxyContext { pods, unknown_addresses, .. } = local.context();
        if self.is_held_only_for_egress(context) {
            return Destination::Outside;
        }
        let to = self.to.ip();
        let provisional_client = pods.provisional_mode(self.client);
        // Asked before the table is loaded, because the end of the wait says nothing about an earlier table.
        let is_starting = unknown_addresses.is_starting(Instant::now());
        let mut table = self.table(local);
        let mode = provisional_client.unwrap_or_else(|| table.mesh_mode(self.client));
        let may_fall_back =
            |server| mode == MeshMode::Permissive && server != Some(MeshMode::Strict) && waited >= UNKNOWN_ADDRESS_WAIT;
        if let Some(server) = pods.provisional_mode(to).or_else(|| unknown_addresses.announced_mode(&table, to)) {
            return if may_fall_back(Some(server)) { Destination::Outside } else { Destination::Unknown };
        }
        let mut destination = self.classify_in(context, &table);
        if destination == Destination::Unknown {
            let is_awaited = unknown_addresses.is_awaited(to, Instant::now());
            table = self.table(local);
            destination = match self.classify_in(context, &table) {
                Destination::Unknown if is_contested(context, &table, to) => Destination::Unknown,
                Destination::Unknown if !is_awaited && !may_be_unpublished(context, &table, to) => Destination::Outside,
                Destination::Unknown if may_fall_back(unknown_addresses.reported_mode(to)) => Destination::Outside,
                other => other,
            };
        }
        if is_starting && mode == MeshMode::Strict && destination == Destination::Outside {
            return Destination::Unknown;
        }
        if destination == Destination::Outside && self.may_meet_strict_rules(local, &table) {
            destination = Destination::Mesh;
        }
        let has_routes = || self.transport == Transport::Tcp && table.frontend(self.to, self.client).is_some();
        if provisional_client.is_some() && (destination == Destination::Mesh || has_routes()) {
            return Destination::Unknown;
        }
        destination
    }

    /// Whether the mesh does not capture the destination. Such traffic needs no check with the leader, and takes no route.
    pub(crate) fn is_held_only_for_egress(&self, context: &ProxyContext) -> bool {
        context.pods.holds_only_for_egress(self.client, self.to, self.transport)
    }

    /// Whether a connection may reach a pod that has left the mesh, but still refuses plain text.
    fn may_meet_strict_rules(&self, local: &LocalState, table: &Table) -> bool {
        let endpoints = self.service_port(table).into_iter().flat_map(|port| port.endpoints.iter());
        let addresses = endpoints.map(|endpoint| endpoint.address.ip()).chain([self.to.ip()]);
        self.transport == Transport::Tcp && local.pool.leaving().has_any(addresses)
    }

    /// What a table says about the destination.
    pub(crate) fn classify_in(&self, context: &ProxyContext, table: &Table) -> Destination {
        if self.is_held_only_for_egress(context) {
            return Destination::Outside;
        }
        if is_contested(context, table, self.to.ip()) {
            return Destination::Unknown;
        }
        let is_unenrolled = |address| table.workload(address).map(|(_, pod)| pod.mesh.mode == MeshMode::Off);
        let is_outside = |endpoint: &Endpoint| {
            let address = endpoint.address.ip();
            is_unenrolled(address).unwrap_or(endpoint.pod.is_none()) && !may_be_unpublished(context, table, address)
        };
        let leaves = match self.service_port(table) {
            Some(port) => {
                !port.endpoints.is_empty() && port.endpoints.iter().all(is_outside) && !self.may_outrun_table(table)
            }
            None if table.is_in_cluster(self.to.ip()) => is_unenrolled(self.to.ip()) == Some(true),
            None if table.is_gateway_cluster_ip(self.to.ip()) => true,
            None => return Destination::Unknown,
        };
        if leaves { Destination::Outside } else { Destination::Mesh }
    }

    /// Whether it goes from a strict pod to a Service of pods. kube-proxy must then not choose the endpoint, because it may
    /// know an enrolled one that the table lacks.
    pub(crate) fn needs_steering(&self, table: &Table) -> bool {
        table.mesh_mode(self.client) == MeshMode::Strict
            && self.service_port(table).is_some_and(|port| port.endpoints.iter().any(|it| it.pod.is_some()))
    }

    /// Whether kube-proxy could lead a strict pod's datagrams to an enrolled endpoint that the table lacks. A flow cannot
    /// be steered, so the peer relays it. A pod is in the table before it can be an endpoint.
    fn may_outrun_table(&self, table: &Table) -> bool {
        let may_select_enrolled = |(service, _): (Key, u16)| table.may_select_enrolled_pod(&service);
        self.transport == Transport::Udp
            && self.needs_steering(table)
            && table.service_port_at(self.to, self.transport).is_some_and(may_select_enrolled)
    }

    /// Counts it as plain text of the client's workload. A Service's first endpoint stands for the one that gets it.
    pub(crate) fn count_outside(&self, local: &LocalState) {
        let table = local.table();
        let endpoint = self.service_port(&table).and_then(|port| port.endpoints.first());
        let ends = (self.client, endpoint.map_or(self.to, |endpoint| endpoint.address).ip());
        local.context().metrics.workloads.connection(&table, ends, self.transport, TrafficPath::Plain, OK);
    }

    fn service_port<'t>(&self, table: &'t Table) -> Option<&'t ServicePort> {
        let (service, port) = table.service_port_at(self.to, self.transport)?;
        if self.transport == Transport::Udp { table.udp_service(&service, port) } else { table.service(&service, port) }
    }
}
