//! `ListEndpoints`: the endpoints of this peer's table, with the load and the ejections that each node sees.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;

use futures_util::StreamExt;
use meshgate_core::balance::EndpointState;
use meshgate_core::sleep::SleepState;
use meshgate_core::snapshot::Key;
use meshgate_core::table::{ServingEndpoint, Table};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_wire::admin_messages::is_meant;
use tonic::Status;

use super::{
    Budget, InspectService, Inspector, MAX_REPORT_BYTES, MAX_RESPONSE_BYTES, NODE_LOADS, by_node, encode, failures,
};
use crate::admin::fan_out::NodeError;
use crate::admin::{head_to_proto, names};

/// The state of an endpoint that fails its health check.
const UNHEALTHY: &str = "unhealthy";
/// The state of an endpoint that is ready according to Kubernetes, but at which the requests of a rule keep failing.
const FAILING: &str = "failing";
const READY: &str = "ready";
/// The state of a backend whose traffic waits until another autoscaler has started a pod.
const WAITING: &str = "waiting";

/// A port of a Service that the request selects.
struct Backend {
    name: String,
    service: Key,
    port: u16,
    /// Whether a route uses it. Pods of the ambient mesh also reach the others.
    routed: bool,
    endpoints: Vec<ServingEndpoint>,
}

/// The listed endpoints by backend and address, each with whether it is listed even without a load.
type Listing = BTreeMap<(String, String), (pb::EndpointInfo, bool)>;

fn backends(table: &Table, request: &pb::ListEndpointsRequest) -> Vec<Backend> {
    let routed = table.route_backends(|route| is_meant(route, &request.route));
    let mut all = if request.route.is_empty() { table.service_ports() } else { BTreeSet::new() };
    all.extend(routed.iter().copied());
    let is_wanted = |service: &Key| {
        (request.namespace.is_empty() || *service.namespace == *request.namespace)
            && (request.service.is_empty() || *service.name == *request.service)
    };
    let backend = |(service, port): (&Key, u16)| Backend {
        name: format!("{}:{port}", names::namespaced(service)),
        service: service.clone(),
        port,
        routed: routed.contains(&(service, port)),
        endpoints: table.serving_endpoints(service, port),
    };
    all.into_iter().filter(|(service, _)| is_wanted(service)).map(backend).collect()
}

/// The endpoints to which this node has sent requests, each with its load, and those that it knows to be unhealthy. If
/// they do not all fit, those that fail are kept, and `missing` names this node.
pub(super) fn report(inspector: &Inspector, request: &pb::ListEndpointsRequest) -> pb::ListEndpointsResponse {
    let context = &inspector.state.context;
    let backends = context.current().map(|applied| backends(&applied.table, request)).unwrap_or_default();
    let all = backends.iter().flat_map(|backend| backend.endpoints.iter().map(move |it| (backend, &it.endpoint)));
    let known = all.filter_map(|(backend, endpoint)| {
        let unhealthy = context.surroundings.is_unhealthy(&backend.service, backend.port, endpoint.address);
        (unhealthy || endpoint.state.is_used()).then_some((backend, endpoint, unhealthy))
    });
    let (failing, healthy): (Vec<_>, Vec<_>) =
        known.partition(|(_, endpoint, unhealthy)| *unhealthy || endpoint.state.failures() > 0);
    let failures = failures::of_node(context, &request.route).failures;
    let failed_backends = BTreeSet::from_iter(failures.iter().filter(|it| it.count > 0).map(|it| &it.backend));
    let entries = failing.into_iter().chain(healthy).map(|(backend, endpoint, unhealthy)| pb::EndpointInfo {
        backend: backend.name.clone(),
        address: endpoint.address.to_string(),
        state: match unhealthy {
            true => UNHEALTHY,
            false if endpoint.state.is_used() && failed_backends.contains(&backend.name) => FAILING,
            false => "",
        }
        .to_owned(),
        loads: Vec::from_iter(endpoint.state.is_used().then(|| load(&endpoint.state))),
        ..Default::default()
    });
    let (endpoints, truncated) = Budget(MAX_REPORT_BYTES).fill(entries);
    let missing = Vec::from_iter(truncated.then(|| NodeError::TooLarge.of(&context.node)));
    pb::ListEndpointsResponse { endpoints, missing, ..Default::default() }
}

fn load(state: &EndpointState) -> pb::EndpointLoad {
    pb::EndpointLoad {
        node: String::new(),
        in_flight: state.in_flight.load(Relaxed),
        // As of the last response. For picking, it also decays while the endpoint is idle.
        latency_ms: f64::from_bits(state.ewma.load(Relaxed)) / 1e6,
        ejected: state.is_ejected(),
        failures: state.failures(),
    }
}

pub(super) async fn list(
    service: &InspectService,
    request: pb::ListEndpointsRequest,
) -> Result<pb::ListEndpointsResponse, Status> {
    let applied = service.state.context.configured()?;
    let (mut listing, mut empty_backends) = (Listing::new(), Vec::new());
    for backend in backends(&applied.table, &request) {
        let always = backend.routed || !request.service.is_empty();
        let awaited = awaited_endpoint(&applied.table, &backend);
        if backend.routed && backend.endpoints.is_empty() && awaited.is_none() {
            empty_backends.push(backend.name.clone());
        }
        for info in backend.endpoints.iter().map(|it| describe(&backend.name, it)).chain(awaited) {
            listing.insert((info.backend.clone(), info.address.clone()), (info, always));
        }
    }
    let (mut budget, mut missing) = (Budget(MAX_RESPONSE_BYTES), Vec::new());
    if !budget.take(listing.values().map(|(info, _)| info)) {
        return Err(Status::resource_exhausted("there are too many endpoints; select a namespace or a Service"));
    }
    let mut suspects = BTreeSet::new();
    let mut reports = service.fan_out.ask_each(service.state.gateways(), NODE_LOADS, encode(&request));
    while let Some((node, report)) = reports.next().await {
        if let Err(error) = report.and_then(|report| merge(&mut listing, &mut suspects, &node, report, &mut budget)) {
            missing.push(error.of(&node));
        }
    }
    mark_failing(service, &request.route, &mut listing, &suspects).await;
    let listed = listing.into_values().filter(|(info, always)| *always || !info.loads.is_empty());
    let mut endpoints: Vec<_> = listed.map(|(info, _)| info).collect();
    endpoints.iter_mut().for_each(|info| info.loads.sort_by(|a, b| a.node.cmp(&b.node)));
    let head = Some(head_to_proto(applied.id()));
    Ok(pb::ListEndpointsResponse { head, endpoints, missing: by_node(missing), empty_backends })
}

/// Marks the suspects whose backend has a failing rule. Only all nodes together know whether a rule is failing.
async fn mark_failing(
    service: &InspectService,
    route: &str,
    listing: &mut Listing,
    suspects: &BTreeSet<(String, String)>,
) {
    if suspects.is_empty() {
        return;
    }
    let mut request = pb::ListRouteFailuresRequest::default();
    route.clone_into(&mut request.route);
    let failures = failures::list(service, &request).await.failures;
    let failing = BTreeSet::from_iter(failures.iter().filter(|it| it.is_failing).map(|it| &it.backend));
    for suspect in suspects.iter().filter(|(backend, _)| failing.contains(backend)) {
        if let Some((info, _)) = listing.get_mut(suspect).filter(|(info, _)| info.state == READY) {
            FAILING.clone_into(&mut info.state);
        }
    }
}

fn describe(backend: &str, ServingEndpoint { endpoint, zone, ready }: &ServingEndpoint) -> pb::EndpointInfo {
    pb::EndpointInfo {
        backend: backend.to_owned(),
        address: endpoint.address.to_string(),
        pod: endpoint.pod.as_deref().unwrap_or_default().to_owned(),
        node: endpoint.node.as_deref().unwrap_or_default().to_owned(),
        zone: zone.as_deref().unwrap_or_default().to_owned(),
        state: if *ready { READY } else { "terminating" }.to_owned(),
        loads: Vec::new(),
    }
}

/// An entry without an address, for a backend that may have no ready endpoint because its traffic waits for one. A workload
/// that is awake should have one.
fn awaited_endpoint(table: &Table, backend: &Backend) -> Option<pb::EndpointInfo> {
    table.endpoint_wait(&backend.service).filter(|_| !backend.endpoints.iter().any(|it| it.ready))?;
    let state = match table.sleep_state(&backend.service) {
        Some(SleepState::Awake) => return None,
        Some(state) => state.to_string(),
        None => WAITING.to_owned(),
    };
    Some(pb::EndpointInfo { backend: backend.name.clone(), state, ..Default::default() })
}

/// Adds a node's loads, as far as they fit. Endpoints that this peer does not list are ignored. `suspects` gets the endpoints
/// that the node has used, if its last request of some rule to their backend has failed.
fn merge(
    listing: &mut Listing,
    suspects: &mut BTreeSet<(String, String)>,
    node: &NodeName,
    report: pb::ListEndpointsResponse,
    budget: &mut Budget,
) -> Result<(), NodeError> {
    for pb::EndpointInfo { backend, address, state, mut loads, .. } in report.endpoints {
        let Some((info, _)) = listing.get_mut(&(backend, address)) else { continue };
        if state == UNHEALTHY {
            info.state = state;
        } else if state == FAILING {
            suspects.insert((info.backend.clone(), info.address.clone()));
        }
        let Some(load) = loads.pop() else { continue };
        // An address that serves both TCP and UDP is reported twice. The first entry is kept, which fails if either does.
        if info.loads.last().is_some_and(|last| *last.node == *node.0) {
            continue;
        }
        let load = pb::EndpointLoad { node: node.to_string(), ..load };
        if !budget.take([&load]) {
            return Err(NodeError::TooLarge);
        }
        info.loads.push(load);
    }
    if report.missing.is_empty() { Ok(()) } else { Err(NodeError::TooLarge) }
}
