//! Copies bytes between a client and a pod in both directions, and decides when that is over.
//!
//! When one side fails, what it has sent is still delivered. The relay returns only then, and its caller resets the
//! other side by dropping it.

mod migrating;

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use meshgate_runtime::future::OnWake;
use meshgate_runtime::migration::Protection;
use meshgate_runtime::timer::CoarseTimer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep};

use super::direction::{Direction, Fault, Path};
use super::end::{Carrier, End, Loss, PlainSocket, carried_by};
use super::interruption::{Interruption, Interruptions};
use super::tcp;
pub use migrating::{Outcome, Portability, between_migrating};

/// How long a reader may take no bytes after their sender is gone.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The same for a reader behind another relay, whose progress shows here only in steps of megabytes.
const RELAYED_STALL_TIMEOUT: Duration = Duration::from_secs(600);

/// The same for a reader that floods the sender instead.
const FLOODING_STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pauses between checks of a socket that is not being read, for a reset.
const RESET_CHECKS: Backoff = Backoff { first: Duration::from_millis(10), max: Duration::from_secs(1) };

/// The pauses between checks whether the last bytes are acknowledged.
const DELIVERY_CHECKS: Backoff = Backoff { first: Duration::from_millis(1), max: Duration::from_millis(100) };

/// Bytes copied in each direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RelayedBytes {
    /// From the client to the pod.
    pub sent: u64,
    /// From the pod to the client.
    pub received: u64,
}

/// The reason why copying stopped early.
#[derive(Debug)]
pub enum RelayError {
    /// The client's connection failed.
    Client(io::Error),
    /// The pod's connection failed.
    Pod(io::Error),
    /// The idle timeout expired.
    Idle,
}

/// Copies until both directions have ended, or returns `None` after [`Interruption::Denied`]. A half-close is passed on,
/// and the other direction stays open. `moved` is called with the totals when they change.
///
/// # Errors
/// A side failed, left in the middle of a transfer, or nothing was copied for the timeout in `idle`. The caller must reset both.
pub async fn between(
    client: &mut impl End,
    pod: &mut impl End,
    interruptions: Interruptions,
    idle: Option<(&CoarseTimer, Duration)>,
    moved: impl FnMut(RelayedBytes),
) -> Option<Result<(), RelayError>> {
    between_until_closed(client, pod, interruptions, idle, moved).await.0
}

/// Like [`between`], and also returns whether the client got all of the pod's bytes and their orderly end.
pub(super) async fn between_until_closed(
    client: &mut impl End,
    pod: &mut impl End,
    mut interruptions: Interruptions,
    idle: Option<(&CoarseTimer, Duration)>,
    mut moved: impl FnMut(RelayedBytes),
) -> (Option<Result<(), RelayError>>, bool) {
    interruptions.adopt_client();
    let mut relay = Relay::default();
    let result = relay.run(client, pod, &mut interruptions, idle, &mut moved, |_, _, _| {}).await;
    (result, relay.down.is_complete())
}

/// Like [`between`], for any streams and without interruptions. `moved` is accurate however the copy ends.
///
/// # Errors
/// A connection failed, or nothing was copied for the timeout in `idle`.
pub async fn both_ways<C, P>(
    client: &mut C,
    pod: &mut P,
    moved: &mut RelayedBytes,
    idle: Option<(&CoarseTimer, Duration)>,
) -> Result<(), RelayError>
where
    C: AsyncRead + AsyncWrite + Unpin,
    P: AsyncRead + AsyncWrite + Unpin,
{
    let of_client: PlainSocket<C> = |_| None;
    let of_pod: PlainSocket<P> = |_| None;
    splice_both_ways((client, of_client), (pod, of_pod), moved, idle).await
}

/// Like [`both_ways`], but bulk data moves inside the kernel while both streams have a [`PlainSocket`].
///
/// # Errors
/// A connection failed, or nothing was copied for the timeout in `idle`.
pub async fn splice_both_ways<C, P>(
    (client, of_client): (&mut C, PlainSocket<C>),
    (pod, of_pod): (&mut P, PlainSocket<P>),
    moved: &mut RelayedBytes,
    idle: Option<(&CoarseTimer, Duration)>,
) -> Result<(), RelayError>
where
    C: AsyncRead + AsyncWrite + Unpin,
    P: AsyncRead + AsyncWrite + Unpin,
{
    *moved = RelayedBytes::default();
    let mut client = borrowed(client, of_client);
    let mut pod = borrowed(pod, of_pod);
    let result = between(&mut client, &mut pod, Interruptions::default(), idle, |now| *moved = now).await;
    result.unwrap_or_else(|| Err(RelayError::Client(io::ErrorKind::ConnectionAborted.into())))
}

fn borrowed<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, plain: PlainSocket<S>) -> impl End {
    carried_by(stream, move |stream| plain(stream).map_or(Carrier::Unknown, Carrier::Borrowed))
}

#[derive(Clone, Copy)]
enum Side {
    Client,
    Pod,
}

impl Side {
    fn other(self) -> Side {
        match self {
            Side::Client => Side::Pod,
            Side::Pod => Side::Client,
        }
    }
}

struct Ends<'a> {
    client: &'a mut dyn End,
    pod: &'a mut dyn End,
}

impl Ends<'_> {
    fn get(&mut self, side: Side) -> &mut dyn End {
        match side {
            Side::Client => self.client,
            Side::Pod => self.pod,
        }
    }

    fn stop_waiting_for(&mut self, side: Side) {
        if let Some(stream) = self.get(side).carrier().portable() {
            stream.far_pod_is_gone();
        }
    }
}

#[derive(Default)]
struct Relay {
    /// From the client to the pod.
    up: Direction,
    down: Direction,
    failure: Option<Box<Failure>>,
    checks: Checks,
    /// The helper's copy of the sockets.
    protection: Option<Protection>,
    /// Resolves when the helper should be given the sockets again.
    renewal: Option<OnWake<()>>,
}

/// The first failure, and the delivery to the other side since then.
struct Failure {
    side: Side,
    error: io::Error,
    loss: Loss,
    /// The bytes written to the other side, less those that are unacknowledged. Only a change matters.
    delivered: u64,
    last_progress: Instant,
}

impl Relay {
    /// See [`between`]. Cancel-safe, but the idle timeout starts again.
    fn run(
        &mut self,
        client: &mut impl End,
        pod: &mut impl End,
        interruptions: &mut Interruptions,
        idle: Option<(&CoarseTimer, Duration)>,
        moved: &mut impl FnMut(RelayedBytes),
        after_poll: impl Fn(&mut Relay, &mut Context<'_>, &mut Ends<'_>),
    ) -> impl Future<Output = Option<Result<(), RelayError>>> {
        let mut deadline = idle.map(|(timer, limit)| (timer.after(limit), limit));
        poll_fn(move |cx| {
            let mut ends = Ends { client, pod };
            while let Some(interruption) = interruptions.take(cx) {
                match interruption {
                    Interruption::Denied => return Poll::Ready(None),
                    Interruption::ClientLeft => self.depart(Side::Client, &mut ends),
                    Interruption::PodLeft => self.depart(Side::Pod, &mut ends),
                    Interruption::PodUnlisted => ends.stop_waiting_for(Side::Pod),
                }
            }
            let before = self.moved();
            let polled = self.poll(cx, &mut ends);
            after_poll(self, cx, &mut ends);
            let has_moved = self.moved() != before;
            if has_moved {
                moved(self.moved());
            }
            let (Poll::Pending, Some((deadline, limit))) = (&polled, &mut deadline) else { return polled.map(Some) };
            if has_moved {
                deadline.push(*limit);
            }
            Pin::new(deadline).poll(cx).map(|()| Some(Err(RelayError::Idle)))
        })
    }

    fn moved(&self) -> RelayedBytes {
        RelayedBytes { sent: self.up.bytes, received: self.down.bytes }
    }

    fn towards(&mut self, side: Side) -> &mut Direction {
        match side {
            Side::Client => &mut self.down,
            Side::Pod => &mut self.up,
        }
    }

    fn is_complete(&self) -> bool {
        self.up.is_complete() && self.down.is_complete()
    }

    fn fail(&mut self, side: Side, error: io::Error, loss: Loss, ends: &mut Ends<'_>) {
        let lost = self.towards(side);
        let has_all = loss == Loss::Silent
            && lost.written() == lost.bytes
            && ends.get(side).carrier().socket().is_none_or(|socket| tcp::unacknowledged(socket) == 0);
        let loss = if has_all { Loss::Silent } else { Loss::Reset };
        lost.lose_receiver(ends.get(side.other()), loss);
        if self.failure.is_none() {
            self.failure = Some(Box::new(Failure { side, error, loss, delivered: 0, last_progress: Instant::now() }));
            self.checks.restart(DELIVERY_CHECKS);
        }
    }

    fn depart(&mut self, side: Side, ends: &mut Ends<'_>) {
        // The copy would keep the pod's namespace alive.
        self.unprotect();
        ends.stop_waiting_for(side);
        self.fail(side, io::ErrorKind::ConnectionAborted.into(), Loss::Silent, ends);
        self.towards(side.other()).begin_departure();
    }

    fn poll(&mut self, cx: &mut Context<'_>, ends: &mut Ends<'_>) -> Poll<Result<(), RelayError>> {
        let before = self.moved();
        while let Err((side, error)) = self.advance(cx, ends) {
            self.fail(side, error, Loss::Reset, ends);
        }
        if self.is_complete() {
            let is_over = ends.client.carrier().is_handed_off(cx) && ends.pod.carrier().is_handed_off(cx);
            return if is_over { Poll::Ready(Ok(())) } else { Poll::Pending };
        }
        let backoff = if self.failure.is_some() { DELIVERY_CHECKS } else { RESET_CHECKS };
        if let Some(mut failure) = self.failure.take() {
            if let Poll::Ready(loss) = self.poll_delivery(cx, &mut failure, ends) {
                return Poll::Ready(match (loss, failure.side) {
                    (Loss::Silent, _) => Ok(()),
                    (Loss::Reset, Side::Client) => Err(RelayError::Client(failure.error)),
                    (Loss::Reset, Side::Pod) => Err(RelayError::Pod(failure.error)),
                });
            }
            self.failure = Some(failure);
        } else if !self.has_unread_socket(ends) {
            return Poll::Pending;
        }
        if self.moved() != before {
            self.checks.restart(backoff);
        }
        self.checks.schedule(cx, backoff);
        Poll::Pending
    }

    /// Advances both directions, up to the first new error.
    fn advance(&mut self, cx: &mut Context<'_>, ends: &mut Ends<'_>) -> Result<(), (Side, io::Error)> {
        for side in [Side::Client, Side::Pod] {
            if self.towards(side).is_receiver_gone() {
                if let Carrier::Multiplexed(stream) = ends.get(side).carrier() {
                    stream.keep_running(cx);
                }
            } else if let Poll::Ready(loss) = ends.get(side).carrier().poll_lost(cx) {
                self.fail(side, io::ErrorKind::ConnectionReset.into(), loss, ends);
            }
        }
        let blame = |sender: Side, fault| match fault {
            Fault::Reading(error) => (sender, error),
            Fault::Writing(error) => (sender.other(), error),
        };
        let up = Path { from: ends.client, to: ends.pod, back: &self.down };
        self.up.advance(cx, up).map_err(|fault| blame(Side::Client, fault))?;
        let down = Path { from: ends.pod, to: ends.client, back: &self.up };
        self.down.advance(cx, down).map_err(|fault| blame(Side::Pod, fault))
    }

    fn has_unread_socket(&self, ends: &mut Ends<'_>) -> bool {
        !self.up.is_reading() && ends.client.carrier().socket().is_some()
            || !self.down.is_reading() && ends.pod.carrier().socket().is_some()
    }

    /// Ready once the remaining side has all that the failed one sent, or will never get it. Returns what it is told.
    fn poll_delivery(&mut self, cx: &mut Context<'_>, failure: &mut Failure, ends: &mut Ends<'_>) -> Poll<Loss> {
        if self.towards(failure.side).discarded > 0 {
            failure.loss = Loss::Reset;
        }
        let reader = ends.get(failure.side.other());
        let delivery = self.towards(failure.side.other());
        if delivery.is_receiver_gone() {
            return Poll::Ready(Loss::Reset);
        }
        let unacknowledged = reader.carrier().socket().map_or(0, tcp::unacknowledged);
        if delivery.is_closed() && unacknowledged == 0 && reader.carrier().is_handed_off(cx) {
            return Poll::Ready(if delivery.is_complete() { failure.loss } else { Loss::Reset });
        }
        let delivered = delivery.written().wrapping_sub(unacknowledged);
        let back = self.towards(failure.side);
        if delivered != failure.delivered {
            failure.delivered = delivered;
            failure.last_progress = Instant::now();
            back.discarded = 0;
        }
        let timeout = match reader.carrier() {
            _ if back.is_flooded() => FLOODING_STALL_TIMEOUT,
            Carrier::Multiplexed(stream) if stream.is_relayed() => RELAYED_STALL_TIMEOUT,
            _ => STALL_TIMEOUT,
        };
        if failure.last_progress.elapsed() >= timeout { Poll::Ready(Loss::Reset) } else { Poll::Pending }
    }
}

#[derive(Clone, Copy)]
struct Backoff {
    first: Duration,
    max: Duration,
}

/// Wakes the relay to look for what a socket does not signal.
#[derive(Default)]
struct Checks {
    timer: Option<Pin<Box<Sleep>>>,
    pause: Duration,
}

impl Checks {
    fn restart(&mut self, backoff: Backoff) {
        if self.pause > backoff.first {
            *self = Checks::default();
        }
    }

    fn schedule(&mut self, cx: &mut Context<'_>, backoff: Backoff) {
        while self.timer.as_mut().is_none_or(|timer| timer.as_mut().poll(cx).is_ready()) {
            self.pause = (self.pause * 3 / 2).clamp(backoff.first, backoff.max);
            self.timer = Some(Box::pin(sleep(self.pause)));
        }
    }
}

#[cfg(test)]
mod tests;
