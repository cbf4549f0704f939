//! The source of users' objects: a directory of manifests or a Kubernetes API server.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use meshgate_api::manifests::{Batch, DirectorySource, PrivateKeyChange, Watcher};
use meshgate_core::compile::{Allocations, ForeignPolicies};
use meshgate_core::object::{Finding, ObjectKind, ObjectRef};
use tokio::sync::watch;

use super::references::References;
use crate::claims::ClusterRanges;
use crate::compat::source::LastFindings;
#[doc(hidden)]
pub use crate::compat::source::Source;
use crate::kubernetes::KubeSource;

/// Interrupts a source's wait from another thread.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The names of a cluster's Nodes; `None` in directory mode or before they are read.
pub type Nodes = Option<Arc<BTreeSet<String>>>;

/// The names of the namespaces that are enrolled in the ambient mesh, or have an enrolled pod.
pub type Enrolled = BTreeSet<Arc<str>>;

/// A source of users' objects. All methods block the session's own thread. An error means that nothing was read this
/// time, and earlier reads stay valid.
pub(crate) trait ObjectSource: Send {
    /// The first read of a term: all objects, as of the opening of this source or later. Returns `None` if the read is
    /// still incomplete after at most `within`.
    ///
    /// # Errors
    /// The read cannot be completed now and should be retried. The message is meant for operators.
    fn first(&mut self, within: Duration) -> anyhow::Result<Option<Batch>>;

    /// Waits for a change. Returns `false` after `timeout` or when woken.
    ///
    /// # Errors
    /// The source can no longer be watched and must be reopened.
    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool>;

    /// Reads what changed.
    ///
    /// # Errors
    /// The source is currently unreadable.
    fn read_changes(&mut self) -> anyhow::Result<Batch>;

    /// Rescans everything for changes that the wait may have missed. `asked` means that a caller is waiting and has
    /// refreshed the source ([`SourceConfig::sync`]).
    ///
    /// # Errors
    /// The source is currently unreadable.
    fn read(&mut self, asked: bool) -> anyhow::Result<Batch>;

    /// Ends the term. `read` is the current state of all objects that this source returned, from which the next term
    /// can continue if it starts soon.
    fn leave(self: Box<Self>, read: Batch) {
        drop(read);
    }

    /// Lets [`ObjectSource::first`] leave out the namespaces that cannot be read. The caller must then close their
    /// restricted mesh routes.
    fn allow_unread_namespaces(&mut self) {}

    /// Makes [`ObjectSource::first`] fail while one of these kinds cannot be read, even if it is optional.
    fn require_kinds(&mut self, _kinds: Vec<ObjectKind>) {}

    /// Whether all reads so far have left out a namespace.
    fn is_unread(&self, _namespace: &str) -> bool {
        false
    }

    /// The Gateways' address allocations that are recorded in the source.
    fn allocations(&self) -> Allocations {
        Allocations::new()
    }

    /// The policies of the pod network that the ambient mesh would bypass, and the namespaces to which each applies.
    fn foreign_policies(&self) -> ForeignPolicies {
        ForeignPolicies::default()
    }

    /// Makes [`ObjectSource::foreign_policies`] cover all policies that exist now, unless that takes too long.
    fn check_foreign_policies(&self) {}

    /// The enrolled namespaces that are recorded in the source, where they outlast the replicas.
    fn enrolled(&self) -> Enrolled {
        Enrolled::new()
    }

    /// Records the enrolled namespaces for later leaders. Does not wait for the write.
    fn record_enrolled(&self, _namespaces: &Enrolled) {}

    /// Adds file locations to findings, if the source has files.
    fn locate(&self, findings: &mut [Finding]);

    /// A callback that interrupts the current wait, or else the next one.
    fn wake(&self) -> Wake;
}

/// The configured source.
#[derive(Clone)]
pub enum SourceConfig {
    /// A directory of manifests.
    Directory {
        /// The directory.
        path: PathBuf,
        /// Where last known good manifests are saved for later leaders. It belongs on tmpfs, because they include
        /// Secrets.
        last_good: PathBuf,
    },
    /// A cluster's API server.
    Kubernetes(KubeSource),
}

impl SourceConfig {
    /// Opens the source for a term. Watching starts before the first read, so that no change is missed.
    ///
    /// # Errors
    /// The source is missing or unreadable.
    pub(crate) fn open_for_term(&self) -> anyhow::Result<Box<dyn ObjectSource>> {
        match self {
            SourceConfig::Directory { path, last_good } => Ok(Box::new(WatchedDirectory::open(path, last_good)?)),
            SourceConfig::Kubernetes(source) => Ok(Box::new(source.open())),
        }
    }

    /// Ensures that the next read has the current version of `object`, or of everything. A directory needs no refresh,
    /// because it is read in full.
    ///
    /// # Errors
    /// The source cannot be read. The message is meant for operators, and a retry is safe.
    pub(crate) async fn sync(&self, object: Option<&ObjectRef>) -> Result<(), String> {
        match self {
            SourceConfig::Directory { .. } => Ok(()),
            SourceConfig::Kubernetes(source) => source.sync(object).await,
        }
    }

    /// The names of the cluster's Nodes, known while this process watches the API server.
    pub fn nodes(&self) -> watch::Receiver<Nodes> {
        match self {
            SourceConfig::Directory { .. } => watch::channel(None).1,
            SourceConfig::Kubernetes(source) => source.nodes(),
        }
    }

    /// The cluster's address ranges, as far as they have been read.
    pub(crate) fn ranges(&self) -> ClusterRanges {
        match self {
            SourceConfig::Directory { .. } => ClusterRanges::default(),
            SourceConfig::Kubernetes(source) => source.ranges.lock().clone(),
        }
    }

    /// The domain of the cluster's DNS, from the search list that the kubelet has given this pod.
    pub(crate) fn cluster_domain(&self) -> Option<String> {
        let SourceConfig::Kubernetes(_) = self else { return None };
        searched_domain(&std::fs::read_to_string("/etc/resolv.conf").ok()?)
    }

    /// The source's name in findings about the source as a whole.
    pub fn name(&self) -> String {
        match self {
            SourceConfig::Directory { path, .. } => path.display().to_string(),
            SourceConfig::Kubernetes(_) => "API server".to_owned(),
        }
    }
}

/// The `DOMAIN` of the search list `NAMESPACE.svc.DOMAIN svc.DOMAIN ...`.
fn searched_domain(resolv_conf: &str) -> Option<String> {
    let mut searched = resolv_conf.lines().find_map(|line| line.strip_prefix("search"))?.split_whitespace();
    let (_namespace, services) = searched.next()?.split_once('.')?;
    let domain = services.strip_prefix("svc.").filter(|_| searched.next() == Some(services))?;
    Some(domain.trim_end_matches('.').to_ascii_lowercase())
}

pub(crate) struct WatchedDirectory {
    directory: DirectorySource,
    watcher: Watcher,
    references: References,
    pub(crate) released: LastFindings,
}

impl WatchedDirectory {
    pub(crate) fn open(path: &Path, last_good: &Path) -> anyhow::Result<Self> {
        let mut directory = DirectorySource::open(path)?;
        directory.enable_review();
        directory.recall(last_good).context("cannot store the last known good manifests")?;
        let watcher = directory.watch()?;
        Ok(WatchedDirectory {
            directory,
            watcher,
            references: References::default(),
            released: LastFindings::default(),
        })
    }

    /// Keeps only the private keys of Secrets with a permitted reference. Others are reread from the files when needed.
    fn keep_referenced_keys(&mut self, mut batch: Batch) -> Batch {
        for (object, now) in &batch.changes {
            self.references.refer(object, now.as_ref());
        }
        batch.keys.retain(|change| change.key.is_none() || self.references.has(&change.object));
        let mut wanted = self.references.take_waiting();
        for change in &batch.keys {
            wanted.remove(&change.object);
        }
        batch.keys.extend(self.directory.private_keys(&wanted).into_iter().filter(|change| change.key.is_some()));
        let unused = self.references.take_unused().into_iter();
        batch.keys.extend(unused.map(|object| PrivateKeyChange::new(object, None)));
        batch
    }
}

impl ObjectSource for WatchedDirectory {
    fn first(&mut self, _within: Duration) -> anyhow::Result<Option<Batch>> {
        let batch = self.directory.read()?;
        Ok(Some(self.keep_referenced_keys(batch)))
    }

    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        Ok(self.watcher.wait(timeout)?)
    }

    fn read_changes(&mut self) -> anyhow::Result<Batch> {
        let batch = self.directory.read_changes(&self.watcher.take())?;
        Ok(self.keep_referenced_keys(batch))
    }

    fn read(&mut self, _asked: bool) -> anyhow::Result<Batch> {
        let batch = self.directory.read()?;
        Ok(self.keep_referenced_keys(batch))
    }

    fn locate(&self, findings: &mut [Finding]) {
        self.directory.locate(findings);
    }

    fn wake(&self) -> Wake {
        let waker = self.watcher.waker();
        Arc::new(move || waker.wake())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_domain_comes_only_from_a_pods_search_list() {
        let of_pod = "nameserver 10.96.0.10\nsearch svc.svc.corp.example svc.corp.example corp.example lan\n";
        assert_eq!(searched_domain(of_pod).unwrap(), "corp.example");
        assert_eq!(
            ["", "search lan", "search eu.svc.example.com example.com"].map(searched_domain),
            [None, None, None]
        );
    }
}
