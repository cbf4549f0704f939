//! Findings and rejections: problems with an object, reported to its owner.

use super::{Object, ObjectRef};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Severity {
    /// The object works, but probably not as intended.
    Warning,
    /// The object, or a named part of it, is not served.
    Error,
}

/// A problem with one object, described for its owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Finding {
    /// Stable code, `MG0101` and so on.
    pub code: &'static str,
    /// The severity.
    pub severity: Severity,
    /// The object, or `None` if it is unknown, as for a file that does not parse.
    pub object: Option<ObjectRef>,
    /// Field path inside the object, `spec.rules[0].backendRefs[0].name`; may be empty.
    pub field: String,
    /// The problem and how to fix it.
    pub message: String,
    /// File (and line) it was read from; empty on a cluster.
    pub origin: String,
}

impl Finding {
    /// `SUBJECT FIELD: MESSAGE`. The subject and the field may be empty.
    pub fn describe(&self, subject: &str) -> String {
        match format!("{subject} {}", self.field).trim() {
            "" => self.message.clone(),
            place => format!("{place}: {}", self.message),
        }
    }
}

/// The rejection of an object's current version. Its last known good version, if any, stays in use.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectRejection {
    /// The `metadata.generation` of the rejected version.
    pub generation: u64,
    /// The error, including the field.
    pub message: String,
    /// The parts that could be parsed. They are enough to tell which controller the object belongs to.
    pub draft: Option<Box<Object>>,
}
