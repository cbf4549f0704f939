//! The services of the admin API that ask every peer, such as `Inspect`, and each peer's reports on its own node for them.
//!
//! A module for each call has both sides: `report` runs on every node, and the called peer merges the results.

mod certificates;
mod diagnostics;
mod endpoints;
mod failures;
mod gateways;
mod log_level;
mod nodes;
mod plaintext;
mod probes;
mod state;
mod tunnels;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::admin::inspect_server::Inspect;
use meshgate_replica::replicate::{ForwardError, ForwardHandler};
use prost::Message;
use tonic::{Request, Response, Status};

use super::fan_out::{FanOut, LEADER_TIMEOUT, ask_leader, extra_time};
use super::objects;
use super::socket::AdminSocket;

pub(crate) use state::{Inspector, NodeState};

/// The names of forwarded calls. Older peers have none of them.
const NODE_CALLERS: &str = "node_callers";
const NODE_CERTIFICATES: &str = "node_certificates";
const NODE_CLOCK: &str = "node_clock";
const NODE_DIAGNOSTICS: &str = "node_diagnostics";
const NODE_FAILURES: &str = "node_failures";
const NODE_LOADS: &str = "node_loads";
const NODE_LOG_LEVEL: &str = "node_log_level";
const NODE_SOCKETS: &str = "node_sockets";
const NODE_STATUS: &str = "node_status";
const NODE_TUNNELS: &str = "node_tunnels";
const PROBE_TUNNELS: &str = "probe_tunnels";
const SAMPLE_TUNNELS: &str = "sample_tunnels";
const EDITS: &str = "edits";

/// Responds to the forwarded calls of this service, and passes other calls on.
pub(crate) struct NodeReporter {
    pub inspector: Arc<Inspector>,
    pub others: Arc<dyn ForwardHandler>,
}

impl ForwardHandler for NodeReporter {
    fn forward(&self, peer: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        let inspector = Arc::clone(&self.inspector);
        let context = || Arc::clone(&self.inspector.state.context);
        match method {
            objects::DESCRIBE => Box::pin(objects::respond(context(), body, objects::describe)),
            objects::NAMES => Box::pin(objects::respond(context(), body, objects::names)),
            objects::POLICIES => Box::pin(objects::respond(context(), body, objects::policies)),
            NODE_CALLERS => Box::pin(report(inspector, body, plaintext::report)),
            NODE_CERTIFICATES => Box::pin(report(inspector, body, certificates::report)),
            NODE_CLOCK => Box::pin(std::future::ready(Ok(encode(&probes::clock())))),
            NODE_DIAGNOSTICS => Box::pin(report(inspector, body, diagnostics::report)),
            NODE_FAILURES => Box::pin(report(inspector, body, failures::report)),
            NODE_LOADS => Box::pin(report(inspector, body, endpoints::report)),
            NODE_LOG_LEVEL => {
                let request = pb::SetLogLevelRequest::decode(body).map_err(|error| error.to_string());
                let level = request.and_then(|request| inspector.state.log_level.apply(peer, &request));
                Box::pin(std::future::ready(
                    level.as_ref().map(encode).map_err(|why| ForwardError::Invalid(why.clone())),
                ))
            }
            NODE_SOCKETS => Box::pin(report(inspector, body, gateways::report)),
            NODE_STATUS => Box::pin(report(inspector, body, nodes::report)),
            NODE_TUNNELS => Box::pin(report(inspector, body, tunnels::report)),
            PROBE_TUNNELS => Box::pin(async move { Ok(encode(&probes::send(&inspector, usize::MAX).await)) }),
            SAMPLE_TUNNELS => Box::pin(async move {
                let targets = u32::decode(body).map_err(|error| ForwardError::Invalid(error.to_string()))?;
                Ok(encode(&probes::send(&inspector, targets as usize).await))
            }),
            EDITS => {
                let not_leading = || ForwardError::Unavailable("this peer is not the leader".to_owned());
                Box::pin(std::future::ready(inspector.state.edits().as_ref().map(encode).ok_or_else(not_leading)))
            }
            _ => self.others.forward(peer, method, body),
        }
    }
}

/// Builds a report on a blocking thread, because a large one would delay replication.
async fn report<Q: Message + Default + 'static, R: Message + 'static>(
    inspector: Arc<Inspector>,
    body: Bytes,
    build: fn(&Inspector, &Q) -> R,
) -> Result<Bytes, ForwardError> {
    let request = Q::decode(body).map_err(|error| ForwardError::Invalid(error.to_string()))?;
    let permit = Arc::clone(&inspector.reports).acquire_owned().await;
    let built = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        encode(&build(&inspector, &request))
    });
    built.await.map_err(|error| ForwardError::Unavailable(error.to_string()))
}

fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// The admin API's `Inspect` service.
#[derive(Clone)]
pub(super) struct InspectService {
    state: Arc<NodeState>,
    fan_out: FanOut,
    socket: AdminSocket,
}

impl InspectService {
    pub(super) fn new(inspector: Arc<Inspector>, socket: AdminSocket) -> Self {
        let state = Arc::clone(&inspector.state);
        let local = Arc::new(NodeReporter { inspector, others: Arc::new(super::leader::NeverLeads) });
        let (context, peers_up) = (Arc::clone(&state.context), Some(state.peers_up.subscribe()));
        InspectService { fan_out: FanOut { context, local, peers_up, extra_time: Duration::ZERO }, state, socket }
    }

    /// A copy that asks the other nodes for as long as the request's deadline allows.
    fn for_request<T>(&self, request: &Request<T>) -> Self {
        let mut copy = self.clone();
        copy.fan_out.extra_time = extra_time(request);
        copy
    }

    /// The node that a request names, which is this one by default.
    fn node(&self, name: &str) -> NodeName {
        if name.is_empty() { self.state.context.node.clone() } else { name.into() }
    }
}

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Inspect for InspectService {
    async fn list_gateways(&self, request: Request<pb::ListGatewaysRequest>) -> Reply<pb::ListGatewaysResponse> {
        gateways::list(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_endpoints(&self, request: Request<pb::ListEndpointsRequest>) -> Reply<pb::ListEndpointsResponse> {
        endpoints::list(&self.for_request(&request), request.into_inner()).await.map(Response::new)
    }

    async fn list_certificates(
        &self,
        request: Request<pb::ListCertificatesRequest>,
    ) -> Reply<pb::ListCertificatesResponse> {
        Ok(Response::new(certificates::list(&self.for_request(&request)).await))
    }

    async fn list_tunnels(&self, request: Request<pb::ListTunnelsRequest>) -> Reply<pb::ListTunnelsResponse> {
        Ok(Response::new(tunnels::list(&self.for_request(&request)).await))
    }

    async fn list_edits(&self, _: Request<pb::ListEditsRequest>) -> Reply<pb::ListEditsResponse> {
        match self.state.edits() {
            Some(edits) => Ok(Response::new(edits)),
            None => ask_leader(&self.state.context, EDITS, Vec::new(), LEADER_TIMEOUT).await.map(Response::new),
        }
    }

    async fn probe_tunnels(&self, request: Request<pb::ProbeTunnelsRequest>) -> Reply<pb::ProbeTunnelsResponse> {
        Ok(Response::new(probes::request(self, &self.node(&request.get_ref().node), PROBE_TUNNELS, Bytes::new()).await))
    }

    async fn get_diagnostics(&self, request: Request<pb::GetDiagnosticsRequest>) -> Reply<pb::GetDiagnosticsResponse> {
        Ok(Response::new(diagnostics::get(self, &self.node(&request.get_ref().node)).await))
    }

    async fn get_socket(&self, _: Request<pb::GetSocketRequest>) -> Reply<pb::GetSocketResponse> {
        Ok(Response::new(self.socket.describe()))
    }
}

/// The most bytes of entries in one node's report. The replication service accepts twice as many.
const MAX_REPORT_BYTES: usize = 4 * 1024 * 1024;

/// The most bytes of entries in a response. The admin API sends up to twice as many.
const MAX_RESPONSE_BYTES: usize = 32 * 1024 * 1024;

/// The bytes that are left for a message.
struct Budget(usize);

impl Budget {
    /// The most bytes that the tag and the length of an entry take.
    const FRAMING: usize = 5;

    /// Reserves room for all `entries` or for none, and returns whether they fit.
    fn take<'e, M: Message + 'e>(&mut self, entries: impl IntoIterator<Item = &'e M>) -> bool {
        let bytes: usize = entries.into_iter().map(|entry| entry.encoded_len() + Self::FRAMING).sum();
        let fits = bytes <= self.0;
        self.0 -= if fits { bytes } else { 0 };
        fits
    }

    /// Collects entries until one does not fit. Also returns whether any were left out.
    fn fill<M: Message>(&mut self, entries: impl IntoIterator<Item = M>) -> (Vec<M>, bool) {
        let mut kept = Vec::new();
        for entry in entries {
            if !self.take([&entry]) {
                return (kept, true);
            }
            kept.push(entry);
        }
        (kept, false)
    }
}

/// Sorts a `missing` list by node.
fn by_node(mut missing: Vec<pb::MissingNode>) -> Vec<pb::MissingNode> {
    missing.sort_by(|a, b| a.node.cmp(&b.node));
    missing.dedup();
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filled_message_stays_within_its_budget() {
        let entry = pb::MissingNode { node: "n".repeat(200), problem: String::new() };
        let (missing, truncated) = Budget(10_000).fill(vec![entry.clone(); 100]);
        let size = pb::ListTunnelsResponse { missing, tunnels: Vec::new() }.encoded_len();
        assert!(truncated && (9_500..=10_000).contains(&size), "{size}");
        let mut budget = Budget(500);
        assert!(!budget.take([&entry; 3]) && budget.take([&entry; 2]) && !budget.take([&entry]));
    }
}
