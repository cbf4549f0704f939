//! The trait for a client's socket, with or without layers such as TLS.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::Prefixed;
use crate::relay::{Carrier, End, SmallWrites, reset_on_close};

/// A client's connection.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Sets whether dropping the socket resets the connection. A truncated body that is delimited by the end of the
    /// connection must not look complete.
    fn reset_on_drop(&self, reset: bool);

    /// Returns the TCP socket, if writing to it directly is the same as writing to this stream.
    fn plain(&self) -> Option<&TcpStream> {
        None
    }

    /// Returns what carries the connection, for the relay after an upgrade.
    fn upgrade_carrier(&mut self) -> Carrier<'_> {
        Carrier::Unknown
    }
}

impl Socket for TcpStream {
    fn reset_on_drop(&self, reset: bool) {
        reset_on_close(self, reset);
    }

    fn plain(&self) -> Option<&TcpStream> {
        Some(self)
    }

    fn upgrade_carrier(&mut self) -> Carrier<'_> {
        Carrier::Plain(self)
    }
}

impl<S: Socket + End> Socket for SmallWrites<S> {
    fn reset_on_drop(&self, reset: bool) {
        self.get_ref().reset_on_drop(reset);
    }

    fn plain(&self) -> Option<&TcpStream> {
        self.get_ref().plain()
    }

    fn upgrade_carrier(&mut self) -> Carrier<'_> {
        self.get_mut().upgrade_carrier()
    }
}

impl<S: Socket> Socket for TlsStream<S> {
    fn reset_on_drop(&self, reset: bool) {
        self.get_ref().0.reset_on_drop(reset);
    }

    fn upgrade_carrier(&mut self) -> Carrier<'_> {
        self.get_mut().0.upgrade_carrier().layered()
    }
}

impl<S: Socket> Socket for Box<S> {
    fn reset_on_drop(&self, reset: bool) {
        (**self).reset_on_drop(reset);
    }

    fn upgrade_carrier(&mut self) -> Carrier<'_> {
        (**self).upgrade_carrier()
    }
}

impl<S: Socket> Socket for Prefixed<S> {
    fn reset_on_drop(&self, reset: bool) {
        self.inner.reset_on_drop(reset);
    }

    fn upgrade_carrier(&mut self) -> Carrier<'_> {
        self.inner.upgrade_carrier().layered()
    }
}
