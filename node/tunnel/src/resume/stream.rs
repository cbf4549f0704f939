//! A resumable stream as an end of a relay. Whichever of its methods is polled also does the protocol's work.

mod split;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use meshgate_core::resume::{Checkpoint, Ending, Read, Stop, StreamState};
use meshgate_http::relay::{Carrier, End, Loss, Multiplexed, Portable};
use meshgate_runtime::future::WakeFlag;
use prometheus_client::metrics::gauge::Gauge;
use quinn::VarInt;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::attachment::{Attachment, Detached};
use crate::metrics::{Lost, ResumeMetrics};
use crate::protocol::frame::{ACCESS_REVOKED, CLIENT_GONE};

/// The most bytes that one write takes.
const MAX_WRITE: usize = 64 * 1024;

/// How long an acknowledgement waits for bytes to go with. Its only effect is to free memory at the other end.
const ACKNOWLEDGEMENT_DELAY: Duration = Duration::from_millis(200);

/// How long a stream waits once the pod at its other end is gone. Its last bytes may be in a process that is being replaced.
const LAST_WAIT: Duration = Duration::from_secs(2);

/// What a [`Role`] has found.
pub(crate) enum Change {
    None,
    /// An attempt to resume is under way, and the attachment must rest.
    Paused,
    /// The state has moved to this attachment.
    Resumed(Box<Attachment>),
}

/// How one end of a stream gets a new attachment.
pub(crate) trait Role: Unpin {
    fn poll_change(&mut self, cx: &mut Context<'_>, state: &mut StreamState) -> Result<Change, Lost>;

    /// Called when the attachment has failed.
    fn interrupted(&mut self) {}

    /// See [`Portable::describe`].
    fn describe(&self) -> Bytes;

    /// See [`Portable::prepare_to_move`].
    fn prepare_to_move(&mut self) -> bool {
        true
    }
}

/// The process at the other end of a stream.
pub(crate) trait Remote: Send {
    /// Resolves when a stream that begins to wait for it now should give up.
    fn given_up(&self) -> BoxFuture<'static, Lost>;

    /// Resolves once this process drains without a successor.
    fn shutting_down(&self) -> BoxFuture<'static, ()>;

    fn metrics(&self) -> &ResumeMetrics;
}

pub(crate) struct ResumableStream<R> {
    state: StreamState,
    /// `None` once the stream has ended, because its futures may hold locks.
    role: Option<R>,
    path: Path,
    /// Woken by the role and the path. A relay polls its ends several times for each of their events.
    events: WakeFlag,
    /// See [`Change::Paused`].
    is_paused: bool,
    remote: Box<dyn Remote>,
    acknowledgement: Option<Pin<Box<Sleep>>>,
    /// Set while the other end has all bytes, but its socket does not.
    draining: Option<MaybeDone<BoxFuture<'static, ()>>>,
    /// Whether QUIC has all messages.
    is_flushed: bool,
    has_read_urgent: bool,
    is_far_pod_gone: bool,
}

enum Path {
    Attached(Box<Attachment>),
    Waiting(Waiting),
    Ended,
}

/// A stream's wait. It is counted until it is dropped.
struct Waiting {
    given_up: BoxFuture<'static, Lost>,
    /// Set once the other end's pod is gone.
    last_wait: Option<Pin<Box<Sleep>>>,
    gauge: Gauge,
}

impl Waiting {
    fn begin(remote: &dyn Remote) -> Self {
        let gauge = remote.metrics().waiting.clone();
        gauge.inc();
        Waiting { given_up: remote.given_up(), last_wait: None, gauge }
    }

    fn check(&mut self, cx: &mut Context<'_>, is_far_pod_gone: bool) -> Result<(), Lost> {
        if is_far_pod_gone && self.last_wait.get_or_insert_with(|| Box::pin(sleep(LAST_WAIT))).poll_unpin(cx).is_ready()
        {
            return Err(Lost::PodGone);
        }
        if let Poll::Ready(lost) = self.given_up.poll_unpin(cx) { Err(lost) } else { Ok(()) }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

impl<R> ResumableStream<R> {
    /// A stream that has come from another process has no attachment.
    pub(crate) fn new(state: StreamState, role: R, attachment: Option<Attachment>, remote: Box<dyn Remote>) -> Self {
        let path =
            attachment.map_or_else(|| Path::Waiting(Waiting::begin(&*remote)), |it| Path::Attached(Box::new(it)));
        ResumableStream {
            state,
            role: Some(role),
            path,
            events: WakeFlag::default(),
            is_paused: false,
            remote,
            acknowledgement: None,
            draining: None,
            is_flushed: true,
            has_read_urgent: false,
            is_far_pod_gone: false,
        }
    }

    /// Ends the stream at once, because a policy denies it.
    pub(crate) fn revoke(&mut self) {
        self.close(ACCESS_REVOKED);
    }

    fn close(&mut self, code: VarInt) {
        if let Path::Attached(mut attachment) = std::mem::replace(&mut self.path, Path::Ended) {
            attachment.writer.reset(code);
        }
        self.role = None;
        self.state.abandon();
    }

    /// Closes the stream, without a reset if its output has ended.
    fn finish(&mut self) {
        if let Path::Attached(attachment) = &mut self.path
            && self.state.has_ended()
        {
            attachment.try_finish(&mut self.state);
        }
        self.close(CLIENT_GONE);
    }
}

impl<R> Drop for ResumableStream<R> {
    fn drop(&mut self) {
        self.finish();
    }
}

impl<R: Role> ResumableStream<R> {
    /// Does all that can be done now.
    fn drive(&mut self, cx: &mut Context<'_>) {
        while let Err(detached) = self.advance(cx) {
            self.events.set();
            match detached {
                Detached::Interrupted => {
                    self.path = Path::Waiting(Waiting::begin(&*self.remote));
                    self.role.iter_mut().for_each(R::interrupted);
                }
                Detached::Ended => self.close(CLIENT_GONE),
                Detached::Reset => {
                    self.state.discard_incomplete();
                    self.close(CLIENT_GONE);
                }
                Detached::Lost(lost) => {
                    match lost {
                        Lost::Denied => self.state.discard_incomplete(),
                        Lost::Unknown | Lost::PodGone => self.state.forgotten(),
                        _ => {}
                    }
                    tracing::debug!(reason = ?lost, "a tunnelled connection cannot be resumed");
                    self.remote.metrics().lost(lost);
                    self.close(CLIENT_GONE);
                }
            }
        }
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Result<(), Detached> {
        self.is_flushed = false;
        if let Some(waker) = self.events.take(cx) {
            self.handle_events(&mut Context::from_waker(&waker))?;
        }
        if let Path::Attached(attachment) = &mut self.path
            && !self.is_paused
        {
            if self.state.owes_acknowledgement() {
                let delay = self.acknowledgement.get_or_insert_with(|| Box::pin(sleep(ACKNOWLEDGEMENT_DELAY)));
                if delay.as_mut().poll(cx).is_ready() {
                    self.acknowledgement = None;
                    self.state.acknowledge();
                }
            }
            self.is_flushed = attachment.send(cx, &mut self.state);
        }
        Ok(())
    }

    fn handle_events(&mut self, cx: &mut Context<'_>) -> Result<(), Detached> {
        let Some(role) = &mut self.role else { return Ok(()) };
        self.is_paused = loop {
            match role.poll_change(cx, &mut self.state).map_err(Detached::Lost)? {
                Change::None => break false,
                Change::Paused => break true,
                Change::Resumed(attachment) => {
                    self.remote.metrics().resumed(matches!(self.path, Path::Waiting(_)));
                    self.path = Path::Attached(attachment);
                }
            }
        };
        match &mut self.path {
            Path::Attached(attachment) if !self.is_paused => attachment.receive(cx, &mut self.state),
            Path::Waiting(waiting) => waiting.check(cx, self.is_far_pod_gone).map_err(Detached::Lost),
            _ => Ok(()),
        }
    }

    fn poll_sent(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.is_flushed || self.state.has_message() {
            self.drive(cx);
        }
        match self.state.stopped() {
            Some(_) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            None if self.is_flushed || self.state.is_delivered() => Poll::Ready(Ok(())),
            None => Poll::Pending,
        }
    }

    /// Writes once all earlier bytes have left, so that the rest waits in the sender's socket during an outage.
    fn poll_take(
        &mut self,
        cx: &mut Context<'_>,
        write: impl Fn(&mut StreamState) -> usize,
    ) -> Poll<io::Result<usize>> {
        if self.state.has_ended() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        std::task::ready!(self.poll_sent(cx))?;
        let mut taken = write(&mut self.state);
        if taken == 0 {
            // Credit may have arrived.
            self.is_flushed = false;
            std::task::ready!(self.poll_sent(cx))?;
            taken = write(&mut self.state);
        }
        if taken == 0 {
            return Poll::Pending;
        }
        self.drive(cx);
        Poll::Ready(Ok(taken))
    }

    fn poll_end(&mut self, cx: &mut Context<'_>, ending: Ending) -> Poll<io::Result<()>> {
        self.state.end(ending);
        self.poll_sent(cx)
    }
}

impl<R: Role> AsyncRead for ResumableStream<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.state.release();
        if let Path::Attached(attachment) = &self.path {
            let window = attachment.window();
            self.state.set_window(window);
        }
        let mut read = self.state.read(buf.initialize_unfilled());
        if read == Read::Pending {
            self.drive(cx);
            read = self.state.read(buf.initialize_unfilled());
        }
        if self.state.has_message() {
            self.drive(cx);
        }
        self.has_read_urgent = matches!(read, Read::Bytes { is_urgent: true, .. });
        match read {
            Read::Bytes { length, .. } => buf.advance(length),
            Read::End(Ending::Close) => {}
            Read::Pending => return Poll::Pending,
            _ => return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
        Poll::Ready(Ok(()))
    }
}

impl<R: Role> AsyncWrite for ResumableStream<R> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if buf.is_empty() {
            return Poll::Ready(Ok(0));
        }
        self.poll_take(cx, |state| state.write(buf.get(..MAX_WRITE).unwrap_or(buf)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // `poll_stopped` reports a pod that has left, which need not be a failure.
        self.poll_sent(cx).map(|sent| if self.state.stopped() == Some(Stop::Left) { Ok(()) } else { sent })
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_end(cx, Ending::Close)
    }
}

impl<R: Role> End for ResumableStream<R> {
    fn carrier(&mut self) -> Carrier<'_> {
        Carrier::Multiplexed(self)
    }
}

impl<R: Role> Multiplexed for ResumableStream<R> {
    fn poll_abort(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_end(cx, Ending::Reset)
    }

    fn keep_running(&mut self, cx: &mut Context<'_>) {
        self.drive(cx);
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Loss> {
        self.drive(cx);
        match self.state.stopped() {
            None => Poll::Pending,
            Some(Stop::Left) => Poll::Ready(Loss::Silent),
            Some(_) => Poll::Ready(Loss::Reset),
        }
    }

    fn poll_delivered(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.drive(cx);
        let is_awaited = self.state.has_ended() && !self.state.is_delivered() && self.state.stopped().is_none();
        if !is_awaited {
            return Poll::Ready(());
        }
        if !self.state.has_arrived() {
            return Poll::Pending;
        }
        // The bytes are kept only in case the other process is replaced, which is no reason to hold this one up.
        Pin::new(self.draining.get_or_insert_with(|| maybe_done(self.remote.shutting_down()))).poll(cx)
    }

    fn stop_reading(&mut self, loss: Loss) {
        self.state.stop_reading(if loss == Loss::Silent { Stop::Left } else { Stop::Failed });
    }

    fn poll_write_urgent(&mut self, cx: &mut Context<'_>, byte: u8) -> Poll<io::Result<()>> {
        self.poll_take(cx, |state| state.write_urgent(byte).into()).map_ok(drop)
    }

    fn has_read_urgent(&self) -> bool {
        self.has_read_urgent
    }

    fn is_relayed(&self) -> bool {
        true
    }

    fn portable(&mut self) -> Option<&mut dyn Portable> {
        Some(self)
    }
}

impl<R: Role> Portable for ResumableStream<R> {
    fn release_end(&mut self, cx: &mut Context<'_>) {
        self.state.release_end();
        self.drive(cx);
    }

    fn released(&self) -> u64 {
        self.state.released()
    }

    fn checkpoint(&self) -> Checkpoint {
        self.state.checkpoint()
    }

    fn describe(&self) -> Bytes {
        self.role.as_ref().map(R::describe).unwrap_or_default()
    }

    fn prepare_to_move(&mut self) -> bool {
        self.events.set();
        self.role.as_mut().is_some_and(R::prepare_to_move)
    }

    fn far_pod_is_gone(&mut self) {
        self.events.set();
        self.is_far_pod_gone = true;
    }

    fn moved(&mut self) {
        self.path = Path::Ended;
        self.role = None;
    }
}
