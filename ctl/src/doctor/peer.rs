//! A connection to one peer, which `doctor` and `bug-report` use for all their requests. It does not fail over,
//! because the next server could belong to another mesh.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::ambient_client::AmbientClient;
use meshgate_proto::admin::failures_client::FailuresClient;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::nodes_client::NodesClient;
use meshgate_proto::admin::probes_client::ProbesClient;
use meshgate_proto::admin::{self as proto, GetDiagnosticsResponse, GetStatusResponse, MissingNode};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::connect::{MAX_RESPONSE_SIZE, Mesh, RESPONSE_TIMEOUT, describe};
use crate::failure::Failure;

/// Timeout for one request. The peer may have to wait for all the others.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// Timeout for asking every node one question.
const ALL_NODES_TIMEOUT: Duration = Duration::from_secs(60);
/// Replaces [`ALL_NODES_TIMEOUT`] if it gives more time: 30 s for each 1,000 nodes.
const TIMEOUT_FOR_EACH_NODE: Duration = Duration::from_millis(30);
/// The most gateways of a mesh that is not large.
const MAX_SMALL_MESH: usize = 100;

/// A peer that responded.
pub struct Peer {
    channel: Channel,
    /// Its own state.
    pub status: GetStatusResponse,
    /// All peers that it knows.
    pub members: Vec<proto::Peer>,
    /// The names of its cluster's Nodes, if they are known.
    cluster_nodes: Option<BTreeSet<String>>,
}

impl Peer {
    /// Connects to the first peer that responds. The error has a line for each attempt.
    pub(super) async fn connect(mesh: &Mesh) -> Result<Self, Vec<String>> {
        let connected = mesh.call_channel(RESPONSE_TIMEOUT, async |channel: Channel| {
            let mut admin = AdminClient::new(channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE);
            let status = admin.get_status(proto::GetStatusRequest {}).await?.into_inner();
            let members = admin.list_peers(proto::ListPeersRequest {}).await?.into_inner().peers;
            Ok(Response::new(Peer { channel, status, members, cluster_nodes: None }))
        });
        connected.await.map_err(|failure| match failure {
            Failure::Unreachable(attempts) if !attempts.is_empty() => {
                attempts.iter().map(|attempt| format!("{}: {}", attempt.server, attempt.problem)).collect()
            }
            other => vec![other.summary()],
        })
    }

    /// Stops expecting the gateways of deleted Nodes. Peers remember them as dead, as after an autoscaler's scale-down.
    pub(super) fn set_cluster_nodes(&mut self, nodes: BTreeSet<String>) {
        self.members.retain(|member| !is_unreachable(member) || nodes.contains(&member.node));
        self.cluster_nodes = Some(nodes);
    }

    /// Whether there are too many gateways to probe each pair.
    pub(super) fn is_large(&self) -> bool {
        self.members.iter().filter(|member| is_gateway(member)).count() > MAX_SMALL_MESH
    }

    /// Whether a node should respond.
    pub(super) fn expects(&self, node: &str) -> bool {
        self.cluster_nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
            || self.members.iter().any(|member| member.node == node)
    }

    /// Leaves the deleted nodes out of a list of missing ones.
    pub(super) fn retain_expected(&self, missing: &mut Vec<MissingNode>) {
        missing.retain(|missing| self.expects(&missing.node));
    }

    /// A client of the `Admin` service.
    pub fn admin(&self) -> AdminClient<Channel> {
        AdminClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }

    /// A client of the `Ambient` service.
    pub fn ambient(&self) -> AmbientClient<Channel> {
        AmbientClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }

    /// A client of the `Inspect` service.
    pub fn inspect(&self) -> InspectClient<Channel> {
        InspectClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }

    /// A client of the `Failures` service.
    pub(super) fn failures(&self) -> FailuresClient<Channel> {
        FailuresClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }

    /// A client of the `Nodes` service.
    pub fn nodes(&self) -> NodesClient<Channel> {
        NodesClient::new(self.channel.clone()).max_decoding_message_size(MAX_RESPONSE_SIZE)
    }

    /// A client of the `Probes` service.
    pub(super) fn probes(&self) -> ProbesClient<Channel> {
        ProbesClient::new(self.channel.clone())
    }

    /// Waits for a response of this peer. The error is a message for the user.
    pub async fn ask<T>(&self, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
        let node = &self.status.node;
        match timeout_at(Instant::now() + REQUEST_TIMEOUT, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err(format!("{node} runs an older version; upgrade it, or name a newer peer with --server"))
            }
            Ok(Err(status)) => Err(format!("{node}: {}", describe(&status))),
            Err(_) => Err(format!("{node} did not respond within {REQUEST_TIMEOUT:?}")),
        }
    }

    /// One node's metrics, configuration and clock.
    pub async fn diagnostics(&self, node: &str) -> Result<GetDiagnosticsResponse, Unanswered> {
        let request = proto::GetDiagnosticsRequest { node: node.to_owned() };
        let mut response = self.ask(self.inspect().get_diagnostics(request)).await.map_err(Unanswered::Request)?;
        response.missing.pop().map_or(Ok(response), |missing| Err(Unanswered::Node(missing.problem)))
    }
}

/// A request that tells the peer how long [`Peer::ask`] waits, so that it has the time to reach all nodes of a large mesh.
pub(super) fn with_deadline<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(REQUEST_TIMEOUT);
    request
}

/// Why a node's data is missing.
pub enum Unanswered {
    /// The request to the queried peer failed.
    Request(String),
    /// The node did not respond to that peer. The text continues the node's name.
    Node(String),
}

impl Unanswered {
    /// As an entry in a list of missing nodes.
    pub fn about(self, node: &str) -> MissingNode {
        let problem = match self {
            Unanswered::Request(error) => format!("could not be asked: {error}"),
            Unanswered::Node(problem) => problem,
        };
        MissingNode { node: node.to_owned(), problem }
    }
}

/// Asks about each member, `concurrency` at a time, and yields the results as they come.
pub fn each_node<'a, T: 'a, F: Future<Output = Result<T, Unanswered>> + 'a>(
    members: impl Iterator<Item = &'a proto::Peer> + 'a,
    concurrency: usize,
    ask: impl Fn(&'a str) -> F + 'a,
) -> impl Stream<Item = (&'a str, Result<T, Unanswered>)> + 'a {
    let members = Vec::from_iter(members);
    let nodes = u32::try_from(members.len()).unwrap_or(u32::MAX);
    let total = ALL_NODES_TIMEOUT.max(TIMEOUT_FOR_EACH_NODE.saturating_mul(nodes));
    let deadline = Instant::now() + total;
    let one = move |member: &'a proto::Peer| {
        let call = ask(&member.node);
        async move {
            let late = || Err(Unanswered::Node(format!("was not reached within the total of {total:.0?}")));
            let result = if is_unreachable(member) {
                Err(Unanswered::Node("is unreachable".to_owned()))
            } else if Instant::now() >= deadline {
                late()
            } else {
                timeout_at(deadline, call).await.unwrap_or_else(|_| late())
            };
            (member.node.as_str(), result)
        }
    };
    stream::iter(members).map(one).buffer_unordered(concurrency)
}

/// The answers of all nodes to one question.
pub(super) struct Answers<'a, T> {
    /// By node name.
    pub found: Vec<(&'a str, T)>,
    pub missing: Vec<MissingNode>,
}

/// Collects the results of [`each_node`]. Fails if the queried peer could not get any.
pub(super) async fn gather<'a, T>(
    results: impl Stream<Item = (&'a str, Result<T, Unanswered>)>,
) -> Result<Answers<'a, T>, String> {
    let mut results: Vec<_> = results.collect().await;
    results.sort_by_key(|(node, _)| *node);
    let is_empty = results.iter().all(|(_, result)| result.is_err());
    let mut answers = Answers { found: Vec::new(), missing: Vec::new() };
    for (node, result) in results {
        match result {
            Ok(answer) => answers.found.push((node, answer)),
            Err(Unanswered::Request(error)) if is_empty => return Err(error),
            Err(unanswered) => answers.missing.push(unanswered.about(node)),
        }
    }
    Ok(answers)
}

pub(super) fn is_unreachable(member: &proto::Peer) -> bool {
    member.state == "unreachable"
}

pub(super) fn is_gateway(member: &proto::Peer) -> bool {
    member.roles.iter().any(|role| role == "gateway")
}
