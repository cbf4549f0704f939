//! BackendTLSPolicy.

use std::collections::BTreeMap;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::lenient::{or_default, required_enum, text};
use super::{open_enum, resource};

/// A BackendTLSPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsPolicy {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: BackendTlsPolicySpec,
}

resource!(BackendTlsPolicy, "v1", NamespaceResourceScope);

/// `spec` of a BackendTLSPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsPolicySpec {
    /// The backends that the policy applies to.
    #[serde(deserialize_with = "or_default")]
    pub target_refs: Vec<PolicyTargetReference>,
    /// The validation of the backend's certificate.
    #[serde(deserialize_with = "or_default")]
    pub validation: BackendTlsValidation,
    /// Implementation-specific options.
    #[serde(deserialize_with = "or_default")]
    pub options: BTreeMap<String, String>,
}

/// An object of the policy's own namespace, or one part of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PolicyTargetReference {
    /// API group; empty is core.
    #[serde(deserialize_with = "or_default")]
    pub group: String,
    /// Kind.
    #[serde(deserialize_with = "or_default")]
    pub kind: String,
    /// Name.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// A port of a Service, by name.
    #[serde(deserialize_with = "text")]
    pub section_name: Option<String>,
}

/// The validation of a backend's certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsValidation {
    /// Objects in the policy's namespace that hold CA certificates.
    #[serde(deserialize_with = "or_default")]
    pub ca_certificate_refs: Vec<LocalReference>,
    /// A well-known set of CAs, such as `System`.
    #[serde(rename = "wellKnownCACertificates", deserialize_with = "text")]
    pub well_known_ca_certificates: Option<String>,
    /// The SNI name. The certificate must match it unless `subjectAltNames` is set.
    #[serde(deserialize_with = "or_default")]
    pub hostname: String,
    /// If set, the certificate must contain one of these names.
    #[serde(deserialize_with = "or_default")]
    pub subject_alt_names: Vec<SubjectAltName>,
}

/// A reference to an object of the same namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LocalReference {
    /// API group; empty is core.
    #[serde(deserialize_with = "or_default")]
    pub group: String,
    /// Kind.
    #[serde(deserialize_with = "or_default")]
    pub kind: String,
    /// Name.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
}

/// A name in a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SubjectAltName {
    /// Selects `hostname` or `uri`.
    #[serde(rename = "type", deserialize_with = "required_enum")]
    pub kind: Option<SubjectAltNameType>,
    /// A DNS name.
    #[serde(deserialize_with = "text")]
    pub hostname: Option<String>,
    /// A URI.
    #[serde(deserialize_with = "text")]
    pub uri: Option<String>,
}

open_enum! {
    /// `type` of a [`SubjectAltName`].
    SubjectAltNameType { Hostname, URI }
}
