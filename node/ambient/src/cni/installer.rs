//! Keeps the plugin installed on the node while the helper runs, and uninstalls it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tracing::{error, info};

use super::program::{self, Program};
use super::{NAME, conflist, files};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// After a failure to copy or run the program.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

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
    /// The thread cannot start, or the program's libraries cannot be listed. Later problems are logged and retried.
    pub fn install(&self, socket: &Path, state_dir: &Path) -> Result<Option<Installation>> {
        let (Some(conf_dir), Some(bin_dir)) = (&self.cni_conf_dir, &self.cni_bin_dir) else { return Ok(None) };
        let absolute = |path: &Path| std::path::absolute(path).map(|path| path.to_string_lossy().into_owned());
        let installer = Installer {
            program: Program::at(&std::env::current_exe()?)?,
            conf_dir: conf_dir.clone(),
            bin_dir: bin_dir.clone(),
            entry: json!({"type": NAME, "socket": absolute(socket)?, "stateDir": absolute(state_dir)?}),
        };
        let (stop, stopped) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("cni-installer".into()).spawn(move || installer.run(&stopped))?;
        Ok(Some(Installation { stop, thread: Some(thread) }))
    }

    /// Restores the CNI configuration, then removes the plugin. Drop the [`Installation`] first.
    ///
    /// # Errors
    /// A file cannot be changed. If it is a configuration, the plugin stays, so that pods can still start.
    pub fn uninstall(&self) -> Result<()> {
        let (Some(conf_dir), Some(bin_dir)) = (&self.cni_conf_dir, &self.cni_bin_dir) else { return Ok(()) };
        remove_entries(conf_dir)?;
        program::uninstall(bin_dir).with_context(|| format!("cannot remove the CNI plugin from {}", bin_dir.display()))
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
    program: Program,
    conf_dir: PathBuf,
    bin_dir: PathBuf,
    /// The plugin's entry in the configuration.
    entry: Value,
}

impl Installer {
    fn run(&self, stopped: &mpsc::Receiver<()>) {
        let sleep = |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        loop {
            if let Err(error) = self.install_program() {
                error!("cannot install the CNI plugin in {}: {error:#}", self.bin_dir.display());
                if program::is_installed(&self.bin_dir) {
                    // The earlier version still protects new pods, as long as it is configured.
                    ChangeLog::default().record(self.add_entry(), &self.conf_dir);
                }
                if sleep(RETRY_INTERVAL) {
                    continue;
                }
                return;
            }
            let mut log = ChangeLog::default();
            loop {
                log.record(self.add_entry(), &self.conf_dir);
                if !sleep(POLL_INTERVAL) {
                    return;
                }
                // Another installer may have emptied the plugin folder.
                if !program::is_installed(&self.bin_dir) {
                    break;
                }
            }
        }
    }

    fn install_program(&self) -> Result<()> {
        let result = self.program.install(&self.bin_dir);
        if result.is_err() && !program::is_installed(&self.bin_dir) {
            // An entry without its plugin stops every pod.
            remove_entries(&self.conf_dir)?;
        }
        result
    }

    /// Adds the plugin to the configuration that the runtime uses. Returns that file, if there is one.
    fn add_entry(&self) -> Result<Option<PathBuf>> {
        let Some(path) = configurations(&self.conf_dir)?.into_iter().min() else { return Ok(None) };
        self.add_entry_to(&path).with_context(|| format!("cannot add the CNI plugin to {}", path.display()))?;
        Ok(Some(path))
    }

    fn add_entry_to(&self, path: &Path) -> Result<()> {
        ensure!(is_list(path), "it configures a single plugin, and only a .conflist can have a chain");
        let old = fs::read_to_string(path)?;
        let list: Value = serde_json::from_str(&old)?;
        conflist::check_versions(&list)?;
        // An entry for a plugin that the runtime cannot find would stop every pod.
        let network = list["plugins"][0]["type"].as_str().context("its first plugin has no `type`")?;
        ensure!(
            fs::symlink_metadata(self.bin_dir.join(network)).is_ok(),
            "its plugin {network:?} is not in {}, so the container runtime seems to use another folder of plugins",
            self.bin_dir.display()
        );
        let new = conflist::with_plugin(&old, &self.entry)?;
        if new != old {
            files::edit(path, &old, &new)?;
            info!(file = %path.display(), "added the CNI plugin");
        }
        Ok(())
    }
}

/// Logs the state of the configuration when it changes.
#[derive(Default)]
struct ChangeLog(Option<Result<Option<PathBuf>, String>>);

impl ChangeLog {
    fn record(&mut self, state: Result<Option<PathBuf>>, conf_dir: &Path) {
        let state = state.map_err(|error| format!("{error:#}"));
        if self.0.as_ref() == Some(&state) {
            return;
        }
        match self.0.insert(state) {
            Ok(Some(file)) => info!(file = %file.display(), "the CNI plugin protects new pods"),
            Ok(None) => info!(folder = %conf_dir.display(), "waiting for the pod network's CNI configuration"),
            Err(problem) => error!("new pods start unprotected: {problem}"),
        }
    }
}

/// Removes the plugin from all configurations, because another one may have been the first before.
fn remove_entries(conf_dir: &Path) -> Result<()> {
    for path in configurations(conf_dir)?.into_iter().filter(|path| is_list(path) && path.exists()) {
        remove_entry(&path).with_context(|| format!("cannot remove the CNI plugin from {}", path.display()))?;
    }
    Ok(())
}

fn remove_entry(path: &Path) -> Result<()> {
    let old = fs::read(path)?;
    // A file that never had the plugin may be malformed.
    if String::from_utf8_lossy(&old).contains(NAME) {
        let old = String::from_utf8(old)?;
        files::edit(path, &old, &conflist::without_plugin(&old)?)?;
    }
    Ok(())
}

/// The files of `conf_dir` that the runtime takes for configurations.
fn configurations(conf_dir: &Path) -> Result<Vec<PathBuf>> {
    let paths: io::Result<Vec<PathBuf>> =
        fs::read_dir(conf_dir).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths = match paths {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        paths => paths.with_context(|| format!("cannot read {}", conf_dir.display()))?,
    };
    let is_single = |path: &Path| path.extension().is_some_and(|end| end == "conf" || end == "json");
    paths.retain(|path| (is_list(path) || is_single(path)) && !path.is_dir());
    Ok(paths)
}

fn is_list(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "conflist")
}

#[cfg(test)]
mod tests {

    use meshgate_testkit::poll::eventually_blocking;

    use super::*;
    use crate::cni::program::tests::{broken, unless_busy, working};

    const FLANNEL: &str = "{\n  \"cniVersion\": \"0.3.1\",\n  \"plugins\": [\n    {\"type\": \"flannel\"}\n  ]\n}\n";

    fn installer(root: &Path, program: Program) -> Installer {
        let (conf_dir, bin_dir) = (root.join("net.d"), root.join("bin"));
        [&conf_dir, &bin_dir].iter().for_each(|folder| fs::create_dir_all(folder).unwrap());
        ["flannel", "calico"].iter().for_each(|network| fs::write(bin_dir.join(network), "").unwrap());
        Installer { program, conf_dir, bin_dir, entry: json!({"type": NAME}) }
    }

    fn configure(installer: &Installer, name: &str, text: &str) -> PathBuf {
        let path = installer.conf_dir.join(name);
        fs::write(&path, text).unwrap();
        path
    }

    fn has_plugin(path: &Path) -> bool {
        fs::read_to_string(path).unwrap().contains(NAME)
    }

    #[test]
    fn only_the_first_configuration_changes_and_an_uninstall_restores_all() {
        let root = tempfile::tempdir().unwrap();
        let installer = installer(root.path(), working(root.path(), 1));
        unless_busy(|| installer.install_program()).unwrap();
        assert_eq!(installer.add_entry().unwrap(), None);
        configure(&installer, "00-kubeconfig", "not a configuration");
        configure(&installer, "99-broken.conflist", "{");
        let [second, third] = ["20-b.conflist", "30-c.conflist"].map(|name| configure(&installer, name, FLANNEL));
        assert_eq!(installer.add_entry().unwrap().as_ref(), Some(&second));
        let first = configure(&installer, "10-a.conflist", FLANNEL);
        installer.add_entry().unwrap();
        assert_eq!([&first, &second, &third].map(|path| has_plugin(path)), [true, true, false]);

        let Installer { conf_dir, bin_dir, .. } = installer;
        let options = Options { cni_conf_dir: Some(conf_dir.clone()), cni_bin_dir: Some(bin_dir.clone()) };
        options.uninstall().unwrap();
        options.uninstall().unwrap();
        assert_eq!([first, second, third].map(|path| fs::read_to_string(path).unwrap()), [FLANNEL; 3]);
        assert_eq!([&conf_dir, &bin_dir].map(|folder| fs::read_dir(folder).unwrap().count()), [5, 3]);
        assert_eq!(fs::read_to_string(bin_dir.join(NAME)).unwrap(), "#!/bin/true\n");
    }

    #[test]
    fn a_single_plugin_or_an_incomplete_file_is_left_alone() {
        let single = r#"{"cniVersion": "0.3.1", "type": "multus"}"#;
        for (name, text) in [("00-a.conf", single), ("00-a.json", single), ("00-a.conflist", &FLANNEL[..30])] {
            let root = tempfile::tempdir().unwrap();
            let installer = installer(root.path(), working(root.path(), 1));
            let (first, second) = (configure(&installer, name, text), configure(&installer, "10-b.conflist", FLANNEL));
            assert!(installer.add_entry().unwrap_err().to_string().contains(name));
            assert_eq!([first, second].map(|path| fs::read_to_string(path).unwrap()), [text, FLANNEL]);
        }
    }

    #[test]
    fn no_entry_is_added_for_a_folder_that_the_runtime_does_not_use() {
        let root = tempfile::tempdir().unwrap();
        let installer = installer(root.path(), working(root.path(), 1));
        let path = configure(&installer, "10-a.conflist", &FLANNEL.replace("flannel", "elsewhere"));
        assert!(format!("{:#}", installer.add_entry().unwrap_err()).contains("another folder of plugins"));
        assert!(!has_plugin(&path));
    }

    #[test]
    fn no_entry_stays_without_a_plugin() {
        let root = tempfile::tempdir().unwrap();
        let installer = installer(root.path(), broken(root.path()));
        let path = configure(&installer, "10-a.conflist", &conflist::with_plugin(FLANNEL, &installer.entry).unwrap());
        assert!(installer.install_program().is_err());
        assert_eq!(fs::read_to_string(path).unwrap(), FLANNEL);
    }

    #[test]
    fn the_thread_repairs_the_installation_and_leaves_it_behind() {
        let root = tempfile::tempdir().unwrap();
        let installer = installer(root.path(), working(root.path(), 1));
        let (path, bin_dir) = (installer.conf_dir.join("10-a.conflist"), installer.bin_dir.clone());
        let (stop, stopped) = mpsc::sync_channel(1);
        let installation = Installation { stop, thread: Some(thread::spawn(move || installer.run(&stopped))) };
        eventually_blocking("the plugin is installed", || program::is_installed(&bin_dir));
        for network in ["flannel", "calico"] {
            fs::write(&path, FLANNEL.replace("flannel", network)).unwrap();
            eventually_blocking("the plugin is installed", || has_plugin(&path));
            assert!(fs::read_to_string(&path).unwrap().contains(network));
        }
        fs::remove_file(bin_dir.join(NAME)).unwrap();
        eventually_blocking("the plugin is installed", || program::is_installed(&bin_dir) && has_plugin(&path));
        drop(installation);
        assert!(program::is_installed(&bin_dir) && has_plugin(&path));
    }
}
