//! Hands a flow to the next process of this node, and continues it there. It keeps its endpoint and its source port.

use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meshgate_ambient::peer::CapturedPod;
use meshgate_http::relay::{FLOW_OVERLAP, MAX_FLOW_DATAGRAMS, RelayedBytes};
use meshgate_runtime::ip_fields::IpFields;
use meshgate_runtime::migration::{Arrival, Turn};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::{FlowClient, FlowOutcome, FlowPath, PathKind};
use crate::proxy::layer4::connect::Candidate;
use crate::proxy::layer4::saved::Adoption;
use crate::proxy::layer4::session::Layer4Session;
use crate::proxy::state::context::LocalState;
use crate::proxy::telemetry::metrics::Via;
use crate::proxy::transport::inside::{AdoptedUdp, adopt_udp};

/// The longest wait for the other node to close a flow's stream, which it does once it replies to the successor.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Layer4Session {
    /// Returns whether the successor has taken the flow.
    pub(super) fn hand_over(
        &self,
        turn: Turn,
        path: &mut FlowPath,
        next: &Candidate,
        is_established: bool,
    ) -> impl Future<Output = bool> + use<> {
        let state = self.save(next, is_established).and_then(|mut saved| {
            let sockets = match &mut path.way {
                PathKind::Direct { socket, .. } => vec![socket.as_fd().try_clone_to_owned().ok()?],
                PathKind::Indirect(flow) => flow.save(&mut saved)?,
            };
            Some((saved, sockets))
        });
        async move {
            let Some((saved, sockets)) = state else { return false };
            turn.hand_over(&saved, sockets).await
        }
    }
}

impl FlowPath {
    pub(super) async fn pass_last_datagrams(
        &mut self,
        client: &mut impl FlowClient,
        back: &impl Fn(&[u8], IpFields),
        via: Via,
        moved: &mut RelayedBytes,
    ) {
        if let PathKind::Indirect(flow) = &mut self.way {
            flow.moved();
        }
        let began = Instant::now();
        let mut has_replies = true;
        // What waits is passed on even if this process was not running until the overlap was over.
        for _ in 0..MAX_FLOW_DATAGRAMS {
            let until = began + if has_replies && via == Via::Tunnel { CLOSE_TIMEOUT } else { FLOW_OVERLAP };
            tokio::select! {
                biased;
                Some(message) = client.next() => {
                    moved.sent += message.payload().map_or(0, Bytes::len) as u64;
                    // It is dropped, as UDP allows.
                    let _ = self.send(message).await;
                }
                received = self.receive(back), if has_replies => match received {
                    Ok(bytes) => moved.received += bytes,
                    Err(_) => has_replies = false,
                },
                () = sleep_until(until) => return,
            }
        }
    }
}

/// Gives what came during a failed adoption to the process that keeps the flow. `forward` returns whether that has worked.
pub(crate) fn return_queued<T>(local: &LocalState, queue: &mut mpsc::Receiver<T>, forward: impl Fn(T) -> bool) {
    queue.close();
    while let Ok(message) = queue.try_recv() {
        if !forward(message) {
            local.context().metrics.streams.dropped();
        }
    }
}

impl Adoption {
    /// Like [`Layer4Session::serve_flow`]. Returns `None` if the flow stays with the other process.
    pub(crate) async fn serve_flow(
        self: Box<Self>,
        local: &Arc<LocalState>,
        pod: Option<&Arc<CapturedPod>>,
        client: &mut impl FlowClient,
        back: impl Fn(&[u8], IpFields),
    ) -> Option<FlowOutcome> {
        let Adoption { session, arrival: Arrival { saved, mut sockets, reply, .. }, migration } = *self;
        let context = local.context();
        let way = match saved.stream {
            Some(_) => PathKind::Indirect(context.remote.adopt_flow(&saved).await?),
            None => {
                let adopted = adopt_udp(&context.pods, &saved, sockets.pop(), session.endpoint)?;
                match adopted {
                    AdoptedUdp::Entered(flow) => PathKind::Indirect(flow),
                    AdoptedUdp::Socket(socket, _permit) => PathKind::Direct { socket, _permit },
                }
            }
        };
        reply.accept()?;
        let (session, next) = session.restore(local, migration, pod).await;
        let path = FlowPath::new(way, &next);
        Some(session.serve_flow_on(Some(Box::new((path, next))), client, back).await)
    }
}
