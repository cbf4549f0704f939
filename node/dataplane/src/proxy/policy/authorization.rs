//! Asks policies. Requests are judged one by one, with what is known of the pods that their connection has asked.
//! What carries anything else is judged when it opens, and again whenever policies change.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Uri, request};
use meshgate_core::snapshot::{Key, Transport};
use meshgate_core::table::{Denial, Endpoint, Flow, Origin, Table, Verdict};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::proxy::origin::is_captured;
use crate::proxy::state::context::{ConnectionInfo, ProxyContext};

/// Verdicts that were worked out, for as long as policies stay as they are.
#[derive(Debug)]
pub struct Verdicts<K>(Mutex<Known<K>>);

/// How long anything waits until it is known whose pod somebody is: a new one may call and be called before that has
/// come here.
pub const INTRODUCTION: Duration = Duration::from_secs(2);

/// About what one connection has asked: the Gateway itself (`None`) and pods.
pub type OfConnection = Verdicts<Option<SocketAddr>>;

#[derive(Debug)]
struct Known<K> {
    by: Arc<()>,
    verdicts: HashMap<K, Verdict>,
}

/// Verdicts that are remembered in one place.
const MAX_KNOWN: usize = 16_384;

impl<K> Default for Verdicts<K> {
    fn default() -> Self {
        Verdicts(Mutex::new(Known { by: Arc::default(), verdicts: HashMap::new() }))
    }
}

impl<K: Eq + Hash> Verdicts<K> {
    pub(crate) fn ask<T>(
        &self,
        table: &Table,
        whom: K,
        judge: impl FnOnce() -> Verdict,
        then: impl FnOnce(&Verdict) -> T,
    ) -> T {
        let mut known = self.0.lock();
        if !Arc::ptr_eq(&known.by, table.judges_by()) || known.verdicts.len() >= MAX_KNOWN {
            *known = Known { by: Arc::clone(table.judges_by()), verdicts: HashMap::new() };
        }
        if let Some(verdict) = known.verdicts.get(&whom) {
            return then(verdict);
        }
        let verdict = judge();
        let result = then(&verdict);
        // That depends on slices, too, which may be corrected while policies stay as they are.
        if verdict != Verdict::Denied(Denial::UnknownPod) {
            known.verdicts.insert(whom, verdict);
        }
        result
    }
}

/// Whether an address is this node's own: then the kernel answers it with itself. Nothing is sent.
fn is_own(address: IpAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() { [0, 0, 0, 0].into() } else { [0_u16; 8].into() };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect((address, 9))?;
        socket.local_addr()
    });
    source.is_ok_and(|source| source.ip() == address)
}

/// A connection to an endpoint that slices say is on `node`. The kernel is asked only where the answer can matter.
fn flow<'a>(
    context: &ProxyContext,
    table: &Table,
    origin: Origin<'a>,
    (to, transport): (SocketAddr, Transport),
    node: Option<&'a str>,
) -> Flow<'a> {
    let is_here = matches!(origin, Origin::Client(_)) && node == Some(&context.node.0);
    let to_own_node = is_here && table.workload(to.ip()).is_none() && is_own(to.ip());
    Flow { origin, to, transport, node, to_own_node }
}

/// Who opens a connection that came in here.
fn origin<'a>(context: &'a ProxyContext, table: &Table, gateway: &'a Key, client: IpAddr) -> Origin<'a> {
    if !is_captured(gateway) {
        Origin::Gateways(std::slice::from_ref(gateway))
    } else if table.workload(client).is_none() && is_own(client) {
        Origin::Node(&context.node.0, client)
    } else {
        Origin::Client(client)
    }
}

impl ConnectionInfo {
    /// Whether policies let a request enter the Gateway. `path` is as the client asks for it.
    ///
    /// # Errors
    /// They don't.
    pub(crate) fn may_enter(&self, table: &Table, method: &Method, path: &str) -> Result<(), Denial> {
        if is_captured(&self.gateway) || !table.has_policies(false) {
            return Ok(());
        }
        let judge = || table.judge_entering(&self.gateway, self.port);
        self.verdicts.ask(table, None, judge, |verdict| verdict.of_request(method.as_str(), path))
    }

    /// Whether policies let a request reach a pod. `parts` are as they are sent.
    ///
    /// # Errors
    /// They don't.
    pub(crate) fn may_reach(
        &self,
        context: &ProxyContext,
        table: &Table,
        endpoint: &Endpoint,
        parts: &request::Parts,
    ) -> Result<(), Denial> {
        if !table.has_policies(is_captured(&self.gateway)) {
            return Ok(());
        }
        let judge = || {
            let origin = origin(context, table, &self.gateway, self.client.ip());
            table.judge(&flow(context, table, origin, (endpoint.address, Transport::Tcp), endpoint.node.as_deref()))
        };
        let of_request = |verdict: &Verdict| verdict.of_request(parts.method.as_str(), parts.uri.path());
        self.verdicts.ask(table, Some(endpoint.address), judge, of_request)
    }
}

impl Began {
    /// One that another node asked for: what its client asked, only that knows.
    pub fn seen(method: &Method, uri: &Uri) -> Self {
        Began { method: method.clone(), asked: String::new(), sent: uri.path().to_owned() }
    }
}

/// What goes on without being asked for again: a connection or flow to a pod.
#[derive(Clone, Debug)]
pub(crate) struct Lasting {
    /// What it came to: a Gateway, or the Service that it was meant for.
    pub gateway: Key,
    /// The listener's port.
    pub port: u16,
    /// The client.
    pub client: IpAddr,
    /// Who opened it, where it came by another node: its peer knows what it came to.
    pub far: Option<Opener>,
    /// What carries it.
    pub transport: Transport,
    /// The pod.
    pub to: SocketAddr,
    /// Its node, if known.
    pub node: Option<Arc<str>>,
    /// The request that began it, where one did.
    pub request: Option<Began>,
}

/// A request as policies know it.
#[derive(Clone, Debug)]
pub(crate) struct Began {
    /// Its method.
    pub method: Method,
    /// The path as the client asked for it, which is what policies for Gateways look at.
    pub asked: String,
    /// The path as the pod saw it.
    pub sent: String,
}

impl Lasting {
    /// Whether policies allow it now.
    ///
    /// # Errors
    /// They don't.
    pub fn judge(&self, context: &ProxyContext, table: &Table) -> Result<(), Denial> {
        if !table.has_policies(is_captured(&self.gateway)) {
            return Ok(());
        }
        let of_here = || origin(context, table, &self.gateway, self.client);
        let origin = self.far.as_ref().map_or_else(of_here, Opener::origin);
        let reaches = table.judge(&flow(context, table, origin, (self.to, self.transport), self.node.as_deref()));
        let enters = match is_captured(&self.gateway) {
            true => Verdict::Allowed,
            false => table.judge_entering(&self.gateway, self.port),
        };
        match &self.request {
            Some(Began { method, asked, sent }) => {
                enters.of_request(method.as_str(), asked)?;
                reaches.of_request(method.as_str(), sent)
            }
            None => enters.of_bytes().and_then(|()| reaches.of_bytes()),
        }
    }

    /// Why it may not go on. As long as nothing is known of the pod, nothing forbids what was allowed: it is judged again
    /// as soon as the pod is known.
    fn forbidden(&self, context: &ProxyContext, table: &Table) -> Option<Denial> {
        self.judge(context, table).err().filter(|denial| *denial != Denial::UnknownPod)
    }
}

/// What lasts on one thread, until policies forbid it. Clones are the same.
#[derive(Clone, Default)]
pub struct Permits(Arc<Mutex<Open>>);

#[derive(Default)]
struct Open {
    /// By which policies all were judged last.
    by: Arc<()>,
    last: u64,
    all: HashMap<u64, (Lasting, CancellationToken)>,
}

/// One that lasts. It is forgotten when this is dropped.
pub(crate) struct Permit {
    among: Permits,
    id: u64,
    revoked: CancellationToken,
}

impl Permits {
    /// Takes one that was allowed; `revoked` is cancelled when it is not any more.
    pub(crate) fn grant(&self, lasting: Lasting, context: &ProxyContext, revoked: CancellationToken) -> Permit {
        let mut open = self.0.lock();
        // Policies may have changed since, and whoever follows them has not seen it.
        if lasting.forbidden(context, &context.table.load()).is_some() {
            revoked.cancel();
        }
        open.last += 1;
        let id = open.last;
        open.all.insert(id, (lasting, revoked.clone()));
        Permit { among: self.clone(), id, revoked }
    }

    /// Ends what policies forbid now.
    pub(crate) fn follow(&self, context: &ProxyContext) {
        let mut open = self.0.lock();
        if open.all.is_empty() {
            return;
        }
        let table = context.table.load();
        if Arc::ptr_eq(&open.by, table.judges_by()) {
            return;
        }
        open.by = Arc::clone(table.judges_by());
        for (lasting, revoked) in open.all.values() {
            if let Some(denial) = lasting.forbidden(context, &table) {
                let (client, to) = (lasting.client, lasting.to);
                tracing::debug!(%client, %to, reason = denial.name(), "a connection is forbidden now, and ends");
                revoked.cancel();
            }
        }
    }
}

impl Permit {
    /// Ends when policies forbid it.
    pub async fn revoked(&self) {
        self.revoked.cancelled().await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.among.0.lock().all.remove(&self.id);
    }
}

/// Who opens a stream, as far as this node can tell.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Opener {
    /// The pod that has an address.
    Pod(IpAddr),
    /// Something in the network of the node of this name, at an address.
    Node(Arc<str>, IpAddr),
    /// A client of one of these Gateways.
    Gateways(Vec<Key>),
}

impl Opener {
    /// As policies know it.
    pub fn origin(&self) -> Origin<'_> {
        match self {
            Opener::Pod(address) => Origin::Client(*address),
            Opener::Node(node, address) => Origin::Node(node, *address),
            Opener::Gateways(any) => Origin::Gateways(any),
        }
    }
}
