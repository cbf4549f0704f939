//! `meshgate check`: finds what would keep a peer from starting, without changing anything or using the network.

use std::collections::HashMap;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use meshgate_config::{AccessLogOutput, Config, Ports, Role};
use meshgate_dataplane::proxy::Spans;
use meshgate_identity::RunDir;
use rustix::fs::{Access, access};

use super::{RunOptions, takeover};

/// Checks that the options fit the configuration, and that this user can use the folders, the access log and the
/// kubeconfig. The trust file and the token of a gateway on a cluster are left out, because a peer waits for those.
///
/// # Errors
/// The first problem, with the key that it concerns.
pub fn check_start(config: &Config, options: &RunOptions) -> anyhow::Result<()> {
    if options.handover {
        takeover::check(config)?;
    }
    check_ports(config)?;
    if let Some(file) = &options.startup_file {
        check_file(file, config).context("--startup-file")?;
    }
    if let Some(traces) = config.traces.as_ref().filter(|_| config.has(Role::Gateway)) {
        // The exporter reads its certificates now, and connects only for its first span.
        Spans::open(&traces.endpoint, traces.share, &config.node)?;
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
        AccessLogOutput::File(path) if config.has(Role::Gateway) => check_file(path, config).context("accessLog"),
        _ => Ok(()),
    }
}

/// Checks that no two of the peer's own TCP listeners have one address.
fn check_ports(config: &Config) -> anyhow::Result<()> {
    let Ports { tunnel, sync, metrics, .. } = config.ports;
    let on_base = [("tunnel", tunnel), ("sync", sync), ("metrics", metrics)].map(|(key, port)| (key, config.at(port)));
    let mut keys = HashMap::new();
    for (key, address) in on_base.into_iter().chain([("admin", config.admin())]).filter(|(_, it)| it.port() != 0) {
        if let Some(other) = keys.insert(address, key) {
            bail!("ports.{key}: {} is also ports.{other}", address.port());
        }
    }
    Ok(())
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

/// A peer creates a file that it writes, but not the file's folder, unless that is its run or state folder.
fn check_file(path: &Path, config: &Config) -> anyhow::Result<()> {
    let is_created = |folder: &Path| [&config.run, &config.state].iter().any(|own| own.starts_with(folder));
    let is_folder = path.is_dir() || is_created(path) || path.to_string_lossy().ends_with('/');
    ensure!(!is_folder, "{} is a folder; name a file in it", path.display());
    if path.exists() {
        return access(path, Access::WRITE_OK).with_context(|| format!("this user cannot write to {}", path.display()));
    }
    // Through a link, the file is created where the link leads.
    let target = path.read_link().map_or_else(|_| path.to_owned(), |link| path.with_file_name(link));
    let folder = or_current(target.parent().unwrap_or(&target));
    ensure!(folder.exists() || is_created(folder), "the folder {} does not exist", folder.display());
    check_folder(folder)
}
