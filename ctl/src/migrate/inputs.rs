//! Recognizes the files that `-f` names, so that `--write` never replaces one.

use std::collections::BTreeSet;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A file, under whichever name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    fn of(metadata: &Metadata) -> Self {
        FileId { device: metadata.dev(), inode: metadata.ino() }
    }
}

/// The files that were given as input.
pub struct Inputs(BTreeSet<FileId>);

impl Inputs {
    /// Finds the files behind the arguments of `-f`.
    pub fn find(paths: &[PathBuf]) -> Self {
        let mut inputs = Inputs(BTreeSet::new());
        for path in paths {
            inputs.add(if path == Path::new("-") { Path::new("/dev/stdin") } else { path });
        }
        inputs
    }

    /// Whether a path leads to one of the files.
    pub fn contains(&self, path: &Path) -> bool {
        fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && self.0.contains(&FileId::of(&metadata)))
    }

    /// Adds a file, or a folder and all that it leads to.
    fn add(&mut self, path: &Path) {
        let Ok(metadata) = fs::metadata(path) else { return };
        if self.0.insert(FileId::of(&metadata)) && metadata.is_dir() {
            fs::read_dir(path).into_iter().flatten().flatten().for_each(|entry| self.add(&entry.path()));
        }
    }
}
