//! Carries the nodes' reports to the leader's session, and tells callers when that has caught up.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Sandbox, SnapshotId};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::published::PublishedAddresses;

/// The claims of a node that has not reported for this long end.
pub(super) const REPORT_LIFE: Duration = Duration::from_secs(600);
/// The least time between two searches for reports that are older than [`REPORT_LIFE`].
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// A report can be overtaken for this long. After that, an earlier time means that the node's clock was set back.
const REORDERING: Duration = Duration::from_secs(10);

/// What a peer needs in order to know that its table has every running pod.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// The head with all that the leader had heard of when it was asked.
    pub head: SnapshotId,
    /// The nodes on which an enrolled pod is about to get an address that no range predicts.
    pub starting_on: BTreeSet<String>,
    /// Whether each of them reports its sandboxes.
    pub are_reporting: bool,
    /// The nodes with a strict pod that must not start yet, because the gateways would send plain text to its address.
    pub refused_on: BTreeSet<String>,
}

struct Report {
    epoch: u64,
    sent: u64,
    received: Instant,
    /// The last list, which stays while the node cannot tell.
    sandboxes: Option<Arc<[Sandbox]>>,
    is_complete: bool,
}

#[derive(Default)]
struct State {
    reports: HashMap<String, Report>,
    changes: BTreeMap<String, Arc<[Sandbox]>>,
    next_expiry: Option<Instant>,
    /// Shared by all callers since the session last looked.
    waiting: Option<watch::Sender<Option<Progress>>>,
}

#[derive(Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    pub(crate) published: PublishedAddresses,
}

impl Inbox {
    /// Starts a session. One that continues a term gets that term's reports again.
    pub(crate) fn begin(&self, epoch: u64) {
        let State { reports, changes, .. } = &mut *self.state.lock();
        reports.retain(|_, report| report.epoch == epoch);
        *changes = reports.iter().filter_map(|(node, it)| Some((node.clone(), it.sandboxes.clone()?))).collect();
    }

    pub(crate) fn put(&self, epoch: u64, node: &str, sent: u64, sandboxes: Option<Vec<Sandbox>>) {
        let State { reports, changes, next_expiry, .. } = &mut *self.state.lock();
        let received = Instant::now();
        if next_expiry.is_none_or(|at| at <= received) {
            let expired = reports.extract_if(|_, report| received - report.received > REPORT_LIFE);
            changes.extend(expired.map(|(node, _)| (node, Arc::default())));
            *next_expiry = Some(received + EXPIRY_INTERVAL);
        }
        let last = reports.get(node).filter(|last| last.epoch == epoch);
        if last.is_some_and(|last| sent < last.sent && received - last.received < REORDERING) {
            return;
        }
        let before = last.and_then(|last| last.sandboxes.clone());
        let now: Option<Arc<[Sandbox]>> = sandboxes.map(Arc::from);
        if let Some(list) = now.as_ref().filter(|_| now != before) {
            changes.insert(node.to_owned(), Arc::clone(list));
        }
        let report = Report { epoch, sent, received, is_complete: now.is_some(), sandboxes: now.or(before) };
        reports.insert(node.to_owned(), report);
    }

    pub(crate) fn take_changes(&self) -> BTreeMap<String, Arc<[Sandbox]>> {
        std::mem::take(&mut self.state.lock().changes)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Progress>> {
        self.state.lock().waiting.get_or_insert_default().subscribe()
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.state.lock().waiting.is_some()
    }

    pub(crate) fn take_waiting(&self) -> Option<watch::Sender<Option<Progress>>> {
        self.state.lock().waiting.take()
    }

    pub(crate) fn progress(
        &self,
        head: SnapshotId,
        starting_on: BTreeSet<String>,
        refused_on: BTreeSet<String>,
    ) -> Progress {
        let state = self.state.lock();
        let are_reporting = starting_on.iter().all(|node| state.reports.get(node).is_some_and(|it| it.is_complete));
        Progress { head, starting_on, are_reporting, refused_on }
    }
}
