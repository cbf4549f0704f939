//! The state of the CNI plugin on a node.

use meshgate_proto::admin::NodeStatus;
use serde::Serialize;

/// How the container runtime calls the CNI plugin.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum PluginState {
    /// From a drop-in file, which the pod network does not rewrite.
    Durable,
    /// From a file that may lack it after a reboot.
    Chained,
    /// Not at all.
    Missing,
    /// The helper runs without the plugin.
    Disabled,
    /// The helper does not tell, or the state is newer than this program.
    Unknown,
}

impl PluginState {
    /// `None` without the ambient mesh.
    pub fn of(node: &NodeStatus) -> Option<PluginState> {
        Some(match node.plugin.as_str() {
            "" => return None,
            "durable" => PluginState::Durable,
            "chained" => PluginState::Chained,
            "missing" => PluginState::Missing,
            "disabled" => PluginState::Disabled,
            _ => PluginState::Unknown,
        })
    }
}
