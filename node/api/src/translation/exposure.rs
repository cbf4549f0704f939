//! Reads a Service's load balancer addresses, external IPs and node ports. Only the ambient mesh uses them, so a
//! mistake in them never rejects the Service.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use k8s_openapi::api::core::v1 as core;
use meshgate_core::object::{Object, Spec};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{AddressScope, NodePort, ServiceExposure, Transport};

use super::check::{Checker, quote};
use super::code;

/// Source ranges that admit no client of either IP family.
const NO_CLIENTS: [(IpAddr, u8); 2] =
    [(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 32), (IpAddr::V6(Ipv6Addr::UNSPECIFIED), 128)];

pub(super) fn read(
    spec: &core::ServiceSpec,
    status: Option<&core::ServiceStatus>,
    check: &mut Checker,
) -> ServiceExposure {
    let mut exposure = ServiceExposure::default();
    for (i, text) in spec.external_ips.iter().flatten().enumerate() {
        exposure.external_ips.extend(address(&format!("spec.externalIPs[{i}]"), text, check));
    }
    let ingress = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    for (i, ingress) in ingress.into_iter().flatten().enumerate() {
        // With `ipMode: Proxy`, traffic must pass the load balancer, which may end TLS or add a PROXY header.
        let is_virtual = matches!(ingress.ip_mode.as_deref(), None | Some("VIP"));
        if let Some(text) = ingress.ip.as_deref().filter(|text| is_virtual && !text.is_empty()) {
            exposure.load_balancer_ips.extend(address(&format!("status.loadBalancer.ingress[{i}].ip"), text, check));
        }
    }
    if !exposure.load_balancer_ips.is_empty() {
        exposure.source_ranges = source_ranges(spec, check);
    }
    for (i, port) in spec.ports.iter().flatten().enumerate() {
        exposure.node_ports.extend(node_port(i, port, check));
    }
    exposure
}

fn address(field: &str, text: &str, check: &mut Checker) -> Option<IpAddr> {
    let Ok(address) = text.parse::<IpAddr>().map(|address| address.to_canonical()) else {
        check.warn(code::VALUE, field, format!("{} is not an IP address, so the mesh does not serve it", quote(text)));
        return None;
    };
    // Loopback, link-local and metadata addresses are never captured. Some clusters use 240.0.0.0/4 as a private block.
    let is_class_e = matches!(address, IpAddr::V4(it) if it.octets()[0] >= 240 && !it.is_broadcast());
    (is_class_e || AddressScope::of(address) != AddressScope::Restricted).then_some(address)
}

fn source_ranges(spec: &core::ServiceSpec, check: &mut Checker) -> Vec<(IpAddr, u8)> {
    let mut ranges = Vec::new();
    for (i, text) in spec.load_balancer_source_ranges.iter().flatten().enumerate() {
        if let Ok(range) = text.trim().parse::<Cidr>() {
            ranges.push(range.prefix());
        } else {
            let message = format!("{} admits no enrolled pod: use a CIDR range, such as 10.0.0.0/8", quote(text));
            check.warn(code::VALUE, &format!("spec.loadBalancerSourceRanges[{i}]"), message);
            ranges.extend(NO_CLIENTS);
        }
    }
    ranges
}

fn node_port(index: usize, port: &core::ServicePort, check: &mut Checker) -> Option<NodePort> {
    let declared = port.node_port.filter(|number| *number != 0)?;
    let transport = match port.protocol.as_deref() {
        None | Some("" | "TCP") => Transport::Tcp,
        Some("UDP") => Transport::Udp,
        Some(_) => return None,
    };
    let Ok(number) = u16::try_from(declared) else {
        let message = format!("{declared} is not a port from 1 to 65535, so the mesh does not serve it");
        check.warn(code::VALUE, &format!("spec.ports[{index}].nodePort"), message);
        return None;
    };
    Some(NodePort::new(transport, number, u16::try_from(port.port).ok()?))
}

/// Reduces a Service that meshgate created for a Gateway to a reservation of its addresses. Without ports it is no
/// backend, and without addresses its traffic is left to kube-proxy. Returns `None` for another kind.
pub fn reserve_addresses(mut object: Object) -> Option<Object> {
    let Spec::Service(service) = &mut object.spec else { return None };
    let ports = std::mem::take(&mut service.ports);
    let exposure = std::mem::take(&mut service.exposure);
    service.selector = None;
    for address in service.cluster_ips.drain(..).chain(exposure.load_balancer_ips).chain(exposure.external_ips) {
        service.exposure.reserved.extend(ports.iter().map(|port| SocketAddr::new(address, port.port)));
    }
    Some(object)
}
