//! Lets only one of two calls do the work, where the runtime reads both the list's entry and the drop-in file.
//!
//! Neither call can know whether the other comes. So the earlier one always works and leaves a note, which the later
//! one takes. If anything goes wrong with the note, both work.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The start of a note's name.
const PREFIX: &str = "cni-done-";

/// A note that nobody has taken within this time is removed.
const NOTE_LIFETIME: Duration = Duration::from_secs(60);

/// One command for one interface of a sandbox.
pub(super) struct Once {
    note: PathBuf,
    /// Whether this call comes before the other.
    is_earlier: bool,
}

impl Once {
    /// The note is beside the helper's `socket`. Returns `None` if the runtime has not named the sandbox.
    pub(super) fn new(socket: &Path, call: [&str; 3], is_earlier: bool) -> Option<Once> {
        let is_valid = call.iter().all(|part| !part.is_empty() && !part.contains('/'));
        is_valid.then(|| Once { note: socket.with_file_name(format!("{PREFIX}{}", call.join("-"))), is_earlier })
    }

    /// Runs `work`, unless the earlier call has done so with success.
    pub(super) fn run<E>(&self, work: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if fs::remove_file(&self.note).is_ok() && !self.is_earlier {
            return Ok(());
        }
        work()?;
        if self.is_earlier {
            self.remove_old_notes();
            // This follows no link.
            let _ = File::create_new(&self.note);
        }
        Ok(())
    }

    fn remove_old_notes(&self) {
        let entries = fs::read_dir(self.note.with_file_name(".")).into_iter().flatten().flatten();
        for note in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
            let written = note.metadata().and_then(|note| note.modified());
            if written.is_ok_and(|written| written.elapsed().is_ok_and(|age| age > NOTE_LIFETIME)) {
                let _ = fs::remove_file(note.path());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn only_old_notes_are_removed() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("helper.sock");
        let calls = ["old", "recent", "new"].map(|sandbox| Once::new(&socket, ["ADD", sandbox, "eth0"], true).unwrap());
        for path in [&socket, &calls[0].note] {
            File::create(path).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
        calls[1..].iter().for_each(|call| call.run(|| Ok::<_, ()>(())).unwrap());
        assert_eq!(calls.map(|call| call.note.exists()), [false, true, true]);
        assert!(socket.exists());
    }
}
