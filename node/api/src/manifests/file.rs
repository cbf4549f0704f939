//! The state of one manifest file: its objects, and its last known good objects while it is broken.

use std::sync::Arc;

use meshgate_core::collections::{HashMap, HashSet};
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectRef, Spec};

use super::document::{Document, Entry};
use super::listing::Stamp;
use super::split::{Chunk, split};
use crate::translation::{PrivateKey, about, code, unnamed};

/// A document and its position in the file.
#[derive(Clone)]
struct LocatedDocument {
    /// The 0-based first line.
    line: usize,
    document: Arc<Document>,
}

/// A name that a file declares twice.
pub(super) struct Duplicate {
    pub(super) name: ObjectRef,
    /// The 1-based lines of the effective and the ignored declaration.
    pub(super) lines: (usize, usize),
    /// Whether it gets a finding.
    pub(super) matters: bool,
}

/// Whether an entry is an application's ConfigMap. Folders often have several versions of one, as in Kustomize overlays.
pub(super) fn is_plain_data(entry: &Entry) -> bool {
    entry.object.as_ref().is_some_and(|object| matches!(&object.spec, Spec::ConfigMap(map) if map.is_plain_data()))
}

/// The state of one file.
#[derive(Default)]
pub(super) struct FileState {
    /// The file's metadata when it was read. `None` forces the next scan to read it again.
    pub(super) stamp: Option<Stamp>,
    documents: Vec<LocatedDocument>,
    /// Older documents whose objects stay in use because a newer one is broken.
    last_good: Vec<LocatedDocument>,
    /// A file-level error.
    problem: Option<Finding>,
    /// A warning about the file's encoding.
    pub(super) warning: Option<Finding>,
    /// The declared objects, each with its 1-based line.
    pub(super) names: HashMap<ObjectRef, (usize, Arc<Entry>)>,
    pub(super) duplicates: Vec<Duplicate>,
    /// Private keys from the documents that were just parsed. The caller must take them at once.
    pub(super) keys: Vec<PrivateKey>,
}

impl FileState {
    /// Computes the state for the file's new text, reusing unchanged documents.
    pub(super) fn next(&self, path: &str, stamp: Option<Stamp>, text: &str) -> Self {
        let mut next = FileState { stamp, ..FileState::default() };
        if text.trim().is_empty() && !self.names.is_empty() {
            let message = "became empty; its objects stay in use. Delete the file to remove them";
            next.documents.clone_from(&self.documents);
            next.last_good.clone_from(&self.last_good);
            next.problem = Some(unnamed(code::CUT_OFF, Severity::Error, message.to_owned(), path));
            next.collect();
            return next;
        }
        let known: HashMap<blake3::Hash, &Arc<Document>> = self
            .documents
            .iter()
            .chain(&self.last_good)
            .map(|placed| (placed.document.hash, &placed.document))
            .collect();
        let chunks = split(text);
        let last = chunks.len().saturating_sub(1);
        for (i, Chunk { line, text: chunk, format }) in chunks.into_iter().enumerate() {
            let hash = blake3::hash(chunk.as_bytes());
            let document = match known.get(&hash) {
                Some(known) => Arc::clone(known),
                None if i == last && self.is_cut_off(chunk) => Arc::new(Document::cut_off(chunk, hash)),
                None => Arc::new(Document::parse(chunk, hash, format, &mut next.keys)),
            };
            next.documents.push(LocatedDocument { line, document });
        }
        if next.documents.iter().any(|placed| placed.document.broken.is_some()) {
            next.retain_last_good(self);
        }
        next.collect();
        next
    }

    /// The current documents, each with its 1-based first line.
    pub(super) fn documents(&self) -> impl Iterator<Item = (usize, &Document)> {
        self.documents.iter().map(|placed| (placed.line + 1, &*placed.document))
    }

    /// Whether every document parsed and no object was rejected.
    pub(super) fn is_good(&self) -> bool {
        let good = |placed: &LocatedDocument| {
            placed.document.broken.is_none() && placed.document.entries.iter().all(|entry| entry.object.is_some())
        };
        self.problem.is_none() && self.documents.iter().all(good)
    }

    /// Whether the file has no findings at all, not even warnings.
    pub(super) fn has_no_findings(&self) -> bool {
        let silent = |placed: &LocatedDocument| {
            let document = &placed.document;
            document.broken.is_none()
                && document.notes.is_empty()
                && document.entries.iter().all(|entry| entry.findings.is_empty())
        };
        self.problem.is_none()
            && self.warning.is_none()
            && self.duplicates.is_empty()
            && self.documents.iter().all(silent)
    }

    /// Whether both states have the same findings. May return `false` for equal ones.
    pub(super) fn has_same_findings(&self, other: &FileState) -> bool {
        let found = |state: &FileState| {
            let mut found = Vec::new();
            state.findings("", &mut found, |entry| if entry.object.is_some() { "" } else { "refused" });
            found
        };
        self.duplicates.is_empty() && other.duplicates.is_empty() && found(self) == found(other)
    }

    /// Records a file-level error and keeps the objects.
    pub(super) fn with_problem(mut self, stamp: Option<Stamp>, problem: Finding) -> Self {
        self.stamp = stamp;
        self.problem = Some(problem);
        self
    }

    /// Whether `chunk` is one of this file's earlier documents, truncated in the middle of a line.
    fn is_cut_off(&self, chunk: &str) -> bool {
        !chunk.ends_with('\n')
            && self.documents.iter().chain(&self.last_good).any(|placed| placed.document.has_truncated_prefix(chunk))
    }

    /// Retains the earlier documents whose objects are missing from the new text.
    fn retain_last_good(&mut self, before: &FileState) {
        let named: HashSet<&ObjectRef> =
            self.documents.iter().flat_map(|placed| placed.document.entries.iter().map(|entry| &entry.name)).collect();
        let missing =
            |placed: &&LocatedDocument| placed.document.entries.iter().any(|entry| !named.contains(&entry.name));
        let kept = before.documents.iter().chain(&before.last_good).filter(missing).cloned().collect();
        self.last_good = kept;
    }

    fn collect(&mut self) {
        for placed in &self.documents {
            for entry in &placed.document.entries {
                let line = placed.line + 1;
                match self.names.get(&entry.name) {
                    Some((first, used)) => {
                        let matters = !is_plain_data(used) || !is_plain_data(entry);
                        self.duplicates.push(Duplicate { name: entry.name.clone(), lines: (*first, line), matters });
                    }
                    None => {
                        self.names.insert(entry.name.clone(), (line, Arc::clone(entry)));
                    }
                }
            }
        }
        for placed in &self.last_good {
            for entry in &placed.document.entries {
                let place = (placed.line + 1, Arc::clone(entry));
                self.names.entry(entry.name.clone()).or_insert(place);
            }
        }
    }

    /// Appends the file's findings, with their origins, to `out`. `note` gives a suffix for the messages about an
    /// object.
    pub(super) fn findings(&self, path: &str, out: &mut Vec<Finding>, note: impl Fn(&Entry) -> &'static str) {
        out.extend(self.warning.clone());
        let mut outdated = self.outdated();
        if let Some(problem) = &self.problem {
            out.extend(for_each_object(problem.clone(), std::mem::take(&mut outdated)));
        }
        for LocatedDocument { line, document } in &self.documents {
            let origin = |within: usize| format!("{path}:{}", line + 1 + within);
            out.extend(document.notes.iter().cloned().map(|(at, mut finding)| {
                finding.origin = origin(at);
                finding
            }));
            for entry in document.entries.iter().filter(|entry| !entry.findings.is_empty()) {
                let note = note(entry);
                out.extend(entry.findings.iter().cloned().map(|(at, mut finding)| {
                    let message = format!("{}{note}", finding.message);
                    finding.origin = origin(at);
                    finding.message = message;
                    finding
                }));
            }
            if let Some(broken) = &document.broken {
                let kept = if self.last_good.is_empty() { "" } else { "; the file's previous objects stay in use" };
                let place = origin(broken.line);
                let error = unnamed(broken.code, Severity::Error, format!("{}{kept}", broken.message), &place);
                out.extend(for_each_object(error, std::mem::take(&mut outdated)));
            }
        }
    }

    /// The objects that come from an earlier text of the file, because the current one cannot be read.
    fn outdated(&self) -> Vec<&ObjectRef> {
        if self.problem.is_none() && self.last_good.is_empty() {
            return Vec::new();
        }
        let current = self.documents.iter().filter(|_| self.problem.is_none());
        let current: HashSet<&ObjectRef> =
            current.flat_map(|placed| &placed.document.entries).map(|entry| &entry.name).collect();
        self.names.keys().filter(|name| !current.contains(name)).collect()
    }
}

/// Reports a file's error for each object that it holds back, so that none of them appears to be up to date.
pub(super) fn for_each_object(error: Finding, objects: Vec<&ObjectRef>) -> Vec<Finding> {
    if objects.is_empty() {
        return vec![error];
    }
    objects.into_iter().map(|object| about(object, &error.field, error.clone())).collect()
}
