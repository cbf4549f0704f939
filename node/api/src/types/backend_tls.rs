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
    /// Name, labels and so on.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// What it says.
    #[serde(deserialize_with = "or_default")]
    pub spec: BackendTlsPolicySpec,
}

resource!(BackendTlsPolicy, "v1", NamespaceResourceScope);

/// `spec` of a BackendTLSPolicy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsPolicySpec {
    /// What it is for.
    #[serde(deserialize_with = "or_default")]
    pub target_refs: Vec<PolicyTargetReference>,
    /// What is asked of a backend's certificate.
    #[serde(deserialize_with = "or_default")]
    pub validation: BackendTlsValidation,
    /// Options of an implementation.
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

/// What is asked of a backend's certificate.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct BackendTlsValidation {
    /// Objects of the policy's namespace that hold certificates of authorities.
    #[serde(deserialize_with = "or_default")]
    pub ca_certificate_refs: Vec<LocalReference>,
    /// A set of authorities by name.
    #[serde(rename = "wellKnownCACertificates", deserialize_with = "text")]
    pub well_known_ca_certificates: Option<String>,
    /// Server name, and the name in the certificate unless there are others.
    #[serde(deserialize_with = "or_default")]
    pub hostname: String,
    /// One of them is in the certificate.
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
    /// Which of both.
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
