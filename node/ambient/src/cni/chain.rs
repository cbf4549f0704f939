//! Makes the container runtime call the plugin, by two ways at once.
//!
//! A drop-in file in the folder of the network outlasts the pod network's rewrites, but only new runtimes read it. An
//! entry in the pod network's own list works with all, and is no longer restored once the drop-in is known to work.

use std::collections::VecDeque;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tracing::info;

use super::plugin::{NAME, call_record};
use super::program::DROP_IN_NAME;
use super::{conflist, files, program};
use crate::node_status::{PluginState, PluginStatus};

const DROP_IN_FILE: &str = "meshgate.conf";

/// This many edits within [`EDIT_WINDOW`] show that another program undoes them.
const MAX_EDITS: usize = 5;
const EDIT_WINDOW: Duration = Duration::from_secs(10);
/// The pause until the next edit then.
const EDIT_BACKOFF: Duration = Duration::from_secs(300);
/// An edit counts once it has lasted this long.
const SETTLE_TIME: Duration = Duration::from_millis(500);

const MULTUS: [&str; 2] = ["multus", "multus-shim"];
const SINGLE_PLUGIN: &str = "it configures a single plugin, and only a .conflist can have a chain";

pub(super) struct Chain {
    pub conf_dir: PathBuf,
    pub bin_dir: PathBuf,
    /// The helper's socket and state folder, on the node.
    pub socket: PathBuf,
    pub state_dir: PathBuf,
    /// See [`files::is_volatile`].
    pub is_volatile: bool,
    /// The times of the latest edits, oldest first.
    pub edits: VecDeque<Instant>,
}

impl Chain {
    /// Repairs the configuration that the runtime uses.
    pub(super) fn maintain(&mut self) -> Result<PluginStatus> {
        let all = configurations(&self.conf_dir)?;
        let Some(first) = all.first() else { bail!("the pod network has written no CNI configuration yet") };
        let status = if is_list(first) { self.join_list(first) } else { self.join_multus(first, &all) };
        status.with_context(|| format!("cannot add the plugin to {}", name_of(first)))
    }

    /// Changes when a file that [`Chain::maintain`] depends on is written, added or removed. It reads none of them.
    pub(super) fn stamp(&self) -> Vec<Option<SystemTime>> {
        let folders = [&self.conf_dir, &self.bin_dir, &self.state_dir].map(PathBuf::clone);
        let paths = contents(&self.conf_dir).unwrap_or_default().into_iter().chain(folders);
        let paths = paths.chain(self.socket.parent().map(Path::to_owned));
        paths.map(|path| fs::metadata(path).and_then(|file| file.modified()).ok()).collect()
    }

    fn join_list(&mut self, path: &Path) -> Result<PluginStatus> {
        let text = fs::read_to_string(path)?;
        let list = self.parse_list(&text)?;
        let network = list["name"].as_str().unwrap_or_default();
        let record = call_record(&self.socket, network);
        let Some(record) = record.filter(|_| program::is_installed(&self.bin_dir, DROP_IN_NAME)) else {
            return self.add_entry(path, &text);
        };
        self.write_drop_in(network).context("cannot write the drop-in file")?;
        // libcni also takes a string for it.
        let has_drop_in = !list["loadOnlyInlinedPlugins"].to_string().trim_matches('"').eq_ignore_ascii_case("true");
        let file = format!("{network}/{DROP_IN_FILE}");
        let status = match has_drop_in && record.exists() {
            true if self.is_volatile => PluginStatus::new(PluginState::Chained, format!("a reboot may remove {file}")),
            true => PluginStatus::new(PluginState::Durable, file),
            false => self.add_entry(path, &text)?,
        };
        Ok(PluginStatus { has_drop_in, ..status })
    }

    /// Joins the default network of Multus, which reads no drop-in files.
    fn join_multus(&mut self, path: &Path, all: &[PathBuf]) -> Result<PluginStatus> {
        let text = fs::read_to_string(path)?;
        let config: Value = serde_json::from_str(&text)?;
        ensure!(MULTUS.iter().any(|name| config["type"] == *name), SINGLE_PLUGIN);
        let copy = &config["delegates"][0];
        if !copy.is_null() {
            ensure!(copy["plugins"].is_array(), "its default network is a single plugin, which cannot have a chain");
            self.check(copy)?;
            ensure!(program::is_installed(&self.bin_dir, DROP_IN_NAME), "the plugin's program is not installed");
            return self.add_entry(path, &text);
        }
        let wanted = config["clusterNetwork"].as_str().unwrap_or_default();
        let default = all.iter().find(|file| file.file_name() == Path::new(wanted).file_name());
        let default = default.with_context(|| format!("its default network {wanted:?} is no file in this folder"))?;
        ensure!(
            is_list(default),
            "its default network {} is a single plugin, which cannot have a chain",
            name_of(default)
        );
        let text = fs::read_to_string(default).with_context(|| name_of(default))?;
        self.parse_list(&text).and_then(|_| self.add_entry(default, &text)).with_context(|| name_of(default))
    }

    fn parse_list(&self, text: &str) -> Result<Value> {
        let list = serde_json::from_str(text)?;
        self.check(&list).map(|()| list)
    }

    /// An entry for a plugin that the runtime cannot find or call would stop every pod.
    fn check(&self, list: &Value) -> Result<()> {
        conflist::check_versions(list)?;
        let network = list["plugins"][0]["type"].as_str().context("its first plugin has no `type`")?;
        ensure!(
            fs::symlink_metadata(self.bin_dir.join(network)).is_ok(),
            "its plugin {network:?} is not in --cni-bin-dir, so the container runtime seems to use another folder of plugins"
        );
        Ok(())
    }

    fn entry(&self, name: &str) -> Value {
        json!({"type": name, "socket": self.socket.to_string_lossy(), "stateDir": self.state_dir.to_string_lossy()})
    }

    fn write_drop_in(&self, network: &str) -> io::Result<()> {
        let mut entry = self.entry(DROP_IN_NAME);
        entry["dropIn"] = true.into();
        let (folder, text) = (self.conf_dir.join(network), entry.to_string());
        let path = folder.join(DROP_IN_FILE);
        if fs::read_to_string(&path).is_ok_and(|present| present == text) {
            return Ok(());
        }
        fs::create_dir_all(&folder)?;
        files::sync_parent(&folder)?;
        files::write(&path, text.as_bytes(), files::READABLE)?;
        files::signal_change(&self.conf_dir)
    }

    fn add_entry(&mut self, path: &Path, old: &str) -> Result<PluginStatus> {
        let new = conflist::with_plugin(old, &self.entry(if is_list(path) { NAME } else { DROP_IN_NAME }))?;
        let missing = |why: &str| Ok(PluginStatus::new(PluginState::Missing, format!("{} {why}", name_of(path))));
        if new != old && self.is_backing_off() {
            return missing(
                "is restored by the pod network whenever the plugin is added, as with Cilium's cni.exclusive",
            );
        }
        if new != old {
            files::edit(path, old, &new)?;
            info!(file = %path.display(), "added the CNI plugin");
            self.edits.drain(..self.edits.len().saturating_sub(MAX_EDITS - 1));
            self.edits.push_back(Instant::now());
        }
        if self.edits.back().is_some_and(|edit| edit.elapsed() < SETTLE_TIME) {
            return missing("has only just got the plugin");
        }
        Ok(PluginStatus::new(PluginState::Chained, name_of(path)))
    }

    fn is_backing_off(&self) -> bool {
        let (Some(first), Some(last)) = (self.edits.front(), self.edits.back()) else { return false };
        self.edits.len() == MAX_EDITS && *last - *first < EDIT_WINDOW && last.elapsed() < EDIT_BACKOFF
    }
}

/// Removes the plugin from all configurations, because another one may have been the first before.
pub(super) fn remove_entries(conf_dir: &Path) -> Result<()> {
    remove_entries_if(conf_dir, |_| true)
}

fn remove_entries_if(conf_dir: &Path, is_wanted: fn(&Path) -> bool) -> Result<()> {
    for path in configurations(conf_dir)?.into_iter().filter(|path| is_wanted(path) && path.exists()) {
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

/// Removes what names [`DROP_IN_NAME`]: the entry in the file of Multus, and the drop-in files with their empty folders.
pub(super) fn remove_drop_ins(conf_dir: &Path) -> Result<()> {
    remove_entries_if(conf_dir, |path| !is_list(path))?;
    for folder in contents(conf_dir)?.into_iter().filter(|folder| folder.join(DROP_IN_FILE).exists()) {
        let path = folder.join(DROP_IN_FILE);
        fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
        let _ = fs::remove_dir(folder);
        files::signal_change(conf_dir)?;
    }
    Ok(())
}

/// The files of `conf_dir` that the runtime takes for configurations, sorted.
fn configurations(conf_dir: &Path) -> Result<Vec<PathBuf>> {
    let is_single = |path: &Path| path.extension().is_some_and(|end| end == "conf" || end == "json");
    let mut paths = contents(conf_dir)?;
    paths.retain(|path| (is_list(path) || is_single(path)) && !path.is_dir());
    paths.sort();
    Ok(paths)
}

fn contents(folder: &Path) -> Result<Vec<PathBuf>> {
    match fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        paths => paths.with_context(|| format!("cannot read {}", folder.display())),
    }
}

fn is_list(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "conflist")
}

/// The helper sees the folder at another path than the node does.
fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::cni) const FLANNEL: &str =
        "{\n  \"name\": \"pods\", \"cniVersion\": \"0.3.1\",\n  \"plugins\": [\n    {\"type\": \"flannel\"}\n  ]\n}\n";

    pub(in crate::cni) fn chain(root: &Path) -> Chain {
        let (conf_dir, bin_dir) = (root.join("net.d"), root.join("bin"));
        [&conf_dir, &bin_dir].iter().for_each(|folder| fs::create_dir_all(folder).unwrap());
        for name in ["flannel", "calico", DROP_IN_NAME] {
            fs::write(bin_dir.join(name), "a program of some length").unwrap();
        }
        Chain {
            conf_dir,
            bin_dir,
            socket: root.join("helper.sock"),
            state_dir: root.to_owned(),
            is_volatile: false,
            edits: VecDeque::new(),
        }
    }

    pub(in crate::cni) fn configure(chain: &Chain, name: &str, text: &str) -> PathBuf {
        let path = chain.conf_dir.join(name);
        fs::write(&path, text).unwrap();
        path
    }

    pub(in crate::cni) fn has_plugin(path: &Path) -> bool {
        fs::read_to_string(path).unwrap().contains(NAME)
    }

    /// The state once the last edit has lasted.
    fn settled(chain: &mut Chain) -> PluginState {
        chain.maintain().unwrap();
        chain.edits.iter_mut().for_each(|edit| *edit -= SETTLE_TIME);
        chain.maintain().unwrap().state
    }

    #[test]
    fn only_the_first_configuration_changes_and_a_removal_restores_all() {
        let root = tempfile::tempdir().unwrap();
        let mut chain = chain(root.path());
        assert!(chain.maintain().is_err());
        configure(&chain, "00-kubeconfig", "not a configuration");
        configure(&chain, "99-broken.conflist", "{");
        let [second, third] = ["20-b.conflist", "30-c.conflist"].map(|name| configure(&chain, name, FLANNEL));
        assert_eq!(settled(&mut chain), PluginState::Chained);
        let first = configure(&chain, "10-a.conflist", FLANNEL);
        chain.maintain().unwrap();
        assert_eq!([&first, &second, &third].map(|path| has_plugin(path)), [true, true, false]);
        assert!(has_plugin(&chain.conf_dir.join("pods/meshgate.conf")));

        for _ in 0..2 {
            remove_entries(&chain.conf_dir).and_then(|()| remove_drop_ins(&chain.conf_dir)).unwrap();
        }
        assert_eq!([first, second, third].map(|path| fs::read_to_string(path).unwrap()), [FLANNEL; 3]);
        assert_eq!(contents(&chain.conf_dir).unwrap().len(), 5);
    }

    #[test]
    fn a_list_that_is_always_restored_is_left_alone_and_a_called_drop_in_makes_up_for_it() {
        let root = tempfile::tempdir().unwrap();
        let mut chain = chain(root.path());
        let mut edits = 0;
        for _ in 0..3 * MAX_EDITS {
            let path = configure(&chain, "05-cilium.conflist", FLANNEL);
            let status = chain.maintain().unwrap();
            assert_eq!((status.state, status.has_drop_in), (PluginState::Missing, true));
            edits += usize::from(has_plugin(&path));
        }
        assert_eq!(edits, MAX_EDITS);
        fs::write(call_record(&chain.socket, "pods").unwrap(), "").unwrap();
        assert_eq!(chain.maintain().unwrap().state, PluginState::Durable);
        chain.is_volatile = true;
        assert_eq!(chain.maintain().unwrap().state, PluginState::Chained);
        configure(&chain, "05-cilium.conflist", &FLANNEL.replacen('{', r#"{"loadOnlyInlinedPlugins": "True","#, 1));
        assert!(!chain.maintain().unwrap().has_drop_in);
        configure(&chain, "05-cilium.conflist", &FLANNEL.replace("pods", "renamed"));
        assert_eq!(chain.maintain().unwrap().state, PluginState::Missing);
    }

    #[test]
    fn the_default_network_of_multus_gets_the_plugin() {
        let thick = r#"{"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/20-b.conflist"}"#.to_owned();
        let thin = format!(r#"{{"type": "multus", "delegates": [{FLANNEL}]}}"#);
        for (text, changed) in [(thick, [false, false, true]), (thin, [true, false, false])] {
            let root = tempfile::tempdir().unwrap();
            let mut chain = chain(root.path());
            let files = [("00-multus.conf", text.as_str()), ("10-a.conflist", FLANNEL), ("20-b.conflist", FLANNEL)];
            let paths = files.map(|(name, text)| configure(&chain, name, text));
            assert_eq!(settled(&mut chain), PluginState::Chained);
            assert_eq!(paths.each_ref().map(|path| has_plugin(path)), changed);
            assert!(
                !fs::read_to_string(&paths[0]).unwrap().contains("\"meshgate-cni\""),
                "0.2.0 would break that program"
            );
            remove_entries(&chain.conf_dir).unwrap();
            assert_eq!(paths.map(|path| fs::read_to_string(path).unwrap()), files.map(|(_, text)| text));
        }
    }

    #[test]
    fn a_configuration_that_cannot_have_the_plugin_is_named_and_left_alone() {
        for (name, text, cause) in [
            ("00-a.conf", r#"{"type": "ovn"}"#, "single plugin"),
            ("00-a.json", r#"{"type": "multus", "delegates": [{"type": "ovn"}]}"#, "single plugin"),
            ("00-a.conf", r#"{"type": "multus", "clusterNetwork": "by-name"}"#, "no file"),
            ("00-a.conflist", &FLANNEL[..30], "EOF"),
            ("00-a.conflist", &FLANNEL.replace("flannel", "elsewhere"), "another folder of plugins"),
        ] {
            let root = tempfile::tempdir().unwrap();
            let mut chain = chain(root.path());
            let paths = [configure(&chain, name, text), configure(&chain, "10-b.conflist", FLANNEL)];
            let error = format!("{:#}", chain.maintain().unwrap_err());
            assert!(error.contains(name) && error.contains(cause), "{error}");
            assert_eq!(paths.map(|path| fs::read_to_string(path).unwrap()), [text, FLANNEL]);
            assert_eq!(contents(&chain.conf_dir).unwrap().len(), 2);
        }
    }
}
