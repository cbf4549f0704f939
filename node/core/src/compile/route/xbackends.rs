//! Resolves references to XBackends.

use std::sync::Arc;

use super::backends::{BackendError, ReferenceStyle};
use crate::compile::codes;
use crate::compile::objects::store::Objects;
use crate::compile::policy::xbackend;
use crate::intent::{PortRef, XBackendDestination};
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{BackendTarget, ExternalAccess, ExternalTarget};

/// Why a class must allow an XBackend with a hostname, as a clause that follows the backend's name.
pub(crate) const NEEDS_PERMISSION: &str = "names a host outside the cluster; ask the operator to set \
    spec.externalBackends.enabled in the GatewayParameters of the class";

/// Resolves a permitted reference to the XBackend `name` by an object of the kind `from`.
pub(super) fn resolve(
    objects: &Objects,
    (from, style): (ObjectKind, ReferenceStyle),
    name: &ObjectRef,
    port: Option<&PortRef>,
    access: &ExternalAccess,
) -> Result<BackendTarget, BackendError> {
    let fail = |code, field, reason, why: &str| BackendError { code, field, reason, message: format!("{name} {why}") };
    if from == ObjectKind::UdpRoute {
        return Err(fail(codes::BACKEND_KIND, ".kind", "InvalidKind", "has no UDP port; name a Service"));
    }
    let Some((meta, backend)) = objects.xbackend(name) else {
        let why = "does not exist or is invalid; create it or correct the name";
        return Err(fail(codes::BACKEND_NOT_FOUND, ".name", "BackendNotFound", why));
    };
    if port.is_some_and(|port| *port != PortRef::Number(backend.port)) {
        let why = format!("has only the port {}; use it, or leave the port out", backend.port);
        return Err(fail(codes::BACKEND_PORT, ".port", "BackendNotFound", &why));
    }
    let (tls, problems) = xbackend::settings(objects, meta, backend);
    if let Some(problem) = problems.iter().find(|problem| problem.is_fatal) {
        let why = format!("cannot be used: {}: {}", problem.field, problem.message);
        return Err(fail(codes::XBACKEND_UNUSABLE, ".name", "BackendNotUsable", &why));
    }
    let service = xbackend::service_key(name);
    let XBackendDestination::Hostname(host) = &backend.destination else {
        return Ok(BackendTarget::Service { service, port: backend.port });
    };
    let refuse = |why: &str| Err(fail(codes::XBACKEND_NOT_ALLOWED, ".name", "RefNotPermitted", why));
    if style == ReferenceStyle::Mesh {
        return refuse("names a host outside the cluster, which a route with a Service as parent cannot use");
    }
    if !access.enabled {
        return refuse(NEEDS_PERMISSION);
    }
    let app = backend.app.unwrap_or_default();
    let target = ExternalTarget { app, tls, service: Some(service), ..ExternalTarget::new(host, backend.port, access) };
    match target.refusal() {
        Some(why) => refuse(&format!("names {host}: that {why}")),
        None => Ok(BackendTarget::External(Arc::new(target))),
    }
}
