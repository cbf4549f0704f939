//! Reads manifests once from files, folders and standard input, with the code of the directory source.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use meshgate_core::object::{Finding, ObjectChange, ObjectRef};
use serde_json::Value;

use super::listing::{self, Content, ReadError};
use super::review::Review;
use super::{DirectorySource, Summary, document};

/// The name of standard input among the paths.
const STDIN: &str = "-";

/// The manifests that `meshctl -f` was given.
pub struct Offline {
    /// The valid objects, and the stand-ins for rejected ones.
    pub objects: Vec<ObjectChange>,
    /// The findings that need no compilation.
    pub findings: Vec<Finding>,
    /// What was read.
    pub summary: Summary,
    directory: DirectorySource,
}

impl Offline {
    /// Reads folders at any depth, files of any name, and `-` for standard input. A file that several paths lead to is
    /// read once. `ingress_class` is a class of another controller whose Ingresses count as served.
    ///
    /// # Errors
    /// A path does not exist, or is a folder that cannot be listed.
    pub fn read(paths: &[PathBuf], ingress_class: Option<String>) -> io::Result<Self> {
        Self::read_each(paths, ingress_class, |_| {})
    }

    /// Like [`Self::read`], and also returns the objects of all kinds as they are written, except for Secrets.
    ///
    /// # Errors
    /// A path does not exist, or is a folder that cannot be listed.
    pub fn read_with_manifests(paths: &[PathBuf]) -> io::Result<(Self, Vec<Value>)> {
        let mut manifests = Vec::new();
        let keep = |text: &str| manifests.extend(document::manifests(text).filter(|it| it["kind"] != "Secret"));
        let read = Self::read_each(paths, None, keep)?;
        Ok((read, manifests))
    }

    /// Like [`Self::read`], and also returns an annotation of the Secret with this name, in any namespace.
    ///
    /// # Errors
    /// A path does not exist, or is a folder that cannot be listed.
    pub fn read_with_secret_annotation(
        paths: &[PathBuf],
        ingress_class: Option<String>,
        secret: &str,
        annotation: &str,
    ) -> io::Result<(Self, Option<String>)> {
        let mut value = None;
        let read = Self::read_each(paths, ingress_class, |text| {
            if value.is_none() && text.contains(annotation) {
                value = document::manifests(text)
                    .filter(|it| it["kind"] == "Secret" && it["metadata"]["name"] == secret)
                    .find_map(|it| it["metadata"]["annotations"][annotation].as_str().map(str::to_owned));
            }
        })?;
        Ok((read, value))
    }

    /// Calls `each` with the text of every file.
    fn read_each(paths: &[PathBuf], ingress_class: Option<String>, mut each: impl FnMut(&str)) -> io::Result<Self> {
        let mut directory = DirectorySource::detached(Review { ingress_class });
        let mut shown = |read: Result<Content, ReadError>| read.inspect(|content| each(&content.text));
        let mut seen = BTreeSet::new();
        let mut is_new = |path: &Path| seen.insert(fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()));
        for path in paths {
            let failed =
                |error: io::Error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()));
            if !is_new(path) {
                continue;
            }
            if path == Path::new(STDIN) {
                directory.load(&"<stdin>".into(), shown(listing::read_stream(io::stdin().lock())));
            } else if fs::metadata(path).map_err(failed)?.is_dir() {
                let listing = listing::list(path).map_err(failed)?;
                // The files of a single folder are named as a peer would name them.
                let prefix = if paths.len() == 1 { Path::new("") } else { path };
                let named = |name: &str| prefix.join(name).to_string_lossy().into_owned();
                for (name, stamp) in listing.files.iter().filter(|(name, _)| is_new(&path.join(&***name))) {
                    match stamp {
                        Ok(_) => directory.load(&named(name).into(), shown(listing::read(&path.join(&**name)))),
                        Err(message) => directory.fail(&named(name).into(), None, message),
                    }
                }
                directory.skipped.extend(listing.skipped.iter().map(|name| named(name)));
                directory
                    .unreadable
                    .extend(listing.unreadable.iter().map(|(name, error)| (named(name), error.clone())));
            } else {
                // It may be a pipe, as with `-f <(helm template .)`.
                let read = File::open(path).map_err(Into::into).and_then(listing::read_stream);
                directory.load(&path.to_string_lossy().into(), shown(read));
            }
        }
        // A file that was named explicitly is read although its folder skips it.
        directory.skipped.retain(|name| !paths.iter().any(|path| path == Path::new(name)));
        let batch = directory.finish(true);
        let summary = directory.summary();
        Ok(Offline { objects: batch.changes, findings: batch.findings.to_vec(), summary, directory })
    }

    /// Whether an object was read and not rejected.
    pub fn is_valid(&self, name: &ObjectRef) -> bool {
        self.directory.has_valid(name)
    }

    /// Sets the origin of findings that have none to the `file:line` of their object.
    pub fn locate(&self, findings: &mut [Finding]) {
        self.directory.locate(findings);
    }
}
