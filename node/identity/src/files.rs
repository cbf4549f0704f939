//! Reads and writes files that hold keys: owner-only permissions, and atomic creation and replacement.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::IdentityError;
use super::error::{folder, io_error};

/// Creates a folder for keys. Refuses an existing one that another user owns or can access.
pub(super) fn private_folder(path: &Path) -> Result<(), IdentityError> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(io_error(path))?;
    check_private(path)
}

/// Refuses a folder that another user owns or can access.
pub(super) fn check_private(path: &Path) -> Result<(), IdentityError> {
    let metadata = fs::metadata(path).map_err(io_error(path))?;
    let me = rustix::process::geteuid().as_raw();
    if metadata.uid() != me {
        let reason = format!("belongs to user {}, this process runs as user {me}; name another folder", metadata.uid());
        return Err(folder(path, reason));
    }
    let mode = metadata.mode() & 0o777;
    if mode & 0o077 != 0 {
        let reason =
            format!("has mode {mode:03o}, so others can reach the keys in it; run: chmod 700 {}", path.display());
        return Err(folder(path, reason));
    }
    Ok(())
}

pub(super) fn read_if_present(path: &Path) -> Result<Option<String>, IdentityError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io_error(path)(error)),
    }
}

/// Atomically creates a file unless it exists, and returns the file's actual content.
pub(super) fn link_if_absent(path: &Path, content: &str) -> Result<String, IdentityError> {
    let temporary = path.with_extension(format!("tmp-{:016x}", rand::random::<u64>()));
    write_private(&temporary, content.as_bytes()).map_err(io_error(&temporary))?;
    let linked = fs::hard_link(&temporary, path);
    let _ = fs::remove_file(&temporary);
    match linked {
        Ok(()) => Ok(content.to_owned()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs::read_to_string(path).map_err(io_error(path)),
        Err(error) => Err(io_error(path)(error)),
    }
}

/// Atomically replaces a file with one that only its owner can read.
pub(super) fn replace_private(path: &Path, text: &str) -> Result<(), IdentityError> {
    let temporary = path.with_extension(format!("tmp-{:016x}", rand::random::<u64>()));
    write_private(&temporary, text.as_bytes())
        .and_then(|()| fs::rename(&temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
        .map_err(io_error(path))
}

/// Writes a new file that only its owner can read.
pub(super) fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file: File = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(content)?;
    file.sync_all()
}
