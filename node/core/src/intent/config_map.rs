//! ConfigMaps that configure Ingresses.

use std::collections::BTreeMap;

/// A ConfigMap without CA certificates. What its data means depends on the object that names it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigMap {
    /// `data`.
    pub data: BTreeMap<String, String>,
}
