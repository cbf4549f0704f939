//! The name and the metadata of an object.

use std::fmt;
use std::sync::Arc;

use super::{ObjectKind, ObjectLabels};
use crate::snapshot::Key;

/// Identifies an object. Cluster-scoped kinds have an empty namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ObjectRef {
    /// The kind.
    pub kind: ObjectKind,
    /// The namespace; empty for cluster-scoped kinds.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl ObjectRef {
    /// A reference from its parts.
    pub fn new(kind: ObjectKind, namespace: &str, name: &str) -> Self {
        ObjectRef { kind, namespace: namespace.into(), name: name.into() }
    }

    /// A reference that shares the namespace and name of a resource's key.
    pub fn from_key(kind: ObjectKind, key: &Key) -> Self {
        ObjectRef { kind, namespace: Arc::clone(&key.namespace), name: Arc::clone(&key.name) }
    }
}

impl fmt::Display for ObjectRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.namespace.is_empty() {
            write!(f, "{} {}", self.kind.name(), self.name)
        } else {
            write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name)
        }
    }
}

/// The metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Meta {
    /// Its kind, namespace and name.
    pub object: ObjectRef,
    /// `metadata.generation`, or 0 if the source has none. In directory mode, the snapshot counts generations.
    pub generation: u64,
    /// `metadata.creationTimestamp` in seconds since the epoch; `None` means "equal age".
    pub created: Option<i64>,
    /// `metadata.labels`, for the kinds that a selector can match. A Service and an EndpointSlice have only the
    /// label that meshgate reads.
    pub labels: ObjectLabels,
}

impl Meta {
    /// The metadata of an object that has no generation, age or labels.
    pub fn new(object: ObjectRef) -> Self {
        Meta { object, generation: 0, created: None, labels: ObjectLabels::default() }
    }
}
