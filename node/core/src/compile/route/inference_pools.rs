//! InferencePools as Services, and the references to and from them.

use super::backends::{self, BackendError, ReferenceStyle};
use crate::compile::codes;
use crate::compile::policy::xbackend;
use crate::compile::world::World;
use crate::intent::BackendRef;
use crate::object::{InferencePool, ObjectKind, ObjectRef};
use crate::resource::{self, EndpointPicker, Resource};
use crate::snapshot::{BackendTarget, EndpointSlice, Key, Kind, ServicePort};

/// The `appProtocol` by which a picker's port says that it has no TLS.
const PLAIN_TEXT: &str = "kubernetes.io/h2c";

pub(crate) fn service_key(pool: &ObjectRef) -> Key {
    Key::new(Kind::Service, &pool.namespace, &format!("{}{}", pool.name, Key::POOL_SUFFIX))
}

/// The key of the endpoints on one target port. A real EndpointSlice cannot have a slash in its name.
fn endpoints_key(pool: &ObjectRef, index: usize) -> Key {
    Key::new(Kind::Endpoints, &pool.namespace, &format!("{}{}/{index}", pool.name, Key::POOL_SUFFIX))
}

/// The keys of all resources that a pool can have.
pub(crate) fn keys(pool: &ObjectRef) -> Vec<Key> {
    let slices = (0..InferencePool::MAX_TARGET_PORTS).map(|index| endpoints_key(pool, index));
    [service_key(pool)].into_iter().chain(slices).collect()
}

/// The Service of a pool, and one slice for each target port. All slices belong to the Service's one port.
pub(crate) fn resources(
    world: &World,
    name: &ObjectRef,
    pool: &InferencePool,
    picker: Option<EndpointPicker>,
) -> Vec<(Key, Resource)> {
    let port = ServicePort { name: String::new(), port: pool.port(), app: pool.app, tls: None, proxy_protocol: false };
    let service = resource::Service { ports: vec![port], picker: picker.map(Box::new), ..Default::default() };
    let endpoints = xbackend::selected_endpoints(&world.objects, &name.namespace, &pool.labels);
    let slices = pool.target_ports.iter().enumerate().map(|(index, port)| {
        let (ports, endpoints) = (vec![(String::new(), *port)], endpoints.clone());
        let slice = EndpointSlice { service: service_key(name), ports, udp: Vec::new(), endpoints };
        (endpoints_key(name, index), Resource::Endpoints(slice))
    });
    [(service_key(name), Resource::Service(service.into()))].into_iter().chain(slices).collect()
}

/// The picker of a pool that has one, and why its reference does not resolve.
pub(crate) fn picker(
    world: &World,
    name: &ObjectRef,
    pool: &InferencePool,
) -> Option<(EndpointPicker, Option<BackendError>)> {
    let reference = pool.picker.as_ref()?;
    let resolved = match reference.group.is_empty() && reference.kind == ObjectKind::Service.name() {
        // A picker always speaks gRPC, so its port may have any `appProtocol`.
        true => backends::resolve(world, (name.kind, &name.namespace), reference, ReferenceStyle::HttpsUrl),
        false => {
            let message = format!("a picker of kind {} is not supported; name a Service", reference.kind);
            Err(BackendError { code: codes::BACKEND_KIND, field: ".kind", reason: "InvalidKind", message })
        }
    };
    let (target, error) = match resolved {
        Ok(target) => (target, None),
        Err(error) => (BackendTarget::Invalid { reason: error.reason.to_owned() }, Some(error)),
    };
    let is_plain_text = is_plain_text(world, &target);
    Some((EndpointPicker { target, fails_open: pool.fails_open, is_plain_text }, error))
}

fn is_plain_text(world: &World, picker: &BackendTarget) -> bool {
    let BackendTarget::Service { service, port } = picker else { return false };
    let mut ports = world.objects.service(&service.namespace, &service.name).into_iter().flat_map(|(_, it)| &it.ports);
    ports.any(|it| it.port == *port && it.app_protocol.as_deref() == Some(PLAIN_TEXT))
}

/// Whether a reference is meant for an InferencePool.
pub(super) fn is_named_by(reference: &BackendRef) -> bool {
    reference.kind == ObjectKind::InferencePool.name()
}

/// Resolves the reference of an HTTPRoute's rule to a pool, whose port it ignores. Also returns the pool's picker.
pub(super) fn resolve(
    world: &World,
    route: &ObjectRef,
    reference: &BackendRef,
) -> Result<(BackendTarget, Option<BackendTarget>), BackendError> {
    let kind = ObjectKind::InferencePool;
    let fail = |code, field, reason, message| Err(BackendError { code, field, reason, message });
    if route.kind != ObjectKind::HttpRoute {
        let message = "only an HTTPRoute can have an InferencePool as a backend".to_owned();
        return fail(codes::BACKEND_KIND, ".kind", "InvalidKind", message);
    }
    if reference.group != kind.group() {
        let message = format!("a backend of kind {} needs the group {}", kind.name(), kind.group());
        return fail(codes::BACKEND_KIND, ".kind", "InvalidKind", message);
    }
    let name = ObjectRef::new(kind, reference.namespace.as_deref().unwrap_or(&route.namespace), &reference.name);
    backends::check_grant(world, (route.kind, &route.namespace), (kind, &name.namespace, &name.name), ".namespace")?;
    let Some(pool) = world.objects.inference_pool(&name) else {
        let message = format!("{name} does not exist or is invalid; create it or correct the name");
        return fail(codes::BACKEND_NOT_FOUND, ".name", "BackendNotFound", message);
    };
    let target = BackendTarget::Service { service: service_key(&name), port: pool.port() };
    Ok((target, picker(world, &name, pool).map(|(picker, _)| picker.target)))
}
