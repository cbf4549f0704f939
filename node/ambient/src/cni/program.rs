//! The plugin's files in the runtime's plugin folder.
//!
//! `meshgate-cni` is a relative link to the launcher in one of two slots, `meshgate-cni.d/a` and `meshgate-cni.d/b`. An
//! upgrade fills the other slot and then moves the link, so a call that has begun keeps the files of its version.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::{NAME, files};

/// Built from `launcher.rs`, which expects the names `meshgate` and `ld.so` beside it.
const LAUNCHER: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/launcher"));
const SLOTS: &str = "meshgate-cni.d";
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// An executable with the loader and libraries that it needs: the name of each in a slot, and the file to copy.
pub(super) struct Program(Vec<(String, PathBuf)>);

impl Program {
    /// Asks the dynamic loader what `executable` needs, as `ldd` does.
    pub(super) fn at(executable: &Path) -> Result<Program> {
        let mut files = vec![("meshgate".to_owned(), executable.to_owned())];
        if cfg!(target_feature = "crt-static") {
            return Ok(Program(files));
        }
        let listing = Command::new(executable).env("LD_TRACE_LOADED_OBJECTS", "1").output()?.stdout;
        for line in String::from_utf8_lossy(&listing).lines() {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                [loader, ..] if loader.starts_with('/') && loader.contains("/ld") => {
                    files.push(("ld.so".to_owned(), loader.into()));
                }
                [name, "=>", path, ..] if !name.contains('/') => files.push((name.to_owned(), path.into())),
                _ => {}
            }
        }
        ensure!(files.iter().any(|(name, _)| name == "ld.so"), "cannot find the loader of {}", executable.display());
        Ok(Program(files))
    }

    /// Makes this program the plugin in `bin_dir`, if it passes a trial there. Otherwise the present plugin stays.
    pub(super) fn install(&self, bin_dir: &Path) -> Result<()> {
        ensure!(
            LAUNCHER.starts_with(b"\x7fELF"),
            "this meshgate was built without the static C library that the plugin needs"
        );
        let link = bin_dir.join(NAME);
        let is_current = fs::canonicalize(&link).and_then(|launcher| self.is_beside(&launcher)).unwrap_or(false);
        if is_current && try_out(&link).is_ok() {
            return Ok(());
        }
        let [a, b] = ["a", "b"].map(|slot| Path::new(SLOTS).join(slot));
        let slot = if fs::read_link(&link).is_ok_and(|target| target.starts_with(&a)) { b } else { a };
        let folder = bin_dir.join(&slot);
        self.copy_to(&folder).and_then(|()| try_out(&folder.join("launcher"))).inspect_err(|_| {
            let _ = files::remove_folder(&folder);
        })?;
        Ok(files::write_link(&link, &slot.join("launcher"))?)
    }

    fn is_beside(&self, launcher: &Path) -> io::Result<bool> {
        for (name, source) in &self.0 {
            if !have_same_contents(source, &launcher.with_file_name(name))? {
                return Ok(false);
            }
        }
        Ok(fs::read(launcher)? == LAUNCHER)
    }

    fn copy_to(&self, folder: &Path) -> Result<()> {
        files::remove_folder(folder)?;
        fs::create_dir_all(folder)?;
        files::sync_parent(folder)?;
        files::write_executable(&folder.join("launcher"), LAUNCHER)?;
        for (name, source) in &self.0 {
            let copied = File::open(source).and_then(|file| files::write_executable(&folder.join(name), file));
            copied.with_context(|| format!("cannot copy {}", source.display()))?;
        }
        Ok(())
    }
}

/// Whether `bin_dir` has a plugin that once passed its trial.
pub(super) fn is_installed(bin_dir: &Path) -> bool {
    let link = bin_dir.join(NAME);
    link.is_symlink() && link.exists()
}

/// Replaces the plugin with one that does nothing. CRI-O deletes a pod's network with the configuration that created it,
/// and fails if one of its plugins is missing.
pub(super) fn uninstall(bin_dir: &Path) -> io::Result<()> {
    let link = bin_dir.join(NAME);
    if link.is_symlink() {
        files::write_executable(&link, b"#!/bin/true\n".as_slice())?;
    }
    files::remove_folder(&bin_dir.join(SLOTS))
}

/// Calls the plugin as the runtime would for a container that is no pod.
fn try_out(plugin: &Path) -> Result<()> {
    let result = json!({"cniVersion": "1.0.0", "ips": [{"address": "192.0.2.1/24"}]});
    let mut command = Command::new(plugin);
    command.env_clear().env("CNI_COMMAND", "ADD").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot start the plugin")?;
    if let Some(mut input) = child.stdin.take() {
        // If the plugin has ended already, its status says more than this error.
        let _ = input.write_all(json!({"cniVersion": "1.0.0", "prevResult": result}).to_string().as_bytes());
    }
    let started = Instant::now();
    while child.try_wait()?.is_none() {
        if started.elapsed() > TRIAL_TIMEOUT {
            child.kill()?;
            child.wait()?;
            bail!("the plugin did not finish its trial run within {TRIAL_TIMEOUT:?}");
        }
        std::thread::sleep(Duration::from_millis(5));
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

fn have_same_contents(left: &Path, right: &Path) -> io::Result<bool> {
    let (mut left, mut right) = (BufReader::new(File::open(left)?), BufReader::new(File::open(right)?));
    loop {
        let (ours, theirs) = (left.fill_buf()?, right.fill_buf()?);
        let length = ours.len().min(theirs.len());
        if length == 0 || ours[..length] != theirs[..length] {
            return Ok(ours.is_empty() && theirs.is_empty());
        }
        left.consume(length);
        right.consume(length);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// A script in `folder` that passes the trial. `version` makes its contents differ from another's.
    pub(in crate::cni) fn working(folder: &Path, version: u32) -> Program {
        script(folder, &format!(r#"echo '{{"cniVersion":"1.0.0","ips":[{{"address":"192.0.2.1/24"}}]}}' # {version}"#))
    }

    /// A script in `folder` that fails the trial.
    pub(in crate::cni) fn broken(folder: &Path) -> Program {
        script(folder, "echo no such library >&2; exit 127")
    }

    fn script(folder: &Path, line: &str) -> Program {
        let path = folder.join("script");
        fs::write(&path, format!("#!/bin/sh\n{line}\n")).unwrap();
        Program(vec![("meshgate".to_owned(), path)])
    }

    /// A file cannot run while the child of another test's thread still has it open for writing, so this retries.
    pub(in crate::cni) fn unless_busy<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        loop {
            match attempt() {
                Err(error) if format!("{error:#}").contains("Text file busy") => {}
                result => return result,
            }
        }
    }

    #[test]
    fn a_copy_loads_only_its_own_libraries_wherever_its_folder_is_mounted() {
        let root = tempfile::tempdir().unwrap();
        let (inside, outside) = (root.path().join("container"), root.path().join("node"));
        Program::at(Path::new("/bin/echo")).unwrap().copy_to(&inside).unwrap();
        fs::rename(inside, &outside).unwrap();
        let mut launcher = Command::new(outside.join("launcher"));
        let output = unless_busy(|| {
            let output = launcher.env_clear().env("LD_DEBUG", "libs").output()?;
            ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            Ok(output)
        });
        let output = output.unwrap();
        assert_eq!(output.stdout, b"cni\n");
        let log = String::from_utf8_lossy(&output.stderr);
        let loaded: Vec<_> = log.lines().filter_map(|line| Some(line.split_once("calling init: ")?.1)).collect();
        assert!(loaded.len() >= 2 && loaded.iter().all(|path| path.contains("/node/")), "{log}");
    }

    #[test]
    fn an_upgrade_keeps_the_previous_version_and_a_restart_writes_nothing() {
        let (source, bin) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let link = bin.path().join(NAME);
        let install = |version| {
            unless_busy(|| working(source.path(), version).install(bin.path())).unwrap();
            (fs::read_link(&link).unwrap(), fs::metadata(&link).unwrap().ino())
        };
        let first = install(1);
        assert_eq!(install(1), first);
        assert_ne!(install(2).0, first.0);
        assert!(bin.path().join(&first.0).exists());
        assert_eq!(install(3).0, first.0);
    }

    #[test]
    fn a_broken_version_does_not_replace_a_working_one() {
        let (source, bin) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        unless_busy(|| working(source.path(), 1).install(bin.path())).unwrap();
        let error = unless_busy(|| broken(source.path()).install(bin.path())).unwrap_err();
        assert!(error.to_string().contains("no such library"), "{error}");
        try_out(&bin.path().join(NAME)).unwrap();
        assert_eq!(fs::read_dir(bin.path().join(SLOTS)).unwrap().count(), 1);
    }
}
