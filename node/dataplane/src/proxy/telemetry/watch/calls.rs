//! The distinct calls to a namespace's pods, or from them out of the cluster: source, destination, protocol and port.
//!
//! Both ends are looked up when the call is made, because a short Job is gone by the next report.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{Key, Workload};
use meshgate_core::table::Table;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::{DetailedWatchResponse, WatchResponse};
use parking_lot::{Mutex, RwLock};

use super::interest::{CALLS, SharedInterest};
use super::pod_group::PodGroup;
use super::sessions::Sessions;
use super::top::MAX_GROUPS;
use crate::proxy::origin::is_captured;

/// The most calls that a session remembers as reported. Beyond that it forgets all, and reports them again.
const MAX_KNOWN: usize = 100_000;

/// The number of first reports that list open traffic again. A request is registered only once it has lasted a while.
const RESCANS: u8 = 3;

/// How meshgate has read a call.
#[derive(Clone, Copy, Hash)]
pub(crate) enum CallProtocol {
    Http,
    Tcp,
    Udp,
}

impl CallProtocol {
    fn name(self) -> &'static str {
        match self {
            CallProtocol::Http => "HTTP",
            CallProtocol::Tcp => "TCP",
            CallProtocol::Udp => "UDP",
        }
    }
}

/// A request, connection or flow that policies have allowed.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    /// The Gateway or Service that the client dialled.
    pub gateway: &'a Key,
    pub client: IpAddr,
    pub to: SocketAddr,
    pub protocol: CallProtocol,
}

/// The calls that a session collects.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Direction {
    /// To the namespace's pods.
    #[default]
    Inbound,
    /// From those pods to servers outside the cluster.
    Outside,
}

/// The long-lived traffic of a thread.
pub(crate) trait OpenCalls: Send + Sync {
    fn for_each(&self, visit: &mut dyn FnMut(Call<'_>));
}

/// A client, as an AuthorizationPolicy sees it.
#[derive(Clone, Copy, Hash)]
enum Source<'a> {
    Named { kind: &'static str, namespace: &'a str, name: &'a str },
    Unknown(IpAddr),
}

impl<'a> Source<'a> {
    fn of(call: Call<'a>, table: &'a Table) -> Self {
        if !is_captured(call.gateway) {
            let Key { namespace, name, .. } = call.gateway;
            return Source::Named {
                kind: if namespace.is_empty() { "IngressClass" } else { "Gateway" },
                namespace,
                name,
            };
        }
        match table.workload(call.client) {
            Some((key, pod)) => {
                Source::Named { kind: "ServiceAccount", namespace: &key.namespace, name: &pod.service_account }
            }
            None => Source::Unknown(call.client),
        }
    }
}

/// The open sessions of a peer.
#[derive(Default)]
pub(super) struct Calls {
    sessions: Sessions<Collector, CALLS>,
    threads: Mutex<Vec<Weak<dyn OpenCalls>>>,
    table: OnceLock<Arc<ArcSwap<Table>>>,
}

impl Calls {
    pub(super) fn add_thread(&self, open: Weak<dyn OpenCalls>, table: &Arc<ArcSwap<Table>>) {
        self.table.get_or_init(|| Arc::clone(table));
        self.threads.lock().push(open);
    }

    pub(super) fn open(
        self: &Arc<Self>,
        interest: &Arc<SharedInterest>,
        namespace: &str,
        direction: Direction,
    ) -> Option<CallsSession> {
        let collector = Collector { namespace: namespace.to_owned(), direction, ..Collector::default() };
        let collector = self.sessions.add(collector, interest)?;
        Some(CallsSession { calls: Arc::clone(self), interest: Arc::clone(interest), collector, rescans: RESCANS })
    }

    pub(super) fn offer(&self, call: Call<'_>, table: &Table) {
        self.sessions.load().iter().for_each(|collector| collector.offer(call, table));
    }

    /// `host` is the name that the client has looked up, or empty.
    pub(super) fn offer_outside(&self, call: Call<'_>, host: &str, table: &Table) {
        self.sessions.load().iter().for_each(|collector| collector.offer_outside(call, host, table));
    }
}

#[derive(Default)]
struct Collector {
    namespace: String,
    direction: Direction,
    hasher: foldhash::quality::RandomState,
    state: RwLock<Collected>,
}

#[derive(Default)]
struct Collected {
    /// Hashes, so that a repeated call copies nothing.
    known: HashSet<u64>,
    new: Vec<NewCall>,
    truncated: bool,
}

struct NewCall {
    /// Without its destination.
    message: pb::ObservedCall,
    /// The pod in the session's namespace.
    pod: Workload,
    /// The pod's port, if the pod was called.
    port: Option<u16>,
}

impl Collector {
    /// The pod at an address, if the session collects its calls in this direction.
    fn pod_at<'t>(&self, address: IpAddr, direction: Direction, table: &'t Table) -> Option<(&'t Key, &'t Workload)> {
        table.workload(address).filter(|(key, _)| self.direction == direction && *key.namespace == *self.namespace)
    }

    fn offer(&self, call: Call<'_>, table: &Table) {
        let Some((key, pod)) = self.pod_at(call.to.ip(), Direction::Inbound, table) else { return };
        let source = Source::of(call, table);
        let port = call.to.port();
        let hash = self.hasher.hash_one((source, key, call.protocol, port));
        self.add(hash, &|| NewCall { message: message(call, source), pod: pod.clone(), port: Some(port) });
    }

    fn offer_outside(&self, call: Call<'_>, host: &str, table: &Table) {
        let Some((key, pod)) = self.pod_at(call.client, Direction::Outside, table) else { return };
        let address = (!is_listable(host)).then(|| call.to.ip().to_canonical());
        let hash = self.hasher.hash_one((key, host, address, call.protocol, call.to.port()));
        self.add(hash, &|| {
            let mut message = message(call, Source::of(call, table));
            let server = message.outside.insert(pb::OutsideServer::default());
            host.clone_into(&mut server.host);
            server.address = address.map(|address| address.to_string()).unwrap_or_default();
            NewCall { message, pod: pod.clone(), port: None }
        });
    }

    /// Describes and queues a call, unless its hash is known.
    fn add(&self, hash: u64, describe: &dyn Fn() -> NewCall) {
        if self.state.read().known.contains(&hash) {
            return;
        }
        let mut state = self.state.write();
        if state.new.len() >= MAX_GROUPS {
            state.truncated = true;
            return;
        }
        if state.known.len() >= MAX_KNOWN {
            state.known.clear();
        }
        state.known.insert(hash);
        state.new.push(describe());
    }
}

/// A call without its destination.
fn message(call: Call<'_>, source: Source<'_>) -> pb::ObservedCall {
    let mut message = pb::ObservedCall::default();
    message.protocol = call.protocol.name().to_owned();
    message.port = call.to.port().into();
    match source {
        Source::Named { kind, namespace, name } => {
            message.source_kind = kind.to_owned();
            message.source_namespace = namespace.to_owned();
            message.source_name = name.to_owned();
        }
        Source::Unknown(address) => message.source_name = address.to_string(),
    }
    message
}

/// Whether `hosts` of an EgressPolicy can hold a name. DNS allows more, such as `_` and a literal `*`.
fn is_listable(host: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    host.split('.').all(is_label) && host.parse::<IpAddr>().is_err()
}

/// An open collection of calls. Dropping it ends the collection.
pub struct CallsSession {
    calls: Arc<Calls>,
    interest: Arc<SharedInterest>,
    collector: Arc<Collector>,
    rescans: u8,
}

impl CallsSession {
    /// Takes the calls that were not reported yet. At first, those include the traffic that is already open.
    pub fn take(&mut self) -> DetailedWatchResponse {
        let table = self.calls.table.get().map(|table| table.load_full()).unwrap_or_default();
        if self.rescans > 0 {
            self.rescans -= 1;
            let threads = Vec::from_iter(self.calls.threads.lock().iter().filter_map(Weak::upgrade));
            threads.iter().for_each(|open| open.for_each(&mut |call| self.collector.offer(call, &table)));
        }
        let mut state = self.collector.state.write();
        let new = std::mem::take(&mut state.new);
        let mut report =
            DetailedWatchResponse::from(WatchResponse { truncated: state.truncated, ..WatchResponse::default() });
        drop(state);
        let services = if new.is_empty() { Vec::new() } else { table.service_selectors(&self.collector.namespace) };
        for NewCall { mut message, pod, port } in new {
            let group = PodGroup::of(&pod, port, &services);
            message.destination = group.name;
            message.selector = group.selector;
            report.calls.push(message);
        }
        report
    }
}

impl Drop for CallsSession {
    fn drop(&mut self) {
        self.calls.sessions.remove(&self.collector, &self.interest);
    }
}
