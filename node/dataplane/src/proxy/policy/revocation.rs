//! Looks after what goes on: policies may come to forbid it. Nearly every request ends before, and costs little so.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use meshgate_runtime::timer::{CoarseTimer, Deadline};
use tokio_util::sync::CancellationToken;

use super::authorization::{Lasting, Permit, Permits};
use crate::proxy::state::context::ProxyContext;

/// When requests and answers begin to be looked after.
pub const YOUNG: Duration = Duration::from_secs(1);

/// An answer of no more bytes is over before policies change.
const SOON_READ: u64 = 1024 * 1024;

/// Whether an answer may go on, by the length of its body, if that is known.
pub fn may_last(length: Option<u64>) -> bool {
    length.is_none_or(|length| length > SOON_READ)
}

/// What `future` brings, if that comes before the deadline.
pub async fn before<F: Future>(mut deadline: Deadline, mut future: Pin<&mut F>) -> Option<F::Output> {
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Pin::new(&mut deadline).poll(cx).map(|()| None),
    })
    .await
}

/// What `future` brings, unless policies come to forbid it. `permit` is asked for when it goes on.
pub async fn while_allowed<F: Future>(
    timer: &CoarseTimer,
    mut future: Pin<&mut F>,
    permit: impl FnOnce() -> Permit,
) -> Option<F::Output> {
    if let Some(output) = before(timer.after(YOUNG), future.as_mut()).await {
        return Some(output);
    }
    // Seldom, so that it has no place in every request's future.
    let (permit, going_on) = (permit(), future);
    Box::pin(async move {
        tokio::select! {
            biased;
            output = going_on => Some(output),
            () = permit.revoked() => None,
        }
    })
    .await
}

/// An answer that goes on.
pub enum Lasts {
    /// Not looked after before this. Then somebody says what it is.
    Young(Deadline, Option<Box<GoingOn>>),
    /// Until this ends.
    Old(BoxFuture<'static, ()>),
}

type GoingOn = dyn FnOnce(&ProxyContext) -> Lasting + Send;

impl Lasts {
    /// Of a request whose answer's head came just now.
    pub fn new(timer: &CoarseTimer, request: impl FnOnce(&ProxyContext) -> Lasting + Send + 'static) -> Self {
        Lasts::Young(timer.after(YOUNG), Some(Box::new(request)))
    }

    /// There is something to do about it.
    pub fn is_due(&self) -> bool {
        match self {
            Lasts::Young(until, _) => until.is_over(),
            Lasts::Old(_) => true,
        }
    }

    /// Policies forbid it. Else it wakes whoever asks when they do.
    pub fn is_forbidden(&mut self, permits: &Permits, context: &ProxyContext, cx: &mut Context<'_>) -> bool {
        if let Lasts::Young(until, request) = self {
            if Pin::new(until).poll(cx).is_pending() {
                return false;
            }
            let Some(request) = request.take() else { return false };
            let permit = permits.grant(request(context), context, CancellationToken::new());
            *self = Lasts::Old(Box::pin(async move { permit.revoked().await }));
        }
        match self {
            Lasts::Young(..) => false,
            Lasts::Old(revoked) => revoked.as_mut().poll(cx).is_ready(),
        }
    }
}
