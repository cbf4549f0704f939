//! A client for the peers' admin API. Every call has a timeout, because a peer may be down.

use std::time::Duration;

use anyhow::{Context, ensure};
use meshgate_config::Ports;
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::inspect_client::InspectClient;
use meshgate_proto::admin::{
    Finding, GetLeaderRequest, GetLeaderResponse, GetSocketRequest, GetStatusRequest, GetStatusResponse,
    ListFindingsRequest, ListRoutesRequest, Route, WaitRequest, WaitResponse,
};
use tonic::transport::{Channel, Endpoint};

use super::client::ProbeRequest;
use super::fleet::Node;

/// The timeout of one call.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Extra time for a `Wait` call, beyond the timeout in its request.
const WAIT_SLACK: Duration = Duration::from_secs(2);

/// The admin API of one node.
#[derive(Clone, Debug)]
pub(crate) struct Admin {
    node: Node,
    ports: Ports,
    channel: Channel,
}

impl Admin {
    /// Connects at the first call, and again after a failure.
    ///
    /// # Errors
    /// The node's address is not a valid URL.
    pub(crate) fn new(node: Node, ports: Ports) -> anyhow::Result<Self> {
        let address = node.at(ports.admin);
        let channel = Endpoint::from_shared(format!("http://{address}"))
            .with_context(|| format!("{address} is not a valid address"))?
            .connect_timeout(TIMEOUT)
            .connect_lazy();
        Ok(Admin { node, ports, channel })
    }

    /// The node.
    pub(crate) fn node(&self) -> Node {
        self.node
    }

    /// Whether the peer reports that it is ready.
    pub(crate) async fn ready(&self) -> bool {
        let ask = ProbeRequest::get(self.node.at(self.ports.metrics), self.node.name, "/readyz");
        matches!(tokio::time::timeout(TIMEOUT, ask.send()).await, Ok(Ok(answer)) if answer.status.is_success())
    }

    async fn bounded<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> anyhow::Result<T> {
        let answer = tokio::time::timeout(limit, call)
            .await
            .with_context(|| format!("{} did not respond within {limit:?}", self.node.name))?;
        match answer {
            Ok(answer) => Ok(answer.into_inner()),
            Err(status) => anyhow::bail!("{}: {} ({})", self.node.name, status.message(), status.code()),
        }
    }

    /// The peer's status summary.
    ///
    /// # Errors
    /// The call fails or times out.
    pub(crate) async fn status(&self) -> anyhow::Result<GetStatusResponse> {
        let mut client = AdminClient::new(self.channel.clone());
        self.bounded(TIMEOUT, client.get_status(GetStatusRequest {})).await
    }

    /// The channel to the peer, if it responds.
    ///
    /// # Errors
    /// The peer does not respond.
    pub(crate) async fn channel(&self) -> anyhow::Result<Channel> {
        self.status().await?;
        Ok(self.channel.clone())
    }

    /// A new connection to the peer's admin socket.
    ///
    /// # Errors
    /// The peer does not respond, or has no socket.
    pub(crate) async fn socket_channel(&self) -> anyhow::Result<Channel> {
        let mut client = InspectClient::new(self.channel.clone());
        let socket = self.bounded(TIMEOUT, client.get_socket(GetSocketRequest {})).await?;
        ensure!(!socket.path.is_empty(), "{} has no admin socket: {}", self.node.name, socket.problem);
        let endpoint = Endpoint::from_shared(format!("unix://{}", socket.path))?.connect_timeout(TIMEOUT);
        endpoint.connect().await.with_context(|| format!("cannot connect to {}", socket.path))
    }

    /// The current leader, as this peer knows it.
    ///
    /// # Errors
    /// The call fails or times out.
    pub(crate) async fn leader(&self) -> anyhow::Result<GetLeaderResponse> {
        let mut client = AdminClient::new(self.channel.clone());
        self.bounded(TIMEOUT, client.get_leader(GetLeaderRequest {})).await
    }

    /// The routes that the peer serves.
    ///
    /// # Errors
    /// The call fails or times out.
    pub(crate) async fn routes(&self) -> anyhow::Result<Vec<Route>> {
        let mut client = AdminClient::new(self.channel.clone());
        Ok(self.bounded(TIMEOUT, client.list_routes(ListRoutesRequest::default())).await?.routes)
    }

    /// The findings for all objects.
    ///
    /// # Errors
    /// The call fails or times out.
    pub(crate) async fn findings(&self) -> anyhow::Result<Vec<Finding>> {
        let mut client = AdminClient::new(self.channel.clone());
        Ok(self.bounded(TIMEOUT, client.list_findings(ListFindingsRequest::default())).await?.findings)
    }

    /// Waits until the current version of an object is live on all peers.
    ///
    /// # Errors
    /// The call fails. A wait that times out is reported in the response instead.
    pub(crate) async fn wait(&self, request: WaitRequest) -> anyhow::Result<WaitResponse> {
        let limit = Duration::from_millis(request.timeout_ms) + WAIT_SLACK;
        let mut client = AdminClient::new(self.channel.clone());
        self.bounded(limit, client.wait(request)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_dead_peer_is_an_error_that_names_it() {
        let admin = Admin::new(Node { name: "node-z", number: 250 }, Ports::default()).unwrap();
        assert!(!admin.ready().await);
        let message = format!("{:#}", admin.status().await.unwrap_err());
        assert!(message.contains("node-z"), "{message}");
    }
}
