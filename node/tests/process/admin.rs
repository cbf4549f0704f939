//! A peer with a client for its admin API.

use std::net::SocketAddr;
use std::path::Path;

use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_proto::admin::{WaitRequest, WaitResponse};
use tokio::runtime::Runtime;
use tonic::transport::Channel;

use crate::peer::Peer;

pub struct Administered {
    pub peer: Peer,
    pub client: AdminClient<Channel>,
    pub runtime: Runtime,
}

impl Administered {
    /// Starts a peer, and waits until it serves what `declare` wrote.
    pub fn start(folder: &Path, number: u8, config: &str) -> Self {
        Administered::of(Peer::start(folder, number, &["env"], config), number)
    }

    /// Connects to a peer once it serves.
    pub fn of(peer: Peer, number: u8) -> Self {
        let runtime = Runtime::new().unwrap();
        peer.wait_until_serving();
        let endpoint = Channel::from_shared(format!("http://127.{number}.0.1:15000")).unwrap();
        let client = AdminClient::new(runtime.block_on(endpoint.connect()).unwrap());
        Administered { peer, client, runtime }
    }

    /// Waits for `KIND/NAME` in the default namespace. A new leader's first attempts may fail, so they are repeated.
    pub fn wait(&self, object: &str) -> WaitResponse {
        let (kind, name) = object.split_once('/').unwrap();
        let (kind, namespace, name) = (kind.to_owned(), "default".to_owned(), name.to_owned());
        let request = WaitRequest { kind, namespace, name, timeout_ms: 30_000, deleted: false };
        let mut response = None;
        self.peer.eventually("the leader responds", || {
            response = self.runtime.block_on(self.client.clone().wait(request.clone())).ok();
            response.is_some()
        });
        response.unwrap().into_inner()
    }
}

/// The manifest of an object in the default namespace. `rest` is a list of YAML fields in flow style.
pub fn manifest(kind: &str, name: &str, rest: &str) -> String {
    let version = match kind {
        "Service" | "Pod" | "Secret" | "ConfigMap" => "v1",
        "EndpointSlice" => "discovery.k8s.io/v1",
        "Ingress" | "IngressClass" | "NetworkPolicy" => "networking.k8s.io/v1",
        "AuthorizationPolicy" | "GatewayParameters" | "RoutePolicy" => "meshgate.dev/v1alpha1",
        "XTelemetryPolicy" => "gateway.networking.x-k8s.io/v1alpha1",
        _ => "gateway.networking.k8s.io/v1",
    };
    format!("{{apiVersion: {version}, kind: {kind}, metadata: {{name: {name}}}, {rest}}}\n")
}

/// A Service with the port 80, and its one endpoint.
pub fn service(name: &str, pod: SocketAddr) -> [String; 2] {
    let slice =
        format!("addressType: IPv4, ports: [{{port: {}}}], endpoints: [{{addresses: [{}]}}]", pod.port(), pod.ip());
    let labelled = format!("{name}, labels: {{kubernetes.io/service-name: {name}}}");
    [manifest("Service", name, "spec: {ports: [{port: 80}]}"), manifest("EndpointSlice", &labelled, &slice)]
}
