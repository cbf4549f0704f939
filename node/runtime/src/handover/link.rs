//! A connection to another process of this node: a Unix socket that keeps message boundaries and carries descriptors.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

use super::message::Message;

/// How long the other process may take to read a message or to introduce itself.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes that may be in flight. Forwarded datagrams beyond that are dropped. The kernel caps it at `wmem_max`.
const SEND_BUFFER: usize = 4 * 1024 * 1024;
const BACKLOG: i32 = 16;

pub(super) struct Link(UnixStream);

/// Listens at `path`, which must not exist.
pub(super) fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = socket()?;
    net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    net::listen(&socket, BACKLOG)?;
    UnixListener::from_std(socket.into())
}

fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?)
}

impl Link {
    pub(super) fn new(stream: UnixStream) -> Link {
        // With the default size, more datagrams are dropped under load.
        let _ = net::sockopt::set_socket_send_buffer_size(&stream, SEND_BUFFER);
        Link(stream)
    }

    pub(super) fn connect(path: &Path) -> io::Result<Link> {
        let socket = socket()?;
        net::connect(&socket, &SocketAddrUnix::new(path)?)?;
        Ok(Link::new(UnixStream::from_std(socket.into())?))
    }

    /// Sends a message, with a copy of `descriptor`.
    pub(super) async fn send(&self, message: &Message<'_>, descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let bytes = message.encode();
        let sending = self.0.async_io(Interest::WRITABLE, || self.write(&bytes, descriptor));
        tokio::time::timeout(TIMEOUT, sending).await?
    }

    /// Sends a message from any thread, or drops it if the other process is not keeping up.
    pub(super) fn send_or_drop(&self, message: &Message<'_>) {
        let _ = self.write(&message.encode(), None);
    }

    fn write(&self, bytes: &[u8], descriptor: Option<BorrowedFd<'_>>) -> io::Result<()> {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if descriptor.is_some() {
            control.push(SendAncillaryMessage::ScmRights(descriptor.as_slice()));
        }
        net::sendmsg(&self.0, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?;
        Ok(())
    }

    /// Reads one message into `buffer`. Returns its length and its descriptor. The end of the connection is an error.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Option<OwnedFd>)> {
        let read = || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let received =
                net::recvmsg(&self.0, &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let descriptor = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
                _ => None,
            });
            Ok((received.bytes, descriptor))
        };
        match self.0.async_io(Interest::READABLE, read).await? {
            (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
            received => Ok(received),
        }
    }
}
