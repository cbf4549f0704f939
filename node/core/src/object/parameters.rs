//! GatewayParameters as declared.

use std::collections::BTreeMap;

use super::{ObjectKind, ObjectRef};
use crate::intent::{ObjectReference, ServiceParameters};
use crate::snapshot::{ExternalAccess, LabelSelector, MovedHosts, NetworkIdentity, Parameters};

/// A GatewayParameters object: overrides of the operator's configuration for one Gateway or class.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct GatewayParameters {
    /// `spec.service`.
    pub service: ServiceParameters,
    /// The settings that peers apply.
    pub parameters: Parameters,
    /// `headerRegexMatch` is `Full`, not `Partial`.
    pub full_header_match: Option<bool>,
    /// `spec.externalBackends`. It counts only in the parameters of a class.
    pub external: ExternalAccess,
    /// `spec.ingress`, which only an IngressClass uses.
    pub ingress: IngressParameters,
    /// `spec.defaultPolicy.name`: a RoutePolicy in the namespace of these parameters.
    pub default_policy: Option<String>,
    /// The object is deleted or invalid. References to it do not resolve, but its last `default_policy` still applies.
    pub is_placeholder: bool,
    /// `spec.trustedHops`.
    pub trusted_hops: Option<u32>,
    /// `spec.accessLogFields`.
    pub log_fields: Vec<String>,
    /// `spec.generateRequestID`.
    pub generates_request_id: Option<bool>,
    /// `spec.nodeSelector`.
    pub node_selector: Option<LabelSelector>,
    /// `spec.networkPolicy`.
    pub network_identity: Option<NetworkIdentity>,
}

impl GatewayParameters {
    /// The `default_policy` of a placeholder for parameters that were never read. No policy can have this name, so it
    /// closes the class.
    pub const UNKNOWN_POLICY: &str = "(unknown)";

    /// Whether these parameters limit where their Gateways run, or which pods they reach.
    pub fn confines_gateways(&self) -> bool {
        self.node_selector.is_some() || self.network_identity.is_some()
    }

    /// Returns these parameters, with unset fields taken from `others`. The Service's name and address are never taken,
    /// because only one Service can have them. `external` is always taken. The fields that become a Gateway's
    /// [options](crate::resource::GatewayOptions) are not merged here, because each has a rule of its own.
    #[must_use]
    pub(crate) fn over(self, others: &GatewayParameters) -> Self {
        let (service, parameters) = (&others.service, &others.parameters);
        let merged =
            |own: BTreeMap<String, String>, others: &BTreeMap<_, _>| others.clone().into_iter().chain(own).collect();
        GatewayParameters {
            service: ServiceParameters {
                service_type: self.service.service_type.or(service.service_type),
                load_balancer_class: self.service.load_balancer_class.or_else(|| service.load_balancer_class.clone()),
                any_node: self.service.any_node.or(service.any_node),
                labels: merged(self.service.labels, &service.labels),
                annotations: merged(self.service.annotations, &service.annotations),
                source_ranges: self.service.source_ranges.or_else(|| service.source_ranges.clone()),
                ..self.service
            },
            parameters: Parameters {
                trusted_proxies: self.parameters.trusted_proxies.or_else(|| parameters.trusted_proxies.clone()),
                header_timeout: self.parameters.header_timeout.or(parameters.header_timeout),
                idle_timeout: self.parameters.idle_timeout.or(parameters.idle_timeout),
                access_log: self.parameters.access_log.or(parameters.access_log),
                proxy_protocol: self.parameters.proxy_protocol.or_else(|| parameters.proxy_protocol.clone()),
                forward_client_certificate: self
                    .parameters
                    .forward_client_certificate
                    .or(parameters.forward_client_certificate),
                http3: self.parameters.http3.or(parameters.http3),
                allow_hidden_dot_segments: self
                    .parameters
                    .allow_hidden_dot_segments
                    .or(parameters.allow_hidden_dot_segments),
                preserve_header_case: self.parameters.preserve_header_case.or(parameters.preserve_header_case),
                ..self.parameters
            },
            full_header_match: self.full_header_match.or(others.full_header_match),
            external: others.external.clone(),
            is_placeholder: false,
            ..self
        }
    }
}

impl ObjectReference {
    /// The GatewayParameters that this reference names from the namespace `own`. `None` if it names another kind.
    pub(crate) fn parameters_object(&self, own: &str) -> Option<ObjectRef> {
        let kind = ObjectKind::GatewayParameters;
        self.intended_parameters_object(own).filter(|_| self.group == kind.group() && self.kind == kind.name())
    }

    /// The GatewayParameters that this reference means, even if its group or its kind is wrong. Such a mistake must not
    /// drop a `defaultPolicy`.
    pub fn intended_parameters_object(&self, own: &str) -> Option<ObjectRef> {
        let kind = ObjectKind::GatewayParameters;
        let is_kind = self.group == kind.group() || self.kind == kind.name();
        is_kind.then(|| ObjectRef::new(kind, self.namespace.as_deref().unwrap_or(own), &self.name))
    }
}

/// What the flags of an ingress-nginx controller set for all of its Ingresses. An operator chooses these objects by
/// naming the parameters in an IngressClass, so they need no ReferenceGrant.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct IngressParameters {
    /// `configMap`: the controller's ConfigMap.
    pub config_map: Option<ObjectRef>,
    /// `tcpServices`: the ConfigMap that maps TCP ports to Services.
    pub tcp_services: Option<ObjectRef>,
    /// `udpServices`: the ConfigMap that maps UDP ports to Services.
    pub udp_services: Option<ObjectRef>,
    /// `defaultCertificate`: the Secret for hosts that have no certificate, and for clients without SNI.
    pub default_certificate: Option<ObjectRef>,
    /// `sslPassthrough` is false, so the `ssl-passthrough` annotation has no effect.
    pub terminates_all: bool,
    /// `defaultBackend`: the Service for requests that match no path, and for error pages.
    pub default_backend: Option<ObjectRef>,
    /// `authServices`: the Services that `auth-url` may name from any namespace.
    pub auth_services: Vec<ObjectRef>,
    /// `tlsOffloaded`.
    pub is_tls_offloaded: bool,
    /// `movedHosts`.
    pub moved_hosts: Option<MovedHosts>,
}

impl IngressParameters {
    /// All objects that are named.
    pub(crate) fn references(&self) -> impl Iterator<Item = &ObjectRef> {
        [&self.config_map, &self.tcp_services, &self.udp_services, &self.default_certificate, &self.default_backend]
            .into_iter()
            .flatten()
            .chain(&self.auth_services)
    }
}
