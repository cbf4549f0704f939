//! Keeps the plugin installed on the node while the helper runs, and uninstalls it.

use std::collections::VecDeque;
use std::path::{Path, PathBuf, absolute};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tracing::{error, info, warn};

use super::chain::{self, Chain};
use super::files;
use super::plugin::{ENROLLMENT_FILE, NAME};
use super::program::{self, DROP_IN_NAME, PROGRAM};
use crate::node_status::{PluginState, PluginStatus};

/// How often the times of the files are compared.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After a change, the files are read at each poll for this long, because their times are coarse and an edit must last.
const WATCH_TIME: Duration = Duration::from_secs(1);
/// How often they are read otherwise.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// After a failure to copy or run the program. It is also the time that the calls of 0.2.0's program get to end.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// A state is logged once it has lasted this long. Each start and each rewrite brings a brief gap.
const LOG_AFTER: Duration = Duration::from_secs(3);

/// The helper's flags for the CNI plugin. Without them, it is not installed.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(id = "cni")]
pub struct Options {
    /// The container runtime's folder of CNI configurations. The helper adds its plugin to the first one.
    #[arg(long, value_name = "DIR", requires = "cni_bin_dir")]
    pub cni_conf_dir: Option<PathBuf>,
    /// The container runtime's folder of CNI plugins.
    #[arg(long, value_name = "DIR", requires = "cni_conf_dir")]
    pub cni_bin_dir: Option<PathBuf>,
}

impl Options {
    /// Starts a thread that installs the plugin and keeps it installed. The plugin will look for the helper's `socket`
    /// and `state_dir` at the same paths on the node.
    ///
    /// # Errors
    /// The thread cannot start. Later problems are logged and retried.
    pub fn install(&self, socket: &Path, state_dir: &Path) -> Result<Option<Installation>> {
        self.install_reporting(socket, state_dir, drop)
    }

    /// Like [`Options::install`]. `report` gets each new status.
    pub(crate) fn install_reporting(
        &self,
        socket: &Path,
        state_dir: &Path,
        report: impl Fn(PluginStatus) + Send + 'static,
    ) -> Result<Option<Installation>> {
        let (Some(conf_dir), Some(bin_dir)) = (self.cni_conf_dir.clone(), self.cni_bin_dir.clone()) else {
            report(PluginStatus::new(PluginState::Disabled, "the helper runs without --cni-conf-dir"));
            return Ok(None);
        };
        let (socket, state_dir) = (absolute(socket)?, absolute(state_dir)?);
        let is_volatile = files::is_volatile(&conf_dir);
        let chain = Chain { conf_dir, bin_dir, socket, state_dir, is_volatile, edits: VecDeque::new() };
        let installer = Installer::new(PROGRAM, chain);
        let (stop, stopped) = mpsc::sync_channel(1);
        let thread =
            thread::Builder::new().name("cni-installer".into()).spawn(move || installer.run(&stopped, report))?;
        Ok(Some(Installation { stop, thread: Some(thread) }))
    }

    /// Restores the CNI configuration. The program stays. Drop the [`Installation`] first.
    ///
    /// # Errors
    /// A file cannot be changed.
    pub fn uninstall(&self) -> Result<()> {
        let (Some(conf_dir), Some(bin_dir)) = (&self.cni_conf_dir, &self.cni_bin_dir) else { return Ok(()) };
        chain::remove_entries(conf_dir).and(chain::remove_drop_ins(conf_dir))?;
        program::remove_old_copies(bin_dir).with_context(|| format!("cannot clean up {}", bin_dir.display()))
    }
}

/// The installer's thread. Dropping it ends the thread and leaves the plugin installed.
pub struct Installation {
    stop: mpsc::SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Installation {
    fn drop(&mut self) {
        let _ = self.stop.try_send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Installer {
    program: &'static [u8],
    chain: Chain,
    /// The last attempt to install the program.
    attempt: Option<Attempt>,
    /// Whether the files of 0.2.0 may still be there.
    has_old_copies: bool,
}

struct Attempt {
    at: Instant,
    error: Option<String>,
}

impl Installer {
    fn new(program: &'static [u8], chain: Chain) -> Installer {
        Installer { program, chain, attempt: None, has_old_copies: true }
    }

    fn run(mut self, stopped: &mpsc::Receiver<()>, report: impl Fn(PluginStatus)) {
        let (mut status, mut unlogged_since) = (PluginStatus::default(), None);
        let mut stamp = Vec::new();
        let mut changed = Instant::now();
        let mut read = changed;
        loop {
            if std::mem::replace(&mut stamp, self.chain.stamp()) != stamp {
                changed = Instant::now();
            }
            if read < changed + WATCH_TIME || read.elapsed() >= READ_INTERVAL {
                read = Instant::now();
                let missing = |error| PluginStatus::new(PluginState::Missing, format!("{error:#}"));
                let new = self.maintain().unwrap_or_else(missing);
                if new != status {
                    (status, unlogged_since) = (new, Some(Instant::now()));
                    report(status.clone());
                }
            }
            if unlogged_since.take_if(|since| since.elapsed() >= LOG_AFTER).is_some() {
                match status.state {
                    PluginState::Missing => error!("new pods start unprotected: {}", status.detail),
                    _ => info!(file = status.detail, "the CNI plugin protects new pods"),
                }
            }
            if stopped.recv_timeout(POLL_INTERVAL) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    }

    fn maintain(&mut self) -> Result<PluginStatus> {
        let error = self.maintain_program();
        let Chain { conf_dir, bin_dir, .. } = &self.chain;
        // An entry without its plugin stops every pod. An earlier version of the program still protects new ones.
        if !program::is_installed(bin_dir, DROP_IN_NAME) {
            chain::remove_drop_ins(conf_dir)?;
        }
        if !program::is_installed(bin_dir, NAME) {
            chain::remove_entries(conf_dir)?;
            anyhow::bail!("cannot install the plugin's program: {}", error.as_deref().unwrap_or("it was removed"));
        }
        let status = self.chain.maintain()?;
        ensure!(
            self.chain.state_dir.join(ENROLLMENT_FILE).exists(),
            "the helper has not saved which pods are enrolled"
        );
        Ok(status)
    }

    /// Returns the error of the last attempt.
    fn maintain_program(&mut self) -> Option<String> {
        let bin_dir = &self.chain.bin_dir;
        let is_due = match &self.attempt {
            None => true,
            Some(Attempt { at, error: Some(_) }) => at.elapsed() >= RETRY_INTERVAL,
            Some(Attempt { at, error: None }) => {
                if at.elapsed() >= RETRY_INTERVAL && std::mem::take(&mut self.has_old_copies) {
                    // They only take space.
                    let _ = program::remove_old_copies(bin_dir);
                }
                // Another installer may have emptied the plugin folder.
                ![NAME, DROP_IN_NAME].iter().all(|name| program::is_installed(bin_dir, name))
            }
        };
        if is_due {
            let error = program::install(self.program, bin_dir).err().map(|error| format!("{error:#}"));
            error.iter().for_each(|error| warn!("cannot install the CNI plugin in {}: {error}", bin_dir.display()));
            self.attempt = Some(Attempt { at: Instant::now(), error });
        }
        self.attempt.as_ref()?.error.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use meshgate_testkit::poll::eventually_blocking;

    use super::*;
    use crate::cni::chain::tests::{FLANNEL, chain, configure, has_plugin};
    use crate::cni::program::tests::BROKEN;

    #[test]
    fn no_entry_stays_without_a_plugin() {
        let root = tempfile::tempdir().unwrap();
        let mut chain = chain(root.path());
        let path = configure(&chain, "10-a.conflist", FLANNEL);
        chain.maintain().unwrap();
        fs::remove_file(chain.bin_dir.join(DROP_IN_NAME)).unwrap();
        assert!(Installer::new(BROKEN, chain).maintain().unwrap_err().to_string().contains("program"));
        assert_eq!(fs::read_to_string(&path).unwrap(), FLANNEL);
        assert!(!path.with_file_name("pods").exists());
    }

    #[test]
    fn the_thread_repairs_the_installation_reports_it_and_leaves_it_behind() {
        let root = tempfile::tempdir().unwrap();
        let chain = chain(root.path());
        let (path, bin_dir) = (configure(&chain, "10-a.conflist", FLANNEL), chain.bin_dir.clone());
        let options = Options { cni_conf_dir: Some(chain.conf_dir), cni_bin_dir: Some(bin_dir.clone()) };
        let (report, status) = tokio::sync::watch::channel(PluginStatus::default());
        let installation = options.install_reporting(&chain.socket, root.path(), move |new| drop(report.send(new)));
        eventually_blocking("the state is missing", || status.borrow().detail.contains("which pods are enrolled"));
        fs::write(root.path().join(ENROLLMENT_FILE), "{}").unwrap();
        eventually_blocking("the plugin is chained", || status.borrow().state == PluginState::Chained);
        fs::write(&path, FLANNEL.replace("flannel", "calico")).unwrap();
        fs::remove_file(bin_dir.join(NAME)).unwrap();
        eventually_blocking("the plugin is back", || program::is_installed(&bin_dir, NAME) && has_plugin(&path));
        drop(installation);
        assert!(has_plugin(&path) && fs::read_to_string(&path).unwrap().contains("calico"));
        options.uninstall().unwrap();
        assert!(program::is_installed(&bin_dir, NAME) && !has_plugin(&path));
    }
}
