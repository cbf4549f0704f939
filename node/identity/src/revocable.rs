//! A mesh TLS stream that fails once its peer's node is removed.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use super::RemovedNodes;

/// See [`MeshTls::revocable`](super::MeshTls::revocable).
pub struct RevocableStream {
    stream: TlsStream<TcpStream>,
    /// `None` once it has resolved.
    revocation: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl RevocableStream {
    pub(super) fn new(stream: TlsStream<TcpStream>, removed: &RemovedNodes) -> Self {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let revocation = chain.first().map(|leaf| Box::pin(removed.revocation(leaf)) as _);
        RevocableStream { stream, revocation }
    }

    fn checked(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut TlsStream<TcpStream>>> {
        if self.revocation.as_mut().is_some_and(|revocation| revocation.as_mut().poll(cx).is_pending()) {
            return Ok(Pin::new(&mut self.stream));
        }
        self.revocation = None;
        Err(io::Error::new(io::ErrorKind::PermissionDenied, "the peer's node was removed from the cluster"))
    }
}

impl AsyncRead for RevocableStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().checked(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for RevocableStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().checked(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().checked(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().checked(cx)?.poll_shutdown(cx)
    }
}
