//! The leader's record of its latest revisions, and of when each became live on each node.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use meshgate_control::status_store::{MAX_PUBLICATIONS, Publication};
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_replica::replicate::RequiredAcks;
use meshgate_runtime::drain::{Drain, Phase};
use parking_lot::Mutex;
use prometheus_client::metrics::histogram::Histogram;

use super::leader::LeaderService;
use super::{count, head_to_proto, names};

/// The most revisions in a response.
const MAX_LISTED_EDITS: usize = 32;

/// The most arrivals in a response, over all its revisions. The newest revision is always listed.
const MAX_LISTED_ARRIVALS: usize = 20_000;

/// A revision that is not live everywhere after this long is counted in the histogram anyway, above its last bound.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval of the check for [`PROPAGATION_TIMEOUT`] while a revision is pending.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Bounds of the propagation histogram, in seconds.
const BUCKETS: [f64; 14] = [0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// The revisions of this process's current or last term.
pub(super) struct EditLog {
    state: Mutex<State>,
    pub propagation: Histogram,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    edits: VecDeque<Edit>,
    /// The revisions that each node does not serve yet, oldest first. They are kept by node, so that the work for an
    /// update does not grow with the number of revisions by which nodes lag.
    lacking: HashMap<NodeName, VecDeque<SnapshotId>>,
}

struct Edit {
    publication: Publication,
    /// The nodes on which it is live, with the time that each took.
    live: Vec<(NodeName, Duration)>,
    /// Whether the histogram has counted it.
    counted: bool,
}

impl EditLog {
    pub(super) fn new() -> Self {
        EditLog { state: Mutex::default(), propagation: Histogram::new(BUCKETS) }
    }

    /// Records revisions and acknowledgements until [`Phase::Cut`].
    pub(super) async fn follow(&self, mut service: LeaderService, drain: Drain) {
        let mut pending = false;
        loop {
            // The leader acknowledges its own revisions too, so each one ends this wait.
            tokio::select! {
                () = service.followers.changed_in_background() => {}
                Ok(()) = service.members.changed(), if pending => {}
                () = tokio::time::sleep(CHECK_INTERVAL), if pending => {}
                () = drain.reached(Phase::Cut) => return,
            }
            pending = service.leader.term().is_some() && {
                let last = self.state.lock().edits.back().map(|edit| edit.publication.head).unwrap_or_default();
                let new = service.leader.book().publications_after(last);
                self.update(new, &service.required_acks(false), Instant::now())
            };
        }
    }

    /// Adds revisions and records acknowledgements. Returns whether the histogram still waits for a revision.
    fn update(&self, new: Vec<Publication>, required: &RequiredAcks, now: Instant) -> bool {
        let state = &mut *self.state.lock();
        new.into_iter().for_each(|publication| state.add(publication, required));
        let oldest_awaited = state.acknowledge(required);
        let edits = &mut state.edits;
        let surplus = edits.len().saturating_sub(MAX_PUBLICATIONS);
        for (position, edit) in edits.iter_mut().enumerate() {
            if let Some(took) = edit.finish(oldest_awaited, now, position < surplus) {
                self.propagation.observe(took.as_secs_f64());
            }
        }
        edits.drain(..surplus);
        // Each revision has an entry for every node, so one that is counted stays only while it can be listed.
        let unlisted = edits.len().saturating_sub(MAX_LISTED_EDITS);
        let done = edits.iter().take(unlisted).take_while(|edit| edit.counted).count();
        edits.drain(..done);
        edits.iter().any(|edit| !edit.counted)
    }

    /// The latest revisions of an epoch, newest first.
    pub(super) fn list(&self, epoch: u64) -> pb::ListEditsResponse {
        let state = self.state.lock();
        let nodes = state.edits.back().map_or(0, |edit| edit.live.len() + state.waiting_for(edit).count());
        let listed = (MAX_LISTED_ARRIVALS / nodes.max(1)).clamp(1, MAX_LISTED_EDITS);
        let latest = state.edits.iter().rev().filter(|edit| edit.publication.head.epoch == epoch).take(listed);
        pb::ListEditsResponse { edits: latest.map(|edit| edit.to_proto(state.waiting_for(edit))).collect() }
    }
}

impl State {
    fn add(&mut self, publication: Publication, required: &RequiredAcks) {
        if self.edits.back().is_some_and(|last| last.publication.head.epoch != publication.head.epoch) {
            *self = State::default();
        }
        for node in required.peers.keys() {
            self.lacking.entry(node.clone()).or_default().push_back(publication.head);
        }
        self.edits.push_back(Edit { publication, live: Vec::new(), counted: false });
    }

    /// Records on which nodes the revisions have become live. Returns the oldest revision that a required node lacks, so
    /// a node that has died meanwhile is not waited for.
    fn acknowledge(&mut self, required: &RequiredAcks) -> Option<SnapshotId> {
        let State { edits, lacking } = self;
        let oldest_kept = edits.front().map(|edit| edit.publication.head).unwrap_or_default();
        let mut awaited = Vec::new();
        lacking.retain(|node, heads| {
            heads.drain(..heads.partition_point(|head| *head < oldest_kept));
            let Some(follower) = required.peers.get(node) else { return !heads.is_empty() };
            if let Some((live, acked_at)) = follower.as_ref().and_then(|it| Some((it.ack.live, it.acked_at?))) {
                for head in heads.drain(..heads.partition_point(|head| *head <= live)) {
                    let position = edits.partition_point(|edit| edit.publication.head < head);
                    let Some(edit) = edits.get_mut(position) else { continue };
                    edit.live.push((node.clone(), acked_at.saturating_duration_since(edit.publication.at)));
                }
            }
            awaited.extend(heads.front().copied());
            !heads.is_empty()
        });
        awaited.into_iter().min()
    }

    /// The nodes that were expected when a revision was published, and do not serve it yet.
    fn waiting_for(&self, edit: &Edit) -> impl Iterator<Item = &NodeName> {
        let head = edit.publication.head;
        self.lacking.iter().filter(move |(_, heads)| heads.binary_search(&head).is_ok()).map(|(node, _)| node)
    }
}

impl Edit {
    /// Returns the propagation time, once: when no node is left to wait for, after the timeout, or on eviction.
    fn finish(&mut self, oldest_awaited: Option<SnapshotId>, now: Instant, evicted: bool) -> Option<Duration> {
        if self.counted {
            return None;
        }
        if oldest_awaited.is_some_and(|oldest| oldest <= self.publication.head) {
            let age = now.saturating_duration_since(self.publication.at);
            self.counted = evicted || age > PROPAGATION_TIMEOUT;
            return self.counted.then_some(age);
        }
        self.counted = true;
        self.live.iter().map(|(_, took)| *took).max()
    }

    fn to_proto<'a>(&self, waiting: impl Iterator<Item = &'a NodeName>) -> pb::Edit {
        let arrival = |node: &NodeName, took: Option<Duration>| pb::EditArrival {
            node: node.to_string(),
            live: took.is_some(),
            after_ms: took.unwrap_or_default().as_secs_f64() * 1e3,
        };
        let live = self.live.iter().map(|(node, took)| arrival(node, Some(*took)));
        let mut arrivals: Vec<_> = live.chain(waiting.map(|node| arrival(node, None))).collect();
        arrivals.sort_by(|a, b| a.node.cmp(&b.node));
        pb::Edit {
            head: Some(head_to_proto(self.publication.head)),
            published_ms: unix_ms(self.publication.time),
            changed: self.publication.changed.iter().map(names::with_kind).collect(),
            changed_total: count(self.publication.changed_total),
            arrivals,
        }
    }
}

/// Converts a time to Unix milliseconds.
pub(super) fn unix_ms(time: SystemTime) -> i64 {
    i64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use meshgate_identity::InstanceId;
    use meshgate_replica::replicate::{Ack, Follower};

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn publication(epoch: u64, rev: u64, at: Instant) -> Publication {
        Publication { head: SnapshotId { epoch, rev }, at, time: UNIX_EPOCH, changed: Vec::new(), changed_total: 0 }
    }

    fn histogram(log: &EditLog, suffix: &str) -> f64 {
        let (mut registry, mut text) = (prometheus_client::registry::Registry::default(), String::new());
        registry.register("h", "", log.propagation.clone());
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text.lines().find_map(|line| line.strip_prefix(&format!("h_{suffix} "))?.parse().ok()).unwrap()
    }

    /// Each node with the revision that it serves and the time at which it said so.
    fn required(nodes: &[(&str, u64, Instant)]) -> RequiredAcks {
        let peer = |&(node, rev, at): &(&str, u64, Instant)| {
            let ack = Ack { live: SnapshotId { epoch: 1, rev }, ..Ack::default() };
            let mut follower = Follower::of(InstanceId(1), true, ack);
            follower.acked_at = Some(at);
            (node.into(), Some(follower))
        };
        RequiredAcks { peers: nodes.iter().map(peer).collect(), settled: false }
    }

    #[test]
    fn a_revision_takes_as_long_as_its_slowest_live_node() {
        let (log, start) = (EditLog::new(), Instant::now());
        let first = required(&[("a", 1, start + MS), ("b", 0, start), ("c", 0, start)]);
        assert!(log.update(vec![publication(1, 1, start)], &first, start + MS));
        // `b` skips to a later revision, `c` dies, and `d` joins.
        let later = required(&[("a", 2, start + 5 * MS), ("b", 2, start + 8 * MS), ("d", 0, start)]);
        assert!(!log.update(Vec::new(), &later, start + 900 * MS));
        log.update(Vec::new(), &later, start + 901 * MS);
        assert_eq!((histogram(&log, "count"), histogram(&log, "sum")), (1.0, 0.008));
        let edit = log.list(1).edits.remove(0);
        let arrivals: Vec<_> = edit.arrivals.iter().map(|it| (&*it.node, it.live, it.after_ms)).collect();
        assert_eq!(arrivals, [("a", true, 1.0), ("b", true, 8.0), ("c", false, 0.0)]);
        // `c` returns and `a` restarts a minute later. Only the arrival of `c` is new.
        let at = start + 60_000 * MS;
        log.update(Vec::new(), &required(&[("a", 2, at), ("c", 2, at), ("d", 2, at)]), at);
        assert_eq!((histogram(&log, "count"), histogram(&log, "sum")), (1.0, 0.008));
        let times = Vec::from_iter(log.list(1).edits[0].arrivals.iter().map(|arrival| arrival.after_ms));
        assert_eq!(times, [1.0, 8.0, 60_000.0]);
    }

    #[test]
    fn a_large_mesh_keeps_and_lists_few_revisions() {
        let (log, start) = (EditLog::new(), Instant::now());
        let names = Vec::from_iter((0..5000).map(|number| number.to_string()));
        let all = required(&Vec::from_iter(names.iter().map(|name| (name.as_str(), 40, start))));
        log.update((1..=40).map(|rev| publication(1, rev, start)).collect(), &all, start);
        assert_eq!(log.state.lock().edits.len(), MAX_LISTED_EDITS);
        assert_eq!(histogram(&log, "count"), 40.0);
        assert_eq!(Vec::from_iter(log.list(1).edits.iter().map(|edit| edit.arrivals.len())), [5000; 4]);
    }

    #[test]
    fn a_stuck_node_neither_hides_revisions_nor_makes_the_log_grow() {
        let (log, start) = (EditLog::new(), Instant::now());
        let stuck = required(&[("a", 0, start)]);
        assert!(log.update((1..=300).map(|rev| publication(1, rev, start)).collect(), &stuck, start));
        assert_eq!(log.state.lock().edits.len(), MAX_PUBLICATIONS);
        assert_eq!(log.list(1).edits.len(), MAX_LISTED_EDITS);
        assert!(!log.update(Vec::new(), &stuck, start + PROPAGATION_TIMEOUT + MS));
        assert_eq!(histogram(&log, "count"), 300.0);
        log.update(Vec::new(), &stuck, start);
        assert_eq!(log.state.lock().lacking["a"].len(), MAX_LISTED_EDITS);
        log.update(vec![publication(2, 301, start)], &stuck, start);
        assert_eq!((log.list(1).edits.len(), log.list(2).edits.len()), (0, 1));
    }
}
