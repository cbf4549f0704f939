//! What a session needs of where users' objects are: a directory, or a cluster's API server.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use meshgate_api::{Batch, Directory, PrivateKeyChange, Watcher};
use meshgate_core::compile::Allocations;
use meshgate_core::intent::{Finding, ObjectRef};
use tokio::sync::watch;

use super::references::References;
use crate::kubernetes::KubeSource;

/// Ends a source's wait from another thread.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

/// The names of a cluster's Nodes; `None` where there are none, or nobody has read them.
pub type Nodes = Option<Arc<BTreeSet<String>>>;

/// Where users' objects are read. Everything here blocks, on the session's own thread; an error
/// means that nothing could be read this time, and what was read before stays valid.
pub trait Source: Send {
    /// The first read of a term: everything that is declared, as it was after this source was
    /// opened or later. `None` while it is not complete, after at most `within`.
    ///
    /// # Errors
    /// What keeps it from being complete, in words for operators; worth trying again.
    fn first(&mut self, within: Duration) -> anyhow::Result<Option<Batch>>;

    /// Waits until something changed: `true`. After `timeout`, or when woken: `false`.
    ///
    /// # Errors
    /// The source can't be watched any more; open it anew.
    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool>;

    /// Reads what changed.
    ///
    /// # Errors
    /// It can't be read now.
    fn read_changes(&mut self) -> anyhow::Result<Batch>;

    /// Looks at everything again, for what the wait may have missed. `asked`: somebody waits, for whom
    /// the source was refreshed ([`SourceConfig::refresh`]).
    ///
    /// # Errors
    /// It can't be read now.
    fn read(&mut self, asked: bool) -> anyhow::Result<Batch>;

    /// The term is over. `read` is all that this source has given out, as it stands: with it the next
    /// term may go on, if that comes soon.
    fn leave(self: Box<Self>, read: Batch) {
        drop(read);
    }

    /// Gateways' addresses as they stand beside the objects that were read.
    fn allocations(&self) -> Allocations {
        Allocations::new()
    }

    /// Fills in where the objects of findings are declared, if the source has places.
    fn locate(&self, findings: &mut [Finding]);

    /// Something to end the current wait, or else the next one, with.
    fn wake(&self) -> Wake;
}

/// Which source there is.
#[derive(Clone)]
pub enum SourceConfig {
    /// A directory of manifests.
    Directory {
        /// The directory.
        path: PathBuf,
        /// Where last good manifests are kept for later leaders; on tmpfs, because Secrets are among them.
        last_good: PathBuf,
    },
    /// A cluster's API server.
    Kubernetes(KubeSource),
}

impl SourceConfig {
    /// Opens it for a term. Watching starts here, before the first read, so that no change falls
    /// between the two.
    ///
    /// # Errors
    /// The operator's: it is not there, or may not be read.
    pub fn open(&self) -> anyhow::Result<Box<dyn Source>> {
        match self {
            SourceConfig::Directory { path, last_good } => {
                let mut directory = Directory::open(path)?;
                directory.recall(last_good).context("cannot keep last good manifests")?;
                let watcher = directory.watch()?;
                Ok(Box::new(WatchedDirectory { directory, watcher, references: References::default() }))
            }
            SourceConfig::Kubernetes(source) => Ok(Box::new(source.open())),
        }
    }

    /// Sees to it that the next read holds what is declared now: of one object, or everything. A
    /// directory is read whole in any case.
    ///
    /// # Errors
    /// In words for operators; a retry is safe.
    pub async fn refresh(&self, object: Option<&ObjectRef>) -> Result<(), String> {
        match self {
            SourceConfig::Directory { .. } => Ok(()),
            SourceConfig::Kubernetes(source) => source.refresh(object).await,
        }
    }

    /// The cluster's Nodes, known while this process leads.
    pub fn nodes(&self) -> watch::Receiver<Nodes> {
        match self {
            SourceConfig::Directory { .. } => watch::channel(None).1,
            SourceConfig::Kubernetes(source) => source.nodes(),
        }
    }

    /// What it is called in findings about the source as a whole.
    pub fn name(&self) -> String {
        match self {
            SourceConfig::Directory { path, .. } => path.display().to_string(),
            SourceConfig::Kubernetes(_) => "API server".to_owned(),
        }
    }
}

struct WatchedDirectory {
    directory: Directory,
    watcher: Watcher,
    references: References,
}

impl WatchedDirectory {
    /// Leaves private keys only of Secrets that others refer to, and may. The files have them, for when that changes.
    fn spare(&mut self, mut batch: Batch) -> Batch {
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
        batch.keys.extend(unused.map(|object| PrivateKeyChange { object, key: None }));
        batch
    }
}

impl Source for WatchedDirectory {
    fn first(&mut self, _within: Duration) -> anyhow::Result<Option<Batch>> {
        let batch = self.directory.read()?;
        Ok(Some(self.spare(batch)))
    }

    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool> {
        Ok(self.watcher.wait(timeout)?)
    }

    fn read_changes(&mut self) -> anyhow::Result<Batch> {
        let batch = self.directory.read_changes(&self.watcher.take())?;
        Ok(self.spare(batch))
    }

    fn read(&mut self, _asked: bool) -> anyhow::Result<Batch> {
        let batch = self.directory.read()?;
        Ok(self.spare(batch))
    }

    fn locate(&self, findings: &mut [Finding]) {
        self.directory.locate(findings);
    }

    fn wake(&self) -> Wake {
        let waker = self.watcher.waker();
        Arc::new(move || waker.wake())
    }
}
