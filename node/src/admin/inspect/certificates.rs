//! `ListCertificates`: the certificates of all nodes.
//!
//! A configuration can have thousands, which are the same on every gateway. A node therefore reports them only if its
//! configuration differs from the caller's.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::StreamExt;
use meshgate_core::resource::Resource;
use meshgate_core::table::{CertificateUse, Table};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::replication::{NodeCertificates, NodeCertificatesRequest};

use super::{
    Budget, InspectService, Inspector, MAX_REPORT_BYTES, MAX_RESPONSE_BYTES, NODE_CERTIFICATES, by_node, encode,
};
use crate::admin::certificates::sorted;
use crate::admin::fan_out::NodeError;
use crate::admin::names;

/// Distinct certificates by expiry, kind, name and serial number.
type Listing = BTreeMap<(i64, String, String, String), Entry>;

struct Entry {
    info: pb::CertificateInfo,
    /// The nodes that reported it.
    nodes: BTreeSet<NodeName>,
    /// Whether it is in this peer's configuration, and so on every gateway that has the same one.
    configured: bool,
}

/// Which nodes serve each listener certificate. Every node has its public part, but not all may hold its key.
struct Holders<'t> {
    table: &'t Table,
    /// The hash of each certificate's key by the certificate's name; empty if all nodes serve all Gateways.
    keys: BTreeMap<String, [u8; 32]>,
}

impl<'t> Holders<'t> {
    fn new(table: &'t Table) -> Self {
        let mut keys = BTreeMap::new();
        if table.has_node_sets() {
            for ((purpose, key), resource) in table.certificates_in_use() {
                if let (CertificateUse::Listener, Resource::Certificate(certificate)) = (purpose, &**resource) {
                    keys.insert(names::namespaced(key), certificate.key_hash);
                }
            }
        }
        Holders { table, keys }
    }

    fn includes(&self, node: &NodeName, info: &pb::CertificateInfo) -> bool {
        info.kind != "listener" || self.keys.get(&info.name).is_none_or(|hash| self.table.may_hold_key(&node.0, hash))
    }
}

/// This node's certificates.
pub(super) fn report(inspector: &Inspector, request: &NodeCertificatesRequest) -> NodeCertificates {
    let state = &inspector.state;
    let mut all = state.certificates.of_mesh(&state.context);
    let applied = state.context.current().filter(|_| state.is_gateway);
    let same_snapshot = applied.as_ref().is_some_and(|applied| applied.head.roots().0.0[..] == request.routes_root[..]);
    if let Some(applied) = applied.filter(|_| !same_snapshot) {
        let holders = Holders::new(&applied.table);
        let configured = state.certificates.of_configuration(&applied);
        all.extend(configured.iter().filter(|it| holders.includes(&state.context.node, it)).cloned());
    }
    let all = sorted(all).into_iter().map(|certificate| pb::CertificateInfo::clone(&certificate));
    let (certificates, truncated) = Budget(MAX_REPORT_BYTES).fill(all);
    NodeCertificates { certificates, same_snapshot, truncated }
}

pub(super) async fn list(service: &InspectService) -> pb::ListCertificatesResponse {
    let state = &service.state;
    let applied = state.context.current();
    let routes_root = applied.as_ref().map(|applied| Bytes::copy_from_slice(&applied.head.roots().0.0));
    let request = encode(&NodeCertificatesRequest { routes_root: routes_root.unwrap_or_default() });

    let (mut listing, mut same, mut missing) = (Listing::new(), BTreeSet::new(), Vec::new());
    let mut budget = Budget(MAX_RESPONSE_BYTES);
    let mut reports = service.fan_out.ask_each::<NodeCertificates>(state.nodes(), NODE_CERTIFICATES, request);
    while let Some((node, report)) = reports.next().await {
        same.extend(report.as_ref().is_ok_and(|report| report.same_snapshot).then(|| node.clone()));
        if let Err(error) = report.and_then(|report| merge(&mut listing, &node, report, &mut budget)) {
            missing.push(error.of(&node));
        }
    }
    if let Some(applied) = applied.as_ref().filter(|_| !same.is_empty()) {
        for certificate in state.certificates.of_configuration(applied).iter() {
            entry(&mut listing, pb::CertificateInfo::clone(certificate)).configured = true;
        }
    }
    let holders = applied.as_ref().map(|applied| Holders::new(&applied.table));
    let all = listing.into_values().map(|Entry { info, mut nodes, configured }| {
        let serves = |node: &&NodeName| configured && holders.as_ref().is_some_and(|it| it.includes(node, &info));
        nodes.extend(same.iter().filter(serves).cloned());
        pb::CertificateInfo { nodes: nodes.iter().map(ToString::to_string).collect(), ..info }
    });
    let (certificates, truncated) = Budget(MAX_RESPONSE_BYTES).fill(all.filter(|it| !it.nodes.is_empty()));
    if truncated {
        let problem = format!("has room to list only the {} certificates that expire first", certificates.len());
        missing.push(NodeError::Failed(problem).of(&state.context.node));
    }
    pb::ListCertificatesResponse { certificates, missing: by_node(missing) }
}

/// Adds a node's certificates. `budget` bounds the memory for distinct ones.
fn merge(
    listing: &mut Listing,
    node: &NodeName,
    report: NodeCertificates,
    budget: &mut Budget,
) -> Result<(), NodeError> {
    for certificate in report.certificates {
        let entry = entry(listing, certificate);
        entry.nodes.insert(node.clone());
        if entry.nodes.len() == 1 && !budget.take([&entry.info]) {
            return Err(NodeError::TooLarge);
        }
    }
    if report.truncated { Err(NodeError::TooLarge) } else { Ok(()) }
}

fn entry(listing: &mut Listing, info: pb::CertificateInfo) -> &mut Entry {
    let id = (info.not_after, info.kind.clone(), info.name.clone(), info.serial.clone());
    listing.entry(id).or_insert(Entry { info, nodes: BTreeSet::new(), configured: false })
}
