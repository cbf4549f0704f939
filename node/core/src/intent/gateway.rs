//! Parts of a Gateway, and ListenerSets, as declared.

use std::collections::BTreeMap;

use super::{Listener, ObjectReference, ParentRef};
use crate::snapshot::ClientValidationMode;

/// An entry of a Gateway's `spec.addresses`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestedAddress {
    /// `type`: `IPAddress`, `Hostname`, or one that compile reports as unsupported.
    pub kind: String,
    /// `value`; `None` accepts any address.
    pub value: Option<String>,
    /// `routability`: where the address must be reachable from. `None` leaves that to the implementation.
    pub routability: Option<String>,
}

/// The labels and annotations for the objects that are created for a Gateway (`spec.infrastructure`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Infrastructure {
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Annotations.
    pub annotations: BTreeMap<String, String>,
}

/// Client certificate validation by port (`spec.tls.frontend`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Frontend {
    /// The validation for ports without an override.
    pub default: Option<ClientValidation>,
    /// Overrides by port.
    pub ports: BTreeMap<u16, Option<ClientValidation>>,
}

impl Frontend {
    /// Returns the validation that applies to the listeners of a port.
    pub fn of(&self, port: u16) -> Option<&ClientValidation> {
        self.ports.get(&port).unwrap_or(&self.default).as_ref()
    }
}

/// A ListenerSet as declared: additional listeners for a Gateway.
#[derive(Clone, Debug, PartialEq)]
pub struct ListenerSet {
    /// `spec.parentRef`.
    pub parent: ParentRef,
    /// `spec.listeners`, in order. Their client certificate validation comes from the Gateway.
    pub listeners: Vec<Listener>,
}

/// Client certificate validation, as declared.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientValidation {
    /// Field path, for findings: `spec.tls.frontend.default.validation`.
    pub field: String,
    /// `caCertificateRefs`: ConfigMaps or Secrets.
    pub refs: Vec<ObjectReference>,
    /// `mode`.
    pub mode: ClientValidationMode,
}
