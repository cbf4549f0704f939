//! Attaches routes to the ports of a parent Service (GEP-1294).
//!
//! Without `port` or `sectionName`, a route attaches to the ports that are known to carry HTTP (HTTP/2 for a
//! GRPCRoute), or to the Service's only port. Traffic to other ports passes through unchanged.

use super::parents::AttachResult;
use crate::compile::codes::{self, Code};
use crate::compile::objects::convert::{app_protocol, is_plaintext_http, is_tls};
use crate::compile::objects::store::Objects;
use crate::intent::{ParentRef, ServicePort};
use crate::object::{Meta, Object, ObjectKind, ObjectRef, Service};
use crate::snapshot::{AppProtocol, Frontend};

fn service(meta: &Meta, reference: &ParentRef) -> ObjectRef {
    let namespace = reference.namespace.as_deref().unwrap_or(&meta.object.namespace);
    ObjectRef::new(ObjectKind::Service, namespace, &reference.name)
}

/// Attaches a route to the Service in `spec.parentRefs[index]`.
pub(crate) fn attach(objects: &Objects, meta: &Meta, reference: &ParentRef, index: usize) -> AttachResult {
    let (object, kind) = (service(meta, reference), meta.object.kind);
    let refuse = |code: Code, part: &str, reason, message| {
        let field = format!("spec.parentRefs[{index}]{part}");
        AttachResult::Refused { code, field, reason, message }
    };
    let unsupported = |part, message| refuse(codes::SERVICE_PARENT, part, "UnsupportedValue", message);
    if !matches!(kind, ObjectKind::HttpRoute | ObjectKind::GrpcRoute) {
        let message = format!("{object} cannot be the parent of a {}; use an HTTPRoute or GRPCRoute", kind.name());
        return unsupported(".kind", message);
    }
    let Some((_, declared)) = objects.service(&object.namespace, &object.name) else {
        let message = format!("{object} does not exist; create it or correct the name");
        return refuse(codes::PARENT_NOT_FOUND, ".name", "NoMatchingParent", message);
    };
    if declared.headless || declared.external_name.is_some() {
        let message = format!("{object} has no cluster IP, so connections to it cannot be identified");
        return unsupported(".name", message);
    }
    let mut taken = match ports(declared, kind, reference) {
        Ok(taken) => taken,
        Err(problem) => {
            let part = if reference.section_name.is_some() { ".sectionName" } else { ".port" };
            return refuse(codes::NO_MATCHING_LISTENER, part, "NoMatchingParent", format!("{object} {problem}"));
        }
    };
    // If both kinds claim a port, the GRPCRoute wins (GEP-1294, "Route types").
    let mut winner = None;
    if kind == ObjectKind::HttpRoute {
        taken.retain(|port| {
            let rival = grpc_route(objects, (&object, declared), port.port, &meta.object);
            winner = winner.or(rival);
            rival.is_none()
        });
    }
    match winner.filter(|_| taken.is_empty()) {
        Some(winner) => {
            let message = format!("{winner} uses the same port of {object}; a port can have only one kind of route");
            refuse(codes::ROUTE_KIND_CONFLICT, "", "Conflicted", message)
        }
        None => take(&object, meta, &taken),
    }
}

fn take(object: &ObjectRef, meta: &Meta, ports: &[&ServicePort]) -> AttachResult {
    let frontend = Frontend { namespace: &object.namespace, service: &object.name, routes: &meta.object.namespace };
    let attachment = |port: &&ServicePort| frontend.attachment(port.port);
    AttachResult::Taken { attachments: ports.iter().map(attachment).collect(), places: Vec::new() }
}

/// Returns the ports that a route attaches to. The list is never empty.
fn ports<'s>(service: &'s Service, kind: ObjectKind, reference: &ParentRef) -> Result<Vec<&'s ServicePort>, String> {
    let tcp = || service.ports.iter().filter(|port| port.protocol == "TCP");
    let has = || {
        let named = |port: &ServicePort| {
            let said = [Some(port.name.as_str()), port.app_protocol.as_deref()].into_iter().flatten();
            let said: Vec<&str> = said.filter(|text| !text.is_empty()).collect();
            if said.is_empty() { port.port.to_string() } else { format!("{} ({})", port.port, said.join(", ")) }
        };
        let all: Vec<String> = tcp().map(named).collect();
        if all.is_empty() { "no TCP port".to_owned() } else { all.join(", ") }
    };
    if reference.port.is_some() || reference.section_name.is_some() {
        let meant = |port: &&ServicePort| {
            reference.port.is_none_or(|number| port.port == number)
                && reference.section_name.as_ref().is_none_or(|name| port.name == *name)
        };
        let Some(port) = tcp().find(meant) else {
            let name = reference.section_name.as_ref().map(|name| format!(" named {name}")).unwrap_or_default();
            let number = reference.port.map(|port| format!(" {port}")).unwrap_or_default();
            return Err(format!("has no TCP port{number}{name}; it has {}", has()));
        };
        if is_tls(port.app_protocol.as_deref()) {
            return Err(format!("uses TLS on port {}, so its requests cannot be routed", port.port));
        }
        return Ok(vec![port]);
    }
    let known = |port: &&ServicePort| match kind {
        ObjectKind::GrpcRoute => app_protocol(port.app_protocol.as_deref()) == AppProtocol::H2c,
        _ => is_plaintext_http(port.app_protocol.as_deref()),
    };
    let mut found: Vec<&ServicePort> = tcp().filter(known).collect();
    if found.is_empty()
        && let Some(only) = tcp().next().filter(|port| tcp().count() == 1 && port.app_protocol.is_none())
    {
        found.push(only);
    }
    if found.is_empty() {
        let (spoken, example) = if kind == ObjectKind::GrpcRoute { ("gRPC", "grpc") } else { ("HTTP", "http") };
        return Err(format!(
            "has no port that is known to speak {spoken}; name one here, or give it appProtocol: {example}. It has {}",
            has()
        ));
    }
    Ok(found)
}

/// Finds a GRPCRoute in the same namespace as `route` that attaches to a port of a Service.
fn grpc_route<'o>(
    objects: &'o Objects,
    (service, declared): (&ObjectRef, &Service),
    port: u16,
    route: &ObjectRef,
) -> Option<&'o ObjectRef> {
    let of_kind = |other: &&Object| other.meta.object.namespace == route.namespace;
    let found = objects.of(ObjectKind::GrpcRoute).filter(of_kind).find(|object| {
        let parents = object.spec.as_route().map(|route| (&object.meta, &route.parents));
        parents.is_some_and(|(meta, parents)| {
            let here = parents.iter().filter(|parent| parent.is_service() && self::service(meta, parent) == *service);
            here.filter_map(|parent| ports(declared, ObjectKind::GrpcRoute, parent).ok())
                .flatten()
                .any(|taken| taken.port == port)
        })
    });
    found.map(|object| &object.meta.object)
}
