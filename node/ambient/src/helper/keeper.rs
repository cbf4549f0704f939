//! Keeps a copy of the sockets of a peer's connections, and gives them to the next peer after a crash.
//!
//! It reads neither the sockets nor the journal. Closing the last copy of a socket resets its connection.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread::sleep;
use std::time::{Duration, Instant};

use meshgate_runtime::link::{self, Received};
use meshgate_runtime::migration::keeper::{MAX_LENGTH, Message};
use parking_lot::Mutex;
use rustix::net::RecvFlags;
use rustix::process::{Resource, getrlimit};
use tracing::{debug, warn};

use super::namespace::pod_namespace_of;
use super::shared::Shared;
use crate::protocol::NamespaceId;

/// The pause after a burst of messages. Sockets are safe while they wait, and the helper wakes less often.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// How often a dead peer's connections are checked, and looked for.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time after a crash until pods are checked. Most peers are back by then, and the checks would slow their recovery.
const POD_CHECK_DELAY: Duration = Duration::from_secs(2);
/// The longest that a peer can have them kept.
const MAX_HOLD: Duration = Duration::from_secs(3600);
/// The open files that are left for the helper's other work.
const RESERVED_FILES: u64 = 2048;

pub(super) struct Keeper {
    shared: Arc<Shared>,
    /// What dead peers have left, by their client's number.
    orphans: Mutex<HashMap<u64, Store>>,
    /// The client that gets them.
    recovering: AtomicU64,
}

/// What one peer has given.
struct Store {
    journal: OwnedFd,
    connections: HashMap<u64, Connection>,
    hold: Duration,
    began: Instant,
    /// Set once the peer has died.
    uptime: Duration,
    /// The client that is recovering the connections.
    sent_to: Option<u64>,
}

struct Connection {
    state: Box<[u8]>,
    sockets: Vec<OwnedFd>,
    /// Those of the sockets that are inside pods. They are looked up only once the peer has died.
    namespaces: Option<Vec<NamespaceId>>,
}

impl Keeper {
    pub(super) fn new(shared: Arc<Shared>) -> Keeper {
        Keeper { shared, orphans: Mutex::default(), recovering: AtomicU64::new(u64::MAX) }
    }

    /// Serves one peer, and afterwards what it has left.
    pub(super) fn serve(&self, client: u64, socket: UnixStream) {
        let mut store = None;
        let ended = self.converse(client, &socket, &mut store);
        drop(socket);
        self.orphans
            .lock()
            .values_mut()
            .for_each(|orphans| orphans.sent_to = orphans.sent_to.filter(|to| *to != client));
        match (ended, store) {
            (Err(error), Some(store)) if error.kind() == ErrorKind::UnexpectedEof => self.hold(client, store),
            (Err(error), _) => debug!("stopped keeping a peer's connections: {error}"),
            (Ok(()), _) => {}
        }
    }

    /// Returns when the peer leaves on purpose. Only its death ends the connection otherwise.
    fn converse(&self, client: u64, socket: &UnixStream, store: &mut Option<Store>) -> io::Result<()> {
        socket.set_read_timeout(Some(CHECK_INTERVAL))?;
        let mut buffer = vec![0; MAX_LENGTH];
        let mut flags = RecvFlags::empty();
        loop {
            let Received { length, mut descriptors, .. } = match link::read(socket, &mut buffer, flags) {
                Ok(received) => received,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    if self.recovering.load(Ordering::Relaxed) == client && self.send_orphans(client, socket)? {
                        write(socket, &Message::Done.encode(), &[])?;
                    }
                    sleep(BATCH_DELAY);
                    flags = RecvFlags::empty();
                    continue;
                }
                // The messages of a peer that died with unread ones of its own come after this error.
                Err(error) if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::Interrupted) => continue,
                Err(error) => return Err(error),
            };
            flags = RecvFlags::DONTWAIT;
            match (Message::decode(&buffer[..length]), store.as_mut()) {
                (Some(Message::Journal(hold)), _) => {
                    *store = descriptors.pop().map(|journal| Store::new(journal, hold))
                }
                (Some(Message::Keep { id, state }), Some(store)) => store.keep(id, state, descriptors),
                (Some(Message::Release(ids)), Some(store)) => {
                    ids.iter().for_each(|id| drop(store.connections.remove(id)))
                }
                (Some(Message::Recover), _) => {
                    self.recovering.store(client, Ordering::Relaxed);
                    self.send_orphans(client, socket)?;
                    write(socket, &Message::Done.encode(), &[])?;
                }
                (Some(Message::Recovered(id)), _) => drop(self.orphans.lock().remove(&id)),
                (Some(Message::Leave), _) => return Ok(()),
                _ => {}
            }
        }
    }

    /// Sends what dead peers have left and no other is recovering. Returns whether there was anything.
    fn send_orphans(&self, client: u64, socket: &UnixStream) -> io::Result<bool> {
        let mut orphans = self.orphans.lock();
        let mut has_sent = false;
        for (id, store) in orphans.iter_mut().filter(|(_, store)| store.sent_to.is_none()) {
            store.sent_to = Some(client);
            has_sent = true;
            write(socket, &Message::Orphans { id: *id, uptime: store.uptime }.encode(), &[store.journal.as_fd()])?;
            for (id, Connection { state, sockets, .. }) in &store.connections {
                let sockets: Vec<BorrowedFd<'_>> = sockets.iter().map(AsFd::as_fd).collect();
                write(socket, &Message::Keep { id: *id, state }.encode(), &sockets)?;
            }
        }
        Ok(has_sent)
    }

    /// Keeps a dead peer's connections until another has them, their pods are gone or the time is over.
    fn hold(&self, client: u64, mut store: Store) {
        if store.connections.is_empty() {
            return;
        }
        let hold = store.hold;
        let died = Instant::now();
        store.uptime = store.began.elapsed();
        warn!("the peer has died; keeping its {} connections for {} s", store.connections.len(), hold.as_secs());
        self.orphans.lock().insert(client, store);
        while died.elapsed() < hold {
            sleep(CHECK_INTERVAL);
            let enrolled = (died.elapsed() >= POD_CHECK_DELAY).then(|| self.shared.enrolled_namespaces()).flatten();
            let mut orphans = self.orphans.lock();
            let Some(store) = orphans.get_mut(&client) else { return };
            if let Some(enrolled) = enrolled {
                store
                    .connections
                    .retain(|_, connection| connection.namespaces().iter().all(|it| enrolled.contains(it)));
            }
        }
        let expired = self.orphans.lock().remove(&client);
        if let Some(store) = expired {
            warn!(
                "no peer has returned within {} s; resetting {} connections",
                hold.as_secs(),
                store.connections.len()
            );
        }
    }
}

impl Connection {
    fn namespaces(&mut self) -> &[NamespaceId] {
        self.namespaces.get_or_insert_with(|| self.sockets.iter().filter_map(pod_namespace_of).collect())
    }
}

impl Store {
    fn new(journal: OwnedFd, hold: Duration) -> Store {
        Store {
            journal,
            connections: HashMap::new(),
            hold: hold.min(MAX_HOLD),
            began: Instant::now(),
            uptime: Duration::ZERO,
            sent_to: None,
        }
    }

    fn keep(&mut self, id: u64, state: &[u8], sockets: Vec<OwnedFd>) {
        if sockets.is_empty() || sockets.iter().any(is_reserved) {
            meshgate_runtime::warn_throttled!(
                "cannot keep more connections, so a crash resets them; raise the limit of open files"
            );
            return;
        }
        self.connections.insert(id, Connection { state: state.into(), sockets, namespaces: None });
    }
}

/// If the peer has died, its last messages must still be read.
fn write(socket: &UnixStream, message: &[u8], descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    match link::write(socket, message, descriptors) {
        Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => Ok(()),
        written => written,
    }
}

/// The kernel always hands out the lowest free number.
fn is_reserved(socket: &OwnedFd) -> bool {
    static OPEN_FILES: LazyLock<u64> = LazyLock::new(|| getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX));
    u64::from(socket.as_raw_fd().unsigned_abs()) >= *OPEN_FILES - RESERVED_FILES.min(*OPEN_FILES / 2)
}
