//! One etcd and one API server for all tests of this program, in a folder of their own.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{LazyLock, OnceLock, mpsc};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::iter;
use kube::Client;
use meshgate_control::kubernetes::client;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::RwLock;

const TOKEN: &str = "a-token-for-tests";

/// Token and name of a user whose permissions each test sets.
const READER: &str = "reader";

/// The CRDs that tests need, in the one version and with any content: what an API server would
/// refuse must get through.
const CRDS: [(&str, &str, &str); 4] = [
    ("GatewayClass", "gatewayclasses", "Cluster"),
    ("Gateway", "gateways", "Namespaced"),
    ("HTTPRoute", "httproutes", "Namespaced"),
    ("ReferenceGrant", "referencegrants", "Namespaced"),
];

/// Tests that need the API server to run hold it for reading; the one that restarts it, for writing.
pub static UP: LazyLock<RwLock<()>> = LazyLock::new(RwLock::default);

/// The running server.
pub struct Server {
    pub port: u16,
    etcd: u16,
    folder: PathBuf,
    restart: mpsc::Sender<mpsc::Sender<()>>,
}

impl Server {
    /// Returns the server, starting it on first use. Panics if `MESHGATE_KUBE_BIN` does not name its program.
    pub fn get() -> &'static Server {
        static SERVER: OnceLock<Server> = OnceLock::new();
        SERVER.get_or_init(|| Server::separate("kube"))
    }

    /// Starts a server that no other test uses, in a folder of this name.
    pub fn separate(name: &str) -> Server {
        // Pages of a list come from etcd, as they do wherever the cache can't serve them.
        Server::with_flag(name, "--feature-gates=ListFromCacheSnapshot=false")
    }

    /// Starts a separate server with further flags, which are separated by spaces.
    pub fn with_flag(name: &str, flag: &'static str) -> Server {
        const HOW: &str =
            "run `conformance/cluster build`, then set it to ~/.cache/meshgate/conformance/bin/meshgate-lab";
        let Some(bin) = std::env::var_os("MESHGATE_KUBE_BIN").map(PathBuf::from) else {
            panic!("this test needs MESHGATE_KUBE_BIN: {HOW}");
        };
        assert!(bin.is_file(), "MESHGATE_KUBE_BIN is {}, which is not a file: {HOW}", bin.display());
        start(bin, name, flag)
    }

    /// Stops the API server and starts it again: its watch cache begins anew.
    pub fn restart(&self) {
        let (done, wait) = mpsc::channel();
        self.restart.send(done).unwrap();
        wait.recv_timeout(Duration::from_secs(60)).unwrap();
    }

    /// Makes etcd forget every revision but the present one.
    pub async fn compact(&self) {
        let present = self.ask_etcd("range", json!({"key": "AA=="})).await;
        let revision = &present["header"]["revision"];
        self.ask_etcd("compaction", json!({"revision": revision, "physical": true})).await;
    }

    async fn ask_etcd(&self, what: &str, body: Value) -> Value {
        let body = body.to_string();
        let request = format!("POST /v3/kv/{what} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let mut stream = TcpStream::connect(("127.0.0.1", self.etcd)).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    /// Returns an administrator's configuration for `port`, which is the server's or that of a proxy in front of it.
    pub fn config(&self, port: u16) -> meshgate_config::Kubernetes {
        self.config_of(TOKEN, port)
    }

    /// Returns the configuration of a user who has only the permissions granted by [`Objects::let_reader`].
    pub fn config_of_reader(&self) -> meshgate_config::Kubernetes {
        self.config_of(READER, self.port)
    }

    fn config_of(&self, token: &str, port: u16) -> meshgate_config::Kubernetes {
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {
                "server": format!("https://127.0.0.1:{port}"),
                "certificate-authority": self.folder.join("certs/apiserver.crt"),
            }}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        });
        let path = self.folder.join(format!("kubeconfig-{token}-{port}"));
        // Written atomically, because tests run concurrently.
        let temporary = self.folder.join(format!("kubeconfig-{token}-{port}-{:016x}", rand::random::<u64>()));
        fs::write(&temporary, kubeconfig.to_string()).unwrap();
        fs::rename(&temporary, &path).unwrap();
        serde_json::from_value(json!({"kubeconfig": path})).unwrap()
    }

    /// Creates a namespace and returns a client for it.
    pub async fn namespace(&self, prefix: &str) -> Objects {
        let client = client::requests(&self.config(self.port)).await.unwrap();
        let namespace = format!("{prefix}-{:08x}", rand::random::<u32>());
        let objects = Objects { client, namespace };
        objects.crds().await;
        let name = objects.namespace.clone();
        objects.put("/api/v1/namespaces", json!({"metadata": {"name": name}})).await;
        objects
    }
}

fn start(bin: PathBuf, name: &str, flag: &'static str) -> Server {
    // A fixed path, cleared at the start: nothing runs after the last test to delete it.
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    if folder.exists() {
        fs::remove_dir_all(&folder).unwrap();
    }
    fs::create_dir_all(&folder).unwrap();
    let port = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let (etcd, peers, api) = (port(), port(), port());
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    fs::write(folder.join("sa.key"), key.serialize_pem()).unwrap();
    fs::write(folder.join("sa.pub"), key.public_key_pem()).unwrap();
    fs::write(folder.join("tokens.csv"), format!("{TOKEN},admin,1,\"system:masters\"\n{READER},{READER},2\n")).unwrap();
    let (restart, asked) = mpsc::channel::<mpsc::Sender<()>>();
    let (ready, wait) = mpsc::channel();
    let own = folder.clone();
    // The children die with the thread that started them, so it lives as long as the `Server`.
    std::thread::spawn(move || {
        let etcd_url = format!("http://127.0.0.1:{etcd}");
        let peer_url = format!("http://127.0.0.1:{peers}");
        // Both are killed with this thread.
        #[allow(clippy::zombie_processes, reason = "it outlives every test")]
        let _etcd = child(
            &bin,
            &own,
            "etcd",
            &[
                format!("--data-dir={}", own.join("etcd").display()),
                format!("--listen-client-urls={etcd_url}"),
                format!("--advertise-client-urls={etcd_url}"),
                format!("--listen-peer-urls={peer_url}"),
                format!("--initial-advertise-peer-urls={peer_url}"),
                format!("--initial-cluster=default={peer_url}"),
                "--unsafe-no-fsync".to_owned(),
                "--log-level=warn".to_owned(),
            ],
        );
        let server = |bin: &Path| {
            let child = child(
                bin,
                &own,
                "kube-apiserver",
                &[
                    format!("--etcd-servers={etcd_url}"),
                    format!("--secure-port={api}"),
                    "--bind-address=127.0.0.1".to_owned(),
                    format!("--cert-dir={}", own.join("certs").display()),
                    format!("--token-auth-file={}", own.join("tokens.csv").display()),
                    "--authorization-mode=RBAC".to_owned(),
                    "--service-account-issuer=https://test".to_owned(),
                    format!("--service-account-signing-key-file={}", own.join("sa.key").display()),
                    format!("--service-account-key-file={}", own.join("sa.pub").display()),
                    "--service-cluster-ip-range=10.0.0.0/16".to_owned(),
                    "--disable-admission-plugins=ServiceAccount".to_owned(),
                ]
                .into_iter()
                .chain(flag.split(' ').map(str::to_owned))
                .collect::<Vec<_>>(),
            );
            wait_ready(api, &own);
            child
        };
        let mut running = server(&bin);
        ready.send(()).unwrap();
        for done in asked {
            running.kill().unwrap();
            running.wait().unwrap();
            running = server(&bin);
            done.send(()).unwrap();
        }
    });
    wait.recv_timeout(Duration::from_secs(120)).unwrap();
    Server { port: api, etcd, folder, restart }
}

fn child(bin: &Path, folder: &Path, program: &str, flags: &[String]) -> Child {
    let log = || fs::File::options().create(true).append(true).open(folder.join(format!("{program}.log"))).unwrap();
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(bin).arg(program).args(flags);
    command.stdin(Stdio::null()).stdout(log()).stderr(log());
    command.spawn().expect("this test needs the program setpriv: apt-get install util-linux")
}

fn wait_ready(port: u16, folder: &Path) {
    let give_up = Instant::now() + Duration::from_secs(90);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let certificate = folder.join("certs/apiserver.crt");
    while !certificate.exists() && Instant::now() < give_up {
        std::thread::sleep(Duration::from_millis(50));
    }
    let (restart, _) = mpsc::channel();
    let server = Server { port, etcd: 0, folder: folder.to_owned(), restart };
    runtime.block_on(async {
        while Instant::now() < give_up {
            let client = client::requests(&server.config(port)).await.unwrap();
            let request = http::Request::get("/readyz").body(Vec::new()).unwrap();
            if client.request_text(request).await.is_ok_and(|text| text == "ok") {
                return;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        panic!("no API server within 90 s; see {}", folder.display());
    });
}

/// Writes objects, into a namespace of its own.
pub struct Objects {
    pub client: Client,
    pub namespace: String,
}

impl Objects {
    /// Installs the CRDs of the Gateway API that tests need.
    pub async fn crds(&self) {
        self.install_crds(&CRDS).await;
    }

    /// Installs Gateway API CRDs, each given by its kind, plural and scope.
    pub async fn install_crds(&self, crds: &[(&str, &str, &str)]) {
        for &(kind, plural, scope) in crds {
            let any = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
            self.put(
                "/apis/apiextensions.k8s.io/v1/customresourcedefinitions",
                json!({
                    "metadata": {
                        "name": format!("{plural}.gateway.networking.k8s.io"),
                        "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"},
                    },
                    "spec": {
                        "group": "gateway.networking.k8s.io", "scope": scope,
                        "names": {"kind": kind, "plural": plural},
                        "versions": [{
                            "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": any},
                            "subresources": {"status": {}},
                        }],
                    },
                }),
            )
            .await;
        }
    }

    /// Sends a request and returns the response body.
    pub async fn send(&self, method: &str, path: &str, body: Value) -> kube::Result<String> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder().method(method).uri(path).header("content-type", kind);
        self.client.request_text(request.body(body.to_string().into_bytes()).unwrap()).await
    }

    /// Creates an object; one that is there already is left alone.
    pub async fn put(&self, path: &str, object: Value) {
        let give_up = Instant::now() + Duration::from_secs(30);
        loop {
            match self.send("POST", path, object.clone()).await {
                Ok(_) => return,
                Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => return,
                // A CRD is not served in the moment that it is created.
                Err(kube::Error::Api(status)) if status.code == 404 && Instant::now() < give_up => {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                Err(error) => panic!("{path}: {error}"),
            }
        }
    }

    /// The path of a resource in the namespace.
    pub fn folder(&self, plural: &str) -> String {
        let group = match plural {
            "services" | "secrets" | "configmaps" | "pods" => "/api/v1",
            "leases" => "/apis/coordination.k8s.io/v1",
            "ingresses" => "/apis/networking.k8s.io/v1",
            "endpointslices" => "/apis/discovery.k8s.io/v1",
            "gatewayparameters" | "routepolicies" => "/apis/meshgate.dev/v1alpha1",
            "xbackends" | "xbackendtrafficpolicies" | "xtelemetrypolicies" => {
                "/apis/gateway.networking.x-k8s.io/v1alpha1"
            }
            _ => "/apis/gateway.networking.k8s.io/v1",
        };
        format!("{group}/namespaces/{}/{plural}", self.namespace)
    }

    /// Creates an object in the namespace.
    pub async fn create(&self, plural: &str, name: &str, mut rest: Value) {
        let api_version = self.folder(plural);
        let version = api_version.trim_start_matches("/apis/").trim_start_matches("/api/");
        let version = version.split("/namespaces").next().unwrap();
        rest["apiVersion"] = version.into();
        rest["kind"] = match plural {
            "services" => "Service",
            "secrets" => "Secret",
            "configmaps" => "ConfigMap",
            "pods" => "Pod",
            "ingresses" => "Ingress",
            "gateways" => "Gateway",
            "gatewayparameters" => "GatewayParameters",
            "httproutes" => "HTTPRoute",
            "routepolicies" => "RoutePolicy",
            other => panic!("{other}"),
        }
        .into();
        rest["metadata"]["name"] = name.into();
        self.put(&self.folder(plural), rest).await;
    }

    /// Sets the rules of the reader's ClusterRole. They take effect shortly afterwards.
    pub async fn let_reader(&self, rules: Value) {
        const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1";
        let metadata = json!({"name": READER});
        self.put(&format!("{ROLES}/clusterroles"), json!({"metadata": metadata, "rules": []})).await;
        let group = "rbac.authorization.k8s.io";
        let binding = json!({
            "metadata": metadata,
            "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": READER},
            "subjects": [{"apiGroup": group, "kind": "User", "name": READER}],
        });
        self.put(&format!("{ROLES}/clusterrolebindings"), binding).await;
        self.send("PATCH", &format!("{ROLES}/clusterroles/{READER}"), json!({"rules": rules})).await.unwrap();
    }

    /// Does something for each number, several at a time.
    pub async fn many(&self, count: usize, each: impl AsyncFn(usize)) {
        iter(0..count).for_each_concurrent(16, |n| each(n)).await;
    }

    /// How many requests the API server has answered since its start, for a resource of the Gateway API.
    pub async fn answered(&self, resource: &str, verb: &str, code: u16) -> u64 {
        let metrics = self.client.request_text(http::Request::get("/metrics").body(Vec::new()).unwrap()).await.unwrap();
        let labels = [format!("resource=\"{resource}\""), format!("verb=\"{verb}\""), format!("code=\"{code}\"")];
        let lines = metrics.lines().filter(|line| line.starts_with("apiserver_request_total{"));
        let lines = lines.filter(|line| labels.iter().all(|label| line.contains(label)));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    /// Merges into an object.
    pub async fn merge(&self, plural: &str, name: &str, patch: Value) {
        self.send("PATCH", &format!("{}/{name}", self.folder(plural)), patch).await.unwrap();
    }

    /// Deletes an object.
    pub async fn delete(&self, plural: &str, name: &str) {
        self.send("DELETE", &format!("{}/{name}", self.folder(plural)), json!({})).await.unwrap();
    }

    /// Reads an object.
    pub async fn read(&self, plural: &str, name: &str) -> Value {
        let text = self.send("GET", &format!("{}/{name}", self.folder(plural)), Value::Null).await.unwrap();
        serde_json::from_str(&text).unwrap()
    }
}
