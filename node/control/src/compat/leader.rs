//! The released requests to the leader.

use meshgate_core::compile::Compiler;
use meshgate_core::intent::ObjectRef;
use meshgate_core::snapshot::SnapshotId;

use crate::{LeaderHandle, Reading};

/// What the leader knows after its latest pass.
#[non_exhaustive]
pub struct LeaderView<'a> {
    /// All objects, and what they compile to.
    pub compiler: &'a Compiler,
    /// Why nothing serves an object. Unlike the compiler, it considers node selectors.
    pub why_not_served: &'a dyn Fn(&ObjectRef) -> Option<String>,
}

#[doc(hidden)]
impl LeaderHandle {
    pub async fn read_now(&self, object: Option<&ObjectRef>) -> Result<SnapshotId, String> {
        Ok(self.read_about(None, object).await?.head)
    }

    pub async fn read_about(&self, object: Option<&ObjectRef>, part: Option<&ObjectRef>) -> Result<Reading, String> {
        self.read_source(object.map(ObjectRef::to_current).as_ref(), part.map(ObjectRef::to_current).as_ref()).await
    }

    pub async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&LeaderView<'_>) -> T + Send + 'static,
    ) -> Option<T> {
        self.run_query(move |view| {
            let why_not_served = |object: &ObjectRef| (view.reason_not_served)(&object.to_current());
            read(&LeaderView { compiler: view.compiler, why_not_served: &why_not_served })
        })
        .await
    }
}
