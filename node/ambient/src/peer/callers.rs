//! Asks the helper who calls a pod in plain text.

use std::io::{self, ErrorKind};
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};

use super::pods::CapturedPod;
use crate::frame::{FrameReader, FrameWriter};
use crate::network::PlaintextCallers;
use crate::protocol::{Request, Response, pod_name};

/// How long the helper may take for one pod.
const TIMEOUT: Duration = Duration::from_secs(1);

impl CapturedPod {
    /// Who calls this permissive pod in plain text. It blocks, on a connection of its own, so that requests for sockets
    /// do not wait behind it.
    ///
    /// # Errors
    /// The helper is down or too old, or the pod's rules do not record callers.
    pub fn plaintext_callers(&self) -> io::Result<PlaintextCallers> {
        let ask = || -> io::Result<Response> {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.set_read_timeout(Some(TIMEOUT))?;
            socket.set_write_timeout(Some(TIMEOUT))?;
            socket.connect(&SockAddr::unix(&self.opener.path)?)?;
            let pod = pod_name(&self.key.namespace, &self.key.name);
            FrameWriter::new(&Request::Callers { id: 0, pod, netns: self.netns }, &[])?.write(&socket)?;
            FrameReader::default().read(&socket)?.parse()
        };
        match ask().map_err(|error| io::Error::other(format!("the helper does not respond: {error}")))? {
            Response::Callers(callers) => Ok(callers),
            Response::Done { problem: Some(problem), .. } => Err(io::Error::other(problem)),
            _ => Err(ErrorKind::InvalidData.into()),
        }
    }
}
