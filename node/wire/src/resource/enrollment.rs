//! Encodes and decodes the enrollment of pods and namespaces in the ambient mesh.

use meshgate_core::snapshot::{MeshMode, NamespaceMesh, PodMesh, Transport};
use meshgate_proto::snapshot as pb;

use super::value::{Decoded, all, check_needs, port};

fn mode_to_proto(mode: MeshMode) -> i32 {
    let mode = match mode {
        MeshMode::Off => pb::MeshMode::Off,
        MeshMode::Permissive => pb::MeshMode::Permissive,
        MeshMode::Strict => pb::MeshMode::Strict,
    };
    mode.into()
}

/// An unknown mode is strict, so that a newer restriction never opens a pod.
fn mode(number: i32) -> MeshMode {
    match pb::MeshMode::try_from(number) {
        Ok(pb::MeshMode::Off) => MeshMode::Off,
        Ok(pb::MeshMode::Permissive) => MeshMode::Permissive,
        Ok(pb::MeshMode::Strict) | Err(_) => MeshMode::Strict,
    }
}

/// `None` for a pod outside the mesh, whose encoding is then the one that older leaders produce.
pub(super) fn pod_to_proto(mesh: &PodMesh) -> Option<pb::PodMesh> {
    let plain = |transport: Transport| -> Vec<u32> {
        mesh.plain_ports.iter().filter(|(of, _)| *of == transport).map(|(_, port)| u32::from(*port)).collect()
    };
    (*mesh != PodMesh::default()).then(|| pb::PodMesh {
        mode: mode_to_proto(mesh.mode),
        plain_tcp_ports: plain(Transport::Tcp),
        plain_udp_ports: plain(Transport::Udp),
        probe_ports: mesh.probe_ports.iter().map(|port| u32::from(*port)).collect(),
        refused: mesh.refused.clone(),
    })
}

pub(super) fn pod(message: pb::PodMesh) -> Decoded<PodMesh> {
    let tcp = message.plain_tcp_ports.into_iter().map(|number| (Transport::Tcp, number));
    let udp = message.plain_udp_ports.into_iter().map(|number| (Transport::Udp, number));
    let plain_ports = tcp.chain(udp).map(|(transport, number)| port(number).map(|port| (transport, port)));
    Ok(PodMesh {
        mode: mode(message.mode),
        plain_ports: plain_ports.collect::<Decoded<_>>()?,
        probe_ports: all(message.probe_ports, port)?,
        refused: message.refused,
    })
}

pub(super) fn namespace_to_proto(mesh: &NamespaceMesh) -> pb::NamespaceMesh {
    let pod = |(name, mode): &(String, MeshMode)| pb::StartingPod { name: name.clone(), mode: mode_to_proto(*mode) };
    let starting = mesh.starting.iter().map(pod).collect();
    pb::NamespaceMesh { needs: Vec::new(), mode: mode_to_proto(mesh.mode), starting }
}

pub(super) fn namespace(message: pb::NamespaceMesh) -> Decoded<NamespaceMesh> {
    check_needs(&message.needs)?;
    let starting = message.starting.into_iter().map(|pod| (pod.name, mode(pod.mode))).collect();
    Ok(NamespaceMesh { mode: mode(message.mode), starting })
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{
        AuthorizationPolicy, AuthorizationTarget, ExtendedResource, Extensions, ForeignPolicy, Kind, NetworkPolicy,
        Resource, Workload,
    };

    use super::*;
    use crate::{decode, decode_extended, encode, encode_extended};

    #[test]
    fn enrollment_and_audit_mode_round_trip() {
        let plain_ports = vec![(Transport::Tcp, 9090), (Transport::Udp, 8125)];
        let strict = PodMesh { mode: MeshMode::Strict, plain_ports, probe_ports: vec![8081], refused: None };
        let refused = PodMesh { refused: Some("it uses the host network".to_owned()), ..PodMesh::default() };
        let workload = |mesh| (Kind::Workload, Resource::Workload(Workload { mesh, ..Workload::default() }));
        let shop = NamespaceMesh { mode: MeshMode::Permissive, starting: vec![("cart".to_owned(), MeshMode::Off)] };
        let target = AuthorizationTarget::Gateways(vec!["web".to_owned()]);
        let authorization = AuthorizationPolicy { target, rules: Vec::new(), audit: true };
        for (kind, resource) in [
            workload(strict),
            workload(refused),
            (Kind::NamespaceMesh, Resource::NamespaceMesh(shop)),
            (Kind::NetworkPolicy, Resource::NetworkPolicy(NetworkPolicy { audit: true, ..NetworkPolicy::default() })),
            (Kind::AuthorizationPolicy, Resource::AuthorizationPolicy(authorization)),
        ] {
            assert_eq!(decode(kind, &encode(&resource)), Ok(resource));
        }
    }

    #[test]
    fn what_is_known_of_a_foreign_policy_round_trips() {
        for foreign_policy in [ForeignPolicy::Absent, ForeignPolicy::Unknown, ForeignPolicy::Present] {
            let mut extensions = Extensions::default();
            extensions.foreign_policy = foreign_policy;
            let pod = ExtendedResource::new(Resource::Workload(Workload::default()), extensions);
            assert_eq!(decode_extended(Kind::Workload, &encode_extended(&pod)), Ok(pod));
        }
    }

    #[test]
    fn a_pod_outside_the_mesh_has_no_new_field() {
        assert_eq!(pod_to_proto(&PodMesh::default()), None);
    }

    #[test]
    fn an_unknown_mode_is_strict() {
        assert_eq!(pod(pb::PodMesh { mode: 7, ..pb::PodMesh::default() }).unwrap().mode, MeshMode::Strict);
    }
}
