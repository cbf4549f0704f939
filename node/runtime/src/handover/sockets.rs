//! Takes sockets from the other processes of this node, and offers this process's sockets to them.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;

use rustix::net::SocketType;

use super::Handover;
use super::message::Message;
use super::shared::{Shared, SocketKey, key_of};

/// A kind of socket that processes can share.
pub trait SharedSocket: AsFd + From<OwnedFd> {
    /// Whether it carries streams or datagrams.
    const TYPE: SocketType;
}

impl SharedSocket for TcpListener {
    const TYPE: SocketType = SocketType::STREAM;
}

impl SharedSocket for UdpSocket {
    const TYPE: SocketType = SocketType::DGRAM;
}

/// Offers a socket to other processes until it is dropped. The socket stays open at least that long.
#[derive(Default)]
#[must_use]
pub struct Offer(Option<(Arc<Shared>, SocketKey)>);

impl Handover {
    /// Takes the socket that another process has at `address`, or else calls `bind`.
    ///
    /// # Errors
    /// `bind` failed, or the process is out of descriptors.
    pub fn socket<T: SharedSocket>(
        &self,
        address: SocketAddr,
        bind: impl FnOnce(SocketAddr) -> io::Result<T>,
    ) -> io::Result<(T, Offer)> {
        self.take_or_bind(address, 0, bind)
    }

    fn take_or_bind<T: SharedSocket>(
        &self,
        address: SocketAddr,
        position: u8,
        bind: impl FnOnce(SocketAddr) -> io::Result<T>,
    ) -> io::Result<(T, Offer)> {
        let Some(shared) = &self.0 else { return Ok((bind(address)?, Offer(None))) };
        let inherited = shared.state.lock().inherited.remove(&(T::TYPE, address, position));
        let socket = inherited.map_or_else(|| bind(address), |socket| Ok(T::from(socket))).inspect_err(|error| {
            // A passive process may have it. If so, the caller's next attempt succeeds.
            if error.kind() == io::ErrorKind::AddrInUse {
                shared.state.lock().broadcast(&Message::WantSockets);
            }
        })?;
        let copy = socket.as_fd().try_clone_to_owned()?;
        let key = key_of(&copy, position).ok_or_else(|| io::Error::other("the socket has no IP address"))?;
        shared.state.lock().offered.insert(key, Arc::new(copy));
        Ok((socket, Offer(Some((Arc::clone(shared), key)))))
    }

    /// Like [`Handover::socket`], for a socket that is offered until the process exits.
    ///
    /// # Errors
    /// `bind` failed, or the process is out of descriptors.
    pub fn permanent_socket<T: SharedSocket>(
        &self,
        address: SocketAddr,
        bind: impl FnOnce(SocketAddr) -> io::Result<T>,
    ) -> io::Result<T> {
        self.group_socket(address, 0, bind)
    }

    /// Like [`Handover::permanent_socket`], for one of several sockets that share an address by `SO_REUSEPORT`.
    ///
    /// # Errors
    /// `bind` failed, or the process is out of descriptors.
    pub fn group_socket<T: SharedSocket>(
        &self,
        address: SocketAddr,
        position: u8,
        bind: impl FnOnce(SocketAddr) -> io::Result<T>,
    ) -> io::Result<T> {
        let (socket, mut offer) = self.take_or_bind(address, position, bind)?;
        offer.0 = None;
        Ok(socket)
    }

    /// The highest position of the UDP sockets at `address` that were passed on and are not in use here yet, or 0.
    pub fn last_inherited(&self, address: SocketAddr) -> u8 {
        let Some(shared) = &self.0 else { return 0 };
        let state = shared.state.lock();
        let group = state.inherited.keys().filter(|(kind, at, _)| (*kind, *at) == (SocketType::DGRAM, address));
        group.map(|(.., position)| *position).max().unwrap_or(0)
    }

    /// Whether another process has passed on a socket at `address` that is not in use here yet.
    pub fn has_inherited<T: SharedSocket>(&self, address: SocketAddr) -> bool {
        self.0.as_ref().is_some_and(|shared| shared.state.lock().inherited.contains_key(&(T::TYPE, address, 0)))
    }

    /// Closes the inherited sockets that nothing has taken, so that their ports become free.
    pub fn close_unused(&self) {
        if let Some(shared) = &self.0 {
            shared.state.lock().inherited.clear();
        }
    }

    /// Accepts a connection once this process is active.
    ///
    /// # Errors
    /// Those of [`tokio::net::TcpListener::accept`].
    pub async fn accept(&self, listener: &tokio::net::TcpListener) -> io::Result<(tokio::net::TcpStream, SocketAddr)> {
        loop {
            self.active().await;
            tokio::select! {
                biased;
                () = self.passive() => {}
                accepted = listener.accept() => return accepted,
            }
        }
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        if let Some((shared, key)) = &self.0 {
            shared.state.lock().offered.remove(key);
        }
    }
}
