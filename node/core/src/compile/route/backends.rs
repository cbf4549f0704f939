//! Resolves backend references to Service ports, XBackends and ServiceImports.

use super::external_names::ExternalName;
use super::service_imports::ImportReference;
use super::xbackends;
use crate::compile::codes::{self, Code};
use crate::compile::objects::convert;
use crate::compile::objects::grants::permitted;
use crate::compile::world::World;
use crate::intent::{BackendRef, PortRef, ServicePort};
use crate::object::{ObjectKind, ObjectRef, Service};
use crate::snapshot::{BackendTarget, ExternalAccess, Key, Kind};

/// The kind of backend reference, which decides its field paths and cross-namespace rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReferenceStyle {
    /// As in an HTTPRoute: `.name`, `.port`.
    Route,
    /// As in a route whose parents are all Services. Its clients can reach other Services directly anyway, so no
    /// ReferenceGrant is needed (GEP-1294, "Namespace boundaries").
    Mesh,
    /// As in a route, for the host of an `https` URL. The URL asks for TLS, so the port needs no BackendTLSPolicy.
    HttpsUrl,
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

/// Resolves a reference to a Service with endpoints. `from` is the kind and namespace of the referring object.
pub(crate) fn resolve(
    world: &World,
    from: (ObjectKind, &str),
    reference: &BackendRef,
    style: ReferenceStyle,
) -> Result<BackendTarget, BackendError> {
    resolve_external(world, from, reference, style, &ExternalAccess::default())
}

/// Like [`resolve`], but also follows an ExternalName Service or an XBackend with a hostname if `access` allows that.
pub(crate) fn resolve_external(
    world: &World,
    from: (ObjectKind, &str),
    reference: &BackendRef,
    style: ReferenceStyle,
    access: &ExternalAccess,
) -> Result<BackendTarget, BackendError> {
    let fields = Fields::of(style, reference.port.as_ref());
    let (namespace, name) = (reference.namespace.as_deref().unwrap_or(from.1), reference.name.as_str());
    let fail = |code, field, reason, message| BackendError { code, field, reason, message };
    let others = [ObjectKind::XBackend, ObjectKind::ServiceImport];
    let others = others.into_iter().filter(|_| style != ReferenceStyle::Ingress);
    let kinds = [ObjectKind::Service].into_iter().chain(others);
    let Some(kind) = kinds.clone().find(|kind| reference.group == kind.group() && reference.kind == kind.name()) else {
        let message = match kinds.skip(1).find(|kind| reference.kind == kind.name()) {
            Some(kind) => format!("a backend of kind {} needs the group {}", reference.kind, kind.group()),
            None => format!("a backend of kind {} is not supported; name a Service", reference.kind),
        };
        return Err(fail(codes::BACKEND_KIND, fields.kind, "InvalidKind", message));
    };
    if style == ReferenceStyle::Ingress && namespace != from.1 {
        let message = format!("Service {namespace}/{name} is in another namespace, which an Ingress cannot refer to");
        return Err(fail(codes::BACKEND_NOT_PERMITTED, fields.namespace, "RefNotPermitted", message));
    }
    // Check permission first, so that findings reveal nothing about the other namespace.
    let is_reachable = style == ReferenceStyle::Mesh && kind == ObjectKind::Service;
    if !is_reachable {
        check_grant(world, from, (kind, namespace, name), fields.namespace)?;
    }
    if kind == ObjectKind::XBackend {
        let name = ObjectRef::new(kind, namespace, name);
        return xbackends::resolve(&world.objects, (from.0, style), &name, reference.port.as_ref(), access);
    }
    if kind == ObjectKind::ServiceImport {
        let import =
            ImportReference { world, from: from.0, name: ObjectRef::new(kind, namespace, name), style, fields };
        return import.resolve(reference.port.as_ref(), access);
    }
    let Some((meta, service)) = world.objects.service(namespace, name) else {
        let message = format!("Service {namespace}/{name} does not exist; create it or correct the name");
        return Err(fail(codes::BACKEND_NOT_FOUND, fields.name, "BackendNotFound", message));
    };
    let key = Key { kind: Kind::Service, namespace: meta.object.namespace.clone(), name: meta.object.name.clone() };
    if let Some(host) = &service.external_name {
        let name = ExternalName { world, from, key, service, style, fields };
        return name.resolve(host, reference.port.as_ref(), access);
    }
    let port = port(service, from.0, reference.port.as_ref()).map_err(|problem| {
        let message = format!("Service {namespace}/{name} {problem}");
        fail(codes::BACKEND_PORT, fields.port, "BackendNotFound", message)
    })?;
    if style != ReferenceStyle::HttpsUrl {
        check_app_protocol(world, from.0, (&key, port), &fields)?;
    }
    Ok(BackendTarget::Service { service: key, port: port.port })
}

/// Checks that a backend is in the namespace of the referring object, or that a ReferenceGrant allows its use.
pub(super) fn check_grant(
    world: &World,
    from: (ObjectKind, &str),
    (kind, namespace, name): (ObjectKind, &str, &str),
    field: &'static str,
) -> Result<(), BackendError> {
    if permitted(&world.objects, from, (kind, namespace, name)) {
        return Ok(());
    }
    let message = format!(
        "{} {namespace}/{name} is in another namespace; a ReferenceGrant in {namespace} must allow the kind {} of {} \
         to use it",
        kind.name(),
        from.0.name(),
        from.1
    );
    Err(BackendError { code: codes::BACKEND_NOT_PERMITTED, field, reason: "RefNotPermitted", message })
}

/// Checks that the `appProtocol` of a port suits the kind of the referring object.
pub(super) fn check_app_protocol(
    world: &World,
    from: ObjectKind,
    (service, port): (&Key, &ServicePort),
    fields: &Fields,
) -> Result<(), BackendError> {
    let Some(app) = port.app_protocol.as_deref() else { return Ok(()) };
    let over_tls = world.policies.of(service, port).is_some();
    let Some(problem) = convert::app_protocol_error(from, app, over_tls) else { return Ok(()) };
    let message = format!("port {} of {service} has the appProtocol {app}, {problem}", port.port);
    Err(BackendError { code: codes::BACKEND_APP_PROTOCOL, field: fields.port, reason: "UnsupportedProtocol", message })
}

/// Whether requests to a resolved target use TLS.
pub(crate) fn uses_tls(world: &World, target: &BackendTarget) -> bool {
    match target {
        BackendTarget::Service { service, port } => {
            let found = world.objects.service(&service.namespace, &service.name);
            let mut ports = found.into_iter().flat_map(|(_, found)| &found.ports);
            ports.any(|one| one.port == *port && world.policies.of(service, one).is_some())
        }
        BackendTarget::External(target) => target.tls.is_some(),
        BackendTarget::Invalid { .. } => false,
    }
}

/// Finds the referenced port: a UDP port for a UDPRoute, a TCP port otherwise.
pub(crate) fn port<'a>(
    service: &'a Service,
    of: ObjectKind,
    wanted: Option<&PortRef>,
) -> Result<&'a ServicePort, String> {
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

pub(super) struct Fields {
    kind: &'static str,
    pub(super) name: &'static str,
    namespace: &'static str,
    pub(super) port: &'static str,
}

impl Fields {
    fn of(style: ReferenceStyle, port: Option<&PortRef>) -> Self {
        match (style, port) {
            (ReferenceStyle::Route | ReferenceStyle::Mesh | ReferenceStyle::HttpsUrl, _) => {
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
