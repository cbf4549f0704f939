//! Translates XBackend.

use std::net::IpAddr;

use meshgate_core::intent::{BackendTlsPolicy, ObjectReference, XBackend, XBackendDestination};
use meshgate_core::snapshot::AppProtocol;

use super::backend_tls::validation;
use super::check::{Checker, quote};
use super::gateway_tls::reference;
use super::session::session;
use super::{code, pattern};
use crate::types::experimental::{self, EndpointSelector, ExternalHostname, XBackendTls};

/// The protocols, each with the HTTP version that it selects.
const PROTOCOLS: [(&str, Option<AppProtocol>); 8] = [
    ("TCP", None),
    ("HTTP", Some(AppProtocol::Http1)),
    ("HTTP11", Some(AppProtocol::Http1)),
    ("WSS", Some(AppProtocol::Http1)),
    ("HTTP2", Some(AppProtocol::H2c)),
    ("H2C", Some(AppProtocol::H2c)),
    ("GRPC", Some(AppProtocol::H2c)),
    ("MCP", None),
];

pub(super) fn backend(backend: experimental::XBackend, check: &mut Checker) -> XBackend {
    let spec = backend.spec;
    let types = [("ExternalHostname", true), ("EndpointSelector", false)];
    if let Some(is_host) = check.required_choice("spec.type", spec.kind.as_deref(), &types) {
        let (host, pods) = (spec.external_hostname.is_some(), spec.endpoint_selector.is_some());
        check.set_only_with("spec.externalHostname", host, "type: ExternalHostname", is_host);
        check.set_only_with("spec.endpointSelector", pods, "type: EndpointSelector", !is_host);
        if is_host && spec.session_persistence.is_some() {
            check.refuse(code::CONFLICT, "spec.sessionPersistence", "is allowed only with type: EndpointSelector");
        }
    }
    let mut invalid = Vec::new();
    let session = spec.session_persistence.map(|item| session("spec", item, &mut invalid, check));
    let mut unsupported = invalid
        .into_iter()
        .next()
        .map(|(field, value)| (format!("spec.{field}"), format!("{value} is not valid here")));
    let mut note = |field: &str, reason: &str| unsupported = Some((field.to_owned(), reason.to_owned()));
    let port = match spec.port.map(|port| port.number) {
        Some(Some(number)) => check.port("spec.port.number", number),
        // The CRD allows this, but has no other way to name a port.
        Some(None) => {
            note("spec.port.number", "is missing; set it to the backend's port");
            1
        }
        None => check.required_port("spec.port.number", 0),
    };
    let (tls, client_certificate) = spec.tls.map(|item| tls(item, check)).unwrap_or_default();
    let app = check.choice("spec.protocol", spec.protocol.as_deref(), &PROTOCOLS).flatten();
    match (spec.protocol.as_deref(), tls.is_some()) {
        (Some("H2C"), true) => check.refuse(code::CONFLICT, "spec.protocol", "H2C is not allowed with TLS: use HTTP2"),
        (Some(name @ ("HTTP2" | "WSS")), false) => {
            check.refuse(code::CONFLICT, "spec.protocol", format!("{name} needs TLS: set spec.tls"));
        }
        (Some("MCP"), _) => {
            note("spec.protocol", "MCP is not supported; use HTTP, which forwards its requests as they are")
        }
        _ => {}
    }
    let destination = match (spec.external_hostname, spec.endpoint_selector) {
        (Some(host), _) => hostname(host, check),
        (None, Some(selector)) => pods(selector, check),
        (None, None) => XBackendDestination::Hostname(String::new()),
    };
    XBackend { destination, port, app, tls, client_certificate, session, unsupported }
}

fn hostname(ExternalHostname { hostname }: ExternalHostname, check: &mut Checker) -> XBackendDestination {
    const FIELD: &str = "spec.externalHostname.hostname";
    check.text(FIELD, &hostname, &pattern::PRECISE_HOSTNAME);
    if hostname.parse::<IpAddr>().is_ok() || hostname.ends_with(".cluster.local") {
        let message = format!("{} is not allowed: must be a DNS name outside the cluster", quote(&hostname));
        check.refuse(code::VALUE, FIELD, message);
    }
    XBackendDestination::Hostname(hostname)
}

fn pods(selector: EndpointSelector, check: &mut Checker) -> XBackendDestination {
    const FIELD: &str = "spec.endpointSelector.matchLabels";
    if selector.match_labels.is_none() {
        check.refuse(code::REQUIRED, FIELD, "is required: the labels of the pods");
    }
    let labels = selector.match_labels.unwrap_or_default();
    check.count(FIELD, labels.len(), 0, 64);
    labels.keys().for_each(|key| check.text(FIELD, key, &pattern::METADATA_KEY));
    XBackendDestination::Pods(labels)
}

/// The validation of the backend's certificate, and the client certificate.
fn tls(tls: XBackendTls, check: &mut Checker) -> (Option<BackendTlsPolicy>, Option<ObjectReference>) {
    const CLIENT: &str = "spec.tls.clientCertificateRef";
    const VALIDATION: &str = "spec.tls.validation";
    let modes = [("None", (false, false)), ("ServerOnly", (true, false)), ("ClientAndServer", (true, true))];
    if let Some((server, client)) = check.required_choice("spec.tls.mode", tls.mode.as_deref(), &modes) {
        check.set_only_with(VALIDATION, tls.validation.is_some(), "the modes ServerOnly and ClientAndServer", server);
        check.set_only_with(CLIENT, tls.client_certificate_ref.is_some(), "mode: ClientAndServer", client);
    }
    (
        tls.validation.map(|item| validation(VALIDATION, item, check)),
        tls.client_certificate_ref.map(|item| reference(CLIENT, item, "Secret", check)),
    )
}
