//! A stream that replays bytes which were already read from it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::relay::{Carrier, End};

/// Yields the bytes of `prefix` before those of `inner`.
#[derive(Debug)]
pub struct Prefixed<T> {
    /// The bytes already read.
    pub prefix: BytesMut,
    /// The stream that they were read from.
    pub inner: T,
}

impl<T: End> End for Prefixed<T> {
    fn carrier(&mut self) -> Carrier<'_> {
        if self.prefix.is_empty() { self.inner.carrier() } else { self.inner.carrier().layered() }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Prefixed<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.prefix.is_empty() {
            return Pin::new(&mut self.inner).poll_read(cx, buf);
        }
        let length = self.prefix.len().min(buf.remaining());
        buf.put_slice(self.prefix.get(..length).unwrap_or_default());
        self.prefix.advance(length);
        if self.prefix.is_empty() {
            self.prefix = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Prefixed<T> {
    crate::forward_writes!(inner);
}
