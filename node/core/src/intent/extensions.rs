//! The data that the released intent types, which are frozen, have no field for. See `docs/design/compatibility.md`.
//!
//! It is kept as JSON in a reserved label of the object, so every source, cache and comparison carries it unchanged.
//! That form never leaves the process.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Meta;
use crate::snapshot::{ExtendedSettings, feature};

/// Because of the `=`, this is no valid Kubernetes label, and [`Labels`](crate::snapshot::Labels) leaves it out.
const LABEL: &str = "=extensions";

/// The extensions of one object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ObjectExtensions {
    /// The [`feature`] of each restriction in here.
    pub needs: BTreeSet<u32>,
    /// For a RoutePolicy.
    pub settings: ExtendedSettings,
}

impl Meta {
    /// Decodes the object's extensions. If they are unreadable, they are a restriction that no peer can enforce.
    pub fn extensions(&self) -> ObjectExtensions {
        let Some(text) = self.labels.get(LABEL) else { return ObjectExtensions::default() };
        let closed = |_| ObjectExtensions { needs: [feature::UNSUPPORTED].into(), ..ObjectExtensions::default() };
        serde_json::from_str(text).unwrap_or_else(closed)
    }

    /// Replaces the object's extensions, including any that a manifest spelled out as a label.
    pub fn set_extensions(&mut self, extensions: &ObjectExtensions) {
        if *extensions == ObjectExtensions::default() {
            self.labels.remove(LABEL);
        } else {
            self.labels.insert(LABEL.to_owned(), serde_json::to_string(extensions).unwrap_or_default());
        }
    }

    /// Whether the object's extensions have a restriction.
    pub fn has_extended_restriction(&self) -> bool {
        !self.extensions().needs.is_empty()
    }
}
