//! Derives the helper's desired state from a table.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::snapshot::{Key, MeshMode, OutboundExclusion, PodMesh, Transport, Workload};
use meshgate_core::table::{CaptureScope, NamespaceMesh, PodSet, Table};

use crate::network::{Exclusion, NodeRules, PodRules};
use crate::protocol::{DesiredPod, NamespaceModes, State, pod_name};

/// What a node leaves out of capture, besides what the table says.
#[derive(Default)]
pub(super) struct NodeExclusions {
    pub configured: Vec<OutboundExclusion>,
    pub name_servers: Vec<IpAddr>,
}

/// A state, and the table that it was derived from.
pub(super) struct Desired {
    table: Arc<Table>,
    pub state: Arc<State>,
}

impl Desired {
    /// Completes `local`, which is the table's [`local_state`]. If the result is unchanged, it is the allocation of
    /// `previous`, and the namespaces are neither visited nor compared.
    pub(super) fn new(table: Arc<Table>, local: State, previous: Option<Desired>) -> Desired {
        let is_current = |it: &Desired| {
            table.has_namespace_meshes_of(&it.table)
                && table.has_egress_policies_of(&it.table)
                && has_local_state(&it.state, &local)
        };
        let state = match previous.filter(is_current) {
            Some(previous) => previous.state,
            None => Arc::new(State { namespaces: namespaces(&table), ..local }),
        };
        Desired { table, state }
    }
}

fn has_local_state(state: &State, local: &State) -> bool {
    let State { node, pods, namespaces: _, holds_packets, remote_pods, excluded, servers } = local;
    state.node == *node
        && state.pods == *pods
        && state.holds_packets == *holds_packets
        && state.remote_pods == *remote_pods
        && state.excluded == *excluded
        && state.servers == *servers
}

fn namespaces(table: &Table) -> BTreeMap<String, NamespaceModes> {
    let modes = |(namespace, NamespaceMesh { mode, starting }): (String, NamespaceMesh)| {
        let starting = starting.into_iter().map(|(pod, mode)| (pod, mode.into())).collect();
        let egress = table.egress_mode_in(&namespace);
        (namespace, NamespaceModes { mode: mode.into(), starting, egress })
    };
    table.namespace_meshes().into_iter().map(modes).collect()
}

/// The state of the node with this name and these addresses, without the namespaces.
pub(super) fn local_state(table: &Table, node: &str, node_addresses: &[IpAddr], exclusions: &NodeExclusions) -> State {
    let plan = table.capture_plan(&exclusions.name_servers);
    let CaptureScope { ranges, bypass } = plan.scope;
    let desired = |(key, pod): (&Key, &Workload)| {
        let desired = DesiredPod {
            addresses: pod.addresses.clone(),
            created: pod.created,
            provisional: false,
            rules: rules(&pod.mesh),
            excluded: table.exclusions_of(key).iter().map(exclusion).collect(),
            egress: table.egress_of(&key.namespace, &pod.labels).map(|policies| policies.mode()),
        };
        (pod_name(&key.namespace, &key.name), desired)
    };
    let pods = table.population();
    State {
        node: NodeRules { ranges, bypass, node_addresses: node_addresses.to_vec() },
        pods: local_pods(table, &pods, node).map(desired).collect(),
        namespaces: BTreeMap::new(),
        holds_packets: true,
        remote_pods: pods.enrolled_addresses_beyond(node),
        excluded: exclusions.configured.iter().chain(&plan.excluded).map(exclusion).collect(),
        servers: table.cluster_servers(&exclusions.name_servers),
    }
}

/// The pods of a node. One whose address has passed to a newer pod is gone, even if the table still has it.
pub(super) fn local_pods<'t>(
    table: &'t Table,
    pods: &'t PodSet,
    node: &'t str,
) -> impl Iterator<Item = (&'t Key, &'t Workload)> {
    pods.on(node).filter(|(key, pod)| {
        pod.addresses.iter().any(|address| table.workload(*address).is_some_and(|(owner, _)| owner == *key))
    })
}

fn exclusion(excluded: &OutboundExclusion) -> Exclusion {
    Exclusion {
        range: excluded.range,
        ports: excluded.ports.clone(),
        protocol: excluded.transport.map(protocol_number),
    }
}

pub(super) fn protocol_number(transport: Transport) -> i32 {
    match transport {
        Transport::Tcp => libc::IPPROTO_TCP,
        Transport::Udp => libc::IPPROTO_UDP,
    }
}

fn rules(mesh: &PodMesh) -> Option<PodRules> {
    let plain = |transport| mesh.plain_ports.iter().filter(|(of, _)| *of == transport).map(|(_, port)| *port).collect();
    (mesh.mode != MeshMode::Off).then(|| PodRules {
        strict: mesh.mode == MeshMode::Strict,
        plain_tcp: plain(Transport::Tcp),
        plain_udp: plain(Transport::Udp),
        probe_ports: mesh.probe_ports.clone(),
    })
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{Kind, Resource, SnapshotId};
    use meshgate_core::table::ResourceChange;

    use super::*;

    fn pod(name: &str, node: &str, host: u8, created: i64, mode: MeshMode) -> ResourceChange {
        let mesh = PodMesh { mode, plain_ports: vec![(Transport::Udp, 8125)], ..PodMesh::default() };
        let (addresses, node, created) = (vec![IpAddr::from([10, 0, 0, host])], node.to_owned(), Some(created));
        let workload = Workload { addresses, node, created, mesh, ..Workload::default() };
        (Key::new(Kind::Workload, "shop", name), Some(Arc::new(Resource::Workload(workload))))
    }

    /// The state of node `n1` after some changes.
    fn after(previous: Option<Desired>, changes: &[ResourceChange]) -> Desired {
        let before = previous.as_ref().map(|it| Arc::clone(&it.table)).unwrap_or_default();
        let table = Arc::new(before.update(SnapshotId { epoch: 1, rev: 1 }, changes).0);
        let local = local_state(&table, "n1", &[], &NodeExclusions::default());
        Desired::new(table, local, previous)
    }

    #[test]
    fn the_state_has_this_nodes_pods_that_still_own_an_address() {
        let pods = [
            pod("old", "n1", 1, 1, MeshMode::Permissive),
            pod("new", "n1", 1, 2, MeshMode::Strict),
            pod("plain", "n1", 2, 1, MeshMode::Off),
            pod("far", "n2", 3, 1, MeshMode::Strict),
        ];
        let state = after(None, &pods).state;
        let rules = Vec::from_iter(state.pods.iter().map(|(name, pod)| (name.as_str(), pod.rules.clone())));
        let strict = PodRules { strict: true, plain_udp: vec![8125], ..PodRules::default() };
        assert_eq!(rules, [("shop/new", Some(strict)), ("shop/plain", None)]);
        assert_eq!(state.remote_pods, [IpAddr::from([10, 0, 0, 3])]);
    }

    #[test]
    fn a_far_pod_changes_the_state_only_if_it_concerns_this_node() {
        let namespace = |mode| {
            let mesh = NamespaceMesh { mode, starting: Vec::new() };
            (Key::new(Kind::NamespaceMesh, "", "shop"), Some(Arc::new(Resource::NamespaceMesh(mesh))))
        };
        let strict = |name, node, host, created| pod(name, node, host, created, MeshMode::Strict);
        let first = [namespace(MeshMode::Strict), strict("own", "n1", 1, 1), strict("far", "n2", 2, 1)];
        let mut desired = after(None, &first);
        let steps = [
            (strict("other", "n2", 3, 1), false),
            ((strict("other", "n2", 3, 1).0, None), false),
            (namespace(MeshMode::Permissive), true),
            (strict("takes the address", "n2", 1, 2), true),
        ];
        for (change, is_sent) in steps {
            let before = Arc::clone(&desired.state);
            desired = after(Some(desired), std::slice::from_ref(&change));
            assert_eq!(!Arc::ptr_eq(&before, &desired.state), is_sent, "{change:?}");
            assert_eq!(desired.state.namespaces, namespaces(&desired.table));
        }
        assert!(desired.state.pods.is_empty());
    }
}
