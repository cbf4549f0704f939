//! Asks a pod's peer whether it has sent on the datagrams that it has read.
//!
//! The query is a datagram to the listener's own address. The peer echoes it if the pod's flows hold no datagram.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use super::datagram::FlowEnds;
use super::routes::raise_loopback;
use super::sockets::LISTENERS;

const QUERY: &[u8] = b"meshgate: flushed?";

/// Whether a datagram from a pod's listener is such a query.
pub fn is_flush_query(ends: FlowEnds, payload: &[u8]) -> bool {
    payload == QUERY && ends.remote.ip().is_loopback() && ends.local.ip().is_loopback()
}

/// The asking end, with a socket for each address family that the namespace has.
pub(crate) struct FlushQuery(Vec<UdpSocket>);

impl FlushQuery {
    /// If it cannot reach the listeners, it is never confirmed.
    pub(crate) fn open() -> FlushQuery {
        // containerd takes `lo` down before it calls the other plugins.
        let _ = raise_loopback();
        FlushQuery(LISTENERS.into_iter().flat_map(connect).collect())
    }

    pub(crate) fn send(&self) {
        for socket in &self.0 {
            // The pod may have no listener in this family.
            let _ = socket.send(QUERY);
        }
    }

    /// Whether the peer has echoed any query.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.0.iter().any(|socket| socket.recv(&mut [0; QUERY.len()]).is_ok())
    }
}

fn connect(listener: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((listener.ip(), 0))?;
    socket.set_nonblocking(true)?;
    socket.connect(listener)?;
    Ok(socket)
}
