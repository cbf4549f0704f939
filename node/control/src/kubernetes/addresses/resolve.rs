//! Determines the addresses to report in a Gateway's status.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use meshgate_config::{GatewayAddresses, NodeAddresses, Publish, ServiceType};
use meshgate_core::compile::Routability;
use meshgate_core::snapshot::{GatewayAddress, Key};
use serde_json::Value;

use super::cluster::NodeFacts;
use super::desired::ServiceRequest;
use super::endpoints::NodeEndpoint;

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

/// The reason while no node serves a Gateway that is reached at the nodes' addresses.
const NO_NODE: &str = "NoResources";

/// How long its status then keeps them. The nodes may be gone, and a cloud gives their addresses to someone else.
const KEEP_ADDRESSES: Duration = Duration::from_secs(600);

impl AddressError {
    /// Whether the status should keep its addresses. external-dns would otherwise delete their records, and resolvers
    /// would cache that for longer than a restart takes.
    pub(crate) fn keeps_addresses(&self) -> bool {
        self.reason == NO_NODE
    }

    /// The error once the Gateway has had no node for this long.
    pub(super) fn after(self, unserved: Duration) -> Self {
        if self.keeps_addresses() && unserved >= KEEP_ADDRESSES { not_assigned(&self.message) } else { self }
    }
}

/// The addresses of Gateways, by key of their resource, or why there is none.
pub type Addresses = BTreeMap<Key, Result<Vec<Address>, AddressError>>;

/// The advice for a Gateway whose Service has no load balancer address.
const NO_LOAD_BALANCER: &str = "no load balancer has assigned an address to the Gateway's Service; its events may say why. \
    To run without a load balancer, set service.type to NodePort or ClusterIP in GatewayParameters, or use the address mode host";

/// Further advice if that Service has TCP and UDP ports.
const MIXED: &str = ". Some load balancers refuse a Service with both TCP and UDP ports; move UDP listeners to a Gateway of \
    their own, and set http3 to false in GatewayParameters";

const UNRESTRICTED: &str = "a Service of type NodePort cannot enforce service.loadBalancerSourceRanges of GatewayParameters, \
    so the Gateway is not exposed; remove the ranges or use the type LoadBalancer";

pub(super) fn not_assigned(message: &str) -> AddressError {
    AddressError { reason: "AddressNotAssigned", message: message.to_owned() }
}

/// The addresses to publish for a Gateway that is reached at the nodes with these `endpoints`.
pub(super) fn of_nodes(
    publish: &Publish,
    endpoints: &[&NodeEndpoint],
    facts: &NodeFacts,
) -> Result<Vec<Address>, AddressError> {
    if endpoints.is_empty() {
        return Err(AddressError { reason: NO_NODE, message: "no node serves the Gateway".to_owned() });
    }
    let external = |endpoint: &&NodeEndpoint| facts.external.as_ref()?.get(endpoint.node.as_ref()?);
    let ips: BTreeSet<IpAddr> = match publish.node_addresses {
        NodeAddresses::InternalIP => endpoints.iter().map(|endpoint| endpoint.address).collect(),
        NodeAddresses::ExternalIP => endpoints.iter().filter_map(external).flatten().copied().collect(),
        NodeAddresses::None => BTreeSet::new(),
    };
    let parse = |text: &String| text.parse().map_or_else(|_| Address::Hostname(text.clone()), Address::Ip);
    let mut all = Vec::new();
    // The configured addresses come first, because a Gateway's status has room for only 16.
    for address in publish.addresses.iter().map(parse) {
        if !all.contains(&address) {
            all.push(address);
        }
    }
    let others = Vec::from_iter(ips.into_iter().map(Address::Ip).filter(|address| !all.contains(address)));
    all.extend(others);
    if all.is_empty() {
        return Err(not_assigned(
            "no node that serves the Gateway has an ExternalIP; change kubernetes.publish in the reconcilers' configuration",
        ));
    }
    Ok(all)
}

/// Determines a Gateway's addresses from its current Service, or the reason why it has none, and from the addresses
/// [`of_nodes`]. `waited` means that a load balancer has had time to assign a requested address.
pub(super) fn resolve_addresses(
    options: &GatewayAddresses,
    request: &ServiceRequest,
    service: Result<&Value, AddressError>,
    nodes: Result<Vec<Address>, AddressError>,
    waited: bool,
) -> Result<Vec<Address>, AddressError> {
    match (&request.gateway.address, options) {
        (GatewayAddress::Fixed(ips), _) => Ok(ips.iter().copied().map(Address::Ip).collect()),
        (_, GatewayAddresses::Service { service_type, external_ips, .. }) => {
            let service = service?;
            let given = || {
                let given = match service_type {
                    ServiceType::LoadBalancer => match of_load_balancer(service) {
                        // A load balancer that cannot give a requested address gives none.
                        Err(_) if waited && !request.addresses.is_empty() => Vec::new(),
                        given => given?,
                    },
                    ServiceType::NodePort if request.cannot_restrict(*service_type) => {
                        return Err(not_assigned(UNRESTRICTED));
                    }
                    ServiceType::NodePort => nodes?,
                    ServiceType::ClusterIP => cluster_ips(service)?.into_iter().map(Address::Ip).collect(),
                };
                asked(&request.addresses, given, *external_ips)
            };
            match request.reach {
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
        _ => asked(&request.addresses, service.and(nodes)?, false),
    }
}

/// The Service's cluster IPs; at least one.
fn cluster_ips(service: &Value) -> Result<Vec<IpAddr>, AddressError> {
    let ips: Vec<IpAddr> = items(service, "/spec/clusterIPs").filter_map(|ip| ip.as_str()?.parse().ok()).collect();
    if ips.is_empty() { Err(not_assigned("the Gateway's Service has no cluster IP")) } else { Ok(ips) }
}

/// The Service's first cluster IP, as a cluster-internal address.
fn cluster_ip(service: &Value) -> Result<Address, AddressError> {
    Ok(Address::Cluster(cluster_ips(service)?.swap_remove(0)))
}

/// The load balancer's addresses. The cluster IP never stands in for them, because it would end up in public DNS.
fn of_load_balancer(service: &Value) -> Result<Vec<Address>, AddressError> {
    let given = items(service, "/status/loadBalancer/ingress").filter_map(|ingress| {
        let text = |field| ingress.get(field).and_then(Value::as_str).filter(|text| !text.is_empty());
        let ip = text("ip").and_then(|ip| ip.parse().ok()).map(Address::Ip);
        ip.or_else(|| text("hostname").map(|name| Address::Hostname(name.to_owned())))
    });
    let given: Vec<Address> = given.collect();
    if !given.is_empty() {
        return Ok(given);
    }
    let has = |protocol: &str| items(service, "/spec/ports").any(|port| port["protocol"] == protocol);
    Err(not_assigned(&[NO_LOAD_BALANCER, if has("TCP") && has("UDP") { MIXED } else { "" }].concat()))
}

fn items<'a>(service: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    service.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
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
