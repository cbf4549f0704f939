//! The file through which a pod's lookups reach the node's other and later processes.
//!
//! It has one JSON value on each line. The first names the pod, because the file is named by an address, which a later
//! pod may have. The file is opened for each use, because another process may have replaced it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::response::Answer;
use super::streams::{Segment, Streams};

/// The file is rewritten once it is this much longer than twice its length after the last rewrite.
const SLACK: u64 = 256 * 1024;

/// One line after the first.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Entry {
    Answer(Answer),
    Segment(Segment),
    /// Replaces all connections.
    Streams(Streams),
    /// The oldest records were evicted.
    Eviction,
}

#[derive(Debug)]
pub(super) struct Journal {
    path: PathBuf,
    /// The first line.
    header: Vec<u8>,
    /// The inode of the file and the bytes of it that were read, once it is known to be this pod's.
    position: Option<(u64, u64)>,
    rewritten_length: u64,
}

impl Journal {
    pub(super) fn new(path: PathBuf, owner: &str) -> Journal {
        let header = format!("{}\n", serde_json::json!({"pod": owner})).into_bytes();
        Journal { path, header, position: None, rewritten_length: 0 }
    }

    /// The entries that this process has not seen. Unreadable lines are skipped.
    pub(super) fn read_new(&mut self) -> io::Result<Vec<Entry>> {
        let before = self.position.take();
        let mut file = match File::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            file => file?,
        };
        let metadata = file.metadata()?;
        let is_current = |(inode, read): &(u64, u64)| *inode == metadata.ino() && *read <= metadata.len();
        let start = before.filter(is_current).map_or(0, |(_, read)| read);
        let mut bytes = Vec::new();
        if start < metadata.len() {
            file.seek(SeekFrom::Start(start))?;
            file.read_to_end(&mut bytes)?;
        }
        if start == 0 && !bytes.starts_with(&self.header) {
            return Ok(Vec::new());
        }
        // Another process may be writing the last line.
        bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
        self.position = Some((metadata.ino(), start + bytes.len() as u64));
        Ok(bytes
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .filter_map(|line| serde_json::from_slice(line).ok())
            .collect())
    }

    /// Whether the next entry needs [`Journal::rewrite`] in place of [`Journal::append`].
    pub(super) fn needs_rewrite(&self) -> bool {
        self.position.is_none_or(|(_, length)| length > 2 * self.rewritten_length + SLACK)
    }

    pub(super) fn append(&mut self, entry: &Entry) -> io::Result<()> {
        let line = line(entry)?;
        let mut file = File::options().append(true).open(&self.path)?;
        file.write_all(&line)?;
        let end = file.stream_position()?;
        // Otherwise another process has written in between, and its line must still be read.
        if let Some((_, read)) = self.position.as_mut().filter(|(_, read)| *read + line.len() as u64 == end) {
            *read = end;
        }
        Ok(())
    }

    /// Replaces the file, so that a reader or a crash finds either the old or the new one.
    pub(super) fn rewrite(&mut self, entries: impl Iterator<Item = Entry>) -> io::Result<()> {
        let mut bytes = self.header.clone();
        for entry in entries {
            bytes.extend(line(&entry)?);
        }
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let temporary = self.path.with_added_extension("new");
        fs::write(&temporary, &bytes)?;
        fs::rename(&temporary, &self.path)?;
        self.rewritten_length = bytes.len() as u64;
        self.position = Some((fs::metadata(&self.path)?.ino(), self.rewritten_length));
        Ok(())
    }
}

/// It starts with a line break too, in case a full disk has cut the previous entry short.
fn line(entry: &Entry) -> io::Result<Vec<u8>> {
    Ok([b"\n", &*serde_json::to_vec(entry)?, b"\n"].concat())
}
