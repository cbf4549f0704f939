//! Translates GatewayParameters.

use std::collections::BTreeMap;
use std::time::Duration;

use meshgate_core::intent::{
    GatewayParameters, IngressParameters, ObjectKind, ObjectRef, ServiceParameters, ServiceType,
};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{CertificateForwarding, ExternalAccess, Parameters, ProxyProtocol};

use super::check::{Checker, quote};
use super::duration::timeout;
use super::{code, pattern};
use crate::types::{
    self, ForwardClientCertificate, GatewayServiceType, HeaderRegexMatch, ProxyProtocolMode, TrafficPolicy,
};

/// The minimum client timeout. A shorter one could close a connection before the client sends anything.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The most proxies in front of a Gateway.
const MAX_HOPS: u32 = 16;

const MAX_LOG_FIELDS: usize = 64;

/// Moves the fields that the released type lacks into the extensions, and returns the rest of the object.
pub(super) fn take_extensions(mut value: serde_json::Value, check: &mut Checker) -> serde_json::Value {
    take_tls_offloaded(&mut value, check);
    take_log_fields(&mut value, check);
    super::moved_hosts::take(&mut value, check);
    super::confinement::take(&mut value, check);
    take_trusted_hops(value, check)
}

fn take_log_fields(value: &mut serde_json::Value, check: &mut Checker) {
    const FIELD: &str = "spec.accessLogFields";
    let spec = value.get_mut("spec").and_then(|spec| spec.as_object_mut());
    let Some(list) = spec.and_then(|spec| spec.remove("accessLogFields")).filter(|list| !list.is_null()) else {
        return;
    };
    let Ok(fields) = serde_json::from_value::<Vec<String>>(list) else {
        return check.refuse(code::TYPE, FIELD, "must be a list of names");
    };
    check.count(FIELD, fields.len(), 0, MAX_LOG_FIELDS);
    for (index, field) in fields.into_iter().enumerate().take(MAX_LOG_FIELDS) {
        if !meshgate_core::log_fields::is_field(&field) {
            let message = format!(
                "{} is left out: expected a field of the access log, or http_ and a request header's name, such as \
                 http_x_request_id. Authorization and Cookie cannot be logged",
                super::check::quote(&field)
            );
            check.error(code::VALUE, &format!("{FIELD}[{index}]"), message);
        } else if !check.extensions.log_fields.contains(&field) {
            check.extensions.log_fields.push(field);
        }
    }
}

fn take_tls_offloaded(value: &mut serde_json::Value, check: &mut Checker) {
    let ingress = value.pointer_mut("/spec/ingress").and_then(|ingress| ingress.as_object_mut());
    match ingress.and_then(|ingress| ingress.remove("tlsOffloaded")) {
        None | Some(serde_json::Value::Null) => {}
        Some(serde_json::Value::Bool(is_offloaded)) => check.extensions.is_tls_offloaded = is_offloaded,
        Some(_) => check.refuse(code::TYPE, "spec.ingress.tlsOffloaded", "must be true or false"),
    }
}

fn take_trusted_hops(mut value: serde_json::Value, check: &mut Checker) -> serde_json::Value {
    const FIELD: &str = "spec.trustedHops";
    let spec = value.get_mut("spec").and_then(|spec| spec.as_object_mut());
    let Some(hops) = spec.and_then(|spec| spec.remove("trustedHops")).filter(|hops| !hops.is_null()) else {
        return value;
    };
    if !hops.is_i64() {
        check.refuse(code::TYPE, FIELD, "must be a whole number");
    } else if value["spec"]["trustedProxies"].as_array().is_none_or(Vec::is_empty) {
        check.refuse(code::CONFLICT, FIELD, "needs trustedProxies, with the addresses of the nearest proxy");
    }
    check.extensions.trusted_hops = check.number(FIELD, hops.as_i64(), 1..=MAX_HOPS);
    value
}

pub(super) fn parameters(item: types::GatewayParameters, check: &mut Checker) -> GatewayParameters {
    let spec = item.spec;
    let types::ClientTimeouts { request_headers, idle } = spec.timeouts;
    let trusted_proxies = spec.trusted_proxies.map(|all| ranges("spec.trustedProxies", &all, 0, check).into());
    let full_header_match = spec.header_regex_match.map(|how| {
        if let HeaderRegexMatch::Unsupported(other) = &how {
            check.unknown_value("spec.headerRegexMatch", other, HeaderRegexMatch::KNOWN);
        }
        how == HeaderRegexMatch::Full
    });
    GatewayParameters {
        service: service(spec.service, check),
        parameters: Parameters {
            trusted_proxies,
            header_timeout: time("spec.timeouts.requestHeaders", request_headers.as_deref(), check),
            idle_timeout: time("spec.timeouts.idle", idle.as_deref(), check),
            access_log: spec.access_log,
            proxy_protocol: spec.proxy_protocol.map(|declared| proxy_protocol(declared, check)),
            http3: spec.http3,
            allow_hidden_dot_segments: spec.allow_hidden_dot_segments,
            preserve_header_case: spec.preserve_header_case,
            traffic: None,
            tracing: None,
            forward_client_certificate: spec.forward_client_certificate.map(|what| forwarding(what, check)),
        },
        full_header_match,
        external: external(&spec.external_backends, check),
        ingress: ingress(&spec.ingress, check),
        default_policy: spec.default_policy.map(|policy| {
            check.text("spec.defaultPolicy.name", &policy.name, &pattern::SUBDOMAIN);
            policy.name
        }),
        is_placeholder: false,
    }
}

fn external(spec: &types::ExternalBackends, check: &mut Checker) -> ExternalAccess {
    const RANGES: &str = "spec.externalBackends.allowedRanges";
    if !spec.enabled && !spec.allowed_ranges.is_empty() {
        check.warn(code::CONFLICT, RANGES, "is ignored: it needs spec.externalBackends.enabled");
    }
    ExternalAccess { enabled: spec.enabled, allowed_ranges: ranges(RANGES, &spec.allowed_ranges, 0, check) }
}

fn ingress(spec: &types::IngressParameters, check: &mut Checker) -> IngressParameters {
    let own = check.object.as_ref().map(|object| object.namespace.to_string()).unwrap_or_default();
    let is_tls_offloaded = check.extensions.is_tls_offloaded;
    check.count("spec.ingress.authServices", spec.auth_services.len(), 0, 64);
    let mut named = |kind, field: &str, to: &types::NamespacedName| {
        check.optional(&format!("spec.ingress.{field}.namespace"), to.namespace.as_deref(), &pattern::LABEL);
        check.text(&format!("spec.ingress.{field}.name"), &to.name, &pattern::OBJECT_NAME);
        ObjectRef::new(kind, to.namespace.as_deref().unwrap_or(&own), &to.name)
    };
    let services = spec.auth_services.iter().enumerate();
    let auth_services = services.map(|(i, to)| named(ObjectKind::Service, &format!("authServices[{i}]"), to)).collect();
    let mut optional = |kind, field, to: &Option<_>| to.as_ref().map(|to| named(kind, field, to));
    IngressParameters {
        config_map: optional(ObjectKind::ConfigMap, "configMap", &spec.config_map),
        tcp_services: optional(ObjectKind::ConfigMap, "tcpServices", &spec.tcp_services),
        udp_services: optional(ObjectKind::ConfigMap, "udpServices", &spec.udp_services),
        default_certificate: optional(ObjectKind::Secret, "defaultCertificate", &spec.default_certificate),
        terminates_all: spec.ssl_passthrough == Some(false) || is_tls_offloaded,
        default_backend: optional(ObjectKind::Service, "defaultBackend", &spec.default_backend),
        auth_services,
    }
}

fn service(service: types::ServiceParameters, check: &mut Checker) -> ServiceParameters {
    let service_type = service.kind.map(|kind| match kind {
        GatewayServiceType::LoadBalancer => ServiceType::LoadBalancer,
        GatewayServiceType::ClusterIP => ServiceType::ClusterIP,
        GatewayServiceType::NodePort => ServiceType::NodePort,
        GatewayServiceType::Unsupported(other) => {
            check.unknown_value("spec.service.type", &other, GatewayServiceType::KNOWN);
            ServiceType::default()
        }
    });
    let class = service.load_balancer_class;
    check.optional("spec.service.loadBalancerClass", class.as_deref(), &pattern::QUALIFIED_NAME);
    let load_balancer_ip = service.load_balancer_ip.and_then(|text| {
        let refuse = |_: &_| {
            check.refuse(code::VALUE, "spec.service.loadBalancerIP", format!("{} is not an IP address", quote(&text)))
        };
        text.parse().inspect_err(refuse).ok()
    });
    let source_ranges =
        service.load_balancer_source_ranges.map(|all| ranges("spec.service.loadBalancerSourceRanges", &all, 0, check));
    if let Some(kind) = service_type.filter(|kind| *kind != ServiceType::LoadBalancer) {
        let of_load_balancers = [
            ("loadBalancerClass", class.is_some()),
            ("loadBalancerIP", load_balancer_ip.is_some()),
            ("loadBalancerSourceRanges", source_ranges.as_ref().is_some_and(|ranges| !ranges.is_empty())),
        ];
        for (field, _) in of_load_balancers.into_iter().filter(|(_, set)| *set) {
            let message = format!("is not allowed with the type {kind:?}, which has no load balancer");
            check.refuse(code::CONFLICT, &format!("spec.service.{field}"), message);
        }
    }
    check.optional("spec.service.name", service.name.as_deref(), &pattern::SERVICE_NAME);
    metadata("spec.service.labels", &service.labels, &pattern::LABEL_VALUE, check);
    metadata("spec.service.annotations", &service.annotations, &pattern::ANNOTATION_VALUE, check);
    let any_node = service.external_traffic_policy.map(|policy| match policy {
        TrafficPolicy::Local => false,
        TrafficPolicy::Cluster => true,
        TrafficPolicy::Unsupported(other) => {
            check.unknown_value("spec.service.externalTrafficPolicy", &other, TrafficPolicy::KNOWN);
            false
        }
    });
    ServiceParameters {
        service_type,
        load_balancer_class: class,
        any_node,
        name: service.name,
        labels: service.labels,
        annotations: service.annotations,
        load_balancer_ip,
        source_ranges,
        keep_without_ingresses: service.keep_without_ingresses,
    }
}

/// Validates labels or annotations, because the API server would reject the whole Service for one bad entry.
fn metadata(field: &str, entries: &BTreeMap<String, String>, values: &pattern::StringConstraints, check: &mut Checker) {
    check.count(field, entries.len(), 0, 64);
    for (key, value) in entries {
        check.text(field, key, &pattern::METADATA_KEY);
        check.optional(
            &format!("{field}[{}]", quote(key)),
            Some(value.as_str()).filter(|value| !value.is_empty()),
            values,
        );
    }
}

fn forwarding(declared: ForwardClientCertificate, check: &mut Checker) -> CertificateForwarding {
    match declared {
        ForwardClientCertificate::Disabled => CertificateForwarding::Disabled,
        ForwardClientCertificate::Leaf => CertificateForwarding::Leaf,
        ForwardClientCertificate::Chain => CertificateForwarding::Chain,
        ForwardClientCertificate::Unsupported(other) => {
            check.unknown_value("spec.forwardClientCertificate", &other, ForwardClientCertificate::KNOWN);
            CertificateForwarding::Leaf
        }
    }
}

fn proxy_protocol(declared: types::ProxyProtocol, check: &mut Checker) -> ProxyProtocol {
    const MODE: &str = "spec.proxyProtocol.mode";
    let from = declared.from.unwrap_or_else(|| vec!["0.0.0.0/0".to_owned(), "::/0".to_owned()]);
    let from = ranges("spec.proxyProtocol.from", &from, 1, check).into();
    match declared.mode {
        Some(ProxyProtocolMode::Required) => return ProxyProtocol { from, optional: false },
        Some(ProxyProtocolMode::Optional) => return ProxyProtocol { from, optional: true },
        Some(ProxyProtocolMode::Disabled) => {}
        Some(ProxyProtocolMode::Unsupported(other)) => check.unknown_value(MODE, &other, ProxyProtocolMode::KNOWN),
        None => check.refuse(code::REQUIRED, MODE, format!("is required: {}", ProxyProtocolMode::KNOWN.join(", "))),
    }
    ProxyProtocol::default()
}

fn ranges(field: &str, ranges: &[String], min: usize, check: &mut Checker) -> Vec<Cidr> {
    check.count(field, ranges.len(), min, 64);
    parse_ranges(field, ranges, check)
}

/// Parses a list of addresses and CIDR ranges.
pub(super) fn parse_ranges(field: &str, ranges: &[String], check: &mut Checker) -> Vec<Cidr> {
    let mut parsed = Vec::with_capacity(ranges.len());
    for (i, range) in ranges.iter().enumerate() {
        match range.parse() {
            Ok(range) => parsed.push(range),
            Err(message) => check.refuse(code::VALUE, &format!("{field}[{i}]"), message),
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
