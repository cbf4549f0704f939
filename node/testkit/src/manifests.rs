//! Builds the manifests that most tests need, as YAML. A test spells out only the objects that it is about.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};

/// The GatewayClass `meshgate`.
pub fn gateway_class() -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": {"name": "meshgate"},
        "spec": {"controllerName": "meshgate.dev/gateway-controller"},
    })
}

/// The GatewayClass, and its Gateway `web` with the listener `http` and further comma-separated `listeners`.
pub fn gateway(namespace: &str, http_port: u16, listeners: &str) -> String {
    format!(
        "---\n{}\n---\napiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\n\
         metadata: {{name: web, namespace: {namespace}}}\nspec:\n  gatewayClassName: meshgate\n  \
         listeners: [{{name: http, port: {http_port}, protocol: HTTP}}, {listeners}]\n",
        gateway_class()
    )
}

/// A Service with the port 80.
pub struct Service<'a> {
    namespace: &'a str,
    name: &'a str,
    route_kind: &'a str,
}

impl<'a> Service<'a> {
    /// The backend of a route of `route_kind`, which decides its protocol.
    pub fn new(namespace: &'a str, name: &'a str, route_kind: &'a str) -> Self {
        Service { namespace, name, route_kind }
    }

    fn protocol(&self) -> &'static str {
        if self.route_kind == "UDPRoute" { "UDP" } else { "TCP" }
    }

    /// The Service itself.
    pub fn manifest(&self) -> String {
        let Service { namespace, name, .. } = self;
        format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}, namespace: {namespace}}}\n\
             spec: {{ports: [{{port: 80, protocol: {}}}]}}\n",
            self.protocol()
        )
    }

    /// A route of the same name, from one listener of the Gateway `web` or from all.
    pub fn route(&self, listener: Option<&str>) -> String {
        let Service { namespace, name, route_kind } = self;
        let section = listener.map(|listener| format!(", sectionName: {listener}")).unwrap_or_default();
        format!(
            "apiVersion: gateway.networking.k8s.io/v1\nkind: {route_kind}\n\
             metadata: {{name: {name}, namespace: {namespace}}}\n\
             spec:\n  parentRefs: [{{name: web{section}}}]\n  rules: [{{backendRefs: [{{name: {name}, port: 80}}]}}]\n"
        )
    }

    /// An EndpointSlice with one pod. With a node number, it is named `<service>-<number>`.
    pub fn slice(&self, pod: SocketAddr, node: Option<u8>) -> String {
        let Service { namespace, name, .. } = self;
        let suffix = node.map(|number| format!("-{number}")).unwrap_or_default();
        let node = node.map(|number| format!(", nodeName: n{number}")).unwrap_or_default();
        format!(
            "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\naddressType: IPv4\nmetadata: \
             {{name: {name}{suffix}, namespace: {namespace}, labels: {{kubernetes.io/service-name: {name}}}}}\n\
             ports: [{{port: {}, protocol: {}}}]\nendpoints: [{{addresses: [{}]{node}}}]\n",
            pod.port(),
            self.protocol(),
            pod.ip()
        )
    }
}

/// Joins YAML documents.
pub fn join(documents: &[String]) -> String {
    documents.join("---\n")
}

/// Writes `source/<name>.yaml` in `folder` atomically, so that a leader never reads half of it.
pub fn write(folder: &Path, name: &str, text: &str) {
    let new = folder.join(format!("{name}.new"));
    fs::create_dir_all(folder.join("source")).unwrap();
    fs::write(&new, text).unwrap();
    fs::rename(new, folder.join(format!("source/{name}.yaml"))).unwrap();
}
