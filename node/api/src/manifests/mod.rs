//! The directory source: watches a directory of manifests and reads it incrementally.
//!
//! All calls block, so run them on a dedicated thread. Call [`DirectorySource::open`], then [`DirectorySource::watch`], then
//! [`DirectorySource::read`]; watching first ensures that no change is missed. After that, loop over [`Watcher::wait`] and
//! [`DirectorySource::read_changes`]. Only Linux has the watcher.

mod directory;
mod document;
mod file;
mod index;
mod last_good;
mod lines;
mod listing;
mod node_labels;
mod offline;
mod review;
mod split;
mod summary;
#[cfg(target_os = "linux")]
mod watch;
mod yaml;

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use meshgate_core::object::{Finding, Object, ObjectRef, ObjectRejection};

pub use self::directory::DirectorySource;
pub use self::node_labels::{LabelsByNode, node_zone, read_node_labels};
pub use self::offline::Offline;
pub use self::review::unprotected_routes;
pub use self::summary::Summary;
#[cfg(target_os = "linux")]
pub use self::watch::{Changes, Waker, Watcher};
use crate::translation::PrivateKey;

/// The file beside the manifests that has the labels of nodes. Each line is `NODE LABEL=VALUE...`.
pub const NODE_LABELS_FILE: &str = "node-labels";

/// Maximum size of a manifest file, in bytes.
pub const MAX_FILE: u64 = 16 << 20;

/// Maximum size of an object as compact JSON, in bytes. etcd has a similar limit.
pub const MAX_OBJECT: usize = 1 << 20;

/// Maximum number of objects in a directory.
pub const MAX_OBJECTS: usize = 100_000;

/// Maximum number of manifest files in a directory.
pub const MAX_FILES: usize = 100_000;

/// A failure to read the directory. Previously read objects stay valid: an unreadable directory is never treated as
/// empty.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The directory or a subdirectory cannot be listed.
    #[error("cannot read the directory {path}: {source}; the previous configuration stays in use", path = path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// A different, empty directory is now at the path, as after a volume is unmounted.
    #[error("the directory {path} was replaced by an empty one; the previous configuration stays in use", path = .0.display())]
    Replaced(PathBuf),
    /// More files than [`MAX_FILES`].
    #[error("the directory {path} holds more than {MAX_FILES} manifests or subdirectories", path = .0.display())]
    TooManyFiles(PathBuf),
    /// The inotify watch failed.
    #[error("cannot watch the directory {path}: {source}", path = path.display())]
    Watch {
        /// The directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
}

/// The changes since the last read.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Batch {
    /// New and changed objects, with `None` for deleted ones; sorted by name.
    pub changes: Vec<(ObjectRef, Option<Object>)>,
    /// New, changed and deleted private keys.
    pub keys: Vec<PrivateKeyChange>,
    /// All current findings of the directory, sorted. The `Arc` is the same as in the previous batch if they have not
    /// changed.
    pub findings: Arc<Vec<Finding>>,
    /// Objects that were read and whose file or line has changed.
    pub moved: BTreeSet<ObjectRef>,
    /// Number of manifest files in the directory.
    pub files: usize,
    /// Objects that are currently rejected and of which this reader has no valid version. Whatever an earlier leader
    /// compiled from them must stay in place.
    pub refused: BTreeSet<ObjectRef>,
    /// New and changed rejections, with `None` for objects that are no longer rejected. Only the Kubernetes source
    /// fills this in, because only there can a rejection be reported in a status.
    pub refusals: Vec<(ObjectRef, Option<ObjectRejection>)>,
}

impl Batch {
    /// Merges an earlier batch into this one. If both mention an object or a key, this batch wins.
    pub fn follow(&mut self, earlier: Batch) {
        let changed: BTreeSet<ObjectRef> = self.changes.iter().map(|(name, _)| name.clone()).collect();
        self.changes.extend(earlier.changes.into_iter().filter(|(name, _)| !changed.contains(name)));
        self.changes.sort_by(|a, b| a.0.cmp(&b.0));
        let changed: BTreeSet<ObjectRef> = self.keys.iter().map(|key| key.object.clone()).collect();
        self.keys.extend(earlier.keys.into_iter().filter(|key| !changed.contains(&key.object)));
        self.moved.extend(earlier.moved);
        let changed: BTreeSet<ObjectRef> = self.refusals.iter().map(|(name, _)| name.clone()).collect();
        self.refusals.extend(earlier.refusals.into_iter().filter(|(name, _)| !changed.contains(name)));
    }
}

/// A Secret's private key has changed.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct PrivateKeyChange {
    /// The Secret.
    pub object: ObjectRef,
    /// The new key; `None` if it was removed.
    pub key: Option<PrivateKey>,
}

impl PrivateKeyChange {
    /// A change from its parts.
    pub fn new(object: ObjectRef, key: Option<PrivateKey>) -> Self {
        PrivateKeyChange { object, key }
    }
}
