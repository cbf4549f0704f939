//! Entry points for the `stored_state` fuzz target in `node/fuzz`. Not a public API.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use bytes::Bytes;
use meshgate_core::snapshot::Key;
use meshgate_wire::{LeaderVerifier, SignedHeader, Snapshot};

use super::{CrashMarker, ResourceFingerprint, small_files};

/// Everything that a peer reads from its folders at startup.
#[derive(Debug, PartialEq)]
pub struct StoredState {
    /// The highest epoch ever accepted.
    pub fence: u64,
    /// The newest state that verifies.
    pub state: Option<(SignedHeader, Snapshot)>,
    /// The number of unusable files and log tails.
    pub damaged: usize,
    serving: BTreeMap<Key, Bytes>,
    quarantine: BTreeSet<ResourceFingerprint>,
}

/// Loads `dir` as both the state folder and the folder of the crash marker. Starts no writer thread.
pub fn load(dir: &Path, mesh_id: &str, verifier: &dyn LeaderVerifier) -> StoredState {
    let loaded = super::load::load(dir, mesh_id, verifier).loaded;
    let (_, quarantine) = CrashMarker::open(dir, dir);
    StoredState {
        fence: loaded.fence,
        state: loaded.state,
        damaged: loaded.damaged,
        serving: loaded.last_good,
        quarantine,
    }
}

/// Writes arbitrary content into every small file, with the header and checksum that the file needs.
///
/// # Errors
/// A file cannot be written.
pub fn write_small_files(dir: &Path, content: &[u8]) -> io::Result<()> {
    for name in ["fence", "serving", "suspects"] {
        small_files::replace(dir, name, content, false)?;
    }
    // An empty quarantine is only the header, which identifies the executable.
    small_files::write_quarantine(dir, &BTreeSet::new())?;
    let header = small_files::read(&dir.join("quarantine"))?.unwrap_or_default();
    small_files::replace(dir, "quarantine", &[&header, content].concat(), false)?;
    let marker = small_files::sealed(content);
    fs::write(dir.join("applying"), [&(marker.len() as u64).to_be_bytes(), &marker[..]].concat())
}

/// Writes the small files of a loaded state with their real encoders.
///
/// # Errors
/// A file cannot be written.
pub fn save_small_files(dir: &Path, loaded: &StoredState) -> io::Result<()> {
    small_files::write_fence(dir, loaded.fence)?;
    small_files::write_serving(dir, &loaded.serving)?;
    small_files::write_quarantine(dir, &loaded.quarantine)
}
