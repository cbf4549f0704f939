//! The compiled resources together with their extensions.

use super::{Compiler, Delta, Key, Resource};
use crate::snapshot::{ExtendedChange, ExtendedResource, Extensions};

impl Compiler {
    /// Adds their extensions to resources that this compiler has just returned. Without this step, a resource whose
    /// extensions have a restriction is [closed](ExtendedResource::without_extensions).
    pub fn with_extensions(&self, resources: impl IntoIterator<Item = (Key, Option<Resource>)>) -> Vec<ExtendedChange> {
        let extended = resources.into_iter().map(|(key, resource)| {
            let resource = resource.map(|resource| self.extended.get(&key).cloned().unwrap_or_else(|| resource.into()));
            (key, resource)
        });
        extended.collect()
    }

    /// Records the extensions of a resource. Returns the resource without them, for [`Self::put`].
    pub(super) fn put_extensions(
        &mut self,
        delta: &mut Delta,
        key: &Key,
        resource: Resource,
        extensions: Extensions,
    ) -> Resource {
        let now = ExtendedResource::new(resource, extensions);
        let before = match now.extensions() {
            Some(_) => self.extended.insert(key.clone(), now.clone()),
            None => self.extended.remove(key),
        };
        if before.as_ref() != self.extended.get(key) {
            delta.extended.insert(key.clone());
        }
        now.without_extensions()
    }
}
