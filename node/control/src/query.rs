//! Lets the admin API read the leader's objects between two passes, without a read of the source.

use std::time::Duration;

use meshgate_core::compile::Compiler;
use meshgate_core::intent::ObjectRef;
use tokio::sync::oneshot;

use crate::LeaderHandle;

/// Shorter than the timeout of a call that is forwarded to the leader.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) type Query = Box<dyn FnOnce(&LeaderView<'_>) + Send>;

/// What the leader knows after its latest pass.
#[non_exhaustive]
pub struct LeaderView<'a> {
    /// All objects, and what they compile to.
    pub compiler: &'a Compiler,
    /// Why nothing serves an object. Unlike the compiler, it considers node selectors.
    pub why_not_served: &'a dyn Fn(&ObjectRef) -> Option<String>,
}

impl LeaderHandle {
    /// Runs `read` on the leader's thread, which publishes nothing meanwhile. Returns `None` if this process does not
    /// lead, is busy, or has not read its source yet.
    pub async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LeaderView<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        self.term()?;
        let (reply, result) = oneshot::channel();
        let query: Query = Box::new(move |view: &LeaderView<'_>| {
            // The caller may have timed out.
            if !reply.is_closed() {
                let _ = reply.send(read(view));
            }
        });
        self.queries.try_send(query).ok()?;
        tokio::time::timeout(QUERY_TIMEOUT, result).await.ok()?.ok()
    }
}
