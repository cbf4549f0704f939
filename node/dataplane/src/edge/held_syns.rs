//! Keeps track of a pod's held SYNs, and joins each with the connection that its release opens.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The SYNs of one pod that wait for a verdict. Further ones are dropped, and the pod's kernel repeats them.
const MAX_HELD_SYNS: usize = 1024;

/// The silently denied SYNs of one pod whose repetitions are recognized.
const MAX_DENIED_SYNS: usize = 256;

/// Identifies a connection. Its source port does not, because NAT may change that on the way to the listener.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SynId {
    pub destination: SocketAddr,
    pub sequence: u32,
}

#[derive(Debug)]
pub(super) struct HeldSyns {
    /// The entry of an open connection stays, so that a late copy of its SYN is recognized.
    known: Mutex<HashMap<SynId, KnownSyn>>,
    permits: Arc<Semaphore>,
    /// The oldest first.
    denied: Mutex<VecDeque<SynId>>,
}

#[derive(Debug)]
struct KnownSyn {
    /// Takes the connection, until there is one.
    waiting: Option<oneshot::Sender<TcpStream>>,
    is_released: bool,
}

/// Why a SYN is not held.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum NotHeld {
    Duplicate,
    /// An earlier copy was released, but has not opened a connection.
    Released,
    OverLimit,
}

/// One SYN. It is forgotten when this is dropped.
#[derive(Debug)]
pub(super) struct HeldSyn {
    all: Arc<HeldSyns>,
    id: SynId,
    accepted: oneshot::Receiver<TcpStream>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Default for HeldSyns {
    fn default() -> Self {
        HeldSyns { known: Mutex::default(), permits: Arc::new(Semaphore::new(MAX_HELD_SYNS)), denied: Mutex::default() }
    }
}

impl HeldSyns {
    pub(super) fn hold(self: &Arc<Self>, id: SynId) -> Result<HeldSyn, NotHeld> {
        let mut known = self.known.lock();
        let entry = match known.entry(id) {
            Entry::Vacant(entry) => entry,
            Entry::Occupied(entry) if entry.get().is_released && entry.get().waiting.is_some() => {
                return Err(NotHeld::Released);
            }
            Entry::Occupied(_) => return Err(NotHeld::Duplicate),
        };
        let permit = Arc::clone(&self.permits).try_acquire_owned().map_err(|_| NotHeld::OverLimit)?;
        let (sender, accepted) = oneshot::channel();
        entry.insert(KnownSyn { waiting: Some(sender), is_released: false });
        Ok(HeldSyn { all: Arc::clone(self), id, accepted, permit: Some(permit) })
    }

    /// Gives an accepted connection to the task that holds its SYN. Returns it if there is none.
    pub(super) fn deliver(&self, id: SynId, stream: TcpStream) -> Result<(), TcpStream> {
        let waiting = self.known.lock().get_mut(&id).and_then(|syn| syn.waiting.take());
        match waiting {
            Some(sender) => sender.send(stream),
            None => Err(stream),
        }
    }
}

impl HeldSyn {
    /// Records that the SYN may go to the listener, as may its copies.
    pub(super) fn mark_released(&self) {
        self.all.known.lock().entry(self.id).and_modify(|syn| syn.is_released = true);
    }

    /// Records that a policy denies it silently, so that its sender repeats it. Returns false if it is such a repetition.
    pub(super) fn mark_denied(&self) -> bool {
        let mut denied = self.all.denied.lock();
        let is_first = !denied.contains(&self.id);
        if is_first {
            if denied.len() >= MAX_DENIED_SYNS {
                denied.pop_front();
            }
            denied.push_back(self.id);
        }
        is_first
    }

    /// Waits for the connection until `given_up`.
    pub(super) async fn accepted(&mut self, given_up: impl Future<Output = ()>) -> Option<TcpStream> {
        let _permit = self.permit.take();
        tokio::select! {
            biased;
            accepted = &mut self.accepted => accepted.ok(),
            () = given_up => {
                // From now on the acceptor keeps the connection, so none is lost in between.
                self.accepted.close();
                self.accepted.try_recv().ok()
            }
        }
    }
}

impl Drop for HeldSyn {
    fn drop(&mut self) {
        self.all.known.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn id(sequence: u32) -> SynId {
        SynId { destination: ([10, 0, 0, 1], 80).into(), sequence }
    }

    #[test]
    fn a_repeated_syn_is_recognized_after_a_silent_denial() {
        let all = Arc::new(HeldSyns::default());
        let deny = |sequence| all.hold(id(sequence)).unwrap().mark_denied();
        assert_eq!([deny(0), deny(0), deny(1)], [true, false, true]);
        assert!((2..=MAX_DENIED_SYNS as u32).all(deny));
        assert_eq!([deny(1), deny(0)], [false, true], "only the oldest is forgotten");
    }

    #[tokio::test]
    async fn only_waiting_syns_count_against_the_limit_and_copies_are_ignored() {
        let all = Arc::new(HeldSyns::default());
        let limit = MAX_HELD_SYNS as u32;
        let mut held = Vec::from_iter((0..limit).map(|sequence| all.hold(id(sequence)).unwrap()));
        assert_eq!(all.hold(id(limit)).unwrap_err(), NotHeld::OverLimit);

        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = || TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        assert_eq!(all.hold(id(0)).unwrap_err(), NotHeld::Duplicate);
        held[0].mark_released();
        assert_eq!(all.hold(id(0)).unwrap_err(), NotHeld::Released);
        all.deliver(id(0), connect()).unwrap();
        assert!(held[0].accepted(async {}).await.is_some());
        assert_eq!(all.hold(id(0)).unwrap_err(), NotHeld::Duplicate);
        assert!(all.hold(id(limit)).is_ok());

        assert!(held[1].accepted(async {}).await.is_none());
        assert!(all.deliver(id(1), connect()).is_err(), "a late connection stays with the acceptor");
        held.clear();
        assert!(all.known.lock().is_empty());
    }
}
