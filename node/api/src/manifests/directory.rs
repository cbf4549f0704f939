//! Reads a directory of manifests, then re-reads only the files that change.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meshgate_core::collections::HashMap;
use meshgate_core::intent::Severity;
use meshgate_core::object::{Finding, ObjectRef};

use super::file::{FileState, for_each_object};
use super::index::{Files, ObjectIndex};
use super::last_good::LastGoodStore;
use super::listing::{self, Content, Identity, ReadError, Stamp};
use super::review::Review;
#[cfg(target_os = "linux")]
use super::watch::{Changes, Watcher};
use super::{Batch, MAX_OBJECTS, PrivateKeyChange, SourceError, Summary};
use crate::translation::{PrivateKey, code, unnamed};

/// Above this many objects, a review waits for the next full read, so that the cost of an edit stays constant.
const MAX_REVIEWED_ON_EDIT: usize = 200;

/// A directory of manifests: `*.yaml`, `*.yml` and `*.json` in it, at any depth.
pub struct DirectorySource {
    root: PathBuf,
    identity: Identity,
    files: Files,
    index: ObjectIndex,
    /// Subdirectories that could not be listed, each with its error.
    pub(super) unreadable: Vec<(String, String)>,
    /// The value of `unreadable` when `findings` was last collected.
    collected: Vec<(String, String)>,
    /// What the last listing left out.
    pub(super) skipped: Vec<String>,
    review: Option<Review>,
    /// The findings of the last review; `None` before the first.
    reviewed: Option<Vec<Finding>>,
    /// A file has changed since the last review.
    needs_review: bool,
    /// All findings, as last collected.
    findings: Arc<Vec<Finding>>,
    last_good: Option<LastGoodStore>,
    /// Objects restored by [`Self::recall`], held until the first read publishes them.
    recalled: Batch,
    /// Private keys parsed since the last batch.
    keys: Vec<PrivateKey>,
}

impl DirectorySource {
    /// Opens a directory, and fails if it can't be listed. Nothing is read yet.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, SourceError> {
        let root = path.as_ref().to_owned();
        let identity = identity(&root)?;
        fs::read_dir(&root).map_err(|source| SourceError::Unreadable { path: root.clone(), source })?;
        Ok(DirectorySource::new(root, identity))
    }

    /// A reader without a directory, which is given its files one by one.
    pub(super) fn detached(review: Review) -> Self {
        DirectorySource { review: Some(review), ..DirectorySource::new(PathBuf::new(), Identity::default()) }
    }

    /// Also reports what the manifests lack as a whole: a class of meshgate's, endpoints, and replacements for the
    /// security policies of other implementations.
    pub fn enable_review(&mut self) {
        self.review = Some(Review::default());
    }

    fn new(root: PathBuf, identity: Identity) -> Self {
        DirectorySource {
            root,
            identity,
            files: Files::default(),
            index: ObjectIndex::default(),
            unreadable: Vec::new(),
            collected: Vec::new(),
            findings: Arc::default(),
            last_good: None,
            recalled: Batch::default(),
            keys: Vec::new(),
            skipped: Vec::new(),
            review: None,
            reviewed: None,
            needs_review: true,
        }
    }

    /// Whether a valid version of an object is in use.
    pub(super) fn has_valid(&self, name: &ObjectRef) -> bool {
        self.index.has_valid(name)
    }

    /// Restores the last known good manifests from `folder`, and stores them there from now on.
    ///
    /// A file that is broken at the first read then keeps its last good objects, and a directory that was replaced by
    /// an empty one is detected. The folder holds Secrets, so it belongs on tmpfs, readable only by its owner.
    ///
    /// # Errors
    /// The folder cannot be created.
    pub fn recall(&mut self, folder: impl AsRef<Path>) -> std::io::Result<()> {
        let memory = LastGoodStore::open(folder.as_ref(), &self.root)?;
        for (path, text) in memory.texts() {
            let path: Arc<str> = path.into();
            let mut state = FileState::default().next(&path, None, &text);
            self.keys.append(&mut state.keys);
            self.index.replace(&path, None, Some(&state));
            self.files.insert(path, state);
        }
        self.identity = memory.identity().unwrap_or(self.identity);
        self.last_good = Some(memory);
        self.recalled = self.publish();
        Ok(())
    }

    /// Watches the directory for changes. Call this before the first read, so that no change is missed.
    #[cfg(target_os = "linux")]
    pub fn watch(&self) -> Result<Watcher, SourceError> {
        Watcher::new(&self.root)
    }

    /// Checks every file and reads those that changed. After an error, previously read objects stay valid and the next
    /// call tries again.
    pub fn read(&mut self) -> Result<Batch, SourceError> {
        let identity = identity(&self.root)?;
        let listing = listing::list(&self.root).map_err(|source| match source.kind() {
            std::io::ErrorKind::QuotaExceeded => SourceError::TooManyFiles(self.root.clone()),
            _ => SourceError::Unreadable { path: self.root.clone(), source },
        })?;
        let vanished = listing.files.is_empty() && listing.unreadable.is_empty() && !self.files.is_empty();
        if vanished && identity != self.identity {
            return Err(SourceError::Replaced(self.root.clone()));
        }
        self.identity = identity;
        if let Some(memory) = &mut self.last_good {
            memory.set_identity(identity);
        }
        let below = |path: &str| listing.unreadable.iter().any(|(directory, _)| path.starts_with(directory.as_str()));
        let gone: Vec<_> =
            self.files.keys().filter(|path| !listing.files.contains_key(*path) && !below(path)).cloned().collect();
        for path in gone {
            self.remove(&path);
        }
        for (path, stamp) in listing.files {
            match stamp {
                Ok(stamp) if self.files.get(&path).is_some_and(|file| file.stamp == Some(stamp)) => {}
                Ok(_) => self.load(&path, listing::read(&self.root.join(&*path))),
                Err(message) => self.fail(&path, None, &message),
            }
        }
        self.unreadable = listing.unreadable;
        // Editors' hidden files come and go, and are not worth a line each time.
        let is_news =
            |name: &String| !name.starts_with('.') && !name.contains("/.") && self.skipped.binary_search(name).is_err();
        let is_news = self.reviewed.is_none() || listing.skipped.iter().any(is_news);
        self.skipped = listing.skipped;
        self.skipped.sort();
        if is_news {
            // Log filters name the released path of this module.
            tracing::info!(target: "meshgate_api::source::directory", directory = %self.root.display(), "{}", self.summary());
        }
        Ok(self.finish(true))
    }

    pub(super) fn summary(&self) -> Summary {
        let documents = || self.files.values().flat_map(FileState::documents).map(|(_, document)| document);
        Summary {
            files: self.files.len(),
            objects: documents().map(|document| document.objects).sum(),
            ignored: documents().map(|document| document.unrelated).sum(),
            skipped: self.skipped.clone(),
        }
    }

    /// Reads only the given files, even if their metadata is unchanged. Paths are relative to the directory or start
    /// with it.
    pub fn read_paths(&mut self, paths: &[PathBuf]) -> Result<Batch, SourceError> {
        if identity(&self.root)? != self.identity {
            return self.read();
        }
        let paths: BTreeSet<_> = paths.iter().map(|path| path.strip_prefix(&self.root).unwrap_or(path)).collect();
        for path in paths {
            let name = path.to_string_lossy();
            if !listing::is_manifest(&name) {
                continue;
            }
            let name: Arc<str> = name.into();
            let path = self.root.join(path);
            let read = listing::read(&path);
            if read.is_ok() || fs::symlink_metadata(path).is_ok() {
                self.load(&name, read);
            } else if identity(&self.root)? == self.identity {
                self.remove(&name);
            }
        }
        Ok(self.finish(self.index.len() <= MAX_REVIEWED_ON_EDIT))
    }

    /// Sets the origin of findings that have none to the `file:line` of their object.
    pub fn locate(&self, findings: &mut [Finding]) {
        for finding in findings.iter_mut().filter(|finding| finding.origin.is_empty()) {
            let place = finding.object.as_ref().and_then(|object| self.index.location(&self.files, object));
            finding.origin = place.map(|(path, line)| format!("{path}:{line}")).unwrap_or_default();
        }
    }

    /// Re-reads the private keys of `secrets` from their files, because keys are not cached here.
    pub fn private_keys(&self, secrets: &BTreeSet<ObjectRef>) -> Vec<PrivateKeyChange> {
        self.keys_of(secrets, Vec::new())
    }

    /// Finds the private keys of `secrets` in `at_hand`, or else reads them from their files.
    fn keys_of(&self, secrets: &BTreeSet<ObjectRef>, at_hand: Vec<PrivateKey>) -> Vec<PrivateKeyChange> {
        let mut known: HashMap<[u8; 32], PrivateKey> = at_hand.into_iter().map(|key| (key.key_hash, key)).collect();
        let mut read = BTreeSet::new();
        let mut key = |secret: &ObjectRef| {
            let hash = self.index.key_hash(secret)?;
            if !known.contains_key(&hash)
                && let Some((path, _)) = self.index.location(&self.files, secret)
                && read.insert(path)
            {
                known.extend(self.keys_in(path).into_iter().map(|key| (key.key_hash, key)));
            }
            known.get(&hash).cloned()
        };
        secrets.iter().map(|secret| PrivateKeyChange { object: secret.clone(), key: key(secret) }).collect()
    }

    /// The private keys in the current and the last known good version of a file.
    fn keys_in(&self, path: &str) -> Vec<PrivateKey> {
        let now = listing::read(&self.root.join(path)).ok().map(|content| content.text);
        let good = self.last_good.as_ref().and_then(|memory| memory.text(path));
        let texts = now.into_iter().chain(good);
        texts.flat_map(|text| FileState::default().next(path, None, &text).keys).collect()
    }

    /// Reads what a [`Watcher`] reported.
    #[cfg(target_os = "linux")]
    pub fn read_changes(&mut self, changes: &Changes) -> Result<Batch, SourceError> {
        match changes {
            Changes::Everything => self.read(),
            Changes::Files(paths) => self.read_paths(&paths.iter().cloned().collect::<Vec<_>>()),
        }
    }

    /// Builds a batch of the pending changes, including their private keys.
    fn publish(&mut self) -> Batch {
        let mut batch = Batch { files: self.files.len(), ..Batch::default() };
        self.index.publish(&self.files, &mut batch);
        let secrets = batch.keys.iter().map(|change| change.object.clone()).collect();
        let at_hand = std::mem::take(&mut self.keys);
        batch.keys = self.keys_of(&secrets, at_hand);
        batch
    }

    /// Reviews the published objects if a file has changed. Returns whether the findings differ.
    fn update_review(&mut self) -> bool {
        let before = self.reviewed.get_or_insert_default();
        let Some(review) = self.review.as_ref().filter(|_| self.needs_review) else { return false };
        let mut foreign = Vec::new();
        for (path, file) in &self.files {
            for (line, document) in file.documents() {
                foreign.extend(document.foreign.iter().map(|object| (format!("{path}:{line}"), object)));
            }
        }
        let before = std::mem::take(before);
        let mut findings = review.findings(&self.index.objects(), &foreign);
        self.locate(&mut findings);
        self.needs_review = false;
        *self.reviewed.insert(findings) != before
    }

    pub(super) fn finish(&mut self, review: bool) -> Batch {
        let mut batch = self.publish();
        batch.follow(std::mem::take(&mut self.recalled));
        let reviewed = review && self.update_review();
        if self.index.take_stale() || reviewed || self.unreadable != self.collected {
            self.collected.clone_from(&self.unreadable);
            let mut findings = self.index.findings(&self.files);
            findings.extend(self.unreadable.iter().flat_map(|(directory, error)| {
                let message = format!("the directory cannot be read: {error}; its objects stay in use");
                let below = self.files.iter().filter(|(path, _)| path.starts_with(directory.as_str()));
                let objects = below.flat_map(|(_, file)| file.names.keys()).collect();
                for_each_object(unnamed(code::FILE, Severity::Error, message, directory), objects)
            }));
            findings.extend(self.reviewed.iter().flatten().cloned());
            findings.sort();
            if *self.findings != findings {
                self.findings = Arc::new(findings);
            }
        }
        batch.findings = Arc::clone(&self.findings);
        batch
    }

    fn remove(&mut self, path: &Arc<str>) {
        if let Some(before) = self.files.remove(path) {
            self.needs_review = true;
            self.index.replace(path, Some(&before), None);
            if let Some(memory) = &self.last_good {
                memory.forget(path);
            }
        }
    }

    /// Applies the result of reading one file. On any error, the file keeps its last good objects.
    pub(super) fn load(&mut self, path: &Arc<str>, read: Result<Content, ReadError>) {
        let Content { stamp: read_stamp, text, guessed } = match read {
            Ok(read) => read,
            // The next read determines whether the file was really deleted.
            Err(ReadError::Gone) => return self.fail(path, None, "does not exist, or is a dangling symlink"),
            Err(ReadError::Failed(message)) => return self.fail(path, None, &message),
            Err(ReadError::Unusable(message)) => return self.fail(path, stamp(&self.root.join(&**path)), &message),
        };
        let empty = FileState::default();
        let before = self.files.get(path);
        let mut after = before.unwrap_or(&empty).next(path, read_stamp, &text);
        after.warning = guessed.map(|line| {
            let message = "is not UTF-8, so it is read as Windows-1252; save it as UTF-8".to_owned();
            unnamed(code::FILE, Severity::Warning, message, &format!("{path}:{line}"))
        });
        self.needs_review = true;
        self.keys.append(&mut after.keys);
        let others = self.index.len() - before.map_or(0, |before| before.names.len()).min(self.index.len());
        if others + after.names.len() > MAX_OBJECTS {
            let message = format!("would exceed the limit of {MAX_OBJECTS} objects");
            return self.fail_with(path, read_stamp, code::LIMIT, &message);
        }
        self.index.replace(path, before, Some(&after));
        if let Some(memory) = &mut self.last_good
            && after.is_good()
        {
            memory.store(path, &text);
        }
        self.files.insert(Arc::clone(path), after);
    }

    pub(super) fn fail(&mut self, path: &Arc<str>, stamp: Option<Stamp>, message: &str) {
        self.fail_with(path, stamp, code::FILE, message);
    }

    fn fail_with(&mut self, path: &Arc<str>, stamp: Option<Stamp>, code: &'static str, message: &str) {
        let before = self.files.remove(path).unwrap_or_default();
        let kept = if before.names.is_empty() { "" } else { "; its objects stay in use" };
        let problem = unnamed(code, Severity::Error, format!("{message}{kept}"), path);
        let after = before.with_problem(stamp, problem);
        self.index.record_file_error(path);
        self.files.insert(Arc::clone(path), after);
    }
}

fn identity(root: &Path) -> Result<Identity, SourceError> {
    let meta = fs::metadata(root).map_err(|source| SourceError::Unreadable { path: root.to_owned(), source })?;
    Ok(listing::identity(&meta))
}

fn stamp(path: &Path) -> Option<Stamp> {
    fs::metadata(path).ok().map(|meta| Stamp::of(&meta))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const FILES: [&str; 4] = ["a.yaml", "b.yaml", "c.yaml", "d/e.yaml"];

    /// Builds a manifest from parts that are valid, rejected, unparsable, truncated, duplicated or empty.
    fn manifest(parts: &[(u8, u8)]) -> String {
        let part = |&(what, name): &(u8, u8)| {
            let service = |port: &str| {
                let head = format!("apiVersion: v1\nkind: Service\nmetadata: {{name: s{name}, namespace: n}}\n");
                format!("{head}spec: {{ports: [{{port: {port}}}]}}\n")
            };
            match what {
                0..3 => service("80"),
                3 => service("81"),
                4 => service("none"),
                5 => "kind: [\n".to_owned(),
                6 => "# nothing\n".to_owned(),
                _ => "kind: Service".to_owned(),
            }
        };
        parts.iter().map(part).collect::<Vec<_>>().join("---\n")
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn what_is_wrong_is_what_a_look_everywhere_finds(
            steps in prop::collection::vec(
                (0..FILES.len(), prop::option::weighted(0.8, prop::collection::vec((0..8u8, 0..4u8), 0..4)), any::<bool>()),
                1..20,
            )
        ) {
            let folder = tempfile::tempdir().unwrap();
            fs::create_dir(folder.path().join("d")).unwrap();
            let mut directory = DirectorySource::open(folder.path()).unwrap();
            let mut places: BTreeMap<ObjectRef, (String, usize)> = BTreeMap::new();
            let mut last = Arc::clone(&directory.findings);
            for (file, text, whole) in steps {
                let path = folder.path().join(FILES[file]);
                match text {
                    Some(parts) => fs::write(&path, manifest(&parts)).unwrap(),
                    None => drop(fs::remove_file(&path)),
                }
                let batch = if whole { directory.read() } else { directory.read_paths(&[path]) }.unwrap();
                prop_assert_eq!(&*batch.findings, &directory.index.findings_everywhere(&directory.files));
                prop_assert_eq!(Arc::ptr_eq(&last, &batch.findings), last == batch.findings);
                last = batch.findings;
                for name in batch.moved {
                    match directory.index.location(&directory.files, &name) {
                        Some((path, line)) => places.insert(name, (path.to_owned(), line)),
                        None => places.remove(&name),
                    };
                }
                prop_assert_eq!(&places, &directory.index.places(&directory.files));
            }
        }
    }
}
