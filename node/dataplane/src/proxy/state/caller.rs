//! The identity of the client of a captured connection.

use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::snapshot::{Key, Kind};
use meshgate_core::table::Table;
use meshgate_identity::Account;
use meshgate_tunnel::Speaker;
use parking_lot::Mutex;

use super::context::Local;
use crate::proxy::telemetry::mesh_metrics::{Call, Pair, Side, account, account_of, gateway_name};

/// The `destination` label of a pod that is not known.
const UNKNOWN: &str = "unknown";

/// Who calls a Service on one connection.
#[derive(Debug)]
pub struct Caller {
    /// The service account of the pod, by which other peers know it; none of what runs in a node's own network.
    pub account: Option<Account>,
    source: String,
    service: String,
    /// With whoever answered; few, as a Service's pods are alike.
    pairs: Mutex<Vec<Arc<Pair>>>,
}

/// The service account of the pod on this node that has an address.
fn own_account(local: &Local, client: IpAddr) -> Option<Account> {
    let table = local.table();
    let (pod, workload) = table.workload(client).filter(|(_, pod)| *pod.node == *local.context().node.0)?;
    Some(Account::new(&pod.namespace, &workload.service_account))
}

/// Who a connection that is not HTTP speaks as to other peers. `to` stands for what serves it: pods speak for
/// themselves where their connection to a Service was captured.
pub(crate) fn speaker(local: &Local, to: &Key, client: IpAddr) -> Speaker {
    let captured = matches!(to.kind, Kind::Frontend | Kind::Service);
    match captured {
        true => own_account(local, client).map_or(Speaker::Unsaid, Speaker::Pod),
        false => Speaker::Node,
    }
}

impl Caller {
    /// Who a captured connection is of: a pod that is known, or, if `own` says that the address is the node's,
    /// whatever runs in its network.
    pub fn of(local: &Local, gateway: &Key, client: IpAddr, own: bool) -> Option<Arc<Caller>> {
        if gateway.kind != Kind::Frontend {
            return None;
        }
        let of_node = || own.then(|| format!("node/{}", local.context().node));
        let source = account_of(&local.table(), client).or_else(of_node)?;
        let account = own_account(local, client);
        Some(Arc::new(Caller { account, source, service: gateway_name(gateway), pairs: Mutex::default() }))
    }

    /// A request came to its end. `called`: who answered, and whether that is a pod of this node.
    pub(crate) fn finished(&self, local: &Local, called: Option<(IpAddr, bool)>, call: &Call) {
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
