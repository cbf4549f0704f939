//! meshgate's GatewayParameters, the target of a `parametersRef`. A test generates its CRD from these types.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::lenient::{self, or_default};
#[cfg(test)]
use super::schema::*;
use super::{Deferred, internal_structs, open_enum, schema_structs};
#[cfg(test)]
use super::{MAX_LABEL, MAX_NAME};

/// The most address ranges, labels, annotations, Services or log fields in one field.
pub(crate) const MAX_ITEMS: usize = 64;
pub(crate) const MAX_MOVED_HOSTS: usize = 10_000;
/// The number of proxies in front of a Gateway.
pub(crate) const TRUSTED_HOPS: RangeInclusive<u32> = 1..=16;
/// The longest address range.
#[cfg(test)]
const MAX_RANGE: usize = 49;

internal_structs! {
    struct GatewayParameters {
        spec: GatewayParametersSpec,
    }
}

schema_structs! {
    #[serde(default)]
    struct GatewayParametersSpec {
        /// The Service that meshgate creates for the Gateway. Applies only if gatewayAddresses uses the mode service.
        #[serde(deserialize_with = "or_default")]
        service: ServiceParameters,
        /// Address ranges of the proxies in front of the Gateway. Their X-Forwarded headers are trusted and appended
        /// to; those of all other clients are removed. An empty list trusts no one. A change applies to new
        /// connections.
        trusted_proxies: Option<Vec<String>> => [max_items(MAX_ITEMS), each(max_length(MAX_RANGE))],
        /// The number of proxies in front of the Gateway that add to X-Forwarded-For. The client is that many entries
        /// from its end. It needs trustedProxies, which then only has to contain the nearest proxy.
        trusted_hops: Deferred<i64> => [within(TRUSTED_HOPS)],
        /// Whether the Gateway's requests are logged, if meshgate is configured with an access log.
        access_log: Option<bool>,
        /// The fields of the access log for the Gateway's HTTP requests, in order. A name such as http_referer or
        /// http_x_request_id stands for a request header. By default, a line has all fields and no such header.
        access_log_fields: Deferred<Vec<String>> => [max_items(MAX_ITEMS), each(max_length(128))],
        /// Whether each HTTP request gets a random X-Request-ID before it is routed. It replaces a client's value, but
        /// not that of a trusted proxy. A change applies to new connections.
        #[serde(rename = "generateRequestID")]
        generate_request_id: Deferred<bool>,
        /// Timeouts for client connections, each at least 1s. A change applies to new connections.
        #[serde(deserialize_with = "or_default")]
        timeouts: ClientTimeouts,
        /// Whether TCP connections start with a PROXY protocol header (version 1 or 2). It replaces the peers'
        /// proxyProtocolFrom for this Gateway. A change applies to new connections.
        proxy_protocol: Option<ProxyProtocol>,
        /// How the regular expressions in header matches of HTTPRoutes and GRPCRoutes apply. Partial, the default,
        /// matches anywhere in the value. Full must match the whole value, as Argo Rollouts expects.
        header_regex_match: Option<HeaderRegexMatch>,
        /// If false, HTTP/3 is not advertised and the Service gets no UDP port for it, for load balancers that cannot
        /// mix TCP and UDP. It has an effect only if meshgate is configured with http3.
        http3: Option<bool>,
        /// Whether a path may hide a dot segment, as in a%2F..%2Fb or ..;x. By default it gets 400. If true, it is
        /// forwarded unless it could lead around an access rule or out of a rewritten prefix. The backend must then
        /// guard against path traversal itself. A change applies to new connections.
        allow_hidden_dot_segments: Option<bool>,
        /// Whether header names keep their case between HTTP/1.1 clients and HTTP/1.1 backends. By default they are
        /// sent in lower case. A change applies to new connections.
        preserve_header_case: Option<bool>,
        /// What backends get of a client certificate that a listener has verified (RFC 9440). Leaf sets the Client-Cert
        /// header, and Chain also sets Client-Cert-Chain. With either, these headers are removed from every client's
        /// requests. The default is Disabled. A change applies to new connections.
        forward_client_certificate: Option<ForwardClientCertificate>,
        /// Allows backends outside the cluster. It applies only in the parameters of a GatewayClass or an IngressClass.
        #[serde(deserialize_with = "or_default")]
        external_backends: ExternalBackends,
        /// Settings for all Ingresses of the IngressClass that names this object. They replace the flags of an
        /// ingress-nginx controller. The objects may be in any namespace and need no ReferenceGrant.
        #[serde(deserialize_with = "or_default")]
        ingress: IngressParameters,
        /// A RoutePolicy that applies to all routes of the Gateways or Ingresses that use these parameters. If a class
        /// and its Gateway both have one, both apply. While it does not exist, all requests get 500.
        default_policy: Option<DefaultPolicy>,
        /// Limits the Gateway to the nodes with these labels. Only they listen, and hold its keys. A node must match
        /// the selectors of both the Gateway and its class.
        #[cfg_attr(test, schemars(with = "serde_json::Value"))]
        node_selector: Deferred<LabelSelector> => [
            label_selector("node"),
            field("matchExpressions", max_items(32)),
            rule(
                "has(self.matchLabels) && size(self.matchLabels) > 0 || has(self.matchExpressions) && \
                 size(self.matchExpressions) > 0",
                "nodeSelector needs matchLabels or matchExpressions; to select all nodes, omit it",
            ),
        ],
        /// Applies the ingress rules of NetworkPolicies to the Gateway's traffic, as if it came from a pod with these
        /// labels. The class's value takes precedence over a Gateway's own.
        network_policy: Deferred<NetworkIdentity>,
    }

    #[serde(default)]
    struct ServiceParameters {
        /// LoadBalancer publishes the load balancer's address, NodePort the addresses of the nodes, and ClusterIP the
        /// cluster IP.
        #[serde(rename = "type")]
        kind: Option<GatewayServiceType>,
        /// The load balancer implementation to use. This field of a Service is immutable, so a change recreates the
        /// Service, which may get a different address.
        #[serde(deserialize_with = "lenient::text")]
        load_balancer_class: Option<String> => [
            matching(MAX_NAME, "^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?$"),
        ],
        /// Local, the default, sends traffic to the nodes that serve the Gateway and preserves client addresses. Use
        /// Cluster for load balancers that cannot select nodes; client addresses are then lost.
        external_traffic_policy: Option<TrafficPolicy>,
        /// The Service's name. No other Service in the namespace may have it. A change replaces the Service, which may
        /// get a different address. Gateways do not inherit it from their class.
        #[serde(deserialize_with = "lenient::text")]
        name: Option<String> => [matching(MAX_LABEL, "^[a-z]([-a-z0-9]*[a-z0-9])?$")],
        /// Labels of the Service. They are merged with those of the class and of the Gateway's spec.infrastructure,
        /// which wins.
        #[serde(deserialize_with = "or_default")]
        labels: BTreeMap<String, String> => [entries(MAX_ITEMS, MAX_LABEL)],
        /// Annotations of the Service, merged like the labels. Most load balancers are configured with them.
        #[serde(deserialize_with = "or_default")]
        annotations: BTreeMap<String, String> => [entries(MAX_ITEMS, 4096)],
        /// The address to request from the load balancer, unless the Gateway has spec.addresses. Gateways do not
        /// inherit it from their class.
        #[serde(rename = "loadBalancerIP", deserialize_with = "lenient::text")]
        load_balancer_ip: Option<String> => [max_length(45)],
        /// Address ranges of the clients that the load balancer admits. An empty list admits all.
        load_balancer_source_ranges: Option<Vec<String>> => [max_items(MAX_ITEMS), each(max_length(MAX_RANGE))],
        /// For an IngressClass. Keeps the Service, with the ports 80 and 443, and so its address, while the class has
        /// no Ingress.
        #[serde(deserialize_with = "or_default")]
        keep_without_ingresses: bool,
    } => [
        rule(
            "!has(self.loadBalancerClass) || !has(self.type) || self.type == 'LoadBalancer'",
            "loadBalancerClass is not allowed with the types ClusterIP and NodePort",
        ),
        rule(
            "!has(self.loadBalancerIP) || !has(self.type) || self.type == 'LoadBalancer'",
            "loadBalancerIP is not allowed with the types ClusterIP and NodePort",
        ),
        rule(
            "!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0 || !has(self.type) || \
             self.type == 'LoadBalancer'",
            "loadBalancerSourceRanges is not allowed with the types ClusterIP and NodePort",
        ),
    ]

    #[serde(default)]
    struct ClientTimeouts {
        /// Maximum time for a request's headers, and for a new connection's first bytes.
        #[serde(deserialize_with = "lenient::text")]
        request_headers: Option<String> => [duration()],
        /// How long an idle connection stays open before or between requests.
        #[serde(deserialize_with = "lenient::text")]
        idle: Option<String> => [duration()],
    }

    #[serde(default)]
    struct ProxyProtocol {
        /// Required closes a connection without the header. Optional also serves it, except on TCP listeners, where the
        /// client may send nothing. Disabled never reads a header.
        mode: Option<ProxyProtocolMode>,
        /// Address ranges that the mode applies to; by default, all addresses. A client in these ranges can claim any
        /// client address. From other addresses, no header is read.
        from: Option<Vec<String>> => [some_items(MAX_ITEMS), each(max_length(MAX_RANGE))],
    } => [required(&["mode"])]

    #[serde(default)]
    struct ExternalBackends {
        /// Whether ExternalName Services, XBackends and mirror targets outside the cluster are allowed, and whether an
        /// auth-url or an identity provider may have a private address.
        #[serde(deserialize_with = "or_default")]
        enabled: bool,
        /// Address ranges that are allowed although they are loopback, link-local, metadata, multicast or node
        /// addresses. The addresses of known pods and Services are never allowed.
        #[serde(deserialize_with = "or_default")]
        allowed_ranges: Vec<String> => [max_items(MAX_ITEMS), each(max_length(MAX_RANGE))],
    }

    #[serde(default)]
    struct IngressParameters {
        /// The ConfigMap of an ingress-nginx controller (--configmap). Its keys apply as they did there.
        config_map: Option<NamespacedName>,
        /// The ConfigMap that maps TCP ports to Services (--tcp-services-configmap).
        tcp_services: Option<NamespacedName>,
        /// The ConfigMap that maps UDP ports to Services (--udp-services-configmap).
        udp_services: Option<NamespacedName>,
        /// The TLS Secret for hosts that have no certificate, and for clients that send no server name
        /// (--default-ssl-certificate).
        default_certificate: Option<NamespacedName>,
        /// Whether the ssl-passthrough annotation applies. The default is true. Set it to false if the controller ran
        /// without --enable-ssl-passthrough.
        ssl_passthrough: Option<bool>,
        /// The Service for requests that match no path, and for error pages (--default-backend-service).
        default_backend: Option<NamespacedName>,
        /// The Services that the auth-url annotation may name from any namespace.
        #[serde(deserialize_with = "or_default")]
        auth_services: Vec<NamespacedName> => [max_items(MAX_ITEMS)],
        /// Whether the load balancer terminates TLS. Port 443 then takes plain HTTP, and its requests count as HTTPS.
        /// Client certificates and ssl-passthrough cannot work there.
        tls_offloaded: Deferred<bool>,
        /// Hosts that a Gateway serves at this class's address, in place of the Ingresses. They move without a change
        /// of DNS, and move back when they are removed from the list.
        moved_hosts: Deferred<MovedHosts>,
    }

    #[serde(default)]
    struct NamespacedName {
        /// Its namespace. The default is that of this object.
        #[serde(deserialize_with = "lenient::text")]
        namespace: Option<String> => [max_length(MAX_LABEL)],
        /// Its name.
        #[serde(deserialize_with = "or_default")]
        name: String => [text(MAX_NAME)],
    } => [required(&["name"])]

    #[serde(deny_unknown_fields)]
    struct MovedHosts {
        /// The name of a Gateway in the namespace of these parameters.
        gateway: String => [text(MAX_NAME)],
        /// The hosts as Ingresses name them. * stands for the rules without a host.
        hosts: Option<Vec<String>> => [max_items(MAX_MOVED_HOSTS), each(text(MAX_NAME))],
    }

    #[serde(default)]
    struct DefaultPolicy {
        /// Its name. It is in the namespace of this object.
        #[serde(deserialize_with = "or_default")]
        name: String => [text(MAX_NAME)],
    } => [required(&["name"])]

    #[serde(default)]
    struct NetworkIdentity {
        /// The labels of that pod's namespace, with its name in kubernetes.io/metadata.name.
        #[serde(deserialize_with = "or_default")]
        namespace_labels: BTreeMap<String, String>,
        /// The labels of that pod.
        #[serde(deserialize_with = "or_default")]
        pod_labels: BTreeMap<String, String>,
    }
}

open_enum! {
    /// `type` of a Gateway's Service.
    pub(crate) enum GatewayServiceType { LoadBalancer, ClusterIP, NodePort }
}

open_enum! {
    /// `externalTrafficPolicy` of a Gateway's Service.
    pub(crate) enum TrafficPolicy { Local, Cluster }
}

open_enum! {
    /// `spec.proxyProtocol.mode`.
    pub(crate) enum ProxyProtocolMode { Required, Optional, Disabled }
}

open_enum! {
    /// `spec.headerRegexMatch`.
    pub(crate) enum HeaderRegexMatch { Partial, Full }
}

open_enum! {
    /// `spec.forwardClientCertificate`.
    pub(crate) enum ForwardClientCertificate { Disabled, Leaf, Chain }
}
