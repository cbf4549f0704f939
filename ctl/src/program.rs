//! The name by which the user runs meshctl, which depends on the link that it was started through.

use std::path::Path;

/// The file name under which kubectl finds the plugin `meshgate`.
const PLUGIN: &str = "kubectl-meshgate";
/// The file name of the program that kubectl asks to complete that plugin's arguments.
const PLUGIN_COMPLETER: &str = "kubectl_complete-meshgate";

fn is_started_as(name: &str) -> bool {
    std::env::args_os().next().is_some_and(|path| Path::new(&path).file_name().is_some_and(|file| file == name))
}

/// `meshctl`, or `kubectl meshgate`.
pub fn name() -> &'static str {
    if is_started_as(PLUGIN) { "kubectl meshgate" } else { "meshctl" }
}

/// Whether kubectl wants completions, not a command's output.
pub fn is_plugin_completer() -> bool {
    is_started_as(PLUGIN_COMPLETER)
}

/// Rewrites the commands that a hint quotes in backticks, so that the user can run them.
pub fn hint(text: &str) -> String {
    text.replace("`meshctl ", &format!("`{} ", name()))
}
