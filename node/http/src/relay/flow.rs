//! Building blocks for relaying UDP datagrams between a client and a pod, which may be behind another peer.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Waits until a connected socket has a datagram or an error. An ICMP unreachable message arrives as an error, without
/// making the socket readable.
///
/// # Errors
/// The socket's pending error.
pub async fn datagrams(socket: &UdpSocket) -> io::Result<()> {
    let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
    if ready.is_error() {
        let error = socket.take_error()?;
        // Clear the error readiness, or the socket would stay ready forever.
        let _ = socket.try_io(Interest::ERROR, || Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        return error.map_or(Ok(()), Err);
    }
    Ok(())
}

/// Counts the bytes of queued datagrams.
#[derive(Debug, Default)]
pub struct QueuedBytes(AtomicUsize);

struct QueuedDatagram<T: AsRef<[u8]>> {
    datagram: T,
    among: Arc<QueuedBytes>,
}

impl QueuedBytes {
    /// Counts a datagram until the returned bytes are dropped. Returns `None` if the total would exceed `limit`.
    pub fn keep(self: &Arc<Self>, limit: usize, datagram: impl AsRef<[u8]> + Send + 'static) -> Option<Bytes> {
        let length = datagram.as_ref().len();
        let before = self.0.fetch_add(length, Ordering::Relaxed);
        let kept = QueuedDatagram { datagram, among: Arc::clone(self) };
        (before + length <= limit).then(|| Bytes::from_owner(kept))
    }
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for QueuedDatagram<T> {
    fn as_ref(&self) -> &[u8] {
        self.datagram.as_ref()
    }
}

impl<T: AsRef<[u8]>> Drop for QueuedDatagram<T> {
    fn drop(&mut self) {
        self.among.0.fetch_sub(self.datagram.as_ref().len(), Ordering::Relaxed);
    }
}

/// One client's UDP flow over a transport other than a socket, such as the tunnel. Dropping it ends the flow.
pub trait Flow: Send {
    /// Sends a datagram, or drops it if the queue is full, as UDP does.
    ///
    /// # Errors
    /// The flow has ended.
    fn send(&mut self, datagram: Bytes) -> BoxFuture<'_, io::Result<()>>;

    /// Receives the next datagram from the pod. Cancel-safe.
    ///
    /// # Errors
    /// The flow has ended.
    fn receive(&mut self) -> BoxFuture<'_, io::Result<Bytes>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_waits_than_may() {
        let waiting = Arc::new(QueuedBytes::default());
        let first = waiting.keep(10, [1; 6]).unwrap();
        assert!(waiting.keep(10, [2; 5]).is_none());
        let second = waiting.keep(10, [3; 4]).unwrap();
        let part = first.slice(2..4);
        drop((first, second));
        assert!(waiting.keep(10, [4; 5]).is_none(), "a part keeps the whole");
        drop(part);
        assert_eq!(waiting.keep(10, [5; 10]).unwrap(), [5; 10][..]);
    }
}
