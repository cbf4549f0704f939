//! [`crate::manifests`] with the released types of objects. Objects of later kinds are left out.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meshgate_core::compile::ObjectChange;
use meshgate_core::intent::{Finding, Object, ObjectRef, ObjectRejection};
use meshgate_core::object;
use serde_json::Value;

use crate::manifests::{self, DirectorySource};
#[cfg(target_os = "linux")]
pub use crate::manifests::{Changes, Waker, Watcher};
pub use crate::manifests::{
    LabelsByNode, MAX_FILE, MAX_FILES, MAX_OBJECT, MAX_OBJECTS, NODE_LABELS_FILE, SourceError, Summary, node_zone,
    read_node_labels,
};
use crate::translation::PrivateKey;

#[derive(Debug, Default)]
pub struct Batch {
    pub changes: Vec<(ObjectRef, Option<Object>)>,
    pub keys: Vec<PrivateKeyChange>,
    pub findings: Arc<Vec<Finding>>,
    pub moved: BTreeSet<ObjectRef>,
    pub files: usize,
    pub refused: BTreeSet<ObjectRef>,
    pub refusals: Vec<(ObjectRef, Option<ObjectRejection>)>,
}

impl Batch {
    pub fn follow(&mut self, earlier: Batch) {
        let findings = std::mem::take(&mut self.findings);
        let mut merged = std::mem::take(self).into_current();
        merged.follow(earlier.into_current());
        *self = Batch { findings, ..Batch::from_current(merged) };
    }

    pub fn from_current(new: manifests::Batch) -> Self {
        let refusal = |(name, rejection): &object::RejectionChange| {
            Some((name.to_released()?, rejection.as_ref().map(object::ObjectRejection::to_released)))
        };
        Batch {
            changes: released_changes(new.changes),
            keys: new.keys.into_iter().filter_map(PrivateKeyChange::from_current).collect(),
            findings: Arc::new(released_findings(&new.findings)),
            moved: new.moved.iter().filter_map(object::ObjectRef::to_released).collect(),
            files: new.files,
            refused: new.refused.iter().filter_map(object::ObjectRef::to_released).collect(),
            refusals: new.refusals.iter().filter_map(refusal).collect(),
        }
    }

    pub fn into_current(self) -> manifests::Batch {
        let changes = self.changes.into_iter().map(|(name, it)| (name.to_current(), it.map(|it| it.to_current())));
        let refusals = self.refusals.into_iter().map(|(name, it)| (name.to_current(), it.map(|it| it.to_current())));
        manifests::Batch {
            changes: changes.collect(),
            keys: self.keys.into_iter().map(PrivateKeyChange::into_current).collect(),
            findings: Arc::new(self.findings.iter().map(Finding::to_current).collect()),
            moved: self.moved.iter().map(ObjectRef::to_current).collect(),
            files: self.files,
            refused: self.refused.iter().map(ObjectRef::to_current).collect(),
            refusals: refusals.collect(),
            ..Default::default()
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct PrivateKeyChange {
    pub object: ObjectRef,
    pub key: Option<PrivateKey>,
}

impl PrivateKeyChange {
    fn from_current(new: manifests::PrivateKeyChange) -> Option<Self> {
        Some(PrivateKeyChange { object: new.object.to_released()?, key: new.key })
    }

    fn into_current(self) -> manifests::PrivateKeyChange {
        manifests::PrivateKeyChange::new(self.object.to_current(), self.key)
    }
}

pub struct Directory {
    source: DirectorySource,
    /// The findings of the last batch and their conversion, which batches share until the findings change.
    findings: (Arc<Vec<object::Finding>>, Arc<Vec<Finding>>),
}

impl Directory {
    pub fn open(path: impl AsRef<Path>) -> Result<Self, SourceError> {
        Ok(Directory { source: DirectorySource::open(path)?, findings: Default::default() })
    }

    pub fn enable_review(&mut self) {
        self.source.enable_review();
    }

    pub fn recall(&mut self, folder: impl AsRef<Path>) -> io::Result<()> {
        self.source.recall(folder)
    }

    #[cfg(target_os = "linux")]
    pub fn watch(&self) -> Result<Watcher, SourceError> {
        self.source.watch()
    }

    pub fn read(&mut self) -> Result<Batch, SourceError> {
        self.source.read().map(|batch| self.released_batch(batch))
    }

    pub fn read_paths(&mut self, paths: &[PathBuf]) -> Result<Batch, SourceError> {
        self.source.read_paths(paths).map(|batch| self.released_batch(batch))
    }

    #[cfg(target_os = "linux")]
    pub fn read_changes(&mut self, changes: &Changes) -> Result<Batch, SourceError> {
        self.source.read_changes(changes).map(|batch| self.released_batch(batch))
    }

    pub fn locate(&self, findings: &mut [Finding]) {
        update_findings(findings, |findings| self.source.locate(findings));
    }

    pub fn private_keys(&self, secrets: &BTreeSet<ObjectRef>) -> Vec<PrivateKeyChange> {
        let secrets = secrets.iter().map(ObjectRef::to_current).collect();
        self.source.private_keys(&secrets).into_iter().filter_map(PrivateKeyChange::from_current).collect()
    }

    fn released_batch(&mut self, mut batch: manifests::Batch) -> Batch {
        let findings = std::mem::take(&mut batch.findings);
        let (last, converted) = &mut self.findings;
        if !Arc::ptr_eq(last, &findings) {
            *converted = Arc::new(released_findings(&findings));
            *last = findings;
        }
        Batch { findings: Arc::clone(converted), ..Batch::from_current(batch) }
    }
}

/// Reads a directory once, for offline use.
pub fn load_directory(path: impl AsRef<Path>) -> Result<(Vec<Object>, Vec<Finding>), SourceError> {
    let batch = Directory::open(path)?.read()?;
    let findings = Arc::unwrap_or_clone(batch.findings);
    Ok((batch.changes.into_iter().filter_map(|(_, object)| object).collect(), findings))
}

pub struct Offline {
    pub objects: Vec<ObjectChange>,
    pub findings: Vec<Finding>,
    pub summary: Summary,
    read: manifests::Offline,
}

impl Offline {
    pub fn read(paths: &[PathBuf], ingress_class: Option<String>) -> io::Result<Self> {
        manifests::Offline::read(paths, ingress_class).map(Self::from_current)
    }

    pub fn read_with_manifests(paths: &[PathBuf]) -> io::Result<(Self, Vec<Value>)> {
        let (read, manifests) = manifests::Offline::read_with_manifests(paths)?;
        Ok((Self::from_current(read), manifests))
    }

    pub fn read_with_secret_annotation(
        paths: &[PathBuf],
        ingress_class: Option<String>,
        secret: &str,
        annotation: &str,
    ) -> io::Result<(Self, Option<String>)> {
        let (read, value) = manifests::Offline::read_with_secret_annotation(paths, ingress_class, secret, annotation)?;
        Ok((Self::from_current(read), value))
    }

    pub fn is_valid(&self, name: &ObjectRef) -> bool {
        self.read.is_valid(&name.to_current())
    }

    pub fn locate(&self, findings: &mut [Finding]) {
        update_findings(findings, |findings| self.read.locate(findings));
    }

    fn from_current(mut read: manifests::Offline) -> Self {
        let objects = released_changes(std::mem::take(&mut read.objects));
        Offline { objects, findings: released_findings(&read.findings), summary: read.summary.clone(), read }
    }
}

fn released_changes(changes: Vec<object::ObjectChange>) -> Vec<ObjectChange> {
    changes
        .into_iter()
        .filter_map(|(name, it)| Some((name.to_released()?, it.and_then(|it| it.to_released()))))
        .collect()
}

fn released_findings(findings: &[object::Finding]) -> Vec<Finding> {
    findings.iter().map(object::Finding::to_released).collect()
}

fn update_findings(findings: &mut [Finding], update: impl FnOnce(&mut [object::Finding])) {
    let mut converted: Vec<_> = findings.iter().map(Finding::to_current).collect();
    update(&mut converted);
    findings.clone_from_slice(&released_findings(&converted));
}
