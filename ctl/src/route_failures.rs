//! The rules whose latest requests have failed, as `describe`, `routes`, `endpoints` and `doctor` show them.

use std::fmt;
use std::time::Duration;

use meshgate_proto::admin::failures_client::FailuresClient;
use meshgate_proto::admin::{self as proto, ListRouteFailuresRequest, ListRouteFailuresResponse};
use serde::Serialize;
use tonic::Response;

use crate::connect::{GATHER_TIMEOUT, MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT};
use crate::failure::Failure;
use crate::{human, kinds};

/// Longer than a peer waits for one node.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3);

/// The latest failures of one rule.
#[derive(Debug, PartialEq, Serialize)]
pub struct RouteFailure {
    /// Such as `httproute/shop/cart#0`.
    pub rule: String,
    /// The requests, connections or flows that have failed in a row.
    pub count: u64,
    /// Whether those are too many to be isolated errors.
    pub is_failing: bool,
    /// The status of the last error; `null` for a connection or flow.
    pub status: Option<u32>,
    /// Its reason; `ok` if the backend itself sent the status.
    pub reason: String,
    /// Its backend, as `namespace/name:port`.
    pub backend: Option<String>,
    /// The time since the last error.
    pub age_ms: u64,
    /// The first nodes that have seen the failures.
    pub nodes: Vec<String>,
}

impl From<proto::RouteFailure> for RouteFailure {
    fn from(failure: proto::RouteFailure) -> Self {
        Self {
            rule: format!("{}#{}", kinds::reference(&failure.kind, &failure.namespace, &failure.name), failure.rule),
            count: failure.count,
            is_failing: failure.is_failing,
            status: Some(failure.status).filter(|status| *status != 0),
            reason: failure.reason,
            backend: Some(failure.backend).filter(|backend| !backend.is_empty()),
            age_ms: failure.age_ms,
            nodes: failure.nodes,
        }
    }
}

/// `httproute/shop/cart#0: 503 endpoints_refused for service/shop/cart:80, 4s ago (13 in a row, on node-a)`
impl fmt::Display for RouteFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.rule)?;
        self.status.map_or(Ok(()), |status| write!(f, "{status} "))?;
        f.write_str(if self.reason == "ok" { "from the backend" } else { &self.reason })?;
        if let Some(backend) = &self.backend {
            let word = if self.reason == "ok" { "" } else { " for" };
            write!(
                f,
                "{word} {}",
                if backend.contains('/') { crate::kinds::backend(backend) } else { backend.clone() }
            )?;
        }
        let age = human::age(Duration::from_millis(self.age_ms));
        let nodes = human::some_of(&Vec::from_iter(self.nodes.iter().map(String::as_str)));
        write!(f, ", {age} ago ({} in a row, on {nodes})", self.count)
    }
}

/// Asks all gateways. `route` and `service` are `namespace/name`, or empty for all.
pub async fn fetch(mesh: &Mesh, route: &str, service: &str) -> Result<ListRouteFailuresResponse, Failure> {
    let mut request = ListRouteFailuresRequest::default();
    route.clone_into(&mut request.route);
    service.clone_into(&mut request.service);
    let client = |channel| FailuresClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
    mesh.call_channel(GATHER_TIMEOUT, async |channel| client(channel).list_route_failures(request.clone()).await).await
}

/// The failing rules of one route, or of all, for a listing. That is useful without them, so it waits only briefly, and
/// neither fails nor tries another peer.
pub async fn failing(mesh: &Mesh, route: &str) -> Vec<RouteFailure> {
    let mut request = ListRouteFailuresRequest::default();
    route.clone_into(&mut request.route);
    let call = mesh.call_channel(RESPONSE_TIMEOUT, async |channel| {
        let mut client = FailuresClient::new(channel).max_decoding_message_size(MAX_RESPONSE_SIZE);
        let response = tokio::time::timeout(LISTING_TIMEOUT, client.list_route_failures(request.clone())).await;
        Ok(response.ok().and_then(Result::ok).unwrap_or_else(|| Response::new(ListRouteFailuresResponse::default())))
    });
    let failures = call.await.unwrap_or_default().failures;
    failures.into_iter().filter(|failure| failure.is_failing).map(RouteFailure::from).collect()
}
