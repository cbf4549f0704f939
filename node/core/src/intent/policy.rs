//! Policies as declared.

use super::ObjectReference;
use crate::snapshot::SubjectName;

/// A BackendTLSPolicy: the upstream TLS settings of a Service.
#[derive(Clone, Debug, PartialEq)]
pub struct BackendTlsPolicy {
    /// `spec.targetRefs`.
    pub targets: Vec<PolicyTarget>,
    /// `validation.caCertificateRefs`: ConfigMaps or Secrets of its own namespace.
    pub authorities: Vec<ObjectReference>,
    /// `validation.wellKnownCACertificates`; there is either this or `authorities`.
    pub well_known: Option<String>,
    /// `validation.hostname`, lower case.
    pub hostname: String,
    /// `validation.subjectAltNames`.
    pub names: Vec<SubjectName>,
}

/// A policy's target, in the policy's own namespace.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PolicyTarget {
    /// API group; empty is core.
    pub group: String,
    /// Kind.
    pub kind: String,
    /// Name.
    pub name: String,
    /// `sectionName`: the name of a Service port, a listener or a rule.
    pub section: Option<String>,
}
