//! Tar archives whose bytes depend only on their files' names and contents, and not on times, owners or order.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{EntryType, Header};
use tempfile::NamedTempFile;

#[derive(Clone)]
pub(crate) enum Entry {
    File(Vec<u8>),
    Program(Vec<u8>),
    Folder,
    /// A folder in which every user may create files, such as `/tmp`.
    SharedFolder,
}

impl Entry {
    /// Follows symbolic links.
    pub(crate) fn read(file: &Path) -> Result<Entry> {
        let unreadable = || format!("cannot read {}", file.display());
        let bytes = fs::read(file).with_context(unreadable)?;
        let is_program = fs::metadata(file).with_context(unreadable)?.permissions().mode() & 0o111 != 0;
        Ok(if is_program { Entry::Program(bytes) } else { Entry::File(bytes) })
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Entry::File(bytes) | Entry::Program(bytes) => bytes,
            Entry::Folder | Entry::SharedFolder => &[],
        }
    }

    fn mode(&self) -> u32 {
        match self {
            Entry::File(_) => 0o644,
            Entry::Program(_) | Entry::Folder => 0o755,
            Entry::SharedFolder => 0o1777,
        }
    }

    fn entry_type(&self) -> EntryType {
        match self {
            Entry::File(_) | Entry::Program(_) => EntryType::Regular,
            Entry::Folder | Entry::SharedFolder => EntryType::Directory,
        }
    }
}

#[derive(Default)]
pub(crate) struct Archive {
    entries: BTreeMap<PathBuf, Entry>,
}

impl Archive {
    /// Also adds the missing folders above the path. An earlier entry of the same path is replaced.
    pub(crate) fn add(&mut self, path: impl AsRef<Path>, entry: Entry) {
        let path = path.as_ref();
        let path = path.strip_prefix("/").unwrap_or(path);
        for folder in path.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty()) {
            self.entries.entry(folder.to_owned()).or_insert(Entry::Folder);
        }
        self.entries.insert(path.to_owned(), entry);
    }

    pub(crate) fn into_tar(self) -> Result<Vec<u8>> {
        let mut builder = tar::Builder::new(Vec::new());
        for (path, entry) in self.entries {
            let mut header = Header::new_gnu();
            header.set_entry_type(entry.entry_type());
            header.set_mode(entry.mode());
            header.set_size(entry.bytes().len() as u64);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(0);
            let appended = builder.append_data(&mut header, &path, entry.bytes());
            appended.with_context(|| format!("cannot pack {}", path.display()))?;
        }
        Ok(builder.into_inner()?)
    }
}

pub(crate) fn gzip(bytes: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes)?;
    Ok(encoder.finish()?)
}

/// Replaces the file in one step, so that a reader never sees half of it, and a program that is running keeps its own.
pub(crate) fn write_file(path: &Path, entry: &Entry) -> Result<()> {
    let write = || -> Result<()> {
        let folder = path.parent().context("it is not a file's name")?;
        fs::create_dir_all(folder)?;
        let mut file = NamedTempFile::new_in(folder)?;
        file.write_all(entry.bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(entry.mode()))?;
        file.persist(path).map_err(|failure| failure.error)?;
        Ok(())
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}
