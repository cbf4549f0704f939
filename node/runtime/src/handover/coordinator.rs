//! Finds the other processes of this node, and moves the active role between them.
//!
//! The folder has the lock file and one Unix socket for each process, named after its generation. The role moves by
//! sending the locked descriptor, so the lock is free only when its holder has exited.

use std::collections::HashSet;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::Handover;
use super::message::{self, Flow, Message};
use super::shared::{Other, Shared};
use crate::drain::{Drain, Phase};
use crate::link::{self, Link, Received, TIMEOUT};

const LOCK_FILE: &str = "active";
/// How often a passive process checks whether it can have the active role.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a starting process waits for the others to respond. The watchdog ends one that hangs sooner.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Talks to the other processes of this node. See [`Coordinator::run`].
pub struct Coordinator {
    process: Arc<Process>,
    listener: UnixListener,
    socket_path: PathBuf,
    /// The processes that were running when this one started.
    earlier: Vec<(u8, Arc<Link>)>,
}

/// This process's side of all links.
struct Process {
    shared: Arc<Shared>,
    lock_path: PathBuf,
    /// The locked file, while this process is active.
    lock: Mutex<Option<OwnedFd>>,
}

impl Handover {
    /// Joins the processes that use `folder`, and inherits their sockets. This process is active at once if no other
    /// is. `generation` should be random; the next free one is used.
    ///
    /// # Errors
    /// The folder is not writable.
    pub async fn join(folder: &Path, generation: u8) -> io::Result<(Handover, Coordinator)> {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let (generation, listener) = listen(folder, generation)?;
        let shared = Arc::new(Shared::new(generation));
        let process =
            Process { shared: Arc::clone(&shared), lock_path: folder.join(LOCK_FILE), lock: Mutex::new(None) };
        let (mut earlier, since) = (Vec::new(), Instant::now());
        while !process.connect_all(folder, &mut earlier).await? {
            if since.elapsed() >= JOIN_TIMEOUT {
                warn!("another meshgate process of this node does not respond; starting without its sockets");
                break;
            }
            sleep(POLL_INTERVAL).await;
        }
        process.try_lock()?;
        let socket_path = socket_path(folder, generation);
        Ok((Handover(Some(shared)), Coordinator { process: Arc::new(process), listener, socket_path, earlier }))
    }
}

fn socket_path(folder: &Path, generation: u8) -> PathBuf {
    folder.join(format!("{generation}.sock"))
}

/// Reserves the first free generation from `first` on.
fn listen(folder: &Path, first: u8) -> io::Result<(u8, UnixListener)> {
    for generation in (0..=u8::MAX).map(|step| first.wrapping_add(step)) {
        match link::listen(&socket_path(folder, generation)) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => {}
            listener => return Ok((generation, listener?)),
        }
    }
    Err(io::Error::other("256 processes use this folder already"))
}

impl Coordinator {
    /// Serves the other processes until [`Phase::Cut`]. Call it once this process has opened its permanent sockets.
    ///
    /// A passive process takes the active role when `ready` resolves. After losing the role, it takes it back if the
    /// successor shuts down. Any process takes a role that is vacant, because someone has to read the UDP sockets.
    pub async fn run(mut self, ready: impl Future<Output = ()>, drain: Drain) {
        let mut links = JoinSet::new();
        for (generation, link) in std::mem::take(&mut self.earlier) {
            links.spawn(Arc::clone(&self.process).serve(generation, link, drain.clone()));
        }
        let accepting = async {
            loop {
                while links.try_join_next().is_some() {}
                match self.listener.accept().await {
                    Ok((stream, _)) => {
                        links.spawn(Arc::clone(&self.process).welcome(Link::new(stream), drain.clone()));
                    }
                    Err(_) => sleep(POLL_INTERVAL).await,
                }
            }
        };
        tokio::select! {
            () = accepting => {}
            () = self.process.compete(ready, &drain) => {}
            () = drain.reached(Phase::Cut) => {}
        }
    }
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        // The next process removes a file that is left over.
        let _ = fs::remove_file(&self.socket_path);
    }
}

impl Process {
    /// Connects to the processes that are not in `known` yet. Returns whether all of them responded.
    async fn connect_all(&self, folder: &Path, known: &mut Vec<(u8, Arc<Link>)>) -> io::Result<bool> {
        let mut complete = true;
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            let generation = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".sock")?.parse::<u8>().ok());
            let Some(generation) = generation else { continue };
            if generation == self.shared.generation || known.iter().any(|(other, _)| *other == generation) {
                continue;
            }
            match self.connect(&path).await {
                Ok(link) => known.push((generation, link)),
                // Its process was killed.
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => drop(fs::remove_file(&path)),
                Err(error) => {
                    debug!(generation, %error, "another process of this node did not respond");
                    complete = false;
                }
            }
        }
        Ok(complete)
    }

    async fn connect(&self, path: &Path) -> io::Result<Arc<Link>> {
        let link = Arc::new(Link::connect(path)?);
        link.send(&self.hello().encode(), &[]).await?;
        self.read_introduction(&link).await?;
        Ok(link)
    }

    /// Serves a process that has just started.
    async fn welcome(self: Arc<Self>, link: Link, drain: Drain) {
        let link = Arc::new(link);
        let Ok(generation) = self.read_introduction(&link).await else { return };
        let introducing = async {
            self.send_sockets(&link).await?;
            self.send_claims(&link).await?;
            link.send(&self.hello().encode(), &[]).await
        };
        match introducing.await {
            Ok(()) => self.serve(generation, link, drain).await,
            Err(_) => self.forget(generation, &link),
        }
    }

    fn hello(&self) -> Message<'static> {
        Message::Hello { generation: self.shared.generation, version: self.shared.state.lock().version }
    }

    /// Reads up to the other process's hello, and registers it. Returns its generation.
    async fn read_introduction(&self, link: &Arc<Link>) -> io::Result<u8> {
        let (mut buffer, mut claims) = (vec![0; message::MAX_LEN], HashSet::new());
        loop {
            let Received { length, mut descriptors } = timeout(TIMEOUT, link.receive(&mut buffer)).await??;
            match (Message::decode(&buffer[..length]), descriptors.pop()) {
                (Some(Message::Socket(position)), Some(socket)) => self.shared.state.lock().inherit(socket, position),
                (Some(Message::Claim(flows)), _) => claims.extend(flows),
                // That process has stopped waiting and connected again. Its later link may be registered already.
                (Some(Message::Hello { .. }), _) if link.has_ended() => return Err(ErrorKind::UnexpectedEof.into()),
                (Some(Message::Hello { generation, version }), _) => {
                    self.shared
                        .state
                        .lock()
                        .others
                        .insert(generation, Other { link: Arc::clone(link), claims, version });
                    return Ok(generation);
                }
                _ => {}
            }
        }
    }

    /// Handles another process's messages until it exits.
    async fn serve(self: Arc<Self>, generation: u8, link: Arc<Link>, drain: Drain) {
        let mut buffer = vec![0; message::MAX_LEN];
        while let Ok(Received { length, descriptors }) = link.receive(&mut buffer).await {
            let mut descriptors = descriptors.into_iter();
            match (Message::decode(&buffer[..length]), descriptors.next()) {
                (Some(Message::Transfer), Some(channel)) => self.shared.transfer(channel, descriptors.collect()),
                (Some(Message::Request { from }), _) if drain.phase() >= from => self.grant(&link).await,
                // After an error the other process asks again.
                (Some(Message::WantSockets), _) => drop(self.send_sockets(&link).await),
                (Some(Message::Grant), Some(lock)) => {
                    self.activate(lock);
                    info!("took over this node's sockets from another process");
                }
                (Some(message), descriptor) => self.record(generation, message, descriptor),
                (None, _) => {}
            }
        }
        self.forget(generation, &link);
    }

    fn record(&self, generation: u8, message: Message<'_>, descriptor: Option<OwnedFd>) {
        let mut state = self.shared.state.lock();
        let Some(other) = state.others.get_mut(&generation) else { return };
        match (message, descriptor) {
            (Message::Claim(flows), _) => other.claims.extend(flows),
            (Message::Release(flow), _) => drop(other.claims.remove(&flow)),
            (Message::ReleaseAll, _) => other.claims.clear(),
            (Message::Socket(position), Some(socket)) => state.inherit(socket, position),
            (Message::Datagram(position, Flow { local, client }, payload), _) => {
                if let Some(inbox) = state.inboxes.get(&(local, position)) {
                    // A full queue drops the datagram, as a full socket buffer would.
                    let _ = inbox.try_send(Some((client, payload.to_vec())));
                }
            }
            _ => {}
        }
    }

    fn forget(&self, generation: u8, link: &Arc<Link>) {
        let mut state = self.shared.state.lock();
        state.last_exit = Some(Instant::now().into_std());
        state.others.retain(|other, known| *other != generation || !Arc::ptr_eq(&known.link, link));
    }

    /// Gives the active role to the process at `link`, if this process has it.
    async fn grant(&self, link: &Link) {
        let Some(lock) = self.lock.lock().take() else { return };
        self.shared.set_active(false);
        let granting = async {
            // Listeners may have been opened since the introduction.
            self.send_sockets(link).await?;
            self.send_claims(link).await?;
            link.send(&Message::Grant.encode(), &[lock.as_fd()]).await
        };
        if let Err(error) = granting.await {
            warn!(%error, "cannot hand this node's sockets to the other process; this process keeps serving");
            return self.activate(lock);
        }
        drop(lock);
        info!("handed this node's sockets to another process");
        // Any of the others may be the active one later.
        for other in self.shared.links().iter().filter(|other| !std::ptr::eq(&***other, link)) {
            let _ = self.send_claims(other).await;
        }
    }

    async fn send_sockets(&self, link: &Link) -> io::Result<()> {
        let sockets: Vec<_> = self.shared.state.lock().offered.clone().into_iter().collect();
        for ((.., position), socket) in sockets {
            link.send(&Message::Socket(position).encode(), &[socket.as_fd()]).await?;
        }
        Ok(())
    }

    async fn send_claims(&self, link: &Link) -> io::Result<()> {
        if self.shared.is_active() {
            return Ok(());
        }
        let flows: Vec<Flow> = self.shared.state.lock().flows.keys().copied().collect();
        for flows in flows.chunks(message::MAX_FLOWS) {
            link.send(&Message::Claim(flows.to_vec()).encode(), &[]).await?;
        }
        Ok(())
    }

    /// Takes the active role whenever it is vacant, and asks for it whenever this process can serve the node better
    /// than the active one. Never returns.
    async fn compete(&self, ready: impl Future<Output = ()>, drain: &Drain) {
        let (mut ready, mut is_ready, mut has_served) = (pin!(ready), false, false);
        loop {
            if self.shared.is_active() {
                has_served = true;
                self.shared.becomes(false).await;
            }
            if self.try_lock().unwrap_or_default() {
                warn!("the process that served this node has exited; this one takes over");
                continue;
            }
            if drain.phase() == Phase::Serving {
                let from = match (has_served, is_ready) {
                    (true, _) => Phase::Lead,
                    (false, true) => Phase::Serving,
                    (false, false) => Phase::Draining,
                };
                self.shared.state.lock().broadcast(&Message::Request { from });
            }
            tokio::select! {
                () = &mut ready, if !is_ready && !has_served => is_ready = true,
                () = self.shared.becomes(true) => {}
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Becomes active if no process is.
    fn try_lock(&self) -> io::Result<bool> {
        let file = File::options().create(true).append(true).open(&self.lock_path)?;
        match file.try_lock() {
            Ok(()) => self.activate(file.into()),
            Err(TryLockError::WouldBlock) => return Ok(false),
            Err(TryLockError::Error(error)) => return Err(error),
        }
        Ok(true)
    }

    fn activate(&self, lock: OwnedFd) {
        *self.lock.lock() = Some(lock);
        self.shared.set_active(true);
        self.shared.state.lock().broadcast(&Message::ReleaseAll);
    }
}
