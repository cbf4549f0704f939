//! The helper: the only process that enters pods' network namespaces. It writes their rules, keeps their listeners
//! open, and passes sockets to the peer. It listens on a Unix socket and on no network port.
//!
//! One thread changes namespaces (`manager`), one saves the state, and each client has its own (`server`, `keeper`).

mod capture;
mod claims;
mod keeper;
mod lock;
mod manager;
mod namespace;
mod placement;
mod server;
mod shared;
mod trial;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use anyhow::{Context, anyhow, ensure};
use meshgate_runtime::migration::keeper::socket_path;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use socket2::Type;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{error, info, warn};

use crate::enrollment::Enrollment;
use crate::node_status::{PluginState, PluginStatus};
use crate::{cni, network};
use claims::Claims;
use keeper::Keeper;
use lock::NodeLock;
use manager::Manager;
use namespace::Namespaces;
use shared::{Command, Shared};

/// How long a stopping helper waits for a successor, if the API server does not say whether it was uninstalled.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(15);

/// The options of `meshgate helper`.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// The Unix socket that the peer and the CNI plugin connect to.
    #[arg(long, value_name = "PATH", default_value = "/run/meshgate-ambient/helper.sock")]
    pub socket: PathBuf,
    /// A folder with the files of the pods' network namespaces. Can be repeated.
    #[arg(long = "netns-dir", value_name = "DIR", default_value = "/var/run/netns")]
    pub netns_dirs: Vec<PathBuf>,
    /// The folder that records which pods are enrolled. It must outlast a reboot.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/meshgate-ambient")]
    pub state_dir: PathBuf,
    /// The peer's user ID, which must also be its group ID. Only this user and root may connect.
    #[arg(long, value_name = "UID", default_value_t = 65532)]
    pub user: u32,
    /// Remove the rules from all pods, and exit.
    #[arg(long)]
    pub uninstall: bool,
    /// The helper's own DaemonSet. On SIGTERM, uninstall if the API server says that it has been deleted, or that it
    /// no longer selects the node in the variable `NODE_NAME`.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = daemonset)]
    pub daemonset: Option<(String, String)>,
    /// Where to install the CNI plugin.
    #[command(flatten)]
    pub cni: cni::Options,
}

fn daemonset(text: &str) -> Result<(String, String), &'static str> {
    let valid = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c))
    };
    let parts = text.split_once('/').filter(|(namespace, name)| valid(namespace) && valid(name));
    parts.map(|(namespace, name)| (namespace.to_owned(), name.to_owned())).ok_or("expected NAMESPACE/NAME")
}

/// Runs the helper until SIGTERM or SIGINT. `is_deleted` is given the namespace and name of `--daemonset`, and
/// returns `None` if the API server refuses the helper's credentials.
///
/// # Errors
/// The helper cannot start, or cannot uninstall.
pub fn run(
    options: &Options,
    is_deleted: impl FnOnce(&str, &str) -> anyhow::Result<Option<bool>>,
) -> anyhow::Result<()> {
    meshgate_runtime::telemetry::init_logs();
    // Each pod takes up to five descriptors, and each kept connection one or two. The old limit stays if this fails.
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if options.uninstall {
        let _lock = NodeLock::take(&options.socket)?;
        return uninstall(options);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut interrupt) = runtime
        .block_on(async { io::Result::Ok((signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)) })?;
    // Log rotation may send these to every process named meshgate. With a handler, they no longer end the helper.
    let _ = runtime.block_on(async { signal(SignalKind::hangup()).and(signal(SignalKind::user_defined1())) })?;
    let mut stop = std::pin::pin!(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });
    // A helper that cannot work fails before it stands by, so that a rollout stops while the old one still runs.
    let namespaces = Namespaces::new(options.netns_dirs.clone())?;
    let lock = runtime.block_on(async {
        tokio::select! {
            biased;
            () = &mut stop => None,
            lock = NodeLock::wait(&options.socket) => Some(lock),
        }
    });
    let Some(lock) = lock.transpose()? else { return Ok(()) };
    let (shared, manager, saver) = start(options, namespaces)?;
    info!(socket = %options.socket.display(), "the helper is listening");
    let installation = install_plugin(options, &shared);
    shared.set_kernel(trial::try_kernel());
    runtime.block_on(stop);
    let stopped = SystemTime::now();
    drop(installation);
    let deleted = options.daemonset.as_ref().is_some_and(|(namespace, name)| match is_deleted(namespace, name) {
        Ok(Some(deleted)) => deleted,
        // A pod that is deleted by force is replaced at once.
        Ok(None) => !lock.is_wanted(stopped, SUCCESSOR_WAIT),
        Err(error) => {
            warn!("cannot tell whether DaemonSet {namespace}/{name} was deleted, so the rules stay: {error:#}");
            false
        }
    });
    shared.command(Command::Stop { release: deleted });
    for thread in [manager, saver] {
        thread.join().map_err(|_| anyhow!("a thread panicked"))?;
    }
    if deleted { uninstall(options) } else { Ok(()) }
}

/// Running pods need the helper even without the plugin, so a failure is only reported.
fn install_plugin(options: &Options, shared: &Arc<Shared>) -> Option<cni::Installation> {
    let shared = Arc::clone(shared);
    let report = move |status| shared.set_plugin(status);
    options.cni.install_reporting(&options.socket, &options.state_dir, report.clone()).unwrap_or_else(|error| {
        error!("cannot install the CNI plugin: {error:#}");
        report(PluginStatus::new(PluginState::Missing, format!("{error:#}")));
        None
    })
}

/// Returns the threads of the manager and of [`save`], which both end after [`Command::Stop`].
fn start(options: &Options, namespaces: Namespaces) -> anyhow::Result<(Arc<Shared>, JoinHandle<()>, JoinHandle<()>)> {
    let folder = options.state_dir.clone();
    fs::create_dir_all(&folder).with_context(|| format!("--state-dir: cannot create {}", folder.display()))?;
    let stored = Enrollment::read(&folder).inspect_err(|error| warn!("{error}; waiting for the peer's state")).ok();
    let listen = |path: &Path, kind| {
        server::listen(path, kind, options.user)
            .with_context(|| format!("--socket: cannot listen on {}", path.display()))
    };
    let listener = listen(&options.socket, Type::STREAM)?;
    let keeping = listen(&socket_path(&options.socket), Type::SEQPACKET);
    let ((shared, commands), (changed, changes)) = (Shared::new(), sync_channel(1));
    let manager = Manager::new(Arc::clone(&shared), namespaces, Claims::beside(&options.socket), stored, changed);
    let manager = essential("manager", move || manager.run(&commands))?;
    let (saved, served, user) = (Arc::clone(&shared), Arc::clone(&shared), options.user);
    let saver = essential("saver", move || save(&saved, &changes, &folder))?;
    // These are never joined: they end with the process.
    essential("acceptor", move || server::accept(&listener, user, move |client| server::serve(client, served)))?;
    if let Ok(listener) = keeping.inspect_err(|error| warn!("{error:#}; a crash of the peer will reset connections")) {
        let keeper = Arc::new(Keeper::new(Arc::clone(&shared)));
        essential("keeper", move || {
            server::accept(&listener, user, move |client| keeper.serve(client.number, client.stream))
        })?;
    }
    Ok((shared, manager, saver))
}

/// Starts a thread without which the helper is useless. If it panics, the process exits so that it can be restarted.
fn essential(name: &'static str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        if std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).is_err() {
            error!("the {name} thread panicked");
            std::process::exit(1);
        }
    })
}

/// Keeps the enrollment file current. It has its own thread because a busy disk can take seconds.
fn save(shared: &Shared, changes: &Receiver<()>, folder: &Path) {
    loop {
        match changes.recv_timeout(manager::RENEW_INTERVAL) {
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) if !shared.has_save_error() => continue,
            _ => {}
        }
        let written = shared.state().map_or(Ok(()), |state| Enrollment(state).write(folder));
        if let (Err(error), false) = (&written, shared.has_save_error()) {
            warn!(
                "--state-dir: cannot write to {}, so new pods may start in an outdated mode: {error}",
                folder.display()
            );
        }
        shared.set_save_error(written.err().map(|error| error.to_string()));
    }
}

/// Removes everything that the helper has set up on this node. One failure does not stop the rest.
fn uninstall(options: &Options) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    let mut note = |what: &str, result: io::Result<()>| {
        failures.extend(result.err().map(|error| format!("{what}: {error}")));
    };
    note("the CNI plugin", options.cni.uninstall().map_err(|error| io::Error::other(format!("{error:#}"))));
    note("--state-dir", Enrollment::remove(&options.state_dir));
    let mut namespaces = Namespaces::new(options.netns_dirs.clone())?;
    note("--netns-dir", namespaces.scan());
    for namespace in namespaces.all() {
        note(&namespace.path.display().to_string(), namespace.enter(network::remove));
    }
    Claims::beside(&options.socket).keep_only([]);
    note("the node's rules", network::guard_probe_ports(&[]));
    ensure!(failures.is_empty(), "cannot uninstall: {}", failures.join("; "));
    info!("removed the rules from all pods");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemonset_has_a_namespace_and_a_name() {
        assert_eq!(daemonset("mesh/helper-1"), Ok(("mesh".to_owned(), "helper-1".to_owned())));
        for text in ["helper", "/helper", "mesh/", "a/b/c", "$(NAMESPACE)/helper"] {
            assert!(daemonset(text).is_err(), "{text}");
        }
    }
}
