//! Replaces files so that the container runtime, also after a power loss, finds either the old or the new one.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// The runtime does not take a file with this extension for a configuration.
const TEMPORARY: &str = ".meshgate.tmp";

/// Modes of a file, which the umask limits.
pub(crate) const READABLE: u32 = 0o666;
pub(super) const EXECUTABLE: u32 = 0o755;

/// Creates or replaces a file.
pub(crate) fn write(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    replace(path, |temporary| {
        let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;
        file.write_all(contents)?;
        file.sync_all()
    })
}

/// Makes containerd read its configuration again. It watches no subfolders, and ignores the creation of a file.
pub(super) fn signal_change(conf_dir: &Path) -> io::Result<()> {
    let temporary = conf_dir.join(TEMPORARY);
    File::create(&temporary).and_then(|_| fs::remove_file(&temporary))
}

/// Changes the contents of a file from `old` to `new`. Its owner and mode stay, and so does a symbolic link to it.
pub(super) fn edit(path: &Path, old: &str, new: &str) -> io::Result<()> {
    let path = fs::canonicalize(path)?;
    let original = fs::metadata(&path)?;
    replace(&path, |temporary| {
        let mut file = File::create_new(temporary)?;
        // Before the contents, which may include credentials.
        file.set_permissions(original.permissions())?;
        io::copy(&mut new.as_bytes(), &mut file)?;
        fchown(&file, Some(original.uid()), Some(original.gid()))?;
        file.sync_all()?;
        if fs::read(&path)? == old.as_bytes() { Ok(()) } else { Err(io::Error::other("another program is writing it")) }
    })
}

/// Whether a folder is on tmpfs or overlayfs, as `/etc` is on some node images. A reboot may empty it then.
pub(super) fn is_volatile(folder: &Path) -> bool {
    const KINDS: [u64; 2] = [libc::TMPFS_MAGIC as u64, libc::OVERLAYFS_SUPER_MAGIC as u64];
    rustix::fs::statfs(folder).is_ok_and(|found| KINDS.contains(&(found.f_type as u64)))
}

/// Makes the creation or renaming of `path` durable.
pub(super) fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(path.with_file_name("."))?.sync_all()
}

/// Removes a folder with its contents, if it exists.
pub(super) fn remove_folder(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Renames the file that `create` makes to `path`.
pub(crate) fn replace(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    let temporary = path.with_file_name(TEMPORARY);
    // A crash may have left one.
    let _ = fs::remove_file(&temporary);
    let result = create(&temporary).and_then(|()| fs::rename(&temporary, path));
    if result.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    result.and_then(|()| sync_parent(path))
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn an_edit_keeps_the_mode_and_a_link() {
        let folder = tempfile::tempdir().unwrap();
        let (file, link) = (folder.path().join("file"), folder.path().join("link"));
        fs::write(&file, "old").unwrap();
        fs::set_permissions(&file, Permissions::from_mode(0o640)).unwrap();
        symlink("file", &link).unwrap();
        edit(&link, "old", "new").unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "new");
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
        assert!(link.is_symlink());
    }

    #[test]
    fn an_edit_does_not_overwrite_another_programs_change() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("file");
        fs::write(&file, "changed").unwrap();
        assert!(edit(&file, "old", "new").is_err());
        assert_eq!(fs::read_to_string(&file).unwrap(), "changed");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
