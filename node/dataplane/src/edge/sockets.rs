//! Listening sockets that were opened before the edge started. The edge uses these before it binds new ones.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;

use meshgate_runtime::handover::Handover;
use parking_lot::Mutex;
use socket2::{Domain, Socket, Type};

/// Length of the kernel's accept queue.
const BACKLOG: i32 = 1024;

/// All clients of a UDP port share one buffer. The default of 208 KiB overflows in one burst of an HTTP/3 upload, and
/// the client takes the loss for congestion.
pub(super) const UDP_RECEIVE_BUFFER: usize = 4 * 1024 * 1024;

/// Listening sockets by address. Clones share one store.
#[derive(Clone, Debug, Default)]
pub struct SocketStore {
    listeners: Arc<Mutex<HashMap<SocketAddr, TcpListener>>>,
    pub(super) handover: Handover,
}

impl SocketStore {
    /// Creates a store for an edge that shares its sockets with the other processes of this node.
    pub fn shared(handover: Handover) -> Self {
        SocketStore { listeners: Arc::default(), handover }
    }

    /// Adds a socket that is already listening.
    ///
    /// # Errors
    /// The socket has no local address.
    pub fn put(&self, listener: TcpListener) -> io::Result<()> {
        let address = listener.local_addr()?;
        self.listeners.lock().insert(address, listener);
        Ok(())
    }

    /// Takes the stored socket for an address, or binds a new one. Either is non-blocking.
    ///
    /// # Errors
    /// The address can't be bound.
    pub fn take_or_bind(&self, address: SocketAddr) -> io::Result<TcpListener> {
        self.listen(address, false)
    }

    /// Like [`Self::take_or_bind`]. With `freebind`, the node need not have the address.
    pub(super) fn listen(&self, address: SocketAddr, freebind: bool) -> io::Result<TcpListener> {
        let stored = self.listeners.lock().remove(&address);
        let listener = match stored {
            Some(listener) => listener,
            None => bind(address, freebind)?,
        };
        listener.set_nonblocking(true)?;
        Ok(listener)
    }
}

/// Binds without `SO_REUSEPORT`, so that a second owner of an address causes an error.
fn bind(address: SocketAddr, freebind: bool) -> io::Result<TcpListener> {
    let socket = open(address, Type::STREAM, freebind)?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Binds a UDP socket. With `freebind`, the node need not have the address.
pub(super) fn bind_udp(address: SocketAddr, freebind: bool) -> io::Result<UdpSocket> {
    let socket = open(address, Type::DGRAM, freebind)?;
    // The kernel caps the size at `net.core.rmem_max`.
    let _ = socket.set_recv_buffer_size(UDP_RECEIVE_BUFFER);
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn open(address: SocketAddr, kind: Type, freebind: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    match address {
        SocketAddr::V4(_) if freebind => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) if freebind => socket.set_freebind_v6(true)?,
        _ => {}
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_socket_is_used_before_a_new_one_is_bound() {
        let store = SocketStore::default();
        let kept = store.take_or_bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = kept.local_addr().unwrap();
        assert!(store.take_or_bind(address).is_err(), "the address is taken");
        store.put(kept).unwrap();
        assert_eq!(store.take_or_bind(address).unwrap().local_addr().unwrap(), address);
    }
}
