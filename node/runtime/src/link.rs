//! A connection to another process of this node: a Unix socket that keeps message boundaries and carries descriptors.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;

use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};
use tokio::io::Interest;
use tokio::net::{UnixListener, UnixStream};

/// How long the other process may take to read a message or to introduce itself.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes that may be in flight. Forwarded datagrams beyond that are dropped. The kernel caps it at `wmem_max`.
const SEND_BUFFER: usize = 4 * 1024 * 1024;
const BACKLOG: i32 = 16;
const MAX_DESCRIPTORS: usize = 4;

/// A message that was read into a buffer.
#[non_exhaustive]
pub struct Received {
    /// Its length.
    pub length: usize,
    /// Fewer than were sent if this process has run out of descriptors.
    pub descriptors: Vec<OwnedFd>,
}

pub(crate) struct Link(UnixStream);

/// Listens at `path`, which must not exist.
pub(crate) fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = socket()?;
    net::bind(&socket, &SocketAddrUnix::new(path)?)?;
    net::listen(&socket, BACKLOG)?;
    UnixListener::from_std(socket.into())
}

fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?)
}

/// Sends one message, with copies of `descriptors`.
///
/// # Errors
/// The socket is full or closed.
pub fn write(socket: impl AsFd, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(descriptors));
    }
    net::sendmsg(socket, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?;
    Ok(())
}

/// Reads one message.
///
/// # Errors
/// There is none, or the connection has ended.
pub fn read(socket: impl AsFd, buffer: &mut [u8], flags: RecvFlags) -> io::Result<Received> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let flags = flags | RecvFlags::CMSG_CLOEXEC;
    let length = net::recvmsg(socket, &mut [IoSliceMut::new(buffer)], &mut control, flags)?.bytes;
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    if length == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(Received { length, descriptors }) }
}

impl Link {
    pub(crate) fn new(stream: UnixStream) -> Link {
        // With the default size, more datagrams are dropped under load.
        let _ = net::sockopt::set_socket_send_buffer_size(&stream, SEND_BUFFER);
        Link(stream)
    }

    pub(crate) fn connect(path: &Path) -> io::Result<Link> {
        let socket = socket()?;
        net::connect(&socket, &SocketAddrUnix::new(path)?)?;
        Ok(Link::new(UnixStream::from_std(socket.into())?))
    }

    pub(crate) async fn send(&self, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        let sending = self.0.async_io(Interest::WRITABLE, || write(&self.0, bytes, descriptors));
        tokio::time::timeout(TIMEOUT, sending).await?
    }

    /// Sends a message from any thread, unless the other process is not keeping up.
    pub(crate) fn try_send(&self, bytes: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
        self.0.try_io(Interest::WRITABLE, || write(&self.0, bytes, descriptors))
    }

    /// Resolves when [`Link::try_send`] is worth another attempt.
    pub(crate) async fn writable(&self) {
        let _ = self.0.writable().await;
    }

    /// Whether the other process has closed the link, and no message is left.
    pub(crate) fn has_ended(&self) -> bool {
        net::recv(&self.0, &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT).is_ok_and(|(length, _)| length == 0)
    }

    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<Received> {
        self.0.async_io(Interest::READABLE, || read(&self.0, buffer, RecvFlags::empty())).await
    }
}
