//! Lets the other tasks of a thread that are ready go first.
//!
//! A request does so when its rule is found, and its answer before it is written to the client. A busy thread so
//! decides all requests that came together, and then writes them all: the code of each step stays in the processor's
//! caches, the rules come from memory meanwhile, and who reads at the other end is woken once, not for each. That saves
//! about a fifth of a request's CPU time (bench/README.md). With nobody else ready it costs one more poll.
//!
//! Not `tokio::task::yield_now`, which waits until the runtime has asked the kernel for events.

use std::future::poll_fn;
use std::task::{Context, Poll};

/// A place at the end of the thread's queue.
#[derive(Debug, Default)]
pub struct Turn {
    queued: bool,
}

impl Turn {
    /// Pending the first time, and ready ever after.
    pub fn poll(&mut self, cx: &Context<'_>) -> Poll<()> {
        if std::mem::replace(&mut self.queued, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Returns when the tasks that are ready now have run.
pub fn wait() -> impl Future<Output = ()> {
    let mut turn = Turn::default();
    poll_fn(move |cx| turn.poll(cx))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    /// It rests on how tokio queues a task that wakes itself, which tokio does not promise.
    #[tokio::test]
    async fn all_take_their_first_step_before_any_takes_its_second() {
        let steps = Arc::new(Mutex::new(String::new()));
        let tasks = ['a', 'b', 'c'].map(|name| {
            let steps = Arc::clone(&steps);
            tokio::spawn(async move {
                steps.lock().unwrap().push(name);
                super::wait().await;
                steps.lock().unwrap().push(name);
            })
        });
        futures_util::future::join_all(tasks).await;
        assert_eq!(*steps.lock().unwrap(), "abcabc");
    }
}
