//! Resolves references to ServiceImports.

use std::sync::Arc;

use super::backends::{self, BackendError, Fields, ReferenceStyle};
use crate::compile::codes;
use crate::compile::objects::store::Objects;
use crate::compile::objects::{convert, imports};
use crate::compile::world::World;
use crate::intent::{EndpointSlice, PortRef};
use crate::object::{ObjectKind, ObjectRef};
use crate::snapshot::{BackendTarget, ExternalAccess, ExternalTarget, Key};

/// A permitted reference to a ServiceImport.
pub(super) struct ImportReference<'a> {
    pub(super) world: &'a World,
    /// The kind of the referring object.
    pub(super) from: ObjectKind,
    pub(super) name: ObjectRef,
    pub(super) style: ReferenceStyle,
    pub(super) fields: Fields,
}

impl ImportReference<'_> {
    /// Resolves the reference to the import's endpoints or, if it has no slices and `access` allows it, to its address.
    ///
    /// An import whose slices are gone stays a valid backend without endpoints, so that requests can move to a standby.
    pub(super) fn resolve(
        &self,
        wanted: Option<&PortRef>,
        access: &ExternalAccess,
    ) -> Result<BackendTarget, BackendError> {
        let ImportReference { world, from, name, style, fields } = self;
        let fail =
            |code, field, reason, why: &str| BackendError { code, field, reason, message: format!("{name} {why}") };
        let Some(import) = world.objects.service_import(name) else {
            let why = "does not exist; export the Service from a cluster of the set, or correct the name";
            return Err(fail(codes::BACKEND_NOT_FOUND, fields.name, "BackendNotFound", why));
        };
        let port = backends::port(import, *from, wanted)
            .map_err(|why| fail(codes::BACKEND_PORT, fields.port, "BackendNotFound", &why))?;
        let app_protocol = port.app_protocol.as_deref();
        if let Some(app) = app_protocol.filter(|app| convert::app_protocol_error(*from, app, false).is_some()) {
            let why = format!(
                "has the appProtocol {app} on port {}, which the kind {} cannot use with an import; use a port with \
                 http or kubernetes.io/h2c",
                port.port,
                from.name()
            );
            return Err(fail(codes::BACKEND_APP_PROTOCOL, fields.port, "UnsupportedProtocol", &why));
        }
        let service = imports::service_key(name);
        let may_dial = access.enabled && *style != ReferenceStyle::Mesh && *from != ObjectKind::UdpRoute;
        // IPv4 sorts first.
        let address = import.cluster_ips.iter().min();
        let Some(address) = address.filter(|_| may_dial && imports::lacks_slices(&world.objects, name, import)) else {
            return Ok(BackendTarget::Service { service, port: port.port });
        };
        if let Some(why) = access.refusal(*address) {
            let why = format!("has {address} in spec.ips: that {why}");
            return Err(fail(codes::BACKEND_EXTERNAL_NAME, fields.name, "RefNotPermitted", &why));
        }
        Ok(BackendTarget::External(Arc::new(ExternalTarget {
            app: convert::app_protocol(app_protocol),
            service: Some(service),
            ..ExternalTarget::new(&address.to_string(), port.port, access)
        })))
    }
}

/// The warning for a resolved target, if it is a ServiceImport that nothing gives endpoints.
pub(super) fn missing_slices(objects: &Objects, target: &BackendTarget) -> Option<String> {
    let BackendTarget::Service { service, .. } = target else { return None };
    let name = service.name.strip_suffix(Key::IMPORT_SUFFIX)?;
    let name = ObjectRef::new(ObjectKind::ServiceImport, &service.namespace, name);
    let import = objects.service_import(&name).filter(|import| imports::lacks_slices(objects, &name, import))?;
    let addresses = match import.cluster_ips.is_empty() {
        true => "",
        false => {
            "; its spec.ips are used only for TCP, behind a Gateway whose class sets spec.externalBackends.enabled"
        }
    };
    Some(format!(
        "{name} has no endpoints, because no EndpointSlice has the label `{}: {}`{addresses}",
        EndpointSlice::IMPORT_LABEL,
        name.name
    ))
}
