//! Decides whether an enrolled pod's traffic may leave unencrypted.

use std::net::IpAddr;

use meshgate_core::snapshot::MeshMode;
use meshgate_core::table::Table;

use super::context::ProxyContext;
use crate::proxy::transport::socket::is_local_address;

/// Whether a node says that it has an enrolled pod at this address, contrary to what is published.
pub(crate) fn is_contested(context: &ProxyContext, table: &Table, address: IpAddr) -> bool {
    table.is_contested(address) || context.unknown_addresses.announced_mode(table, address).is_some()
}

/// Whether an enrolled pod or a Service may be at this address, although the table does not have it there.
pub(crate) fn may_be_unpublished(context: &ProxyContext, table: &Table, address: IpAddr) -> bool {
    let is_known = table.is_in_cluster(address) || table.is_gateway_cluster_ip(address);
    is_contested(context, table, address)
        || !is_known && table.is_in_cluster_range(address) && !is_local_address(address)
}

/// Whether traffic from `client` may cross the network to `to` in plain text.
pub(crate) fn allows_plain_text(context: &ProxyContext, table: &Table, client: IpAddr, to: IpAddr) -> bool {
    match table.mesh_mode(to) {
        MeshMode::Off if table.workload(to).is_some() || !table.is_in_cluster(to) => {
            table.mesh_mode(client) != MeshMode::Strict || !may_be_unpublished(context, table, to)
        }
        // kube-proxy may lead a cluster IP to an enrolled pod.
        MeshMode::Off | MeshMode::Permissive => table.mesh_mode(client) != MeshMode::Strict,
        MeshMode::Strict => false,
    }
}
