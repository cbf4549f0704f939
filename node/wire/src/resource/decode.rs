//! Decodes resources. Any input yields a resource or an error, never a panic. Unknown fields are ignored, and survive
//! because the snapshot stores the original bytes. A field that must not be ignored is announced in `needs`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_core::resource::{Gateway, KeySet, Node, Resource, RoutePolicy, Service};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{
    AppProtocol, Certificate, ClientValidation, ClientValidationMode, Endpoint, EndpointSlice, GatewayAddress,
    HostPattern, Kind, Listener, Parameters, Protocol, ProxyProtocol, ServicePort, SessionAffinity, TargetPort,
    TlsHost, TlsVersion, TlsVersions, TrafficDistribution, Transport, TrustBundle, Workload,
};
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::client_certificate;
use super::decode_route::route;
use super::enrollment;
use super::value::{DecodeError, Decoded, all, backend_tls, check_needs, key, malformed, port, status};
use super::{authentication, cluster_policy, egress_policy, extensions, policy, policy_settings, route_policy};
use crate::MAX_VALUE_BYTES;

/// Decodes only the generation of a Gateway or route. Returns `None` if the value is malformed.
pub fn generation(value: &Bytes) -> Option<u64> {
    /// The field that both messages have.
    #[derive(prost::Message)]
    struct Counted {
        #[prost(uint64, tag = "2")]
        generation: u64,
    }
    message::<Counted>(value).ok().map(|counted| counted.generation)
}

/// Decodes the value of a resource of `kind`.
///
/// A route that needs unsupported features still decodes, with its `needs`, and the table responds with 500 for it. An
/// unknown filter likewise marks its rule, listener or RoutePolicy as broken,
/// because ignoring it would fail open.
///
/// # Errors
/// This version cannot decode the value.
pub fn decode_resource(kind: Kind, value: &Bytes) -> Result<Resource, DecodeError> {
    let mut resource = own_message(kind, value)?;
    if !kind.is_known() {
        return Ok(resource);
    }
    match extensions::read(kind, value, &mut resource) {
        Ok(()) => Ok(resource),
        // An error would keep the previous version, which may admit more.
        Err(_) if resource.close() => Ok(resource),
        Err(error) => Err(error),
    }
}

/// Decodes the fields that are in the `.proto` files.
fn own_message(kind: Kind, value: &Bytes) -> Decoded<Resource> {
    if value.len() > MAX_VALUE_BYTES {
        return Err(DecodeError::TooLarge(value.len()));
    }
    Ok(match kind {
        Kind::Gateway => Resource::Gateway(gateway(message(value)?)?.into()),
        Kind::Frontend => Resource::Gateway(frontend(message(value)?)?.into()),
        Kind::HttpRoute | Kind::GrpcRoute | Kind::Ingress | Kind::TlsRoute | Kind::TcpRoute | Kind::UdpRoute => {
            Resource::Route(route(message(value)?)?)
        }
        Kind::Service => Resource::Service(service(message(value)?)?.into()),
        Kind::Certificate => Resource::Certificate(certificate(message(value)?)?),
        Kind::Endpoints => Resource::Endpoints(endpoint_slice(message(value)?)?),
        Kind::TrustBundle => Resource::TrustBundle(trust_bundle(message(value)?)?),
        Kind::TlsHost => Resource::TlsHost(tls_host(message(value)?)?),
        Kind::Workload => Resource::Pod(Arc::new(workload(message(value)?)?.into())),
        Kind::Namespace => Resource::Namespace(policy::labels(&message::<pb::Namespace>(value)?.labels)),
        Kind::NetworkPolicy => Resource::NetworkPolicy(policy::network(message(value)?)?),
        Kind::AuthorizationPolicy => Resource::AuthorizationPolicy(policy::authorization(message(value)?)?),
        Kind::NamespaceMesh => Resource::NamespaceMesh(enrollment::namespace(message(value)?)?),
        Kind::RoutePolicy => Resource::RoutePolicy(Arc::new(route_policy(message(value)?))),
        Kind::KeySet => Resource::KeySet(Arc::new(key_set(message(value)?)?)),
        Kind::CLUSTER_NETWORK_POLICY => Resource::ClusterNetworkPolicy(cluster_policy::decode(message(value)?)?.into()),
        Kind::EGRESS_POLICY => Resource::EgressPolicy(egress_policy::decode(message(value)?)?.into()),
        Kind::CLASS_DEFAULTS => Resource::ClassDefaults(Vec::new()),
        Kind::ADDRESS_PLAN => Resource::AddressPlan(Arc::default()),
        Kind::NODE => Resource::Node(Node::default()),
        Kind::REMOVED_NODES => Resource::RemovedNodes(Vec::new()),
        // An empty node set would select all nodes, so only its extensions make one.
        Kind::Other(_) => Resource::Unknown,
    })
}

fn message<M: Message + Default>(value: &Bytes) -> Decoded<M> {
    M::decode(value.clone()).map_err(|error| DecodeError::Malformed(error.to_string()))
}

fn ip(bytes: &[u8]) -> Decoded<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Ok(IpAddr::from(v4));
    }
    <[u8; 16]>::try_from(bytes).map(IpAddr::from).map_err(|_| malformed("an address is not 4 or 16 bytes"))
}

fn addresses(list: Vec<Bytes>) -> Decoded<Vec<IpAddr>> {
    all(list, |address| ip(&address))
}

fn gateway(message: pb::Gateway) -> Decoded<Gateway> {
    let address = match &message.address {
        Some(pb::gateway::Address::Loopback(number)) => {
            GatewayAddress::Loopback(u8::try_from(*number).map_err(|_| malformed("a loopback number is out of range"))?)
        }
        Some(pb::gateway::Address::Fixed(fixed)) => GatewayAddress::Fixed(addresses(fixed.addresses.clone())?),
        Some(pb::gateway::Address::Node(node)) => GatewayAddress::Node(all(node.ports.clone(), target_port)?),
        None => return Err(malformed("unknown kind of address")),
    };
    listening(message, address)
}

fn frontend(message: pb::Gateway) -> Decoded<Gateway> {
    listening(message, GatewayAddress::Captured)
}

fn listening(message: pb::Gateway, address: GatewayAddress) -> Decoded<Gateway> {
    check_needs(&message.needs)?;
    let mut gateway = Gateway::new(address, all(message.listeners, listener)?);
    gateway.generation = message.generation;
    gateway.tls_hosts = message.tls_hosts;
    gateway.client_certificate = message.client_certificate.map(|certificate| key(Some(certificate))).transpose()?;
    gateway.parameters = message.parameters.map(parameters).transpose()?.unwrap_or_default();
    Ok(gateway)
}

/// A policy that this version cannot enforce is broken. An error would keep its previous version, which may admit more.
fn route_policy(message: pb::RoutePolicy) -> RoutePolicy {
    let mut broken = RoutePolicy::default();
    broken.generation = message.generation;
    broken.broken = true;
    check_needs(&message.needs).and_then(|()| route_policy::decode::policy(message)).unwrap_or(broken)
}

fn key_set(message: pb::KeySet) -> Decoded<KeySet> {
    check_needs(&message.needs)?;
    let mut set = KeySet::default();
    set.keys = Arc::new(authentication::decode::key_set(message));
    Ok(set)
}

fn tls_host(message: pb::TlsHost) -> Decoded<TlsHost> {
    check_needs(&message.needs)?;
    Ok(TlsHost { certificates: all(message.certificates, |certificate| key(Some(certificate)))? })
}

fn parameters(message: pb::Parameters) -> Decoded<Parameters> {
    let range = |text: String| text.parse::<Cidr>().map_err(|_| malformed("a CIDR range is invalid"));
    let ranges = |message: pb::Ranges| -> Decoded<Arc<[Cidr]>> { Ok(all(message.ranges, range)?.into()) };
    let proxy_protocol = |message: pb::ProxyProtocol| -> Decoded<ProxyProtocol> {
        Ok(ProxyProtocol { from: ranges(message.from.unwrap_or_default())?, optional: message.optional })
    };
    Ok(Parameters {
        trusted_proxies: message.trusted_proxies.map(ranges).transpose()?,
        header_timeout: message.header_timeout_ns.map(Duration::from_nanos),
        idle_timeout: message.idle_timeout_ns.map(Duration::from_nanos),
        access_log: message.access_log,
        proxy_protocol: message.proxy_protocol.map(proxy_protocol).transpose()?,
        http3: message.http3,
        allow_hidden_dot_segments: message.allow_hidden_dot_segments,
        preserve_header_case: message.preserve_header_case,
        forward_client_certificate: message.forward_client_certificate.map(client_certificate::forwarding_from_proto),
        traffic: message.traffic.map(traffic).transpose()?.map(Arc::new),
        tracing: message.tracing.map(super::tracing::decode).transpose()?.map(Arc::new),
    })
}

/// Unknown filters are dropped. If one must not be, the Gateway's routes need a feature that this version lacks.
fn traffic(message: pb::TrafficSettings) -> Decoded<meshgate_core::snapshot::TrafficSettings> {
    use super::filter::decode::filters;
    use super::traffic::decode::{forwarding, port_settings};
    Ok(meshgate_core::snapshot::TrafficSettings {
        filters: filters(message.filters)?.0,
        forwarding: message.forwarding.map(forwarding).transpose().map_err(malformed)?,
        keep_underscores: message.keep_underscores,
        head_size: usize::try_from(message.head_size).unwrap_or(usize::MAX).min(meshgate_core::sanitize::LARGEST_HEAD),
        client_body_timeout: message.client_body_timeout_ns.map(Duration::from_nanos),
        omit_request_id: message.omit_request_id,
        rate_limit_status: message.rate_limit_status.map(status).transpose()?,
        concurrency_limit_status: message.concurrency_limit_status.map(status).transpose()?,
        ports: all(message.ports, |port| port_settings(port).map_err(malformed))?,
    })
}

fn target_port(message: pb::TargetPort) -> Decoded<TargetPort> {
    let transport = if message.udp { Transport::Udp } else { Transport::Tcp };
    Ok(TargetPort { port: port(message.port)?, transport, target: port(message.target)? })
}

fn listener(message: pb::Listener) -> Decoded<Listener> {
    let protocol = match message.protocol() {
        pb::Protocol::Http => Protocol::Http,
        pb::Protocol::Https => Protocol::Https,
        pb::Protocol::Tls => Protocol::Tls,
        pb::Protocol::TlsPassthrough => Protocol::TlsPassthrough,
        pb::Protocol::Tcp => Protocol::Tcp,
        pb::Protocol::Udp => Protocol::Udp,
        pb::Protocol::Unspecified => return Err(malformed("unknown protocol")),
    };
    let versions = TlsVersions { min: message.min_tls.map(tls_version), max: message.max_tls.map(tls_version) };
    Ok(Listener {
        versions,
        clients: message.clients.map(clients).transpose()?,
        policies: message.policies.map(route_policy::decode::listener_policies).unwrap_or_default(),
        name: message.name,
        port: port(message.port)?,
        protocol,
        hostname: host(message.hostname.unwrap_or_default())?,
        certificates: all(message.certificates, |certificate| key(Some(certificate)))?,
    })
}

/// An unknown version is newer than all known ones, so it maps to the newest.
fn tls_version(number: i32) -> TlsVersion {
    match pb::TlsVersion::try_from(number) {
        Ok(pb::TlsVersion::TlsVersion12) => TlsVersion::V12,
        _ => TlsVersion::V13,
    }
}

/// An unknown mode maps to the strict one.
fn clients(message: pb::ClientValidation) -> Decoded<ClientValidation> {
    let mode = match message.mode() {
        pb::ClientValidationMode::AllowValidOnly => ClientValidationMode::AllowValidOnly,
        pb::ClientValidationMode::AllowInsecureFallback => ClientValidationMode::AllowInsecureFallback,
    };
    Ok(ClientValidation { trust: all(message.trust, |bundle| key(Some(bundle)))?, mode })
}

pub(super) fn host(message: pb::HostPattern) -> Decoded<HostPattern> {
    use pb::host_pattern::Pattern;
    match message.pattern {
        Some(Pattern::Exact(name)) => Ok(HostPattern::Exact(name)),
        Some(Pattern::Wildcard(suffix)) => Ok(HostPattern::Wildcard(suffix)),
        Some(Pattern::WildcardOneLabel(suffix)) => Ok(HostPattern::WildcardOneLabel(suffix)),
        Some(Pattern::Any(_)) => Ok(HostPattern::Any),
        None => Err(malformed("unknown kind of host pattern")),
    }
}

fn service(message: pb::Service) -> Decoded<Service> {
    check_needs(&message.needs)?;
    let affinity = match message.affinity() {
        pb::SessionAffinity::None => SessionAffinity::None,
        pb::SessionAffinity::ClientIp => {
            SessionAffinity::ClientIp { timeout: Duration::from_secs(message.affinity_seconds.into()) }
        }
    };
    let distribution = match message.distribution() {
        pb::TrafficDistribution::Any => TrafficDistribution::Any,
        pb::TrafficDistribution::PreferSameZone => TrafficDistribution::PreferSameZone,
        pb::TrafficDistribution::PreferSameNode => TrafficDistribution::PreferSameNode,
    };
    let service_port = |message: pb::ServicePort| {
        let app = match message.app() {
            pb::AppProtocol::Http1 => AppProtocol::Http1,
            pb::AppProtocol::H2c => AppProtocol::H2c,
        };
        let tls = message.tls.map(backend_tls).transpose()?;
        let proxy_protocol = message.proxy_protocol;
        Ok(ServicePort { port: port(message.port)?, name: message.name, app, tls, proxy_protocol })
    };
    let mut service = Service::default();
    service.ports = all(message.ports, service_port)?;
    service.udp = all(message.udp_ports, service_port)?;
    service.affinity = affinity;
    service.distribution = distribution;
    service.internal_local = message.internal_local;
    service.cluster_ips = addresses(message.cluster_ips)?;
    service.retry = message.retry.map(policy_settings::decode::retry_constraint);
    Ok(service)
}

fn certificate(message: pb::Certificate) -> Decoded<Certificate> {
    check_needs(&message.needs)?;
    Ok(Certificate {
        chain: message.chain.iter().map(|der| der.to_vec()).collect(),
        key_hash: message.key_hash.as_ref().try_into().map_err(|_| malformed("key_hash is not 32 bytes"))?,
        dns_names: message.dns_names,
        not_after: message.not_after,
    })
}

fn trust_bundle(message: pb::TrustBundle) -> Decoded<TrustBundle> {
    check_needs(&message.needs)?;
    let ders = |all: &[Bytes]| all.iter().map(|der| der.to_vec()).collect();
    Ok(TrustBundle { certificates: ders(&message.certificates), revocations: ders(&message.revocations) })
}

fn workload(message: pb::Workload) -> Decoded<Workload> {
    check_needs(&message.needs)?;
    Ok(Workload {
        addresses: addresses(message.addresses)?,
        node: message.node,
        service_account: message.service_account,
        created: message.created,
        labels: policy::labels(&message.labels),
        ports: all(message.ports, policy::named_port)?,
        mesh: enrollment::pod(message.mesh.unwrap_or_default())?,
    })
}

fn endpoint_slice(message: pb::EndpointSlice) -> Decoded<EndpointSlice> {
    check_needs(&message.needs)?;
    Ok(EndpointSlice {
        service: key(message.service)?,
        ports: all(message.ports, endpoint_port)?,
        udp: all(message.udp_ports, endpoint_port)?,
        endpoints: all(message.endpoints, endpoint)?,
    })
}

fn endpoint_port(message: pb::EndpointPort) -> Decoded<(String, u16)> {
    Ok((message.name, port(message.port)?))
}

fn endpoint(message: pb::Endpoint) -> Decoded<Endpoint> {
    Ok(Endpoint {
        address: ip(&message.address)?,
        node: message.node,
        zone: message.zone,
        pod: message.pod,
        ready: message.ready,
        serving: message.serving,
        terminating: message.terminating,
        for_zones: message.for_zones,
        for_nodes: message.for_nodes,
        ready_since: message.ready_since,
    })
}
