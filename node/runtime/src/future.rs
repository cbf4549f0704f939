//! Makes futures cheaper to create and to poll.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::future::BoxFuture;
use futures_util::task::AtomicWaker;

/// Like `Box::pin(make())`, which builds the future on the stack and then copies all of it. This allocates first, so
/// that the compiler can write only the initialized part, and in place.
#[inline(always)]
pub fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    let place = Box::new_uninit();
    Box::into_pin(Box::write(place, make()))
}

/// Lets a busy task poll a rare event only after that has woken it. It starts as woken.
#[derive(Default)]
pub struct WakeFlag(Arc<Flag>);

#[derive(Default)]
struct Flag {
    is_idle: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_idle.store(false, Ordering::SeqCst);
        self.task.wake();
    }
}

impl WakeFlag {
    /// Returns the waker to poll the event with, unless it has not been woken since the last time.
    pub fn take(&self, cx: &Context<'_>) -> Option<Waker> {
        self.0.task.register(cx.waker());
        (!self.0.is_idle.swap(true, Ordering::SeqCst)).then(|| Waker::from(Arc::clone(&self.0)))
    }

    /// Has the next call of [`WakeFlag::take`] return a waker. It wakes no task.
    pub fn set(&self) {
        self.0.is_idle.store(false, Ordering::SeqCst);
    }
}

/// A future that is polled only after it has woken its task.
pub struct OnWake<T> {
    flag: WakeFlag,
    future: BoxFuture<'static, T>,
}

impl<T> OnWake<T> {
    /// Wraps a future.
    pub fn new(future: impl Future<Output = T> + Send + 'static) -> Self {
        OnWake { flag: WakeFlag::default(), future: Box::pin(future) }
    }
}

impl<T> Future for OnWake<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.flag.take(cx).map_or(Poll::Pending, |waker| self.future.as_mut().poll(&mut Context::from_waker(&waker)))
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_future_is_polled_only_after_its_own_event() {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let mut polls = 0;
        let mut future = OnWake::new(std::future::poll_fn(move |cx| {
            polls += 1;
            receiver.poll_unpin(cx).map(|_| polls)
        }));
        assert!((0..3).all(|_| (&mut future).now_or_never().is_none()));
        tokio::spawn(async { sender.send(()) });
        assert_eq!(future.await, 2);
    }
}
