//! Filesystem access: lists the manifest files of a directory, and reads one file.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use meshgate_core::text;

use super::{MAX_FILE, MAX_FILES};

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

/// The manifests in a directory and in its subdirectories at any depth.
#[derive(Default)]
pub(super) struct Listing {
    /// Keyed by relative path; `Err` for an entry that is not a readable regular file.
    pub(super) files: BTreeMap<Arc<str>, Result<Stamp, String>>,
    /// Subdirectories that cannot be listed, each with a trailing `/` and its error.
    pub(super) unreadable: Vec<(String, String)>,
    /// The subdirectories, each with a trailing `/`.
    pub(super) directories: Vec<String>,
    /// Hidden entries, and files whose names are not those of manifests.
    pub(super) skipped: Vec<String>,
}

/// Whether a file has the name of a manifest. Hidden files do not: editors and atomic writers keep drafts in them.
pub(super) fn is_manifest(name: &str) -> bool {
    let base = name.rsplit('/').next().unwrap_or(name);
    let extension = base.rsplit_once('.').map_or("", |(_, extension)| extension);
    !base.starts_with('.') && ["yaml", "yml", "json"].iter().any(|known| extension.eq_ignore_ascii_case(known))
}

/// Lists the manifests. Follows symlinks, but enters no directory twice and none that contains `root`.
///
/// # Errors
/// `root` cannot be listed, or has more than [`MAX_FILES`] manifests or subdirectories (`QuotaExceeded`).
pub(super) fn list(root: &Path) -> io::Result<Listing> {
    let mut listing = Listing::default();
    let above = fs::canonicalize(root)?;
    let mut seen: BTreeSet<Identity> =
        above.ancestors().skip(1).filter_map(|path| Some(identity(&fs::metadata(path).ok()?))).collect();
    let mut next = VecDeque::from([(String::new(), identity(&fs::metadata(root)?))]);
    while let Some((directory, id)) = next.pop_front() {
        if !seen.insert(id) && !directory.is_empty() {
            continue;
        }
        let entries = match read_dir(&root.join(&directory)) {
            Ok(entries) => entries,
            Err(error) if directory.is_empty() => return Err(error),
            Err(error) => {
                listing.unreadable.push((directory, error.to_string()));
                continue;
            }
        };
        for (name, is_link) in entries {
            let path = format!("{directory}{name}");
            match fs::metadata(root.join(&path)) {
                // The files of a mounted ConfigMap are reached through the symlinks that point into `..data`.
                _ if name.starts_with("..") || path == super::NODE_LABELS_FILE => {}
                _ if name.starts_with('.') => listing.skipped.push(path),
                // Links come last, so that a directory is known by its own name if it has one here.
                Ok(meta) if meta.is_dir() && is_link => next.push_back((path + "/", identity(&meta))),
                Ok(meta) if meta.is_dir() => next.push_front((path + "/", identity(&meta))),
                Err(error) if error.kind() != io::ErrorKind::NotFound && !is_manifest(&name) => {
                    listing.unreadable.push((path + "/", error.to_string()));
                }
                other => add(path, other, &mut listing),
            }
        }
        listing.directories.extend((!directory.is_empty()).then_some(directory));
        if listing.files.len().max(listing.directories.len()) > MAX_FILES {
            let message = format!("it holds more than {MAX_FILES} manifests or subdirectories");
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, message));
        }
    }
    Ok(listing)
}

fn add(name: String, meta: io::Result<Metadata>, listing: &mut Listing) {
    if is_manifest(&name) {
        let stamp = match meta {
            Ok(meta) if meta.is_file() => Ok(Stamp::of(&meta)),
            Ok(_) => Err("is neither a file nor a directory".to_owned()),
            Err(error) => Err(format!("cannot be read: {error}")),
        };
        listing.files.insert(name.into(), stamp);
    } else {
        listing.skipped.push(name);
    }
}

/// The sorted names in a directory, each with whether it is a symlink.
fn read_dir(path: &Path) -> io::Result<Vec<(String, bool)>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let is_link = entry.file_type().is_ok_and(|kind| kind.is_symlink());
        names.push((entry.file_name().to_string_lossy().into_owned(), is_link));
    }
    names.sort();
    Ok(names)
}

/// A failure to read a file.
pub(super) enum ReadError {
    /// The file does not exist.
    Gone,
    /// An I/O error, which may be transient.
    Failed(String),
    /// The file is too large, not text or not a regular file. Retrying is useless until it changes.
    Unusable(String),
}

impl From<io::Error> for ReadError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => ReadError::Gone,
            _ => ReadError::Failed(format!("cannot be read: {error}")),
        }
    }
}

/// The decoded content of a file.
pub(super) struct Content {
    /// The metadata of the version that was read.
    pub(super) stamp: Option<Stamp>,
    pub(super) text: String,
    /// The first 1-based line with a character, outside comments, whose encoding had to be guessed.
    pub(super) guessed: Option<usize>,
}

/// Reads a regular file.
pub(super) fn read(path: &Path) -> Result<Content, ReadError> {
    // Opening a named pipe would otherwise wait for a writer.
    let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, rustix::fs::Mode::empty()).map_err(std::io::Error::from)?);
    let meta = file.metadata()?;
    if !meta.is_file() {
        return Err(ReadError::Unusable("is not a file".to_owned()));
    }
    Ok(Content { stamp: Some(Stamp::of(&meta)), ..read_stream(file)? })
}

/// Reads a file or a pipe to its end.
pub(super) fn read_stream(stream: impl Read) -> Result<Content, ReadError> {
    let mut bytes = Vec::with_capacity(4 << 10);
    stream.take(MAX_FILE + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE {
        return Err(ReadError::Unusable(format!("is larger than {MAX_FILE} bytes; split it")));
    }
    let text = text::decode(&bytes).map_err(ReadError::Unusable)?.into_owned();
    let matters = |line: &str| !line.starts_with('#') && !line.split(" #").next().unwrap_or(line).is_ascii();
    let guessed = text::is_guessed(&bytes).then(|| text.lines().position(matters)).flatten().map(|line| line + 1);
    Ok(Content { stamp: None, text, guessed })
}
