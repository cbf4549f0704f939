//! Evaluates policies. Each HTTP request is checked on its own, using verdicts that are cached for its connection. Any
//! other traffic is checked when it opens, and again whenever policies change.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Uri, request};
use meshgate_core::snapshot::{Key, MeshMode, Transport};
use meshgate_core::table::{Denial, Endpoint, Flow, Origin, PolicyVerdict, Table};
use meshgate_http::relay::{Interruption, Interruptions};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::admitted::PassedRules;
use crate::proxy::origin::is_captured;
use crate::proxy::state::context::{ConnectionInfo, ProxyContext};
use crate::proxy::state::plain_text::allows_plain_text;
use crate::proxy::state::request_origin::RequestOrigin;
use crate::proxy::state::view::View;
use crate::proxy::transport::socket::is_local_address;

/// A cache of verdicts. It is cleared when policies change.
#[derive(Debug)]
pub struct VerdictCache<K>(Mutex<CachedVerdicts<K>>);

/// How long traffic waits for an unknown pod to appear in the table. A new pod may send and receive traffic before this
/// peer has learned of it.
pub const UNKNOWN_POD_GRACE: Duration = Duration::from_secs(2);

/// The verdicts of one connection: for the Gateway itself (`None`), and for each pod that it has reached. The flag
/// marks those that include the policies in audit mode.
pub(crate) type ConnectionVerdicts = VerdictCache<(Option<SocketAddr>, bool)>;

#[derive(Debug)]
struct CachedVerdicts<K> {
    policies: Arc<()>,
    verdicts: HashMap<K, PolicyVerdict>,
}

/// The most verdicts in one cache.
const MAX_CACHED_VERDICTS: usize = 16_384;

impl<K> Default for VerdictCache<K> {
    fn default() -> Self {
        VerdictCache(Mutex::new(CachedVerdicts { policies: Arc::default(), verdicts: HashMap::new() }))
    }
}

impl<K: Eq + Hash> VerdictCache<K> {
    pub(crate) fn with_verdict<T>(
        &self,
        table: &Table,
        key: K,
        evaluate: impl FnOnce() -> PolicyVerdict,
        then: impl FnOnce(&PolicyVerdict) -> T,
    ) -> T {
        let mut cache = self.0.lock();
        if !Arc::ptr_eq(&cache.policies, table.judges_by()) || cache.verdicts.len() >= MAX_CACHED_VERDICTS {
            *cache = CachedVerdicts { policies: Arc::clone(table.judges_by()), verdicts: HashMap::new() };
        }
        if let Some(verdict) = cache.verdicts.get(&key) {
            return then(verdict);
        }
        let verdict = evaluate();
        let result = then(&verdict);
        // Do not cache this verdict: it also depends on EndpointSlices, which can change while policies do not.
        if verdict != PolicyVerdict::Denied(Denial::UnknownPod) {
            cache.verdicts.insert(key, verdict);
        }
        result
    }
}

/// Describes a connection to an endpoint whose EndpointSlice places it on `node`. The check for a local address costs
/// system calls, so it is made only if it can affect the verdict.
fn flow<'a>(
    context: &ProxyContext,
    table: &Table,
    origin: Origin<'a>,
    (to, transport): (SocketAddr, Transport),
    node: Option<&'a str>,
) -> Flow<'a> {
    let is_here = matches!(origin, Origin::Client(_)) && node == Some(&context.node.0);
    let to_own_node = is_here && table.workload(to.ip()).is_none() && is_local_address(to.ip());
    Flow { origin, to, transport, node, to_own_node }
}

/// The origin of a connection that this peer accepted.
fn origin<'a>(context: &'a ProxyContext, table: &Table, gateway: &'a Key, client: IpAddr) -> Origin<'a> {
    if !is_captured(gateway) {
        Origin::Gateways(std::slice::from_ref(gateway))
    } else if table.workload(client).is_none() && is_local_address(client) {
        Origin::Node(&context.node.0, client)
    } else {
        Origin::Client(client)
    }
}

/// The verdict of the policies for a Gateway, if those in audit mode were enforced too.
fn audit_entering(table: &Table, gateway: &Key, port: u16) -> PolicyVerdict {
    if is_captured(gateway) { PolicyVerdict::Allowed } else { table.audit_entering(gateway, port) }
}

/// Logs and counts allowed traffic that policies in audit mode would deny.
fn report_audit(context: &ProxyContext, table: &Table, (client, to): (IpAddr, SocketAddr), would: Result<(), Denial>) {
    if let Some(denial) = would.err().filter(|denial| *denial != Denial::UnknownPod) {
        context.metrics.workloads.audited(table, (client, to.ip()), to.port(), denial);
    }
}

impl ConnectionInfo {
    /// Checks that policies let a request enter the Gateway. `path` is the path before any rewrite.
    ///
    /// # Errors
    /// Returns the denial.
    pub(crate) fn authorize_gateway(&self, table: &Table, method: &Method, path: &str) -> Result<(), Denial> {
        if is_captured(&self.gateway) || !table.has_policies(false) {
            return Ok(());
        }
        let evaluate = || table.judge_entering(&self.gateway, self.port);
        self.verdicts.with_verdict(table, (None, false), evaluate, |verdict| verdict.of_request(method.as_str(), path))
    }
}

impl RequestOrigin<'_> {
    /// Checks that policies let a request reach a pod. `parts` is the head that the pod will get.
    ///
    /// # Errors
    /// Returns the denial.
    pub(crate) fn authorize_endpoint(
        &self,
        context: &ProxyContext,
        table: &Table,
        endpoint: &Endpoint,
        (parts, original_path): (&request::Parts, &str),
    ) -> Result<(), Denial> {
        let flow = || {
            let origin = origin(context, table, self.gateway, self.client.ip());
            flow(context, table, origin, (endpoint.address, Transport::Tcp), endpoint.node.as_deref())
        };
        let of_request = |verdict: &PolicyVerdict| verdict.of_request(parts.method.as_str(), parts.uri.path());
        if table.has_policies(is_captured(self.gateway)) {
            self.verdicts.with_verdict(table, (Some(endpoint.address), false), || table.judge(&flow()), of_request)?;
        }
        if table.has_audit_policies() {
            let enters =
                audit_entering(table, self.gateway, self.port()).of_request(parts.method.as_str(), original_path);
            let key = (Some(endpoint.address), true);
            let would =
                enters.and_then(|()| self.verdicts.with_verdict(table, key, || table.audit(&flow()), of_request));
            report_audit(context, table, (self.client.ip(), endpoint.address), would);
        }
        Ok(())
    }
}

impl PolicyRequest {
    /// Describes a request from another node. Only that node knows the path before rewrites, so it is left empty.
    pub(crate) fn inbound(method: &Method, uri: &Uri) -> Self {
        PolicyRequest { method: method.clone(), original_path: String::new(), sent_path: uri.path().to_owned() }
    }
}

/// Describes a long-lived connection, flow or request, so that it can be checked again when policies change.
#[derive(Clone, Debug)]
pub(crate) struct ActiveStream {
    /// The Gateway that it arrived at, or the Service that the client dialled.
    pub gateway: Key,
    /// The listener's port.
    pub port: u16,
    /// The client.
    pub client: IpAddr,
    /// The initiator, if the traffic came through the tunnel. Only the sending peer knows where it first arrived.
    pub initiator: Option<Initiator>,
    /// TCP or UDP.
    pub transport: Transport,
    /// The destination pod.
    pub to: SocketAddr,
    /// The pod's node, if known.
    pub node: Option<Arc<str>>,
    /// The HTTP request, if one started it.
    pub request: Option<PolicyRequest>,
    /// How this peer reaches the pod.
    pub leg: Leg,
    /// The rules that have admitted it.
    pub passed: PassedRules,
}

/// The ways to reach a pod that are right only for some modes of the mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Leg {
    /// Through the tunnel, or any other way that works in every mode.
    Any,
    /// By a socket inside the pod, which works only while the pod is enrolled.
    IntoPod,
    /// In plain text from this node to another.
    Plain,
    /// In plain text from inside the client's pod.
    OutOfPod,
}

/// The parts of a request that policies inspect.
#[derive(Clone, Debug)]
pub(crate) struct PolicyRequest {
    /// The method.
    pub method: Method,
    /// The path before any rewrite, which policies for Gateways match.
    pub original_path: String,
    /// The path that was sent to the pod.
    pub sent_path: String,
}

impl ActiveStream {
    /// Checks the traffic against the policies of `table`.
    ///
    /// # Errors
    /// Returns the denial.
    pub(crate) fn authorize(&self, context: &ProxyContext, table: &Table) -> Result<(), Denial> {
        if !table.has_policies(is_captured(&self.gateway)) || self.leaves_the_mesh(table) {
            return Ok(());
        }
        let of_here = || origin(context, table, &self.gateway, self.client);
        let origin = self.initiator.as_ref().map_or_else(of_here, Initiator::origin);
        let reaches = table.judge(&flow(context, table, origin, (self.to, self.transport), self.node.as_deref()));
        let enters = match is_captured(&self.gateway) {
            true => PolicyVerdict::Allowed,
            false => table.judge_entering(&self.gateway, self.port),
        };
        match &self.request {
            Some(PolicyRequest { method, original_path, sent_path: sent }) => {
                enters.of_request(method.as_str(), original_path)?;
                reaches.of_request(method.as_str(), sent)
            }
            None => enters.of_bytes().and_then(|()| reaches.of_bytes()),
        }
    }

    /// Reports a new connection or flow if policies in audit mode would deny it.
    pub(crate) fn audit(&self, context: &ProxyContext, table: &Table) {
        if table.has_audit_policies() && !self.leaves_the_mesh(table) {
            let origin = origin(context, table, &self.gateway, self.client);
            let verdict = table.audit(&flow(context, table, origin, (self.to, self.transport), self.node.as_deref()));
            let would = audit_entering(table, &self.gateway, self.port).of_bytes().and_then(|()| verdict.of_bytes());
            report_audit(context, table, (self.client, self.to), would);
        }
    }

    /// Whether it goes from an enrolled pod to something outside the mesh, without an HTTP route. The pod network alone
    /// applies the policies then.
    fn leaves_the_mesh(&self, table: &Table) -> bool {
        self.leg == Leg::OutOfPod && self.request.is_none() && table.mesh_mode(self.to.ip()) == MeshMode::Off
    }

    /// Whether it is a request of an enrolled pod on this node that a policy of the pod network should see, but cannot.
    fn bypasses_foreign_policy(&self, table: &Table) -> bool {
        let is_routed_here = self.request.is_some() && self.initiator.is_none() && is_captured(&self.gateway);
        is_routed_here
            && self.leg != Leg::OutOfPod
            && table.has_foreign_policy(self.to.ip())
            && table.mesh_mode(self.client).is_enrolled()
    }

    /// Whether the way to the pod suits the modes of both ends.
    pub(crate) fn suits_modes(&self, context: &ProxyContext, table: &Table) -> bool {
        match self.leg {
            Leg::Any => true,
            Leg::IntoPod => table.mesh_mode(self.to.ip()) != MeshMode::Off,
            Leg::Plain | Leg::OutOfPod => allows_plain_text(context, table, self.client, self.to.ip()),
        }
    }

    /// Why the traffic must end, if it must. An unknown pod does not revoke what was already allowed; the traffic is
    /// checked again once the pod is known.
    fn revocation_reason(&self, context: &ProxyContext, view: &View) -> Option<&'static str> {
        if !self.suits_modes(context, &view.table) {
            return Some("mesh_mode_changed");
        }
        if self.bypasses_foreign_policy(&view.table) {
            return Some("pod_network_policy");
        }
        self.denial(context, view).map(Denial::name)
    }

    fn denial(&self, context: &ProxyContext, view: &View) -> Option<Denial> {
        let denial = self.authorize(context, &view.table).err().filter(|denial| *denial != Denial::UnknownPod);
        let mesh_pod = is_captured(&self.gateway).then_some(self.to);
        denial.or_else(|| self.passed.are_outdated(context, view, mesh_pod).then_some(Denial::Authorization))
    }
}

/// The long-lived traffic of one thread, which is revoked when policies deny it. Clones share the same set.
#[derive(Clone, Default)]
pub(crate) struct Permits(Arc<Mutex<PermitSet>>);

#[derive(Default)]
struct PermitSet {
    /// Identifies the policies that all entries were last checked against.
    policies: Arc<()>,
    last_id: u64,
    all: HashMap<u64, Granted>,
}

struct Granted {
    stream: ActiveStream,
    /// The pods that had the two addresses at first.
    client: Option<Key>,
    server: Option<Key>,
    /// Cancelled when the traffic must end for any reason.
    revoked: CancellationToken,
    /// Cancelled if that reason is not the departure of a pod.
    denied: CancellationToken,
    /// Cancelled when the table has lost the server's pod.
    unlisted: CancellationToken,
    server_left: bool,
}

impl Granted {
    /// Revokes the traffic if it must end. Policies cannot match a pod that is gone, so their verdict is then no denial.
    fn check(&mut self, context: &ProxyContext, view: &View) {
        let table = &*view.table;
        let ActiveStream { client, to, leg, .. } = self.stream;
        let is_gone = |pod: &Option<Key>, address| pod.is_some() && pod.as_ref() != pod_at(table, address);
        if is_gone(&self.server, to.ip()) {
            self.unlisted.cancel();
        }
        let Some(reason) = self.stream.revocation_reason(context, view) else { return };
        tracing::debug!(%client, %to, reason, "policy now denies this connection; closing it");
        let has_left_mesh = leg == Leg::IntoPod && self.stream.denial(context, view).is_none();
        if has_left_mesh || is_gone(&self.server, to.ip()) {
            self.server_left = true;
        } else if !is_gone(&self.client, client) {
            self.denied.cancel();
        }
        self.revoked.cancel();
    }

    /// Whether this peer's socket is inside the server's pod, if that is one of this node's.
    fn is_inside_server(&self, table: &Table) -> bool {
        let enters = || self.client.is_some() || table.mesh_mode(self.stream.to.ip()) == MeshMode::Strict;
        self.stream.leg == Leg::IntoPod || self.stream.request.is_some() && enters()
    }
}

fn pod_at(table: &Table, address: IpAddr) -> Option<&Key> {
    table.workload(address).map(|(pod, _)| pod)
}

/// Keeps one entry in [`Permits`] until it is dropped.
pub(crate) struct Permit {
    permits: Permits,
    id: u64,
    revoked: CancellationToken,
}

impl Permits {
    /// Registers allowed traffic. `revoked` is cancelled when policies deny it.
    pub(crate) fn grant(&self, stream: ActiveStream, context: &ProxyContext, revoked: CancellationToken) -> Permit {
        self.grant_as_of(&context.table.load(), stream, context, revoked)
    }

    /// Like [`Permits::grant`], for traffic between the pods that `table` has at the two addresses.
    pub(crate) fn grant_as_of(
        &self,
        table: &Table,
        stream: ActiveStream,
        context: &ProxyContext,
        revoked: CancellationToken,
    ) -> Permit {
        let mut open = self.0.lock();
        let is_from_pod = is_captured(&stream.gateway) && matches!(stream.initiator, None | Some(Initiator::Pod(_)));
        let mut granted = Granted {
            client: pod_at(table, stream.client).filter(|_| is_from_pod).cloned(),
            server: pod_at(table, stream.to.ip()).cloned(),
            stream,
            revoked: revoked.clone(),
            denied: CancellationToken::new(),
            unlisted: CancellationToken::new(),
            server_left: false,
        };
        // Policies may have changed since the first check, and `Permits::revoke_denied` would have missed this entry.
        granted.check(context, &View::new(context.table.load_full()));
        open.last_id += 1;
        let id = open.last_id;
        open.all.insert(id, granted);
        Permit { permits: self.clone(), id, revoked }
    }

    /// Revokes everything that the current policies deny.
    pub(crate) fn revoke_denied(&self, context: &ProxyContext) {
        let mut open = self.0.lock();
        if open.all.is_empty() {
            return;
        }
        let table = context.table.load();
        if Arc::ptr_eq(&open.policies, table.judges_by()) {
            return;
        }
        open.policies = Arc::clone(table.judges_by());
        let view = View::new(Arc::clone(&table));
        open.all.values_mut().for_each(|granted| granted.check(context, &view));
    }
}

impl Permit {
    /// The events that end a relayed connection. They keep the permit. If the owner of the token that was given to
    /// [`Permits::grant`] cancels it, the client has left.
    pub(crate) fn into_interruptions(self, context: &ProxyContext) -> Interruptions {
        let mut interruptions = Interruptions::default();
        let open = self.permits.0.lock();
        let Some(granted) = open.all.get(&self.id) else { return interruptions };
        let denied = granted.denied.clone();
        let is_remote = granted.stream.node.as_ref().is_some_and(|node| *node != context.node.0);
        interruptions.on(is_remote.then(|| granted.unlisted.clone()), Interruption::PodUnlisted);
        let server =
            context.pods.get(granted.stream.to.ip()).filter(|_| granted.is_inside_server(&context.table.load()));
        drop(open);
        interruptions.on(server.map(|pod| pod.ended.clone()), Interruption::PodLeft);
        let permit = Arc::new(self);
        // A denial can follow a departure.
        for token in [permit.revoked.clone(), denied] {
            let permit = Arc::clone(&permit);
            interruptions.add(async move {
                token.cancelled().await;
                permit.interruption()
            });
        }
        interruptions
    }

    fn interruption(&self) -> Interruption {
        let open = self.permits.0.lock();
        match open.all.get(&self.id).filter(|granted| !granted.denied.is_cancelled()) {
            None => Interruption::Denied,
            Some(granted) if granted.server_left => Interruption::PodLeft,
            Some(_) => Interruption::ClientLeft,
        }
    }

    /// It is cancelled by a denial, but not when one of the pods leaves.
    pub(crate) fn denial(&self) -> CancellationToken {
        self.permits.0.lock().all.get(&self.id).map(|granted| granted.denied.clone()).unwrap_or_default()
    }

    /// Resolves when policies deny the traffic.
    pub(crate) async fn revoked(&self) {
        self.revoked.cancelled().await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.permits.0.lock().all.remove(&self.id);
    }
}

/// The initiator of an inbound stream, as far as this node can tell.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Initiator {
    /// The pod with this address.
    Pod(IpAddr),
    /// A client with this address in the named node's network.
    Node(Arc<str>, IpAddr),
    /// A client of one of these Gateways.
    Gateways(Vec<Key>),
}

impl Initiator {
    /// The initiator in the form that policies match.
    pub(crate) fn origin(&self) -> Origin<'_> {
        match self {
            Initiator::Pod(address) => Origin::Client(*address),
            Initiator::Node(node, address) => Origin::Node(node, *address),
            Initiator::Gateways(any) => Origin::Gateways(any),
        }
    }
}
