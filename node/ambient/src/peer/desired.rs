//! Derives the helper's desired state from a table.

use std::net::IpAddr;

use meshgate_core::snapshot::{Key, MeshMode, PodMesh, Transport, Workload};
use meshgate_core::table::{CaptureScope, NamespaceMesh, Table};

use crate::network::{NodeRules, PodRules};
use crate::protocol::{DesiredPod, NamespaceModes, State, pod_name};

/// The state of the node with this name and these addresses.
pub(super) fn state(table: &Table, node: &str, node_addresses: &[IpAddr]) -> State {
    let CaptureScope { ranges, bypass } = table.capture_scope();
    // A pod whose address has passed to a newer pod is gone, even if the table still has it.
    let owns_an_address = |(key, pod): &(&Key, &Workload)| {
        pod.addresses.iter().any(|address| table.workload(*address).is_some_and(|(owner, _)| owner == *key))
    };
    let desired = |(key, pod): (&Key, &Workload)| {
        let desired = DesiredPod { addresses: pod.addresses.clone(), created: pod.created, rules: rules(&pod.mesh) };
        (pod_name(&key.namespace, &key.name), desired)
    };
    let modes = |(namespace, NamespaceMesh { mode, starting }): (String, NamespaceMesh)| {
        let starting = starting.into_iter().map(|(pod, mode)| (pod, mode.into())).collect();
        (namespace, NamespaceModes { mode: mode.into(), starting })
    };
    let pods = table.population();
    State {
        node: NodeRules { ranges, bypass, node_addresses: node_addresses.to_vec() },
        pods: pods.on(node).filter(owns_an_address).map(desired).collect(),
        namespaces: table.namespace_meshes().into_iter().map(modes).collect(),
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
