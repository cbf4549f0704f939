//! A healthy installation, which each test breaks in its own way.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use meshgate_core::object::ObjectKind;
use meshgate_proto::admin::admin_server::AdminServer;
use meshgate_proto::admin::failures_server::FailuresServer;
use meshgate_proto::admin::inspect_server::{Inspect, InspectServer};
use meshgate_proto::admin::nodes_server::{Nodes, NodesServer};
use meshgate_proto::admin::probes_server::{Probes, ProbesServer};
use meshgate_proto::admin::*;
use serde_json::{Value, json};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

use crate::fake::{self, Fake, Run};

pub const NODES: [&str; 3] = ["node-a", "node-b", "node-c"];
pub const DAY: i64 = 86_400;

type Reply<T> = Result<Response<T>, Status>;

/// What the `Inspect` service reports.
#[derive(Clone)]
pub struct Inspected {
    pub nodes: Vec<String>,
    pub gateways: ListGatewaysResponse,
    pub certificates: Vec<CertificateInfo>,
    /// Seconds by which a node's clock is ahead.
    pub skew: BTreeMap<&'static str, i64>,
    /// Changes the result of a healthy probe.
    pub path: fn(&mut TunnelProbe),
    /// Nodes that cannot be asked.
    pub older: Vec<&'static str>,
    pub configuration: String,
    /// Changes the status of a healthy node.
    pub node: fn(&mut NodeStatus),
}

impl Inspected {
    fn probe<'a>(&self, from: &str, targets: impl Iterator<Item = &'a String>) -> Reply<ProbeTunnelsResponse> {
        let probe = |to: &String| {
            let (from, to, transport) = (from.to_owned(), to.clone(), "quic".to_owned());
            let mut probe =
                TunnelProbe { from, to, transport, packet_bytes: 1472, full_bytes: 1472, ..Default::default() };
            (self.path)(&mut probe);
            probe
        };
        Ok(Response::new(ProbeTunnelsResponse { probes: targets.map(probe).collect(), missing: self.missing(from) }))
    }

    fn now_ms(&self, node: &str) -> i64 {
        Timestamp::now().as_millisecond() + 1000 * self.skew.get(node).unwrap_or(&0)
    }

    fn missing(&self, node: &str) -> Vec<MissingNode> {
        let older = self.older.iter().filter(|older| **older == node);
        older.map(|_| MissingNode { node: node.into(), problem: "runs an older version".into() }).collect()
    }
}

#[tonic::async_trait]
impl Nodes for Inspected {
    async fn list_nodes(&self, _: Request<ListNodesRequest>) -> Reply<ListNodesResponse> {
        let mut response = ListNodesResponse::default();
        for node in &self.nodes {
            let mut status = NodeStatus::default();
            (status.node, status.plugin) = (node.clone(), "durable".into());
            (status.socket_buffer, status.wanted_socket_buffer) = (4 << 20, 4 << 20);
            (self.node)(&mut status);
            response.nodes.push(status);
        }
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl Probes for Inspected {
    async fn sample_tunnels(&self, request: Request<SampleTunnelsRequest>) -> Reply<ProbeTunnelsResponse> {
        let SampleTunnelsRequest { node, targets, .. } = request.into_inner();
        self.probe(&node, self.nodes.iter().cycle().skip_while(|to| **to != node).skip(1).take(targets as usize))
    }

    async fn read_clock(&self, request: Request<ReadClockRequest>) -> Reply<ReadClockResponse> {
        let mut response = ReadClockResponse::default();
        response.now_ms = self.now_ms(&request.get_ref().node);
        response.missing = self.missing(&request.get_ref().node);
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl Inspect for Inspected {
    async fn list_gateways(&self, _: Request<ListGatewaysRequest>) -> Reply<ListGatewaysResponse> {
        Ok(Response::new(self.gateways.clone()))
    }

    async fn list_endpoints(&self, _: Request<ListEndpointsRequest>) -> Reply<ListEndpointsResponse> {
        Ok(Response::new(ListEndpointsResponse { missing: self.missing("node-c"), ..Default::default() }))
    }

    async fn list_certificates(&self, _: Request<ListCertificatesRequest>) -> Reply<ListCertificatesResponse> {
        let certificates = self.certificates.clone();
        Ok(Response::new(ListCertificatesResponse { certificates, missing: self.missing("node-c") }))
    }

    async fn list_tunnels(&self, _: Request<ListTunnelsRequest>) -> Reply<ListTunnelsResponse> {
        Ok(Response::new(ListTunnelsResponse::default()))
    }

    async fn list_edits(&self, _: Request<ListEditsRequest>) -> Reply<ListEditsResponse> {
        Ok(Response::new(ListEditsResponse::default()))
    }

    async fn probe_tunnels(&self, request: Request<ProbeTunnelsRequest>) -> Reply<ProbeTunnelsResponse> {
        let from = request.into_inner().node;
        self.probe(&from, self.nodes.iter().filter(|to| **to != from))
    }

    async fn get_diagnostics(&self, request: Request<GetDiagnosticsRequest>) -> Reply<GetDiagnosticsResponse> {
        let node = request.into_inner().node;
        Ok(Response::new(GetDiagnosticsResponse {
            now_ms: self.now_ms(&node),
            metrics: "meshgate_leader 0\n".into(),
            configuration: self.configuration.clone(),
            missing: self.missing(&node),
            node,
        }))
    }

    async fn get_socket(&self, _: Request<GetSocketRequest>) -> Reply<GetSocketResponse> {
        Ok(Response::new(GetSocketResponse::default()))
    }
}

/// A certificate that is valid between two times, given in seconds from now.
pub fn certificate(kind: &str, name: &str, from: i64, to: i64) -> CertificateInfo {
    let now = Timestamp::now().as_second();
    let (kind, name, nodes) = (kind.into(), name.into(), vec!["node-a".into()]);
    CertificateInfo { kind, name, not_before: now + from, not_after: now + to, nodes, ..Default::default() }
}

fn crate_folder() -> PathBuf {
    std::env::var("CARGO_MANIFEST_DIR").unwrap().into()
}

/// The objects in a file below `manifests/`.
pub fn manifests(file: &str) -> Vec<Value> {
    let text = fs::read_to_string(crate_folder().join("../manifests").join(file)).unwrap();
    text.split("\n---\n").map(|document| serde_saphyr::from_str(document).unwrap()).collect()
}

/// The first object of a manifest, with the status of a workload whose pods are all ready.
pub fn workload(file: &str) -> Value {
    let mut workload = manifests(file).remove(0);
    workload["status"] = json!({
        "desiredNumberScheduled": 3, "numberReady": 3, "updatedNumberScheduled": 3,
        "readyReplicas": 2, "updatedReplicas": 2,
    });
    workload
}

pub fn conditions(kind: &str) -> Value {
    json!([{"type": kind, "status": "True"}])
}

fn objects() -> BTreeMap<&'static str, Vec<Value>> {
    let crd = |kind: &ObjectKind| {
        json!({
            "metadata": {
                "name": format!("{}.{}", kind.plural(), kind.group()),
                "annotations": {"gateway.networking.k8s.io/bundle-version": "v1.7.0"},
            },
            "spec": {"versions": [{"name": kind.versions()[0], "served": true}]},
            "status": {"conditions": conditions("Established")},
        })
    };
    let pod = |node: &str| {
        json!({
            "metadata": {"name": node.replace("node", "gateway"), "labels": {"app.kubernetes.io/name": "meshgate-gateway"}},
            "spec": {"nodeName": node},
            "status": {"conditions": conditions("Ready"), "containerStatuses": [{"name": "meshgate", "restartCount": 0}]},
        })
    };
    let class = json!({
        "metadata": {"name": "meshgate"}, "spec": {"controllerName": "meshgate.dev/gateway-controller"},
        "status": {"conditions": conditions("Accepted")},
    });
    let gateway = json!({
        "metadata": {"namespace": "infra", "name": "edge"}, "spec": {"gatewayClassName": "meshgate"},
        "status": {"addresses": [{"value": "192.0.2.7"}], "conditions": conditions("Programmed")},
    });
    let foreign = json!({"metadata": {"namespace": "infra", "name": "other"}, "spec": {"gatewayClassName": "other"}});
    let service = json!({
        "metadata": {"namespace": "infra", "name": "meshgate-edge"}, "spec": {"type": "LoadBalancer"},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.7"}]}},
    });
    BTreeMap::from([
        (
            "customresourcedefinitions",
            ObjectKind::ALL
                .iter()
                .filter(|it| {
                    ["gate", "multicluster", "inference", "policy"].iter().any(|part| it.group().contains(part))
                })
                .map(crd)
                .collect(),
        ),
        ("daemonsets", vec![workload("base/gateway.yaml"), workload("base/reconciler.yaml")]),
        ("pods", NODES.map(pod).into()),
        ("gatewayclasses", vec![class]),
        ("gateways", vec![gateway, foreign]),
        ("services", vec![service]),
    ])
}

/// A mesh and its cluster.
pub struct Site {
    pub admin: Fake,
    /// `None` for a peer of the first release.
    pub inspected: Option<Inspected>,
    /// False for a peer of 0.2.0 or 0.3.0.
    pub has_probes: bool,
    /// By the first word of the resource that kubectl is asked for.
    pub objects: BTreeMap<&'static str, Vec<Value>>,
    folder: tempfile::TempDir,
}

impl Site {
    pub fn new() -> Self {
        Self::with_nodes(NODES.map(str::to_owned).into())
    }

    pub fn with_nodes(nodes: Vec<String>) -> Self {
        let mut admin = fake::mesh::fake();
        let member = |node: &String| Peer {
            node: node.clone(),
            self_: node == "node-a",
            version: env!("CARGO_PKG_VERSION").into(),
            ..fake::mesh::peers().peers.remove(0)
        };
        admin.peers.peers = nodes.iter().map(member).collect();
        let sockets = nodes.iter().map(|node| NodeSocket { node: node.clone(), ..Default::default() }).collect();
        let listeners = vec![ListenerInfo { name: "http".into(), port: 80, sockets, ..Default::default() }];
        let (kind, namespace, name) = ("Gateway".into(), "infra".into(), "edge".into());
        let gateways = vec![GatewayInfo { kind, namespace, name, listeners, ..Default::default() }];
        let inspected = Inspected {
            nodes,
            gateways: ListGatewaysResponse { gateways, ..Default::default() },
            certificates: vec![certificate("node", "node-a", -DAY / 2, DAY / 2)],
            skew: BTreeMap::new(),
            path: |_| {},
            node: |_| {},
            older: Vec::new(),
            configuration: "threads: 2\n".into(),
        };
        let site = Self {
            admin,
            inspected: Some(inspected),
            has_probes: true,
            objects: objects(),
            folder: tempfile::tempdir().unwrap(),
        };
        site.write("node-names", "node/node-a\nnode/node-b\nnode/node-c\n");
        site.write("log", "INFO meshgate: started\n");
        site
    }

    pub fn inspected(&mut self) -> &mut Inspected {
        self.inspected.as_mut().unwrap()
    }

    pub fn list(&mut self, resource: &'static str) -> &mut Vec<Value> {
        self.objects.entry(resource).or_default()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Runs meshctl through kubectl.
    pub fn run(&self, args: &str) -> Run {
        self.run_with(&format!("--context test {args}"), Path::new("/usr/bin:/bin"), true)
    }

    /// Runs meshctl with the stand-in for kubectl, if wanted, in front of `search`. PEER stands for the peer's address.
    pub fn run_with(&self, args: &str, search: &Path, has_kubectl: bool) -> Run {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let server = tonic::transport::Server::builder()
            .add_service(AdminServer::new(self.admin.clone()))
            .add_optional_service(self.inspected.as_ref().map(|_| FailuresServer::new(self.admin.clone())))
            .add_optional_service(self.inspected.clone().map(NodesServer::new))
            .add_optional_service(self.inspected.clone().filter(|_| self.has_probes).map(ProbesServer::new))
            .add_optional_service(self.inspected.clone().map(InspectServer::new));
        runtime.spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        self.write("address", &address);
        for (resource, items) in &self.objects {
            self.write(&format!("{resource}.json"), &json!({"kind": "List", "items": items}).to_string());
        }
        let bin = if has_kubectl { crate_folder().join("tests/cli/doctor/bin") } else { self.path("empty") };
        let mut command = fake::meshctl(&args.replace("PEER", &address));
        command.current_dir(self.folder.path()).env("PATH", format!("{}:{}", bin.display(), search.display()));
        command.output().unwrap().into()
    }

    /// Runs `doctor`.
    pub fn doctor(&self) -> Report {
        self.run("doctor -o json").into()
    }
}

/// The result of `doctor -o json`.
pub struct Report(pub Vec<Value>);

impl From<Run> for Report {
    fn from(run: Run) -> Self {
        let report: Value = serde_json::from_str(&run.stdout).unwrap_or_else(|_| panic!("{}", run.stderr));
        let checks = report["checks"].as_array().unwrap().clone();
        let has_failed = checks.iter().any(|check| check["status"] == "failed");
        let is_complete = checks.iter().all(|check| check["could_not_run"] == false);
        let code = if has_failed { 1 } else { 3 * i32::from(!is_complete) };
        assert_eq!((run.code, &report["ok"]), (code, &json!(code == 0)));
        let others = checks.iter().filter(|check| check["id"] != "routes" && check["id"] != "foreign-policies");
        assert_eq!(others.count(), 24, "every check that needs no recent peer is always listed");
        for check in checks.iter().filter(|check| check["status"] == "failed" || check["status"] == "warning") {
            assert_ne!(check["advice"], json!([]), "{check}");
        }
        Report(checks)
    }
}

impl Report {
    /// The checks that are not ok, as `id status`.
    pub fn problems(&self) -> Vec<String> {
        let line = |check: &Value| format!("{} {}", check["id"].as_str().unwrap(), check["status"].as_str().unwrap());
        self.0.iter().filter(|check| check["status"] != "ok").map(line).collect()
    }

    pub fn check(&self, id: &str) -> &Value {
        self.0.iter().find(|check| check["id"] == id).unwrap()
    }

    pub fn details(&self, id: &str) -> Vec<&str> {
        self.check(id)["details"].as_array().unwrap().iter().map(|detail| detail.as_str().unwrap()).collect()
    }
}
