//! Ends the HTTP connections inside a pod that has left the mesh.
//!
//! Without the pod's rules they get neither a response nor a reset. They would look idle, and then swallow the requests
//! for the next pod at the same address.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use meshgate_ambient::peer::CapturedPod;
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// How long a connection must be silent after its pod has left. Until then, what the pod has sent is still read. It is
/// shorter than the time for which the helper keeps the rules, so the pod sees the close.
const SILENCE: Duration = Duration::from_millis(50);

/// Watches the pod in which a connection starts.
pub(super) struct Departure {
    ended: CancellationToken,
    waiting: Pin<Box<WaitForCancellationFutureOwned>>,
    silence: Option<Pin<Box<Sleep>>>,
}

impl Departure {
    pub(super) fn of(pod: &CapturedPod) -> Box<Departure> {
        // A token of its own, so that the connections of a busy pod share no lock.
        let ended = pod.ended.child_token();
        Box::new(Departure { waiting: Box::pin(ended.clone().cancelled_owned()), ended, silence: None })
    }

    pub(super) fn has_happened(&self) -> bool {
        self.ended.is_cancelled()
    }

    /// Records that bytes have arrived.
    pub(super) fn progress(&mut self) {
        self.silence = None;
    }

    /// Resolves once no more bytes will arrive. Poll it when the connection is pending.
    pub(super) fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.silence.is_none() {
            ready!(self.waiting.as_mut().poll(cx));
        }
        ready!(self.silence.get_or_insert_with(|| Box::pin(tokio::time::sleep(SILENCE))).as_mut().poll(cx));
        Poll::Ready(io::Error::new(io::ErrorKind::ConnectionReset, "the pod has left the mesh"))
    }
}
