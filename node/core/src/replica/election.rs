//! Leader election by lease, and the choice of each term's epoch.
//!
//! A lease expires when its record has not changed for the lease duration, *as observed on this process's monotonic
//! clock*. Wall clocks are never compared. Time during which the lease could not be read does not count, because its
//! holder could not renew it either.
//!
//! The lease only elects; the epoch is what fences an old leader. A new epoch is above every known epoch, and is
//! durable before its leader acts.

use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::snapshot::SnapshotId;

/// The most that an announced revision can advance a leader's. Announcements are unauthenticated claims.
const MAX_REV_JUMP: u64 = 1 << 32;

/// The same bound for an announced epoch.
const MAX_EPOCH_JUMP: u64 = 1024;

/// The timing parameters of the lease.
#[derive(Clone, Copy, Debug)]
pub struct LeaseTimes {
    /// A record that has not changed for this long may be taken over.
    pub lease: Duration,
    /// A holder that could not renew for this long stops leading. Shorter than `lease`.
    pub renew_deadline: Duration,
    /// Time between two attempts to renew or take.
    pub retry: Duration,
}

/// Directory mode: 1.2 s lease, 0.8 s renew deadline, 0.2 s retry.
pub const DIRECTORY_TIMES: LeaseTimes = LeaseTimes {
    lease: Duration::from_millis(1200),
    renew_deadline: Duration::from_millis(800),
    retry: Duration::from_millis(200),
};

/// The default on a cluster: 10 s lease, 7 s renew deadline, 1 s retry. Taking the lease is four requests in a row,
/// which must end within the renew deadline even if the API server needs a second for each.
pub const KUBERNETES_TIMES: LeaseTimes = LeaseTimes {
    lease: Duration::from_secs(10),
    renew_deadline: Duration::from_secs(7),
    retry: Duration::from_secs(1),
};

/// The contents of the lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LeaseRecord {
    /// The holder's node; empty when it was released.
    pub node: String,
    /// The holder's instance.
    pub instance: String,
    /// Changes with every renewal.
    pub renewals: u64,
    /// The number of changes of holder.
    pub transitions: u64,
}

/// The next action on the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    /// Do nothing: another process holds the lease, or it has not expired.
    Leave,
    /// Write this record to continue the term.
    Renew(LeaseRecord),
    /// Write this record, store [`next_epoch`] durably, and only then call [`Election::opened`].
    Take(LeaseRecord),
}

/// The last observed lease record.
#[derive(Clone, Debug)]
struct Observed {
    record: LeaseRecord,
    /// The time of its last change, shifted forward by periods in which it could not be read.
    since: Instant,
    last_read: Instant,
}

/// The election state of one process, as a candidate or as the leader.
#[derive(Clone, Debug)]
pub struct Election {
    node: String,
    instance: String,
    times: LeaseTimes,
    /// The lease duration that the holder states.
    stated: Duration,
    observed: Option<Observed>,
    renewed: Option<Instant>,
    epoch: Option<u64>,
}

impl Election {
    /// A candidate that has seen nothing yet.
    pub fn new(node: &str, instance: &str, times: LeaseTimes) -> Self {
        Election {
            node: node.to_owned(),
            instance: instance.to_owned(),
            times,
            stated: Duration::ZERO,
            observed: None,
            renewed: None,
            epoch: None,
        }
    }

    /// Records the lease duration that the holder states. If it is longer than this process's own, it applies instead,
    /// so that candidates with different timings never lead at once.
    pub fn holder_states(&mut self, lease: Duration) {
        self.stated = lease;
    }

    /// Decides what to write over the lease `current`. The caller must hold the lease's lock, or write conditionally,
    /// so that two candidates cannot both win. `known` is the highest epoch that a leader stored or that appears in a
    /// signed snapshot header, on disk or from peers.
    pub fn decide(&mut self, now: Instant, current: Option<LeaseRecord>, known: u64) -> LeaseAction {
        self.observe(now, current.as_ref());
        // A later term has begun, so ours is over, whatever the lease says.
        if self.epoch.is_some_and(|epoch| epoch < known) {
            self.step_down();
        }
        let (renewals, transitions) = match &current {
            // Deleting the lease does not end a term: its holder writes it again.
            None if self.others_hold(now) => return LeaseAction::Leave,
            // Continue our own counter. Otherwise observers would keep seeing the same record and consider it expired.
            None => match self.observed.as_ref().filter(|seen| self.mine(&seen.record)) {
                Some(Observed { record, .. }) => (record.renewals.wrapping_add(1), record.transitions),
                None => (1, 1),
            },
            // Our own record can be reused even past the deadline, for a new term, since nobody else took it.
            Some(record) if self.mine(record) => (record.renewals.wrapping_add(1), record.transitions),
            Some(record) => {
                // Another process holds the lease, so our term ends before its deadline.
                self.step_down();
                if !record.node.is_empty() && !self.is_expired(now) {
                    return LeaseAction::Leave;
                }
                (record.renewals.wrapping_add(1), record.transitions.wrapping_add(1))
            }
        };
        let record = LeaseRecord { node: self.node.clone(), instance: self.instance.clone(), renewals, transitions };
        if self.term(now).is_some() {
            return LeaseAction::Renew(record);
        }
        // Clear the previous term now, in case the new epoch cannot be stored.
        self.epoch = None;
        LeaseAction::Take(record)
    }

    /// Records that the write requested by [`Election::decide`] succeeded. `started` is a time before the write was
    /// sent, so a slow write does not extend the term.
    pub fn written(&mut self, started: Instant, record: LeaseRecord) {
        self.observed = Some(Observed { record, since: started, last_read: started });
        self.renewed = Some(started);
    }

    /// Begins a term, once its epoch is stored.
    pub fn opened(&mut self, epoch: u64) {
        self.epoch = Some(epoch);
    }

    /// The epoch in which this process may act as the leader at `now`.
    pub fn term(&self, now: Instant) -> Option<u64> {
        self.epoch.filter(|_| self.leading(now))
    }

    /// The time at which the term ends unless it is renewed.
    pub fn deadline(&self) -> Option<Instant> {
        self.renewed.map(|at| at + self.times.renew_deadline)
    }

    /// Whether the holder has missed a renewal, as observed by this process.
    pub fn is_late(&self, now: Instant) -> bool {
        self.unchanged_for(2 * self.times.retry, now)
    }

    /// Whether the holder's renew deadline has passed, as observed by this process. The holder then publishes nothing
    /// more, although its lease has not expired yet.
    pub fn is_silent(&self, now: Instant) -> bool {
        // Of a holder with a longer lease, only the lease's end is known.
        self.unchanged_for(if self.stated > self.times.lease { self.stated } else { self.times.renew_deadline }, now)
    }

    /// Stops leading. Returns what to write over `current` so that others need not wait.
    pub fn release(&mut self, current: Option<LeaseRecord>) -> Option<LeaseRecord> {
        self.step_down();
        let current = current.filter(|record| self.mine(record))?;
        Some(LeaseRecord {
            node: String::new(),
            instance: String::new(),
            renewals: current.renewals.wrapping_add(1),
            ..current
        })
    }

    fn step_down(&mut self) {
        self.renewed = None;
        self.epoch = None;
    }

    fn leading(&self, now: Instant) -> bool {
        self.renewed.is_some_and(|at| now.saturating_duration_since(at) < self.times.renew_deadline)
    }

    fn mine(&self, record: &LeaseRecord) -> bool {
        record.node == self.node && record.instance == self.instance
    }

    fn observe(&mut self, now: Instant, current: Option<&LeaseRecord>) {
        let same = |seen: &&mut Observed| current.is_none_or(|current| seen.record == *current);
        if let Some(seen) = self.observed.as_mut().filter(same) {
            let unseen = now.saturating_duration_since(seen.last_read);
            if unseen >= self.times.renew_deadline {
                seen.since += unseen;
            }
            seen.last_read = now;
        } else if let Some(current) = current {
            self.observed = Some(Observed { record: current.clone(), since: now, last_read: now });
        }
    }

    fn others_hold(&self, now: Instant) -> bool {
        let others = |seen: &Observed| !seen.record.node.is_empty() && !self.mine(&seen.record);
        self.observed.as_ref().is_some_and(others) && !self.is_expired(now)
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.unchanged_for(self.times.lease.max(self.stated), now)
    }

    fn unchanged_for(&self, time: Duration, now: Instant) -> bool {
        self.observed.as_ref().is_some_and(|seen| now.saturating_duration_since(seen.since) >= time)
    }
}

/// The epoch of a new term. `stored` is the highest that any leader stored, `seen` the highest in signed snapshot
/// headers, and `announced` the highest that peers claim to have, which cannot be verified.
pub fn next_epoch(stored: u64, seen: u64, announced: u64) -> u64 {
    let known = stored.max(seen);
    // A leader stores its epoch before it signs anything, so `stored < seen` means that the store was lost. It may have
    // held epochs that this candidate never saw, so skip ahead.
    let lost = if stored < seen { MAX_EPOCH_JUMP } else { 0 };
    known.saturating_add(lost).max(announced.min(known.saturating_add(MAX_EPOCH_JUMP))).saturating_add(1)
}

/// The revision of a term's first commit. Revisions never restart: it is above the applied one, the last one signed
/// here (`last`) and, within a bound, those that peers announce.
pub fn first_rev(held: SnapshotId, announced: SnapshotId, last: u64) -> u64 {
    let announced = announced.rev.min(held.rev.saturating_add(MAX_REV_JUMP));
    held.rev.max(announced).max(last).saturating_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lease and the stored epoch.
    #[derive(Default)]
    struct Files(Option<LeaseRecord>, u64);

    #[test]
    fn a_holder_s_longer_lease_is_respected_and_a_shorter_one_is_not() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        for (stated, expires) in [(3, 10), (10, 10), (30, 30)] {
            let mut files = Files::default();
            step(&mut Election::new("a", "1", KUBERNETES_TIMES), start, &mut files);
            let mut other = Election::new("b", "2", KUBERNETES_TIMES);
            other.holder_states(stated * second);
            let taken = (0..60).find(|at| step(&mut other, start + *at * second, &mut files).is_some());
            assert_eq!(taken, Some(expires), "{stated}");
        }
    }

    fn step(election: &mut Election, now: Instant, files: &mut Files) -> Option<u64> {
        match election.decide(now, files.0.clone(), files.1) {
            LeaseAction::Leave => {}
            LeaseAction::Renew(record) => {
                files.0 = Some(record.clone());
                election.written(now, record);
            }
            LeaseAction::Take(record) => {
                let epoch = next_epoch(files.1, 0, 0);
                *files = Files(Some(record.clone()), epoch);
                election.written(now, record);
                election.opened(epoch);
            }
        }
        election.term(now)
    }

    fn two() -> (Election, Election) {
        (Election::new("a", "1", DIRECTORY_TIMES), Election::new("b", "2", DIRECTORY_TIMES))
    }

    fn ms(n: u64) -> Duration {
        Duration::from_millis(n)
    }

    #[test]
    fn a_lease_that_is_deleted_again_and_again_stays_with_its_holder() {
        let ((mut a, mut b), mut files) = (two(), Files::default());
        let start = Instant::now();
        assert_eq!(step(&mut a, start, &mut files), Some(1));
        for tick in 0..40 {
            let now = start + Duration::from_millis(100 * tick);
            files.0 = None;
            assert_eq!(step(&mut a, now, &mut files), Some(1));
            assert_eq!((step(&mut b, now, &mut files), b.is_silent(now)), (None, false), "tick {tick}");
        }
    }

    #[test]
    fn one_leads_and_the_other_takes_over_only_after_the_lease() {
        let start = Instant::now();
        let mut files = Files::default();
        let (mut a, mut b) = two();
        assert_eq!(step(&mut a, start, &mut files), Some(1));
        assert_eq!(step(&mut b, start, &mut files), None);
        for tick in 1..=5 {
            assert_eq!(step(&mut a, start + ms(200 * tick), &mut files), Some(1));
            assert_eq!(step(&mut b, start + ms(200 * tick), &mut files), None);
        }
        // a dies at 1000 ms; b saw its last renewal then.
        assert!(!b.is_late(start + ms(1399)) && b.is_late(start + ms(1400)));
        assert_eq!(step(&mut b, start + ms(1700), &mut files), None);
        assert!(!b.is_silent(start + ms(1799)) && b.is_silent(start + ms(1800)));
        assert_eq!(step(&mut b, start + ms(2199), &mut files), None);
        assert_eq!(step(&mut b, start + ms(2200), &mut files), Some(2));
        assert_eq!(files.0.map(|record| record.transitions), Some(2));
    }

    #[test]
    fn a_stopped_leader_knows_that_it_does_not_lead_before_it_acts() {
        let start = Instant::now();
        let mut a = two().0;
        assert_eq!(step(&mut a, start, &mut Files::default()), Some(1));
        assert_eq!(a.deadline(), Some(start + ms(800)));
        assert_eq!(a.term(start + ms(800)), None, "past the renew deadline");
        assert!(ms(800) < DIRECTORY_TIMES.lease, "it stops before others may start");
    }

    #[test]
    fn an_epoch_that_peers_speak_of_is_not_opened_again_and_a_lie_moves_it_little() {
        assert_eq!((next_epoch(3, 3, 0), next_epoch(3, 2, 3), next_epoch(0, 0, 0)), (4, 4, 1));
        assert_eq!((next_epoch(3, 3, 7), next_epoch(3, 3, u64::MAX)), (8, 4 + MAX_EPOCH_JUMP));
        assert_eq!(next_epoch(0, 3, 0), 4 + MAX_EPOCH_JUMP, "what was stored is lost");
    }

    #[test]
    fn a_released_lease_is_taken_at_once() {
        let start = Instant::now();
        let mut files = Files::default();
        let (mut a, mut b) = two();
        assert_eq!(step(&mut a, start, &mut files), Some(1));
        files.0 = a.release(files.0);
        assert_eq!(a.term(start), None);
        assert_eq!(step(&mut b, start + ms(1), &mut files), Some(2));
    }

    #[test]
    fn a_new_process_of_the_same_node_is_another_candidate() {
        let start = Instant::now();
        let mut files = Files::default();
        let (mut old, mut new) = (two().0, Election::new("a", "2", DIRECTORY_TIMES));
        assert_eq!(step(&mut old, start, &mut files), Some(1));
        assert_eq!(step(&mut new, start + ms(100), &mut files), None);
    }

    #[test]
    fn after_a_time_without_a_lease_its_holder_is_first() {
        let start = Instant::now();
        let mut files = Files::default();
        let (mut a, mut b) = two();
        assert_eq!(step(&mut a, start, &mut files), Some(1));
        assert_eq!(step(&mut b, start + ms(100), &mut files), None);
        // The lease was unreachable until now.
        assert_eq!(step(&mut b, start + ms(5000), &mut files), None, "it saw no silence");
        assert!(!b.is_silent(start + ms(5000)));
        assert_eq!(step(&mut a, start + ms(5100), &mut files), Some(2), "a new term: somebody could have led");
        // If the holder is dead, the lease expires after the usual time.
        assert_eq!(step(&mut b, start + ms(5200), &mut files), None);
        assert_eq!(step(&mut b, start + ms(5900), &mut files), None);
        assert_eq!(step(&mut b, start + ms(6400), &mut files), Some(3));
    }

    #[test]
    fn a_deleted_lease_stays_with_whom_it_was_seen_with() {
        let start = Instant::now();
        let mut files = Files::default();
        let (mut a, mut b) = two();
        assert_eq!(step(&mut a, start, &mut files), Some(1));
        files.0 = None;
        assert_eq!(step(&mut b, start + ms(100), &mut files), Some(2));
        assert_eq!(step(&mut a, start + ms(200), &mut files), None, "not until its deadline");
        // Deleted again, after a has seen who holds it.
        files.0 = None;
        assert_eq!(step(&mut a, start + ms(300), &mut files), None);
        assert_eq!(step(&mut b, start + ms(400), &mut files), Some(2), "the term goes on");
        assert_eq!(step(&mut a, start + ms(500), &mut files), None);
        // The lease is deleted and its holder dies.
        files.0 = None;
        assert_eq!(step(&mut a, start + ms(1100), &mut files), None);
        assert_eq!(step(&mut a, start + ms(1700), &mut files), Some(3));
    }

    #[test]
    fn revs_go_on_above_what_is_known_but_not_beyond_reason() {
        let id = |rev| SnapshotId { epoch: 1, rev };
        assert_eq!(first_rev(id(5), id(3), 0), 6);
        assert_eq!(first_rev(id(5), id(8), 0), 9);
        assert_eq!(first_rev(id(5), id(8), 11), 12);
        assert_eq!(first_rev(id(5), id(u64::MAX), 0), 6 + MAX_REV_JUMP);
    }
}
