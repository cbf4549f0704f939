//! Lets the admin API read the leader's objects between two passes, without a read of the source.

use std::time::{Duration, Instant};

use meshgate_core::compile::Compiler;
use meshgate_core::object::ObjectRef;
use tokio::sync::{mpsc, oneshot};

use crate::LeaderHandle;

/// Shorter than the timeout of a call that is forwarded to the leader.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

/// The pause after a query, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 10;
/// Leaves the next query time to finish before its timeout.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Returns `false` if its caller has gone, so that it did nothing.
pub(crate) type Query = Box<dyn FnOnce(&QueryView<'_>) -> bool + Send>;

/// Runs one query at a time and pauses after it, so that queries cannot hold back changes.
#[derive(Default)]
pub(crate) struct QueryPacer {
    paused_until: Option<Instant>,
}

impl QueryPacer {
    pub(crate) fn run_next(&mut self, queries: &mut mpsc::Receiver<Query>, view: &QueryView<'_>) {
        let started = Instant::now();
        if self.paused_until.is_some_and(|until| started < until) {
            return;
        }
        if std::iter::from_fn(|| queries.try_recv().ok()).any(|query| query(view)) {
            self.paused_until = Some(Instant::now() + (started.elapsed() * PAUSE_FACTOR).min(MAX_PAUSE));
        }
    }
}

/// What the leader knows after its latest pass.
#[non_exhaustive]
pub struct QueryView<'a> {
    /// All objects, and what they compile to.
    pub compiler: &'a Compiler,
    /// Why nothing serves an object. Unlike the compiler, it considers node selectors.
    pub reason_not_served: &'a dyn Fn(&ObjectRef) -> Option<String>,
}

impl LeaderHandle {
    /// Runs `read` on the leader's thread, which publishes nothing meanwhile. Returns `None` if this process does not
    /// lead, is busy, or has not read its source yet.
    pub async fn run_query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&QueryView<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        self.term()?;
        let (reply, result) = oneshot::channel();
        let query: Query = Box::new(move |view: &QueryView<'_>| {
            // The caller may have timed out.
            if reply.is_closed() {
                return false;
            }
            let _ = reply.send(read(view));
            true
        });
        self.queries.try_send(query).ok()?;
        tokio::time::timeout(QUERY_TIMEOUT, result).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::compile::{Allocations, Settings};

    use super::*;

    #[test]
    fn abandoned_queries_take_no_turn_and_none_runs_in_a_pause() {
        let compiler = Compiler::new(Settings::default(), Allocations::new());
        let view = QueryView { compiler: &compiler, reason_not_served: &|_: &ObjectRef| None };
        let (sender, mut queries) = mpsc::channel::<Query>(4);
        for is_awaited in [false, false, true, true] {
            assert!(sender.try_send(Box::new(move |_: &QueryView<'_>| is_awaited)).is_ok());
        }
        let mut pacer = QueryPacer::default();
        pacer.run_next(&mut queries, &view);
        assert_eq!(queries.len(), 1);
        *pacer.paused_until.as_mut().unwrap() += Duration::from_secs(1_000);
        pacer.run_next(&mut queries, &view);
        assert_eq!(queries.len(), 1);
    }
}
