//! Reads the configuration that a running peer serves.

use std::path::Path;
use std::sync::Arc;

use meshgate_core::resource::ResourceChange;
use meshgate_proto::admin::ListResourcesRequest;
use meshgate_proto::admin::resources_client::ResourcesClient;
use meshgate_wire::{decode_resource, key_from_proto};
use tonic::{Code, Status};

use crate::connect::{Mesh, RESPONSE_TIMEOUT};
use crate::failure::Failure;

/// The peer that a side names, unless it is a path.
pub fn peer(mesh: &Mesh, side: &Path) -> Option<Result<Mesh, Failure>> {
    match side.to_str()? {
        "live" => Some(Ok(mesh.clone())),
        other => other.strip_prefix("live:").map(|address| {
            mesh.at(address)
                .map_err(|_| Failure::Usage(format!("`{other}` is neither live:HOST:PORT nor live:unix:PATH")))
        }),
    }
}

/// The resources of a peer, without endpoints and pods.
pub async fn resources(mesh: &Mesh) -> Result<Vec<ResourceChange>, Failure> {
    let mut client = ResourcesClient::new(mesh.socket_channel().await?);
    let mut leaves = within_timeout(client.list_resources(ListResourcesRequest::default())).await?.into_inner();
    let mut resources = Vec::new();
    while let Some(leaf) = within_timeout(leaves.message()).await? {
        let key = leaf.key.and_then(key_from_proto).ok_or_else(|| failed("it sent a resource without a name"))?;
        let resource = decode_resource(key.kind, &leaf.value).map_err(|error| {
            failed(&format!("{key} is unreadable ({error}); use the meshctl of the peer's version"))
        })?;
        resources.push((key, Some(Arc::new(resource))));
    }
    Ok(resources)
}

async fn within_timeout<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, Failure> {
    let response = tokio::time::timeout(RESPONSE_TIMEOUT, call).await.map_err(|_| failed("it does not respond"))?;
    response.map_err(|status| match status.code() {
        Code::Unimplemented => {
            failed("it is too old to show its configuration; compare the output of `kubectl get -o yaml`")
        }
        _ => failed(status.message()),
    })
}

fn failed(problem: &str) -> Failure {
    Failure::Refused { server: "the peer".to_owned(), problem: problem.to_owned() }
}
