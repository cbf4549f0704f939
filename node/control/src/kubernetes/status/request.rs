//! One write of a status.

use std::collections::BTreeMap;

use http::{Method, Request};
use kube::{Client, Error};
use meshgate_api::translate::versions;
use meshgate_core::intent::{ObjectKind, ObjectRef};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::kubernetes::kinds::KINDS;

/// Who writes, as the API server notes it.
const MANAGER: &str = "meshgate-status";

/// Why a status was not written.
#[derive(Debug)]
pub(super) enum Failure {
    /// The object changed since it was looked at.
    Conflict,
    /// It is not there any more.
    Gone,
    /// In words.
    Other(String),
}

/// What matters of the answer.
#[derive(Deserialize)]
struct Answer {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

/// A CRD of the Gateway API, and the annotation with the version of all of them.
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

/// A status as it is to be.
#[derive(Clone, Debug)]
pub(super) struct Wish {
    /// The object's `metadata.uid`.
    pub uid: String,
    /// What the status was made from: nobody's write in between is lost.
    pub resource_version: String,
    /// The status there.
    pub present: Value,
    /// A merge patch (RFC 7396) of it.
    pub patch: Value,
}

impl Wish {
    /// How to say it: method, content type, body. A whole status costs the API server half of what a patch does. It takes
    /// nothing else of a custom resource; of its own kinds it takes the metadata, too, so that a patch must do there.
    fn said(self, object: &ObjectRef, version: &str) -> (Method, &'static str, Value) {
        let Wish { uid, resource_version, mut present, patch } = self;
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
pub(super) async fn write(client: &Client, object: &ObjectRef, wish: Wish) -> Result<String, Failure> {
    for version in versions(object.kind) {
        let Some(path) = path(object, version) else { break };
        let (method, kind, body) = wish.clone().said(object, version);
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(http::header::CONTENT_TYPE, kind)
            .header(http::header::ACCEPT, "application/json")
            .body(body.to_string().into_bytes())
            .map_err(|error| Failure::Other(error.to_string()))?;
        match client.request::<Answer>(request).await {
            Ok(answer) => return Ok(answer.metadata.resource_version),
            Err(Error::Api(status)) if status.code == 409 => return Err(Failure::Conflict),
            // The object, or this version of its kind.
            Err(Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(Failure::Other(error.to_string())),
        }
    }
    Err(Failure::Gone)
}

/// The path of an object's status, if its kind is one that is watched.
fn path(object: &ObjectRef, version: &str) -> Option<String> {
    let ObjectRef { kind, namespace, name } = object;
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
