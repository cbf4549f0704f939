//! `meshgate check`: finds what would keep a peer from starting, without changing anything or using the network.

use std::path::Path;

use anyhow::{Context as _, ensure};
use meshgate_config::{AccessLogOutput, Config, Role};
use meshgate_identity::RunDir;
use rustix::fs::{Access, access};

use super::{RunOptions, takeover};

/// Checks that the options fit the configuration, and that this user can use the files and folders that it names.
///
/// # Errors
/// The first problem, with the key that it concerns.
pub fn check_start(config: &Config, options: &RunOptions) -> anyhow::Result<()> {
    if options.handover {
        takeover::check(config)?;
    }
    check_folder(&config.run).context("run")?;
    if config.source.is_some() && config.run.exists() {
        RunDir::check_access(&config.run).context("run")?;
    }
    check_folder(&config.state).context("state")?;
    if config.has(Role::Reconciler) {
        if let Some(source) = &config.source {
            source.read_dir().with_context(|| format!("source: cannot read {}", source.display()))?;
        }
        if let Some(file) = config.kubernetes.as_ref().and_then(|kubernetes| kubernetes.kubeconfig.as_ref()) {
            std::fs::read(file).with_context(|| format!("kubernetes.kubeconfig: cannot read {}", file.display()))?;
        }
    }
    match AccessLogOutput::parse(&config.access_log)? {
        AccessLogOutput::File(path) if config.has(Role::Gateway) => check_log(path, config).context("accessLog"),
        _ => Ok(()),
    }
}

/// The folder that a relative path begins in has the empty name.
fn or_current(folder: &Path) -> &Path {
    if folder.as_os_str().is_empty() { Path::new(".") } else { folder }
}

/// Checks that a folder can be written to, or can be created.
fn check_folder(folder: &Path) -> anyhow::Result<()> {
    let existing = folder.ancestors().map(or_current).find(|path| path.exists()).unwrap_or(folder);
    ensure!(existing.is_dir(), "{} is not a folder", existing.display());
    access(existing, Access::WRITE_OK | Access::EXEC_OK)
        .with_context(|| format!("this user cannot write to {}", existing.display()))
}

/// A peer creates its log, but not the log's folder, unless that is its run or state folder.
fn check_log(path: &Path, config: &Config) -> anyhow::Result<()> {
    ensure!(!path.is_dir(), "{} is a folder; name a file in it", path.display());
    if path.exists() {
        return access(path, Access::WRITE_OK).with_context(|| format!("this user cannot write to {}", path.display()));
    }
    let folder = or_current(path.parent().unwrap_or(path));
    let is_created = [&config.run, &config.state].iter().any(|own| own.starts_with(folder));
    ensure!(folder.exists() || is_created, "the folder {} does not exist", folder.display());
    check_folder(folder)
}
