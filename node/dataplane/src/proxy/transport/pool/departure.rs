//! Ends the HTTP connections inside a pod that has left the mesh.
//!
//! Without the pod's rules they get neither a response nor a reset. They would look idle, and then swallow the requests
//! for the next pod at the same address.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use meshgate_ambient::peer::CapturedPod;
use tokio_util::sync::CancellationToken;

/// How long open requests may go on after the helper has released their pod. It is shorter than the time for which the
/// helper keeps the rules, so the pod sees the close.
const GRACE: Duration = Duration::from_millis(250);

/// Watches the pod that has a connection's socket.
pub(super) struct Departure {
    /// Canceled when the connection must take no further request.
    pub ended: CancellationToken,
    /// Resolves at the end of [`GRACE`], and is `None` from then on.
    grace: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl Departure {
    pub(super) fn of(pod: &CapturedPod) -> Box<Departure> {
        // Tokens of its own, so that the connections of a busy pod share no lock.
        let released = pod.released.child_token();
        let grace = async move {
            released.cancelled().await;
            tokio::time::sleep(GRACE).await;
        };
        Box::new(Departure { ended: pod.ended.child_token(), grace: Some(Box::pin(grace)) })
    }

    fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if let Some(grace) = &mut self.grace {
            ready!(grace.as_mut().poll(cx));
            self.grace = None;
        }
        Poll::Ready(io::Error::new(io::ErrorKind::ConnectionReset, "the pod has left the mesh"))
    }
}

/// Resolves once no more bytes will arrive. Poll it only when the connection is pending, so that all bytes that have
/// arrived are read first.
pub(super) fn poll_lost(departure: &mut Option<Box<Departure>>, cx: &mut Context<'_>) -> Poll<io::Error> {
    departure.as_mut().map_or(Poll::Pending, |departure| departure.poll_lost(cx))
}
