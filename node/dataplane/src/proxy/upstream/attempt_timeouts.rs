//! Waits for an attempt's response head, within its timeouts and for as long as policies allow the request.

use std::pin::{Pin, pin};
use std::task::Poll;
use std::time::{Duration, Instant};

use meshgate_http::replay::Replay;
use meshgate_runtime::timer::CoarseTimer;

use super::attempt::{AttemptError, AttemptResult};
use crate::proxy::policy::permits::Permit;
use crate::proxy::policy::revocation::{REGISTRATION_DELAY, before_deadline};

/// How long an upload with a send timeout may wait for its client, at least.
const CLIENT_BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// How often an upload with a send timeout is checked for progress.
const UPLOAD_CHECK: Duration = Duration::from_secs(1);

/// The timeouts of one attempt, up to the response head.
pub(crate) struct AttemptTimeouts<'a> {
    /// The thread's timer.
    pub timer: &'a CoarseTimer,
    /// When the attempt was sent.
    pub sent: Instant,
    /// The absolute deadline.
    pub deadline: Option<Instant>,
    /// The idle timeout. It is checked once per period, so it fires after one to two periods without progress.
    pub idle: Option<Duration>,
    /// The limit that replaces `idle` while the body is being sent.
    pub send: Option<Duration>,
    /// The limit that replaces both while the proxy is waiting for more of the client's body.
    pub client: Option<Duration>,
    /// The idle timeout applies only while the proxy is waiting for more of the client's body.
    pub client_only: bool,
    /// The request body. Reading more of it counts as progress.
    pub body: &'a Replay,
}

impl AttemptTimeouts<'_> {
    /// How often progress is checked.
    fn period(&self) -> Option<Duration> {
        let send = self.send.filter(|_| self.idle.is_some() && !self.body.is_empty());
        let upload = send.into_iter().chain(self.client).map(|limit| limit.min(UPLOAD_CHECK));
        upload.chain(self.idle).min()
    }

    /// How long the attempt may now go without progress.
    fn idle_timeout(&self) -> Duration {
        if let Some(client) = self.client.filter(|_| !self.body.is_complete() && self.body.awaited()) {
            return client;
        }
        let Some(idle) = self.idle else { return Duration::MAX };
        match self.send {
            Some(send) if !self.body.is_complete() => match self.body.awaited() || self.body.read() == 0 {
                // It waits for the client or for a connection, so neither of the backend's limits shortens this.
                true => idle.max(CLIENT_BODY_TIMEOUT),
                false => send,
            },
            _ => idle,
        }
    }

    /// Waits for the attempt within the timeouts. `permit` is called only if the attempt becomes long-lived.
    pub(crate) async fn wait<F>(self, mut attempt: Pin<&mut F>, permit: impl FnOnce() -> Permit) -> AttemptResult
    where
        F: Future<Output = AttemptResult>,
    {
        // Nearly every response arrives before the earliest of these, so one timer entry is enough.
        let silence = self.period().map(|period| self.sent + period);
        let first = [self.deadline, silence].into_iter().flatten().fold(self.sent + REGISTRATION_DELAY, Instant::min);
        match before_deadline(self.timer.at(first), attempt.as_mut()).await {
            Some(attempted) => attempted,
            // This path is rare, so it is boxed to keep every request's future small.
            None => Box::pin(self.wait_long(attempt, permit())).await,
        }
    }

    async fn wait_long<F>(self, mut attempt: Pin<&mut F>, permit: Permit) -> AttemptResult
    where
        F: Future<Output = AttemptResult>,
    {
        let AttemptTimeouts { timer, sent, deadline, client_only: of_client, body, .. } = self;
        let mut deadline = deadline.map(|deadline| timer.at(deadline));
        let mut silence = self.period().map(|period| (period, timer.at(sent + period)));
        let mut revoked = pin!(permit.revoked());
        let (mut seen, mut quiet) = ((0, body.is_empty()), Duration::ZERO);
        std::future::poll_fn(|cx| {
            if let Poll::Ready(attempted) = attempt.as_mut().poll(cx) {
                return Poll::Ready(attempted);
            }
            if revoked.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(AttemptError::Revoked));
            }
            if deadline.as_mut().is_some_and(|deadline| Pin::new(deadline).poll(cx).is_ready()) {
                return Poll::Ready(Err(AttemptError::TimedOut));
            }
            let Some((limit, silent)) = &mut silence else { return Poll::Pending };
            if Pin::new(&mut *silent).poll(cx).is_pending() {
                return Poll::Pending;
            }
            let progress = (body.read(), body.is_complete());
            quiet = if progress == seen { quiet + *limit } else { Duration::ZERO };
            if progress == seen && quiet >= self.idle_timeout() && (body.awaited() || !of_client) {
                return Poll::Ready(Err(AttemptError::TimedOut));
            }
            seen = progress;
            silent.push(*limit);
            Pin::new(silent).poll(cx).map(|()| Err(AttemptError::TimedOut))
        })
        .await
    }
}
