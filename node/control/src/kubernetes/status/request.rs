//! Sends one status update.

use std::collections::BTreeMap;

use http::{Method, Request};
use kube::{Client, Error};
use meshgate_api::translation::versions;
use meshgate_core::object::{ObjectKind, ObjectRef};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::kubernetes::kinds::KINDS;

/// The field manager of these writes.
const MANAGER: &str = "meshgate-status";

/// Why a status was not written.
#[derive(Debug)]
pub(super) enum StatusWriteError {
    /// The object changed after it was read.
    Conflict,
    /// The object no longer exists.
    Gone,
    /// Any other error.
    Other(String),
}

/// The part of the response that is needed.
#[derive(Deserialize)]
struct WriteResponse {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

/// One Gateway API CRD, and its annotation with the version of the whole bundle.
const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/gateways.gateway.networking.k8s.io";
const BUNDLE: &str = "gateway.networking.k8s.io/bundle-version";

/// The version of the CRDs of the Gateway API, if it can be read.
pub(super) async fn bundle(client: &Client) -> Option<String> {
    let request = Request::get(CRD)
        .header(http::header::ACCEPT, "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1")
        .body(Vec::new())
        .ok()?;
    let answer: Annotated = client.request(request).await.ok()?;
    answer.metadata.annotations?.remove(BUNDLE)
}

#[derive(Deserialize)]
struct Annotated {
    metadata: Annotations,
}

#[derive(Deserialize)]
struct Annotations {
    annotations: Option<BTreeMap<String, String>>,
}

/// A status update.
#[derive(Clone, Debug)]
pub(super) struct StatusUpdate {
    /// The object's `metadata.uid`.
    pub uid: String,
    /// The version that the update is based on, so that a concurrent write is not lost.
    pub resource_version: String,
    /// The current status.
    pub present: Value,
    /// A merge patch (RFC 7396) of it.
    pub patch: Value,
}

impl StatusUpdate {
    /// The method, content type and body of the request. A PUT costs the API server half as much as a PATCH, and
    /// changes only the status of a custom resource. On built-in kinds it also replaces the metadata, so those need a
    /// PATCH.
    fn into_request(self, object: &ObjectRef, version: &str) -> (Method, &'static str, Value) {
        let StatusUpdate { uid, resource_version, mut present, patch } = self;
        let mut metadata = json!({"uid": uid, "resourceVersion": resource_version});
        if object.kind == ObjectKind::Ingress {
            let body = json!({"metadata": metadata, "status": patch});
            return (Method::PATCH, "application/merge-patch+json", body);
        }
        merge(&mut present, patch);
        metadata["name"] = (*object.name).into();
        if !object.namespace.is_empty() {
            metadata["namespace"] = (*object.namespace).into();
        }
        let (group, kind) = (object.kind.group(), object.kind.name());
        let body =
            json!({"apiVersion": format!("{group}/{version}"), "kind": kind, "metadata": metadata, "status": present});
        (Method::PUT, "application/json", body)
    }
}

/// Applies a merge patch (RFC 7396 2).
fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else {
        *target = patch;
        return;
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (name, value) in patch {
        match value {
            Value::Null => drop(target.as_object_mut().and_then(|fields| fields.remove(&name))),
            value => merge(&mut target[name], value),
        }
    }
}

/// Writes a status; returns the new `resourceVersion`.
pub(super) async fn write(
    client: &Client,
    object: &ObjectRef,
    update: StatusUpdate,
) -> Result<String, StatusWriteError> {
    for version in versions(object.kind) {
        let Some(path) = path(object, version) else { break };
        let (method, kind, body) = update.clone().into_request(object, version);
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::CONTENT_TYPE, kind)
            .header(http::header::ACCEPT, "application/json")
            .body(body.to_string().into_bytes())
            .map_err(|error| StatusWriteError::Other(error.to_string()))?;
        match client.request::<WriteResponse>(request).await {
            Ok(answer) => return Ok(answer.metadata.resource_version),
            Err(Error::Api(status)) if status.code == 409 => return Err(StatusWriteError::Conflict),
            // Either the object or this API version does not exist.
            Err(Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(StatusWriteError::Other(error.to_string())),
        }
    }
    Err(StatusWriteError::Gone)
}

/// The path of an object's status, if its kind is one that is watched.
fn path(object: &ObjectRef, version: &str) -> Option<String> {
    let ObjectRef { kind, namespace, name, .. } = object;
    let plural = KINDS.iter().find(|watched| watched.kind == *kind)?.plural;
    let namespace = if namespace.is_empty() { String::new() } else { format!("namespaces/{namespace}/") };
    Some(format!("/apis/{}/{version}/{namespace}{plural}/{name}/status?fieldManager={MANAGER}", kind.group()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_is_merged() {
        let mut status = json!({"parents": [1, 2], "conditions": {"a": 1, "b": 2}, "gone": 3, "others": [4]});
        merge(&mut status, json!({"parents": [5], "conditions": {"b": 6, "c": {"d": 7}}, "gone": null, "none": null}));
        assert_eq!(status, json!({"parents": [5], "conditions": {"a": 1, "b": 6, "c": {"d": 7}}, "others": [4]}));
        let mut none = Value::Null;
        merge(&mut none, json!({"parents": [], "gone": null}));
        assert_eq!(none, json!({"parents": []}));
    }

    #[test]
    fn paths_are_those_of_the_api_server() {
        for (object, expected) in [
            (
                ObjectRef::new(ObjectKind::GatewayClass, "", "c"),
                "/apis/gateway.networking.k8s.io/v1/gatewayclasses/c/status?fieldManager=meshgate-status",
            ),
            (
                ObjectRef::new(ObjectKind::Gateway, "ns", "g"),
                "/apis/gateway.networking.k8s.io/v1/namespaces/ns/gateways/g/status?fieldManager=meshgate-status",
            ),
            (
                ObjectRef::new(ObjectKind::HttpRoute, "ns", "r"),
                "/apis/gateway.networking.k8s.io/v1/namespaces/ns/httproutes/r/status?fieldManager=meshgate-status",
            ),
            (
                ObjectRef::new(ObjectKind::Ingress, "ns", "i"),
                "/apis/networking.k8s.io/v1/namespaces/ns/ingresses/i/status?fieldManager=meshgate-status",
            ),
        ] {
            assert_eq!(path(&object, "v1").as_deref(), Some(expected));
        }
    }
}
