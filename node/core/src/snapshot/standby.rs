//! The backends that serve only while the others cannot.

use std::fmt;

use super::{BackendTarget, Key};

/// An entry of a RoutePolicy's `backend.standby`. It names one of a rule's own backends.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standby {
    /// The `kind` of the backend's reference.
    pub kind: String,
    /// The backend's namespace; `None` stands for any.
    pub namespace: Option<String>,
    /// The backend's name.
    pub name: String,
}

impl Standby {
    /// An entry from its parts.
    pub fn new(kind: String, namespace: Option<String>, name: String) -> Self {
        Standby { kind, namespace, name }
    }

    /// Whether a backend was resolved from the object that this entry names. An object of another kind than Service is
    /// published as the Service `NAME.KIND`, with the kind in lower case.
    pub(crate) fn names(&self, target: &BackendTarget) -> bool {
        let is_named = |key: &Key| match key.name.strip_prefix(self.name.as_str()) {
            Some(suffix) if self.kind == "Service" => suffix.is_empty(),
            Some(suffix) => suffix.strip_prefix('.').is_some_and(|kind| kind.eq_ignore_ascii_case(&self.kind)),
            None => false,
        };
        let service = match target {
            BackendTarget::Service { service, .. } => Some(service),
            BackendTarget::External(target) => target.service.as_ref(),
            BackendTarget::Invalid { .. } => None,
        };
        service.is_some_and(|key| is_named(key) && self.namespace.as_deref().is_none_or(|it| it == &*key.namespace))
    }
}

impl fmt::Display for Standby {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.kind)?;
        self.namespace.iter().try_for_each(|namespace| write!(f, "{namespace}/"))?;
        f.write_str(&self.name)
    }
}
