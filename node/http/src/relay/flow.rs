//! Datagrams between a client and a pod that another peer hosts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Waits until a connected socket has a datagram, or an error of its own: what is unreachable (ICMP) is
/// told by an error without anything to read.
///
/// # Errors
/// The socket's own.
pub async fn datagrams(socket: &UdpSocket) -> io::Result<()> {
    let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
    if ready.is_error() {
        let error = socket.take_error()?;
        // It was seen; else the socket would be ready for ever.
        let _ = socket.try_io(Interest::ERROR, || Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        return error.map_or(Ok(()), Err);
    }
    Ok(())
}

/// Counts the bytes of datagrams that wait somewhere.
#[derive(Debug, Default)]
pub struct Waiting(AtomicUsize);

struct Kept<T: AsRef<[u8]>> {
    datagram: T,
    among: Arc<Waiting>,
}

impl Waiting {
    /// Counts a datagram for as long as it is kept. `None`: with it, more than `limit` would wait.
    pub fn keep(self: &Arc<Self>, limit: usize, datagram: impl AsRef<[u8]> + Send + 'static) -> Option<Bytes> {
        let length = datagram.as_ref().len();
        let before = self.0.fetch_add(length, Ordering::Relaxed);
        let kept = Kept { datagram, among: Arc::clone(self) };
        (before + length <= limit).then(|| Bytes::from_owner(kept))
    }
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Kept<T> {
    fn as_ref(&self) -> &[u8] {
        self.datagram.as_ref()
    }
}

impl<T: AsRef<[u8]>> Drop for Kept<T> {
    fn drop(&mut self) {
        self.among.0.fetch_sub(self.datagram.as_ref().len(), Ordering::Relaxed);
    }
}

/// One client's datagrams on their way through something that is no socket. Dropped, it ends.
pub trait Flow: Send {
    /// Sends a datagram, or drops it where there is no room, as UDP does.
    ///
    /// # Errors
    /// The flow is over.
    fn send(&mut self, datagram: Bytes) -> BoxFuture<'_, io::Result<()>>;

    /// The next datagram from the pod. May be cancelled.
    ///
    /// # Errors
    /// The flow is over.
    fn receive(&mut self) -> BoxFuture<'_, io::Result<Bytes>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_waits_than_may() {
        let waiting = Arc::new(Waiting::default());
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
