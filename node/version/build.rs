//! Finds the commit and the Cargo profile of this build.

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

/// Named explicitly, so that a copy of the source inside another repository does not report that one's commit.
const GIT_DIR: &str = "../../.git";
const COMMIT_DIGITS: usize = 8;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-env-changed=MESHGATE_COMMIT");
    let commit = match env::var("MESHGATE_COMMIT").ok().filter(|commit| !commit.is_empty()) {
        Some(commit) if commit.bytes().all(|digit| digit.is_ascii_hexdigit()) => commit,
        Some(other) => return Err(format!("MESHGATE_COMMIT must be a hexadecimal commit hash, not '{other}'").into()),
        None => checked_out_commit().unwrap_or_else(|| "unknown".to_owned()),
    };
    println!("cargo::rustc-env=BUILD_COMMIT={commit:.COMMIT_DIGITS$}");
    println!("cargo::rustc-env=BUILD_PROFILE={}", profile().ok_or("OUT_DIR is not in a profile's folder")?);
    Ok(())
}

/// Also makes Cargo run this script again when the commit changes.
fn checked_out_commit() -> Option<String> {
    let commit = rev_parse(&["--verify", "HEAD"])?;
    for name in ["HEAD", "refs/heads", "reftable"] {
        // Cargo takes a missing file for a changed one.
        if let Some(path) = rev_parse(&["--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(commit)
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(["--git-dir", GIT_DIR, "rev-parse"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Cargo's `PROFILE` says `release` for every profile that inherits from it. The real name is only in `OUT_DIR`,
/// which is below `PROFILE/build`.
fn profile() -> Option<String> {
    let out_dir = env::var_os("OUT_DIR")?;
    let build = Path::new(&out_dir).ancestors().find(|folder| folder.ends_with("build"))?;
    let folder = build.parent()?.file_name()?.to_str()?;
    Some(if folder == "debug" { "dev" } else { folder }.to_owned())
}
