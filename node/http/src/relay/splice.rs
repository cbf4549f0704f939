//! Moves bytes between two TCP sockets inside the kernel, with `splice(2)`.
//!
//! It is a shortcut beside ordinary reads and writes, which still do all waiting and find the end of a stream. Each
//! thread has one pipe, and it is empty between calls, so a slow receiver never holds it.

use std::cell::Cell;
use std::io::{self, PipeReader, PipeWriter, Read};
use std::task::{Context, Poll};

use bytes::BytesMut;
use meshgate_runtime::memory::buffers;
use rustix::io::Errno;
use rustix::pipe::{self, SpliceFlags};
use tokio::net::TcpStream;

/// Capacity of a pipe, and the most that one call moves.
const CAPACITY: usize = 128 * 1024;

thread_local! {
    static PIPE: Cell<Option<Pipe>> = const { Cell::new(None) };
}

/// Bytes that were taken from a socket for another.
#[derive(Debug)]
pub struct Spliced {
    /// How many were taken.
    pub length: usize,
    /// The last of them, which the receiver did not accept. The caller must write them next.
    pub rest: BytesMut,
}

/// Moves up to `most` bytes. Returns `None` if it took none, and the caller must then read as usual: `splice(2)` also
/// stops at urgent data, which looks like a silent or a closed socket.
///
/// # Errors
/// Reading failed. A failure to write shows when the caller writes [`Spliced::rest`].
pub(crate) fn splice(from: &TcpStream, to: &TcpStream, most: u64, cx: &mut Context<'_>) -> io::Result<Option<Spliced>> {
    // What the receiver refuses would be too much to keep.
    if buffers::are_small() {
        return Ok(None);
    }
    // These polls also use up the task's budget, so that a fast stream yields to other tasks.
    if !matches!((from.poll_read_ready(cx), to.poll_write_ready(cx)), (Poll::Ready(Ok(())), Poll::Ready(Ok(())))) {
        return Ok(None);
    }
    let Some(mut pipe) = PIPE.take().or_else(Pipe::open) else { return Ok(None) };
    // An error closes the pipe, so that no byte in it can reach another connection.
    let spliced = pipe.pass(from, to, most.min(CAPACITY as u64) as usize)?;
    PIPE.set(Some(pipe));
    Ok(spliced)
}

struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
}

impl Pipe {
    fn open() -> Option<Self> {
        let (reader, writer) = io::pipe().ok()?;
        // If the user's quota for pipes is used up, a smaller one still works.
        let _ = pipe::fcntl_setpipe_size(&writer, CAPACITY);
        Some(Pipe { reader, writer })
    }

    fn pass(&mut self, from: &TcpStream, to: &TcpStream, most: usize) -> io::Result<Option<Spliced>> {
        let length = match pipe::splice(from, None, &self.writer, None, most, SpliceFlags::NONBLOCK) {
            // The last three come from a sandbox that forbids or lacks the call.
            Ok(0) | Err(Errno::AGAIN | Errno::INTR | Errno::PERM | Errno::NOSYS | Errno::INVAL) => return Ok(None),
            taken => taken?,
        };
        let written = pipe::splice(&self.reader, None, to, None, length, SpliceFlags::NONBLOCK).unwrap_or(0);
        let mut rest = BytesMut::zeroed(length - written);
        self.reader.read_exact(&mut rest)?;
        Ok(Some(Spliced { length, rest }))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use socket2::SockRef;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    async fn once(from: &TcpStream, to: &TcpStream, most: u64) -> io::Result<Option<Spliced>> {
        from.readable().await.unwrap();
        to.writable().await.unwrap();
        poll_fn(|cx| Poll::Ready(splice(from, to, most, cx))).await
    }

    #[tokio::test]
    async fn bytes_beyond_the_limit_stay_in_the_socket() {
        let ((mut sender, mut from), (to, mut receiver)) = (pair().await, pair().await);
        sender.write_all(b"abcd").await.unwrap();
        let spliced = once(&from, &to, 3).await.unwrap().unwrap();
        assert_eq!((spliced.length, spliced.rest.len()), (3, 0));
        let mut arrived = [0; 3];
        receiver.read_exact(&mut arrived).await.unwrap();
        assert_eq!((&arrived, from.read_u8().await.unwrap()), (b"abc", b'd'));
    }

    #[tokio::test]
    async fn bytes_that_one_receiver_refuses_never_reach_the_next() {
        let ((mut sender, from), (mut closed, _peer), (to, mut receiver)) = (pair().await, pair().await, pair().await);
        closed.shutdown().await.unwrap();
        sender.write_all(b"ab").await.unwrap();
        assert_eq!(&once(&from, &closed, 1).await.unwrap().unwrap().rest[..], b"a");
        assert!(once(&from, &to, 1).await.unwrap().unwrap().rest.is_empty());
        assert_eq!(receiver.read_u8().await.unwrap(), b'b');
    }

    #[tokio::test]
    async fn a_reset_is_an_error_and_a_close_is_left_to_the_caller() {
        let ((reset, broken), (closed, ended), (to, _receiver)) = (pair().await, pair().await, pair().await);
        SockRef::from(&reset).set_linger(Some(std::time::Duration::ZERO)).unwrap();
        drop((reset, closed));
        assert_eq!(once(&broken, &to, 1).await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert!(once(&ended, &to, 1).await.unwrap().is_none());
    }
}
