//! Calls the admin API's `Objects` service.

use std::time::Duration;

use meshgate_proto::admin::ListObjectsRequest;
use meshgate_proto::admin::objects_client::ObjectsClient;
use tonic::transport::Channel;
use tonic::{Response, Status};

use crate::connect::{MAX_RESPONSE_SIZE, Mesh};
use crate::failure::Failure;

/// Longer than a peer waits for the leader.
const TIMEOUT: Duration = Duration::from_secs(7);

/// Tries the peers in turn.
pub async fn call<T>(
    mesh: &Mesh,
    send: impl AsyncFn(ObjectsClient<Channel>) -> Result<Response<T>, Status>,
) -> Result<T, Failure> {
    let client = |channel: Channel| ObjectsClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
    mesh.call_channel(TIMEOUT, async |channel| send(client(channel)).await).await
}

/// References to the objects of a kind. An empty `namespace` selects all.
pub async fn references(mesh: &Mesh, kind: &str, namespace: &str) -> Result<Vec<String>, Failure> {
    let mut request = ListObjectsRequest::default();
    request.kind = kind.to_owned();
    request.namespace = namespace.to_owned();
    Ok(call(mesh, async |mut peer| peer.list_objects(request.clone()).await).await?.objects)
}
