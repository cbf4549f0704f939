//! Sends and receives the datagrams of a flow on one path to a pod.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::time::Duration;

use futures_util::future::BoxFuture;
use meshgate_http::relay::{Flow, FlowMessage, LAST_DATAGRAMS, MAX_FLOW_DATAGRAMS, datagrams};
use meshgate_runtime::ip_fields::IpFields;
use tokio::net::UdpSocket;
use tokio::task::unconstrained;
use tokio::time::timeout;

use super::Progress;
use crate::proxy::layer4::connect::Candidate;
use crate::proxy::transport::socket::UdpPermit;

/// The largest UDP datagram.
const MAX_DATAGRAM: usize = 65_535;

/// The most datagrams from a pod that are forwarded in one batch.
const BATCH: usize = 32;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM].into_boxed_slice());
}

/// The path of a flow to a pod.
pub(super) struct FlowPath {
    pub way: PathKind,
    /// The PROXY protocol header that is prepended to each datagram, or empty.
    proxy_header: Vec<u8>,
}

pub(super) enum PathKind {
    /// A UDP socket that is connected to the pod.
    Direct { socket: UdpSocket, _permit: UdpPermit },
    /// A tunnel flow to the pod's peer, or a flow into an enrolled pod of this node.
    Indirect(Box<dyn Flow>),
}

/// A path that its flow has left. Replies may still be on their way, or wait for a stalled peer.
pub(crate) struct OldPath {
    pub(super) path: FlowPath,
    pub(super) revoked: BoxFuture<'static, ()>,
}

impl OldPath {
    /// Resolves when the path ends or is revoked, or the time is over.
    pub(crate) async fn pass_replies(mut self, back: impl Fn(&[u8], IpFields)) {
        let passing = async { while self.path.receive(&back).await.is_ok() {} };
        tokio::select! {
            biased;
            () = self.revoked => {}
            _ = timeout(LAST_DATAGRAMS, passing) => {}
        }
    }
}

impl FlowPath {
    pub(super) fn new(way: PathKind, next: &Candidate) -> FlowPath {
        FlowPath { way, proxy_header: next.proxied.and_then(|ends| ends.of_datagram().ok()).unwrap_or_default() }
    }

    pub(super) fn has_socket(&self) -> bool {
        matches!(self.way, PathKind::Direct { .. })
    }

    /// Passes on the replies that are waiting, and those that come within `linger`.
    pub(super) async fn pass_last_replies(
        &mut self,
        linger: Duration,
        back: &impl Fn(&[u8], IpFields),
        progress: &mut Progress,
    ) {
        let passing = async {
            for _ in 0..MAX_FLOW_DATAGRAMS {
                let Ok(bytes) = self.receive(back).await else { break };
                progress.add_reply(bytes);
            }
        };
        // If the task had to yield, the timeout could end it while replies wait.
        let _ = timeout(linger, unconstrained(passing)).await;
    }

    pub(super) async fn send(&mut self, mut message: FlowMessage) -> io::Result<()> {
        if let FlowMessage::Datagram { payload, .. } = &mut message
            && !self.proxy_header.is_empty()
        {
            *payload = [self.proxy_header.as_slice(), payload].concat().into();
        }
        match (&mut self.way, message.payload()) {
            (PathKind::Indirect(flow), _) => flow.send_message(message).await,
            (PathKind::Direct { socket, .. }, Some(payload)) => match socket.send(payload).await {
                // A datagram that is too large for the path is dropped, as UDP allows.
                Err(error) if is_too_large(&error) => Ok(()),
                sent => sent.map(drop),
            },
            (PathKind::Direct { .. }, None) => Ok(()),
        }
    }

    /// Forwards datagrams from the pod and returns their total size. Cancellation is safe.
    pub(super) async fn receive(&mut self, back: &impl Fn(&[u8], IpFields)) -> io::Result<u64> {
        match &mut self.way {
            PathKind::Direct { socket, .. } => {
                datagrams(socket).await?;
                SCRATCH.with(|scratch| {
                    let Ok(mut scratch) = scratch.try_borrow_mut() else { return Ok(0) };
                    let mut bytes = 0;
                    for _ in 0..BATCH {
                        match socket.try_recv(&mut scratch) {
                            Ok(length) => {
                                bytes += length as u64;
                                back(scratch.get(..length).unwrap_or_default(), IpFields::default());
                            }
                            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                            Err(error) => return Err(error),
                        }
                    }
                    Ok(bytes)
                })
            }
            PathKind::Indirect(flow) => {
                let FlowMessage::Datagram { payload, ip } = flow.receive_message().await? else { return Ok(0) };
                back(&payload, ip);
                Ok(payload.len() as u64)
            }
        }
    }
}

/// Whether the error is EMSGSIZE: the datagram is too large for the path.
fn is_too_large(error: &io::Error) -> bool {
    const EMSGSIZE: i32 = 90;
    error.raw_os_error() == Some(EMSGSIZE)
}
