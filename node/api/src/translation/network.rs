//! Translates Service and EndpointSlice.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1 as discovery;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use meshgate_core::intent::{EndpointSlice, ServicePort};
use meshgate_core::object::Service;
use meshgate_core::snapshot::{
    Endpoint, LabelRequirement, LabelSelector, PodPort, ServiceSelector, SessionAffinity, TrafficDistribution,
};

use super::check::{Checker, quote};
use super::{code, duration, exposure};

/// The label that ties an EndpointSlice to its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// Enables the PROXY protocol towards the pods, on all ports of the Service.
const PROXY_PROTOCOL: &str = "meshgate.dev/proxy-protocol";

/// Lets traffic wait for an endpoint, for at most the duration in its value.
const WAIT_FOR_ENDPOINTS: &str = "meshgate.dev/wait-for-endpoints";
const MAX_ENDPOINT_WAIT: Duration = Duration::from_secs(600);

const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];

pub(super) fn service(object: core::Service, check: &mut Checker) -> Service {
    let spec = object.spec.unwrap_or_default();
    let mut service = Service::default();
    service.exposure = exposure::read(&spec, object.status.as_ref(), check);
    service.selector = selector(&spec);
    let declared = spec.ports.unwrap_or_default();
    let several = declared.len() > 1;
    let mut names = HashSet::new();
    let (mut ports, mut external_ports) = (Vec::with_capacity(declared.len()), Vec::new());
    for (i, item) in declared.into_iter().enumerate() {
        let at = format!("spec.ports[{i}]");
        let name = item.name.unwrap_or_default();
        if several && name.is_empty() {
            check.refuse(code::REQUIRED, &format!("{at}.name"), "is required when the Service has more than one port");
        } else if !names.insert(name.clone()) {
            check.refuse(code::CONFLICT, &format!("{at}.name"), format!("{} occurs twice", quote(&name)));
        }
        let protocol = protocol(&format!("{at}.protocol"), item.protocol, check);
        let port = check.required_port(&format!("{at}.port"), item.port.into());
        if let (Some("ExternalName"), "TCP", Some(IntOrString::Int(target))) =
            (spec.type_.as_deref(), protocol.as_str(), item.target_port)
        {
            external_ports.extend(u16::try_from(target).ok().filter(|target| *target > 0).map(|target| (port, target)));
        }
        ports.push(ServicePort { name, port, protocol, app_protocol: item.app_protocol });
    }
    service.external_name = external_name(spec.type_.as_deref(), spec.external_name, check);
    if ports.is_empty() && service.external_name.is_none() && spec.cluster_ip.as_deref() != Some("None") {
        check.refuse(code::REQUIRED, "spec.ports", "at least one port is required");
    }
    service.affinity = match spec.session_affinity.as_deref() {
        None | Some("" | "None") => SessionAffinity::None,
        Some("ClientIP") => {
            let config = spec.session_affinity_config.and_then(|config| config.client_ip);
            SessionAffinity::ClientIp {
                timeout: affinity_timeout(config.and_then(|config| config.timeout_seconds), check),
            }
        }
        Some(other) => {
            check.unknown_value("spec.sessionAffinity", other, &["None", "ClientIP"]);
            SessionAffinity::None
        }
    };
    service.distribution = distribution(spec.traffic_distribution.as_deref(), check);
    service.internal_local = match spec.internal_traffic_policy.as_deref() {
        None | Some("" | "Cluster") => false,
        Some("Local") => true,
        Some(other) => {
            check.unknown_value("spec.internalTrafficPolicy", other, &["Cluster", "Local"]);
            false
        }
    };
    service.headless = spec.cluster_ip.as_deref() == Some("None");
    service.cluster_ips = match service.headless {
        true => Vec::new(),
        false => addresses(["spec.clusterIP", "spec.clusterIPs"], spec.cluster_ip, spec.cluster_ips, check),
    };
    service.endpoint_wait = endpoint_wait(object.metadata.annotations.as_ref(), check);
    service.proxy_protocol = proxy_protocol(object.metadata.annotations, check);
    service.ports = ports;
    service.external_ports = external_ports;
    service
}

/// `None` if the Service's EndpointSlices do not follow from a selector.
fn selector(spec: &core::ServiceSpec) -> Option<ServiceSelector> {
    let labels = spec.selector.as_ref().filter(|it| !it.is_empty() && spec.type_.as_deref() != Some("ExternalName"))?;
    let requirements = labels.iter().map(|(name, value)| LabelRequirement::In(name.clone(), vec![value.clone()]));
    let target_port = |declared: &core::ServicePort| {
        let port = u16::try_from(declared.port).ok().filter(|port| *port > 0)?;
        let target = match &declared.target_port {
            Some(IntOrString::String(name)) if !name.is_empty() => PodPort::Name(name.clone()),
            Some(IntOrString::Int(number)) if *number != 0 => PodPort::Number(u16::try_from(*number).ok()?),
            _ => PodPort::Number(port),
        };
        Some((port, target))
    };
    let tcp = spec.ports.iter().flatten().filter(|port| matches!(port.protocol.as_deref(), None | Some("" | "TCP")));
    let labels = LabelSelector { requirements: requirements.collect() };
    Some(ServiceSelector::new(labels, tcp.filter_map(target_port).collect()))
}

fn external_name(kind: Option<&str>, name: Option<String>, check: &mut Checker) -> Option<String> {
    match kind {
        Some("ExternalName") => Some(name.unwrap_or_default().to_ascii_lowercase()),
        None | Some("" | "ClusterIP" | "NodePort" | "LoadBalancer") => None,
        Some(other) => {
            check.unknown_value("spec.type", other, &["ClusterIP", "NodePort", "LoadBalancer", "ExternalName"]);
            None
        }
    }
}

fn distribution(text: Option<&str>, check: &mut Checker) -> TrafficDistribution {
    match text {
        None | Some("") => TrafficDistribution::Any,
        Some("PreferSameZone" | "PreferClose") => TrafficDistribution::PreferSameZone,
        Some("PreferSameNode") => TrafficDistribution::PreferSameNode,
        Some(other) => {
            // A newer API server may accept this value, and the field is only a preference.
            let message =
                format!("{} is ignored: the supported values are PreferSameZone and PreferSameNode", quote(other));
            check.warn(code::UNSUPPORTED, "spec.trafficDistribution", message);
            TrafficDistribution::Any
        }
    }
}

/// How long traffic waits for an endpoint. Zero is no wait.
fn endpoint_wait(annotations: Option<&BTreeMap<String, String>>, check: &mut Checker) -> Option<Duration> {
    let text = annotations?.get(WAIT_FOR_ENDPOINTS)?;
    let wait = duration::parse(text.trim()).filter(|wait| *wait <= MAX_ENDPOINT_WAIT);
    if wait.is_none() {
        let message =
            format!("{} is ignored, so traffic does not wait: must be a duration up to 10m, such as 2m", quote(text));
        check.error(code::VALUE, &format!("metadata.annotations[\"{WAIT_FOR_ENDPOINTS}\"]"), message);
    }
    wait.filter(|wait| !wait.is_zero())
}

/// Whether the pods expect a PROXY protocol header.
fn proxy_protocol(annotations: Option<BTreeMap<String, String>>, check: &mut Checker) -> bool {
    let version = annotations.and_then(|mut annotations| annotations.remove(PROXY_PROTOCOL));
    match version.as_deref().map(str::trim) {
        None => false,
        Some("v2") => true,
        Some(other) => {
            let message =
                format!("{} is ignored, and pods get no PROXY protocol header: only v2 is supported", quote(other));
            check.error(code::VALUE, &format!("metadata.annotations[\"{PROXY_PROTOCOL}\"]"), message);
            false
        }
    }
}

/// Parses a pair of fields such as `clusterIP` and `clusterIPs`. The list is used unless it is empty.
pub(super) fn addresses(
    fields: [&str; 2],
    first: Option<String>,
    all: Option<Vec<String>>,
    check: &mut Checker,
) -> Vec<IpAddr> {
    let (field, all) = match all.filter(|all| !all.is_empty()) {
        Some(all) => (fields[1], all),
        None => (fields[0], first.into_iter().collect()),
    };
    let mut addresses = Vec::with_capacity(all.len());
    for text in all.iter().filter(|text| !text.is_empty()) {
        match text.parse() {
            Ok(address) => addresses.push(address),
            Err(_) => check.refuse(code::VALUE, field, format!("{} is not an IP address", quote(text))),
        }
    }
    addresses
}

/// `clientIP.timeoutSeconds`: 1 second to a day, 3 hours by default.
fn affinity_timeout(declared: Option<i32>, check: &mut Checker) -> Duration {
    let seconds = declared.unwrap_or(10_800);
    if !(1..=86_400).contains(&seconds) {
        let message = format!("{seconds} is not allowed: must be 1 to 86400");
        check.refuse(code::VALUE, "spec.sessionAffinityConfig.clientIP.timeoutSeconds", message);
    }
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

fn protocol(field: &str, declared: Option<String>, check: &mut Checker) -> String {
    let protocol = declared.filter(|protocol| !protocol.is_empty()).unwrap_or_else(|| "TCP".to_owned());
    if !PROTOCOLS.contains(&protocol.as_str()) {
        check.unknown_value(field, &protocol, &PROTOCOLS);
    }
    protocol
}

pub(super) fn endpoint_slice(slice: discovery::EndpointSlice, check: &mut Checker) -> EndpointSlice {
    let service = slice.metadata.labels.and_then(|mut labels| labels.remove(SERVICE_NAME));
    let mut ports = Vec::new();
    for (i, item) in slice.ports.unwrap_or_default().into_iter().enumerate() {
        let at = format!("ports[{i}]");
        let protocol = protocol(&format!("{at}.protocol"), item.protocol, check);
        // A port without a number means all ports, and matches no Service port.
        let Some(number) = item.port else { continue };
        ports.push((item.name.unwrap_or_default(), check.port(&format!("{at}.port"), number.into()), protocol));
    }
    let endpoints = match slice.address_type.as_str() {
        "IPv4" | "IPv6" => endpoints(&slice.address_type, slice.endpoints, check),
        "FQDN" => {
            let message = "FQDN endpoints are not supported: use the address type IPv4 or IPv6";
            check.error(code::UNSUPPORTED, "addressType", message);
            Vec::new()
        }
        "" => {
            check.refuse(code::REQUIRED, "addressType", "is required: IPv4 or IPv6");
            Vec::new()
        }
        other => {
            check.unknown_value("addressType", other, &["IPv4", "IPv6", "FQDN"]);
            Vec::new()
        }
    };
    EndpointSlice { service, ports, endpoints }
}

fn endpoints(kind: &str, declared: Vec<discovery::Endpoint>, check: &mut Checker) -> Vec<Endpoint> {
    check.count("endpoints", declared.len(), 0, 1000);
    let mut out = Vec::with_capacity(declared.len());
    for (i, item) in declared.into_iter().enumerate() {
        let field = format!("endpoints[{i}].addresses");
        // The API lets consumers use the first address only.
        let Some(text) = item.addresses.first() else {
            check.refuse(code::REQUIRED, &field, "at least one address is required");
            continue;
        };
        let address = match text.parse::<IpAddr>() {
            Ok(address) if address.is_ipv4() == (kind == "IPv4") => address,
            _ => {
                let message = format!("{} is not an address of type {kind}", quote(text));
                check.refuse(code::VALUE, &format!("{field}[0]"), message);
                continue;
            }
        };
        let conditions = item.conditions.unwrap_or_default();
        let ready = conditions.ready.unwrap_or(true);
        let hints = item.hints.unwrap_or_default();
        let pod = item.target_ref.filter(|target| matches!(target.kind.as_deref(), None | Some("Pod")));
        out.push(Endpoint {
            address,
            node: item.node_name.filter(|name| !name.is_empty()),
            zone: item.zone.filter(|name| !name.is_empty()),
            pod: pod.and_then(|target| target.name),
            ready,
            serving: conditions.serving.unwrap_or(ready),
            terminating: conditions.terminating.unwrap_or(false),
            for_zones: hints.for_zones.unwrap_or_default().into_iter().map(|zone| zone.name).collect(),
            for_nodes: hints.for_nodes.unwrap_or_default().into_iter().map(|node| node.name).collect(),
            ready_since: None,
        });
    }
    out
}
