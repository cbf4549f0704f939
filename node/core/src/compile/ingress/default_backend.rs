//! Finds out whether an Ingress's `defaultBackend` would lead around the restriction of another Ingress.
//!
//! It serves every host that no Ingress names. A client could thus reach a protected path of its Service by sending any
//! such `Host`.

use crate::compile::ingress_class::members::{IngressEntry, as_member};
use crate::compile::objects::attached;
use crate::compile::objects::store::Objects;
use crate::intent::BackendRef;
use crate::object::{ObjectKind, ObjectRef};

/// Another Ingress that restricts access to the Service of this one's default backend.
pub(super) fn bypassed<'a>(objects: &'a Objects, (meta, ingress): IngressEntry<'_>) -> Option<&'a ObjectRef> {
    let service = service_of(&meta.object, ingress.default_backend.as_ref()?);
    let protects = |other: &IngressEntry<'_>| {
        let (other_meta, other_ingress) = *other;
        other_meta.object != meta.object
            && (other_ingress.options.restricts_access() || attached::is_restricted(objects, &other_meta.object))
            && services(*other).any(|used| used == service)
    };
    ingresses_on(objects, &service).filter(protects).map(|(meta, _)| &meta.object).min()
}

/// The Services to which an Ingress sends requests.
pub(crate) fn services<'a>((meta, ingress): IngressEntry<'a>) -> impl Iterator<Item = ObjectRef> + 'a {
    let backends = ingress.paths.iter().map(|path| &path.backend).chain(&ingress.default_backend);
    backends.map(|backend| service_of(&meta.object, backend))
}

/// The Ingresses with a default backend that refer to a Service. They depend on the restrictions of its other users.
pub(crate) fn dependents(objects: &Objects, service: &ObjectRef) -> Vec<ObjectRef> {
    let with_default = ingresses_on(objects, service).filter(|(_, ingress)| ingress.default_backend.is_some());
    with_default.map(|(meta, _)| meta.object.clone()).collect()
}

fn ingresses_on<'a>(objects: &'a Objects, service: &ObjectRef) -> impl Iterator<Item = IngressEntry<'a>> {
    objects.referrers.of(service).filter_map(|name| as_member(objects.named(name)?))
}

fn service_of(ingress: &ObjectRef, backend: &BackendRef) -> ObjectRef {
    ObjectRef::new(ObjectKind::Service, &ingress.namespace, &backend.name)
}
