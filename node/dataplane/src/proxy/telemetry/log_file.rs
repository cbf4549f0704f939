//! The file of the access log. It follows its path when the file is moved or deleted, as by log rotation.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How often a file that is being written is compared with its path.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Where the lines of the access log go.
pub(super) enum Output {
    Stream(Box<dyn Write + Send>),
    File(LogFile),
}

pub(super) struct LogFile {
    path: PathBuf,
    file: File,
    checked: Instant,
}

fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

impl LogFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Ok(LogFile { file: append(path)?, path: path.to_owned(), checked: Instant::now() })
    }

    fn reopen_if_moved(&mut self) {
        self.checked = Instant::now();
        let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
        if self.path.metadata().map(identity).ok() == self.file.metadata().map(identity).ok() {
            return;
        }
        let path = self.path.display();
        match append(&self.path) {
            Ok(file) => {
                self.file = file;
                tracing::info!("reopened the access log {path}");
            }
            Err(error) => {
                meshgate_runtime::warn_throttled!(
                    "cannot reopen the access log {path}; writing to the old file: {error}"
                );
            }
        }
    }
}

impl Output {
    /// Opens the path again if it no longer names the open file. Unless `at_once` is set, that is checked only now and
    /// then. Call it between lines.
    pub(super) fn follow_path(&mut self, at_once: bool) {
        if let Output::File(file) = self
            && (at_once || file.checked.elapsed() >= CHECK_INTERVAL)
        {
            file.reopen_if_moved();
        }
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Output::Stream(stream) => stream,
            Output::File(log) => &mut log.file,
        }
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}
