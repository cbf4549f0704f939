//! The crash marker: records which resources are being applied, so that the next process can tell what caused a crash.
//!
//! The marker must survive the process, but not a reboot. It therefore lives on tmpfs, where a write never waits for a
//! disk, and each apply can write it synchronously before it starts.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use meshgate_core::replica::{CrashOutcome, Suspects};

use super::{ResourceFingerprint, small_files};

/// The file that lists the resources being applied, after a length that is 0 between applies. It is overwritten in
/// place, because resizing it would cost more than the rest of the write.
const APPLYING: &str = "applying";
/// The file that lists the suspects of the last crash, until an apply succeeds.
const SUSPECTS: &str = "suspects";

/// An update with more resources than this is not marked, because it is an initial load and not a change.
const MAX_PAIRS: usize = 4096;

/// The crash marker of one peer. Its I/O errors are logged, and never stop an apply.
pub(in crate::replicate) struct CrashMarker {
    dir: PathBuf,
    /// `None` where it could not be opened.
    file: Option<File>,
    suspects: Suspects,
    /// Whether the last write failed. Repeated failures are logged once.
    failed: bool,
}

impl CrashMarker {
    /// Opens the marker in `dir`, and counts the crash that it records, if any. Also returns the quarantined resources,
    /// which are stored in the state folder.
    pub(in crate::replicate) fn open(dir: &Path, state_dir: &Path) -> (CrashMarker, BTreeSet<ResourceFingerprint>) {
        let suspects = small_files::read(&dir.join(SUSPECTS)).ok().flatten().and_then(|body| decode(&body));
        let mut marker =
            CrashMarker { dir: dir.into(), file: None, suspects: suspects.unwrap_or_default(), failed: false };
        let mut quarantine = small_files::read_quarantine(state_dir);
        let counted = marker.count_crash(state_dir, &mut quarantine);
        marker.note(counted);
        (marker, quarantine)
    }

    fn count_crash(&mut self, state_dir: &Path, quarantine: &mut BTreeSet<ResourceFingerprint>) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        let file = File::options().read(true).write(true).create(true).truncate(false).open(self.dir.join(APPLYING))?;
        let Some(marked) = marked(self.file.insert(file))? else { return Ok(()) };
        // Clear the marker first, so that a crash is counted only once.
        self.write(&[])?;
        match marked.died(&self.suspects) {
            CrashOutcome::Suspect(suspects) => {
                tracing::warn!(
                    resources = suspects.pairs.len(),
                    "the previous process crashed while applying a change"
                );
                self.suspects = suspects;
                small_files::replace(&self.dir, SUSPECTS, &encode(&self.suspects), false)
            }
            CrashOutcome::Quarantine(pairs) => {
                tracing::error!(resources = pairs.len(), "quarantining resources that crashed the process repeatedly");
                quarantine.extend(pairs);
                if let Err(error) = small_files::write_quarantine(state_dir, quarantine) {
                    tracing::warn!(folder = %state_dir.display(), %error, "cannot write the quarantine");
                    return Ok(());
                }
                self.clear_suspects()
            }
        }
    }

    /// Records the resources that are about to be applied.
    pub(in crate::replicate) fn set(&mut self, pairs: Vec<ResourceFingerprint>) {
        if (1..=MAX_PAIRS).contains(&pairs.len()) {
            let written = self.write(&small_files::sealed(&encode(&self.suspects.mark(pairs))));
            self.note(written);
        }
    }

    /// Clears the marker and the suspects, after an apply that did not crash.
    pub(in crate::replicate) fn clear(&mut self) {
        let written = self.write(&[]).and_then(|()| self.clear_suspects());
        self.note(written);
    }

    fn clear_suspects(&mut self) -> io::Result<()> {
        let was_nobody = std::mem::take(&mut self.suspects).pairs.is_empty();
        if was_nobody { Ok(()) } else { fs::remove_file(self.dir.join(SUSPECTS)) }
    }

    fn write(&self, content: &[u8]) -> io::Result<()> {
        let file = self.file.as_ref().ok_or(io::ErrorKind::NotFound)?;
        file.write_all_at(&[&(content.len() as u64).to_be_bytes(), content].concat(), 0)
    }

    fn note(&mut self, result: io::Result<()>) {
        if let (false, Err(error)) = (std::mem::replace(&mut self.failed, result.is_err()), result) {
            let folder = self.dir.display();
            tracing::warn!(%folder, %error, "cannot write the crash marker; crashes will not lead to quarantine");
        }
    }
}

/// Reads the marked resources. A torn marker, from a process killed during the write, counts as none.
fn marked(file: &File) -> io::Result<Option<Suspects>> {
    let mut all = Vec::new();
    file.take(small_files::MAX_BYTES).read_to_end(&mut all)?;
    let content = all.split_first_chunk().and_then(|(length, rest)| rest.get(..u64::from_be_bytes(*length) as usize));
    Ok(content.and_then(|content| decode(small_files::unsealed(content).ok()?)))
}

fn encode(suspects: &Suspects) -> Vec<u8> {
    let mut body = suspects.deaths.to_be_bytes().to_vec();
    small_files::encode_pairs(&suspects.pairs, &mut body);
    body
}

fn decode(body: &[u8]) -> Option<Suspects> {
    let (deaths, pairs) = body.split_first_chunk()?;
    Some(Suspects { deaths: u32::from_be_bytes(*deaths), pairs: small_files::decode_pairs(pairs)? })
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{Digest, Key, Kind};

    use super::*;

    fn pairs(names: &str) -> Vec<ResourceFingerprint> {
        names.split_whitespace().map(|name| (Key::new(Kind::Service, "shop", name), Digest([7; 32]))).collect()
    }

    /// Simulates a process that starts, runs `does` and ends without cleanup. Returns the quarantine that it found.
    fn process(dir: &Path, does: impl FnOnce(&mut CrashMarker)) -> Vec<ResourceFingerprint> {
        let (mut marker, quarantine) = CrashMarker::open(&dir.join("run"), dir);
        does(&mut marker);
        quarantine.into_iter().collect()
    }

    #[test]
    fn two_deaths_quarantine_what_they_have_in_common() {
        let dir = tempfile::tempdir().unwrap();
        process(dir.path(), |marker| marker.set(pairs("a b")));
        // A restart between applies does not count as a crash, and does not clear the suspects.
        (0..3).for_each(|_| assert_eq!(process(dir.path(), |_| ()), []));
        assert_eq!(process(dir.path(), |marker| marker.set(pairs("b c"))), []);
        assert_eq!(process(dir.path(), |_| ()), pairs("b"));
        // As after a reboot.
        fs::remove_dir_all(dir.path().join("run")).unwrap();
        assert_eq!(process(dir.path(), |_| ()), pairs("b"));
    }

    #[test]
    fn what_was_survived_is_not_suspected_any_more() {
        let dir = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            assert_eq!(process(dir.path(), |marker| marker.set(pairs("a"))), []);
            process(dir.path(), |marker| {
                marker.set(pairs("a"));
                marker.clear();
            });
        }
    }

    #[test]
    fn only_what_was_set_last_counts_and_half_of_it_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let dies = |marker: &mut CrashMarker| ["a b c", "d"].into_iter().for_each(|names| marker.set(pairs(names)));
        process(dir.path(), dies);
        process(dir.path(), |marker| {
            dies(marker);
            marker.file.as_ref().unwrap().write_all_at(b"torn", 12).unwrap();
        });
        assert_eq!(process(dir.path(), dies), []);
        assert_eq!(process(dir.path(), |_| ()), pairs("d"));
    }

    #[test]
    fn without_a_folder_nothing_is_counted_and_nothing_stops() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("run"), "").unwrap();
        (0..3).for_each(|_| assert_eq!(process(dir.path(), |marker| marker.set(pairs("a"))), []));
    }
}
