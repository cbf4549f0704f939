//! Records which pod each network namespace was prepared for, so that a restarted helper still knows.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tracing::warn;

use super::namespace::Namespace;

/// A folder beside the socket, with a file for each prepared namespace.
pub(super) struct Claims(PathBuf);

impl Claims {
    pub(super) fn beside(socket: &Path) -> Claims {
        Claims(socket.with_added_extension("pods"))
    }

    /// The kernel reuses the numbers of namespaces, so the name has the time too.
    fn file(&self, namespace: &Namespace) -> PathBuf {
        let created = namespace.created.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.0.join(format!("{}-{}", namespace.id, created.as_nanos()))
    }

    pub(super) fn pod(&self, namespace: &Namespace) -> Option<String> {
        fs::read_to_string(self.file(namespace)).ok().filter(|pod| !pod.is_empty())
    }

    pub(super) fn record(&self, namespace: &Namespace, pod: &str) {
        if let Err(error) = fs::create_dir_all(&self.0).and_then(|()| fs::write(self.file(namespace), pod)) {
            warn!("cannot record the namespace of pod {pod} in {}: {error}", self.0.display());
        }
    }

    /// Removes the records of all namespaces but these.
    pub(super) fn keep_only<'n>(&self, namespaces: impl IntoIterator<Item = &'n Namespace>) {
        let kept: Vec<PathBuf> = namespaces.into_iter().map(|namespace| self.file(namespace)).collect();
        let files = fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path());
        // A file that stays matches no later namespace.
        files.filter(|file| !kept.contains(file)).for_each(|file| drop(fs::remove_file(file)));
    }
}
