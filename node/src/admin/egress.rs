//! The `Egress` service, which `meshctl explain` calls for a server outside the cluster.

use std::sync::Arc;

use meshgate_proto::admin as pb;
use meshgate_proto::admin::egress_server::Egress;
use meshgate_wire::admin_messages;
use tonic::{Request, Response, Status};

use super::AdminContext;
use super::backends::invalid;

pub(super) struct EgressService(pub(super) Arc<AdminContext>);

#[tonic::async_trait]
impl Egress for EgressService {
    async fn explain_egress(
        &self,
        request: Request<pb::ExplainEgressRequest>,
    ) -> Result<Response<pb::ExplainEgressResponse>, Status> {
        let explained = admin_messages::explain_egress(&self.0.configured()?.table, request.get_ref());
        explained.map(Response::new).map_err(|error| invalid(&error))
    }
}
