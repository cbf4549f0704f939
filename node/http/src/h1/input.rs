//! Reads from a socket into a buffer.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::BytesMut;
use meshgate_runtime::memory::buffers;
use tokio::io::{AsyncRead, AsyncReadExt};

use super::buffer_pool;

/// Minimum free space for a read.
const LEAST: usize = 1024;

/// Reads once. If `input` has less than [`LEAST`] bytes free, first reserves `size`, or less while buffers are
/// small. Returns the number of bytes read, which is zero at end of stream.
///
/// A read that does not fill the free space tells tokio that the socket is drained, which saves the next system call.
#[inline]
pub(super) fn poll_fill<S>(
    stream: &mut S,
    input: &mut BytesMut,
    size: usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>>
where
    S: AsyncRead + Unpin,
{
    let size = buffers::read_size(size);
    if input.capacity() == 0 && size <= buffer_pool::SIZE {
        *input = buffer_pool::take();
    } else if input.capacity() - input.len() < LEAST {
        input.reserve(size);
    }
    pin!(stream.read_buf(input)).poll(cx)
}
