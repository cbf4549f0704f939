//! UDP flows. All datagrams of a flow go to the same endpoint.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use bytes::Bytes;
use meshgate_http::relay::{Flow, RelayedBytes, datagrams};
use meshgate_identity::NodeName;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use super::connect::{Candidate, ConnectError, Search, tunnel_error};
use super::session::Layer4Session;
use crate::proxy::reason::REVOKED;
use crate::proxy::telemetry::metrics::{OK, Via};
use crate::proxy::transport::inside::dial_udp_from;
use crate::proxy::transport::socket::UdpPermit;
use crate::proxy::upstream::attempt::AttemptError;

/// The largest UDP datagram.
const MAX_DATAGRAM: usize = 65_535;

/// The most datagrams from a pod that are forwarded in one batch.
const BATCH: usize = 32;

thread_local! {
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM].into_boxed_slice());
}

/// The path of a flow to a pod.
struct FlowPath {
    way: PathKind,
    /// The PROXY protocol header that is prepended to each datagram, or empty.
    proxy_header: Vec<u8>,
}

enum PathKind {
    /// A UDP socket that is connected to the pod.
    Direct { socket: UdpSocket, _permit: UdpPermit },
    /// A tunnel flow to the pod's peer.
    Tunnel(Box<dyn Flow>),
}

impl Layer4Session {
    /// Forwards a client's datagrams until `incoming` closes. `back` is called with each datagram from the pod.
    pub async fn flow(mut self, mut incoming: mpsc::Receiver<Bytes>, back: impl Fn(&[u8])) {
        let mut moved = RelayedBytes::default();
        let reason = self.carry(&mut incoming, &back, &mut moved).await;
        self.ends(reason, moved);
    }

    async fn carry(
        &mut self,
        incoming: &mut mpsc::Receiver<Bytes>,
        back: &impl Fn(&[u8]),
        moved: &mut RelayedBytes,
    ) -> &'static str {
        let mut search = self.begin_search();
        let (mut path, mut next) = match self.find(&mut search).await {
            Ok(found) => found,
            Err(error) => return error.reason(),
        };
        self.record_success(&mut search, &next);
        let mut permit = self.permit(&next);
        // Until the pod replies, the last datagram is kept so that it can be sent to another endpoint.
        let mut last: Option<Bytes> = None;
        loop {
            let went = tokio::select! {
                datagram = incoming.recv() => {
                    let Some(datagram) = datagram else {
                        return if moved.received == 0 { "unanswered" } else { OK };
                    };
                    moved.sent += datagram.len() as u64;
                    if moved.received == 0 {
                        last = Some(datagram.clone());
                    }
                    path.send(datagram).await
                }
                came = path.receive(back) => came.map(|bytes| {
                    moved.received += bytes;
                    last = None;
                }),
                () = permit.revoked() => return REVOKED,
            };
            let Err(error) = went else { continue };
            tracing::debug!(endpoint = %next.endpoint.address, %error, "UDP endpoint is unreachable");
            if moved.received > 0 {
                // The client's next datagram starts a new flow, which picks an endpoint again.
                return "upstream_broken";
            }
            self.record_failure(&mut search, next, AttemptError::Refused("connect"));
            (path, next) = match self.find(&mut search).await {
                Ok(found) => found,
                Err(error) => return error.reason(),
            };
            permit = self.permit(&next);
            if let Some(datagram) = last.clone()
                && path.send(datagram).await.is_err()
            {
                return "upstream_broken";
            }
        }
    }

    /// Picks an endpoint and opens a path to it.
    async fn find(&mut self, search: &mut Search) -> Result<(FlowPath, Candidate), ConnectError> {
        loop {
            let next = self.next_candidate(search).await?;
            match self.path(&next).await {
                Ok(way) => return Ok((FlowPath { way, proxy_header: proxy_header(&next) }, next)),
                Err(error) => self.record_failure(search, next, error),
            }
        }
    }

    async fn path(&self, next: &Candidate) -> Result<PathKind, AttemptError> {
        let context = self.local.context();
        match (next.via, &next.endpoint.node) {
            (Via::Tunnel, Some(node)) => {
                let node = NodeName(Arc::clone(node));
                let flow = context.remote.flow(&node, self.header(next)).await;
                flow.map(PathKind::Tunnel).map_err(|error| tunnel_error(&error))
            }
            _ => {
                let dialled = dial_udp_from(next.inside.as_deref(), next.endpoint.address, context.source).await;
                let (socket, _permit) = dialled.map_err(|error| AttemptError::of_dial(&error))?;
                Ok(PathKind::Direct { socket, _permit })
            }
        }
    }
}

/// The PROXY protocol header for each datagram, or empty if the Service wants none.
fn proxy_header(next: &Candidate) -> Vec<u8> {
    next.proxied.and_then(|ends| ends.of_datagram().ok()).unwrap_or_default()
}

impl FlowPath {
    async fn send(&mut self, datagram: Bytes) -> io::Result<()> {
        let datagram = match self.proxy_header.as_slice() {
            [] => datagram,
            before => [before, &datagram].concat().into(),
        };
        match &mut self.way {
            PathKind::Direct { socket, .. } => match socket.send(&datagram).await {
                // A datagram that is too large for the path is dropped, as UDP allows.
                Err(error) if is_too_large(&error) => Ok(()),
                sent => sent.map(drop),
            },
            PathKind::Tunnel(flow) => flow.send(datagram).await,
        }
    }

    /// Forwards datagrams from the pod and returns their total size. Cancellation is safe.
    async fn receive(&mut self, back: &impl Fn(&[u8])) -> io::Result<u64> {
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
                                back(scratch.get(..length).unwrap_or_default());
                            }
                            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                            Err(error) => return Err(error),
                        }
                    }
                    Ok(bytes)
                })
            }
            PathKind::Tunnel(flow) => {
                let datagram = flow.receive().await?;
                back(&datagram);
                Ok(datagram.len() as u64)
            }
        }
    }
}

/// Whether the error is EMSGSIZE: the datagram is too large for the path.
fn is_too_large(error: &io::Error) -> bool {
    const EMSGSIZE: i32 = 90;
    error.raw_os_error() == Some(EMSGSIZE)
}
