//! Converts table queries to admin API messages. Peers use it to respond to `meshctl`, which also uses it offline.

mod egress;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use http::{Request, request};
use meshgate_core::sanitize::path::escaped;
use meshgate_core::snapshot::{Frontend, HostPattern, Key, Kind};
use meshgate_core::table::{
    DetailedExplanation, MatchOutcome, PolicyReport, RouteExplanation, RouteLine, Sender, Table,
};
use meshgate_proto::admin as pb;

pub use self::egress::{egress_coverage, explain_egress};

/// The kind, namespace and name of a route's parent: a Gateway or a Service.
pub fn parent(gateway: &Key) -> (&'static str, &str, &str) {
    match Frontend::of(gateway) {
        Some(frontend) => ("Service", frontend.namespace, frontend.service),
        None => ("Gateway", &gateway.namespace, &gateway.name),
    }
}

/// Whether a Gateway or Service matches the filter `wanted`: `namespace/name`, `name`, or empty for all.
pub fn is_meant(gateway: &Key, wanted: &str) -> bool {
    let (_, namespace, name) = parent(gateway);
    match wanted.split_once('/') {
        Some(wanted) => wanted == (namespace, name),
        None => wanted.is_empty() || wanted == name,
    }
}

/// Converts a route line to a message. `addresses` maps a Gateway's display name and port to this peer's sockets.
pub fn route(line: RouteLine, addresses: &BTreeMap<(String, u32), Vec<String>>) -> pb::Route {
    let gateway = line.gateway.to_string();
    let port = u32::from(line.port);
    let (kind, namespace, name) = parent(&line.gateway);
    let clients = Frontend::of(&line.gateway).and_then(Frontend::clients);
    pb::Route {
        host: line.host.to_string(),
        path: line.path,
        matches: line.matches,
        kind: line.route.kind.name().to_owned(),
        namespace: line.route.namespace.to_string(),
        name: line.route.name.to_string(),
        rule: u32::try_from(line.rule).unwrap_or(u32::MAX),
        rule_name: line.rule_name.unwrap_or_default(),
        backends: line.backends,
        policies: line.policies,
        qualified_backends: line.qualified_backends,
        qualified_policies: line.qualified_policies,
        generation: line.generation,
        gateway_namespace: namespace.to_owned(),
        gateway_name: name.to_owned(),
        listener: line.listener,
        port,
        protocol: line.protocol.name().to_owned(),
        addresses: addresses.get(&(gateway, port)).cloned().unwrap_or_default(),
        gateway_kind: kind.to_owned(),
        clients: clients.unwrap_or_default().to_owned(),
        applied: None,
    }
}

/// Like [`route`], for a line that a request lists. If the request names a route, only its lines are converted, each
/// with its policies.
pub fn requested_route(
    table: &Table,
    request: &pb::ListRoutesRequest,
    line: RouteLine,
    addresses: &BTreeMap<(String, u32), Vec<String>>,
) -> Option<pb::Route> {
    if request.name.is_empty() {
        return Some(route(line, addresses));
    }
    let applied = (*line.route.name == *request.name).then(|| applied(table.policies_of(&line)))?;
    Some(pb::Route { applied, ..route(line, addresses) })
}

/// A rule without policies has no message.
fn applied(report: PolicyReport) -> Option<pb::AppliedPolicies> {
    let reference = |key: &Key| match &*key.namespace {
        "" if key.kind == Kind::CLUSTER_NETWORK_POLICY => format!("clusternetworkpolicy/{}", key.name),
        "" => format!("ingressclass/{}", key.name),
        namespace => format!("{}/{namespace}/{}", key.kind.name().to_ascii_lowercase(), key.name),
    };
    let policies = report.policies.into_iter().map(|line| pb::AppliedPolicy {
        object: reference(&line.object),
        scope: line.scope.to_owned(),
        restrictions: line.restrictions,
        problem: line.problem.unwrap_or_default().to_owned(),
    });
    let settings = report.settings.into_iter().map(|line| pb::AppliedSetting {
        source: reference(&line.source),
        overrides: line.overrides.iter().map(reference).collect(),
        name: line.name,
        value: line.value,
    });
    let applied = pb::AppliedPolicies { policies: policies.collect(), settings: settings.collect() };
    (!applied.policies.is_empty()).then_some(applied)
}

/// Like [`explain_with`], for a peer with default settings. An invalid client counts as unknown.
///
/// # Errors
/// The method, URL or a header is invalid.
pub fn explain(table: &Table, request: &pb::ExplainRequest) -> Result<pb::ExplainResponse, http::Error> {
    let client = Client::of(table, request).unwrap_or_default();
    let detailed =
        Explainer::new(table, &Sender::default(), &[]).explain_for(client, parts(request)?, &request.gateway);
    Ok(detailed.response.unwrap_or_default())
}

/// Explains how a request would be handled. `peer` has the peer's settings; the client is described in `request`.
///
/// # Errors
/// The method, the URL, a header or the client is invalid.
pub fn explain_with(table: &Table, peer: &Sender, request: &pb::ExplainRequest) -> Result<pb::ExplainResponse, String> {
    Ok(Explainer::new(table, peer, &[]).explain(request)?.response.unwrap_or_default())
}

/// Like [`explain_with`], with the results of redirects and rewrites. The URL may have the port of one of `sockets`.
///
/// # Errors
/// The method, the URL, a header or the client is invalid.
pub fn explain_url(
    table: &Table,
    peer: &Sender,
    sockets: &[pb::Bound],
    request: &pb::ExplainRequest,
) -> Result<pb::ExplainUrlResponse, String> {
    Explainer { traces: true, ..Explainer::new(table, peer, sockets) }.explain(request)
}

/// A sort key that puts first the Gateway with the most specific host, then one with a matching rule, then one at
/// which the request succeeds.
pub fn relevance(explained: &pb::Explained) -> impl Ord + use<> {
    let routes = explained.tried.iter().filter_map(|tried| tried.route.as_ref());
    let host = routes.map(|route| HostPattern::of_ingress(&route.host).specificity()).min();
    let is_unmatched = explained.tried.iter().all(|tried| tried.verdict != "taken");
    let partly_fails = explained.possible.iter().any(|reply| reply.percent > 0.0 && reply.status >= 400);
    (host.unwrap_or(HostPattern::Any.specificity()), is_unmatched, explained.status >= 400, partly_fails)
}

/// Lists every way to a Service.
pub fn explain_backend(table: &Table, request: &pb::ExplainBackendRequest) -> pb::ExplainBackendResponse {
    let paths = table.paths_to(&Key::new(Kind::Service, &request.namespace, &request.name));
    let mut response = pb::ExplainBackendResponse::default();
    response.found = paths.is_some();
    for path in paths.into_iter().flatten() {
        let mut message = pb::BackendPath::default();
        message.entrance = path.entrance;
        message.request = path.request;
        message.rule = path.rule;
        message.port = path.port.into();
        message.restrictions = path.restrictions;
        response.paths.push(message);
    }
    response
}

/// Explains requests as one peer would handle them.
#[derive(Clone, Copy)]
pub struct Explainer<'a> {
    table: &'a Table,
    peer: &'a Sender,
    sockets: &'a [pb::Bound],
    /// Whether it also computes the results of redirects and rewrites.
    traces: bool,
}

impl<'a> Explainer<'a> {
    /// `peer` has the peer's settings. A URL may have the port of one of `sockets`.
    pub fn new(table: &'a Table, peer: &'a Sender, sockets: &'a [pb::Bound]) -> Self {
        Self { table, peer, sockets, traces: false }
    }

    /// Explains one request. Use [`explain_url`] for the results of redirects and rewrites.
    ///
    /// # Errors
    /// The method, the URL, a header or the client is invalid.
    pub fn explain(self, request: &pb::ExplainRequest) -> Result<pb::ExplainUrlResponse, String> {
        let parts = parts(request).map_err(|error| error.to_string())?;
        Ok(self.explain_for(Client::of(self.table, request)?, parts, &request.gateway))
    }

    fn explain_for(self, client: Client, parts: request::Parts, gateway: &str) -> pb::ExplainUrlResponse {
        let Self { table, peer, sockets, traces } = self;
        let sender = Sender { address: client.address, ..peer.clone() };
        let mut response = pb::ExplainResponse { client: client.description, ..pb::ExplainResponse::default() };
        let mut detailed = pb::ExplainUrlResponse::default();
        let asked = parts.uri.port_u16();
        let is_asked =
            |socket: &pb::Bound| socket.address.parse::<SocketAddr>().is_ok_and(|it| Some(it.port()) == asked);
        let is_bound = |key: &Key, port: u16| sockets_of(sockets, key, port).into_iter().any(is_asked);
        let table = client.table.as_ref().unwrap_or(table);
        match table.explain_in_detail(&sender, parts, |key| is_meant(key, gateway), is_bound, traces) {
            Ok(explained) => {
                let mut all = Vec::from_iter(
                    explained.into_iter().map(|one| (details(&one, sockets), explanation_to_proto(one.route))),
                );
                all.sort_by_cached_key(|(details, explained)| (relevance(explained), !details.bind_error.is_empty()));
                (detailed.details, response.explained) = all.into_iter().unzip();
            }
            Err(refused) => {
                response.refused = refused.status.as_u16().into();
                refused.reason.clone_into(&mut response.reason);
            }
        }
        detailed.response = Some(response);
        detailed
    }
}

fn sockets_of<'s>(sockets: &'s [pb::Bound], gateway: &Key, port: u16) -> Vec<&'s pb::Bound> {
    let gateway = gateway.to_string();
    sockets.iter().filter(|socket| socket.port == u32::from(port) && socket.gateway == gateway).collect()
}

fn details(explained: &DetailedExplanation<'_>, sockets: &[pb::Bound]) -> pb::ExplainedDetails {
    let mut details = pb::ExplainedDetails::default();
    details.location = explained.location.clone().unwrap_or_default();
    for rewrite in &explained.rewrites {
        let mut message = pb::RewrittenRequest::default();
        message.backend.clone_from(&rewrite.backend);
        message.host.clone_from(&rewrite.host);
        message.path.clone_from(&rewrite.path);
        details.rewrites.push(message);
    }
    let own = sockets_of(sockets, explained.route.gateway, explained.route.port);
    if let Some(failed) = own.first().filter(|_| own.iter().all(|socket| !socket.error.is_empty())) {
        details.bind_error.clone_from(&failed.error);
    }
    details
}

/// The client of an explained request.
#[derive(Default)]
struct Client {
    address: Option<IpAddr>,
    description: String,
    /// The table with the client's pod added, if no such pod exists.
    table: Option<Table>,
}

impl Client {
    fn of(table: &Table, request: &pb::ExplainRequest) -> Result<Self, String> {
        let (address, assumed) = match (request.source.as_str(), request.service_account.as_str()) {
            ("", "") => return Ok(Client::default()),
            (source, "") => {
                let address = source.parse::<IpAddr>();
                (address.map_err(|_| format!("the source {source:?} is not an IP address"))?.to_canonical(), None)
            }
            ("", account) => {
                let (namespace, name) = account
                    .split_once('/')
                    .filter(|(namespace, name)| !namespace.is_empty() && !name.is_empty() && !name.contains('/'))
                    .ok_or_else(|| format!("the service account {account:?} is not NAMESPACE/NAME"))?;
                table.pod_of_account(namespace, name).map(|(_, address)| (address, None)).unwrap_or_else(|| {
                    let (table, address) = table.with_assumed_pod(namespace, name);
                    (address, Some(table))
                })
            }
            _ => return Err("give a source address or a service account, not both".to_owned()),
        };
        let description = match table.workload(address) {
            _ if assumed.is_some() => {
                format!("{address}, an assumed pod without labels, service account {}", request.service_account)
            }
            Some((Key { namespace, name, .. }, pod)) => {
                format!("{address}, pod {namespace}/{name}, service account {namespace}/{}", pod.service_account)
            }
            None => address.to_string(),
        };
        Ok(Client { address: Some(address), description, table: assumed })
    }
}

fn parts(request: &pb::ExplainRequest) -> Result<request::Parts, http::Error> {
    // A peer accepts these characters unescaped, but a `Uri` does not.
    let url = escaped(request.url.as_bytes(), |byte| matches!(byte, b'"' | b'<' | b'>' | b'`'));
    let mut builder = Request::builder().method(request.method.as_str()).uri(url);
    for header in &request.headers {
        builder = builder.header(&header.name, header.value.as_bytes());
    }
    Ok(builder.body(())?.into_parts().0)
}

fn explanation_to_proto(explained: RouteExplanation<'_>) -> pb::Explained {
    let (status, reason) = explained.forecast.reply.unwrap_or_default();
    let possible = explained.forecast.possible.into_iter().map(|possible| pb::PossibleReply {
        status: possible.reply.0.into(),
        reason: possible.reply.1.to_owned(),
        condition: possible.condition,
        percent: possible.percent.unwrap_or_default(),
    });
    let (kind, namespace, name) = parent(explained.gateway);
    let tried = explained.tried.into_iter().map(|(line, verdict)| {
        let (verdict, lacks) = match verdict {
            MatchOutcome::Taken => ("taken", String::new()),
            MatchOutcome::Later => ("later", String::new()),
            MatchOutcome::Lacks(lack) => ("lacks", lack.to_string()),
        };
        pb::Tried { route: Some(self::route(line, &BTreeMap::new())), verdict: verdict.to_owned(), lacks }
    });
    let endpoints = explained.endpoints.into_iter().zip(explained.services);
    let endpoints = endpoints.map(|((backend, endpoint), service)| pb::Endpoint {
        backend,
        namespace: service.namespace.to_string(),
        address: endpoint.address.to_string(),
        node: endpoint.node.as_deref().unwrap_or_default().to_owned(),
        pod: endpoint.pod.as_deref().unwrap_or_default().to_owned(),
    });
    pb::Explained {
        gateway_namespace: namespace.to_owned(),
        gateway_name: name.to_owned(),
        gateway_kind: kind.to_owned(),
        possible: possible.collect(),
        port: explained.port.into(),
        status: status.into(),
        reason: reason.to_owned(),
        tried: tried.collect(),
        endpoints: endpoints.collect(),
        applied: applied(explained.policies),
    }
}
