//! Decides when an address that the table lacks is outside the mesh.
//!
//! It may belong to a pod or Service that this peer has not heard of yet, and must then not get plain text. So the first
//! connections wait for a check that the table is current. An address in steady use is not checked again, unless
//! a node that cannot reach the leader announces an enrolled pod there.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use meshgate_core::replica::{MAX_OUTSIDE_ADDRESSES, OutsideList};
use meshgate_core::snapshot::{MeshMode, Sandbox};
use meshgate_core::table::Table;
use meshgate_identity::NodeName;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

use super::announced_pods::AnnouncedPods;

/// How long connections wait for an unknown address to appear in the table, if no leader responds.
pub(crate) const UNKNOWN_ADDRESS_WAIT: Duration = Duration::from_millis(500);
/// How long after the start the table may still be an old one from disk, and announcements may still be on their way.
const STARTUP_WAIT: Duration = Duration::from_secs(2);
/// A longer wait is logged.
const WARN_AFTER: Duration = Duration::from_secs(5);
/// An address that was not dialled for this long is checked again.
const CHECKED_FOR: Duration = Duration::from_secs(10);
/// An address that was not dialled for this long counts as new.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// The time between checks while connections wait.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The most addresses that are remembered.
const MAX_ADDRESSES: usize = 4096;

/// The result of a check whether the table is current.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum TableCheck {
    /// It has every enrolled pod that runs, and every Service that the leader knows.
    Current,
    /// It may lack one, because a node on which one can be starting does not report.
    Incomplete,
    /// No leader responded. All other peers that matter did, and have enrolled pods at these addresses.
    Leaderless(HashMap<IpAddr, MeshMode>),
}

#[derive(Debug)]
struct Entry {
    /// Only a check that began after this counts.
    since: Instant,
    last_dialled: Instant,
    is_outside: bool,
    was_outside: bool,
}

#[derive(Debug, Default)]
struct State {
    entries: HashMap<IpAddr, Entry>,
    /// The last check, and when it began.
    check: Option<(Instant, TableCheck)>,
    /// When the task that checks has started.
    checking_since: Option<Instant>,
    /// The serial number and the time of the last [`OutsideList`].
    listed: Option<(u64, Instant)>,
    /// When another gateway has last asked this one in place of the leader.
    asked_at: Option<Instant>,
}

/// The unknown addresses that enrolled pods dial.
#[derive(Debug, Default)]
pub struct UnknownAddresses {
    state: Mutex<State>,
    /// Set once the table has been current, or [`STARTUP_WAIT`] is over.
    has_started: AtomicBool,
    announced: AnnouncedPods,
    wanted: Notify,
    changed: Notify,
}

impl UnknownAddresses {
    /// Waits until a connection needs a check. One task calls this in a loop.
    pub async fn check_wanted(&self) {
        self.state.lock().checking_since.get_or_insert_with(Instant::now);
        self.wanted.notified().await;
    }

    /// The addresses that may get plain text without a further check. A check must tell the leader of them, and begin
    /// before this call.
    pub fn list(&self) -> OutsideList {
        let State { entries, listed, .. } = &mut *self.state.lock();
        let (serial, now) = (listed.map_or(0, |(serial, _)| serial + 1), Instant::now());
        *listed = Some((serial, now));
        entries.retain(|_, entry| now - entry.last_dialled < REMEMBERED_FOR);
        OutsideList::new(serial, (entries.len() <= MAX_OUTSIDE_ADDRESSES).then(|| entries.keys().copied().collect()))
    }

    /// Records that another gateway checks its table with this one, because no leader responds to it. Call it before
    /// reading the node's pods for the response.
    pub fn record_question(&self) {
        self.state.lock().asked_at = Some(Instant::now());
    }

    /// The time of the last [question](Self::record_question).
    pub fn asked_at(&self) -> Option<Instant> {
        self.state.lock().asked_at
    }

    /// Records the result of a check that began at `began`.
    pub fn checked(&self, began: Instant, check: TableCheck) {
        let mut state = self.state.lock();
        if matches!(check, TableCheck::Current) {
            self.has_started.store(true, Ordering::Release);
            self.announced.confirm_table(began);
        }
        state.check = Some((began, check));
        drop(state);
        self.wake();
    }

    /// Replaces the enrolled pods that a node has announced, because it could not report them to the leader.
    pub fn announce(&self, table: &Table, node: &NodeName, sandboxes: &[Sandbox]) {
        self.announced.put(table, node, sandboxes, Instant::now());
        self.wake();
    }

    /// Whether this peer has just started, and its table may lack what has changed while it was down.
    pub(crate) fn is_starting(&self, now: Instant) -> bool {
        if self.has_started.load(Ordering::Acquire) {
            return false;
        }
        let Some(since) = self.state.lock().checking_since else { return false };
        let is_starting = now - since < STARTUP_WAIT;
        if is_starting {
            self.wanted.notify_one();
        } else {
            self.has_started.store(true, Ordering::Release);
        }
        is_starting
    }

    /// The mode of the pod that a node has announced at an address that is dialled.
    pub(crate) fn announced_mode(&self, table: &Table, address: IpAddr) -> Option<MeshMode> {
        let mode = self.announced.mode(table, address)?;
        if self.state.lock().check.as_ref().is_none_or(|(began, _)| began.elapsed() >= RECHECK_INTERVAL) {
            self.wanted.notify_one();
        }
        Some(mode)
    }

    /// Makes waiting connections look at the table and the node's pods again.
    pub fn wake(&self) {
        self.changed.notify_waiters();
    }

    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// The mode of the pod that another peer has at this address, while there is no leader to publish it.
    pub(crate) fn reported_mode(&self, address: IpAddr) -> Option<MeshMode> {
        match &self.state.lock().check {
            Some((_, TableCheck::Leaderless(pods))) => pods.get(&address).copied(),
            _ => None,
        }
    }

    /// Records that `address` is dialled. Returns whether the connection should wait. If not, only a table that is loaded
    /// afterwards is current.
    pub(crate) fn is_awaited(&self, address: IpAddr, now: Instant) -> bool {
        let State { entries, check, checking_since, listed, .. } = &mut *self.state.lock();
        // The caller has read the clock before it got the lock. A check whose list lacks the address must not count.
        let now = listed.map_or(now, |(_, at)| now.max(at + Duration::from_nanos(1)));
        let entry = record_dial(entries, address, now);
        let check = check.as_ref().filter(|(began, _)| *began >= entry.since);
        let wait = match check.map(|(_, check)| check) {
            Some(TableCheck::Leaderless(pods)) if pods.contains_key(&address) => Duration::MAX,
            _ if entry.is_outside => Duration::ZERO,
            Some(TableCheck::Current) => Duration::ZERO,
            Some(_) if entry.was_outside => Duration::ZERO,
            Some(TableCheck::Leaderless(_)) => UNKNOWN_ADDRESS_WAIT,
            None if entry.was_outside || checking_since.is_none() => UNKNOWN_ADDRESS_WAIT,
            Some(TableCheck::Incomplete) | None => Duration::MAX,
        };
        entry.is_outside = now - entry.since >= wait;
        if !entry.is_outside && now - entry.since >= WARN_AFTER {
            meshgate_runtime::warn_throttled!(
                %address,
                "strict pods wait to learn whether this address is a new pod's; check that all gateways and helpers \
                 run, or list the address in ambient.excludeOutbound"
            );
        }
        let is_due = match check {
            // No leader tells this peer when an address in steady use passes to a pod.
            Some((began, TableCheck::Leaderless(_))) if entry.is_outside => now - *began >= CHECKED_FOR,
            _ => !entry.is_outside && check.is_none_or(|(began, _)| now - *began >= RECHECK_INTERVAL),
        };
        if is_due {
            self.wanted.notify_one();
        }
        !entry.is_outside
    }
}

fn record_dial(entries: &mut HashMap<IpAddr, Entry>, address: IpAddr, now: Instant) -> &mut Entry {
    if entries.len() >= MAX_ADDRESSES && !entries.contains_key(&address) {
        // A scan of a network must not push out the addresses in steady use.
        entries.retain(|_, entry| {
            let is_steady = entry.was_outside || entry.last_dialled - entry.since > 2 * UNKNOWN_ADDRESS_WAIT;
            is_steady && now - entry.last_dialled < REMEMBERED_FOR
        });
        if entries.len() >= MAX_ADDRESSES / 2 {
            entries.clear();
        }
    }
    let new = || Entry { since: now, last_dialled: now, is_outside: false, was_outside: false };
    let entry = entries.entry(address).or_insert_with(new);
    let idle = now - std::mem::replace(&mut entry.last_dialled, now);
    if idle >= CHECKED_FOR {
        *entry = Entry { was_outside: entry.is_outside && idle < REMEMBERED_FOR, ..new() };
    }
    entry
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const DATABASE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    #[test]
    fn only_a_check_that_began_after_the_dial_counts() {
        let unknown = UnknownAddresses::default();
        let start = Instant::now();
        unknown.checked(start, TableCheck::Current);
        for now in [start + CHECKED_FOR, start + 2 * CHECKED_FOR] {
            assert!(unknown.is_awaited(DATABASE, now));
            unknown.checked(now, TableCheck::Current);
            assert!(!unknown.is_awaited(DATABASE, now));
        }
    }

    #[test]
    fn only_a_check_that_has_listed_the_address_counts() {
        let unknown = UnknownAddresses::default();
        let dialled = Instant::now();
        for listed in [Vec::new(), vec![DATABASE]] {
            let began = Instant::now();
            assert_eq!(unknown.list().addresses.as_ref(), Some(&listed));
            unknown.checked(began, TableCheck::Current);
            assert_eq!(unknown.is_awaited(DATABASE, dialled), listed.is_empty());
        }
    }

    #[test]
    fn a_new_address_waits_while_it_may_be_a_pods() {
        let waits = |check: TableCheck| {
            let unknown = UnknownAddresses::default();
            let start = Instant::now();
            unknown.checked(start, check);
            [0, 1, 9].map(|seconds| unknown.is_awaited(DATABASE, start + Duration::from_secs(seconds)))
        };
        assert_eq!(waits(TableCheck::Leaderless(HashMap::new())), [true, false, false]);
        assert_eq!(waits(TableCheck::Incomplete), [true; 3]);
        assert_eq!(waits(TableCheck::Leaderless([(DATABASE, MeshMode::Strict)].into())), [true; 3]);
    }

    #[test]
    fn a_known_machine_stays_reachable_while_a_node_does_not_report() {
        let unknown = UnknownAddresses::default();
        let start = Instant::now();
        unknown.checked(start, TableCheck::Current);
        assert!(!unknown.is_awaited(DATABASE, start));
        let later = start + 2 * CHECKED_FOR;
        unknown.checked(later, TableCheck::Incomplete);
        assert!(!unknown.is_awaited(DATABASE, later));
    }

    #[test]
    fn a_scan_does_not_push_out_an_address_in_use() {
        let unknown = UnknownAddresses::default();
        let start = Instant::now();
        let now = start + Duration::from_secs(2);
        assert!(unknown.is_awaited(DATABASE, start) && !unknown.is_awaited(DATABASE, now));
        assert!((0..3 * MAX_ADDRESSES as u32).all(|n| unknown.is_awaited(IpAddr::from(n.to_be_bytes()), now)));
        assert!(unknown.state.lock().entries.len() <= MAX_ADDRESSES);
        assert!(!unknown.is_awaited(DATABASE, now));
    }
}
