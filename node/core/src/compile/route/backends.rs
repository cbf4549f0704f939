//! Resolves backend references to Service ports.

use crate::compile::codes::{self, Code};
use crate::compile::objects::convert;
use crate::compile::objects::grants::permitted;
use crate::compile::world::World;
use crate::intent::{BackendRef, ObjectKind, PortRef, Service, ServicePort};
use crate::snapshot::{BackendTarget, Key, Kind};

/// The kind of backend reference, which decides its field paths and cross-namespace rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceStyle {
    /// As in an HTTPRoute: `.name`, `.port`.
    Route,
    /// As in a route whose parents are all Services. Its clients can reach other Services directly anyway, so no
    /// ReferenceGrant is needed (GEP-1294, "Namespace boundaries").
    Mesh,
    /// As in an Ingress: `.service.name`, `.service.port.number`.
    Ingress,
}

/// Why a backend does not resolve.
#[derive(Debug)]
pub(crate) struct BackendError {
    /// The finding code.
    pub(crate) code: Code,
    /// The field path within the reference, with its leading dot.
    pub(crate) field: &'static str,
    /// Reason for the condition and the snapshot.
    pub(crate) reason: &'static str,
    /// The message for the user.
    pub(crate) message: String,
}

/// Resolves a backend reference. `from` is the kind and namespace of the referring object.
pub(crate) fn resolve(
    world: &World,
    from: (ObjectKind, &str),
    reference: &BackendRef,
    style: ReferenceStyle,
) -> Result<BackendTarget, BackendError> {
    let fields = Fields::of(style, reference.port.as_ref());
    let (namespace, name) = (reference.namespace.as_deref().unwrap_or(from.1), reference.name.as_str());
    let fail = |code, field, reason, message| BackendError { code, field, reason, message };
    if !reference.group.is_empty() || reference.kind != ObjectKind::Service.name() {
        let message = format!("a backend of kind {} is not supported; name a Service", reference.kind);
        return Err(fail(codes::BACKEND_KIND, fields.kind, "InvalidKind", message));
    }
    if style == ReferenceStyle::Ingress && namespace != from.1 {
        let message = format!("Service {namespace}/{name} is in another namespace, which an Ingress cannot refer to");
        return Err(fail(codes::BACKEND_NOT_PERMITTED, fields.namespace, "RefNotPermitted", message));
    }
    // Check permission first, so that findings reveal nothing about the other namespace.
    if style != ReferenceStyle::Mesh && !permitted(&world.objects, from, (ObjectKind::Service, namespace, name)) {
        let message = format!(
            "Service {namespace}/{name} is in another namespace; a ReferenceGrant in {namespace} must allow \
             {}s of {} to use it",
            from.0.name(),
            from.1
        );
        return Err(fail(codes::BACKEND_NOT_PERMITTED, fields.namespace, "RefNotPermitted", message));
    }
    let Some((meta, service)) = world.objects.service(namespace, name) else {
        let message = format!("Service {namespace}/{name} does not exist; create it or correct the name");
        return Err(fail(codes::BACKEND_NOT_FOUND, fields.name, "BackendNotFound", message));
    };
    if service.external_name.is_some() {
        let message = format!(
            "Service {namespace}/{name} is of type ExternalName, which could point anywhere; use a Service with \
             endpoints"
        );
        return Err(fail(codes::BACKEND_EXTERNAL_NAME, fields.name, "InvalidKind", message));
    }
    let port = port(service, from.0, reference.port.as_ref()).map_err(|problem| {
        let message = format!("Service {namespace}/{name} {problem}");
        fail(codes::BACKEND_PORT, fields.port, "BackendNotFound", message)
    })?;
    let service = Key { kind: Kind::Service, namespace: meta.object.namespace.clone(), name: meta.object.name.clone() };
    let over_tls = world.policies.of(&service, port).is_some();
    if let Some(app) = port.app_protocol.as_deref()
        && let Some(problem) = convert::app_protocol_error(from.0, app, over_tls)
    {
        let message = format!("port {} of {service} has the appProtocol {app}, {problem}", port.port);
        return Err(fail(codes::BACKEND_APP_PROTOCOL, fields.port, "UnsupportedProtocol", message));
    }
    Ok(BackendTarget::Service { service, port: port.port })
}

/// Finds the referenced port: a UDP port for a UDPRoute, a TCP port otherwise.
fn port<'a>(service: &'a Service, of: ObjectKind, wanted: Option<&PortRef>) -> Result<&'a ServicePort, String> {
    let protocol = if of == ObjectKind::UdpRoute { "UDP" } else { "TCP" };
    let ports = || service.ports.iter().filter(|port| port.protocol == protocol);
    let found = match wanted {
        Some(PortRef::Number(number)) => ports().find(|port| port.port == *number),
        Some(PortRef::Name(name)) => ports().find(|port| port.name == *name),
        None => None,
    };
    found.ok_or_else(|| {
        let wanted = match wanted {
            Some(PortRef::Number(number)) => format!("has no {protocol} port {number}"),
            Some(PortRef::Name(name)) => format!("has no {protocol} port named {name}"),
            None => "is referenced without a port".to_owned(),
        };
        let has: Vec<String> =
            ports()
                .map(|port| {
                    if port.name.is_empty() { port.port.to_string() } else { format!("{} ({})", port.port, port.name) }
                })
                .collect();
        if has.is_empty() {
            format!("{wanted}; it has no {protocol} ports")
        } else {
            format!("{wanted}; use {}", has.join(" or "))
        }
    })
}

struct Fields {
    kind: &'static str,
    name: &'static str,
    namespace: &'static str,
    port: &'static str,
}

impl Fields {
    fn of(style: ReferenceStyle, port: Option<&PortRef>) -> Self {
        match (style, port) {
            (ReferenceStyle::Route | ReferenceStyle::Mesh, _) => {
                Fields { kind: ".kind", name: ".name", namespace: ".namespace", port: ".port" }
            }
            (ReferenceStyle::Ingress, port) => Fields {
                kind: ".resource",
                name: ".service.name",
                namespace: ".service.name",
                port: match port {
                    Some(PortRef::Number(_)) => ".service.port.number",
                    Some(PortRef::Name(_)) => ".service.port.name",
                    None => ".service.port",
                },
            },
        }
    }
}
