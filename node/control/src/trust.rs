//! What the leader session must know about the mesh's trust, which does not come from the source.

use std::sync::atomic::{AtomicBool, Ordering};

use crate::LeaderHandle;
use crate::compat::rollback::Marker;

/// Written through the [`LeaderHandle`], and read by the session.
#[derive(Default)]
pub(crate) struct TrustInputs {
    has_outside_issuer: AtomicBool,
}

impl TrustInputs {
    /// The epoch's marker, given the one that the source's objects need.
    pub(crate) fn marker(&self, of_objects: Marker) -> Marker {
        if self.has_outside_issuer.load(Ordering::Relaxed) { Marker::AccessRules } else { of_objects }
    }
}

impl LeaderHandle {
    /// With an outside issuer, keeps released versions from leading. They would not follow its renewals, and would
    /// rotate to a self-signed CA on request.
    pub fn set_has_outside_issuer(&self, has_issuer: bool) {
        self.trust.has_outside_issuer.store(has_issuer, Ordering::Relaxed);
    }
}
