//! Generates the manifests: a Gateway, Services with endpoints, routes, and the probe route that is edited.

use std::fmt::Write as _;

use crate::fleet::{Node, PeerRoles};
use crate::options::Options;
use meshgate_bench::folder::Folder;

/// Namespace of everything.
pub const NAMESPACE: &str = "bench";
/// The route that is edited.
pub const PROBE: &str = "probe";
/// The probe route's host.
pub const PROBE_HOST: &str = "probe.bench.example";
/// File of the route that is edited.
pub const PROBE_FILE: &str = "probe.yaml";
/// Prefix of the probe's redirect target. The edit counter follows it.
pub const PROBE_PATH: &str = "/v/";
/// Port of the Gateway.
pub const PORT: u16 = 8080;

/// A node's endpoint addresses start at 127.n.0.10. Nothing listens on them.
const FIRST_POD: u32 = 10;
/// Endpoint addresses per value of the third byte.
const PODS: u32 = 240;

/// Writes everything; the edited route is one of `routes`.
///
/// # Errors
/// A file can't be written.
pub fn write(folder: &Folder, nodes: &[Node], routes: u32, options: &Options) -> anyhow::Result<()> {
    folder.put("gateway.yaml", &gateway())?;
    folder.put(PROBE_FILE, &probe(0))?;
    let services = options.services(routes);
    for index in 0..routes.saturating_sub(1) {
        folder.put(&route_file(index), &route(index, index % services, 0))?;
    }
    let serving: Vec<&Node> = nodes.iter().filter(|node| node.does != PeerRoles::Leads).collect();
    let endpoints = options.endpoints.map_or(serving.len(), |endpoints| endpoints as usize);
    for index in 0..services {
        folder.put(&format!("service-{index:05}.yaml"), &service(index, &serving, endpoints))?;
    }
    Ok(())
}

/// File of a route.
pub fn route_file(index: u32) -> String {
    format!("route-{index:05}.yaml")
}

fn gateway() -> String {
    format!(
        "apiVersion: v1
kind: Namespace
metadata: {{name: {NAMESPACE}}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {{name: meshgate}}
spec: {{controllerName: meshgate.dev/gateway-controller}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {{name: web, namespace: {NAMESPACE}}}
spec:
  gatewayClassName: meshgate
  listeners:
    - {{name: http, port: {PORT}, protocol: HTTP}}
"
    )
}

/// The edited route: a redirect, so that no backend takes part.
pub fn probe(counter: u64) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: {PROBE}, namespace: {NAMESPACE}}}
spec:
  parentRefs: [{{name: web}}]
  hostnames: [{PROBE_HOST}]
  rules:
    - filters:
        - type: RequestRedirect
          requestRedirect:
            statusCode: 302
            path: {{type: ReplaceFullPath, replaceFullPath: {PROBE_PATH}{counter}}}
"
    )
}

/// The manifest of a route after `edits` edits.
pub fn route(index: u32, service: u32, edits: u32) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: route-{index:05}, namespace: {NAMESPACE}}}
spec:
  parentRefs: [{{name: web}}]
  hostnames: [r{index:05}.bench.example]
  rules:
    - matches:
        - path: {{type: Exact, value: /health}}
      backendRefs: [{{name: service-{service:05}, port: 80}}]
    - matches:
        - path: {{type: PathPrefix, value: /}}
      filters:
        - type: RequestHeaderModifier
          requestHeaderModifier: {{set: [{{name: X-Route, value: \"{index} {edits}\"}}]}}
      backendRefs: [{{name: service-{service:05}, port: 80}}]
"
    )
}

fn service(index: u32, nodes: &[&Node], endpoints: usize) -> String {
    let mut text = format!(
        "apiVersion: v1
kind: Service
metadata: {{name: service-{index:05}, namespace: {NAMESPACE}}}
spec:
  ports: [{{name: http, port: 80, targetPort: 9080}}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: service-{index:05}-1
  namespace: {NAMESPACE}
  labels: {{kubernetes.io/service-name: service-{index:05}}}
addressType: IPv4
ports: [{{name: http, port: 9080, protocol: TCP}}]
endpoints:
"
    );
    let round = u32::try_from(nodes.len()).unwrap_or(1).max(1);
    let each = u32::try_from(endpoints).unwrap_or(1).div_ceil(round);
    for (number, node) in (0..).zip(nodes.iter().cycle()).take(endpoints) {
        let pod = index * each + number / round;
        let (third, fourth) = (pod / PODS % 256, FIRST_POD + pod % PODS);
        // Writing to a string never fails.
        let _ = writeln!(
            text,
            "  - {{addresses: [127.{}.{third}.{fourth}], nodeName: {}, conditions: {{ready: true}}}}",
            node.number,
            node.name()
        );
    }
    text
}
