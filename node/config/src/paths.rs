//! Values that name a file or folder. Some that look meaningful would silently become the name of a new file.

use std::path::Path;

use anyhow::{bail, ensure};

/// Values of `accessLog` that read as a switch, a format or a service, rather than as a file.
const NOT_FILES: [&str; 19] = [
    "", "-", "true", "false", "on", "yes", "no", "none", "null", "enabled", "disabled", "console", "syslog", "journal",
    "journald", "json", "text", "combined", "common",
];

/// The destination of the access log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessLogOutput<'a> {
    /// No log.
    Off,
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
    /// A file to append to.
    File(&'a Path),
}

impl<'a> AccessLogOutput<'a> {
    /// Reads the value of `accessLog`.
    ///
    /// # Errors
    /// The value is unlikely to mean a file.
    pub fn parse(value: &'a str) -> anyhow::Result<Self> {
        Ok(match value.trim().to_ascii_lowercase().as_str() {
            "off" => AccessLogOutput::Off,
            "stdout" => AccessLogOutput::Stdout,
            "stderr" => AccessLogOutput::Stderr,
            word if NOT_FILES.contains(&word) || word.starts_with("syslog:") => {
                bail!(
                    "accessLog: {value:?} is not off, stdout or stderr; for a file, write a path such as ./access.log"
                )
            }
            _ => {
                check("accessLog", Path::new(value))?;
                AccessLogOutput::File(Path::new(value))
            }
        })
    }
}

/// Rejects a path that only a shell would understand, or that is a URL.
pub(crate) fn check(key: &str, path: &Path) -> anyhow::Result<()> {
    let text = path.to_string_lossy();
    ensure!(!text.trim().is_empty(), "{key}: must not be empty; write . for the working directory");
    let for_shell = text.starts_with(['~', '$']) || ["${", "$(", "/$"].iter().any(|start| text.contains(start));
    ensure!(!for_shell, "{key}: {text:?} has a ~ or a variable, which is not expanded; write the full path");
    ensure!(!text.contains("://"), "{key}: {text:?} is a URL, but must be a path on this machine");
    Ok(())
}
