//! Findings: problems with an object, reported to its owner.

use super::ObjectRef;
use crate::intent::Severity;

/// A problem with one object, described for its owner.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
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
    /// A finding without an object, a field or an origin.
    pub fn new(code: &'static str, severity: Severity, message: impl Into<String>) -> Self {
        Finding { code, severity, object: None, field: String::new(), message: message.into(), origin: String::new() }
    }

    /// `SUBJECT FIELD: MESSAGE`. The subject and the field may be empty.
    pub fn describe(&self, subject: &str) -> String {
        match format!("{subject} {}", self.field).trim() {
            "" => self.message.clone(),
            place => format!("{place}: {}", self.message),
        }
    }
}
