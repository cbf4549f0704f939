//! Converts the objects that map directly to a resource: Services, EndpointSlices, Pods and certificates.

use crate::intent::{Certificate, EndpointSlice, ServicePort};
use crate::object::{Meta, ObjectKind, Pod, Service};
use crate::resource::{self, Resource};
use crate::snapshot::{self, AppProtocol, BackendTls, Key, ServiceExposure};

/// Converts a Service. `settings_of` returns the protocol and TLS settings of a TCP port.
pub(crate) fn service(
    declared: &Service,
    retry: Option<snapshot::RetryConstraint>,
    settings_of: impl Fn(&ServicePort) -> (AppProtocol, Option<BackendTls>),
) -> resource::Service {
    let ports = |protocol: &str| {
        let ports = declared.ports.iter().filter(|port| port.protocol == protocol);
        let ports = ports.map(|port| {
            let (app, tls) = match protocol {
                "TCP" => settings_of(port),
                _ => (app_protocol(port.app_protocol.as_deref()), None),
            };
            let (name, proxy_protocol) = (port.name.clone(), declared.proxy_protocol);
            snapshot::ServicePort { name, port: port.port, app, tls, proxy_protocol }
        });
        ports.collect()
    };
    resource::Service {
        ports: ports("TCP"),
        udp: ports("UDP"),
        affinity: declared.affinity,
        distribution: declared.distribution,
        internal_local: declared.internal_local,
        cluster_ips: declared.cluster_ips.clone(),
        retry,
        endpoint_wait: declared.endpoint_wait,
        sleep: declared.sleep,
        alpn_protocols: declared.ports.iter().filter_map(|it| Some((it.port, alpn_protocol(it)?.to_owned()))).collect(),
        ..Default::default()
    }
}

/// The ALPN protocol ID that a port's `appProtocol` names, unless it names a transport or [`AppProtocol`] covers it.
fn alpn_protocol(port: &ServicePort) -> Option<&str> {
    match port.app_protocol.as_deref().filter(|_| port.protocol == "TCP") {
        Some("http2") => Some("h2"),
        Some("" | "tcp" | "TCP") => None,
        name if is_plaintext_http(name) || is_tls(name) => None,
        name => name,
    }
}

/// The destinations of a Service besides its cluster IPs, if it has any.
pub(crate) fn exposure(meta: &Meta, declared: &Service) -> Option<Box<ServiceExposure>> {
    let is_exposed = declared.exposure != ServiceExposure::default();
    is_exposed.then(|| Box::new(ServiceExposure { created: meta.created, ..declared.exposure.clone() }))
}

/// Maps a port's `appProtocol` to the HTTP version used upstream.
pub(crate) fn app_protocol(name: Option<&str>) -> AppProtocol {
    match name {
        Some("kubernetes.io/h2c" | "grpc") => AppProtocol::H2c,
        _ => AppProtocol::Http1,
    }
}

/// Returns whether an `appProtocol` is plaintext HTTP of any version.
pub(crate) fn is_plaintext_http(name: Option<&str>) -> bool {
    app_protocol(name) == AppProtocol::H2c || matches!(name, Some("http" | "HTTP" | "http2" | "kubernetes.io/ws"))
}

/// Returns whether an `appProtocol` implies TLS.
pub(crate) fn is_tls(name: Option<&str>) -> bool {
    matches!(name, Some("https" | "HTTPS" | "tls" | "TLS" | "kubernetes.io/wss"))
}

/// Converts a running pod. A host-network pod gets no addresses, because they belong to its node.
pub(crate) fn workload(meta: &Meta, pod: &Pod, mesh: snapshot::PodMesh) -> Option<snapshot::Workload> {
    let counts = !pod.ended && (pod.host_network || !pod.addresses.is_empty());
    counts.then(|| snapshot::Workload {
        addresses: if pod.host_network { Vec::new() } else { pod.addresses.clone() },
        node: pod.node.clone(),
        service_account: pod.service_account.clone(),
        created: meta.created,
        labels: meta.labels.iter().collect(),
        ports: pod.ports.clone(),
        mesh,
    })
}

/// Returns the reason, if any, why a route kind cannot use a port with this `appProtocol` (KEP-3726 and the IANA
/// names). `over_tls` is true if upstream TLS is configured for the port.
pub(crate) fn app_protocol_error(from: ObjectKind, app: &str, over_tls: bool) -> Option<&'static str> {
    if matches!(from, ObjectKind::TlsRoute | ObjectKind::TcpRoute | ObjectKind::UdpRoute) {
        return None;
    }
    match app.to_ascii_lowercase().as_str() {
        "https" | "kubernetes.io/wss" if !over_tls => {
            Some("which requires TLS; add a BackendTLSPolicy for the Service")
        }
        "kubernetes.io/ws" | "kubernetes.io/wss" if from == ObjectKind::GrpcRoute => {
            Some("which is for WebSockets; gRPC needs kubernetes.io/h2c")
        }
        "kubernetes.io/h2c" | "kubernetes.io/ws" | "kubernetes.io/wss" => None,
        other if other.contains('/') => {
            Some("which is not supported; use kubernetes.io/h2c, kubernetes.io/ws, kubernetes.io/wss, http or https")
        }
        _ => None,
    }
}

/// Returns whether two versions of a Service resolve references in the same way.
pub(crate) fn same_shape(a: &Service, b: &Service) -> bool {
    let is_same_host = (&a.external_name, &a.external_ports) == (&b.external_name, &b.external_ports)
        && (a.external_name.is_none() || a.proxy_protocol == b.proxy_protocol);
    // An Ingress may name a port by its target.
    let [a_targets, b_targets] = [a, b].map(|service| service.selector.as_ref().map(|pods| &pods.target_ports));
    is_same_host && a_targets == b_targets && a.ports == b.ports && a.headless == b.headless
}

/// Converts an EndpointSlice to endpoints of `service`, which need not exist.
pub(crate) fn slice(service: Key, declared: &EndpointSlice) -> Resource {
    let ports = |protocol: &str| {
        let ports = declared.ports.iter().filter(|(_, _, of)| of == protocol);
        ports.map(|(name, port, _)| (name.clone(), *port)).collect()
    };
    Resource::Endpoints(snapshot::EndpointSlice {
        service,
        ports: ports("TCP"),
        udp: ports("UDP"),
        endpoints: declared.endpoints.clone(),
    })
}

/// Converts CA certificates.
pub(crate) fn trust_bundle(certificates: &[Vec<u8>], revocations: &[Vec<u8>]) -> Resource {
    Resource::TrustBundle(snapshot::TrustBundle {
        certificates: certificates.to_vec(),
        revocations: revocations.to_vec(),
    })
}

/// Converts the public half of a TLS Secret.
pub(crate) fn certificate(declared: &Certificate) -> Resource {
    Resource::Certificate(snapshot::Certificate {
        chain: declared.chain.clone(),
        key_hash: declared.key_hash,
        dns_names: declared.dns_names.clone(),
        not_after: declared.not_after,
    })
}
