//! Encodes resources. The same resource always yields the same bytes.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use meshgate_core::resource::{Gateway, Resource, Service};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{
    AppProtocol, Certificate, ClientValidation, ClientValidationMode, Endpoint, EndpointSlice, GatewayAddress,
    HostPattern, Listener, Parameters, Protocol, SessionAffinity, TargetPort, TlsVersion, TrafficDistribution,
    Transport, TrustBundle, Workload, feature,
};
use meshgate_proto::snapshot as pb;
use prost::Message;

use super::client_certificate;
use super::encode_route::route_message;
use super::enrollment;
use super::value::{backend_tls_to_proto, nanos};
use super::{authentication, cluster_policy, egress_policy, extensions, policy, policy_settings, route_policy};
use crate::commit::key_to_proto;

/// Encodes a resource. [`Resource::Unknown`] yields an empty value; such resources are relayed as the bytes that were
/// received.
pub fn encode_resource(resource: &Resource) -> Bytes {
    let mut bytes = own_message(resource);
    extensions::append(&mut bytes, resource);
    bytes.into()
}

/// Encodes the fields that are in the `.proto` files.
#[deny(clippy::wildcard_enum_match_arm)]
fn own_message(resource: &Resource) -> Vec<u8> {
    match resource {
        Resource::Gateway(gateway) => gateway_message(gateway).encode_to_vec(),
        Resource::Route(route) => route_message(route).encode_to_vec(),
        Resource::Service(service) => service_message(service).encode_to_vec(),
        Resource::Certificate(certificate) => certificate_message(certificate).encode_to_vec(),
        Resource::Endpoints(slice) => endpoints_message(slice).encode_to_vec(),
        Resource::TrustBundle(bundle) => trust_bundle_message(bundle).encode_to_vec(),
        Resource::TlsHost(host) => {
            let certificates = host.certificates.iter().map(key_to_proto).collect();
            pb::TlsHost { needs: Vec::new(), certificates }.encode_to_vec()
        }
        Resource::Pod(pod) => workload_message(&pod.workload).encode_to_vec(),
        Resource::Namespace(labels) => {
            pb::Namespace { needs: Vec::new(), labels: policy::labels_to_proto(labels) }.encode_to_vec()
        }
        Resource::NetworkPolicy(declared) => policy::network_to_proto(declared).encode_to_vec(),
        Resource::ClusterNetworkPolicy(declared) => cluster_policy::encode(declared).encode_to_vec(),
        Resource::EgressPolicy(declared) => egress_policy::encode(declared).encode_to_vec(),
        Resource::AuthorizationPolicy(declared) => policy::authorization_to_proto(declared).encode_to_vec(),
        Resource::NamespaceMesh(mesh) => enrollment::namespace_to_proto(mesh).encode_to_vec(),
        Resource::RoutePolicy(declared) => route_policy::encode::policy(declared).encode_to_vec(),
        Resource::KeySet(set) => authentication::encode::key_set(&set.keys).encode_to_vec(),
        Resource::ClassDefaults(_)
        | Resource::AddressPlan(_)
        | Resource::Node(_)
        | Resource::NodeSet(_)
        | Resource::RemovedNodes(_)
        | Resource::Unknown => Vec::new(),
        _ => Vec::new(),
    }
}

fn gateway_message(gateway: &Gateway) -> pb::Gateway {
    let address = match &gateway.address {
        GatewayAddress::Loopback(number) => Some(pb::gateway::Address::Loopback(u32::from(*number))),
        GatewayAddress::Fixed(addresses) => {
            Some(pb::gateway::Address::Fixed(pb::FixedAddress { addresses: addresses.iter().map(ip).collect() }))
        }
        GatewayAddress::Node(targets) => {
            Some(pb::gateway::Address::Node(pb::NodeAddress { ports: targets.iter().map(target_port).collect() }))
        }
        GatewayAddress::Captured => None,
    };
    pb::Gateway {
        needs: needs(gateway),
        generation: gateway.generation,
        address,
        listeners: gateway.listeners.iter().map(listener).collect(),
        tls_hosts: gateway.tls_hosts,
        client_certificate: gateway.client_certificate.as_ref().map(key_to_proto),
        parameters: (gateway.parameters != Parameters::default()).then(|| parameters(&gateway.parameters)),
    }
}

fn parameters(parameters: &Parameters) -> pb::Parameters {
    let ranges = |ranges: &Arc<[Cidr]>| pb::Ranges { ranges: ranges.iter().map(ToString::to_string).collect() };
    pb::Parameters {
        trusted_proxies: parameters.trusted_proxies.as_ref().map(ranges),
        header_timeout_ns: parameters.header_timeout.map(nanos),
        idle_timeout_ns: parameters.idle_timeout.map(nanos),
        access_log: parameters.access_log,
        proxy_protocol: parameters
            .proxy_protocol
            .as_ref()
            .map(|clients| pb::ProxyProtocol { from: Some(ranges(&clients.from)), optional: clients.optional }),
        http3: parameters.http3,
        allow_hidden_dot_segments: parameters.allow_hidden_dot_segments,
        preserve_header_case: parameters.preserve_header_case,
        forward_client_certificate: parameters.forward_client_certificate.map(client_certificate::forwarding_to_proto),
        traffic: parameters.traffic.as_deref().map(traffic),
        tracing: parameters.tracing.as_deref().map(super::tracing::encode),
    }
}

fn traffic(settings: &meshgate_core::snapshot::TrafficSettings) -> pb::TrafficSettings {
    use super::traffic::encode::{forwarding, port_settings};
    pb::TrafficSettings {
        filters: settings.filters.iter().map(super::filter::encode::filter).collect(),
        forwarding: settings.forwarding.as_ref().map(forwarding),
        keep_underscores: settings.keep_underscores,
        head_size: settings.head_size as u64,
        client_body_timeout_ns: settings.client_body_timeout.map(nanos),
        omit_request_id: settings.omit_request_id,
        rate_limit_status: settings.rate_limit_status.map(u32::from),
        concurrency_limit_status: settings.concurrency_limit_status.map(u32::from),
        ports: settings.ports.iter().map(port_settings).collect(),
    }
}

/// The features that a peer needs to serve a Gateway's listeners.
fn needs(gateway: &Gateway) -> Vec<u32> {
    let layer4 = |listener: &Listener| !matches!(listener.protocol, Protocol::Http | Protocol::Https);
    gateway
        .listeners
        .iter()
        .any(layer4)
        .then_some(feature::LAYER4)
        .into_iter()
        .chain(gateway.tls_hosts.then_some(feature::TLS_HOSTS))
        .chain(client_certificate::needs(gateway.parameters.forward_client_certificate))
        .chain(gateway.parameters.proxy_protocol.is_some().then_some(feature::CLIENT_PROXY_PROTOCOL))
        .collect()
}

fn target_port(target: &TargetPort) -> pb::TargetPort {
    let udp = target.transport == Transport::Udp;
    pb::TargetPort { port: u32::from(target.port), target: u32::from(target.target), udp }
}

fn listener(listener: &Listener) -> pb::Listener {
    let protocol = match listener.protocol {
        Protocol::Http => pb::Protocol::Http,
        Protocol::Https => pb::Protocol::Https,
        Protocol::Tls => pb::Protocol::Tls,
        Protocol::TlsPassthrough => pb::Protocol::TlsPassthrough,
        Protocol::Tcp => pb::Protocol::Tcp,
        Protocol::Udp => pb::Protocol::Udp,
    };
    pb::Listener {
        name: listener.name.clone(),
        port: u32::from(listener.port),
        protocol: protocol.into(),
        hostname: Some(host(&listener.hostname)),
        certificates: listener.certificates.iter().map(key_to_proto).collect(),
        min_tls: listener.versions.min.map(|version| tls_version(version).into()),
        max_tls: listener.versions.max.map(|version| tls_version(version).into()),
        clients: listener.clients.as_ref().map(clients),
        policies: route_policy::encode::listener_policies(&listener.policies),
    }
}

fn tls_version(version: TlsVersion) -> pb::TlsVersion {
    match version {
        TlsVersion::V12 => pb::TlsVersion::TlsVersion12,
        TlsVersion::V13 => pb::TlsVersion::TlsVersion13,
    }
}

fn clients(validation: &ClientValidation) -> pb::ClientValidation {
    let mode = match validation.mode {
        ClientValidationMode::AllowValidOnly => pb::ClientValidationMode::AllowValidOnly,
        ClientValidationMode::AllowInsecureFallback => pb::ClientValidationMode::AllowInsecureFallback,
    };
    pb::ClientValidation { trust: validation.trust.iter().map(key_to_proto).collect(), mode: mode.into() }
}

pub(super) fn host(pattern: &HostPattern) -> pb::HostPattern {
    use pb::host_pattern::Pattern;
    let pattern = match pattern {
        HostPattern::Exact(name) => Pattern::Exact(name.clone()),
        HostPattern::Wildcard(suffix) => Pattern::Wildcard(suffix.clone()),
        HostPattern::WildcardOneLabel(suffix) => Pattern::WildcardOneLabel(suffix.clone()),
        HostPattern::Any => Pattern::Any(pb::Any {}),
    };
    pb::HostPattern { pattern: Some(pattern) }
}

fn service_message(service: &Service) -> pb::Service {
    let (affinity, affinity_seconds) = match service.affinity {
        SessionAffinity::None => (pb::SessionAffinity::None, 0),
        SessionAffinity::ClientIp { timeout } => {
            (pb::SessionAffinity::ClientIp, u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX))
        }
    };
    let distribution = match service.distribution {
        TrafficDistribution::Any => pb::TrafficDistribution::Any,
        TrafficDistribution::PreferSameZone => pb::TrafficDistribution::PreferSameZone,
        TrafficDistribution::PreferSameNode => pb::TrafficDistribution::PreferSameNode,
    };
    let port = |port: &meshgate_core::snapshot::ServicePort| {
        let app = match port.app {
            AppProtocol::Http1 => pb::AppProtocol::Http1,
            AppProtocol::H2c => pb::AppProtocol::H2c,
        };
        pb::ServicePort {
            name: port.name.clone(),
            port: u32::from(port.port),
            app: app.into(),
            tls: port.tls.as_ref().map(backend_tls_to_proto),
            proxy_protocol: port.proxy_protocol,
        }
    };
    let any =
        |wants: fn(&meshgate_core::snapshot::ServicePort) -> bool| service.ports.iter().chain(&service.udp).any(wants);
    let needs = [
        any(|port| port.tls.is_some()).then_some(feature::BACKEND_TLS),
        any(|port| port.proxy_protocol).then_some(feature::PROXY_PROTOCOL),
    ];
    pb::Service {
        needs: needs.into_iter().flatten().collect(),
        ports: service.ports.iter().map(port).collect(),
        udp_ports: service.udp.iter().map(port).collect(),
        affinity: affinity.into(),
        affinity_seconds,
        distribution: distribution.into(),
        internal_local: service.internal_local,
        cluster_ips: service.cluster_ips.iter().map(ip).collect(),
        retry: service.retry.as_ref().map(policy_settings::encode::retry_constraint),
    }
}

fn certificate_message(certificate: &Certificate) -> pb::Certificate {
    pb::Certificate {
        needs: Vec::new(),
        chain: ders(&certificate.chain),
        key_hash: Bytes::copy_from_slice(&certificate.key_hash),
        dns_names: certificate.dns_names.clone(),
        not_after: certificate.not_after,
    }
}

fn trust_bundle_message(bundle: &TrustBundle) -> pb::TrustBundle {
    pb::TrustBundle {
        needs: Vec::new(),
        certificates: ders(&bundle.certificates),
        revocations: ders(&bundle.revocations),
    }
}

fn ders(certificates: &[Vec<u8>]) -> Vec<Bytes> {
    certificates.iter().map(|der| Bytes::copy_from_slice(der)).collect()
}

fn workload_message(workload: &Workload) -> pb::Workload {
    pb::Workload {
        needs: Vec::new(),
        addresses: workload.addresses.iter().map(ip).collect(),
        node: workload.node.clone(),
        service_account: workload.service_account.clone(),
        created: workload.created,
        labels: policy::labels_to_proto(&workload.labels),
        ports: workload.ports.iter().map(policy::named_port_to_proto).collect(),
        mesh: enrollment::pod_to_proto(&workload.mesh),
    }
}

fn endpoints_message(slice: &EndpointSlice) -> pb::EndpointSlice {
    let port = |(name, port): &(String, u16)| pb::EndpointPort { name: name.clone(), port: u32::from(*port) };
    pb::EndpointSlice {
        needs: Vec::new(),
        service: Some(key_to_proto(&slice.service)),
        ports: slice.ports.iter().map(port).collect(),
        udp_ports: slice.udp.iter().map(port).collect(),
        endpoints: slice.endpoints.iter().map(endpoint).collect(),
    }
}

fn endpoint(endpoint: &Endpoint) -> pb::Endpoint {
    pb::Endpoint {
        address: ip(&endpoint.address),
        node: endpoint.node.clone(),
        zone: endpoint.zone.clone(),
        pod: endpoint.pod.clone(),
        ready: endpoint.ready,
        serving: endpoint.serving,
        terminating: endpoint.terminating,
        for_zones: endpoint.for_zones.clone(),
        for_nodes: endpoint.for_nodes.clone(),
        ready_since: endpoint.ready_since,
    }
}

fn ip(address: &IpAddr) -> Bytes {
    match address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    }
}
