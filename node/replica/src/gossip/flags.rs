//! The flags in a node's metadata that [`NodeMetadata`](super::NodeMetadata), which is frozen, has no field for.

use serde::{Deserialize, Serialize};

/// All are false for a peer of 0.2.0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "u32", into = "u32")]
#[non_exhaustive]
pub struct NodeFlags {
    /// It has closed its listeners, or is about to.
    pub is_closing: bool,
    /// The node's container runtime calls the CNI plugin.
    pub protects_new_pods: bool,
    /// It does so if it reads drop-in files.
    pub has_drop_in: bool,
}

impl NodeFlags {
    pub(super) fn is_empty(&self) -> bool {
        *self == NodeFlags::default()
    }
}

impl From<u32> for NodeFlags {
    fn from(bits: u32) -> Self {
        NodeFlags { is_closing: bits & 1 != 0, protects_new_pods: bits & 2 != 0, has_drop_in: bits & 4 != 0 }
    }
}

impl From<NodeFlags> for u32 {
    fn from(flags: NodeFlags) -> Self {
        u32::from(flags.is_closing) | u32::from(flags.protects_new_pods) << 1 | u32::from(flags.has_drop_in) << 2
    }
}
