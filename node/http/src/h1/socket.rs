//! The trait for a client's socket, with or without layers such as TLS.

use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::Prefixed;

/// A client's connection.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Sets whether dropping the socket resets the connection. A truncated body that is delimited by the end of the
    /// connection must not look complete.
    fn reset_on_drop(&self, reset: bool);

    /// Returns the TCP socket, if writing to it directly is the same as writing to this stream.
    fn plain(&self) -> Option<&TcpStream> {
        None
    }
}

impl Socket for TcpStream {
    fn reset_on_drop(&self, reset: bool) {
        let _ = SockRef::from(self).set_linger(reset.then_some(Duration::ZERO));
    }

    fn plain(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl<S: Socket> Socket for TlsStream<S> {
    fn reset_on_drop(&self, reset: bool) {
        self.get_ref().0.reset_on_drop(reset);
    }
}

impl<S: Socket> Socket for Box<S> {
    fn reset_on_drop(&self, reset: bool) {
        (**self).reset_on_drop(reset);
    }
}

impl<S: Socket> Socket for Prefixed<S> {
    fn reset_on_drop(&self, reset: bool) {
        self.inner.reset_on_drop(reset);
    }
}
