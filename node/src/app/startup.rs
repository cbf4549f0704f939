//! The startup probe. During an upgrade an older process answers on the node's ports, so an HTTP probe cannot tell
//! whether this one has started. Instead it locks a file that only its own pod sees. The lock ends with the process.

use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context;

/// This process's startup file, if it has one.
pub(super) struct StartupFile(Option<File>);

impl StartupFile {
    pub(super) fn create(path: Option<&Path>) -> anyhow::Result<StartupFile> {
        let Some(path) = path else { return Ok(StartupFile(None)) };
        let file = File::create(path).with_context(|| format!("--startup-file: cannot create {}", path.display()))?;
        Ok(StartupFile(Some(file)))
    }

    /// Makes the probe pass from now on.
    pub(super) fn pass(&self) -> anyhow::Result<()> {
        // This waits only for a probe that is running right now.
        self.0.as_ref().map_or(Ok(()), |file| file.lock().context("cannot lock the startup file"))
    }
}

/// Checks that the process with this startup file has started.
///
/// # Errors
/// It has not, or the file cannot be read.
pub fn check_started(path: &Path) -> anyhow::Result<()> {
    let locked = match File::open(path).map_err(TryLockError::Error).and_then(|file| file.try_lock_shared()) {
        Ok(()) => false,
        Err(TryLockError::WouldBlock) => true,
        Err(TryLockError::Error(error)) if error.kind() == ErrorKind::NotFound => false,
        Err(TryLockError::Error(error)) => {
            return Err(error).with_context(|| format!("cannot read {}", path.display()));
        }
    };
    anyhow::ensure!(locked, "the peer has not started yet; its log says what it is waiting for");
    Ok(())
}
