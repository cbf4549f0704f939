//! Yields to the other tasks that are ready on this thread.
//!
//! A request yields once its rule is found, and again before its response is written to the client. A busy thread
//! therefore routes all requests that arrived together, and then writes them all. The code of each step stays in the
//! CPU caches, and the reader at the other end is woken once per batch. That saves about a fifth of a request's CPU
//! time. If no other task is ready, it costs one extra poll.
//!
//! `tokio::task::yield_now` does not fit, because it waits until the runtime has polled the kernel for events.

use std::future::poll_fn;
use std::task::{Context, Poll};

/// Moves the current task to the back of the thread's run queue, once.
#[derive(Debug, Default)]
pub struct YieldOnce {
    queued: bool,
}

impl YieldOnce {
    /// Returns `Pending` the first time and `Ready` afterwards.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.queued, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Resolves after the tasks that are ready now have run.
pub fn yield_once() -> impl Future<Output = ()> {
    let mut turn = YieldOnce::default();
    poll_fn(move |cx| turn.poll(cx))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    /// This depends on how tokio queues a task that wakes itself, which tokio does not guarantee.
    #[tokio::test]
    async fn all_take_their_first_step_before_any_takes_its_second() {
        let steps = Arc::new(Mutex::new(String::new()));
        let tasks = ['a', 'b', 'c'].map(|name| {
            let steps = Arc::clone(&steps);
            tokio::spawn(async move {
                steps.lock().unwrap().push(name);
                super::yield_once().await;
                steps.lock().unwrap().push(name);
            })
        });
        futures_util::future::join_all(tasks).await;
        assert_eq!(*steps.lock().unwrap(), "abcabc");
    }
}
