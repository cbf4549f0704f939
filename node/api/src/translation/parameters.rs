//! Translates GatewayParameters.

use std::collections::BTreeMap;
use std::time::Duration;

use meshgate_core::intent::{ServiceParameters, ServiceType};
use meshgate_core::object::{GatewayParameters, IngressParameters, ObjectKind, ObjectRef};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{CertificateForwarding, ExternalAccess, Parameters, ProxyProtocol};

use super::check::{Checker, quote};
use super::duration::timeout;
use super::{code, confinement, decode, moved_hosts, pattern, strict};
use crate::types::parameters::{
    self as types, ForwardClientCertificate, GatewayServiceType, HeaderRegexMatch, MAX_ITEMS, ProxyProtocolMode,
    TrafficPolicy,
};

/// The minimum client timeout. A shorter one could close a connection before the client sends anything.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn parameters(value: serde_json::Value, check: &mut Checker) -> Option<GatewayParameters> {
    // A rejection's message lists the mistakes in deferred fields before the unknown fields.
    let mut decoding = check.trial();
    let object = decode::<types::GatewayParameters>(value, &mut decoding);
    let parameters = object.as_ref().map(|object| deferred_fields(&object.spec, check));
    check.adopt(decoding);
    let (spec, mut parameters) = (object?.spec, parameters?);
    let types::ClientTimeouts { request_headers, idle } = spec.timeouts;
    let trusted_proxies = spec.trusted_proxies.map(|all| ranges("spec.trustedProxies", &all, 0, check).into());
    let full_header_match = spec.header_regex_match.map(|how| {
        if let HeaderRegexMatch::Unsupported(other) = &how {
            check.unknown_value("spec.headerRegexMatch", other, HeaderRegexMatch::KNOWN);
        }
        how == HeaderRegexMatch::Full
    });
    parameters.service = service(spec.service, check);
    parameters.parameters = Parameters {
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
    };
    parameters.full_header_match = full_header_match;
    parameters.external = external(&spec.external_backends, check);
    ingress(&spec.ingress, &mut parameters.ingress, check);
    parameters.default_policy = spec.default_policy.map(|policy| {
        check.text("spec.defaultPolicy.name", &policy.name, &pattern::SUBDOMAIN);
        policy.name
    });
    Some(parameters)
}

/// Parameters with only the fields that are decoded apart from their object.
fn deferred_fields(spec: &types::GatewayParametersSpec, check: &mut Checker) -> GatewayParameters {
    let mut parameters = GatewayParameters::default();
    let is_offloaded = strict::decode_nullable(
        "spec.ingress.tlsOffloaded",
        &spec.ingress.tls_offloaded,
        "must be true or false",
        check,
    );
    parameters.ingress.is_tls_offloaded = is_offloaded.unwrap_or(false);
    parameters.log_fields = log_fields(spec, check);
    parameters.generates_request_id =
        strict::decode_nullable("spec.generateRequestID", &spec.generate_request_id, "must be true or false", check);
    parameters.ingress.moved_hosts = moved_hosts::read(&spec.ingress.moved_hosts, check);
    parameters.node_selector = confinement::node_selector(spec, check);
    parameters.network_identity = confinement::network_identity(spec, check);
    parameters.trusted_hops = trusted_hops(spec, check);
    parameters
}

fn log_fields(spec: &types::GatewayParametersSpec, check: &mut Checker) -> Vec<String> {
    const FIELD: &str = "spec.accessLogFields";
    let fields =
        strict::decode_nullable(FIELD, &spec.access_log_fields, "must be a list of names", check).unwrap_or_default();
    let mut valid = Vec::new();
    check.count(FIELD, fields.len(), 0, MAX_ITEMS);
    for (index, field) in fields.into_iter().enumerate().take(MAX_ITEMS) {
        if !meshgate_core::log_fields::is_field(&field) {
            let message = format!(
                "{} is left out: expected a field of the access log, or http_ and a request header's name, such as \
                 http_x_request_id. Authorization and Cookie cannot be logged",
                quote(&field)
            );
            check.error(code::VALUE, &format!("{FIELD}[{index}]"), message);
        } else if !valid.contains(&field) {
            valid.push(field);
        }
    }
    valid
}

fn trusted_hops(spec: &types::GatewayParametersSpec, check: &mut Checker) -> Option<u32> {
    const FIELD: &str = "spec.trustedHops";
    let hops = strict::decode_nullable(FIELD, &spec.trusted_hops, "must be a whole number", check)?;
    if spec.trusted_proxies.as_ref().is_none_or(Vec::is_empty) {
        check.refuse(code::CONFLICT, FIELD, "needs trustedProxies, with the addresses of the nearest proxy");
    }
    check.number(FIELD, Some(hops), types::TRUSTED_HOPS)
}

fn external(spec: &types::ExternalBackends, check: &mut Checker) -> ExternalAccess {
    const RANGES: &str = "spec.externalBackends.allowedRanges";
    if !spec.enabled && !spec.allowed_ranges.is_empty() {
        check.warn(code::CONFLICT, RANGES, "is ignored: it needs spec.externalBackends.enabled");
    }
    ExternalAccess { enabled: spec.enabled, allowed_ranges: ranges(RANGES, &spec.allowed_ranges, 0, check) }
}

fn ingress(spec: &types::IngressParameters, ingress: &mut IngressParameters, check: &mut Checker) {
    let own = check.object.as_ref().map(|object| object.namespace.to_string()).unwrap_or_default();
    check.count("spec.ingress.authServices", spec.auth_services.len(), 0, MAX_ITEMS);
    let mut named = |kind, field: &str, to: &types::NamespacedName| {
        check.optional(&format!("spec.ingress.{field}.namespace"), to.namespace.as_deref(), &pattern::LABEL);
        check.text(&format!("spec.ingress.{field}.name"), &to.name, &pattern::OBJECT_NAME);
        ObjectRef::new(kind, to.namespace.as_deref().unwrap_or(&own), &to.name)
    };
    let services = spec.auth_services.iter().enumerate();
    let auth_services = services.map(|(i, to)| named(ObjectKind::Service, &format!("authServices[{i}]"), to)).collect();
    let mut optional = |kind, field, to: &Option<_>| to.as_ref().map(|to| named(kind, field, to));
    ingress.config_map = optional(ObjectKind::ConfigMap, "configMap", &spec.config_map);
    ingress.tcp_services = optional(ObjectKind::ConfigMap, "tcpServices", &spec.tcp_services);
    ingress.udp_services = optional(ObjectKind::ConfigMap, "udpServices", &spec.udp_services);
    ingress.default_certificate = optional(ObjectKind::Secret, "defaultCertificate", &spec.default_certificate);
    ingress.terminates_all = spec.ssl_passthrough == Some(false) || ingress.is_tls_offloaded;
    ingress.default_backend = optional(ObjectKind::Service, "defaultBackend", &spec.default_backend);
    ingress.auth_services = auth_services;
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
    check.count(field, entries.len(), 0, MAX_ITEMS);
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
    check.count(field, ranges.len(), min, MAX_ITEMS);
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
