//! The CNI plugin's request to the helper.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::cni::plugin::request::NewPod;

/// Asks the helper to set up the network namespace of a starting pod. Only root may do that.
#[derive(Clone, Debug)]
pub struct Prepare {
    /// The pod's Kubernetes namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The file of its network namespace. The helper may see that file at another path.
    pub netns: PathBuf,
}

impl Prepare {
    /// Blocks until the pod's rules are in place.
    ///
    /// # Errors
    /// The helper is not running, does not respond, or cannot set up the namespace.
    pub fn send(&self, socket: &Path, timeout: Duration) -> io::Result<()> {
        let Prepare { namespace, name, netns } = self;
        NewPod { namespace, name, netns, uid: None, interface: None, addresses: Vec::new() }.prepare(socket, timeout)
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use super::*;

    #[test]
    fn an_absent_or_silent_helper_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let socket = folder.path().join("helper.sock");
        let prepare = Prepare { namespace: "shop".into(), name: "cart".into(), netns: folder.path().into() };
        let send = |timeout| prepare.send(&socket, timeout).unwrap_err().kind();
        assert_eq!(send(Duration::from_secs(60)), ErrorKind::NotFound);
        let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
        assert_eq!(send(Duration::from_millis(10)), ErrorKind::TimedOut);
    }
}
