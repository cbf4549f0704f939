//! Gives folders to the user that a peer runs as: those of a node are made for root.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, lchown};
use std::path::Path;

use anyhow::Context;

/// Folders within folders that are followed; state is three deep.
const DEPTH: usize = 8;

/// Makes each folder this user's alone, with all that is in it.
///
/// # Errors
/// The process may not, or a folder is not there.
pub fn own(user: u32, folders: &[impl AsRef<Path>]) -> anyhow::Result<()> {
    for folder in folders {
        let folder = folder.as_ref();
        let at = || format!("cannot give {} to user {user}", folder.display());
        contents(user, folder, DEPTH).with_context(at)?;
        fs::set_permissions(folder, fs::Permissions::from_mode(0o700)).with_context(at)?;
        chown(folder, Some(user), Some(user)).with_context(at)?;
    }
    Ok(())
}

fn contents(user: u32, folder: &Path, depth: usize) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // Not of a link's target.
        if entry.file_type()?.is_dir() && depth > 0 {
            contents(user, &entry.path(), depth - 1)?;
        }
        lchown(entry.path(), Some(user), Some(user))?;
    }
    Ok(())
}
