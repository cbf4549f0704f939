//! The file in which the helper keeps the peer's last state. It gives a starting pod its mode while the peer is down,
//! and after a reboot.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use meshgate_core::snapshot::MeshMode;

use crate::cni::files;
use crate::cni::plugin::ENROLLMENT_FILE as FILE;
use crate::network::PodRules;
use crate::protocol::{Mode, State, mode_of, pod_name};

/// Which pods are enrolled. By default, none is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Enrollment(pub(crate) Arc<State>);

impl Enrollment {
    /// Reads the file in the helper's state folder. If there is none, no pod is enrolled.
    ///
    /// # Errors
    /// The file is unreadable or malformed. The message names it.
    pub fn read(state_dir: &Path) -> io::Result<Enrollment> {
        let path = state_dir.join(FILE);
        match fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Ok(state) => Ok(Enrollment(Arc::new(state))),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Enrollment::default()),
            Err(error) => Err(io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))),
        }
    }

    /// The mode that a pod starts with.
    pub fn mode(&self, namespace: &str, name: &str) -> MeshMode {
        mode_of(self.rules(namespace, name).as_ref())
    }

    /// The rules that a pod starts with, if it is enrolled.
    pub(crate) fn rules(&self, namespace: &str, name: &str) -> Option<PodRules> {
        // A pod that has run before gets a new network namespace after a reboot.
        if let Some(pod) = self.0.pods.get(&pod_name(namespace, name)) {
            return pod.rules.clone();
        }
        let modes = self.0.namespaces.get(namespace)?;
        let mode = *modes.starting.get(name).unwrap_or(&modes.mode);
        (mode != Mode::Off).then(|| PodRules { strict: mode == Mode::Strict, ..PodRules::default() })
    }

    /// Replaces the file, so that a reader or a crash finds either the old or the new one.
    pub(crate) fn write(&self, state_dir: &Path) -> io::Result<()> {
        files::write(&state_dir.join(FILE), &serde_json::to_vec(&self.0)?, files::READABLE)
    }

    /// Removes the file, if there is one.
    pub(crate) fn remove(state_dir: &Path) -> io::Result<()> {
        match fs::remove_file(state_dir.join(FILE)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::{DesiredPod, NamespaceModes};

    #[test]
    fn a_pods_own_mode_wins_over_that_of_its_namespace() {
        let strict = Some(PodRules { strict: true, ..PodRules::default() });
        let shop =
            NamespaceModes { mode: Mode::Permissive, starting: [("job".to_owned(), Mode::Off)].into(), egress: None };
        let state = State {
            pods: [("web/db".to_owned(), DesiredPod { rules: strict, ..DesiredPod::default() })].into(),
            namespaces: [("shop".to_owned(), shop)].into(),
            ..State::default()
        };
        let folder = tempfile::tempdir().unwrap();
        Enrollment(Arc::new(state)).write(folder.path()).unwrap();
        let enrollment = Enrollment::read(folder.path()).unwrap();
        let pods = [("shop", "cart"), ("shop", "job"), ("web", "db"), ("web", "other")];
        let modes = pods.map(|(namespace, name)| enrollment.mode(namespace, name));
        assert_eq!(modes, [MeshMode::Permissive, MeshMode::Off, MeshMode::Strict, MeshMode::Off]);
    }

    #[test]
    fn a_missing_file_enrolls_nothing_and_a_malformed_one_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Enrollment::read(folder.path()).unwrap(), Enrollment::default());
        fs::write(folder.path().join(FILE), "{").unwrap();
        assert!(Enrollment::read(folder.path()).unwrap_err().to_string().contains(FILE));
    }
}
