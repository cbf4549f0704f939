//! Copies in the released types, for the released methods that return references to them. A copy is built on first
//! use, so a program that calls none of these methods has none.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use super::objects::ObjectRef;
use super::resource_extensions::Extensions;
use super::resources::Resource;
use crate::collections::HashMap;
use crate::snapshot::Key;

/// The copies of one compiler. Each compilation drops them.
#[derive(Debug, Default)]
pub(crate) struct CompilerCopies {
    pub(super) resources: OnceLock<HashMap<Key, Resource>>,
    pub(super) names: OnceLock<BTreeSet<ObjectRef>>,
}

/// The copies of one table.
#[derive(Clone, Debug, Default)]
pub(crate) struct TableCopies {
    /// Certificates and trust bundles.
    pub(super) certificates: Copies<Resource>,
    /// The extensions of Gateways and RoutePolicies.
    pub(super) extensions: Copies<Extensions>,
}

type ByKey<T> = HashMap<Key, Arc<T>>;

/// Values by key. Callers compare addresses to detect a change, so an unchanged value keeps its allocation.
#[derive(Debug)]
pub(super) struct Copies<T> {
    own: OnceLock<Arc<ByKey<T>>>,
    earlier: Option<Arc<ByKey<T>>>,
}

impl<T: PartialEq> Copies<T> {
    pub(super) fn get(&self, key: &Key, build: impl FnOnce() -> Vec<(Key, T)>) -> Option<&Arc<T>> {
        let share = |(key, value): (Key, T)| {
            let unchanged = self.earlier.as_ref().and_then(|all| all.get(&key)).filter(|known| ***known == value);
            (key, unchanged.cloned().unwrap_or_else(|| Arc::new(value)))
        };
        self.own.get_or_init(|| Arc::new(build().into_iter().map(share).collect())).get(key)
    }
}

impl<T> Default for Copies<T> {
    fn default() -> Self {
        Copies { own: OnceLock::new(), earlier: None }
    }
}

/// A table is cloned in order to change it, so the clone builds its copies again.
impl<T> Clone for Copies<T> {
    fn clone(&self) -> Self {
        Copies { own: OnceLock::new(), earlier: self.own.get().or(self.earlier.as_ref()).cloned() }
    }
}
