//! Reads a starting pod's mode from the file that the helper keeps. `enrollment.rs` writes it, and reads all of it.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::json::Json;

/// The file in the helper's state folder.
pub(crate) const ENROLLMENT_FILE: &str = "enrollment.json";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Off,
    Permissive,
    Strict,
}

/// Without the file, no pod is enrolled.
pub(super) fn read(state_dir: &Path, namespace: &str, name: &str) -> io::Result<Mode> {
    let path = state_dir.join(ENROLLMENT_FILE);
    let mode = std::fs::read_to_string(&path)
        .and_then(|text| Ok(find(Json::object(&text).ok_or(ErrorKind::InvalidData)?, namespace, name)));
    match mode {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Mode::Off),
        mode => mode.map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))),
    }
}

fn find(state: Json<'_>, namespace: &str, name: &str) -> Mode {
    let pod = state.get("pods").get(&format!("{namespace}/{name}"));
    if pod.is_object() {
        return match pod.get("rules").get("strict").text() {
            "true" => Mode::Strict,
            "false" => Mode::Permissive,
            _ => Mode::Off,
        };
    }
    let modes = state.get("namespaces").get(namespace);
    match modes.get("starting").get(name).string().or_else(|| modes.get("mode").string()).as_deref() {
        None | Some("off") => Mode::Off,
        Some("permissive") => Mode::Permissive,
        Some(_) => Mode::Strict,
    }
}
