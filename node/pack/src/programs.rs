//! Builds `meshgate` and `meshctl`, or finds them in a folder.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;
use serde_json::Value;

/// The prefixes of the variables by which `cargo run` describes this package. Some build scripts of dependencies run
/// again when one of them changes, and everything that depends on those crates would then be compiled again.
const OWN_VARIABLES: [&str; 2] = ["CARGO_PKG_", "CARGO_MANIFEST_"];

#[derive(Args)]
pub(crate) struct Programs {
    /// The program meshgate
    #[arg(long, value_name = "FILE")]
    pub meshgate: PathBuf,
    /// The program meshctl
    #[arg(long, value_name = "FILE")]
    pub meshctl: PathBuf,
}

impl Programs {
    pub(crate) fn in_folder(folder: &Path) -> Programs {
        Programs { meshgate: folder.join("meshgate"), meshctl: folder.join("meshctl") }
    }

    /// Builds both packages in one command. Alone, `meshctl` would get other features of the dependencies than the demo,
    /// and so compile many of them again.
    pub(crate) fn build(clone: &Path, profile: &str) -> Result<Programs> {
        let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        cargo.args(["build", "--locked", "--profile", profile, "-p", "meshgate-node", "-p", "meshctl"]);
        cargo.arg("--message-format=json-render-diagnostics").current_dir(clone).stderr(Stdio::inherit());
        for (name, _) in env::vars_os() {
            if OWN_VARIABLES.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
                cargo.env_remove(name);
            }
        }
        let output = cargo.output().context("cannot run cargo")?;
        ensure!(output.status.success(), "the build failed; see above");
        let messages = String::from_utf8_lossy(&output.stdout);
        Ok(Programs { meshgate: executable(&messages, "meshgate")?, meshctl: executable(&messages, "meshctl")? })
    }
}

/// Finds a program in Cargo's messages, because its folder depends on the user's configuration of Cargo.
fn executable(messages: &str, name: &str) -> Result<PathBuf> {
    messages
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|message| message["target"]["name"] == name)
        .find_map(|message| message["executable"].as_str().map(PathBuf::from))
        .with_context(|| format!("cargo built no program named {name}"))
}
