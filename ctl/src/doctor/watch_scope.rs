//! The namespaces to which the reconcilers are limited.

use serde_json::Value;

use super::cluster::text;

/// Repeats `kubernetes.watchNamespaces` on the Deployment, because a bug report must not read ConfigMaps.
const ANNOTATION: &str = "/metadata/annotations/meshgate.dev~1watch-namespaces";

/// The namespaces that a reconcilers' Deployment serves, with its own. Returns `None` if it serves all.
pub(super) fn namespaces(reconciler: &Value) -> Option<Vec<&str>> {
    let list = Some(text(reconciler, ANNOTATION)).filter(|list| !list.is_empty())?;
    let mut names: Vec<&str> = list.split(',').map(str::trim).collect();
    names.push(text(reconciler, "/metadata/namespace"));
    names.retain(|name| !name.is_empty());
    names.sort_unstable();
    names.dedup();
    Some(names)
}
