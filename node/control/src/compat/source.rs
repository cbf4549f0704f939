//! The released [`Source`] trait, as an adapter of [`ObjectSource`].

use std::sync::Arc;
use std::time::Duration;

use meshgate_api::{Batch, manifests};
use meshgate_core::compile::{Allocations, ForeignPolicies};
use meshgate_core::intent::{Finding, ObjectRef};

use crate::kubernetes::{KubeSource, OpenedSource};
use crate::source::{Enrolled, ObjectSource, SourceConfig, Wake, WatchedDirectory};

/// A source of users' objects. All methods block the session's own thread. An error means that nothing was read this
/// time, and earlier reads stay valid.
pub trait Source: Send {
    fn first(&mut self, within: Duration) -> anyhow::Result<Option<Batch>>;

    fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool>;

    fn read_changes(&mut self) -> anyhow::Result<Batch>;

    fn read(&mut self, asked: bool) -> anyhow::Result<Batch>;

    fn leave(self: Box<Self>, read: Batch) {
        drop(read);
    }

    fn allocations(&self) -> Allocations {
        Allocations::new()
    }

    fn bypassed_policies(&self) -> Option<String> {
        None
    }

    fn foreign_policies(&self) -> ForeignPolicies {
        let mut policies = ForeignPolicies::default();
        policies.unknown = self.bypassed_policies();
        policies
    }

    fn check_foreign_policies(&self) {}

    fn enrolled(&self) -> Enrolled {
        Enrolled::new()
    }

    fn record_enrolled(&self, _namespaces: &Enrolled) {}

    fn locate(&self, findings: &mut [Finding]);

    fn wake(&self) -> Wake;
}

/// The findings of a source's last released batch. Callers compare addresses to detect a change, so unchanged findings
/// keep their allocation.
#[derive(Default)]
pub(crate) struct LastFindings(Arc<Vec<Finding>>);

impl LastFindings {
    fn convert(&mut self, batch: manifests::Batch) -> Batch {
        let batch = Batch::from_current(batch);
        if self.0 != batch.findings {
            self.0 = batch.findings;
        }
        Batch { findings: Arc::clone(&self.0), ..batch }
    }
}

/// Implements [`Source`] for an [`ObjectSource`].
macro_rules! adapt {
    ($source:ty) => {
        impl Source for $source {
            fn first(&mut self, within: Duration) -> anyhow::Result<Option<Batch>> {
                Ok(ObjectSource::first(self, within)?.map(|batch| self.released.convert(batch)))
            }

            fn wait(&mut self, timeout: Duration) -> anyhow::Result<bool> {
                ObjectSource::wait(self, timeout)
            }

            fn read_changes(&mut self) -> anyhow::Result<Batch> {
                ObjectSource::read_changes(self).map(|batch| self.released.convert(batch))
            }

            fn read(&mut self, asked: bool) -> anyhow::Result<Batch> {
                ObjectSource::read(self, asked).map(|batch| self.released.convert(batch))
            }

            fn leave(self: Box<Self>, read: Batch) {
                ObjectSource::leave(self, read.into_current());
            }

            fn allocations(&self) -> Allocations {
                ObjectSource::allocations(self)
            }

            fn bypassed_policies(&self) -> Option<String> {
                let ForeignPolicies { unknown, known, .. } = ObjectSource::foreign_policies(self);
                unknown.or_else(|| known.map(|_| "the cluster has policies of its pod network".to_owned()))
            }

            fn foreign_policies(&self) -> ForeignPolicies {
                ObjectSource::foreign_policies(self)
            }

            fn check_foreign_policies(&self) {
                ObjectSource::check_foreign_policies(self);
            }

            fn enrolled(&self) -> Enrolled {
                ObjectSource::enrolled(self)
            }

            fn record_enrolled(&self, namespaces: &Enrolled) {
                ObjectSource::record_enrolled(self, namespaces);
            }

            fn locate(&self, findings: &mut [Finding]) {
                let mut located = Vec::from_iter(findings.iter().map(Finding::to_current));
                ObjectSource::locate(self, &mut located);
                findings.iter_mut().zip(located).for_each(|(finding, located)| *finding = located.to_released());
            }

            fn wake(&self) -> Wake {
                ObjectSource::wake(self)
            }
        }
    };
}

adapt!(OpenedSource);
adapt!(WatchedDirectory);

#[doc(hidden)]
impl SourceConfig {
    pub fn open(&self) -> anyhow::Result<Box<dyn Source>> {
        match self {
            SourceConfig::Directory { path, last_good } => Ok(Box::new(WatchedDirectory::open(path, last_good)?)),
            SourceConfig::Kubernetes(source) => Ok(Box::new(source.open())),
        }
    }

    pub async fn refresh(&self, object: Option<&ObjectRef>) -> Result<(), String> {
        self.sync(object.map(ObjectRef::to_current).as_ref()).await
    }
}

#[doc(hidden)]
impl KubeSource {
    pub async fn refresh(&self, object: Option<&ObjectRef>) -> Result<(), String> {
        self.sync(object.map(ObjectRef::to_current).as_ref()).await
    }
}
