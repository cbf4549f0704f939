//! ListenerSet.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::gateway::Listener;
use super::lenient::or_default;
use super::resource;
use super::route::ParentReference;

/// A ListenerSet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerSet {
    /// Standard object metadata.
    #[serde(deserialize_with = "or_default")]
    pub metadata: ObjectMeta,
    /// The specification.
    #[serde(deserialize_with = "or_default")]
    pub spec: ListenerSetSpec,
}

resource!(ListenerSet, "v1", NamespaceResourceScope);

/// `spec` of a ListenerSet.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListenerSetSpec {
    /// The Gateway whose listeners these are.
    #[serde(deserialize_with = "or_default")]
    pub parent_ref: ParentReference,
    /// Listeners, as a Gateway has them.
    #[serde(deserialize_with = "or_default")]
    pub listeners: Vec<Listener>,
}
