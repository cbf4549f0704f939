//! The chained CNI plugin that has a new pod captured before its first container starts, and the plugin's installer.
//! `docs/design/ambient-start.md` has the reasons.

mod chain;
mod conflist;
pub(crate) mod files;
mod installer;
pub(crate) mod plugin;
mod program;

pub use installer::{Installation, Options};
pub use plugin::run;
