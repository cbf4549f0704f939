//! Tests a reconciler with a real directory and lease file. A fake replica applies its commits to a snapshot and
//! reports whether there are older peers.

#![allow(clippy::unwrap_used, reason = "an integration test")]

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use meshgate_api::Batch;
use meshgate_control::elect::{self, FileCandidate, KnownEpochs};
use meshgate_control::source::SourceConfig;
use meshgate_control::{LeaderHandle, ReconcileConfig, ReplicaView, SealingKeySource, start_with_keys};
use meshgate_core::compile::Settings;
use meshgate_core::intent::{ObjectKind, ObjectRef};
use meshgate_core::snapshot::{Key, Kind, Resource, SnapshotId};
use meshgate_identity::{InstanceId, KeyStore, RunDir};
use meshgate_runtime::drain::{self, DrainControl, Phase};
use meshgate_testkit::manifests::gateway;
use meshgate_testkit::poll::eventually;
use meshgate_wire::{Commit, Ed25519Signer, HeaderSigner, Snapshot, decode};
use tokio::sync::{mpsc, watch};

const SERVICE: &str = "\
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec: {ports: [{port: 80}]}
";

fn route(path: &str) -> String {
    format!(
        "\
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: cart, namespace: shop}}
spec:
  parentRefs: [{{name: web}}]
  rules:
  - matches: [{{path: {{type: PathPrefix, value: {path}}}}}]
    backendRefs: [{{name: cart, port: 80}}]
"
    )
}

/// Stands for the replica: applies commits, in order, to a snapshot. It may have an older peer, and a gateway that
/// lacks keys.
#[derive(Clone, Default)]
struct Applied(Arc<Mutex<(SnapshotId, Snapshot)>>, Arc<AtomicBool>, Arc<Mutex<Option<String>>>);

impl ReplicaView for Applied {
    fn held(&self) -> (SnapshotId, Snapshot) {
        self.0.lock().unwrap().clone()
    }
    fn head(&self) -> SnapshotId {
        self.0.lock().unwrap().0
    }
    fn newest(&self) -> SnapshotId {
        self.head()
    }
    fn peers_without(&self, _: u32) -> std::collections::BTreeSet<String> {
        self.has_older_peers().then(|| "node-old".to_owned()).into_iter().collect()
    }
    fn has_older_peers(&self) -> bool {
        self.1.load(Ordering::Relaxed)
    }
    fn gateway_without_keys(&self, _: SnapshotId) -> Option<String> {
        self.2.lock().unwrap().clone()
    }
}

impl Applied {
    fn apply(&self, commit: &Commit) {
        let mut held = self.0.lock().unwrap();
        assert_eq!(commit.base, held.0, "a commit starts from what is held");
        let next = held.1.apply(&commit.changes);
        assert_eq!(next.roots(), commit.head.roots(), "the head says what the changes lead to");
        *held = (commit.head.id(), next);
    }

    fn generation(&self, kind: Kind, name: &str) -> Option<u64> {
        let held = self.0.lock().unwrap();
        let leaf = held.1.get(&Key::new(kind, "shop", name))?;
        match decode(kind, &leaf.value).unwrap() {
            Resource::Route(route) => Some(route.generation),
            Resource::Gateway(gateway) => Some(gateway.generation),
            _ => None,
        }
    }
}

struct Running {
    leader: LeaderHandle,
    commits: mpsc::Receiver<Commit>,
    control: DrainControl,
    tasks: Vec<tokio::task::JoinHandle<anyhow::Result<()>>>,
}

/// Signs until it is told not to.
struct Moody(Ed25519Signer, Arc<AtomicBool>);

impl HeaderSigner for Moody {
    fn certificate(&self) -> &[u8] {
        self.0.certificate()
    }
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, String> {
        if self.1.load(Ordering::Relaxed) { Err("no hand to sign with".to_owned()) } else { self.0.sign(message) }
    }
}

fn reconciler(folder: &Path, instance: u64, applied: &Applied) -> Running {
    moody_reconciler(folder, instance, applied, &Arc::default())
}

fn moody_reconciler(folder: &Path, instance: u64, applied: &Applied, refuses: &Arc<AtomicBool>) -> Running {
    let refuses = Arc::clone(refuses);
    let (control, drain) = drain::channel();
    let (terms_sender, terms) = watch::channel(None);
    let candidate = FileCandidate {
        run: folder.join("run"),
        node: "node-a".into(),
        instance: InstanceId(instance),
        epochs: KnownEpochs::alone(0),
    };
    let (sender, commits) = mpsc::channel(8);
    let config = ReconcileConfig {
        settings: Settings::default(),
        mesh_id: "mesh".into(),
        source: SourceConfig::Directory { path: folder.join("source"), last_good: folder.join("run/last-good") },
        replica: Arc::new(applied.clone()),
        signer: Arc::new(move |_| {
            let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
            let signer = Ed25519Signer::from_pkcs8(key.serialized_der(), Bytes::from_static(b"certificate"));
            Ok(Box::new(Moody(signer?, Arc::clone(&refuses))) as Box<_>)
        }),
        keys: Arc::new(KeyStore::in_folder(folder.join("keys")).unwrap()),
        commits: sender,
    };
    let key_source = SealingKeySource::in_folder(&RunDir::open(folder.join("ca")).unwrap());
    let (leader, leading) = start_with_keys(config, Some(key_source), terms, drain.clone());
    let tasks = vec![tokio::spawn(elect::run(candidate, terms_sender, drain)), tokio::spawn(leading)];
    Running { leader, commits, control, tasks }
}

impl Running {
    /// The next commit, applied.
    async fn next(&mut self, applied: &Applied) -> Commit {
        let commit = tokio::time::timeout(Duration::from_secs(10), self.commits.recv()).await;
        let commit = commit.expect("a commit within 10 s").expect("the reconciler runs");
        applied.apply(&commit);
        commit
    }

    async fn quiet(&mut self) {
        assert!(self.commits.try_recv().is_err(), "nothing changed, so nothing is published");
    }

    async fn end(self) {
        self.control.advance(Phase::Cut);
        for task in self.tasks {
            task.await.unwrap().unwrap();
        }
    }
}

fn folders() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    for name in ["run", "source"] {
        fs::create_dir(folder.path().join(name)).unwrap();
    }
    for (name, text) in [("service", SERVICE), ("gateway", &gateway("shop", 8080, "")), ("route", &route("/cart"))] {
        write(folder.path(), name, text);
    }
    folder
}

fn write(folder: &Path, name: &str, text: &str) {
    // As editors and `kubectl` users do: a whole new file, renamed into place.
    let source = folder.join("source");
    fs::write(source.join(".new"), text).unwrap();
    fs::rename(source.join(".new"), source.join(format!("{name}.yaml"))).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_becomes_a_commit_and_bad_input_changes_nothing() {
    let folder = folders();
    let applied = Applied::default();
    let mut running = reconciler(folder.path(), 1, &applied);
    let first = running.next(&applied).await;
    assert_eq!(first.head.id(), SnapshotId { epoch: 1, rev: 1 });
    assert_eq!(applied.generation(Kind::HttpRoute, "cart"), Some(1));

    write(folder.path(), "route", &route("/basket"));
    let edit = running.next(&applied).await;
    assert_eq!(edit.changes.len(), 1, "one object changed, one resource travels");
    assert_eq!(applied.generation(Kind::HttpRoute, "cart"), Some(2));

    // A file that does not parse keeps its last good objects, and is reported.
    write(folder.path(), "route", "kind: HTTPRoute\n  broken: [");
    running.leader.read_now(None).await.unwrap();
    running.quiet().await;
    let findings = running.leader.book().findings();
    assert!(findings.iter().any(|finding| finding.origin.contains("route.yaml")), "{findings:?}");

    // A directory that can't be read is no empty one.
    let away = folder.path().join("away");
    fs::rename(folder.path().join("source"), &away).unwrap();
    assert!(running.leader.read_now(None).await.is_err());
    running.quiet().await;
    fs::rename(&away, folder.path().join("source")).unwrap();

    // A file that is gone is a deletion.
    fs::remove_file(folder.path().join("source/route.yaml")).unwrap();
    let gone = running.next(&applied).await;
    assert_eq!(gone.changes.len(), 1);
    assert!(gone.changes[0].value.is_none());
    running.leader.read_now(None).await.unwrap();
    assert!(!running.leader.book().knows(&ObjectRef::new(ObjectKind::HttpRoute, "shop", "cart")));
    running.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_goes_on_from_what_was_published() {
    let folder = folders();
    let applied = Applied::default();
    let mut first = reconciler(folder.path(), 1, &applied);
    first.next(&applied).await;
    write(folder.path(), "route", &route("/basket"));
    first.next(&applied).await;
    first.end().await;

    fs::remove_file(folder.path().join("source/service.yaml")).unwrap();
    let mut second = reconciler(folder.path(), 2, &applied);
    let takeover = second.next(&applied).await;
    assert_eq!(takeover.head.id(), SnapshotId { epoch: 2, rev: 3 }, "a new epoch, the next rev");
    let keys: Vec<String> = takeover.changes.iter().map(|change| change.key.to_string()).collect();
    assert!(keys.contains(&"Service shop/cart".to_owned()), "what went meanwhile is deleted: {keys:?}");
    assert!(!keys.iter().any(|key| key.starts_with("Gateway")), "what did not change does not travel: {keys:?}");
    assert_eq!(applied.generation(Kind::Gateway, "web"), Some(1), "generations survive");
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_keeps_the_objects_of_a_file_that_is_broken_by_then() {
    let folder = folders();
    let applied = Applied::default();
    let mut first = reconciler(folder.path(), 1, &applied);
    first.next(&applied).await;
    write(folder.path(), "route", "kind: HTTPRoute\n  broken: [");
    write(folder.path(), "service", &SERVICE.replace("port: 80", "port: eighty"));
    first.leader.read_now(None).await.unwrap();
    first.quiet().await;
    first.end().await;

    let mut second = reconciler(folder.path(), 2, &applied);
    let takeover = second.next(&applied).await;
    assert!(takeover.changes.is_empty(), "nothing is deleted: {:?}", takeover.changes);
    second.leader.read_now(None).await.unwrap();
    let findings = second.leader.book().findings();
    for file in ["route.yaml", "service.yaml"] {
        assert!(findings.iter().any(|finding| finding.origin.starts_with(file)), "{file}: {findings:?}");
    }
    // Once mended, it counts again.
    write(folder.path(), "route", &route("/basket"));
    assert_eq!(second.next(&applied).await.changes.len(), 1);
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_over_an_unmounted_source_publishes_nothing() {
    let folder = folders();
    let applied = Applied::default();
    let mut first = reconciler(folder.path(), 1, &applied);
    first.next(&applied).await;
    first.end().await;

    // What is left of a mount point: another directory, and empty.
    fs::rename(folder.path().join("source"), folder.path().join("away")).unwrap();
    fs::create_dir(folder.path().join("source")).unwrap();
    let second = reconciler(folder.path(), 2, &applied);
    let before = applied.held();
    eventually("the second reconciler leads", || second.leader.term().is_some()).await;
    assert!(second.leader.read_now(None).await.is_err());
    assert!(before == applied.held() && second.commits.is_empty(), "the mesh goes on with what it has");
    second.end().await;
}

/// A certificate with its private key, and the Secret `pair` that holds them.
fn secret(namespace: &str) -> (rcgen::CertifiedKey<rcgen::KeyPair>, String) {
    let pair = rcgen::generate_simple_self_signed(["shop.example".to_owned()]).unwrap();
    let indent = |pem: String| pem.lines().map(|line| format!("    {line}\n")).collect::<String>();
    let text = format!(
        "apiVersion: v1\nkind: Secret\ntype: kubernetes.io/tls\nmetadata: {{name: pair, namespace: {namespace}}}\n\
         stringData:\n  tls.crt: |\n{}  tls.key: |\n{}",
        indent(pair.cert.pem()),
        indent(pair.signing_key.serialize_pem())
    );
    (pair, text)
}

#[test]
fn a_private_key_is_held_while_somebody_refers_to_its_secret_and_may() {
    const GRANT: &str = "\
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: shop, namespace: vault}
spec:
  from: [{group: gateway.networking.k8s.io, kind: Gateway, namespace: shop}]
  to: [{group: \"\", kind: Secret}]
";
    let folder = folders();
    write(folder.path(), "secret", &secret("vault").1);
    let https = "{name: https, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: pair, namespace: vault}]}}";
    write(folder.path(), "gateway", &gateway("shop", 8080, https));
    let (path, last_good) = (folder.path().join("source"), folder.path().join("run/last-good"));
    let config = SourceConfig::Directory { path: path.clone(), last_good };
    let held = |batch: Batch| batch.keys.iter().map(|change| change.key.is_some()).collect::<Vec<_>>();

    let mut source = config.open().unwrap();
    assert!(held(source.first(Duration::ZERO).unwrap().unwrap()).is_empty(), "nobody may refer to it");
    write(folder.path(), "grant", GRANT);
    assert_eq!(held(source.read(true).unwrap()), [true]);
    fs::remove_file(path.join("grant.yaml")).unwrap();
    assert_eq!(held(source.read(true).unwrap()), [false]);
    // What can't be read any more is remembered as it was, by the next leader too.
    write(folder.path(), "secret", "kind: [");
    write(folder.path(), "grant", GRANT);
    assert_eq!(held(source.read(true).unwrap()), [true]);
    source.leave(Batch::default());
    let mut source = config.open().unwrap();
    assert_eq!(held(source.first(Duration::ZERO).unwrap().unwrap()), [true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_key_stays_out_of_what_is_published() {
    let folder = folders();
    let (pair, secret) = secret("shop");
    write(folder.path(), "secret", &secret);
    let https = "{name: https, port: 8443, protocol: HTTPS, tls: {certificateRefs: [{name: pair}]}}";
    write(folder.path(), "gateway", &gateway("shop", 8080, https));

    let applied = Applied::default();
    let mut running = reconciler(folder.path(), 1, &applied);
    let first = running.next(&applied).await;
    let certificate = Key::new(Kind::Certificate, "shop", "pair");
    assert!(first.changes.iter().any(|change| change.key == certificate), "it is served: {:?}", first.changes);
    // In PKCS#8, an elliptic curve's secret follows the version 1, the tag of an octet string and its length.
    let der = pair.signing_key.serialized_der();
    let secret_at = der.windows(4).position(|bytes| bytes == [0x02, 0x01, 0x01, 0x04]).unwrap() + 5;
    let needle = &der[secret_at..][..32];
    for change in &first.changes {
        let value = change.value.as_deref().unwrap_or_default();
        assert!(!value.windows(needle.len()).any(|window| window == needle), "{} holds the key", change.key);
    }
    // It is where it belongs: in the key store, for its owner only.
    let files: Vec<_> = fs::read_dir(folder.path().join("keys")).unwrap().map(Result::unwrap).collect();
    assert_eq!(files.len(), 1);
    let mode = std::os::unix::fs::PermissionsExt::mode(&files[0].metadata().unwrap().permissions());
    assert_eq!(mode & 0o777, 0o600);
    let stored = fs::read(files[0].path()).unwrap();
    assert!(stored.windows(needle.len()).any(|window| window == needle), "the needle is the key's");
    running.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finding_names_the_line_where_its_object_stands_now() {
    let folder = folders();
    let applied = Applied::default();
    let mut running = reconciler(folder.path(), 1, &applied);
    running.next(&applied).await;
    let cart = ObjectRef::new(ObjectKind::HttpRoute, "shop", "cart");
    let origins = |running: &Running| -> Vec<String> {
        running.leader.book().findings_of(&cart).into_iter().map(|finding| finding.origin).collect()
    };
    assert!(origins(&running).is_empty());

    let broken = route("/cart").replace("name: cart, port: 80", "name: nothing, port: 80");
    write(folder.path(), "route", &broken);
    running.next(&applied).await;
    running.leader.read_now(None).await.unwrap();
    assert_eq!(origins(&running), ["route.yaml:1"]);

    // The object stays the same; only its place is another.
    let service = SERVICE.replace("name: cart", "name: other");
    write(folder.path(), "route", &format!("{service}---\n{broken}"));
    running.next(&applied).await;
    running.leader.read_now(None).await.unwrap();
    // A document begins with its marker.
    let line = 1 + service.lines().count();
    assert_eq!(origins(&running), [format!("route.yaml:{line}")]);
    assert_eq!(running.leader.book().findings().len(), running.leader.book().findings_count());

    write(folder.path(), "route", &route("/cart"));
    running.next(&applied).await;
    running.leader.read_now(None).await.unwrap();
    assert!(origins(&running).is_empty());
    running.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_pass_found_is_kept_though_it_can_not_be_published() {
    let folder = folders();
    let (applied, refuses) = (Applied::default(), Arc::default());
    let mut running = moody_reconciler(folder.path(), 1, &applied, &refuses);
    let first = running.next(&applied).await.head.id();
    refuses.store(true, Ordering::Relaxed);
    write(folder.path(), "route", &route("/cart").replace("name: cart, port: 80", "name: nothing, port: 80"));
    write(folder.path(), "other", &SERVICE.replace("name: cart", "name: other"));
    for _ in 0..2 {
        assert!(running.leader.read_now(None).await.unwrap_err().contains("no hand"));
    }
    running.quiet().await;
    let codes = |running: &Running| -> Vec<_> { running.leader.book().findings().iter().map(|f| f.code).collect() };
    let cart = ObjectRef::new(ObjectKind::HttpRoute, "shop", "cart");
    let other = ObjectRef::new(ObjectKind::Service, "shop", "other");
    assert_eq!(codes(&running).iter().filter(|code| **code == "MG0503").count(), 1);
    let found = running.leader.book().findings_of(&cart);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(running.leader.book().knows(&other));
    assert_eq!(running.leader.book().changed(&cart).unwrap().head, first, "no head shows it yet");

    refuses.store(false, Ordering::Relaxed);
    let later = running.next(&applied).await.head.id();
    running.leader.read_now(None).await.unwrap();
    assert!(!codes(&running).contains(&"MG0503"));
    assert_eq!(running.leader.book().findings_of(&cart), found);
    assert_eq!(running.leader.book().changed(&cart).unwrap().head, later);
    assert_eq!(running.leader.book().changed(&other).unwrap().head, later);
    running.end().await;
}

fn secure_ingress() -> String {
    let made = rcgen::generate_simple_self_signed(["a.example".to_owned()]).unwrap();
    let (chain, key) = (made.cert.pem(), made.signing_key.serialize_pem());
    format!(
        "\
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {{name: class}}
spec: {{controller: meshgate.dev/ingress-controller}}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/tls
metadata: {{name: tls, namespace: shop}}
stringData: {{tls.crt: {chain:?}, tls.key: {key:?}}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{name: cart, namespace: shop}}
spec:
  ingressClassName: class
  tls: [{{hosts: [a.example], secretName: tls}}]
  defaultBackend: {{service: {{name: cart, port: {{number: 80}}}}}}
"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn older_versions_cannot_read_the_epoch_while_a_policy_restricts() {
    let (folder, applied) = (folders(), Applied::default());
    let policy = "{apiVersion: meshgate.dev/v1alpha1, kind: RoutePolicy, metadata: {name: office, namespace: shop},
        spec: {targetRefs: [{kind: Gateway, name: web}], addresses: {allow: [10.0.0.0/8]}}}";
    write(folder.path(), "policy", policy);
    let stored = || fs::read_to_string(folder.path().join("run/epoch")).unwrap();
    let until = async |start: &str| {
        eventually(&format!("the stored epoch starts with {start:?}"), || stored().starts_with(start)).await;
    };
    let mut first = reconciler(folder.path(), 1, &applied);
    first.next(&applied).await;
    until("1 needs-route-policies").await;
    first.end().await;

    let mut second = reconciler(folder.path(), 2, &applied);
    second.next(&applied).await;
    assert!(stored().starts_with("2 needs-route-policies"), "{}", stored());
    fs::remove_file(folder.path().join("source/policy.yaml")).unwrap();
    second.next(&applied).await;
    until("2\n").await;
    second.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_hosts_are_resources_while_every_peer_knows_them() {
    let (folder, applied, text) = (folders(), Applied::default(), secure_ingress());
    write(folder.path(), "ingress", &text);
    applied.1.store(true, Ordering::Relaxed);
    let mut running = reconciler(folder.path(), 1, &applied);
    for older in [true, false, true, false] {
        applied.1.store(older, Ordering::Relaxed);
        running.next(&applied).await;
        assert_eq!(applied.held().1.get(&Key::new(Kind::TlsHost, "shop", "class/a.example")).is_none(), older);
    }
    write(folder.path(), "ingress", &text.replace("[a.example]", "[a.example, b.example]"));
    let edit = running.next(&applied).await;
    assert_eq!(Vec::from_iter(edit.changes.iter().map(|change| &*change.key.name)), ["class/b.example"]);
    let book = running.leader.book().clone();
    running.end().await;
    let changed = book.changed(&ObjectRef::new(ObjectKind::Ingress, "shop", "cart"));
    assert_eq!(changed.unwrap().head, edit.head.id(), "who waits for the Ingress waits for its new host");
}

#[path = "reconcile/capture.rs"]
mod capture;
#[path = "reconcile/class_defaults.rs"]
mod class_defaults;
#[path = "reconcile/extensions.rs"]
mod extensions;
#[path = "reconcile/mistakes.rs"]
mod mistakes;
#[path = "reconcile/node_sets.rs"]
mod node_sets;
#[path = "reconcile/worlds.rs"]
mod worlds;
