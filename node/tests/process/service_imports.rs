//! ServiceImports and their derived Services on two peers. The slices of the other cluster use the names of this
//! cluster's pods and nodes.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};

use meshgate_testkit::peer::directory_config;
use serde_json::Value;

use crate::admin::manifest;
use crate::peer::{HTTP, Peer, declare};
use crate::support::get;

const IMPORT: &str = "group: multicluster.x-k8s.io, kind: ServiceImport, name: cart";

/// A pod that responds with its cluster's name.
fn pod(address: &str, cluster: &'static str) -> SocketAddr {
    let listener = TcpListener::bind((address, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let length = cluster.len();
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{cluster}");
        }
    });
    address
}

struct Mesh {
    sender: Peer,
    _host: Peer,
    /// The node of the local pod.
    node: String,
    local: SocketAddr,
    remote: SocketAddr,
    folder: tempfile::TempDir,
}

impl Mesh {
    fn start(first: u8) -> Mesh {
        let second = first + 1;
        let folder = tempfile::tempdir().unwrap();
        declare(folder.path(), "", &[]);
        let host = Peer::start(folder.path(), second, &[], &format!("seeds: [{first}]\n"));
        let base = directory_config(folder.path(), first, "sender");
        let config = format!("{base}seeds: [{second}]\naccessLog: {}/access\n", folder.path().display());
        let sender = Peer::with_config(folder.path(), first, &[], &config);
        sender.wait_until_serving();
        let local = pod(&format!("127.{second}.200.1"), "east");
        let remote = pod(&format!("127.{first}.200.1"), "west");
        Mesh { sender, _host: host, node: format!("n{second}"), local, remote, folder }
    }

    /// Declares a route from `path` to `backend`, and one slice that names `pod` at `address`, on the local pod's node.
    /// A policy denies `/secret` at the local pod `cart-0`.
    fn apply(&self, path: &str, backend: &str, pod: &str, address: SocketAddr) {
        let Mesh { node, local, .. } = self;
        let labels = "{kubernetes.io/service-name: derived, multicluster.kubernetes.io/service-name: cart}";
        let slice = format!(
            "addressType: IPv4, ports: [{{port: {}}}], \
             endpoints: [{{addresses: [{}], nodeName: {node}, targetRef: {{kind: Pod, name: {pod}}}}}]",
            address.port(),
            address.ip()
        );
        let rule = format!("{{matches: [{{path: {{value: {path}}}}}], backendRefs: [{{{backend}, port: 80}}]}}");
        let status = format!("status: {{phase: Running, podIPs: [{{ip: {}}}]}}", local.ip());
        let policy = format!(
            "spec: {{targetRefs: [{{group: '', kind: Pod, selector: {{matchLabels: {{app: cart}}}}}}], action: DENY, \
             rules: [{{networkAttributes: {{ports: [{}, {}]}}, httpAttributes: {{paths: [{{type: Exact, value: {path}/secret}}]}}}}]}}",
            local.port(),
            self.remote.port()
        );
        let import = "{apiVersion: multicluster.x-k8s.io/v1beta1, kind: ServiceImport, metadata: {name: cart}, \
                      spec: {type: ClusterSetIP, ports: [{port: 80}]}}\n";
        let objects = [
            import.to_owned(),
            manifest("Service", "derived", "spec: {ports: [{port: 80}]}"),
            manifest("EndpointSlice", &format!("cart, labels: {labels}"), &slice),
            manifest("Pod", "cart-0, labels: {app: cart}", &format!("spec: {{nodeName: {node}}}, {status}")),
            manifest("AuthorizationPolicy", "cart", &policy),
            manifest("HTTPRoute", "cart", &format!("spec: {{parentRefs: [{{name: web}}], rules: [{rule}]}}")),
        ];
        declare(self.folder.path(), "", &objects);
        self.sender.eventually("the route is served", || self.get(path).0 != 404);
    }

    fn get(&self, path: &str) -> (u16, String) {
        get(&self.sender.at(HTTP), path).unwrap()
    }

    /// Waits until a request for `path` is logged with this way to its pod.
    fn await_way(&self, path: &str, via: &str) {
        self.sender.eventually(&format!("{path} goes via {via}"), || {
            self.get(path);
            let log = std::fs::read_to_string(self.folder.path().join("access")).unwrap_or_default();
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.any(|line| line["path"] == path && line["via"] == via)
        });
    }
}

#[test]
fn a_labeled_slice_reaches_remote_pods_and_keeps_the_policies_of_local_ones() {
    let mesh = Mesh::start(221);
    for (prefix, backend) in [("/derived", "name: derived"), ("/import", IMPORT)] {
        for pod in ["cart-9", "cart-0"] {
            let path = format!("{prefix}/remote-{pod}");
            mesh.apply(&path, backend, pod, mesh.remote);
            let (status, body) = mesh.get(&format!("{path}/secret"));
            assert!(status == 200 && body.ends_with("west"), "{path}: {status} {body}");
            mesh.await_way(&path, "direct");
        }
        let path = format!("{prefix}/local");
        mesh.apply(&path, backend, "cart-9", mesh.local);
        assert_eq!(mesh.get(&format!("{path}/secret")).0, 403);
        mesh.await_way(&path, "tunnel");
        assert!(mesh.get(&path).1.ends_with("east"));
    }
}
