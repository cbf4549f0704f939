//! Stores the last known good text of every manifest outside the source directory. The next reader, such as a new
//! leader or a restarted process, can then keep serving the objects of a file that is broken by that time.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use super::MAX_FILE;
use super::listing::Identity;

const TEXTS: &str = "good";
const IDENTITY: &str = "directory";
/// The largest write that the kernel applies entirely or not at all if the writer is killed.
const PAGE: usize = 4096;

/// A folder of last known good manifests. It may hold the private keys of Secrets, so it belongs on tmpfs, readable
/// only by its owner.
#[derive(Debug)]
pub(super) struct LastGoodStore {
    folder: PathBuf,
    /// The last write failed and was logged, so further failures are not logged.
    failed: bool,
}

impl LastGoodStore {
    /// Opens or creates the store for the directory `root`, below `folder`.
    pub(super) fn open(folder: &Path, root: &Path) -> io::Result<Self> {
        let name = blake3::hash(root.as_os_str().as_encoded_bytes()).to_hex();
        let folder = folder.join(&name.as_str()[..16]);
        DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
        Ok(LastGoodStore { folder, failed: false })
    }

    /// The relative path and text of every stored file. Skips unreadable entries.
    pub(super) fn texts(&self) -> Vec<(String, String)> {
        let Ok(entries) = fs::read_dir(&self.folder) else { return Vec::new() };
        let remembered = entries.flatten().filter(|entry| {
            let small = entry.metadata().is_ok_and(|meta| meta.len() <= 2 * MAX_FILE);
            small && entry.path().extension().is_some_and(|extension| extension == TEXTS)
        });
        let mut texts: Vec<(String, String)> = remembered
            .filter_map(|entry| fs::read_to_string(entry.path()).ok())
            .filter_map(|text| text.split_once('\n').map(|(path, text)| (path.to_owned(), text.to_owned())))
            .collect();
        texts.sort();
        texts
    }

    /// The stored text of a file.
    pub(super) fn text(&self, path: &str) -> Option<String> {
        let text = fs::read_to_string(self.entry_path(path)).ok()?;
        text.split_once('\n').map(|(_, text)| text.to_owned())
    }

    /// The identity of the directory that was read last.
    pub(super) fn identity(&self) -> Option<Identity> {
        let text = fs::read_to_string(self.folder.join(IDENTITY)).ok()?;
        let (device, inode) = text.trim().split_once(' ')?;
        Some((device.parse().ok()?, inode.parse().ok()?))
    }

    /// Stores the identity of the directory.
    pub(super) fn set_identity(&mut self, identity: Identity) {
        let path = self.folder.join(IDENTITY);
        self.write(&path, &[&format!("{} {}\n", identity.0, identity.1)]);
    }

    /// Stores a file's text.
    pub(super) fn store(&mut self, path: &str, text: &str) {
        if !path.contains('\n') {
            self.write(&self.entry_path(path), &[path, "\n", text]);
        }
    }

    /// Removes a file's stored text.
    pub(super) fn forget(&self, path: &str) {
        // A file that was never valid has no entry.
        let _ = fs::remove_file(self.entry_path(path));
    }

    fn entry_path(&self, path: &str) -> PathBuf {
        self.folder.join(format!("{}.{TEXTS}", blake3::hash(path.as_bytes()).to_hex()))
    }

    /// Writes an entry. A failure is only logged, because it does not affect serving.
    fn write(&mut self, path: &Path, parts: &[&str]) {
        let text = parts.concat();
        let written = overwrite(path, &text).or_else(|_| replace(path, &text));
        if let Err(error) = &written
            && !self.failed
        {
            let folder = self.folder.display();
            // Log filters name the released path of this module.
            tracing::warn!(target: "meshgate_api::source::last_good", %folder, %error, "cannot store last known good manifests; the next leader may lose the objects of broken files");
        }
        self.failed = written.is_err();
    }
}

/// Overwrites a small file with a single write, at a third of the cost of replacing it.
///
/// # Errors
/// Besides I/O errors: the file does not exist, or the old or new text is larger than a [`PAGE`].
fn overwrite(path: &Path, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    let before = usize::try_from(file.seek(SeekFrom::End(0))?).unwrap_or(usize::MAX);
    if before.max(text.len()) > PAGE {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    if before <= text.len() {
        return file.write_all_at(text.as_bytes(), 0);
    }
    // A crash between these two calls leaves only trailing blank lines, and none of the old text.
    file.write_all_at([text, &"\n".repeat(before - text.len())].concat().as_bytes(), 0)?;
    file.set_len(text.len() as u64)
}

/// Replaces a file atomically by renaming a temporary file over it.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let temporary = path.with_extension("new");
    File::options().create(true).truncate(true).write(true).mode(0o600).open(&temporary)?.write_all(text.as_bytes())?;
    fs::rename(&temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_takes_the_place_of_a_longer_and_of_a_shorter_one() {
        let folder = tempfile::tempdir().unwrap();
        let mut memory = LastGoodStore::open(folder.path(), Path::new("/manifests")).unwrap();
        for (letter, length) in ('a'..).zip([10, 10, 500, 3, 2 * PAGE, 3 * PAGE, 7, 0]) {
            let text = letter.to_string().repeat(length);
            memory.store("a.yaml", &text);
            assert_eq!(memory.texts(), [("a.yaml".to_owned(), text)]);
        }
    }
}
