//! Reads which generation of sealing keys the operator asks for.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::compile::KEY_GENERATION_ANNOTATION;
use meshgate_identity::{MeshCa, RunDir, SealingRoot};
use parking_lot::Mutex;

use crate::kubernetes::bootstrap::{Bootstrap, CA_SECRET};

/// The file in the run folder that stands for the annotation.
const FILE: &str = "key-generation";

const FOLDER_POLL_INTERVAL: Duration = Duration::from_millis(500);
const CLUSTER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The secret from which a leader derives sealing keys, and the place where their generation is named.
#[derive(Clone)]
pub struct SealingKeySource {
    pub(super) root: SealingRoot,
    store: Store,
    last: Arc<Mutex<Option<Requested>>>,
}

#[derive(Clone)]
enum Store {
    File(PathBuf),
    Cluster(Bootstrap),
}

/// The text of the annotation, which is empty if there is none.
#[derive(Clone)]
pub(super) struct Requested {
    pub text: String,
    /// When the read began.
    pub read_at: Instant,
}

impl SealingKeySource {
    /// For directory mode.
    pub fn in_folder(run: &RunDir) -> Self {
        let store = Store::File(run.path().join(FILE));
        SealingKeySource { root: run.as_ref().sealing_root(), store, last: Arc::default() }
    }

    /// For a cluster.
    pub fn in_cluster(ca: &MeshCa, api: Bootstrap) -> Self {
        SealingKeySource { root: ca.sealing_root(), store: Store::Cluster(api), last: Arc::default() }
    }

    pub(super) fn requested(&self) -> Option<Requested> {
        self.last.lock().clone()
    }

    /// The place, for messages.
    pub(super) fn name(&self) -> String {
        match &self.store {
            Store::File(path) => path.display().to_string(),
            Store::Cluster(_) => format!("the annotation {KEY_GENERATION_ANNOTATION} of Secret {CA_SECRET}"),
        }
    }

    /// Reads the request, and retries until that succeeds.
    pub(crate) async fn refresh(&self) {
        loop {
            let read_at = Instant::now();
            match self.read().await {
                Ok(text) => {
                    *self.last.lock() =
                        Some(Requested { text: text.trim_start_matches('\u{feff}').trim().to_owned(), read_at });
                    return;
                }
                Err(error) => meshgate_runtime::warn_throttled!("cannot read {}: {error:#}", self.name()),
            }
            self.pause().await;
        }
    }

    /// Keeps the request up to date. Never returns.
    pub(crate) async fn follow(&self) {
        loop {
            self.pause().await;
            self.refresh().await;
        }
    }

    async fn pause(&self) {
        let interval = if matches!(self.store, Store::File(_)) { FOLDER_POLL_INTERVAL } else { CLUSTER_POLL_INTERVAL };
        tokio::time::sleep(interval).await;
    }

    async fn read(&self) -> anyhow::Result<String> {
        match &self.store {
            Store::File(path) => match std::fs::read(path) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
                result => Ok(String::from_utf8_lossy(&result?).into_owned()),
            },
            Store::Cluster(api) => Ok(api.ca_annotation(KEY_GENERATION_ANNOTATION).await?.unwrap_or_default()),
        }
    }
}
