//! Translates GatewayParameters.

use std::time::Duration;

use meshgate_core::intent::{GatewayParameters, ServiceParameters, ServiceType};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::Parameters;

use super::check::Checker;
use super::duration::timeout;
use super::{code, pattern};
use crate::types::{self, GatewayServiceType, TrafficPolicy};

/// The minimum client timeout. A shorter one could close a connection before the client sends anything.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn parameters(item: types::GatewayParameters, check: &mut Checker) -> GatewayParameters {
    let spec = item.spec;
    let types::ClientTimeouts { request_headers, idle } = spec.timeouts;
    let trusted_proxies = spec.trusted_proxies.map(|ranges| trusted(&ranges, check).into());
    GatewayParameters {
        service: service(spec.service, check),
        parameters: Parameters {
            trusted_proxies,
            header_timeout: time("spec.timeouts.requestHeaders", request_headers.as_deref(), check),
            idle_timeout: time("spec.timeouts.idle", idle.as_deref(), check),
            access_log: spec.access_log,
        },
    }
}

fn service(service: types::ServiceParameters, check: &mut Checker) -> ServiceParameters {
    let service_type = service.kind.map(|kind| match kind {
        GatewayServiceType::LoadBalancer => ServiceType::LoadBalancer,
        GatewayServiceType::ClusterIP => ServiceType::ClusterIP,
        GatewayServiceType::Unsupported(other) => {
            check.unknown_value("spec.service.type", &other, GatewayServiceType::KNOWN);
            ServiceType::default()
        }
    });
    let class = service.load_balancer_class;
    check.optional("spec.service.loadBalancerClass", class.as_deref(), &pattern::QUALIFIED_NAME);
    if class.is_some() && service_type == Some(ServiceType::ClusterIP) {
        let message = "is not allowed with the type ClusterIP, which has no load balancer";
        check.refuse(code::CONFLICT, "spec.service.loadBalancerClass", message);
    }
    let any_node = service.external_traffic_policy.map(|policy| match policy {
        TrafficPolicy::Local => false,
        TrafficPolicy::Cluster => true,
        TrafficPolicy::Unsupported(other) => {
            check.unknown_value("spec.service.externalTrafficPolicy", &other, TrafficPolicy::KNOWN);
            false
        }
    });
    ServiceParameters { service_type, load_balancer_class: class, any_node }
}

fn trusted(ranges: &[String], check: &mut Checker) -> Vec<Cidr> {
    check.count("spec.trustedProxies", ranges.len(), 0, 64);
    let mut parsed = Vec::with_capacity(ranges.len());
    for (i, range) in ranges.iter().enumerate() {
        match range.parse() {
            Ok(range) => parsed.push(range),
            Err(message) => check.refuse(code::VALUE, &format!("spec.trustedProxies[{i}]"), message),
        }
    }
    parsed
}

fn time(field: &str, text: Option<&str>, check: &mut Checker) -> Option<Duration> {
    let time = timeout(field, text, check)?;
    if time < MIN_TIMEOUT {
        check.refuse(code::VALUE, field, format!("{time:?} is too short: 1s or more is allowed"));
    }
    Some(time)
}
