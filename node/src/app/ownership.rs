//! Changes the owner of host folders, which are created for root, to the user that a peer runs as.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, lchown};
use std::path::Path;

use anyhow::Context;

/// Maximum recursion depth. The state folder is three levels deep.
const DEPTH: usize = 8;

/// Recursively gives each folder to `user` and sets its mode to 0700.
///
/// # Errors
/// Permission is denied, or a folder does not exist.
pub fn own(user: u32, folders: &[impl AsRef<Path>]) -> anyhow::Result<()> {
    for folder in folders {
        let folder = folder.as_ref();
        let at = || format!("cannot change the owner of {} to user {user}", folder.display());
        contents(user, folder, DEPTH).with_context(at)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o700)).with_context(at)?;
        chown(folder, Some(user), Some(user)).with_context(at)?;
    }
    Ok(())
}

fn contents(user: u32, folder: &Path, depth: usize) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        match own_entry(user, &entry?, depth) {
            // The running gateway has just replaced or removed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(())
}

fn own_entry(user: u32, entry: &fs::DirEntry, depth: usize) -> std::io::Result<()> {
    // Symbolic links are not followed.
    if entry.file_type()?.is_dir() && depth > 0 {
        contents(user, &entry.path(), depth - 1)?;
    }
    lchown(entry.path(), Some(user), Some(user))
}
