//! The addresses at which Gateways are reached, for their statuses.

use std::collections::BTreeMap;
use std::net::IpAddr;

use meshgate_config::{GatewayAddresses, ServiceType};
use meshgate_core::compile::Reach;
use meshgate_core::snapshot::{GatewayAddress, Key};
use serde_json::Value;

use super::plan::Wish;

/// Where a Gateway is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// At an IP address.
    Ip(IpAddr),
    /// At a hostname.
    Hostname(String),
    /// At an IP address within the cluster, where one was asked for (`routability: Cluster`).
    Cluster(IpAddr),
}

/// Why a Gateway is not reached as it wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreached {
    /// The reason of the specification, for the condition `Programmed`.
    pub reason: &'static str,
    /// In words.
    pub message: String,
}

/// The addresses of Gateways, by key of their resource, or why there is none.
pub type Addresses = BTreeMap<Key, Result<Vec<Address>, Unreached>>;

pub(super) fn not_assigned(message: &str) -> Unreached {
    Unreached { reason: "AddressNotAssigned", message: message.to_owned() }
}

/// Where a Gateway is reached: its Service as it is, the nodes that serve it, and whether a load
/// balancer has had time to give an address.
pub(super) fn reach(
    options: &GatewayAddresses,
    wish: &Wish,
    service: Option<&Value>,
    nodes: &[IpAddr],
    waited: bool,
) -> Result<Vec<Address>, Unreached> {
    let all = |ips: &[IpAddr]| ips.iter().copied().map(Address::Ip).collect();
    match (&wish.gateway.address, options) {
        (GatewayAddress::Fixed(ips), _) => Ok(all(ips)),
        (_, GatewayAddresses::Service { service_type, external_ips, .. }) => {
            let Some(service) = service else { return Err(not_assigned("its Service is not there yet")) };
            let given = || {
                let given = of_service(service, *service_type, waited)?;
                asked(&wish.addresses, given, *external_ips)
            };
            match wish.reach {
                Reach::Default => given(),
                Reach::Cluster => Ok(vec![within(service)?]),
                Reach::Both => {
                    let within = within(service)?;
                    let mut all = given()?;
                    // Without a balancer both are the same, and each is to be shown once.
                    all.retain(
                        |address| !matches!((address, &within), (Address::Ip(a), Address::Cluster(b)) if a == b),
                    );
                    all.push(within);
                    Ok(all)
                }
            }
        }
        _ if nodes.is_empty() => Err(not_assigned("no node serves it")),
        _ => asked(&wish.addresses, all(nodes), false),
    }
}

/// The address within the cluster.
fn within(service: &Value) -> Result<Address, Unreached> {
    let ip = service.pointer("/spec/clusterIPs/0").and_then(Value::as_str).and_then(|ip| ip.parse().ok());
    ip.map(Address::Cluster).ok_or_else(|| not_assigned("its Service has no address"))
}

/// What the load balancer gave, else the addresses within the cluster.
fn of_service(service: &Value, service_type: ServiceType, waited: bool) -> Result<Vec<Address>, Unreached> {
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
        return Err(not_assigned("the load balancer has not given its Service an address yet"));
    }
    let ips = texts("/spec/clusterIPs").filter_map(|ip| ip.as_str()?.parse().ok().map(Address::Ip));
    let ips: Vec<Address> = ips.collect();
    if ips.is_empty() { Err(not_assigned("its Service has no address")) } else { Ok(ips) }
}

/// All addresses, or those that were asked for: then no other counts.
fn asked(asked: &[IpAddr], given: Vec<Address>, external_ips: bool) -> Result<Vec<Address>, Unreached> {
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
    let message = format!("nothing gives the Gateway {}; ask for another address, or for none", missing.join(", "));
    Err(Unreached { reason: "AddressNotUsable", message })
}
