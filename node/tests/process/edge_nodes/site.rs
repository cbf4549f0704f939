//! A mesh whose class is limited to labeled nodes, and ways to see which keys its peers have and give out.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use futures_util::future::BoxFuture;
use meshgate_identity::{InstanceId, KeyHash, MeshTls, NodeIdentity, NodeName, RunDir};
use meshgate_proto::admin::ListFindingsRequest;
use meshgate_proto::admin::admin_client::AdminClient;
use meshgate_replica::replicate::{BoxedIo, Dialer, MeshRpcClient};
use meshgate_testkit::manifests;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

use crate::admin::{manifest, service};
use crate::peer::{HTTP, Peer};
use crate::support::{connect, eventually, exchange, pod};

pub const EDGE: &str = "node-restriction.kubernetes.io/edge";
const API_KEY: &str = "the-key-of-the-till";

pub struct Site {
    folder: tempfile::TempDir,
    /// The number of the reconciler. The gateways have the next two.
    first: u8,
    pub runtime: Runtime,
}

impl Site {
    /// The Gateway `web` has a certificate, and a route with sticky sessions that needs an API key.
    pub fn new(first: u8) -> Site {
        let site = Site { folder: tempfile::tempdir().unwrap(), first, runtime: Runtime::new().unwrap() };
        let tls = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let data = format!("tls.crt: {:?}, tls.key: {:?}", tls.cert.pem(), tls.signing_key.serialize_pem());
        let parameters = "group: meshgate.dev, kind: GatewayParameters";
        let class = format!(
            "spec: {{controllerName: meshgate.dev/gateway-controller, \
             parametersRef: {{{parameters}, name: class, namespace: default}}}}"
        );
        let gateway = format!(
            "spec: {{gatewayClassName: meshgate, infrastructure: {{parametersRef: {{{parameters}, name: own}}}}, \
             listeners: [{{name: http, port: {HTTP}, protocol: HTTP}}, \
             {{name: https, port: 18443, protocol: HTTPS, tls: {{certificateRefs: [{{name: tls}}]}}}}]}}"
        );
        let route = "spec: {parentRefs: [{name: web}], \
                     rules: [{backendRefs: [{name: app, port: 80}], sessionPersistence: {type: Cookie, cookie: {name: sticky}}}]}";
        let policy = "spec: {targetRefs: [{kind: HTTPRoute, name: app}], apiKeys: {secretRefs: [{name: keys}]}}";
        let mut objects = vec![
            manifest("GatewayClass", "meshgate", &class),
            manifest("Gateway", "web", &gateway),
            manifest("Secret", "tls", &format!("type: kubernetes.io/tls, stringData: {{{data}}}")),
            manifest("Secret", "keys", &format!("stringData: {{till: {API_KEY}}}")),
            manifest("HTTPRoute", "app", route),
            manifest("RoutePolicy", "keys", policy),
        ];
        objects.extend(service("app", pod(&format!("127.{first}.200.1:0"), "app")));
        site.declare("all", &objects);
        site.select("class", &format!("{EDGE}: 'true'"));
        site.select("own", "");
        site.label(&[first + 1]);
        site
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn declare(&self, file: &str, objects: &[String]) {
        manifests::write(self.path(), file, &manifests::join(objects));
    }

    /// Writes the parameters `class` or `own`.
    pub fn select(&self, name: &str, labels: &str) {
        let spec = format!("spec: {{nodeSelector: {{matchLabels: {{{labels}}}}}}}");
        self.declare(name, &[manifest("GatewayParameters", name, &spec)]);
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.path().join("new"), text).unwrap();
        fs::rename(self.path().join("new"), self.path().join(file)).unwrap();
    }

    pub fn label(&self, members: &[u8]) {
        let lines = Vec::from_iter(members.iter().map(|number| format!("n{number} {EDGE}=true")));
        self.write("source/node-labels", &lines.join("\n"));
    }

    pub fn start(&self, number: u8) -> Peer {
        let role = if number == self.first { "reconciler" } else { "gateway" };
        let seeds = Vec::from_iter((self.first..self.first + 3).filter(|seed| *seed != number));
        let peer = Peer::start(self.path(), number, &["env"], &format!("roles: [{role}]\nseeds: {seeds:?}\n"));
        peer.eventually("the peer is ready", || peer.is_ready());
        peer
    }

    pub fn eventually(&self, what: &str, holds: impl FnMut() -> bool) {
        eventually(self.path(), what, holds);
    }

    /// The keys in a node's run folder.
    pub fn keys(&self, number: u8) -> BTreeSet<KeyHash> {
        let files = fs::read_dir(self.path().join(format!("run/keys/n{number}"))).unwrap();
        let hash = |name: String| std::array::from_fn(|at| u8::from_str_radix(&name[2 * at..][..2], 16).unwrap());
        files.map(|file| hash(file.unwrap().file_name().into_string().unwrap())).collect()
    }

    /// Those of `keys` that one peer gives to the node of another.
    pub fn given(&self, by: u8, to: u8, keys: &BTreeSet<KeyHash>) -> BTreeSet<KeyHash> {
        let name = |number: u8| NodeName::from(format!("n{number}").as_str());
        let run = RunDir::open(self.path().join("run")).unwrap();
        let identity = NodeIdentity::issue(&run, name(to), InstanceId::random()).unwrap();
        let client = MeshRpcClient::new(Arc::new(TlsDialer(MeshTls::new(identity).unwrap())));
        let address = SocketAddr::from(([127, by, 0, 1], 15_444));
        let hashes = Vec::from_iter(keys.iter().copied());
        let mut fetched = None;
        self.eventually("the peer responds", || {
            fetched = self.runtime.block_on(client.fetch_keys(&name(by), address, &hashes)).ok();
            fetched.is_some()
        });
        fetched.unwrap().into_iter().map(|(hash, _)| hash).collect()
    }

    pub fn admin(&self, number: u8) -> Channel {
        let socket = format!("unix://{}/run/admin-n{number}.sock", self.path().display());
        self.runtime.block_on(Endpoint::from_shared(socket).unwrap().connect()).unwrap()
    }

    pub fn wait_for_finding(&self, code: &str, text: &str) {
        let mut client = AdminClient::new(self.admin(self.first));
        self.eventually(code, || {
            let listed = self.runtime.block_on(client.list_findings(ListFindingsRequest::default()));
            listed.is_ok_and(|it| it.get_ref().findings.iter().any(|it| it.code == code && it.message.contains(text)))
        });
    }
}

struct TlsDialer(MeshTls);

impl Dialer for TlsDialer {
    fn dial(&self, node: &NodeName, address: SocketAddr) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let tls = self.0.clone();
        let node = node.clone();
        Box::pin(async move {
            let (stream, _) = tls.dial(Some(&node), address, None).await.map_err(io::Error::other)?;
            Ok(Box::new(stream) as BoxedIo)
        })
    }
}

/// The response of a node, or nothing if it does not listen.
pub fn request(number: u8, headers: &str) -> String {
    let stream = connect(&format!("127.{number}.1.1:{HTTP}"));
    stream.and_then(|it| exchange(it, "/", &format!("x-api-key: {API_KEY}\r\n{headers}"))).unwrap_or_default()
}

pub fn serves(number: u8) -> bool {
    request(number, "").starts_with("HTTP/1.1 200")
}

/// Runs `work` beside steady requests, none of which may fail.
pub fn under_load(number: u8, work: impl FnOnce()) {
    let is_over = Arc::new(AtomicBool::new(false));
    let should_stop = Arc::clone(&is_over);
    let load = thread::spawn(move || {
        while !should_stop.load(Ordering::Relaxed) {
            let response = request(number, "");
            assert!(response.starts_with("HTTP/1.1 200") && response.contains("sticky="), "{response}");
            thread::sleep(Duration::from_millis(5));
        }
    });
    work();
    is_over.store(true, Ordering::Relaxed);
    load.join().unwrap();
}
