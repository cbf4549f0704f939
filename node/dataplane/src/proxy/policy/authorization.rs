//! Evaluates policies. Each HTTP request is checked on its own, using verdicts that are cached for its connection. Any
//! other traffic is checked when it opens, and again whenever policies change.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::header::UPGRADE;
use http::{HeaderMap, HeaderValue, Method, Uri, Version, request};
use meshgate_core::sanitize::{UnverifiedProxyHeaders, implicit_request, join_cookies};
use meshgate_core::snapshot::{InspectedRequest, Key, MeshMode, Transport};
use meshgate_core::table::{Denial, Endpoint, Flow, Origin, Permission, Ruling, Table};
use meshgate_http::h1::EncodedRequest;
use parking_lot::Mutex;

use super::admitted::PassedRules;
use super::gateway::OriginalTarget;
use crate::proxy::origin::is_captured;
use crate::proxy::state::context::ProxyContext;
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
    verdicts: HashMap<K, Permission>,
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
        evaluate: impl FnOnce() -> Permission,
        then: impl FnOnce(&Permission) -> T,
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
        if verdict.denial() != Some(Denial::UnknownPod) {
            cache.verdicts.insert(key, verdict);
        }
        result
    }
}

/// Describes a connection to an endpoint whose EndpointSlice places it on `node`. The check for a local address costs
/// system calls, so it is made only if it can affect the verdict.
pub(super) fn flow<'a>(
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
pub(super) fn origin<'a>(context: &'a ProxyContext, table: &Table, gateway: &'a Key, client: IpAddr) -> Origin<'a> {
    if !is_captured(gateway) {
        Origin::Gateways(std::slice::from_ref(gateway))
    } else if table.workload(client).is_none() && is_local_address(client) {
        Origin::Node(&context.node.0, client)
    } else {
        Origin::Client(client)
    }
}

/// The verdict of the policies for a Gateway, if those in audit mode were enforced too.
fn audit_entering(table: &Table, gateway: &Key, port: u16, client: IpAddr) -> Permission {
    if is_captured(gateway) { Permission::default() } else { table.authorize_client_audited(gateway, port, client) }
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
        parts: &request::Parts,
        original: OriginalTarget<'_>,
    ) -> Result<(), Denial> {
        self.ruling(context, table, endpoint, parts).result()?;
        if table.has_audit_policies() {
            let enters = audit_entering(table, self.gateway, self.port(), self.client_address(parts));
            let enters = original.ruling(&enters, &parts.method, parts.extensions.get(), Some(&parts.headers));
            let evaluate = || table.authorize_audited(&self.flow(context, table, endpoint), context.source);
            let decide = |verdict: &Permission| {
                self.ruling_if_sanitized(verdict, parts).unwrap_or_else(|| verdict.of_request(as_sent(parts)).clone())
            };
            let reaches = || self.verdicts.with_verdict(table, (Some(endpoint.address), true), evaluate, decide);
            let ruling = enters.followed_by(reaches);
            context.metrics.workloads.audit(table, self.client.ip(), endpoint.address, &ruling);
        }
        Ok(())
    }

    /// The ruling about the head that an implicit route would send if `audited` were enforced. Returns `None` if that is
    /// the same head, or if the request would be refused as malformed.
    #[cold]
    fn ruling_if_sanitized(&self, audited: &Permission, parts: &request::Parts) -> Option<Ruling> {
        let mark = parts.extensions.get::<UnverifiedProxyHeaders>()?;
        let needed = Some(audited.inspection()).filter(|needed| *needed > mark.inspection)?;
        let mut head = parts.clone();
        head.version = Version::HTTP_11;
        let canonical = implicit_request(&mut head, &self.connection?.canonical, needed).ok()?;
        head.headers.extend(parts.headers.get(UPGRADE).map(|protocol| (UPGRADE, protocol.clone())));
        Some(
            audited
                .of_request(InspectedRequest::new(head.method.as_str(), &canonical.path, Some(&head.headers)))
                .clone(),
        )
    }

    /// What the enforced policies decide about that request.
    #[inline]
    pub(crate) fn ruling(
        &self,
        context: &ProxyContext,
        table: &Table,
        endpoint: &Endpoint,
        parts: &request::Parts,
    ) -> Ruling {
        self.with_verdict(context, table, endpoint, |verdict| verdict.of_request(as_sent(parts)).clone())
            .unwrap_or_default()
    }

    /// Like [`RequestOrigin::ruling`], for a request that has stayed bytes. Returns `None` if the
    /// decision depends on headers, or if a policy in audit mode may have to report the request.
    #[inline]
    pub(crate) fn ruling_without_headers(
        &self,
        context: &ProxyContext,
        table: &Table,
        endpoint: &Endpoint,
        request: &EncodedRequest<'_>,
    ) -> Option<Ruling> {
        let decide = |verdict: &Permission| unless_headers_decide(verdict, as_encoded(request));
        if table.has_audit_policies() {
            let evaluate = || table.authorize_audited(&self.flow(context, table, endpoint), context.source);
            self.verdicts.with_verdict(table, (Some(endpoint.address), true), evaluate, decide)?.result().ok()?;
        }
        self.with_verdict(context, table, endpoint, decide).unwrap_or(Some(Ruling::default()))
    }

    /// Reads the cached verdict of the enforced policies about an endpoint. Returns `None` if there are no policies.
    #[inline]
    fn with_verdict<T>(
        &self,
        context: &ProxyContext,
        table: &Table,
        endpoint: &Endpoint,
        read: impl FnOnce(&Permission) -> T,
    ) -> Option<T> {
        let evaluate = || table.authorize(&self.flow(context, table, endpoint), context.source);
        let has_policies = table.has_policies(is_captured(self.gateway));
        has_policies.then(|| self.verdicts.with_verdict(table, (Some(endpoint.address), false), evaluate, read))
    }

    fn flow<'f>(&'f self, context: &'f ProxyContext, table: &Table, endpoint: &'f Endpoint) -> Flow<'f> {
        let origin = origin(context, table, self.gateway, self.client.ip());
        flow(context, table, origin, (endpoint.address, Transport::Tcp), endpoint.node.as_deref())
    }
}

/// The decision about a request whose headers are not known, or `None` if they could change it.
pub(crate) fn unless_headers_decide(verdict: &Permission, request: InspectedRequest<'_>) -> Option<Ruling> {
    (!verdict.reads_headers()).then(|| verdict.of_request(request).clone())
}

/// A request that has stayed bytes, as policies see it at its pod. It has no method override.
pub(crate) fn as_encoded<'a>(request: &'a EncodedRequest<'_>) -> InspectedRequest<'a> {
    InspectedRequest::new(request.method.as_str(), request.path, None)
}

fn as_sent(parts: &request::Parts) -> InspectedRequest<'_> {
    InspectedRequest::new(parts.method.as_str(), parts.uri.path(), Some(&parts.headers))
        .with_unverified_proxy_headers(parts.extensions.get::<UnverifiedProxyHeaders>().is_some())
}

/// A copy of a request's headers, which does not keep the connection's buffer.
#[derive(Clone, Debug)]
pub(crate) struct SavedHeaders {
    pub(super) current: Arc<HeaderMap>,
    /// The headers before another team than the Gateway's has set identity headers. They must pass too.
    pub(super) earlier: Option<Arc<HeaderMap>>,
}

impl SavedHeaders {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        let copy = |value: &HeaderValue| HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone());
        let mut current: HeaderMap = headers.iter().map(|(name, value)| (name.clone(), copy(value))).collect();
        // An implicit route joins them only for the policies that exist already.
        join_cookies(&mut current);
        SavedHeaders { current: Arc::new(current), earlier: None }
    }

    /// Copies them only if some policy has a condition on headers, or a later one on methods would read them.
    pub(crate) fn if_needed(table: &Table, headers: &HeaderMap) -> Option<Self> {
        (table.has_header_policies() || InspectedRequest::overrides_method(headers)).then(|| SavedHeaders::of(headers))
    }

    pub(super) fn get(&self) -> &HeaderMap {
        &self.current
    }
}

impl PolicyRequest {
    /// Describes a request that this peer sends. `parts` is the head that the pod gets.
    pub(crate) fn outbound(
        table: &Table,
        parts: &request::Parts,
        original: OriginalTarget<'_>,
        client: IpAddr,
    ) -> Self {
        PolicyRequest {
            method: parts.method.clone(),
            original_path: original.path.to_owned(),
            original_host: original.host.map(str::to_owned),
            client: Some(client),
            sent_path: parts.uri.path().to_owned(),
            original_headers: parts.extensions.get().cloned(),
            sent_headers: SavedHeaders::if_needed(table, &parts.headers),
            has_unverified_proxy_headers: parts.extensions.get::<UnverifiedProxyHeaders>().is_some(),
        }
    }

    /// Describes a request from another node. Only that node knows the path before rewrites, so it is left empty.
    pub(crate) fn inbound(
        method: &Method,
        uri: &Uri,
        sent_headers: Option<SavedHeaders>,
        mark: Option<UnverifiedProxyHeaders>,
    ) -> Self {
        let sent_path = uri.path().to_owned();
        PolicyRequest {
            method: method.clone(),
            original_path: String::new(),
            original_host: None,
            client: None,
            sent_path,
            original_headers: None,
            sent_headers,
            has_unverified_proxy_headers: mark.is_some(),
        }
    }

    fn original_ruling(&self, of_gateway: &Permission) -> Ruling {
        let target = OriginalTarget { host: self.original_host.as_deref(), path: &self.original_path };
        target.ruling(of_gateway, &self.method, self.original_headers.as_ref(), None)
    }

    fn sent(&self) -> InspectedRequest<'_> {
        InspectedRequest::new(self.method.as_str(), &self.sent_path, self.sent_headers.as_ref().map(SavedHeaders::get))
            .with_unverified_proxy_headers(self.has_unverified_proxy_headers)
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
    /// The node that sends it through the tunnel, unless it speaks for a pod. It is not part of the initiator, so that
    /// all nodes of a Gateway share one cached verdict.
    pub sender: Option<Arc<str>>,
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
    /// The host before any rewrite, if this peer has received the client's request.
    pub original_host: Option<String>,
    /// The client's address as trusted proxies report it, if this peer has received the client's request.
    pub client: Option<IpAddr>,
    /// The path that was sent to the pod.
    pub sent_path: String,
    /// The headers before any change but that of identity headers, if a policy of the Gateway has read them or they override the method.
    pub original_headers: Option<SavedHeaders>,
    /// The headers that were sent to the pod, if there was any policy for headers or they override the method.
    pub sent_headers: Option<SavedHeaders>,
    /// Whether an implicit route has passed on the client's own proxy headers.
    pub has_unverified_proxy_headers: bool,
}

impl ActiveStream {
    /// The initiator, if the sender no longer serves one of the Gateways that it spoke for.
    fn without_lost_gateways(&self, table: &Table) -> Option<Initiator> {
        let (Some(Initiator::Gateways(all, address)), Some(sender)) = (&self.initiator, &self.sender) else {
            return None;
        };
        let is_served = |gateway: &&Key| table.is_served_by(gateway, sender);
        match all.iter().filter(is_served).count() {
            served if served == all.len() => None,
            0 => Some(Initiator::Node(Arc::clone(sender), self.client)),
            _ => Some(Initiator::Gateways(all.iter().filter(is_served).cloned().collect(), *address)),
        }
    }

    /// What the policies of `table` decide about the traffic.
    pub(crate) fn authorize(&self, context: &ProxyContext, table: &Table) -> Ruling {
        if !table.has_policies(is_captured(&self.gateway)) || self.leaves_the_mesh(table) {
            return Ruling::default();
        }
        let of_here = || origin(context, table, &self.gateway, self.client);
        let narrowed = self.without_lost_gateways(table);
        let origin = narrowed.as_ref().or(self.initiator.as_ref()).map_or_else(of_here, Initiator::origin);
        let gateway_node = self.initiator.as_ref().map_or(context.source, Initiator::gateway_node);
        let reaches = table
            .authorize(&flow(context, table, origin, (self.to, self.transport), self.node.as_deref()), gateway_node);
        let enters = if is_captured(&self.gateway) {
            Permission::default()
        } else {
            let client = self.request.as_ref().and_then(|request| request.client).unwrap_or(self.client);
            table.authorize_client(&self.gateway, self.port, client)
        };
        match &self.request {
            Some(request) => {
                request.original_ruling(&enters).followed_by(|| reaches.of_request(request.sent()).clone())
            }
            None => enters.of_bytes().clone().followed_by(|| reaches.of_bytes().clone()),
        }
    }

    /// Reports a new connection or flow if policies in audit mode would deny it.
    pub(crate) fn audit(&self, context: &ProxyContext, table: &Table) {
        if table.has_audit_policies() && !self.leaves_the_mesh(table) {
            let enters = audit_entering(table, &self.gateway, self.port, self.client).of_bytes().clone();
            let ruling = enters.followed_by(|| {
                let origin = origin(context, table, &self.gateway, self.client);
                let flow = flow(context, table, origin, (self.to, self.transport), self.node.as_deref());
                table.authorize_audited(&flow, context.source).of_bytes().clone()
            });
            context.metrics.workloads.audit(table, self.client, self.to, &ruling);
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
    pub(super) fn revocation_reason(&self, context: &ProxyContext, view: &View) -> Option<&'static str> {
        if !self.suits_modes(context, &view.table) {
            return Some("mesh_mode_changed");
        }
        if self.bypasses_foreign_policy(&view.table) {
            return Some("pod_network_policy");
        }
        self.denial(context, view).map(Denial::name)
    }

    pub(super) fn denial(&self, context: &ProxyContext, view: &View) -> Option<Denial> {
        let denial = self.authorize(context, &view.table).denial.filter(|denial| *denial != Denial::UnknownPod);
        let mesh_pod = is_captured(&self.gateway).then_some(self.to);
        denial.or_else(|| self.passed.are_outdated(context, view, mesh_pod).then_some(Denial::Authorization))
    }
}

/// The initiator of an inbound stream, as far as this node can tell.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Initiator {
    /// The pod with this address.
    Pod(IpAddr),
    /// A client with this address in the named node's network.
    Node(Arc<str>, IpAddr),
    /// A client of one of these Gateways, on the node with this address.
    Gateways(Vec<Key>, Option<IpAddr>),
}

impl Initiator {
    /// The initiator in the form that policies match.
    pub(crate) fn origin(&self) -> Origin<'_> {
        match self {
            Initiator::Pod(address) => Origin::Client(*address),
            Initiator::Node(node, address) => Origin::Node(node, *address),
            Initiator::Gateways(any, _) => Origin::Gateways(any),
        }
    }

    /// The address of the node that sends a Gateway's traffic.
    pub(crate) fn gateway_node(&self) -> Option<IpAddr> {
        if let Initiator::Gateways(_, node) = self { *node } else { None }
    }
}
