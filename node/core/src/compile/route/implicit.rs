//! Decides which ports of a Service get an implicit route. The table of each peer builds the routes.

use std::collections::BTreeSet;

use crate::compile::objects::convert::is_plaintext_http;
use crate::compile::world::World;
use crate::compile::{AmbientMode, codes};
use crate::intent::ServicePort;
use crate::object::{Finding, Meta, Object, ObjectKind, Service, Spec};
use crate::snapshot::{Frontend, Key, Kind};

/// The field that findings name.
const FIELD: &str = "metadata.labels[\"meshgate.dev/http\"]";

/// The first words of port names that mean HTTP without TLS.
const HTTP_WORDS: [&str; 4] = ["http", "http2", "h2c", "grpc"];
/// Later words that contradict them, as in `grpc-tls`.
const TLS_WORDS: [&str; 4] = ["tls", "mtls", "ssl", "https"];
/// The word in the port name of a forward proxy, whose CONNECT requests and absolute targets no route passes on.
const PROXY_WORD: &str = "proxy";
const HTTPS_PORT: u16 = 443;

fn label(object: &Object) -> Option<&str> {
    object.meta.labels.get(Frontend::HTTP_LABEL)
}

/// Whether an object's own label asks for implicit routes.
pub(crate) fn is_enabled(object: &Object) -> bool {
    label(object) == Some("enabled")
}

/// The ports that get an implicit route. The Service's label wins over that of its namespace.
pub(crate) fn ports(world: &World, object: &Object) -> BTreeSet<u16> {
    let Spec::Service(service) = &object.spec else { return BTreeSet::new() };
    let labeled = match label(object) {
        Some(_) => Some(object),
        None => world.objects.get(ObjectKind::Namespace, "", &object.meta.object.namespace),
    };
    if !labeled.is_some_and(is_enabled) {
        return BTreeSet::new();
    }
    http_ports(world, &object.meta, service).unwrap_or_default()
}

/// What is wrong with the label of a namespace or Service.
pub(crate) fn finding(world: &World, ambient: AmbientMode, object: &Object) -> Option<Finding> {
    let name = &object.meta.object;
    let value = label(object).filter(|value| *value != "disabled")?;
    if !is_enabled(object) {
        let shown: String = value.chars().take(63).collect();
        let message = format!("{shown:?} is not known, so disabled applies; use enabled or disabled");
        return Some(codes::HTTP_LABEL_UNKNOWN.at(name, FIELD, message));
    }
    let cause = match &object.spec {
        _ if ambient == AmbientMode::Disabled => "the ambient mesh is not enabled",
        Spec::Service(service) => http_ports(world, &object.meta, service).err()?,
        _ => return None,
    };
    Some(codes::HTTP_LABEL_UNUSED.at(name, FIELD, format!("has no effect, because {cause}")))
}

/// The ports on which clients are known to send HTTP without TLS, or the reason why none can have a route.
fn http_ports(world: &World, meta: &Meta, service: &Service) -> Result<BTreeSet<u16>, &'static str> {
    if service.headless || service.external_name.is_some() {
        return Err("the Service has no cluster IP");
    }
    if service.internal_local {
        return Err("a route treats internalTrafficPolicy: Local only as a preference");
    }
    if service.proxy_protocol {
        return Err("its pods expect the PROXY protocol");
    }
    if !service.exposure.reserved.is_empty() {
        return Err("the Service belongs to a Gateway");
    }
    let key = Key::new(Kind::Service, &meta.object.namespace, &meta.object.name);
    let plain = service.ports.iter().filter(|port| is_http(port) && world.policies.of(&key, port).is_none());
    let ports = BTreeSet::from_iter(plain.map(|port| port.port));
    if ports.is_empty() {
        return Err(
            "no port is known to speak HTTP without TLS; give one appProtocol: http or grpc, and no proxy in its name",
        );
    }
    Ok(ports)
}

fn is_http(port: &ServicePort) -> bool {
    if port.protocol != "TCP" || port.name.split('-').any(|word| word == PROXY_WORD) {
        return false;
    }
    if let Some(protocol) = &port.app_protocol {
        return is_plaintext_http(Some(protocol)) || HTTP_WORDS.iter().any(|word| word.eq_ignore_ascii_case(protocol));
    }
    let mut words = port.name.split('-');
    port.port != HTTPS_PORT
        && words.next().is_some_and(|word| HTTP_WORDS.contains(&word))
        && !words.any(|word| TLS_WORDS.contains(&word))
}
