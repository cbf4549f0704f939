//! Filesystem access: lists the manifest files of a directory, and reads one file.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use super::document::Format;
use super::{MAX_FILE, MAX_FILES, SourceError};

/// Device and inode, which distinguish a file or directory from a replacement at the same path.
pub(super) type Identity = (u64, u64);

/// File metadata for change detection. Includes ctime, because some tools preserve mtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    identity: Identity,
    size: u64,
    modified: (i64, i64),
    changed: (i64, i64),
}

impl Stamp {
    pub(super) fn of(meta: &Metadata) -> Self {
        Stamp {
            identity: identity(meta),
            size: meta.size(),
            modified: (meta.mtime(), meta.mtime_nsec()),
            changed: (meta.ctime(), meta.ctime_nsec()),
        }
    }
}

/// Device and inode.
pub(super) fn identity(meta: &Metadata) -> Identity {
    (meta.dev(), meta.ino())
}

/// The manifests in a directory and its immediate subdirectories.
#[derive(Default)]
pub(super) struct Listing {
    /// Keyed by relative path; `Err` for an entry that is not a readable regular file.
    pub(super) files: BTreeMap<Arc<str>, Result<Stamp, String>>,
    /// Subdirectories that cannot be listed, each with a trailing `/` and its error.
    pub(super) unreadable: Vec<(String, String)>,
}

/// The format implied by a file name; `None` if the file is not a manifest.
pub(super) fn format(name: &str) -> Option<Format> {
    let base = name.rsplit('/').next().unwrap_or(name);
    if base.starts_with('.') {
        return None;
    }
    match base.rsplit_once('.')?.1 {
        "yaml" | "yml" => Some(Format::Yaml),
        "json" => Some(Format::Json),
        _ => None,
    }
}

/// Lists the manifests.
pub(super) fn list(root: &Path) -> Result<Listing, SourceError> {
    let mut listing = Listing::default();
    let entries = read_dir(root).map_err(|source| SourceError::Unreadable { path: root.to_owned(), source })?;
    for name in entries {
        match fs::metadata(root.join(&name)) {
            Ok(meta) if meta.is_dir() => list_below(root, &name, &mut listing),
            other => add(name, other, &mut listing),
        }
        if listing.files.len() > MAX_FILES {
            return Err(SourceError::TooManyFiles(root.to_owned()));
        }
    }
    Ok(listing)
}

fn list_below(root: &Path, directory: &str, listing: &mut Listing) {
    match read_dir(&root.join(directory)) {
        Ok(names) => {
            for name in names {
                let name = format!("{directory}/{name}");
                match fs::metadata(root.join(&name)) {
                    Ok(meta) if meta.is_dir() => {}
                    other => add(name, other, listing),
                }
            }
        }
        Err(error) => listing.unreadable.push((format!("{directory}/"), error.to_string())),
    }
}

fn add(name: String, meta: io::Result<Metadata>, listing: &mut Listing) {
    if format(&name).is_some() {
        let stamp = match meta {
            Ok(meta) if meta.is_file() => Ok(Stamp::of(&meta)),
            Ok(_) => Err("is neither a file nor a directory".to_owned()),
            Err(error) => Err(format!("cannot be read: {error}")),
        };
        listing.files.insert(name.into(), stamp);
    }
}

/// Lists a directory without its dotfiles. The `..data` entries of a mounted ConfigMap are reached through the symlinks
/// that point into them.
fn read_dir(path: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') {
            names.push(name);
        }
    }
    Ok(names)
}

/// A failure to read a file.
pub(super) enum ReadError {
    /// The file does not exist.
    Gone,
    /// An I/O error, which may be transient.
    Failed(String),
    /// The file is too large, not UTF-8 or not a regular file. Retrying is useless until it changes.
    Unusable(String),
}

/// Reads a file, and returns the metadata of the version that was read.
pub(super) fn read(path: &Path) -> Result<(Stamp, String), ReadError> {
    let read = || -> io::Result<Result<(Stamp, Vec<u8>), String>> {
        let file = File::open(path)?;
        let meta = file.metadata()?;
        if !meta.is_file() {
            return Ok(Err("is not a file".to_owned()));
        }
        let mut bytes = Vec::with_capacity(usize::try_from(meta.len().min(MAX_FILE)).unwrap_or(0));
        file.take(MAX_FILE + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > MAX_FILE {
            return Ok(Err(format!("is larger than {MAX_FILE} bytes; split it")));
        }
        Ok(Ok((Stamp::of(&meta), bytes)))
    };
    match read() {
        Ok(Ok((stamp, bytes))) => match String::from_utf8(bytes) {
            Ok(text) => Ok((stamp, text)),
            Err(_) => Err(ReadError::Unusable("is not UTF-8".to_owned())),
        },
        Ok(Err(message)) => Err(ReadError::Unusable(message)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Err(ReadError::Gone),
        Err(error) => Err(ReadError::Failed(format!("cannot be read: {error}"))),
    }
}
