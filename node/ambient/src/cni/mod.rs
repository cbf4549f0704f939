//! The chained CNI plugin that has a new pod captured before its first container starts, and the plugin's installer.
//! `docs/design/ambient-start.md` has the reasons.

mod conflist;
pub(crate) mod files;
mod installer;
mod plugin;
mod program;
mod teardown;

pub use installer::{Installation, Options};
pub use plugin::run;

/// The plugin's type in the CNI configuration, and its file in the runtime's plugin folder.
const NAME: &str = "meshgate-cni";

/// The versions of the CNI specification that the plugin supports. Earlier ones have no chains.
const VERSIONS: [&str; 5] = ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
