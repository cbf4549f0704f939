//! What the helper's threads share. Nobody holds its lock while entering a namespace or writing to a client.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::namespace::Namespace;
use crate::network::{Listeners, PacketQueue};
use crate::node_status::{KernelStatus, NodeStatus, PluginState, PluginStatus};
use crate::protocol::{CniDetails, NamespaceId, Report, Startable, State, now};

/// Without a heartbeat for this long, permissive pods use the plain network.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// Commands that wait for the manager. Further senders block.
const QUEUE: usize = 64;
/// How long a restarted helper lets a request for a socket wait for the peer's state.
const FIRST_STATE_WAIT: Duration = Duration::from_secs(1);

/// The sandbox if its containers should wait for the peer, or why it cannot be set up.
pub(super) type Prepared = Result<Option<NewSandbox>, String>;

pub(super) struct NewSandbox {
    pub id: String,
    /// Whether it must not start before the mesh knows its address.
    pub needs_report: bool,
}

/// Work for the manager.
pub(super) enum Command {
    /// The state or the heartbeat has changed.
    Wake,
    Prepare {
        namespace: String,
        name: String,
        netns: NamespaceId,
        details: CniDetails,
        reply: SyncSender<Prepared>,
    },
    /// With `release`, peers are first told that all pods have left the mesh.
    Stop {
        release: bool,
    },
}

/// An enrolled pod's namespace, from which sockets may be handed out.
#[derive(Clone)]
pub(super) struct Enrolled {
    pub namespace: Arc<Namespace>,
    pub listeners: Option<Arc<Listeners>>,
    pub queue: Option<Arc<PacketQueue>>,
}

pub(super) struct Shared {
    inner: Mutex<Inner>,
    published: Condvar,
    commands: SyncSender<Command>,
}

#[derive(Default)]
struct Inner {
    state: Option<Arc<State>>,
    state_sent: u64,
    /// The client that sent the last heartbeat, and when.
    heartbeat: Option<(u64, Instant)>,
    enrolled: Option<BTreeMap<String, Enrolled>>,
    report: Option<Arc<Report>>,
    plugin: PluginStatus,
    kernel: Option<KernelStatus>,
    /// Why the file that the plugin reads is out of date.
    save_error: Option<String>,
    /// The sandboxes that may start, for each connected client that decides about that.
    startable: BTreeMap<u64, Startable>,
}

impl Shared {
    pub(super) fn new() -> (Arc<Shared>, Receiver<Command>) {
        let (commands, receiver) = sync_channel(QUEUE);
        (Arc::new(Shared { inner: Mutex::default(), published: Condvar::new(), commands }), receiver)
    }

    /// Drops the command if the manager has stopped.
    pub(super) fn command(&self, command: Command) {
        let _ = self.commands.send(command);
    }

    fn wake(&self) {
        // A full queue wakes the manager too.
        let _ = self.commands.try_send(Command::Wake);
    }

    pub(super) fn state(&self) -> Option<Arc<State>> {
        self.inner.lock().state.clone()
    }

    /// After a handover, or a stall of the helper, states from several connections can arrive in any order.
    pub(super) fn set_state(&self, state: State, sent: u64) {
        let mut inner = self.inner.lock();
        if sent >= inner.state_sent {
            // A time in the future would lock out all later states.
            (inner.state, inner.state_sent) = (Some(Arc::new(state)), sent.min(now()));
            self.wake();
        }
    }

    /// Whether a peer accepts captured connections.
    pub(super) fn is_alive(&self) -> bool {
        self.inner.lock().heartbeat.is_some_and(|(_, at)| at.elapsed() < HEARTBEAT_TIMEOUT)
    }

    pub(super) fn heartbeat(&self, client: u64) {
        let was_alive = self.is_alive();
        self.inner.lock().heartbeat = Some((client, Instant::now()));
        if !was_alive {
            self.wake();
        }
    }

    /// Withdraws a client's heartbeat, unless another client has taken over.
    pub(super) fn leave(&self, client: u64) {
        if self.inner.lock().heartbeat.take_if(|(last, _)| *last == client).is_some() {
            self.wake();
        }
    }

    /// `None` means that the client has gone.
    pub(super) fn set_startable(&self, client: u64, sandboxes: Option<Startable>) {
        match sandboxes {
            Some(sandboxes) => self.inner.lock().startable.insert(client, sandboxes),
            None => self.inner.lock().startable.remove(&client),
        };
        self.published.notify_all();
    }

    /// Waits until the serving peer lets a sandbox start. Returns at once if there is none, or if it never tells.
    pub(super) fn wait_for_start(&self, sandbox: &str, deadline: Instant) {
        let must_wait = |inner: &mut Inner| {
            let serving = inner.heartbeat.filter(|(_, at)| at.elapsed() < HEARTBEAT_TIMEOUT);
            serving.and_then(|(client, _)| inner.startable.get(&client)).is_some_and(|all| !all.ready.contains(sandbox))
        };
        self.published.wait_while_until(&mut self.inner.lock(), must_wait, deadline);
    }

    /// Waits until a peer has told the rest of the mesh about a sandbox. Returns false if none does in time.
    pub(super) fn wait_for_report(&self, sandbox: &str, deadline: Instant) -> bool {
        let is_reported = |inner: &Inner| inner.startable.values().any(|all| all.reported.contains(sandbox));
        let mut inner = self.inner.lock();
        self.published.wait_while_until(&mut inner, |inner| !is_reported(inner), deadline);
        is_reported(&inner)
    }

    pub(super) fn set_enrolled(&self, enrolled: BTreeMap<String, Enrolled>) {
        // Closing the old ones can take a while, so that happens after the lock is released.
        let _old = self.inner.lock().enrolled.replace(enrolled);
        self.published.notify_all();
    }

    /// The pod's namespace, if the pod is enrolled and still has the one that the client means.
    pub(super) fn enrolled(&self, pod: &str, netns: NamespaceId) -> Option<Enrolled> {
        let mut inner = self.inner.lock();
        self.published.wait_while_for(&mut inner, |inner| inner.enrolled.is_none(), FIRST_STATE_WAIT);
        inner.enrolled.as_ref()?.get(pod).filter(|enrolled| enrolled.namespace.id == netns).cloned()
    }

    /// `None` until a peer has said which pods are enrolled.
    pub(super) fn enrolled_namespaces(&self) -> Option<BTreeSet<NamespaceId>> {
        Some(self.inner.lock().enrolled.as_ref()?.values().map(|enrolled| enrolled.namespace.id).collect())
    }

    /// Unknown until the kernel has been tried, so that the node does not lose its startup taint before that.
    pub(super) fn node_status(&self) -> NodeStatus {
        let inner = self.inner.lock();
        let Some(kernel) = inner.kernel.clone() else { return NodeStatus::default() };
        let outdated =
            |error| PluginStatus::new(PluginState::Missing, format!("cannot save which pods are enrolled: {error}"));
        NodeStatus { plugin: inner.save_error.as_ref().map_or_else(|| inner.plugin.clone(), outdated), kernel }
    }

    pub(super) fn has_save_error(&self) -> bool {
        self.inner.lock().save_error.is_some()
    }

    pub(super) fn set_save_error(&self, error: Option<String>) {
        self.inner.lock().save_error = error;
    }

    pub(super) fn set_plugin(&self, plugin: PluginStatus) {
        self.inner.lock().plugin = plugin;
        self.wake();
    }

    pub(super) fn set_kernel(&self, kernel: KernelStatus) {
        self.inner.lock().kernel = Some(kernel);
        self.wake();
    }

    pub(super) fn set_report(&self, report: Report) {
        let mut inner = self.inner.lock();
        if inner.report.as_deref() != Some(&report) {
            inner.report = Some(Arc::new(report));
            self.published.notify_all();
        }
    }

    /// The report, once it is another than `seen` or `timeout` has passed.
    pub(super) fn next_report(&self, seen: Option<&Arc<Report>>, timeout: Duration) -> Option<Arc<Report>> {
        let mut inner = self.inner.lock();
        let same = |inner: &mut Inner| inner.report.as_ref().map(Arc::as_ptr) == seen.map(Arc::as_ptr);
        self.published.wait_while_for(&mut inner, same, timeout);
        inner.report.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overtaken_state_is_ignored() {
        let (shared, _commands) = Shared::new();
        let state = |name: &str| State { pods: [(name.to_owned(), Default::default())].into(), ..State::default() };
        shared.set_state(state("new"), 2);
        shared.set_state(state("old"), 1);
        assert_eq!(shared.state().as_deref(), Some(&state("new")));
        shared.set_state(state("future"), u64::MAX);
        shared.set_state(state("present"), now());
        assert_eq!(shared.state().as_deref(), Some(&state("present")));
    }

    #[test]
    fn a_leaving_peer_withdraws_only_its_own_heartbeat() {
        let (shared, _commands) = Shared::new();
        let last = || shared.inner.lock().heartbeat.map(|(client, _)| client);
        shared.heartbeat(1);
        shared.heartbeat(2);
        shared.leave(1);
        assert_eq!(last(), Some(2));
        shared.leave(2);
        assert!(!shared.is_alive());
    }
}
