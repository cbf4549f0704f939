//! Aborts long-lived requests and responses when a policy change denies them.
//!
//! Most requests finish within a second. Registration is deferred until then, so they pay almost nothing.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use meshgate_runtime::timer::{CoarseTimer, Deadline};
use tokio_util::sync::CancellationToken;

use super::authorization::ActiveStream;
use super::permits::{Permit, Permits};
use crate::proxy::state::context::ProxyContext;

/// How long a request or response runs before it is registered for revocation.
pub(crate) const REGISTRATION_DELAY: Duration = Duration::from_secs(1);

/// A response body up to this size finishes too quickly to need watching.
const SHORT_BODY_BYTES: u64 = 1024 * 1024;

/// Whether a response body of this length may be long-lived. An unknown length may be.
pub(crate) fn may_be_long_lived(length: Option<u64>) -> bool {
    length.is_none_or(|length| length > SHORT_BODY_BYTES)
}

/// Returns the output of `future`, or `None` if the deadline comes first.
pub(crate) async fn before_deadline<F: Future>(mut deadline: Deadline, mut future: Pin<&mut F>) -> Option<F::Output> {
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Pin::new(&mut deadline).poll(cx).map(|()| None),
    })
    .await
}

/// Returns the output of `future`, or `None` if policies revoke it first. `permit` is called only if the future is
/// still pending at `registration`.
pub(crate) async fn while_allowed<F: Future>(
    registration: Deadline,
    mut future: Pin<&mut F>,
    permit: impl FnOnce() -> Permit,
) -> Option<F::Output> {
    if let Some(output) = before_deadline(registration, future.as_mut()).await {
        return Some(output);
    }
    // This path is rare, so it is boxed to keep every request's future small.
    let (permit, pending) = (permit(), future);
    Box::pin(async move {
        tokio::select! {
            biased;
            output = pending => Some(output),
            () = permit.revoked() => None,
        }
    })
    .await
}

/// Aborts a streaming response when a policy change denies it.
pub(crate) enum RevocationWatch {
    /// Not registered until the deadline. The closure then describes the request.
    Deferred(Deadline, Option<Box<DescribeRequest>>),
    /// Registered. The future resolves when access is revoked.
    Registered(BoxFuture<'static, ()>),
}

type DescribeRequest = dyn FnOnce(&ProxyContext) -> ActiveStream + Send;

impl RevocationWatch {
    /// Starts the watch when the response head arrives.
    pub(crate) fn new(
        timer: &CoarseTimer,
        request: impl FnOnce(&ProxyContext) -> ActiveStream + Send + 'static,
    ) -> Self {
        RevocationWatch::Deferred(timer.after(REGISTRATION_DELAY), Some(Box::new(request)))
    }

    /// Whether the watch must be polled even though the body is making progress.
    pub(crate) fn is_due(&self) -> bool {
        match self {
            RevocationWatch::Deferred(until, _) => until.is_over(),
            RevocationWatch::Registered(_) => true,
        }
    }

    /// Returns whether access is revoked. If it is not, the task is woken when that changes.
    pub(crate) fn poll_revoked(&mut self, permits: &Permits, context: &ProxyContext, cx: &mut Context<'_>) -> bool {
        if let RevocationWatch::Deferred(until, request) = self {
            if Pin::new(until).poll(cx).is_pending() {
                return false;
            }
            let Some(request) = request.take() else { return false };
            let permit = permits.grant(request(context), context, CancellationToken::new());
            *self = RevocationWatch::Registered(Box::pin(async move { permit.revoked().await }));
        }
        match self {
            RevocationWatch::Deferred(..) => false,
            RevocationWatch::Registered(revoked) => revoked.as_mut().poll(cx).is_ready(),
        }
    }
}
