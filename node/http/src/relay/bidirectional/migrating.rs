//! Runs a relay that can move to another process: to the successor in an upgrade, and through the helper after a crash.

use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::task::Context;
use std::time::Duration;

use futures_util::FutureExt as _;
use meshgate_core::resume::Checkpoint;
use meshgate_runtime::future::OnWake;
use meshgate_runtime::migration::{Migration, Saved, SocketLog, Turn};
use meshgate_runtime::timer::CoarseTimer;
use socket2::SockRef;
use tokio::time::sleep;

use super::{Direction, End, Ends, Interruptions, Loss, Relay, RelayError, RelayedBytes, Side, tcp};

const SIDES: [Side; 2] = [Side::Client, Side::Pod];

/// The pause before a connection that has found no room in the journal tries again.
const JOURNAL_RETRY: Duration = Duration::from_secs(1);

/// How a relay may move. By default it does not.
#[derive(Default)]
#[non_exhaustive]
pub struct Portability {
    migration: Migration,
    saved: Box<Saved>,
    is_protected: bool,
}

impl Portability {
    /// With checkpoints in `saved`, the relay goes on from them. `is_protected` lets it outlive a crash.
    pub fn new(migration: Migration, saved: Saved, is_protected: bool) -> Self {
        Portability { is_protected: is_protected && migration.protects(), migration, saved: Box::new(saved) }
    }
}

/// How a relay has ended in this process. Drop both ends next, which resets them unless they are marked as ended.
#[derive(Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// Both directions have ended.
    Complete,
    /// A side failed or left in the middle of a transfer, or the idle timeout expired.
    Failed(RelayError),
    /// The connection is no longer allowed.
    Denied,
    /// The successor goes on with it, whatever is done to the ends here.
    HandedOver,
}

/// Like [`between`](super::between). It can move if each end is a plain socket or a [`Portable`](crate::relay::Portable) stream.
pub async fn between_migrating(
    client: &mut impl End,
    pod: &mut impl End,
    mut interruptions: Interruptions,
    idle: Option<(&CoarseTimer, Duration)>,
    mut portability: Portability,
    mut moved: impl FnMut(RelayedBytes),
) -> Outcome {
    interruptions.adopt_client();
    let mut relay = Relay::restore(&portability.saved, &mut Ends { client, pod });
    portability.saved.set_checkpoints([]);
    let elsewhere = relay.moved();
    let mut moved = |now: RelayedBytes| {
        moved(RelayedBytes { sent: now.sent - elsewhere.sent, received: now.received - elsewhere.received });
    };
    let mut turns = portability.migration.turns();
    let keep_protected =
        |relay: &mut Relay, cx: &mut Context<'_>, ends: &mut Ends<'_>| relay.keep_protected(cx, &portability, ends);
    relay.protect(&portability, &mut Ends { client, pod });
    let ended = loop {
        let turn = tokio::select! {
            biased;
            turn = turns.next() => turn,
            ended = relay.run(client, pod, &mut interruptions, idle, &mut moved, keep_protected) => break ended,
        };
        let Some(handing_over) = relay.hand_over(turn, &portability, &mut Ends { client, pod }) else { continue };
        if handing_over.await {
            let mut ends = Ends { client, pod };
            SIDES
                .into_iter()
                .for_each(|side| ends.get(side).carrier().portable().into_iter().for_each(|it| it.moved()));
            return Outcome::HandedOver;
        }
        relay.protect(&portability, &mut Ends { client, pod });
    };
    // The helper may have a copy, so closing the sockets does not end them. And a crash from now on must not reset them.
    for socket in [client.carrier().plain(), pod.carrier().plain()].into_iter().flatten() {
        match ended {
            _ if !portability.is_protected => {}
            Some(Ok(())) => tcp::reset_on_close(socket, false),
            _ => {
                relay.unprotect();
                tcp::reset(socket);
            }
        }
    }
    match ended {
        Some(Ok(())) => Outcome::Complete,
        Some(Err(error)) => Outcome::Failed(error),
        None => Outcome::Denied,
    }
}

impl Ends<'_> {
    fn is_socket(&mut self, side: Side) -> bool {
        self.get(side).carrier().plain().is_some()
    }

    fn are_portable(&mut self) -> bool {
        SIDES.into_iter().all(|side| self.is_socket(side) || self.get(side).carrier().portable().is_some())
    }

    fn sockets(&mut self) -> Vec<BorrowedFd<'_>> {
        [self.client.carrier().plain(), self.pod.carrier().plain()].into_iter().flatten().map(|it| it.as_fd()).collect()
    }

    /// Adds the stream's description.
    fn describe(&mut self, saved: &Saved) -> Saved {
        let mut saved = saved.clone();
        saved.stream = SIDES.into_iter().find_map(|side| Some(self.get(side).carrier().portable()?.describe()));
        saved
    }
}

impl Relay {
    /// Without checkpoints it is a new relay.
    fn restore(saved: &Saved, ends: &mut Ends<'_>) -> Relay {
        let mut relay = Relay::default();
        let mut checkpoints = saved.checkpoints();
        let [client, pod] = SIDES.map(|side| ends.is_socket(side).then(|| checkpoints.next()).flatten());
        if client.is_none() && pod.is_none() {
            return relay;
        }
        let mut failed = Vec::new();
        for (receiver, from, to) in [(Side::Pod, &client, &pod), (Side::Client, &pod, &client)] {
            *relay.towards(receiver) = Direction::restore(from.as_ref(), to.as_ref()).unwrap_or_else(|| {
                failed.push(receiver);
                Direction::restore_discarding()
            });
            if let Some(socket) = ends.get(receiver).carrier().plain().filter(|_| relay.towards(receiver).is_closed()) {
                // The last process may have died just before it did this.
                let _ = SockRef::from(socket).shutdown(Shutdown::Write);
            }
        }
        failed.into_iter().for_each(|side| relay.fail(side, io::ErrorKind::ConnectionReset.into(), Loss::Reset, ends));
        relay
    }

    /// `None` if that side is no socket.
    fn checkpoint(&self, side: Side, ends: &mut Ends<'_>) -> Option<Checkpoint> {
        ends.is_socket(side).then(|| match side {
            Side::Client => self.up.checkpoint(ends.pod, &self.down),
            Side::Pod => self.down.checkpoint(ends.client, &self.up),
        })
    }

    fn logs(&self) -> Vec<&SocketLog> {
        [&self.up, &self.down].into_iter().filter_map(|it| it.log.as_deref()).collect()
    }

    /// Gives each socket a log, unless it has one, and the helper the sockets.
    fn protect(&mut self, portability: &Portability, ends: &mut Ends<'_>) {
        (self.protection, self.renewal) = (None, None);
        if self.logs().is_empty() {
            if !portability.is_protected || self.failure.is_some() || !ends.are_portable() {
                return;
            }
            for side in SIDES {
                let checkpoint = self.checkpoint(side, ends);
                if let Some((socket, checkpoint)) = ends.get(side).carrier().plain().zip(checkpoint) {
                    self.towards(side.other()).begin_log(socket, &checkpoint, &portability.migration);
                }
            }
        }
        let (saved, sockets, logs) = (ends.describe(&portability.saved), ends.sockets(), self.logs());
        if logs.len() < sockets.len() {
            return self.wait_for_room();
        }
        self.protection = portability.migration.protect(saved, &sockets, &logs);
        self.renewal = self.protection.as_ref().map(|protection| OnWake::new(protection.outdated()));
    }

    pub(super) fn unprotect(&mut self) {
        (self.up.log, self.down.log) = (None, None);
        (self.protection, self.renewal) = (None, None);
    }

    fn wait_for_room(&mut self) {
        self.unprotect();
        self.renewal = Some(OnWake::new(sleep(JOURNAL_RETRY)));
    }

    /// Call it after each poll.
    fn keep_protected(&mut self, cx: &mut Context<'_>, portability: &Portability, ends: &mut Ends<'_>) {
        if std::mem::take(&mut self.up.has_lost_log) | std::mem::take(&mut self.down.has_lost_log) {
            self.wait_for_room();
        }
        self.up.trim_log(ends.pod);
        self.down.trim_log(ends.client);
        while self.renewal.as_mut().is_some_and(|renewal| renewal.poll_unpin(cx).is_ready()) {
            self.protect(portability, ends);
        }
    }

    /// Offers the relay to the successor, unless it cannot move now. One that has failed ends soon anyway.
    fn hand_over(
        &mut self,
        turn: Turn,
        portability: &Portability,
        ends: &mut Ends<'_>,
    ) -> Option<impl Future<Output = bool> + use<>> {
        let is_ready =
            |side| ends.is_socket(side) || ends.get(side).carrier().portable().is_some_and(|it| it.prepare_to_move());
        if self.failure.is_some() || !SIDES.into_iter().all(is_ready) {
            return None;
        }
        let sockets = ends.sockets().iter().map(BorrowedFd::try_clone_to_owned).collect::<io::Result<_>>().ok()?;
        let mut saved = ends.describe(&portability.saved);
        saved.set_checkpoints(SIDES.into_iter().filter_map(|side| self.checkpoint(side, ends)));
        // If this process died after the transfer, the helper would give the successor the connection a second time.
        self.unprotect();
        Some(async move { turn.hand_over(&saved, sockets).await }.boxed())
    }
}
