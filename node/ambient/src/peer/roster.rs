//! Keeps the captured pods and their listeners in line with the desired state and the helper's report.

mod egress;

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::snapshot::{Key, Kind, Sandbox};
use socket2::Type;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::connection::{Helper, Opener};
use super::mesh_scope::MeshScope;
use super::pods::{CapturedPod, CapturedPods, LocalSandbox, PodListeners, PodStatus, View};
use crate::lookups::LookupStore;
use crate::network::{Listeners, PacketQueue};
use crate::node_status::{NodeStatus, PluginState, PluginStatus};
use crate::protocol::{DesiredPod, NamespaceId, PodReport, Report, SandboxReport, State, Wanted, mode_of};

/// A problem is logged once it has lasted this long. Every pod has a brief one when it starts and when it ends.
const LOG_AFTER: Duration = Duration::from_secs(3);
/// A problem is reported to the leader once it has lasted this long, which leaves a helper time to restart.
const REPORT_AFTER: Duration = Duration::from_secs(15);
const PENDING: &str = "capture is being set up";
const PROVISIONAL: &str = "the leader has not published its address yet, so it reaches only what is outside the mesh";
const OLDER_HELPER: &str =
    "the helper is too old to enforce its EgressPolicy, so it reaches everything; upgrade the helper";

pub(super) struct Roster {
    published: CapturedPods,
    opener: Opener,
    pub lookups: LookupStore,
    /// Whether the folder of the lookups may have the journal of a pod that is gone.
    has_stale_journals: bool,
    pods: BTreeMap<String, Entry>,
    /// [`CapturedPod::released`] of each pod and namespace that the helper still reports, even if the pod has ended.
    unreleased: BTreeMap<(String, NamespaceId), CancellationToken>,
    /// The last report. It stays while the helper is away.
    report: Arc<Report>,
    fallbacks: u64,
    /// The pods that have a problem: since when, and whether that was logged.
    troubled: BTreeMap<Key, (Instant, bool)>,
}

struct Entry {
    pod: Arc<CapturedPod>,
    /// With the helper's instance and its number for them.
    listeners: Option<((u64, u64), Arc<PodListeners>)>,
    /// Why the last request for listeners failed.
    problem: Option<String>,
    /// The queue of a pod with an EgressPolicy and its version, while this process has no listeners. If the helper and the
    /// active process are replaced together, this keeps the DNS responses that neither has read.
    spare_queue: Option<((u64, u64), Arc<PacketQueue>)>,
}

impl Entry {
    fn close_listeners(&mut self) {
        if let Some((_, listeners)) = self.listeners.take() {
            listeners.closed.cancel();
        }
        self.pod.queue.store(None);
    }

    fn become_passive(&mut self) {
        if let (Some((version, _)), Some(queue)) = (&self.listeners, self.pod.queue()) {
            self.spare_queue = self.pod.lookups.is_recording().then_some((*version, queue));
        }
        self.close_listeners();
    }
}

impl Roster {
    pub(super) fn new(published: CapturedPods, opener: Opener) -> Roster {
        let (pods, report, troubled) = Default::default();
        Roster {
            published,
            opener,
            lookups: LookupStore::default(),
            has_stale_journals: true,
            pods,
            unreleased: BTreeMap::new(),
            report,
            fallbacks: 0,
            troubled,
        }
    }

    /// A process without a `state` is passive or has no table. It goes by the report alone, and holds no listeners.
    pub(super) async fn update(&mut self, state: Option<&Arc<State>>, helper: &Helper) {
        if let Helper::Reported(report) = helper {
            let counted = if report.instance == self.report.instance { self.report.fallbacks } else { 0 };
            self.fallbacks += report.fallbacks.saturating_sub(counted);
            self.report = Arc::clone(report);
        }
        let reported = matches!(helper, Helper::Reported(_));
        let sandboxes = self.report.sandboxes.as_ref().filter(|_| reported);
        self.published.publish_sandboxes(sandboxes.map(|all| all.iter().map(|(name, it)| sandbox(name, it)).collect()));
        self.end_and_add(state.map(Arc::as_ref), reported);
        self.maintain_lookups(state.map(Arc::as_ref), reported);
        match state {
            Some(_) if reported => self.fetch_listeners().await,
            Some(_) => {}
            None => {
                self.pods.values_mut().for_each(Entry::become_passive);
                if reported {
                    self.fetch_spare_queues().await;
                }
            }
        }
        let view = self.view(state, helper);
        self.log(if state.is_some() { &view.status } else { &[] });
        self.published.publish_failures(self.lasting(&view.status));
        let limited = self.report.pods.iter().filter_map(|(name, now)| Some((key(name), now.limitation.clone()?)));
        self.published.publish_limitations(limited.collect());
        let listeners = self.pods.values().filter_map(|entry| Some(Arc::clone(&entry.listeners.as_ref()?.1)));
        self.published.publish(view, listeners.collect());
    }

    fn end_and_add(&mut self, state: Option<&State>, reported: bool) {
        let wanted = |name: &str, as_reported: &DesiredPod| {
            let same = |pod: &DesiredPod| pod.rules.is_some() && same_addresses(&pod.addresses, &as_reported.addresses);
            state.is_none_or(|state| state.pods.get(name).is_some_and(same))
        };
        self.pods.retain(|name, Entry { pod, .. }| {
            let stays = self.report.pods.get(name).is_some_and(|now| {
                now.netns == Some(pod.netns)
                    && !now.is_refused
                    && same_addresses(&now.desired.addresses, &pod.addresses)
                    && wanted(name, &now.desired)
            });
            if !stays {
                pod.ended.cancel();
                pod.queue.store(None);
                self.has_stale_journals |= pod.lookups.is_recording();
            }
            stays
        });
        self.unreleased.retain(|(name, netns), released| {
            let stays = self.report.pods.get(name).is_some_and(|now| now.netns == Some(*netns) && !now.is_refused);
            if !stays {
                released.cancel();
            }
            stays
        });
        for (name, now) in self.report.pods.iter().filter(|(_, now)| reported && now.problem.is_none()) {
            if let Some(netns) = now.netns.filter(|_| !self.pods.contains_key(name) && wanted(name, &now.desired)) {
                let (addresses, opener) = (now.desired.addresses.clone(), self.opener.clone());
                let pod = CapturedPod {
                    lookups: self.lookups.open(&key(name), &addresses, netns),
                    is_evicting: false.into(),
                    key: key(name),
                    addresses,
                    ended: CancellationToken::new(),
                    released: self.unreleased.entry((name.clone(), netns)).or_default().clone(),
                    netns,
                    opener,
                    queue: Default::default(),
                };
                let entry = Entry { pod: Arc::new(pod), listeners: None, problem: None, spare_queue: None };
                self.pods.insert(name.clone(), entry);
            }
        }
    }

    async fn fetch_listeners(&mut self) {
        for (name, entry) in &mut self.pods {
            let Some(now) = self.report.pods.get(name).filter(|now| now.problem.is_none()) else { continue };
            let version = (self.report.instance, now.listeners);
            if entry.listeners.as_ref().is_some_and(|(held, _)| *held == version) {
                continue;
            }
            match tokio::try_join!(listeners_of(&entry.pod), queue_of(&entry.pod, now)) {
                Ok((listeners, queue)) => {
                    entry.listeners.iter().for_each(|(_, replaced)| replaced.sockets.retire(&listeners.sockets));
                    entry.pod.queue().inspect(|replaced| entry.pod.lookups.finish_queue(replaced));
                    entry.close_listeners();
                    entry.spare_queue = None;
                    entry.pod.queue.store(queue.map(Arc::new));
                    (entry.listeners, entry.problem) = (Some((version, Arc::new(listeners))), None);
                }
                Err(error) => {
                    entry.problem = Some(format!("cannot get the pod's listeners from the helper: {error}"));
                    if error.kind() == io::ErrorKind::TimedOut {
                        return;
                    }
                }
            }
        }
    }

    fn view(&self, state: Option<&Arc<State>>, helper: &Helper) -> View {
        let mut view = View { fallbacks: self.fallbacks, node: node_status(helper), ..View::default() };
        view.lacks_queues = state.is_none() && self.lacks_spare_queues(helper);
        view.applied_egress = self.applied_egress();
        for Entry { pod, .. } in self.pods.values() {
            view.by_address.extend(pod.addresses.iter().map(|address| (*address, Arc::clone(pod))));
        }
        let enrolled: Vec<(&String, &DesiredPod)> = match state {
            Some(state) => state.pods.iter().filter(|(_, pod)| pod.rules.is_some()).collect(),
            None => self.report.pods.iter().map(|(name, now)| (name, &now.desired)).collect(),
        };
        for (name, desired) in enrolled {
            let (now, entry) = (self.report.pods.get(name).filter(|now| now.desired == *desired), self.pods.get(name));
            let (failure, in_place) = match (helper, now) {
                (Helper::Unreachable(problem), _) => (Some(problem), false),
                (Helper::Reported(_), Some(now)) => (
                    now.problem.as_ref().or_else(|| entry?.problem.as_ref()),
                    entry.is_some_and(|entry| entry.listeners.is_some() || state.is_none()),
                ),
                _ => (None, false),
            };
            if failure.is_some() {
                view.failed.extend(&desired.addresses);
            }
            for address in desired.addresses.iter().filter(|_| desired.provisional) {
                view.by_address.remove(address);
                view.provisional.insert(*address, mode_of(desired.rules.as_ref()));
            }
            if let Some(state) = state.filter(|_| desired.egress.is_some()) {
                let scope = MeshScope { state: Arc::clone(state), excluded: desired.excluded.clone() };
                view.mesh_scopes.extend(desired.addresses.iter().map(|address| (*address, scope.clone())));
            }
            let waits_for = if self.has_dropped_egress(name, desired) { OLDER_HELPER } else { PENDING };
            let problem = failure.cloned().or_else(|| (!in_place).then(|| waits_for.to_owned()));
            let problem = problem.or_else(|| desired.provisional.then(|| PROVISIONAL.to_owned()));
            view.status.push(PodStatus { pod: key(name), mode: mode_of(desired.rules.as_ref()), problem });
        }
        for (name, report) in self.report.sandboxes.iter().flatten() {
            let is_served = state.is_some_and(|state| self.serves(name, report, state));
            let local = LocalSandbox { id: report.id.clone(), sandbox: sandbox(name, report), is_served };
            view.sandboxes.insert(key(name), local);
        }
        view
    }

    fn serves(&self, name: &str, sandbox: &SandboxReport, state: &State) -> bool {
        let Some(desired) = state.pods.get(name).filter(|pod| !pod.provisional) else { return false };
        let has_rules = self.report.pods.get(name).is_some_and(|now| now.desired == *desired);
        let has_listeners =
            self.pods.get(name).is_some_and(|it| it.pod.netns == sandbox.netns && it.listeners.is_some());
        desired.rules.is_none() || has_rules && has_listeners
    }

    /// The problems that have lasted for [`REPORT_AFTER`].
    fn lasting(&self, status: &[PodStatus]) -> Vec<(Key, String)> {
        let has_lasted = |pod: &Key| self.troubled.get(pod).is_some_and(|(since, _)| since.elapsed() >= REPORT_AFTER);
        let lasting = status.iter().filter(|status| has_lasted(&status.pod));
        lasting.filter_map(|status| Some((status.pod.clone(), status.problem.clone()?))).collect()
    }

    fn log(&mut self, status: &[PodStatus]) {
        let mut before = std::mem::take(&mut self.troubled);
        for PodStatus { pod, problem, .. } in status {
            let (since, logged) = before.remove(pod).unwrap_or((Instant::now(), false));
            let Some(problem) = problem else {
                if logged {
                    info!("pod {}/{} is captured now", pod.namespace, pod.name);
                }
                continue;
            };
            let due = !logged && since.elapsed() >= LOG_AFTER;
            if due {
                warn!("pod {}/{} is not captured: {problem}", pod.namespace, pod.name);
            }
            self.troubled.insert(pod.clone(), (since, logged || due));
        }
    }
}

fn node_status(helper: &Helper) -> NodeStatus {
    let unknown =
        |why: &str| NodeStatus { plugin: PluginStatus::new(PluginState::Unknown, why), ..NodeStatus::default() };
    match helper {
        Helper::Awaited => unknown("the helper has not reported yet"),
        Helper::Unreachable(problem) => unknown(problem),
        Helper::Reported(report) => report.node.clone().unwrap_or_else(|| unknown("the helper runs an older version")),
    }
}

/// The kubelet may publish a pod's addresses in another order than they were claimed in.
fn same_addresses(one: &[IpAddr], other: &[IpAddr]) -> bool {
    one.len() == other.len() && one.iter().all(|address| other.contains(address))
}

fn sandbox(pod: &str, report: &SandboxReport) -> Sandbox {
    Sandbox::new(key(pod), report.uid.clone(), report.addresses.clone(), report.mode.into())
}

fn key(pod: &str) -> Key {
    let (namespace, name) = pod.split_once('/').unwrap_or(("", pod));
    Key::new(Kind::Workload, namespace, name)
}

async fn queue_of(pod: &CapturedPod, report: &PodReport) -> io::Result<Option<PacketQueue>> {
    if !report.has_queue {
        return Ok(None);
    }
    PacketQueue::from_sockets(pod.opener.open(&pod.key, pod.netns, Wanted::Queue).await?).map(Some)
}

async fn listeners_of(pod: &Arc<CapturedPod>) -> io::Result<PodListeners> {
    let mut sockets = Listeners { tcp: Vec::new(), udp: Vec::new() };
    for socket in pod.opener.open(&pod.key, pod.netns, Wanted::Listeners).await? {
        match socket.r#type()? == Type::STREAM {
            true => sockets.tcp.push(socket.into()),
            false => sockets.udp.push(socket.into()),
        }
    }
    // They come in pairs. The kernel drops those that this process has no descriptor for.
    if sockets.tcp.is_empty() || sockets.tcp.len() != sockets.udp.len() {
        return Err(rustix::io::Errno::MFILE.into());
    }
    Ok(PodListeners { pod: Arc::clone(pod), sockets, closed: pod.ended.child_token() })
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixListener;

    use meshgate_runtime::drain;

    use super::*;
    use crate::frame::{FrameReader, FrameWriter};
    use crate::network::PodRules;
    use crate::peer::Connection;
    use crate::protocol::{Request, Response};

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    fn state(enrolled: bool) -> Arc<State> {
        let pod =
            DesiredPod { addresses: vec![ADDRESS], rules: enrolled.then(PodRules::default), ..DesiredPod::default() };
        Arc::new(State { pods: [("shop/cart".to_owned(), pod)].into(), ..State::default() })
    }

    fn reported(instance: u64, netns: u64, problem: Option<&str>) -> Helper {
        let (desired, problem) = (state(true).pods["shop/cart"].clone(), problem.map(str::to_owned));
        let pod = PodReport { desired, netns: Some(netns), listeners: 1, problem, ..PodReport::default() };
        Helper::Reported(Arc::new(Report {
            node: None,
            instance,
            pods: [("shop/cart".to_owned(), pod)].into(),
            fallbacks: 3,
            sandboxes: None,
            knows_egress: false,
        }))
    }

    /// A roster whose helper hands out listeners on loopback.
    fn roster() -> (Roster, CapturedPods) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("helper.sock");
        let listener = UnixListener::bind(&path).unwrap();
        std::thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            while let Ok(frame) = FrameReader::default().read(&stream) {
                let Request::Open { id, .. } = frame.parse().unwrap() else { continue };
                let (tcp, udp) = (TcpListener::bind("127.0.0.1:0").unwrap(), UdpSocket::bind("127.0.0.1:0").unwrap());
                let done = Response::Done { id, problem: None };
                FrameWriter::new(&done, &[tcp.as_fd(), udp.as_fd()]).unwrap().write(&stream).unwrap();
            }
            drop(folder);
        });
        let ((connection, channels), pods) = (Connection::new(path), CapturedPods::enabled(Default::default()));
        tokio::spawn(async move {
            let (_control, drain) = drain::channel();
            connection.run(drain).await;
        });
        (Roster::new(pods.clone(), channels.opener), pods)
    }

    fn listeners(pods: &CapturedPods) -> Option<Arc<PodListeners>> {
        pods.listeners().borrow().first().cloned()
    }

    #[tokio::test]
    async fn a_pod_outlasts_a_restart_of_the_helper_and_gets_new_listeners() {
        let ((mut roster, pods), state) = (roster(), state(true));
        roster.update(Some(&state), &reported(1, 7, None)).await;
        let (pod, first) = (pods.get(ADDRESS).unwrap(), listeners(&pods).unwrap());
        assert_eq!(pods.status()[0].problem, None);
        roster.update(Some(&state), &Helper::Unreachable("gone".to_owned())).await;
        assert_eq!(pods.status()[0].problem.as_deref(), Some("gone"));
        roster.update(Some(&state), &Helper::Awaited).await;
        assert!(!first.closed.is_cancelled());
        roster.update(Some(&state), &reported(2, 7, None)).await;
        assert!(Arc::ptr_eq(&pod, &pods.get(ADDRESS).unwrap()) && !pod.ended.is_cancelled());
        assert!(first.closed.is_cancelled() && !listeners(&pods).unwrap().closed.is_cancelled());
        assert_eq!(pods.fallbacks(), 6);
    }

    #[tokio::test]
    async fn a_passive_process_keeps_its_pods_and_can_take_over_again() {
        let ((mut roster, pods), state, helper) = (roster(), state(true), reported(1, 7, None));
        roster.update(Some(&state), &helper).await;
        let (pod, first) = (pods.get(ADDRESS).unwrap(), listeners(&pods).unwrap());
        roster.update(None, &helper).await;
        assert!(first.closed.is_cancelled() && listeners(&pods).is_none() && !pod.ended.is_cancelled());
        roster.update(Some(&state), &helper).await;
        assert!(Arc::ptr_eq(&listeners(&pods).unwrap().pod, &pod));
        assert_eq!(pods.fallbacks(), 3);
    }

    #[tokio::test]
    async fn a_pod_ends_with_its_namespace_or_its_label() {
        let (mut roster, pods) = roster();
        roster.update(Some(&state(true)), &reported(1, 7, None)).await;
        let first = listeners(&pods).unwrap();
        roster.update(Some(&state(true)), &reported(1, 8, None)).await;
        let second = pods.get(ADDRESS).unwrap();
        assert!(first.pod.ended.is_cancelled() && first.closed.is_cancelled() && !second.ended.is_cancelled());
        roster.update(Some(&state(false)), &reported(1, 8, None)).await;
        assert!(second.ended.is_cancelled() && pods.get(ADDRESS).is_none() && pods.status().is_empty());
    }

    #[tokio::test]
    async fn a_problem_is_a_failure_once_it_has_lasted_and_until_capture_is_in_place() {
        let ((mut roster, pods), state, taken) = (roster(), state(true), reported(1, 7, Some("port taken")));
        let (failures, cart) = (pods.failures(), key("shop/cart"));
        roster.update(Some(&state), &taken).await;
        assert!(failures.borrow().is_empty());
        roster.troubled.insert(cart.clone(), (Instant::now().checked_sub(REPORT_AFTER).unwrap(), true));
        roster.update(Some(&state), &taken).await;
        assert_eq!(*failures.borrow(), [(cart, "port taken".to_owned())]);
        roster.update(Some(&state), &reported(1, 7, None)).await;
        assert!(failures.borrow().is_empty());
        roster.update(Some(&state), &Helper::Unreachable("gone".to_owned())).await;
        assert!(failures.borrow().is_empty(), "the wait starts again");
    }

    #[tokio::test]
    async fn traffic_waits_for_a_pod_unless_its_capture_has_failed() {
        let ((mut roster, pods), state) = (roster(), state(true));
        let is_settled = async || tokio::time::timeout(Duration::ZERO, pods.wait_for(ADDRESS)).await.is_ok();
        roster.update(Some(&state), &Helper::Awaited).await;
        assert!(!is_settled().await);
        assert_eq!(pods.status()[0].problem.as_deref(), Some(PENDING));
        roster.update(Some(&state), &reported(1, 7, Some("port taken"))).await;
        assert!(is_settled().await && pods.get(ADDRESS).is_none());
        assert_eq!(pods.status()[0].problem.as_deref(), Some("port taken"));
    }
}
