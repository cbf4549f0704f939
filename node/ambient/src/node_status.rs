//! Whether a node can protect the pods that start on it, as its helper sees that.

use serde::{Deserialize, Serialize};

/// How the container runtime calls the CNI plugin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PluginState {
    /// From a drop-in file, which the pod network does not rewrite.
    Durable,
    /// From a file that may lack it after a reboot, such as the pod network's own.
    Chained,
    /// Not at all, or that has not been seen.
    Missing,
    /// The helper runs without the plugin.
    Disabled,
    /// The helper does not tell.
    #[default]
    #[serde(other)]
    Unknown,
}

impl PluginState {
    /// All states.
    pub const ALL: &[PluginState] = &[
        PluginState::Durable,
        PluginState::Chained,
        PluginState::Missing,
        PluginState::Disabled,
        PluginState::Unknown,
    ];

    /// Its name in metrics and in the admin API.
    pub fn name(self) -> &'static str {
        match self {
            PluginState::Durable => "durable",
            PluginState::Chained => "chained",
            PluginState::Missing => "missing",
            PluginState::Disabled => "disabled",
            PluginState::Unknown => "unknown",
        }
    }
}

/// The state of the CNI plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PluginStatus {
    /// How the runtime calls it.
    pub state: PluginState,
    /// The file that it is in, or the cause of the state.
    pub detail: String,
    /// Whether the drop-in file is in place. The runtime may not read it.
    pub has_drop_in: bool,
}

impl PluginStatus {
    pub(crate) fn new(state: PluginState, detail: impl Into<String>) -> PluginStatus {
        PluginStatus { state, detail: detail.into(), has_drop_in: false }
    }
}

/// What a trial of a pod's rules has shown about the kernel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct KernelStatus {
    /// Why no pod can be captured.
    pub problem: Option<String>,
    /// How captured pods differ from those on the plain network, and why.
    pub limitation: Option<String>,
}

/// What the helper reports about its node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct NodeStatus {
    /// The CNI plugin.
    pub plugin: PluginStatus,
    /// The kernel.
    pub kernel: KernelStatus,
}
