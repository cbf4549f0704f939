//! ReferenceGrants, as declared.

use crate::object::{ObjectKind, ObjectRef};

/// A ReferenceGrant: objects of `from` may refer to objects of `to` in the grant's namespace.
#[derive(Clone, Debug, PartialEq)]
pub struct ReferenceGrant {
    /// The allowed referrers.
    pub from: Vec<GrantFrom>,
    /// The allowed targets.
    pub to: Vec<GrantTo>,
}

impl ReferenceGrant {
    /// Returns whether the object `from` may refer to the object `to` in the grant's namespace.
    pub fn allows_reference(&self, from: &ObjectRef, to: &ObjectRef) -> bool {
        self.permits((from.kind, &from.namespace), (to.kind, &to.name))
    }

    /// Returns whether objects of (kind, namespace) `from` may refer to (kind, name) `to` in the grant's namespace.
    pub(crate) fn permits(&self, from: (ObjectKind, &str), to: (ObjectKind, &str)) -> bool {
        let ((from_kind, from_namespace), (to_kind, to_name)) = (from, to);
        self.from.iter().any(|from| {
            from.group == from_kind.group() && from.kind == from_kind.name() && from.namespace == from_namespace
        }) && self.to.iter().any(|to| {
            let named = to.name.as_deref().is_none_or(|name| name == to_name);
            to.group == to_kind.group() && to.kind == to_kind.name() && named
        })
    }
}

/// A referrer that a ReferenceGrant allows.
#[derive(Clone, Debug, PartialEq)]
pub struct GrantFrom {
    /// API group of the referrer.
    pub group: String,
    /// Kind of the referrer.
    pub kind: String,
    /// Namespace of the referrer.
    pub namespace: String,
}

/// A target that a ReferenceGrant allows.
#[derive(Clone, Debug, PartialEq)]
pub struct GrantTo {
    /// API group of the target; empty is core.
    pub group: String,
    /// Kind of the target.
    pub kind: String,
    /// Name of the target; `None` is all.
    pub name: Option<String>,
}
