//! Generates the manifests: a Gateway, routes with one host each, and Services with endpoints. It adds one GRPCRoute
//! per ten routes, since those can conflict with HTTPRoutes, and a policy for every tenth Service.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use meshgate_bench::certificate::Certificate;

use crate::shared::{Edit, policy};

/// The size and shape of the generated configuration.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Size {
    /// Number of routes.
    #[arg(long, default_value_t = 10_000)]
    pub routes: u32,
    /// Number of Services.
    #[arg(long, default_value_t = 2_000)]
    pub services: u32,
    /// Endpoints of each Service.
    #[arg(long, default_value_t = 10)]
    pub endpoints: u32,
    /// Give all routes one host, so that they differ by path only.
    #[arg(long)]
    pub one_host: bool,
    /// Generate Ingresses with TLS instead of HTTPRoutes, plus one with a default backend.
    #[arg(long)]
    pub ingress: bool,
    /// Change the route's host with every edit. With --ingress, this also replaces a TLS host.
    #[arg(long)]
    pub new_host: bool,
    /// Write the routes as JSON, as an API server sends them, instead of YAML.
    #[arg(long)]
    pub json: bool,
    /// Give the Ingresses a rewrite-target with a capture group, so that their paths are regular expressions.
    #[arg(long, requires = "ingress")]
    pub rewrite: bool,
    /// Give each regex a unique suffix, so that every edit compiles one.
    #[arg(long, requires = "rewrite")]
    pub unique: bool,
    /// Give each HTTPRoute a header match with a unique regex, so that every edit compiles one.
    #[arg(long, conflicts_with = "ingress")]
    pub header: bool,
    /// What each edit changes.
    #[arg(long, value_enum, default_value_t = Edit::Route)]
    pub edit: Edit,
}

/// Writes all manifests, one file per object.
///
/// # Errors
/// A file can't be written.
pub fn write(folder: &Path, size: Size) -> anyhow::Result<()> {
    fs::create_dir_all(folder)?;
    fs::write(folder.join("gateway.yaml"), size.edit.gateway(0))?;
    if size.ingress {
        fs::write(folder.join("class.yaml"), class(&Certificate::new()?))?;
    }
    for index in 0..size.routes {
        write_route(folder, size, index, 0)?;
    }
    for index in 0..size.services {
        fs::write(folder.join(format!("service-{index:05}.yaml")), service(index, size.endpoints))?;
    }
    for index in (0..size.routes).step_by(10) {
        fs::write(folder.join(format!("grpc-{index:05}.yaml")), grpc(index, index % size.services.max(1)))?;
    }
    for index in (0..size.services).step_by(10) {
        fs::write(folder.join(format!("policy-{index:05}.yaml")), policy(index, 0))?;
    }
    if let Some((name, text)) = size.edit.file(0)? {
        fs::write(folder.join(name), text)?;
    }
    Ok(())
}

/// Makes edit `number` (from 1) and returns its file. Each route edit changes another route, so caches are cold.
///
/// # Errors
/// The file can't be written.
pub fn edit(folder: &Path, size: Size, number: u32) -> anyhow::Result<PathBuf> {
    const PRIME: u32 = 7_919;
    match size.edit.file(number)? {
        Some((name, text)) => replace(folder, &name, &text),
        None => write_route(folder, size, number.wrapping_mul(PRIME) % size.routes.max(1), number),
    }
}

/// Writes and renames, so that the watcher never reads a partial file.
fn replace(folder: &Path, name: &str, text: &str) -> anyhow::Result<PathBuf> {
    let (aside, path) = (folder.join(".new"), folder.join(name));
    fs::write(&aside, text)?;
    fs::rename(&aside, &path)?;
    Ok(path)
}

fn write_route(folder: &Path, size: Size, index: u32, edits: u32) -> anyhow::Result<PathBuf> {
    let name = format!("route-{index:05}.{}", if size.json { "json" } else { "yaml" });
    let host = if size.one_host { "all".to_owned() } else { format!("r{index:05}") };
    let host = if size.new_host { format!("{host}-{edits}") } else { host };
    let service = index % size.services.max(1);
    let mut text = match size.ingress {
        true => ingress(index, service, &host, edits, size),
        false => route(index, service, &host, edits, size),
    };
    if size.json {
        text = serde_saphyr::from_str::<serde_json::Value>(&text)?.to_string();
    }
    replace(folder, &name, &text)
}

fn route(index: u32, service: u32, host: &str, edits: u32, size: Size) -> String {
    let value = format!(r"'^\w+-{index}-{edits}\.[0-9]{{1,4}}(;.*)?$'");
    let header = format!("\n          headers: [{{name: X-Client, type: RegularExpression, value: {value}}}]");
    let header = if size.header { &header } else { "" };
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: route-{index:05}, namespace: bench}}
spec:
  parentRefs: [{{name: web}}]
  hostnames: [{host}.bench.example]
  rules:
    - matches:
        - path: {{type: Exact, value: /{index}/health}}
      backendRefs: [{{name: service-{service:05}, port: 80}}]
    - matches:
        - path: {{type: PathPrefix, value: /{index}/{edits}}}{header}
      filters:
        - type: RequestHeaderModifier
          requestHeaderModifier: {{set: [{{name: X-Edit, value: \"{edits}\"}}]}}
      backendRefs: [{{name: service-{service:05}, port: 80}}]
"
    )
}

fn class(Certificate { chain, key }: &Certificate) -> String {
    format!(
        "apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {{name: meshgate}}
spec: {{controller: meshgate.dev/ingress-controller}}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {{name: tls, namespace: bench}}
stringData: {{tls.crt: {chain:?}, tls.key: {key:?}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: rest, namespace: bench}}
spec:
  ingressClassName: meshgate
  defaultBackend: {{service: {{name: service-00000, port: {{number: 80}}}}}}
"
    )
}

fn ingress(index: u32, service: u32, host: &str, edits: u32, size: Size) -> String {
    let end = if size.unique { format!(r"\w+-{index}-{edits}") } else { String::new() };
    let (annotations, [exact, prefix], path) = match size.rewrite {
        true => (
            ", annotations: {nginx.ingress.kubernetes.io/rewrite-target: /$2}",
            ["ImplementationSpecific"; 2],
            format!("/{index}/{edits}(/|$)(.*{end})"),
        ),
        false => ("", ["Exact", "Prefix"], format!("/{index}/{edits}")),
    };
    let backend = format!("{{service: {{name: service-{service:05}, port: {{number: 80}}}}}}");
    format!(
        "apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: route-{index:05}, namespace: bench{annotations}}}
spec:
  ingressClassName: meshgate
  tls: [{{hosts: [{host}.bench.example], secretName: tls}}]
  rules:
    - host: {host}.bench.example
      http:
        paths:
          - {{pathType: {exact}, path: /{index}/health, backend: {backend}}}
          - {{pathType: {prefix}, path: {path}, backend: {backend}}}
"
    )
}

fn grpc(index: u32, service: u32) -> String {
    format!(
        "apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: route-{index:05}, namespace: bench}}
spec:
  parentRefs: [{{name: web}}]
  hostnames: [g{index:05}.bench.example]
  rules:
    - matches: [{{method: {{service: bench.Echo}}}}]
      backendRefs: [{{name: service-{service:05}, port: 80}}]
"
    )
}

fn service(index: u32, endpoints: u32) -> String {
    let mut text = format!(
        "apiVersion: v1
kind: Service
metadata: {{name: service-{index:05}, namespace: bench}}
spec:
  ports: [{{name: http, port: 80, targetPort: 9080}}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata:
  name: service-{index:05}-1
  namespace: bench
  labels: {{kubernetes.io/service-name: service-{index:05}}}
addressType: IPv4
ports: [{{name: http, port: 9080, protocol: TCP}}]
endpoints:
"
    );
    for number in 0..endpoints {
        let at = index * endpoints + number;
        let (high, low, node) = (at / 250 % 250, at % 250 + 1, at % 3);
        // Writing to a string never fails.
        let _ =
            writeln!(text, "  - {{addresses: [10.1.{high}.{low}], nodeName: n{node}, conditions: {{ready: true}}}}");
    }
    text
}
