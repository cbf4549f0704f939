//! Sends one write of a Service or EndpointSlice.

use http::{Method, Request};
use kube::{Client, Error};
use meshgate_core::object::{ObjectKind, ObjectRef};
use serde_json::{Value, json};

use super::ownership::name_taken;
use super::plan::Write;

/// The field manager of these writes.
const MANAGER: &str = "meshgate-addresses";

/// Sends a write. It is not an error if the object has changed or is gone: the watch will trigger a new plan.
pub(super) async fn send(client: &Client, object: &ObjectRef, write: &Write) -> Result<(), String> {
    let (method, path, kind, body) = match write {
        Write::Create(body) => (Method::POST, collection(object), "application/json", body.clone()),
        Write::Patch(body) => (Method::PATCH, named(object), "application/merge-patch+json", body.clone()),
        Write::Delete(uid) => {
            let body = json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": uid}});
            (Method::DELETE, named(object), "application/json", body)
        }
    };
    let creates = matches!(write, Write::Create(_));
    let request = Request::builder()
        .method(method)
        .uri(format!("{path}?fieldManager={MANAGER}"))
        .header(http::header::CONTENT_TYPE, kind)
        .body(body.to_string().into_bytes())
        .map_err(|error| error.to_string())?;
    match client.request::<Value>(request).await {
        Ok(_) => Ok(()),
        Err(Error::Api(status)) if status.code == 409 && creates && status.reason == "AlreadyExists" => {
            Err(match object.kind {
                ObjectKind::Service => name_taken(object),
                _ => format!("{object} already exists and is not managed by meshgate; remove or rename it"),
            })
        }
        Err(Error::Api(status)) if matches!(status.code, 404 | 409) && !creates => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

fn collection(object: &ObjectRef) -> String {
    let (group, plural) = match object.kind {
        ObjectKind::EndpointSlice => ("apis/discovery.k8s.io/v1", "endpointslices"),
        _ => ("api/v1", "services"),
    };
    format!("/{group}/namespaces/{}/{plural}", object.namespace)
}

fn named(object: &ObjectRef) -> String {
    format!("{}/{}", collection(object), object.name)
}
