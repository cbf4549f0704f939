//! The `Resources` service, which `meshctl diff` calls.

use std::sync::Arc;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use meshgate_core::snapshot::Kind;
use meshgate_proto::admin::ListResourcesRequest;
use meshgate_proto::admin::resources_server::Resources;
use meshgate_proto::snapshot::Leaf;
use meshgate_wire::key_to_proto;
use tonic::{Request, Response, Status};

use super::AdminContext;

pub(super) struct ResourcesService(pub(super) Arc<AdminContext>);

#[tonic::async_trait]
impl Resources for ResourcesService {
    type ListResourcesStream = BoxStream<'static, Result<Leaf, Status>>;

    async fn list_resources(
        &self,
        _: Request<ListResourcesRequest>,
    ) -> Result<Response<Self::ListResourcesStream>, Status> {
        let applied =
            self.0.applied.borrow().clone().ok_or_else(|| Status::unavailable("this peer has no configuration yet"))?;
        let wanted = applied.snapshot.iter().filter(|(key, _)| !matches!(key.kind, Kind::Endpoints | Kind::Workload));
        let leaves =
            wanted.map(|(key, leaf)| Leaf { key: Some(key_to_proto(key)), value: leaf.value.clone(), deleted: false });
        Ok(Response::new(stream::iter(Vec::from_iter(leaves)).map(Ok).boxed()))
    }
}
