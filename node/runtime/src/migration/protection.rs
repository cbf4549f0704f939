//! Gives the helper a copy of each protected connection's sockets, and gets those of a peer that has crashed.

use std::convert::Infallible;
use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meshgate_core::resume::Checkpoint;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prost::Message as _;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::journal::Journal;
use super::keeper::{self, Message};
use super::recovery::Orphans;
use super::{Migration, Saved, Shared, SocketLog};
use crate::drain::Phase;
use crate::link::{Link, Received};

const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// How long the ends of connections are collected for one message.
const RELEASE_DELAY: Duration = Duration::from_millis(10);
/// The least pause after the helper could not take a message.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// The journal's memory is returned after it was unused for this long.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Protector {
    path: PathBuf,
    /// How long the helper keeps connections after a crash.
    pub hold: Duration,
    journal: Arc<Journal>,
    last_id: AtomicU64,
    session: watch::Sender<Option<Arc<Session>>>,
    /// It has a clone for each recovery that is expected or running.
    recoveries: Arc<()>,
    /// The clone for the first.
    first_recovery: Mutex<Option<Arc<()>>>,
}

/// A connection to the helper. The helper takes its end for a crash, so each [`Protection`] holds it.
struct Session {
    link: Link,
    released: Mutex<Vec<u64>>,
    has_released: Notify,
}

/// The helper's copy of a connection's sockets. Dropping it has them closed.
pub struct Protection {
    id: u64,
    sessions: watch::Receiver<Option<Arc<Session>>>,
    /// `None` if no helper runs.
    session: Option<Arc<Session>>,
    /// Set if the helper has the copy.
    counted: Option<Gauge>,
}

impl Migration {
    fn protector(&self) -> Option<&Protector> {
        self.0.as_ref()?.protector.as_ref()
    }

    /// Whether connections are given to a helper, if one runs.
    pub fn protects(&self) -> bool {
        self.protector().is_some()
    }

    /// Whether a helper keeps connections now.
    pub fn has_keeper(&self) -> bool {
        self.protector().is_some_and(Protector::has_keeper)
    }

    /// Begins the log of a socket, which must keep urgent bytes in its stream. It may take the socket's error. Returns
    /// `None` if connections are not protected, or the journal is full.
    pub fn log(&self, socket: BorrowedFd<'_>, checkpoint: &Checkpoint) -> Option<SocketLog> {
        let protector = self.protector()?;
        SocketLog::open(&protector.journal, protector.next_id(), socket, checkpoint)
    }

    /// Tries to give the helper a connection, with the log of each socket. Repeat it after [`Protection::outdated`].
    pub fn protect(&self, mut saved: Saved, sockets: &[BorrowedFd<'_>], logs: &[&SocketLog]) -> Option<Protection> {
        let (protector, gauge) = (self.protector()?, &self.0.as_ref()?.metrics.protected);
        let mut sessions = protector.session.subscribe();
        let session = sessions.borrow_and_update().clone();
        let id = protector.next_id();
        saved.logs = logs.iter().map(|log| log.saved).collect();
        let message = Message::Keep { id, state: &saved.encode_to_vec() }.encode();
        let is_sent = session.as_ref().is_some_and(|session| session.link.try_send(&message, sockets).is_ok());
        gauge.inc_by(is_sent.into());
        Some(Protection { id, sessions, session, counted: is_sent.then(|| gauge.clone()) })
    }
}

impl Protection {
    /// Resolves when there is another helper, or the one that was busy has room.
    pub fn outdated(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut sessions = self.sessions.clone();
        let busy = self.session.clone().filter(|_| self.counted.is_none());
        async move {
            match busy {
                Some(busy) => Box::pin(busy.has_room()).await,
                None if sessions.changed().await.is_ok() => {}
                None => std::future::pending().await,
            }
        }
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        if let Some((gauge, session)) = self.counted.as_ref().zip(self.session.as_ref()) {
            gauge.dec();
            session.released.lock().push(self.id);
            session.has_released.notify_one();
        }
    }
}

impl Session {
    /// Resolves when the helper ends. It sends nothing on this link.
    async fn closed(&self) -> io::Result<Infallible> {
        loop {
            self.link.receive(&mut [0]).await?;
        }
    }

    async fn has_room(&self) {
        sleep(RETRY_DELAY).await;
        self.link.writable().await;
    }

    /// Waits for a stalled helper, which holds no more connections meanwhile than it has.
    async fn send(&self, message: Message<'_>) {
        let bytes = message.encode();
        while self.link.try_send(&bytes, &[]).is_err() {
            self.has_room().await;
        }
    }

    async fn send_releases(&self) -> Infallible {
        loop {
            self.has_released.notified().await;
            sleep(RELEASE_DELAY).await;
            let released = std::mem::take(&mut *self.released.lock());
            for ids in released.chunks(keeper::MAX_RELEASED) {
                self.send(Message::Release(ids.to_vec())).await;
            }
        }
    }
}

impl Protector {
    pub(super) fn new(helper: &Path, hold: Duration) -> io::Result<Protector> {
        let recoveries = Arc::new(());
        Ok(Protector {
            path: keeper::socket_path(helper),
            hold,
            journal: Journal::new()?,
            last_id: AtomicU64::new(0),
            session: watch::Sender::new(None),
            first_recovery: Mutex::new(Some(Arc::clone(&recoveries))),
            recoveries,
        })
    }

    fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn has_keeper(&self) -> bool {
        self.session.borrow().is_some()
    }

    pub(super) fn is_recovering(&self) -> bool {
        Arc::strong_count(&self.recoveries) > 1
    }

    /// Never returns.
    pub(super) async fn run(&self, shared: &Arc<Shared>) {
        let connecting = async {
            loop {
                // The helper is down, or is a release that keeps nothing.
                let _ = self.converse(shared).await;
                self.first_recovery.lock().take();
                self.session.send_if_modified(|session| session.take().is_some());
                sleep(RECONNECT_DELAY).await;
            }
        };
        let trimming = async {
            loop {
                sleep(TRIM_INTERVAL).await;
                self.journal.trim();
            }
        };
        tokio::join!(connecting, trimming);
    }

    async fn converse(&self, shared: &Arc<Shared>) -> io::Result<Infallible> {
        let link = Link::connect(&self.path)?;
        link.send(&Message::Journal(self.hold).encode(), &[self.journal.as_fd()]).await?;
        let session = Arc::new(Session { link, released: Mutex::default(), has_released: Notify::new() });
        self.session.send_replace(Some(Arc::clone(&session)));
        tokio::select! {
            failed = session.closed() => failed,
            never = session.send_releases() => Ok(never),
            never = self.recover_while_serving(shared) => Ok(never),
        }
    }

    /// Other nodes reach only the active process, and a draining one adopts nothing.
    async fn recover_while_serving(&self, shared: &Arc<Shared>) -> Infallible {
        let while_active = async {
            loop {
                shared.handover.active().await;
                tokio::select! {
                    _ = self.recover(shared) => sleep(RECONNECT_DELAY).await,
                    () = shared.handover.passive() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = shared.drain.reached(Phase::Draining) => {}
            () = while_active => {}
        }
        self.first_recovery.lock().take();
        std::future::pending().await
    }

    /// Asks for the connections of dead peers, on a link of its own. Cancelling closes that link, and the helper then
    /// offers the unfinished recoveries to the next process that asks.
    async fn recover(&self, shared: &Arc<Shared>) -> io::Result<Infallible> {
        let link = Arc::new(Link::connect(&self.path)?);
        link.send(&Message::Recover.encode(), &[]).await?;
        let mut recoveries = JoinSet::new();
        let mut buffer = vec![0; keeper::MAX_LENGTH];
        let mut received: Vec<Orphans> = Vec::new();
        loop {
            let Received { length, mut descriptors } = link.receive(&mut buffer).await?;
            match (Message::decode(&buffer[..length]), received.last_mut()) {
                (Some(Message::Orphans { id, uptime }), _) => {
                    received.push(Orphans::new(id, descriptors.pop(), uptime, Arc::clone(&self.recoveries)));
                }
                (Some(Message::Keep { state, .. }), Some(orphans)) => orphans.add(state, descriptors),
                (Some(Message::Done), _) => {
                    while recoveries.try_join_next().is_some() {}
                    for orphans in received.drain(..) {
                        // The task holds the link open, so no other process gets connections that it may still adopt.
                        let link = Arc::clone(&link);
                        let shared = Arc::clone(shared);
                        recoveries.spawn(async move {
                            let recovered = Message::Recovered(orphans.id).encode();
                            orphans.recover(shared).await;
                            // After an error the helper keeps its copies until their time is over.
                            let _ = link.send(&recovered, &[]).await;
                        });
                    }
                    self.first_recovery.lock().take();
                }
                _ => {}
            }
        }
    }

    /// Has the helper close its copies, so that the connections are reset when this process ends.
    pub(super) async fn leave(&self) {
        let session = self.session.borrow().clone();
        if let Some(session) = session {
            let _ = session.link.send(&Message::Leave.encode(), &[]).await;
        }
    }
}
