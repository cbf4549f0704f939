//! Connects the gateways' waiting traffic, idle Services and standbys to the leader. See `docs/design/sleep.md`.

mod gateway;
mod leader;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_control::LeaderHandle;
use meshgate_dataplane::proxy::ProxyContext;
use meshgate_identity::NodeName;
use meshgate_replica::gossip::Members;
use meshgate_replica::replicate::availability::{IDLE_TIMES, REPORT_DEMAND, REPORT_STANDBYS};
use meshgate_replica::replicate::new_pods::decode;
use meshgate_replica::replicate::{Applied, ForwardError, ForwardHandler, MeshRpcClient};
use tokio::sync::watch;

pub(super) use self::leader::scale_workloads;

/// Timeout of each call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// What both sides need for their calls.
#[derive(Clone)]
pub(super) struct Peer {
    pub caller: MeshRpcClient,
    pub members: watch::Receiver<Arc<Members>>,
    pub applied: watch::Receiver<Option<Arc<Applied>>>,
}

/// Responds to the calls of this module, and passes all others on.
pub(super) struct Handler {
    pub peer: Peer,
    /// `None` if this peer is no gateway.
    pub proxy: Option<Arc<ProxyContext>>,
    pub leader: Option<LeaderHandle>,
    pub others: Arc<dyn ForwardHandler>,
}

impl ForwardHandler for Handler {
    fn forward(&self, node: &NodeName, method: &str, body: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        let leader = self.leader.as_ref();
        let result = match (method, &self.proxy) {
            (IDLE_TIMES, Some(proxy)) => return Box::pin(self.peer.clone().tell_idle_times(Arc::clone(proxy), body)),
            (REPORT_DEMAND, _) => decode(body).and_then(|services| leader::take_demand(leader, services)),
            (REPORT_STANDBYS, _) => decode(body).and_then(|standbys| leader::take_standbys(leader, standbys)),
            _ => return self.others.forward(node, method, body),
        };
        Box::pin(std::future::ready(result.map(|()| Bytes::new())))
    }
}
