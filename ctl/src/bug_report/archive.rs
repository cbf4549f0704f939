//! The archive of a bug report: a private `.tar.gz` of bounded size, with safe paths and a README.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use jiff::Timestamp;
use meshgate_core::printable::needs_escape;
use serde::Serialize;

use super::fields;
use super::redact::Redactor;
use crate::table::clean;

/// Maximum size of one file. A longer one is cut.
const MAX_FILE: usize = 32 << 20;
/// Maximum size of all files before compression.
const MAX_TOTAL: usize = 512 << 20;
/// Maximum length of a file's or folder's name.
const MAX_NAME: usize = 128;

const ABOUT: &str = "\
versions.txt   The versions of meshctl and of the peers
doctor.*       The result of `meshctl doctor`
mesh/          The listings of the admin API
nodes/         Each peer's metrics and configuration
cluster/       meshgate's pods, workloads and events, the nodes, and the routing objects of all namespaces
logs/          The end of each meshgate container's log

No Secret or ConfigMap was read. Objects keep only the values of fields that are known to hold no credentials, so
those of headers, query matches, environment variables and most annotations show as [redacted]. Logs and messages
lose quoted values, PEM blocks, tokens, and all of a URL but its host. Access log lines are left out.

Names, labels, hosts, route paths and IP addresses remain. Review the files before you share them.
";

/// An archive that is being written. Several collectors can add to it at once.
pub(super) struct Archive {
    pub redactor: Redactor,
    folder: String,
    created: Timestamp,
    state: RefCell<State>,
}

struct State {
    tar: tar::Builder<GzEncoder<File>>,
    /// The size of each file.
    files: BTreeMap<String, usize>,
    missing: Vec<String>,
    /// The first write error, after which nothing more is written.
    error: Option<io::Error>,
}

impl Archive {
    /// Creates the file. Fails if it exists, even as a dangling link.
    pub fn create(path: &Path, folder: String, created: Timestamp, redactor: Redactor) -> io::Result<Self> {
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let tar = tar::Builder::new(GzEncoder::new(file, Compression::fast()));
        let state = RefCell::new(State { tar, files: BTreeMap::new(), missing: Vec::new(), error: None });
        Ok(Self { redactor, folder, created, state })
    }

    /// Adds text that is already free of credentials. Each part of the path can be any string.
    pub fn add_text(&self, parts: &[&str], text: &str) {
        let wanted = Vec::from_iter(parts.iter().map(|part| safe_name(part))).join("/");
        let mut text = printable(text);
        if text.len() > MAX_FILE {
            text.truncate(text.floor_char_boundary(MAX_FILE));
            self.note_missing(&format!("the end of {wanted}"), &format!("it is larger than {} MiB", MAX_FILE >> 20));
        }
        if self.state.borrow().files.values().sum::<usize>() + text.len() > MAX_TOTAL {
            return self.note_missing(&wanted, &format!("the report has reached {} MiB", MAX_TOTAL >> 20));
        }
        let mut state = self.state.borrow_mut();
        // Different names can have the same safe form.
        let numbered = (2..=state.files.len() + 1).map(|number| format!("{wanted}.{number}"));
        let free = std::iter::once(wanted.clone()).chain(numbered).find(|path| !state.files.contains_key(path));
        if let Some(path) = free.filter(|_| state.error.is_none()) {
            state.error = append(&mut state.tar, &format!("{}/{path}", self.folder), self.created, &text).err();
            state.files.insert(path, text.len());
        }
    }

    /// Adds the fields of a document that are safe to share, or notes why there is no document.
    pub fn add_document(&self, parts: &[&str], document: Result<impl Serialize, impl ToString>) {
        let value = document.map_err(|error| error.to_string());
        match value.and_then(|document| serde_json::to_value(document).map_err(|error| error.to_string())) {
            Ok(mut value) => {
                fields::redact(&self.redactor, &mut value);
                self.add_text(parts, &format!("{value:#}\n"));
            }
            Err(error) => self.note_missing(&parts.join("/"), &error),
        }
    }

    /// Records for the README that something could not be collected.
    pub fn note_missing(&self, what: &str, why: &str) {
        self.state.borrow_mut().missing.push(clean(&format!("{what}: {}", self.redactor.message(why))));
    }

    /// Adds the README and closes the file. Returns the number of files, and what is missing.
    pub fn finish(self) -> io::Result<(usize, Vec<String>)> {
        let State { mut tar, files, mut missing, error } = self.state.into_inner();
        error.map_or(Ok(()), Err)?;
        missing.sort();
        let mut readme = format!("meshgate bug report of {:.0}\n\n{ABOUT}\nNot collected:\n", self.created);
        readme.extend(missing.iter().map(|line| format!("  {line}\n")));
        readme.push_str(if missing.is_empty() { "  nothing\n\nFiles:\n" } else { "\nFiles:\n" });
        readme.extend(files.iter().map(|(path, size)| format!("  {path} ({size} bytes)\n")));
        append(&mut tar, &format!("{}/README.txt", self.folder), self.created, &readme)?;
        tar.into_inner()?.finish()?.sync_all()?;
        Ok((files.len() + 1, missing))
    }
}

fn append(tar: &mut tar::Builder<GzEncoder<File>>, path: &str, time: Timestamp, text: &str) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(time.as_second().unsigned_abs());
    tar.append_data(&mut header, path, text.as_bytes())
}

/// A name that stays in its folder, is not hidden, and does not look like a flag.
fn safe_name(name: &str) -> String {
    let is_safe = |index, c: char| c.is_ascii_alphanumeric() || (index > 0 && matches!(c, '-' | '.'));
    let safe = name.chars().take(MAX_NAME).enumerate().map(|(index, c)| if is_safe(index, c) { c } else { '_' });
    if name.is_empty() { "_".to_owned() } else { safe.collect() }
}

/// Escapes what a terminal would act on, in the form of JSON, so that a JSON file stays valid.
fn printable(text: &str) -> String {
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\n')) {
        return text.to_owned();
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '\n' && needs_escape(c) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(c)));
        } else {
            escaped.push(c);
        }
    }
    escaped
}
