//! Asks the helper about a pod's connections.
//!
//! Each request blocks its thread, on a connection of its own, so that requests for sockets do not wait behind it.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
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
/// How long the pod's queue waits for a renewal, which then goes on beside it.
const RENEWAL_WAIT: Duration = Duration::from_millis(100);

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

    /// Ends the TCP connections that the pod has opened to the destinations in `ended`. Returns the destinations of its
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

    /// Keeps the lookups of the pod's open connections from being evicted, because a changed policy would end a connection
    /// whose host is unknown. Call it after each DNS response. It returns at once, except after every 1,024 new addresses.
    pub async fn renew_lookups_in_use(self: &Arc<Self>) {
        if !self.lookups.begin_renewal() {
            return;
        }
        let pod = Arc::clone(self);
        let renewing = tokio::task::spawn_blocking(move || {
            // Without a helper, the next renewal may still come in time.
            let in_use = pod.end_connections(BTreeSet::new()).unwrap_or_default();
            pod.lookups.end_renewal(in_use.iter().map(SocketAddr::ip));
        });
        let _ = tokio::time::timeout(RENEWAL_WAIT, renewing).await;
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
