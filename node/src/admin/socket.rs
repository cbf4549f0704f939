//! The admin socket: a Unix socket in the run folder that only the peer's user and root can use.
//!
//! The socket is bound in a private temporary folder, given mode 0600 and then renamed to its path. So it is never
//! open to others, and it atomically replaces a stale file or the socket of the process that served the node before.

use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use meshgate_config::{Config, Role};
use meshgate_proto::admin as pb;
use meshgate_runtime::handover::Handover;
use parking_lot::Mutex;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;
use tracing::{debug, warn};

/// The longest path that a client can connect to: the size of `sun_path` without its final zero.
const MAX_PATH: usize = 107;

/// How often a failed bind is retried, and a bound socket is checked for having been removed.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failed accept, such as for lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// The problem before the first bind, and while another process serves the node.
const NOT_ACTIVE: &str = "this process does not serve the node yet; retry in a moment";

/// The admin socket of this peer. Clones share its state.
#[derive(Clone)]
pub(crate) struct AdminSocket {
    node: String,
    path: PathBuf,
    handover: Handover,
    /// Why the socket is not bound.
    problem: Arc<Mutex<Option<String>>>,
}

impl AdminSocket {
    /// Chooses the path. On Kubernetes a run folder has one gateway; elsewhere several peers may share it.
    pub(crate) fn new(config: &Config, handover: Handover) -> Self {
        let name = match config.kubernetes.is_some() && config.has(Role::Gateway) {
            true => "admin.sock".to_owned(),
            false => format!("admin-{}.sock", config.node),
        };
        AdminSocket::at(&config.node, config.run.join(name), handover)
    }

    fn at(node: &str, path: PathBuf, handover: Handover) -> Self {
        let path = std::path::absolute(&path).unwrap_or(path);
        AdminSocket {
            node: node.to_owned(),
            path,
            handover,
            problem: Arc::new(Mutex::new(Some(NOT_ACTIVE.to_owned()))),
        }
    }

    /// Where the socket is, or why there is none.
    pub(crate) fn describe(&self) -> pb::GetSocketResponse {
        let problem = self.problem.lock().clone();
        let path = if problem.is_none() { self.path.display().to_string() } else { String::new() };
        pb::GetSocketResponse { node: self.node.clone(), path, problem: problem.unwrap_or_default() }
    }

    /// The connections to the socket, which is bound whenever this process is the node's active one. The stream never
    /// fails or ends. Dropping it removes the socket.
    pub(crate) fn incoming(&self) -> impl Stream<Item = io::Result<UnixStream>> + Send + 'static + use<> {
        stream::unfold((self.clone(), None), |(socket, mut bound): (AdminSocket, Option<Bound>)| async move {
            let connection = socket.accept(&mut bound).await;
            Some((Ok(connection), (socket, bound)))
        })
    }

    async fn accept(&self, bound: &mut Option<Bound>) -> UnixStream {
        loop {
            if !self.handover.is_active() {
                *bound = None;
                *self.problem.lock() = Some(NOT_ACTIVE.to_owned());
                self.handover.active().await;
            }
            if !bound.as_ref().is_some_and(Bound::owns_path) {
                *bound = self.bind();
            }
            let Some(Bound { listener, .. }) = bound.as_ref() else {
                sleep(CHECK_INTERVAL).await;
                continue;
            };
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = self.handover.passive() => continue,
                () = sleep(CHECK_INTERVAL) => continue,
            };
            match accepted {
                Ok((connection, _)) if is_from_owner(&connection) => return connection,
                Ok(_) => debug!("refused a connection of another user to the admin socket"),
                Err(_) => sleep(ACCEPT_RETRY).await,
            }
        }
    }

    /// Binds the socket and records the outcome. A problem is logged once.
    fn bind(&self) -> Option<Bound> {
        let bound = Bound::new(&self.path, self.handover.clone());
        let problem = bound.as_ref().err().map(|error| format!("cannot listen on {}: {error}", self.path.display()));
        let before = std::mem::replace(&mut *self.problem.lock(), problem.clone());
        if let Some(problem) = problem.filter(|problem| Some(problem) != before.as_ref()) {
            warn!("no admin socket, so `meshctl tap` and `meshctl top` cannot use this peer: {problem}");
        }
        bound.ok()
    }
}

/// Whether the client runs as this peer's user or as root. This holds even if somebody widens the file's mode.
fn is_from_owner(connection: &UnixStream) -> bool {
    connection.peer_cred().is_ok_and(|client| [0, rustix::process::geteuid().as_raw()].contains(&client.uid()))
}

/// A listening socket and its file.
struct Bound {
    listener: UnixListener,
    path: PathBuf,
    /// The device and inode of the file.
    file: (u64, u64),
    handover: Handover,
}

fn file_at(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}

impl Bound {
    fn new(path: &Path, handover: Handover) -> io::Result<Self> {
        if path.as_os_str().len() > MAX_PATH {
            return Err(io::Error::other(format!(
                "the path is longer than {MAX_PATH} bytes; set a shorter `run` folder"
            )));
        }
        // With the socket's own name, this is shorter than `admin.sock`, so it fits the limit too.
        let private = path.with_file_name(format!(".{:06x}", rand::random::<u32>() >> 8));
        DirBuilder::new().mode(0o700).create(&private)?;
        let staged = private.join("s");
        let bound = UnixListener::bind(&staged).and_then(|listener| {
            fs::set_permissions(&staged, Permissions::from_mode(0o600))?;
            let file = file_at(&staged)?;
            fs::rename(&staged, path)?;
            Ok(Bound { listener, path: path.to_owned(), file, handover })
        });
        // A folder that is left behind does no harm.
        let _ = fs::remove_dir_all(&private);
        bound
    }

    fn owns_path(&self) -> bool {
        file_at(&self.path).is_ok_and(|file| file == self.file)
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        // A passive process leaves the path alone, because its successor may be replacing it right now.
        if self.handover.is_active() && self.owns_path() {
            // The next process replaces a file that is left behind.
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, StreamExt};

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[tokio::test]
    async fn the_socket_is_private_replaces_a_stale_file_and_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("admin.sock");
        drop(UnixListener::bind(&path).unwrap());
        let socket = AdminSocket::at("n1", path.clone(), Handover::default());
        let mut incoming = socket.incoming().boxed();
        assert!(incoming.next().now_or_never().is_none());
        assert_eq!(socket.describe().path, path.display().to_string());
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o600);
        assert_eq!(names(folder.path()), ["admin.sock"]);
        let _client = UnixStream::connect(&path).await.unwrap();
        incoming.next().await.unwrap().unwrap();
        drop(incoming);
        assert!(names(folder.path()).is_empty());
    }

    #[tokio::test]
    async fn a_process_does_not_remove_its_successors_socket() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("admin.sock");
        let [old, new] = [(); 2].map(|()| Bound::new(&path, Handover::default()).unwrap());
        drop(old);
        assert!(new.owns_path());
    }

    #[tokio::test]
    async fn a_path_that_cannot_be_bound_is_a_problem_but_no_error() {
        let folder = tempfile::tempdir().unwrap();
        let name = |length: usize| "a".repeat(length - folder.path().as_os_str().len() - 1);
        fs::create_dir(folder.path().join("folder")).unwrap();
        for (name, problem) in [
            (name(MAX_PATH), None),
            (name(MAX_PATH + 1), Some("set a shorter `run` folder")),
            ("absent/admin.sock".to_owned(), Some("No such file")),
            ("folder".to_owned(), Some("Is a directory")),
        ] {
            let socket = AdminSocket::at("n1", folder.path().join(name), Handover::default());
            assert!(socket.incoming().boxed().next().now_or_never().is_none());
            let described = socket.describe();
            assert_eq!(described.path.is_empty(), problem.is_some(), "{described:?}");
            assert!(described.problem.contains(problem.unwrap_or_default()), "{described:?}");
        }
        assert_eq!(names(folder.path()), ["folder"]);
    }
}
