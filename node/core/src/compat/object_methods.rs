//! The released functions on objects.

use std::fmt;

use super::object_extensions::ObjectExtensions;
use super::object_kind::ObjectKind;
use super::objects::{ConfigMap, Finding, GatewayParameters, Ingress, Meta, Object, ObjectRef, StreamTarget};
use super::{object_to_current, object_to_released};
use crate::intent::{IngressClass, ObjectReference, ReferenceGrant};
use crate::object;

impl ObjectRef {
    pub fn new(kind: ObjectKind, namespace: &str, name: &str) -> Self {
        ObjectRef { kind, namespace: namespace.into(), name: name.into() }
    }

    pub fn reference(&self) -> String {
        self.to_current().reference()
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_current().fmt(f)
    }
}

impl Finding {
    pub fn describe(&self, subject: &str) -> String {
        self.to_current().describe(subject)
    }
}

impl Object {
    pub fn refers_to(&self) -> Vec<ObjectRef> {
        self.to_current().refers_to().iter().filter_map(object::ObjectRef::to_released).collect()
    }

    pub fn is_for_mesh(&self) -> bool {
        self.to_current().is_for_mesh()
    }

    pub fn concerns_pods(&self, mesh: bool) -> bool {
        self.to_current().concerns_pods(mesh)
    }
}

impl ConfigMap {
    pub fn is_plain_data(&self) -> bool {
        object_to_current::config_map(self.clone()).is_plain_data()
    }

    pub fn references(&self, own: &ObjectRef) -> Vec<ObjectRef> {
        let named = object_to_current::config_map(self.clone()).references(&own.to_current());
        named.iter().filter_map(object::ObjectRef::to_released).collect()
    }
}

impl StreamTarget {
    pub fn parse(value: &str) -> Option<Self> {
        let object::StreamTarget { service, port, reads_proxy_header, sends_proxy_header, .. } =
            object::StreamTarget::parse(value)?;
        Some(StreamTarget { service: service.to_released()?, port, reads_proxy_header, sends_proxy_header })
    }
}

impl GatewayParameters {
    pub const UNKNOWN_POLICY: &str = object::GatewayParameters::UNKNOWN_POLICY;

    #[must_use]
    pub fn over(self, others: &GatewayParameters) -> Self {
        let current = |parameters| object_to_current::parameters(parameters, ObjectExtensions::default());
        object_to_released::parameters(current(self).over(&current(others.clone())), &mut ObjectExtensions::default())
    }
}

type Class<'a> = (&'a Meta, &'a IngressClass);
type CurrentClass<'a> = (&'a object::Meta, &'a IngressClass);

impl Ingress {
    pub fn own_class<'a>(&self, classes: impl Iterator<Item = Class<'a>>) -> Option<Class<'a>> {
        self.choose(classes.collect(), |ingress, classes| ingress.own_class(classes.iter().copied()))
    }

    pub fn serving_class<'a, I: Iterator<Item = Class<'a>>>(&self, classes: impl Fn() -> I) -> Option<Class<'a>> {
        self.choose(classes().collect(), |ingress, classes| ingress.serving_class(|| classes.iter().copied()))
    }

    /// Returns the released class whose current form `pick` chooses.
    fn choose<'a>(
        &self,
        classes: Vec<Class<'a>>,
        pick: for<'c> fn(&object::Ingress, &[CurrentClass<'c>]) -> Option<CurrentClass<'c>>,
    ) -> Option<Class<'a>> {
        let metas = Vec::from_iter(classes.iter().map(|(meta, _)| meta.to_current()));
        let current = Vec::from_iter(metas.iter().zip(classes.iter().map(|(_, class)| *class)));
        let (chosen, _) = pick(&object::Ingress { class: self.class.clone(), ..Default::default() }, &current)?;
        classes.get(metas.iter().position(|meta| std::ptr::eq(meta, chosen))?).copied()
    }
}

#[doc(hidden)]
impl ObjectReference {
    pub fn gateway_parameters(&self, own: &str) -> Option<ObjectRef> {
        self.parameters_object(own)?.to_released()
    }

    pub fn intended_parameters(&self, own: &str) -> Option<ObjectRef> {
        self.intended_parameters_object(own)?.to_released()
    }
}

#[doc(hidden)]
impl ReferenceGrant {
    pub fn allows(&self, from: (ObjectKind, &str), to: (ObjectKind, &str)) -> bool {
        self.permits((from.0.to_current(), from.1), (to.0.to_current(), to.1))
    }
}
