//! The order that decides conflicts between routes or Ingresses.

use std::sync::Arc;

use crate::snapshot::{Key, Kind};

/// A route or Ingress in a conflict, ordered by age, namespace and name. The first one wins, as it does between equal
/// matches in [`crate::compile::precedence`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct RouteCandidate {
    created: i64,
    namespace: Arc<str>,
    name: Arc<str>,
    kind: Kind,
}

impl RouteCandidate {
    pub(crate) fn new(key: &Key, created: Option<i64>) -> Self {
        let (namespace, name) = (key.namespace.clone(), key.name.clone());
        RouteCandidate { created: created.unwrap_or(0), namespace, name, kind: key.kind }
    }

    pub(crate) fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) fn key(&self) -> Key {
        Key { kind: self.kind, namespace: self.namespace.clone(), name: self.name.clone() }
    }
}
