//! Nodes join a mesh over real sockets, with a fake token reviewer that the test controls.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use meshgate_identity::join::{JoinError, JoinService, Reviewer, join, serve};
use meshgate_identity::{
    Authorities, CaFiles, InstanceId, JoinTls, MeshCa, MeshTls, NodeCredentials, NodeIdentity, NodeKey, NodeName,
    Trust, TrustFile, pem,
};
use meshgate_runtime::drain::{self, DrainControl, Phase};
use meshgate_testkit::peer::{self, Running};
use meshgate_testkit::poll::{Poller, TIMEOUT, eventually};
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::support::MESHGATE;

/// The seed that every join returns. Nothing listens there.
const SEED: &str = "127.184.0.2:15443";

/// Knows tokens `token-<node>`, also behind what [`by_account`] writes.
struct ByName;

#[async_trait]
impl Reviewer for ByName {
    async fn review(&self, token: &str) -> Result<NodeName, JoinError> {
        let own = token.rsplit_once("/").map_or(token, |(_, own)| own);
        match own.strip_prefix("token-") {
            Some("unknown") => Err(JoinError::Unavailable("the API server is away".to_owned())),
            Some(node) => Ok(node.into()),
            None => Err(JoinError::Refused("not a token".to_owned())),
        }
    }
}

pub struct Reconciler {
    ca: MeshCa,
    pub address: SocketAddr,
    control: DrainControl,
    serving: JoinHandle<()>,
}

pub fn new_ca() -> MeshCa {
    let files = CaFiles::generate().unwrap();
    MeshCa::open(&files, &files.certificate, "test").unwrap()
}

pub async fn reconciler(ca: MeshCa) -> Reconciler {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (control, drain) = drain::channel();
    let seeds = || vec![SEED.parse().unwrap()];
    let joining = JoinService::new(ca.clone(), Arc::new(ByName), seeds, &mut Registry::default());
    let tls = JoinTls::server(ca.clone(), "reconciler-0".into()).unwrap();
    let serving = tokio::spawn(serve(listener, tls, joining, drain));
    Reconciler { ca, address, control, serving }
}

pub fn trust_of(ca: &MeshCa) -> TrustFile {
    let roots = ca.roots().iter().map(pem).collect();
    TrustFile { mesh_id: ca.mesh_id().to_owned(), roots, join: Vec::new(), seeds: Vec::new() }
}

async fn ask(address: SocketAddr, trust: &Trust, token: &str) -> Result<(NodeKey, NodeName, Vec<u8>), JoinError> {
    let key = NodeKey::generate().unwrap();
    let answer = join(address, trust, &key, token, InstanceId(1)).await?;
    assert_eq!(answer.seeds, [SEED.parse().unwrap()]);
    Ok((key, answer.node, answer.certificate.to_vec()))
}

#[tokio::test]
async fn a_node_gets_a_certificate_for_what_its_token_names() {
    let Reconciler { ca, address, control, serving } = reconciler(new_ca()).await;
    let (key, node, certificate) = ask(address, ca.trust(), "token-n1").await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let run = folder.path().join("run");
    assert!(NodeCredentials::read(&run).unwrap().is_none());
    let joined = NodeCredentials::new(&trust_of(&ca), &node, &certificate, &key, None).unwrap();
    joined.write(&run).unwrap();
    assert_eq!(fs::metadata(run.join("identity.json")).unwrap().mode() & 0o777, 0o600);
    let kept = NodeCredentials::read(&run).unwrap().unwrap();
    assert!(kept == joined);
    let identity = NodeIdentity::joined(&kept, InstanceId(2)).unwrap();
    let (certificate, signature) = identity.sign_with_certificate(b"x").unwrap();
    assert_eq!(ca.trust().verify_signed_by(&certificate, b"x", &signature).unwrap(), "n1".into());

    // Renewed: the same node and the same secret, another certificate.
    let (key, node, certificate) = ask(address, ca.trust(), "token-n1").await.unwrap();
    let renewed = NodeCredentials::new(&trust_of(&ca), &node, &certificate, &key, Some(&kept)).unwrap();
    assert_eq!(renewed.reset_secret(), kept.reset_secret());
    let before = identity.certificate_der();
    identity.replace(&renewed).unwrap();
    assert_ne!(identity.certificate_der(), before);
    assert!(identity.spent() < 0.1, "{}", identity.spent());
    let (key, node, certificate) = ask(address, ca.trust(), "token-n2").await.unwrap();
    let other = NodeCredentials::new(&trust_of(&ca), &node, &certificate, &key, None).unwrap();
    assert!(identity.replace(&other).unwrap_err().to_string().contains("n2"));

    // What belongs together by nobody's word but the asker's is not taken.
    let strange = NodeKey::generate().unwrap();
    let mixed = NodeCredentials::new(&trust_of(&ca), &node, &certificate, &strange, None).unwrap();
    assert!(NodeIdentity::joined(&mixed, InstanceId(3)).is_err(), "the key is another one");
    control.advance(Phase::Draining);
    serving.await.unwrap();
}

#[tokio::test]
async fn who_may_not_join_is_told_why() {
    let Reconciler { ca, address, control: _control, .. } = reconciler(new_ca()).await;
    let refused = |result: Result<_, JoinError>| match result.map(|(_, node, _): (NodeKey, NodeName, Vec<u8>)| node) {
        Err(JoinError::Refused(why)) => why,
        other => panic!("{other:?}"),
    };
    let unavailable = |result: Result<_, JoinError>| match result.map(|(_, node, _): (NodeKey, NodeName, Vec<u8>)| node)
    {
        Err(JoinError::Unavailable(why)) => why,
        other => panic!("{other:?}"),
    };
    assert!(refused(ask(address, ca.trust(), "nonsense").await).contains("not a token"));
    assert!(refused(ask(address, ca.trust(), "").await).contains("0 bytes"));
    assert!(refused(ask(address, ca.trust(), &"t".repeat(20_000)).await).contains("20000 bytes"));
    assert!(unavailable(ask(address, ca.trust(), "token-unknown").await).contains("away"));
    assert!(refused(ask(address, ca.trust(), "token-..%2f").await).contains("invalid name"));
    let key = NodeKey::generate().unwrap();
    let mut csr = key.signing_request().unwrap();
    *csr.last_mut().unwrap() ^= 1;
    assert!(ca.sign_request(&"n1".into(), &csr).is_err(), "signed by another key than it holds");
    assert!(ca.sign_request(&"n1".into(), b"nonsense").is_err());
}

#[tokio::test]
async fn a_token_is_shown_only_to_a_reconciler_of_the_mesh() {
    let Reconciler { ca, address, control: _control, .. } = reconciler(new_ca()).await;
    let stranger = new_ca();
    let error = ask(address, stranger.trust(), "token-n1").await.map(|_| ()).unwrap_err();
    assert!(matches!(error, JoinError::Unavailable(_)), "{error}");

    // A node's certificate, stolen perhaps, is none of a reconciler.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let tls = MeshTls::new(NodeIdentity::issue(&ca, "n1".into(), InstanceId(1)).unwrap()).unwrap();
    let thief = tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        tls.accept(stream).await.map(drop)
    });
    let error = ask(address, ca.trust(), "token-n1").await.map(|_| ()).unwrap_err();
    assert!(matches!(error, JoinError::Unavailable(_)), "{error}");
    assert!(thief.await.unwrap().is_err());
}

/// A gateway's process on a cluster of which only the mounted folders and the join port are there.
fn start_gateway(folder: &Path, join: SocketAddr) -> Running {
    start_gateway_as("n1", "127.184.0.1", folder, join)
}

pub fn start_gateway_as(node: &str, address: &str, folder: &Path, join: SocketAddr) -> Running {
    let root = folder.display();
    let text = format!(
        "roles: [gateway]\nrun: {root}/run\nstate: {root}/state\nthreads: 1\nadminAddress: {address}\n\
         kubernetes: {{trust: {root}/trust, token: {root}/token, join: '{join}'}}\n"
    );
    fs::write(folder.join("gateway.yaml"), text).unwrap();
    let log = fs::File::create(folder.join("log")).unwrap();
    let mut command = peer::command(&[], MESHGATE, &folder.join("gateway.yaml"));
    Running::start(command.args(["--node", node, "--address", address]), log)
}

async fn logged(folder: &Path, words: &str) {
    let log = || fs::read_to_string(folder.join("log")).unwrap_or_default();
    let poller = Poller::new(TIMEOUT);
    while !log().contains(words) {
        poller.pause(|| format!("the log says {words:?}\n{}", log())).await;
    }
}

/// A node's token as Kubernetes writes them, of the service account with this uid.
fn by_account(uid: &str, node: &str) -> String {
    let claims = serde_json::json!({"kubernetes.io": {"serviceaccount": {"uid": uid}}}).to_string();
    format!("head.{}./token-{node}\n", URL_SAFE_NO_PAD.encode(claims))
}

/// The mounted roots.
fn mount_roots(folder: &Path, ca: &MeshCa) {
    let roots: String = ca.roots().iter().map(pem).collect();
    fs::write(folder.join("trust/roots.pem"), roots).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_waits_joins_and_restarts_without_anybody() {
    let files = CaFiles::generate().unwrap();
    let ca = MeshCa::open(&files, &files.certificate, "test").unwrap();
    let Reconciler { ca, address, control: _control, serving } = reconciler(ca).await;
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let gateway = start_gateway(folder, address);
    logged(folder, "waiting for the ConfigMap meshgate-trust").await;
    fs::create_dir(folder.join("trust")).unwrap();
    fs::write(folder.join("trust/mesh_id"), ca.mesh_id()).unwrap();
    fs::write(folder.join("trust/roots.pem"), pem(ca.certificate())).unwrap();
    logged(folder, "is it mounted?").await;
    fs::write(folder.join("token"), "token-n2\n").unwrap();
    logged(folder, "the token belongs to node n2").await;
    fs::write(folder.join("token"), by_account("1", "n1")).unwrap();
    logged(folder, "started in").await;

    // The mesh gets another CA: the gateway believes it, then has a certificate of it.
    let (both, _) = Authorities::first(&files).step(Some("once"), &[]).unwrap().unwrap();
    ca.follow(&both).unwrap();
    mount_roots(folder, &ca);
    logged(folder, "updated the trusted roots").await;
    let (new, _) = both.step(Some("once"), &[]).unwrap().unwrap();
    ca.follow(&new).unwrap();
    mount_roots(folder, &ca);
    logged(folder, "node certificate renewed").await;
    let (new, _) = new.step(Some("once"), &[]).unwrap().unwrap();
    ca.follow(&new).unwrap();
    mount_roots(folder, &ca);
    let joined = NodeCredentials::read(&folder.join("run")).unwrap().unwrap();
    assert!(joined.is_known_to(&trust_of(&ca)), "by the new CA alone");

    // A whole change that it misses: at once there is one that it does not know.
    let mut last = new;
    for _ in 0..3 {
        last = last.step(Some("twice"), &[]).unwrap().unwrap().0;
        ca.follow(&last).unwrap();
    }
    mount_roots(folder, &ca);
    let renewed = || NodeCredentials::read(&folder.join("run")).unwrap().unwrap().is_known_to(&trust_of(&ca));
    eventually("the untrusted certificate is replaced", renewed).await;
    drop(gateway);

    serving.abort();
    fs::remove_dir_all(folder.join("trust")).unwrap();
    fs::remove_file(folder.join("token")).unwrap();
    let gateway = start_gateway(folder, address);
    logged(folder, "started in").await;
    drop(gateway);

    // meshgate was removed and is installed anew: what is on the disk may be long out of date.
    let Reconciler { ca: new, address, control: _new, .. } = reconciler(new_ca()).await;
    fs::write(folder.join("token"), by_account("2", "n1")).unwrap();
    let _gateway = start_gateway(folder, address);
    logged(folder, "waiting for the ConfigMap meshgate-trust").await;
    fs::create_dir(folder.join("trust")).unwrap();
    fs::write(folder.join("trust/mesh_id"), new.mesh_id()).unwrap();
    fs::write(folder.join("trust/roots.pem"), pem(new.certificate())).unwrap();
    logged(folder, "started in").await;
    assert_eq!(NodeCredentials::read(&folder.join("run")).unwrap().unwrap().mesh_id(), new.mesh_id());
}
