//! The `Backends` service, which `meshctl explain` calls.

use std::sync::Arc;

use meshgate_proto::admin as pb;
use meshgate_proto::admin::backends_server::Backends;
use meshgate_wire::admin_messages::{self, Explainer};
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
fn explain_url(context: &AdminContext, request: &pb::ExplainRequest) -> Result<pb::ExplainUrlResponse, Status> {
    let applied = context.configured()?;
    let mut detailed =
        admin_messages::explain_url(&applied.table, &context.sender, &context.surroundings.bound(), request)
            .map_err(|error| invalid(&error))?;
    detailed.response.get_or_insert_default().head = Some(head_to_proto(applied.id()));
    for details in &mut detailed.details {
        details.location = masked(&details.location);
        for rewrite in &mut details.rewrites {
            rewrite.path = masked(&rewrite.path);
        }
    }
    Ok(detailed)
}

/// Like [`explain_url`], without the results of redirects and rewrites.
pub(super) fn explain(context: &AdminContext, request: &pb::ExplainRequest) -> Result<pb::ExplainResponse, Status> {
    let applied = context.configured()?;
    let sockets = context.surroundings.bound();
    let detailed = Explainer::new(&applied.table, &context.sender, &sockets).explain(request);
    let mut response = detailed.map_err(|error| invalid(&error))?.response.unwrap_or_default();
    response.head = Some(head_to_proto(applied.id()));
    Ok(response)
}

pub(super) fn invalid(error: &str) -> Status {
    Status::invalid_argument(format!("invalid request: {error}"))
}

/// Hides the query values. They may be credentials, and the port is unauthenticated. Showing those that the caller sent
/// would confirm a guess.
fn masked(target: &str) -> String {
    let Some((path, query)) = target.split_once('?') else { return target.to_owned() };
    let parameters = query.split('&').map(|parameter| match parameter.split_once('=') {
        None if parameter.is_empty() => String::new(),
        Some((name, _)) => format!("{name}=<hidden>"),
        None => "<hidden>".to_owned(),
    });
    format!("{path}?{}", Vec::from_iter(parameters).join("&"))
}

#[cfg(test)]
mod tests {
    use super::masked;

    #[test]
    fn every_query_value_is_hidden() {
        assert_eq!(masked("/v1?key=secret&&a=1&token"), "/v1?key=<hidden>&&a=<hidden>&<hidden>");
        assert_eq!(masked("https://h/v1"), "https://h/v1");
    }
}
