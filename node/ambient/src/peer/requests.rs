//! Asks the helper about a pod's connections.
//!
//! Each request blocks its thread, on a connection of its own, so that requests for sockets do not wait behind it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};

use super::pods::CapturedPod;
use crate::frame::{FrameReader, FrameWriter};
use crate::network::PlaintextCallers;
use crate::protocol::{Request, Response, pod_name};

/// How long the helper may take to list the callers of one pod.
const CALLERS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long it may take to end the connections of one pod.
const ENDING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the pod's queue waits for an eviction of lookups, which then goes on beside it.
const EVICTION_WAIT: Duration = Duration::from_millis(100);

impl CapturedPod {
    /// Who calls this permissive pod in plain text. It blocks.
    ///
    /// # Errors
    /// The helper is down or too old, or the pod's rules do not record callers.
    pub fn plaintext_callers(&self) -> io::Result<PlaintextCallers> {
        let pod = pod_name(&self.key.namespace, &self.key.name);
        match self.ask(&Request::Callers { id: 0, pod, netns: self.netns }, CALLERS_TIMEOUT)? {
            Response::Callers(callers) => Ok(callers),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    /// Ends the TCP connections that the pod or its guests have opened to the destinations in `ended`. Returns the destinations of its
    /// other connections, without the cluster's DNS and the API server. It blocks.
    ///
    /// # Errors
    /// The helper is down or too old, or the kernel cannot do it.
    pub fn end_connections(&self, ended: BTreeSet<SocketAddr>) -> io::Result<BTreeSet<SocketAddr>> {
        let pod = pod_name(&self.key.namespace, &self.key.name);
        match self.ask(&Request::EndConnections { id: 0, pod, netns: self.netns, ended }, ENDING_TIMEOUT)? {
            Response::Connections { destinations } => Ok(destinations),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }

    /// Evicts old lookups if the pod has too many. Call it after each DNS response.
    ///
    /// A changed policy would end a connection whose host is unknown, so the helper must first list the open ones. If
    /// it does not, the next call tries again.
    pub async fn limit_lookups(self: &Arc<Self>) {
        if !self.lookups.is_full() || self.is_evicting.swap(true, Ordering::Acquire) {
            return;
        }
        let pod = Arc::clone(self);
        let evicting = tokio::task::spawn_blocking(move || {
            if let Ok(in_use) = pod.end_connections(BTreeSet::new()) {
                pod.lookups.make_room(in_use.iter().map(SocketAddr::ip));
            }
            pod.is_evicting.store(false, Ordering::Release);
        });
        let _ = tokio::time::timeout(EVICTION_WAIT, evicting).await;
    }

    fn ask(&self, request: &Request, timeout: Duration) -> io::Result<Response> {
        let exchange = || -> io::Result<Response> {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.set_read_timeout(Some(timeout))?;
            socket.set_write_timeout(Some(timeout))?;
            socket.connect(&SockAddr::unix(&self.opener.path)?)?;
            FrameWriter::new(request, &[])?.write(&socket)?;
            FrameReader::default().read(&socket)?.parse()
        };
        match exchange().map_err(|error| io::Error::other(format!("the helper does not respond: {error}")))? {
            Response::Done { problem: Some(problem), .. } => Err(io::Error::other(problem)),
            response => Ok(response),
        }
    }
}
