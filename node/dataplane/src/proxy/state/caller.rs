//! The identity of the client of a captured connection.

use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::snapshot::{Key, Kind, MeshMode};
use meshgate_core::table::Table;
use meshgate_identity::Account;
use meshgate_tunnel::StreamPrincipal;
use parking_lot::Mutex;

use super::context::{LocalState, ProxyContext};
use crate::proxy::telemetry::mesh_metrics::{MeshRequest, Pair, Side, account, account_of, gateway_name};
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::telemetry::workload_metrics::{PodTraffic, TrafficPath};

/// The `destination` label of a pod that is not known.
const UNKNOWN: &str = "unknown";

/// The client of one captured connection to a Service.
#[derive(Debug)]
pub struct Caller {
    /// The pod's service account, which identifies it to other peers. `None` for a client in the node's own network.
    pub account: Option<Account>,
    source: String,
    service: String,
    /// The counters for each destination workload. There are few, because a Service's pods are alike.
    pairs: Mutex<Vec<Arc<Pair>>>,
    /// The pod's totals, if it is enrolled.
    traffic: Option<Arc<PodTraffic>>,
}

/// The service account of the local pod with the address `client`.
fn local_account(table: &Table, context: &ProxyContext, client: IpAddr) -> Option<Account> {
    let (pod, workload) = table.workload(client).filter(|(_, pod)| *pod.node == *context.node.0)?;
    Some(Account::new(&pod.namespace, &workload.service_account))
}

/// The identity to claim towards other peers for a layer 4 connection. `to` is the Gateway or Service that serves it.
/// Only a captured connection to a Service has its pod's identity.
pub(crate) fn principal(table: &Table, context: &ProxyContext, to: &Key, client: IpAddr) -> StreamPrincipal {
    let captured = matches!(to.kind, Kind::Frontend | Kind::Service);
    match captured {
        true => local_account(table, context, client).map_or(StreamPrincipal::Unsaid, StreamPrincipal::Pod),
        false => StreamPrincipal::Node,
    }
}

impl Caller {
    /// Identifies the client of a captured connection: a known pod or, if `own` says that the address is the node's,
    /// the node itself.
    pub fn of(local: &LocalState, gateway: &Key, client: IpAddr, own: bool) -> Option<Arc<Caller>> {
        if gateway.kind != Kind::Frontend {
            return None;
        }
        let of_node = || own.then(|| format!("node/{}", local.context().node));
        let source = account_of(&local.table(), client).or_else(of_node)?;
        let table = local.table();
        let account = local_account(&table, local.context(), client);
        let traffic = match table.mesh_mode(client) {
            MeshMode::Off => None,
            _ => local.context().metrics.workloads.traffic_of(&table, client),
        };
        Some(Arc::new(Caller { account, source, service: gateway_name(gateway), pairs: Mutex::default(), traffic }))
    }

    /// Whether the client is an enrolled pod.
    pub(crate) fn is_enrolled(&self) -> bool {
        self.traffic.is_some()
    }

    /// Counts a request toward an enrolled pod's encrypted share, if it was sent to an endpoint.
    pub(crate) fn sent(&self, via: Option<Via>) {
        let (Some(traffic), Some(via)) = (&self.traffic, via) else { return };
        traffic.count(match via {
            Via::Local => TrafficPath::Local,
            Via::Tunnel => TrafficPath::Tunnel,
            Via::Direct => TrafficPath::Plain,
            Via::Fallback => TrafficPath::Fallback,
        });
    }

    /// Records a finished request. `called` is the endpoint's address, and whether it is a pod of this node.
    pub(crate) fn finished(&self, local: &LocalState, called: Option<(IpAddr, bool)>, call: &MeshRequest) {
        let metrics = &local.context().metrics.callers;
        let pair = self.pair(&local.table(), called.map(|(address, _)| address));
        pair.finished(metrics, Side::Source, call);
        if called.is_some_and(|(_, here)| here) {
            pair.finished(metrics, Side::Destination, call);
        }
    }

    fn pair(&self, table: &Table, called: Option<IpAddr>) -> Arc<Pair> {
        let account = called.and_then(|address| account(table, address));
        let mut pairs = self.pairs.lock();
        let known = pairs.iter().find(|pair| match account {
            Some(account) => pair.destination().split_once('/') == Some(account),
            None => pair.destination() == UNKNOWN,
        });
        if let Some(known) = known {
            return Arc::clone(known);
        }
        let destination = account.map_or_else(|| UNKNOWN.to_owned(), |(namespace, name)| format!("{namespace}/{name}"));
        let pair = Arc::new(Pair::new(self.source.clone(), destination, self.service.clone()));
        pairs.push(Arc::clone(&pair));
        pair
    }
}
