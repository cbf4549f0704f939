//! Loads the state folder at startup, using the newest generation that verifies.

use std::path::Path;

use meshgate_core::snapshot::SnapshotId;
use meshgate_wire::{LeaderVerifier, SignedHeader, Snapshot, verify};

use super::log::Entry;
use super::{Loaded, base, log, small_files};

/// The position at which the writer continues a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Resume {
    pub(super) generation: u64,
    pub(super) base_bytes: u64,
    /// The length of the valid part of the log. Anything after it is discarded.
    pub(super) log_bytes: u64,
    pub(super) log_entries: usize,
    pub(super) head: SnapshotId,
}

/// The result of loading a state folder.
#[derive(Debug, Default)]
pub(super) struct LoadOutcome {
    pub(super) loaded: Loaded,
    /// Set if the newest generation was loaded, so that the writer can append to it.
    pub(super) resume: Option<Resume>,
    /// The highest generation number in use.
    pub(super) newest: u64,
}

/// Loads a state folder. Unreadable parts are logged and skipped.
pub(super) fn load(dir: &Path, mesh_id: &str, verifier: &dyn LeaderVerifier) -> LoadOutcome {
    let mut found = LoadOutcome::default();
    found.loaded.damaged = small_files::count_damaged(dir);
    found.loaded.fence = small_files::read_fence(dir);
    found.loaded.last_good = small_files::read_serving(dir);
    let generations = base::generations(dir).unwrap_or_default();
    found.newest = generations.first().copied().unwrap_or_default();
    for generation in generations {
        match load_generation(dir, generation, mesh_id, verifier) {
            Ok((head, snapshot, resume, lost)) => {
                found.loaded.damaged += usize::from(lost);
                found.loaded.fence = found.loaded.fence.max(head.id().epoch);
                found.loaded.state = Some((head, snapshot));
                found.resume = (generation == found.newest).then_some(resume);
                break;
            }
            Err(error) => {
                found.loaded.damaged += 1;
                tracing::error!(generation, error, "cannot load a stored generation; trying an older one");
            }
        }
    }
    found
}

fn load_generation(
    dir: &Path,
    generation: u64,
    mesh_id: &str,
    verifier: &dyn LeaderVerifier,
) -> Result<(SignedHeader, Snapshot, Resume, bool), String> {
    let (head, snapshot, base_bytes) = base::read(dir, generation).map_err(|error| error.to_string())?;
    let (entries, torn) = log::read(dir, generation, head.id()).map_err(|error| error.to_string())?;
    if torn > 0 {
        tracing::error!(generation, bytes = torn, "skipping the torn or corrupt tail of a stored log");
    }
    let mut resume = Resume { generation, base_bytes, log_bytes: 0, log_entries: 0, head: head.id() };
    let (head, snapshot, used) = replay(head, snapshot, &entries, mesh_id, verifier)?;
    if let Some(last) = used.checked_sub(1).and_then(|last| entries.get(last)) {
        resume.log_bytes = last.end;
        resume.log_entries = used;
        resume.head = head.id();
    }
    Ok((head, snapshot, resume, torn > 0 || used < entries.len()))
}

/// Replays a log. The last header covers the whole resulting snapshot, so only its signature is checked, and earlier
/// entries may come from a CA that has been rotated out. If that check fails, each entry is checked in order, and
/// replay stops at the first bad one.
fn replay(
    head: SignedHeader,
    snapshot: Snapshot,
    entries: &[Entry],
    mesh_id: &str,
    verifier: &dyn LeaderVerifier,
) -> Result<(SignedHeader, Snapshot, usize), String> {
    if let Some(last) = entries.last() {
        let changes: Vec<_> = entries.iter().flat_map(|entry| entry.commit.changes.iter().cloned()).collect();
        let whole = snapshot.apply(&changes);
        if check(&last.commit.head, &whole, mesh_id, verifier).is_ok() {
            return Ok((last.commit.head.clone(), whole, entries.len()));
        }
    }
    check(&head, &snapshot, mesh_id, verifier)?;
    let (mut head, mut snapshot) = (head, snapshot);
    for (used, entry) in entries.iter().enumerate() {
        let next = snapshot.apply(&entry.commit.changes);
        if let Err(error) = check(&entry.commit.head, &next, mesh_id, verifier) {
            tracing::error!(error, head = %entry.commit.head.id(), "invalid entry in the stored log; skipping the rest");
            return Ok((head, snapshot, used));
        }
        (head, snapshot) = (entry.commit.head.clone(), next);
    }
    Ok((head, snapshot, entries.len()))
}

/// Checks that the header belongs to this mesh, is signed by a leader, and covers exactly this snapshot.
fn check(head: &SignedHeader, snapshot: &Snapshot, mesh_id: &str, verifier: &dyn LeaderVerifier) -> Result<(), String> {
    if head.head().mesh_id != mesh_id {
        return Err(format!("the snapshot belongs to mesh {}", head.head().mesh_id));
    }
    verify(head, verifier).map_err(|error| error.to_string())?;
    if head.roots() != snapshot.roots() {
        return Err("the snapshot's root hashes do not match its resources".to_owned());
    }
    snapshot.check_limits().map_err(|error| error.to_string())
}
