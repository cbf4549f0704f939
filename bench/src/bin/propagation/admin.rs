//! A client for the peers' admin API, with a timeout on every call.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::{GetStatusRequest, GetStatusResponse, WaitRequest, WaitResponse};
use tonic::transport::{Channel, Endpoint};

use crate::fleet::{Fleet, Node, PeerRoles};
use crate::manifests::{NAMESPACE, PORT, PROBE};

/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout passed to `Wait`.
const WAIT: Duration = Duration::from_secs(5);
/// Timeout for the peers to load all manifests and converge.
const START: Duration = Duration::from_secs(180);
/// Poll interval during startup.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The admin API of one peer.
#[derive(Clone, Debug)]
pub struct Admin {
    node: Node,
    client: AdminClient<Channel>,
}

impl Admin {
    /// Creates a client that connects on its first call.
    ///
    /// # Errors
    /// The address is invalid. An unreachable peer is not an error yet.
    pub fn new(node: Node) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{}", node.admin()))?.connect_timeout(TIMEOUT);
        Ok(Admin { node, client: AdminClient::new(endpoint.connect_lazy()) })
    }

    /// Whether the peer carries traffic.
    pub fn serves(&self) -> bool {
        self.node.does != PeerRoles::Leads
    }

    /// Returns the peer's status.
    ///
    /// # Errors
    /// The call times out or fails.
    pub async fn status(&self) -> anyhow::Result<GetStatusResponse> {
        let mut client = self.client.clone();
        let answer = tokio::time::timeout(TIMEOUT, client.get_status(GetStatusRequest {})).await;
        let answer = answer.with_context(|| format!("{} does not respond", self.node.name()))?;
        Ok(answer.with_context(|| format!("status of {}", self.node.name()))?.into_inner())
    }

    /// Waits until the edited route, as it is now, is live everywhere.
    ///
    /// # Errors
    /// The call times out or fails. If `Wait` itself times out, the response says so.
    pub async fn wait(&self) -> anyhow::Result<WaitResponse> {
        let request = WaitRequest {
            kind: "HTTPRoute".to_owned(),
            namespace: NAMESPACE.to_owned(),
            name: PROBE.to_owned(),
            timeout_ms: u64::try_from(WAIT.as_millis())?,
            deleted: false,
        };
        let mut client = self.client.clone();
        let answer = tokio::time::timeout(WAIT + TIMEOUT, client.wait(request)).await;
        let answer = answer.with_context(|| format!("{} does not respond to Wait", self.node.name()))?;
        Ok(answer.with_context(|| format!("Wait at {}", self.node.name()))?.into_inner())
    }
}

/// Waits until every peer is ready and serves the same revision. Returns their statuses in node order.
///
/// # Errors
/// A peer exits, or the timeout passes.
pub async fn all_live(admins: &[Admin], fleet: &mut Fleet) -> anyhow::Result<Vec<GetStatusResponse>> {
    let deadline = Instant::now() + START;
    loop {
        fleet.all_alive()?;
        let why = match agreed(admins).await {
            Ok(statuses) => return Ok(statuses),
            Err(error) => error,
        };
        ensure!(Instant::now() < deadline, "not ready within {START:?}: {why:#}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn agreed(admins: &[Admin]) -> anyhow::Result<Vec<GetStatusResponse>> {
    let mut statuses = Vec::new();
    for admin in admins {
        let status = admin.status().await?;
        ensure!(status.ready, "{}: {}", admin.node.name(), status.not_ready_reason);
        statuses.push(status);
    }
    let first = admins.first().context("no peers")?;
    let answer = first.wait().await?;
    ensure!(answer.result == "live", "Wait returned {} {:?}", answer.result, answer.reasons);
    let serving = admins.iter().filter(|admin| admin.serves()).count();
    ensure!(answer.live as usize == serving, "live on {} of {serving} peers", answer.live);
    ensure!(statuses.iter().all(|status| status.head == statuses[0].head), "not all peers have the same revision");
    ensure!(statuses.iter().filter(|status| status.is_leader).count() == 1, "expected exactly one leader");
    Ok(statuses)
}

/// The address of a peer's listener for the Gateway.
///
/// # Errors
/// The listener is not bound.
pub fn listener(status: &GetStatusResponse) -> anyhow::Result<SocketAddr> {
    let bound = status.bound.iter().find(|bound| bound.port == u32::from(PORT));
    let bound = bound.with_context(|| format!("{} does not listen on port {PORT}", status.node))?;
    ensure!(bound.error.is_empty(), "{}: port {PORT}: {}", status.node, bound.error);
    bound.address.parse().with_context(|| format!("{:?} is not an address", bound.address))
}
