//! Problems on a node, from the gateway's log to the conditions in a real API server.

use std::fs::{self, Permissions};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use meshgate_testkit::manifests::gateway_class;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::api_server::{Objects, Server};
use crate::namespace::{in_new_namespace, ip};
use crate::peer::Peer;
use crate::support::get;

const RECONCILER: &str = "192.0.2.1";
const GATEWAY: &str = "192.0.2.2";
const DEGRADED: &str = "meshgate.dev/Degraded";
/// Longer than the interval at which a peer retries a bind, a write of its configuration or one of its gossip seeds.
const RETRIES: Duration = Duration::from_secs(12);

/// An API server with the Node `n2`, and the Gateways `healthy`, `taken` and `privileged`.
struct Cluster {
    server: Server,
    objects: Objects,
    runtime: Runtime,
}

impl Cluster {
    fn start() -> Cluster {
        // The API server needs a default route, and rejects endpoints with loopback addresses.
        ip("link add nodes type veth peer name unused");
        for address in [RECONCILER, GATEWAY] {
            ip(&format!("address add {address}/24 dev nodes"));
        }
        ["link set nodes up", "link set unused up", "route add default via 192.0.2.254"].into_iter().for_each(ip);
        let (server, runtime) = (Server::separate("kube-conditions"), Runtime::new().unwrap());
        let objects = runtime.block_on(async {
            let objects = server.namespace("conditions").await;
            objects.put("/api/v1/nodes", json!({"metadata": {"name": "n2"}})).await;
            objects.put("/apis/gateway.networking.k8s.io/v1/gatewayclasses", gateway_class()).await;
            for (name, port) in [("healthy", 8080), ("taken", 8081), ("privileged", 80)] {
                let listeners = json!([{"name": "http", "port": port, "protocol": "HTTP"}]);
                let gateway = json!({"spec": {"gatewayClassName": "meshgate", "listeners": listeners}});
                objects.create("gateways", name, gateway).await;
            }
            objects
        });
        Cluster { server, objects, runtime }
    }

    /// Starts node `n<number>` without any capability, so that file modes and privileged ports apply to it.
    fn peer(&self, folder: &Path, number: u8, address: &str, roles: &[&str]) -> Peer {
        let config = json!({
            "node": format!("n{number}"), "roles": roles, "address": address, "adminAddress": address, "threads": 1,
            "run": folder.join(format!("run-{number}")), "state": folder.join(format!("state-{number}")),
            "kubernetes": {
                "namespace": self.objects.namespace,
                "kubeconfig": self.server.config(self.server.port).kubeconfig,
                "gatewayAddresses": {"mode": "host"},
            },
        });
        Peer::with_config(folder, number, &["setpriv", "--bounding-set=-all", "--inh-caps=-all"], &config.to_string())
    }

    /// A Gateway's condition as `Status Reason message`, or an empty string.
    fn condition(&self, gateway: &str, kind: &str) -> String {
        let object = self.runtime.block_on(self.objects.read("gateways", gateway));
        let found = object["status"]["conditions"].as_array().into_iter().flatten().find(|one| one["type"] == kind);
        found.map_or_else(String::new, |one| {
            ["status", "reason", "message"].map(|field| one[field].as_str().unwrap()).join(" ")
        })
    }

    fn wait_for(&self, peer: &Peer, gateway: &str, kind: &str, parts: &[&str]) {
        let mut before = String::new();
        peer.eventually(&format!("{gateway} has {kind} with {parts:?}"), || {
            let now = self.condition(gateway, kind);
            if now != before {
                println!("{gateway}: {kind} {now}");
            }
            before = now;
            parts.iter().all(|part| before.contains(part))
        });
    }
}

/// Asserts that one line of the log mentions `subject`, and that it is an error with all `parts`.
#[track_caller]
fn assert_logged_once(peer: &Peer, subject: &str, parts: &[&str]) {
    let lines = peer.logged(subject);
    let is_clear = |line: &str| line.contains("ERROR") && parts.iter().all(|part| line.contains(part));
    assert!(matches!(&lines[..], [line] if is_clear(line)), "{lines:#?}");
}

#[test]
#[ignore = "needs root, ip and MESHGATE_KUBE_BIN (etcd and kube-apiserver)"]
fn an_unwritable_folder_a_taken_port_and_a_missing_capability_each_give_one_log_line_and_a_condition() {
    in_new_namespace("conditions", || {
        let (cluster, folder) = (Cluster::start(), tempfile::tempdir().unwrap());
        let reconciler = cluster.peer(folder.path(), 1, RECONCILER, &["reconciler"]);
        cluster.wait_for(&reconciler, "healthy", "Accepted", &["True"]);

        let state = folder.path().join("state-2");
        fs::create_dir(&state).unwrap();
        fs::set_permissions(&state, Permissions::from_mode(0o000)).unwrap();
        let taken = TcpListener::bind((GATEWAY, 8081)).unwrap();
        // The second role lets it read the CA, so it needs no service account token to join.
        let gateway = cluster.peer(folder.path(), 2, GATEWAY, &["gateway", "reconciler"]);
        let (path, denied) = (state.to_str().unwrap(), "Permission denied");
        let (in_use, capability) = ("another socket is already listening", "need the capability NET_BIND_SERVICE");
        cluster.wait_for(&gateway, "healthy", DEGRADED, &["True NodeProblem n2:", "state folder", path, denied]);
        cluster.wait_for(&gateway, "healthy", "Programmed", &["True"]);
        cluster.wait_for(&gateway, "taken", "Programmed", &["False", "n2 can't listen", in_use]);
        cluster.wait_for(&gateway, "privileged", "Programmed", &["False", "n2 can't listen", capability]);
        assert_eq!(get(&format!("{GATEWAY}:8080"), "/").unwrap().0, 404, "it serves");

        std::thread::sleep(RETRIES);
        assert_logged_once(&gateway, path, &["check the state folder", denied]);
        assert_logged_once(&gateway, "state folder", &[path]);
        assert_logged_once(&gateway, &format!("{GATEWAY}:8081:"), &["cannot listen", in_use]);
        assert_logged_once(&gateway, &format!("{GATEWAY}:80:"), &["cannot listen", capability]);

        fs::set_permissions(&state, Permissions::from_mode(0o700)).unwrap();
        drop(taken);
        gateway.eventually("the condition is removed", || cluster.condition("healthy", DEGRADED).is_empty());
        cluster.wait_for(&gateway, "taken", "Programmed", &["True"]);
    });
}
