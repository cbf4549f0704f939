//! Converts table queries to admin API messages. Peers use it to respond to `meshctl`, which also uses it offline.

use std::collections::BTreeMap;

use http::{Request, request};
use meshgate_core::snapshot::{Frontend, Key};
use meshgate_core::table::{MatchOutcome, RouteExplanation, RouteLine, Table};
use meshgate_proto::admin as pb;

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
        generation: line.generation,
        gateway_namespace: namespace.to_owned(),
        gateway_name: name.to_owned(),
        listener: line.listener,
        port,
        protocol: line.protocol.name().to_owned(),
        addresses: addresses.get(&(gateway, port)).cloned().unwrap_or_default(),
        gateway_kind: kind.to_owned(),
        clients: clients.unwrap_or_default().to_owned(),
    }
}

/// Explains how a request would be routed.
///
/// # Errors
/// The method, URL or a header is invalid.
pub fn explain(table: &Table, request: &pb::ExplainRequest) -> Result<pb::ExplainResponse, http::Error> {
    let parts = parts(request)?;
    let mut response = pb::ExplainResponse::default();
    match table.explain(parts, |gateway| is_meant(gateway, &request.gateway)) {
        Ok(explained) => response.explained = explained.into_iter().map(explanation_to_proto).collect(),
        Err(refused) => {
            response.refused = refused.status.as_u16().into();
            refused.reason.clone_into(&mut response.reason);
        }
    }
    Ok(response)
}

fn parts(request: &pb::ExplainRequest) -> Result<request::Parts, http::Error> {
    let mut builder = Request::builder().method(request.method.as_str()).uri(&request.url);
    for header in &request.headers {
        builder = builder.header(&header.name, &header.value);
    }
    Ok(builder.body(())?.into_parts().0)
}

fn explanation_to_proto(explained: RouteExplanation<'_>) -> pb::Explained {
    let (status, reason) = explained.rejected.unwrap_or_default();
    let tried = explained.tried.into_iter().map(|(line, verdict)| {
        let (verdict, lacks) = match verdict {
            MatchOutcome::Taken => ("taken", String::new()),
            MatchOutcome::Later => ("later", String::new()),
            MatchOutcome::Lacks(lack) => ("lacks", lack.to_string()),
        };
        pb::Tried { route: Some(self::route(line, &BTreeMap::new())), verdict: verdict.to_owned(), lacks }
    });
    let endpoints = explained.endpoints.into_iter().map(|(backend, endpoint)| pb::Endpoint {
        backend,
        address: endpoint.address.to_string(),
        node: endpoint.node.as_deref().unwrap_or_default().to_owned(),
        pod: endpoint.pod.as_deref().unwrap_or_default().to_owned(),
    });
    pb::Explained {
        gateway_namespace: explained.gateway.namespace.to_string(),
        gateway_name: explained.gateway.name.to_string(),
        port: explained.port.into(),
        status: status.into(),
        reason: reason.to_owned(),
        tried: tried.collect(),
        endpoints: endpoints.collect(),
    }
}
