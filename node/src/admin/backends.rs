//! The `Backends` service, which `meshctl explain` calls.

use std::sync::Arc;

use meshgate_proto::admin as pb;
use meshgate_proto::admin::backends_server::Backends;
use meshgate_wire::admin_messages;
use tonic::{Request, Response, Status};

use super::{AdminContext, head_to_proto};

pub(super) struct BackendsService(pub(super) Arc<AdminContext>);

#[tonic::async_trait]
impl Backends for BackendsService {
    async fn explain_backend(
        &self,
        request: Request<pb::ExplainBackendRequest>,
    ) -> Result<Response<pb::ExplainBackendResponse>, Status> {
        let applied =
            self.0.applied.borrow().clone().ok_or_else(|| Status::unavailable("this peer has no configuration yet"))?;
        Ok(Response::new(admin_messages::explain_backend(&applied.table, request.get_ref())))
    }

    async fn explain_url(
        &self,
        request: Request<pb::ExplainRequest>,
    ) -> Result<Response<pb::ExplainUrlResponse>, Status> {
        explain_url(&self.0, request.get_ref()).map(Response::new)
    }
}

/// Explains a request with this peer's table, settings and sockets.
pub(super) fn explain_url(
    context: &AdminContext,
    request: &pb::ExplainRequest,
) -> Result<pb::ExplainUrlResponse, Status> {
    let applied = context.configured()?;
    let mut detailed =
        admin_messages::explain_url(&applied.table, &context.sender, &context.surroundings.bound(), request)
            .map_err(|error| Status::invalid_argument(format!("invalid request: {error}")))?;
    detailed.response.get_or_insert_default().head = Some(head_to_proto(applied.id()));
    Ok(detailed)
}
