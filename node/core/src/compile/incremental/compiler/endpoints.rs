//! Compiles EndpointSlices and ServiceImports.

use std::borrow::Cow;

use super::mesh::key;
use super::{Compiler, Delta};
use crate::compile::objects::{convert, imports};
use crate::object::{Object, ObjectRef, Spec};
use crate::snapshot::{Key, Kind};

impl Compiler {
    /// Publishes a slice for its Service and for its ServiceImport. It may have either, both or none.
    pub(super) fn compile_slice(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let objects = &self.world.objects;
        let mut of_service = None;
        let mut of_import = None;
        if let Some(object @ Object { spec: Spec::EndpointSlice(declared), .. }) = objects.named(name) {
            let slice = match object.labeled_import() {
                Some(_) => Cow::Owned(imports::with_local_names(objects, &name.namespace, declared)),
                None => Cow::Borrowed(declared),
            };
            let service_key = |service: &str| Key { name: service.into(), ..key(Kind::Service, name) };
            of_service = slice.service.as_deref().map(|service| convert::slice(service_key(service), &slice));
            of_import = imports::owner(objects, object).map(|it| convert::slice(imports::service_key(&it), &slice));
        }
        self.put(delta, key(Kind::Endpoints, name), of_service);
        let copy = imports::endpoints_key(name);
        if of_import.is_some() || self.resources.contains_key(&copy) {
            self.put(delta, copy, of_import);
        }
    }

    /// Publishes a ServiceImport as a Service.
    pub(super) fn compile_import(&mut self, name: &ObjectRef, delta: &mut Delta) {
        let resource = self.world.objects.service_import(name).map(imports::service);
        self.put(delta, imports::service_key(name), resource);
    }
}
