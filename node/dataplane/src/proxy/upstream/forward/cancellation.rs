//! Tells the load balancer about a request that its client cancels before the response.

use meshgate_core::balance::EndpointState;

/// Counts an error when it is dropped. A pod that hangs until its clients give up would otherwise seem idle and fast.
pub(crate) struct CancellationGuard<'a>(pub &'a EndpointState);

impl CancellationGuard<'_> {
    /// Counts nothing, because the attempt has ended and its outcome is recorded.
    pub(crate) fn disarm(self) {
        let _ = std::mem::ManuallyDrop::new(self);
    }
}

impl Drop for CancellationGuard<'_> {
    fn drop(&mut self) {
        self.0.count_error();
    }
}
