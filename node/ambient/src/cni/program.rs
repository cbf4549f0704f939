//! The plugin's program in the runtime's plugin folder.
//!
//! It is never removed. A runtime or Multus may keep a configuration that names it, and without a state it does nothing.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::files;
use super::plugin::NAME;

/// The plugin's name in the drop-in file and in the file of Multus. It differs because an uninstall of 0.2.0 does not clean those
/// files, and breaks the program [`NAME`].
pub(super) const DROP_IN_NAME: &str = "meshgate-cni-drop-in";

/// Built from `standalone.rs`. It is empty if the static C library was missing.
pub(super) const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/plugin"));
/// The copies of `meshgate` that 0.2.0 runs as the plugin.
const OLD_COPIES: &str = "meshgate-cni.d";
const TRIAL_FILE: &str = ".meshgate-cni.new";
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);
const TRIAL_POLL: Duration = Duration::from_millis(5);

/// Makes `program` the plugin in `bin_dir`, if it passes a trial there. Otherwise the present plugin stays.
pub(super) fn install(program: &[u8], bin_dir: &Path) -> Result<()> {
    ensure!(!program.is_empty(), "this meshgate was built without the static C library that the plugin needs");
    for plugin in [NAME, DROP_IN_NAME].map(|name| bin_dir.join(name)) {
        if fs::read(&plugin).is_ok_and(|present| present == program) && try_out(&plugin).is_ok() {
            continue;
        }
        let new = bin_dir.join(TRIAL_FILE);
        files::write(&new, program, files::EXECUTABLE)?;
        try_out(&new).inspect_err(|_| drop(fs::remove_file(&new)))?;
        fs::rename(&new, &plugin)?;
        files::sync_parent(&plugin)?;
    }
    Ok(())
}

/// Whether `bin_dir` has the plugin with this name.
pub(super) fn is_installed(bin_dir: &Path, name: &str) -> bool {
    // That is no program of any version, but what 0.2.0 leaves when it is uninstalled.
    const STUB: &str = "#!/bin/true\n";
    fs::metadata(bin_dir.join(name)).is_ok_and(|file| file.len() > STUB.len() as u64)
}

/// Removes the files of 0.2.0, unless they are still the plugin.
pub(super) fn remove_old_copies(bin_dir: &Path) -> io::Result<()> {
    if bin_dir.join(NAME).is_symlink() { Ok(()) } else { files::remove_folder(&bin_dir.join(OLD_COPIES)) }
}

/// Calls the plugin as the runtime would for a container that is no pod.
fn try_out(plugin: &Path) -> Result<()> {
    let result = json!({"cniVersion": "1.0.0", "ips": [{"address": "192.0.2.1/24"}]});
    let mut command = Command::new(plugin);
    command.env_clear().env("CNI_COMMAND", "ADD").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let started = Instant::now();
    let mut child = loop {
        match command.spawn() {
            // A child of another thread, such as `nft`, holds the new file open for writing until it has started.
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy && started.elapsed() < TRIAL_TIMEOUT => {
                std::thread::sleep(TRIAL_POLL);
            }
            child => break child.context("cannot start the plugin")?,
        }
    };
    if let Some(mut input) = child.stdin.take() {
        // If the plugin has ended already, its status says more than this error.
        let _ = input.write_all(json!({"cniVersion": "1.0.0", "prevResult": result}).to_string().as_bytes());
    }
    while child.try_wait()?.is_none() {
        if started.elapsed() > TRIAL_TIMEOUT {
            child.kill()?;
            child.wait()?;
            bail!("the plugin did not finish its trial run within {TRIAL_TIMEOUT:?}");
        }
        std::thread::sleep(TRIAL_POLL);
    }
    let output = child.wait_with_output()?;
    ensure!(
        output.status.success() && serde_json::from_slice::<Value>(&output.stdout).is_ok_and(|got| got == result),
        "the plugin failed its trial run ({}): {}",
        output.status,
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim()
    );
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::*;

    /// A program that fails the trial.
    pub(in crate::cni) const BROKEN: &[u8] = b"#!/bin/sh\necho not for this node >&2; exit 127\n";

    #[test]
    fn the_plugin_is_small_and_loads_no_library() {
        let bin = tempfile::tempdir().unwrap();
        install(PROGRAM, bin.path()).unwrap();
        let mut plugin = Command::new(bin.path().join(NAME));
        plugin.env("CNI_COMMAND", "VERSION").env("LD_PRELOAD", "/missing.so").stdin(Stdio::null());
        let output = plugin.output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        assert!(PROGRAM.len() < 2 << 20, "{}", PROGRAM.len());
    }

    #[test]
    fn the_files_of_0_2_0_are_replaced_and_a_restart_writes_nothing() {
        let bin = tempfile::tempdir().unwrap();
        let (plugin, copies) = (bin.path().join(NAME), bin.path().join(OLD_COPIES));
        fs::create_dir(&copies).unwrap();
        symlink(copies.join("a/launcher"), &plugin).unwrap();
        remove_old_copies(bin.path()).unwrap();
        assert!(copies.exists());
        let inodes = [(); 2].map(|()| {
            install(PROGRAM, bin.path()).unwrap();
            fs::metadata(&plugin).unwrap().ino()
        });
        remove_old_copies(bin.path()).unwrap();
        assert_eq!((inodes[0], fs::read_dir(bin.path()).unwrap().count()), (inodes[1], 2));
    }

    #[test]
    fn a_broken_version_does_not_replace_a_working_one() {
        let bin = tempfile::tempdir().unwrap();
        install(PROGRAM, bin.path()).unwrap();
        let error = install(BROKEN, bin.path()).unwrap_err();
        assert!(error.to_string().contains("not for this node"), "{error}");
        try_out(&bin.path().join(NAME)).unwrap();
        assert_eq!(fs::read_dir(bin.path()).unwrap().count(), 2);
    }
}
