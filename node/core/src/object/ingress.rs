//! An Ingress as declared, and the class that serves it.

use std::cmp::Reverse;

use super::Meta;
use crate::intent::{BackendRef, IngressClass, IngressOptions, IngressPath, IngressTls};
use crate::snapshot::IngressBehavior;

/// An Ingress as declared.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Ingress {
    /// `spec.ingressClassName` or the annotation `kubernetes.io/ingress.class`.
    pub class: Option<String>,
    /// `spec.defaultBackend`.
    pub default_backend: Option<BackendRef>,
    /// `spec.rules`, flattened to one entry for each path, in order.
    pub paths: Vec<IngressPath>,
    /// `spec.tls`.
    pub tls: Vec<IngressTls>,
    /// The settings from its annotations.
    pub options: Box<IngressOptions>,
    /// The annotations that its route carries to the peers, because no filter can express them.
    pub behavior: IngressBehavior,
}

/// An IngressClass with its metadata.
type Class<'a> = (&'a Meta, &'a IngressClass);

impl Ingress {
    /// The class that it names, or else the default class. Of several defaults, the newest and then the first by name
    /// wins, as in Kubernetes admission.
    pub(crate) fn own_class<'a>(&self, mut classes: impl Iterator<Item = Class<'a>>) -> Option<Class<'a>> {
        match &self.class {
            Some(name) => classes.find(|(meta, _)| *meta.object.name == **name),
            None => classes
                .filter(|(_, class)| class.is_default)
                .min_by_key(|&(meta, _)| (Reverse(meta.created.unwrap_or(0)), &meta.object.name)),
        }
    }

    /// The entry of [`IngressClass::also`] that stands for the Ingresses without a class. No class can have this name.
    pub const NO_CLASS: &str = "<none>";

    /// The class that serves it: one that [also serves](IngressClass::also) its own class, or else its own.
    pub fn serving_class<'a, I: Iterator<Item = Class<'a>>>(&self, classes: impl Fn() -> I) -> Option<Class<'a>> {
        let adopter = |wanted: &str| classes().find(|(_, class)| class.also.iter().any(|name| name == wanted));
        let own = self.own_class(classes());
        let of_own = own.and_then(|(meta, _)| adopter(&meta.object.name));
        of_own.or_else(|| self.class.is_none().then(|| adopter(Self::NO_CLASS))?).or(own)
    }
}
