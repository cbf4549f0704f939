//! The object index: tracks which files declare each object, picks the effective declaration, and computes changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use meshgate_core::collections::HashMap;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, Meta, Object, ObjectKind, ObjectRef, Spec};

use super::document::Entry;
use super::file::{FileState, is_plain_data};
use super::review::Objects;
use super::{Batch, PrivateKeyChange};
use crate::translation::{about, code, stand_in, unnamed};

/// The files of a directory, by path.
pub(super) type Files = HashMap<Arc<str>, FileState>;

/// Maps object names to the files that declare them and to the versions last published in a batch.
#[derive(Default)]
pub(super) struct ObjectIndex {
    /// The files that declare each name. The first in path order wins.
    declared_in: HashMap<ObjectRef, BTreeSet<Arc<str>>>,
    /// Names that several files declare.
    duplicates: BTreeSet<ObjectRef>,
    /// The last published version of each object. Never holds a rejected version.
    published: HashMap<ObjectRef, Arc<Entry>>,
    /// Number of published objects in each namespace.
    namespaces: HashMap<Arc<str>, usize>,
    /// Names to re-evaluate for the next batch.
    affected: BTreeSet<ObjectRef>,
    /// Names whose file or line has changed since the last batch.
    moved: BTreeSet<ObjectRef>,
    /// Files that have findings.
    files_with_findings: BTreeSet<Arc<str>>,
    /// The findings may have changed and must be collected again.
    stale: bool,
}

impl ObjectIndex {
    /// Number of declared objects.
    pub(super) fn len(&self) -> usize {
        self.declared_in.len()
    }

    /// The file and 1-based line of an object's effective declaration.
    pub(super) fn location<'a>(&'a self, files: &Files, name: &ObjectRef) -> Option<(&'a str, usize)> {
        let path = self.declared_in.get(name)?.first()?;
        let (line, _) = files.get(path)?.names.get(name)?;
        Some((path, *line))
    }

    /// The published objects.
    pub(super) fn objects(&self) -> Objects<'_> {
        self.published.iter().filter_map(|(name, entry)| Some((name, (entry.object.as_ref()?, &entry.facts)))).collect()
    }

    /// Whether a valid version that a file declared is published.
    pub(super) fn has_valid(&self, name: &ObjectRef) -> bool {
        self.published.get(name).is_some_and(|entry| !entry.is_synthetic)
    }

    /// Updates the index for a file that was added, changed or removed.
    pub(super) fn replace(&mut self, path: &Arc<str>, before: Option<&FileState>, after: Option<&FileState>) {
        let declared = |state: Option<&FileState>, name: &ObjectRef| {
            state.and_then(|state| state.names.get(name)).map(|(_, entry)| Arc::clone(entry))
        };
        let line = |name: &ObjectRef| Some(before?.names.get(name)?.0);
        for (name, (now, _)) in after.into_iter().flat_map(|state| &state.names) {
            if line(name) != Some(*now) {
                self.stale |= self.duplicates.contains(name);
                self.moved.insert(name.clone());
            }
        }
        let was_at_fault = self.files_with_findings.remove(path);
        let is_at_fault =
            after.is_some_and(|state| !state.has_no_findings()) && self.files_with_findings.insert(Arc::clone(path));
        // Thousands of files may have a permanent warning. Do not collect all findings again if an edit leaves it
        // unchanged.
        let same = || before.zip(after).is_some_and(|(before, after)| before.has_same_findings(after));
        self.stale |= (was_at_fault || is_at_fault) && !same();
        for name in before.into_iter().flat_map(|state| state.names.keys()) {
            if declared(after, name).is_none() {
                self.release(path, name);
            }
        }
        for (name, (_, entry)) in after.into_iter().flat_map(|state| &state.names) {
            match declared(before, name) {
                Some(old) if Arc::ptr_eq(&old, entry) => {}
                Some(_) => {
                    self.stale |= self.duplicates.contains(name);
                    self.affected.insert(name.clone());
                }
                None => {
                    let holders = self.declared_in.entry(name.clone()).or_default();
                    holders.insert(Arc::clone(path));
                    if holders.len() > 1 {
                        self.duplicates.insert(name.clone());
                        self.stale = true;
                    }
                    self.affected.insert(name.clone());
                }
            }
        }
    }

    fn release(&mut self, path: &Arc<str>, name: &ObjectRef) {
        if let Some(holders) = self.declared_in.get_mut(name) {
            holders.remove(path);
            self.stale |= !holders.is_empty();
            if holders.len() < 2 {
                self.duplicates.remove(name);
            }
            if holders.is_empty() {
                self.declared_in.remove(name);
            }
        }
        self.affected.insert(name.clone());
        self.moved.insert(name.clone());
    }

    /// Records a file-level error. The file's objects stay as they were.
    pub(super) fn record_file_error(&mut self, path: &Arc<str>) {
        self.files_with_findings.insert(Arc::clone(path));
        self.stale = true;
    }

    /// Returns whether the findings may have changed, and clears that flag.
    pub(super) fn take_stale(&mut self) -> bool {
        std::mem::take(&mut self.stale)
    }

    /// The key hash of the published version of a Secret.
    pub(super) fn key_hash(&self, secret: &ObjectRef) -> Option<[u8; 32]> {
        self.published.get(secret)?.key_hash()
    }

    /// Re-evaluates the affected names and adds the changes to `batch`. Key changes are added without their keys, which
    /// the caller fills in.
    pub(super) fn publish(&mut self, files: &Files, batch: &mut Batch) {
        let affected = std::mem::take(&mut self.affected);
        let (namespaces, others): (BTreeSet<_>, BTreeSet<_>) =
            affected.into_iter().partition(|name| name.kind == ObjectKind::Namespace);
        let mut namespaces = namespaces;
        for name in others {
            let next = self.declared(files, &name);
            if self.publish_one(&name, next, batch) {
                namespaces.insert(ObjectRef::new(ObjectKind::Namespace, "", &name.namespace));
            }
        }
        for name in namespaces.into_iter().filter(|name| !name.name.is_empty()) {
            let next = self.declared(files, &name).or_else(|| self.implicit_namespace(&name));
            self.publish_one(&name, next, batch);
        }
        batch.changes.sort_by(|a, b| a.0.cmp(&b.0));
        batch.moved.append(&mut self.moved);
    }

    /// The effective entry for a name. If its declaration is rejected, this is the previous version, or else its stand-in.
    fn declared(&self, files: &Files, name: &ObjectRef) -> Option<Arc<Entry>> {
        let path = self.declared_in.get(name)?.first()?;
        let (_, entry) = files.get(path)?.names.get(name)?;
        match entry.object {
            Some(_) => Some(Arc::clone(entry)),
            None => self.published.get(name).filter(|was| !was.is_synthetic).or(entry.stand_in.as_ref()).cloned(),
        }
    }

    /// Synthesizes a Namespace that contains objects but that no file declares.
    fn implicit_namespace(&self, name: &ObjectRef) -> Option<Arc<Entry>> {
        self.namespaces.get(&name.name).filter(|count| **count > 0)?;
        let mut meta = Meta::new(name.clone());
        meta.labels.insert("kubernetes.io/metadata.name", &name.name);
        Some(Entry::synthetic(Object::new(meta, Spec::Namespace)))
    }

    /// Publishes `next` and adds any difference to `batch`. Returns whether the object was added or removed.
    fn publish_one(&mut self, name: &ObjectRef, next: Option<Arc<Entry>>, batch: &mut Batch) -> bool {
        let before = match &next {
            Some(entry) => self.published.insert(name.clone(), Arc::clone(entry)),
            None => self.published.remove(name),
        };
        let [was, is] = [&before, &next].map(|entry| entry.as_ref().and_then(|entry| entry.object.as_ref()));
        let key = |entry: &Option<Arc<Entry>>| entry.as_ref().and_then(|entry| entry.key_hash());
        let same = matches!((&before, &next), (Some(before), Some(next)) if Arc::ptr_eq(before, next));
        if same || (before.is_none() && next.is_none()) {
            return false;
        }
        if was != is {
            batch.changes.push((name.clone(), is.cloned()));
        }
        if key(&before) != key(&next) {
            batch.keys.push(PrivateKeyChange { object: name.clone(), key: None });
        }
        // A finding about a refused object says whether another version of it is in use.
        let is_synthetic = |entry: &Option<Arc<Entry>>| entry.as_ref().map(|entry| entry.is_synthetic);
        self.stale |= is_synthetic(&before) != is_synthetic(&next) && !self.files_with_findings.is_empty();
        if before.is_some() == next.is_some() {
            return false;
        }
        if !name.namespace.is_empty() {
            let count = self.namespaces.entry(Arc::clone(&name.namespace)).or_default();
            *count = if next.is_some() { *count + 1 } else { count.saturating_sub(1) };
        }
        true
    }

    /// All findings about files and duplicate declarations, sorted.
    pub(super) fn findings(&self, files: &Files) -> Vec<Finding> {
        self.findings_in(files, &self.files_with_findings)
    }

    /// Like [`Self::findings`], for the given files.
    fn findings_in<'a>(
        &self,
        files: &Files,
        paths: impl IntoIterator<Item = &'a Arc<str>, IntoIter: Clone>,
    ) -> Vec<Finding> {
        let mut out = Vec::new();
        let note = |entry: &Entry| match (&entry.object, self.has_valid(&entry.name), &entry.stand_in) {
            (Some(_), ..) => "",
            (None, true, _) => "; the previous version stays in use",
            (None, false, Some(_)) => stand_in::effect(entry.name.kind),
            (None, false, None) => "; the object is left out",
        };
        let at_fault = paths.into_iter().filter_map(|path| Some((path, files.get(path)?)));
        for (path, file) in at_fault.clone() {
            file.findings(path, &mut out, note);
        }
        let twice = |name: &ObjectRef, first: String, other: String| {
            let message = format!("is declared in {first} and in {other}: the first is used and the second is ignored");
            about(name, "", unnamed(code::DUPLICATE, Severity::Warning, message, &other))
        };
        let place = |path: &Arc<str>, name: &ObjectRef| {
            let line = files.get(path).and_then(|file| file.names.get(name)).map_or(0, |(line, _)| *line);
            format!("{path}:{line}")
        };
        let matters = |path: &Arc<str>, name: &ObjectRef| {
            files.get(path).and_then(|file| file.names.get(name)).is_none_or(|(_, entry)| !is_plain_data(entry))
        };
        for name in &self.duplicates {
            if !self.declared_in.get(name).into_iter().flatten().any(|path| matters(path, name)) {
                continue;
            }
            let mut holders = self.declared_in.get(name).into_iter().flatten();
            let Some(first) = holders.next() else { continue };
            out.extend(holders.map(|other| twice(name, place(first, name), place(other, name))));
        }
        for (path, file) in at_fault {
            out.extend(
                file.duplicates.iter().filter(|item| item.matters).map(|item| {
                    twice(&item.name, format!("{path}:{}", item.lines.0), format!("{path}:{}", item.lines.1))
                }),
            );
        }
        out.sort();
        out
    }
}

#[cfg(test)]
impl ObjectIndex {
    /// The expected result of [`ObjectIndex::findings`], computed from all files.
    pub(super) fn findings_everywhere(&self, files: &Files) -> Vec<Finding> {
        self.findings_in(files, files.keys())
    }

    /// Every name with its file and line.
    pub(super) fn places(&self, files: &Files) -> std::collections::BTreeMap<ObjectRef, (String, usize)> {
        let place = |name: &ObjectRef| self.location(files, name).map(|(path, line)| (path.to_owned(), line));
        self.declared_in.keys().filter_map(|name| Some((name.clone(), place(name)?))).collect()
    }
}
