//! ReferenceGrant; v1 and v1beta1 have the same fields.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::lenient::{or_default, text};
use super::resource;

/// A ReferenceGrant. Its typed client uses v1beta1, which the CRDs store and every release serves.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReferenceGrant {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: ReferenceGrantSpec,
}

resource!(ReferenceGrant, "v1beta1", NamespaceResourceScope);

/// `spec` of a ReferenceGrant.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReferenceGrantSpec {
    /// The objects that may make references.
    #[serde(deserialize_with = "or_default")]
    pub from: Vec<ReferenceGrantFrom>,
    /// The objects that may be referenced.
    #[serde(deserialize_with = "or_default")]
    pub to: Vec<ReferenceGrantTo>,
}

/// A kind and namespace from which references are allowed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReferenceGrantFrom {
    /// API group; empty is core.
    #[serde(deserialize_with = "or_default")]
    pub group: String,
    /// Kind.
    #[serde(deserialize_with = "or_default")]
    pub kind: String,
    /// Namespace.
    #[serde(deserialize_with = "or_default")]
    pub namespace: String,
}

/// The objects to which references are allowed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReferenceGrantTo {
    /// API group; empty is core.
    #[serde(deserialize_with = "or_default")]
    pub group: String,
    /// Kind.
    #[serde(deserialize_with = "or_default")]
    pub kind: String,
    /// Name; `None` is every object of the kind.
    #[serde(deserialize_with = "text")]
    pub name: Option<String>,
}
