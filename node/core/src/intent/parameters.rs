//! Parameters of Gateways, as declared.

use serde::{Deserialize, Serialize};

use crate::snapshot::Parameters;

/// A GatewayParameters object: overrides of the operator's configuration for one Gateway or class.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GatewayParameters {
    /// `spec.service`.
    pub service: ServiceParameters,
    /// The settings that peers apply.
    pub parameters: Parameters,
}

/// Settings for the Service that is created for a Gateway. `None` keeps the operator's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceParameters {
    /// `type`.
    pub service_type: Option<ServiceType>,
    /// `loadBalancerClass`.
    pub load_balancer_class: Option<String>,
    /// `externalTrafficPolicy` is `Cluster`, not `Local`.
    pub any_node: Option<bool>,
}

/// The type of a Gateway's Service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceType {
    /// The Gateway's address is the load balancer's, or the cluster IP until one is assigned.
    #[default]
    LoadBalancer,
    /// The Gateway's address is the Service's cluster IP.
    ClusterIP,
}

impl GatewayParameters {
    /// Returns these parameters, with unset fields taken from `others`.
    #[must_use]
    pub fn over(self, others: &GatewayParameters) -> Self {
        let (service, parameters) = (&others.service, &others.parameters);
        GatewayParameters {
            service: ServiceParameters {
                service_type: self.service.service_type.or(service.service_type),
                load_balancer_class: self.service.load_balancer_class.or_else(|| service.load_balancer_class.clone()),
                any_node: self.service.any_node.or(service.any_node),
            },
            parameters: Parameters {
                trusted_proxies: self.parameters.trusted_proxies.or_else(|| parameters.trusted_proxies.clone()),
                header_timeout: self.parameters.header_timeout.or(parameters.header_timeout),
                idle_timeout: self.parameters.idle_timeout.or(parameters.idle_timeout),
                access_log: self.parameters.access_log.or(parameters.access_log),
            },
        }
    }
}
