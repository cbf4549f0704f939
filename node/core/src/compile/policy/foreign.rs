//! The policies that only the pod network enforces, as the source reports them to the compiler.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;
use std::time::Instant;

/// Tells which namespaces such policies apply to.
pub trait PolicyScopes: Debug + Send + Sync + RefUnwindSafe {
    /// A clause for findings that names a policy which may apply to the namespace. `labels` is `None` if the namespace
    /// has not been read.
    fn policy_in(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> Option<&str>;
}

/// The policies of the pod network that the ambient mesh would bypass.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ForeignPolicies {
    /// A clause about policies of unknown scope. They count for all namespaces, but never end an enrollment.
    pub unknown: Option<String>,
    /// The other policies, if there are any. Only a new `Arc` counts as a change.
    pub known: Option<Arc<dyn PolicyScopes>>,
    /// What replaces `known` while there are older peers: it also has the ClusterNetworkPolicies that meshgate enforces.
    /// `None` if there are none of those.
    pub known_with_older_peers: Option<Arc<dyn PolicyScopes>>,
    /// Whether some peer does not enforce ClusterNetworkPolicies.
    pub has_older_peers: bool,
    /// When the last complete check began.
    pub checked: Option<Instant>,
}

impl ForeignPolicies {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.unknown.is_none() && self.known.is_none() && self.known_with_older_peers.is_none()
    }

    pub(super) fn has_policies_of(&self, other: &ForeignPolicies) -> bool {
        let address = |policies: &ForeignPolicies| policies.known.as_ref().map(|known| Arc::as_ptr(known).cast::<()>());
        self.unknown == other.unknown
            && self.has_older_peers == other.has_older_peers
            && address(self) == address(other)
    }
}
