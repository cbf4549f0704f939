//! Determines the addresses to report in a Gateway's status.

use std::collections::BTreeMap;
use std::net::IpAddr;

use meshgate_config::{GatewayAddresses, ServiceType};
use meshgate_core::compile::Routability;
use meshgate_core::snapshot::{GatewayAddress, Key};
use serde_json::Value;

use super::plan::ServiceRequest;

/// An address of a Gateway.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// An IP address.
    Ip(IpAddr),
    /// A hostname.
    Hostname(String),
    /// A cluster-internal IP address, requested with `routability: Cluster`.
    Cluster(IpAddr),
}

/// Why a Gateway does not have the addresses that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressError {
    /// The Gateway API reason for the `Programmed` condition.
    pub reason: &'static str,
    /// The condition's message.
    pub message: String,
}

/// The addresses of Gateways, by key of their resource, or why there is none.
pub type Addresses = BTreeMap<Key, Result<Vec<Address>, AddressError>>;

pub(super) fn not_assigned(message: &str) -> AddressError {
    AddressError { reason: "AddressNotAssigned", message: message.to_owned() }
}

/// Determines a Gateway's addresses from its current Service and the nodes that serve it. `waited` means that a load
/// balancer has had time to assign an address.
pub(super) fn resolve_addresses(
    options: &GatewayAddresses,
    wish: &ServiceRequest,
    service: Option<&Value>,
    nodes: &[IpAddr],
    waited: bool,
) -> Result<Vec<Address>, AddressError> {
    let all = |ips: &[IpAddr]| ips.iter().copied().map(Address::Ip).collect();
    match (&wish.gateway.address, options) {
        (GatewayAddress::Fixed(ips), _) => Ok(all(ips)),
        (_, GatewayAddresses::Service { service_type, external_ips, .. }) => {
            let Some(service) = service else { return Err(not_assigned("the Gateway's Service does not exist yet")) };
            let given = || {
                let given = of_service(service, *service_type, waited)?;
                asked(&wish.addresses, given, *external_ips)
            };
            match wish.reach {
                Routability::Default => given(),
                Routability::Cluster => Ok(vec![cluster_ip(service)?]),
                Routability::Both => {
                    let within = cluster_ip(service)?;
                    let mut all = given()?;
                    // Without a load balancer both are the cluster IP, which must be listed only once.
                    all.retain(
                        |address| !matches!((address, &within), (Address::Ip(a), Address::Cluster(b)) if a == b),
                    );
                    all.push(within);
                    Ok(all)
                }
            }
        }
        _ if nodes.is_empty() => Err(not_assigned("no node serves the Gateway")),
        _ => asked(&wish.addresses, all(nodes), false),
    }
}

/// The Service's cluster IP.
fn cluster_ip(service: &Value) -> Result<Address, AddressError> {
    let ip = service.pointer("/spec/clusterIPs/0").and_then(Value::as_str).and_then(|ip| ip.parse().ok());
    ip.map(Address::Cluster).ok_or_else(|| not_assigned("the Gateway's Service has no cluster IP"))
}

/// The load balancer's addresses, or else the cluster IPs.
fn of_service(service: &Value, service_type: ServiceType, waited: bool) -> Result<Vec<Address>, AddressError> {
    let texts = |pointer: &str| service.pointer(pointer).and_then(Value::as_array).into_iter().flatten();
    let given = texts("/status/loadBalancer/ingress").filter_map(|ingress| {
        let text = |field| ingress.get(field).and_then(Value::as_str);
        let ip = text("ip").and_then(|ip| ip.parse().ok()).map(Address::Ip);
        ip.or_else(|| text("hostname").map(|name| Address::Hostname(name.to_owned())))
    });
    let given: Vec<Address> = given.collect();
    if !given.is_empty() && service_type == ServiceType::LoadBalancer {
        return Ok(given);
    }
    if service_type == ServiceType::LoadBalancer && !waited {
        return Err(not_assigned("the load balancer has not assigned an address to the Gateway's Service yet"));
    }
    let ips = texts("/spec/clusterIPs").filter_map(|ip| ip.as_str()?.parse().ok().map(Address::Ip));
    let ips: Vec<Address> = ips.collect();
    if ips.is_empty() { Err(not_assigned("the Gateway's Service has no cluster IP")) } else { Ok(ips) }
}

/// The requested addresses, if they are available. If none is requested, all `given` addresses.
fn asked(asked: &[IpAddr], given: Vec<Address>, external_ips: bool) -> Result<Vec<Address>, AddressError> {
    if asked.is_empty() {
        return Ok(given);
    }
    let wanted = asked.iter().copied().map(Address::Ip);
    let missing: Vec<String> = asked
        .iter()
        .filter(|ip| !external_ips && !given.contains(&Address::Ip(**ip)))
        .map(ToString::to_string)
        .collect();
    if missing.is_empty() {
        return Ok(wanted.collect());
    }
    let message =
        format!("spec.addresses: {} not assigned to the Gateway; request another address, or none", missing.join(", "));
    Err(AddressError { reason: "AddressNotUsable", message })
}
