//! Translates a Pod's identity, addresses and ports.

use meshgate_core::object::Pod;
use meshgate_core::snapshot::{NamedPort, Transport};
use serde::Deserialize;
use serde_json::Value;

use super::check::Checker;
use super::network::addresses;
use super::{decode, mesh_annotations};

/// The fields of a Pod that meshgate reads.
#[derive(Default, Deserialize)]
#[serde(default)]
struct PodObject {
    spec: Option<PodSpec>,
    status: Option<PodStatus>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: Option<String>,
    service_account_name: Option<String>,
    host_network: Option<bool>,
    runtime_class_name: Option<String>,
    init_containers: Option<Vec<Container>>,
    containers: Option<Vec<Container>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Container {
    ports: Option<Vec<ContainerPort>>,
    // These are untyped, so that a mistake in a probe does not reject the pod.
    liveness_probe: Value,
    readiness_probe: Value,
    startup_probe: Value,
    lifecycle: Value,
    security_context: Value,
}

impl Container {
    /// Whether it may have `NET_RAW`, which runtimes grant by default, or `NET_ADMIN`. The user does not matter, because a
    /// program can become root through a setuid file.
    fn may_bypass_rules(&self) -> bool {
        let lists = |list: &str, wanted: &[&str]| {
            let mut names = self.security_context["capabilities"][list].as_array().into_iter().flatten();
            names.any(|name| name.as_str().is_some_and(|name| wanted.iter().any(|it| it.eq_ignore_ascii_case(name))))
        };
        self.security_context["privileged"] == true
            || lists("add", &["ALL", "NET_RAW", "NET_ADMIN", "CAP_NET_RAW", "CAP_NET_ADMIN"])
            || !lists("drop", &["ALL", "NET_RAW"])
    }

    /// The ports of the pod to which the kubelet connects.
    fn probe_ports(&self) -> impl Iterator<Item = u16> {
        let (start, stop) = (&self.lifecycle["postStart"], &self.lifecycle["preStop"]);
        let handlers = [&self.liveness_probe, &self.readiness_probe, &self.startup_probe, start, stop];
        let actions = handlers.into_iter().flat_map(|it| [&it["httpGet"], &it["tcpSocket"], &it["grpc"]]);
        let to_pod = actions.filter(|action| action["host"].as_str().is_none_or(str::is_empty));
        to_pod.filter_map(|action| self.resolve(&action["port"])).filter(|port| *port > 0)
    }

    /// The number of a port. Like the kubelet, this looks for a name only among the container's own ports.
    fn resolve(&self, port: &Value) -> Option<u16> {
        let Some(name) = port.as_str() else { return u16::try_from(port.as_u64()?).ok() };
        let named = self.ports.iter().flatten().find(|port| port.name.as_deref() == Some(name));
        named.map(|port| port.container_port).or_else(|| name.parse().ok())
    }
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

pub(super) fn pod(value: Value, check: &mut Checker) -> Option<Pod> {
    let mut pod = Pod::default();
    pod.plain_ports = mesh_annotations::plain_ports(&value, check);
    pod.exclusions = mesh_annotations::excluded(&value, check);
    pod.sandbox_uid = sandbox_uid(&value);
    pod.is_terminating = !value["metadata"]["deletionTimestamp"].is_null();
    pod.ready = is_ready(&value, check.from_file);
    let object: PodObject = decode(value, check)?;
    let (spec, status) = (object.spec.unwrap_or_default(), object.status.unwrap_or_default());
    let containers: Vec<Container> = spec.containers.into_iter().chain(spec.init_containers).flatten().collect();
    let mut probe_ports: Vec<u16> = containers.iter().flat_map(Container::probe_ports).collect();
    probe_ports.sort_unstable();
    probe_ports.dedup();
    pod.may_bypass_rules = containers.iter().any(Container::may_bypass_rules);
    pod.ports = containers.into_iter().filter_map(|container| container.ports).flatten().filter_map(named).collect();
    let all = status.pod_ips.map(|all| all.into_iter().map(|address| address.ip).collect());
    pod.addresses = addresses(["status.podIP", "status.podIPs"], status.pod_ip, all, check);
    // The leader keeps every pod.
    pod.ports.shrink_to_fit();
    pod.addresses.shrink_to_fit();
    pod.node = spec.node_name.unwrap_or_default();
    pod.service_account = spec.service_account_name.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".into());
    pod.host_network = spec.host_network.unwrap_or(false);
    pod.ended = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    pod.runtime_class = spec.runtime_class_name;
    pod.probe_ports = probe_ports;
    Some(pod)
}

/// The runtime knows a static pod by another UID than that of its mirror in the API server.
fn sandbox_uid(pod: &Value) -> Option<String> {
    let metadata = &pod["metadata"];
    let uid = metadata["annotations"]["kubernetes.io/config.mirror"].as_str().or(metadata["uid"].as_str());
    uid.filter(|_| pod["status"]["podIP"].as_str().is_none_or(str::is_empty)).map(str::to_owned)
}

/// Whether a pod is ready and not terminating. No kubelet reports on a pod in a file, so there it is ready by default.
fn is_ready(pod: &Value, from_file: bool) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let status = conditions.find(|condition| condition["type"] == "Ready").map(|condition| &condition["status"]);
    pod["metadata"]["deletionTimestamp"].is_null() && status.map_or(from_file, |it| *it == "True" || *it == true)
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
