//! Starts the current program on the folders that each release wrote, and compares its output with theirs.

#![allow(clippy::unwrap_used, clippy::panic, reason = "an integration test")]

mod compiled;
mod encodings;
mod recording;
#[path = "../support/mod.rs"]
mod support;
mod v1;
mod v2;
mod v3;

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

fn testdata(name: &str) -> PathBuf {
    Path::new(&std::env::var("CARGO_MANIFEST_DIR").unwrap()).join("testdata").join(name)
}

/// Copies a folder with the private permissions that a peer gives it, which git does not keep.
fn copy_private(from: &Path, to: &Path) {
    DirBuilder::new().mode(0o700).create(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_private(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), &target).unwrap();
            fs::set_permissions(&target, Permissions::from_mode(0o600)).unwrap();
        }
    }
}
