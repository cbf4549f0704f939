//! Translates a Pod's identity, addresses and named ports.

use meshgate_core::intent::Pod;
use meshgate_core::snapshot::{NamedPort, Transport};
use serde::Deserialize;

use super::check::Checker;
use super::network::addresses;

/// The fields of a Pod that meshgate reads.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PodObject {
    spec: Option<PodSpec>,
    status: Option<PodStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: Option<String>,
    service_account_name: Option<String>,
    host_network: Option<bool>,
    init_containers: Option<Vec<Container>>,
    containers: Option<Vec<Container>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    ports: Option<Vec<ContainerPort>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerPort {
    name: Option<String>,
    container_port: u16,
    protocol: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    phase: Option<String>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<PodIp>>,
}

#[derive(Deserialize)]
struct PodIp {
    ip: String,
}

pub(super) fn pod(pod: PodObject, check: &mut Checker) -> Pod {
    let (spec, status) = (pod.spec.unwrap_or_default(), pod.status.unwrap_or_default());
    let containers = spec.containers.into_iter().chain(spec.init_containers).flatten();
    let ports = containers.filter_map(|container| container.ports).flatten().filter_map(named).collect();
    let all = status.pod_ips.map(|all| all.into_iter().map(|address| address.ip).collect());
    Pod {
        addresses: addresses(["status.podIP", "status.podIPs"], status.pod_ip, all, check),
        node: spec.node_name.unwrap_or_default(),
        service_account: spec.service_account_name.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".into()),
        host_network: spec.host_network.unwrap_or(false),
        ended: matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")),
        ports,
    }
}

fn named(port: ContainerPort) -> Option<NamedPort> {
    let transport = match port.protocol.as_deref() {
        None | Some("" | "TCP") => Transport::Tcp,
        Some("UDP") => Transport::Udp,
        Some(_) => return None,
    };
    let name = port.name.filter(|name| !name.is_empty())?;
    Some(NamedPort { name, port: port.container_port, transport })
}
