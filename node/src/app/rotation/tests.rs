//! Tests of a rotation that one peer does not follow. They run on a paused clock, because a stall takes ten minutes.

use std::fs;
use std::time::UNIX_EPOCH;

use meshgate_config::{Config, Overrides};
use meshgate_control::elect::Term;
use meshgate_control::source::SourceConfig;
use meshgate_control::{ReconcileConfig, ReplicaView};
use meshgate_core::compile::Settings;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{CaFiles, InstanceId, KeyStore, NodeIdentity};
use meshgate_replica::gossip::Member;
use meshgate_runtime::drain::{self, DrainControl};
use meshgate_testkit::peer::directory_config;
use meshgate_wire::Snapshot;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::*;
use crate::app::node_metadata;

const HOUR: Duration = Duration::from_secs(3600);
const SOME_POLLS: Duration = Duration::from_secs(10);

/// The replica of a leader that publishes nothing.
struct EmptyReplica;

impl ReplicaView for EmptyReplica {
    fn held(&self) -> (SnapshotId, Snapshot) {
        Default::default()
    }

    fn head(&self) -> SnapshotId {
        SnapshotId::default()
    }

    fn newest(&self) -> SnapshotId {
        SnapshotId::default()
    }
}

/// A leader in directory mode, whose term and members the test sets. It publishes nothing.
pub(in crate::app) struct Mesh {
    pub run: RunDir,
    pub leader: LeaderHandle,
    pub members: watch::Sender<Arc<Members>>,
    pub drain: Drain,
    terms: watch::Sender<Option<Term>>,
    folder: tempfile::TempDir,
    _control: DrainControl,
}

impl Mesh {
    pub(in crate::app) fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let run = RunDir::open(folder.path().join("run")).unwrap();
        let members = watch::Sender::new(Arc::default());
        let terms = watch::Sender::new(Some(Term::fixed(1, HOUR)));
        let (_control, drain) = drain::channel();
        let config = ReconcileConfig {
            mesh_id: run.mesh_id().to_owned(),
            settings: Settings::default(),
            source: SourceConfig::Directory { path: folder.path().join("source"), last_good: run.path().join("good") },
            replica: Arc::new(EmptyReplica),
            signer: Arc::new(|_| anyhow::bail!("this leader has no session")),
            keys: Arc::new(KeyStore::open(&run, &"leader".into()).unwrap()),
            commits: mpsc::channel(1).0,
        };
        let (leader, _) = meshgate_control::start(config, terms.subscribe(), drain.clone());
        Mesh { run, leader, members, drain, terms, folder, _control }
    }

    /// A live member that trusts the present roots, and has the features of 0.2.0.
    pub(in crate::app) fn member(&self, node: &str) -> Member {
        let path = self.folder.path().join("peer.yaml");
        fs::write(&path, directory_config(self.folder.path(), 1, "state")).unwrap();
        let config = Config::load(&path, Overrides::default()).unwrap();
        let identity = NodeIdentity::issue(&self.run, node.into(), InstanceId::random()).unwrap();
        let facts = node_metadata::initial(&config, &identity);
        Member { facts, alive: true, last_change: std::time::Instant::now(), generation: 1 }
    }

    pub(in crate::app) fn set_members(&self, members: Vec<Member>) {
        self.members.send_replace(Arc::new(Members::of(members)));
    }

    /// The message of the leader's finding with this code.
    pub(in crate::app) fn finding(&self, code: &str) -> Option<String> {
        self.leader
            .book()
            .all_findings()
            .into_iter()
            .find(|finding| finding.code == code)
            .map(|finding| finding.message)
    }

    fn with_ca_expired_for(duration: Duration) -> Self {
        let mesh = Mesh::new();
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() - duration;
        let certificate = params.self_signed(&key).unwrap().pem();
        let files = CaFiles { mesh_id: mesh.run.mesh_id().to_owned(), key: key.serialize_pem(), certificate };
        let authorities = Authorities::first(&files);
        mesh.run.keep(&authorities).unwrap();
        mesh.run.as_ref().follow(&authorities).unwrap();
        mesh
    }

    /// Starts a rotation that the node `stuck` does not follow. Returns the old CA's fingerprint.
    fn rotate(&self) -> String {
        self.set_members(vec![self.member("stuck")]);
        fs::write(self.run.path().join("rotate-ca"), "once").unwrap();
        let rotation = Rotation {
            ca: self.run.as_ref().clone(),
            store: RotationStore::Folder(self.run.clone()),
            issuer: None,
            is_condition_removed: false,
            waiting_since: None,
            leader: Some(self.leader.clone()),
            members: self.members.subscribe(),
        };
        tokio::spawn(rotation.run(self.drain.clone()));
        self.run.trust().roots().remove(0)
    }

    fn state_of(&self, ca: &str) -> CaState {
        match self.run.trust().roots().iter().position(|root| root == ca) {
            Some(0) => CaState::Signing,
            Some(_) => CaState::Trusted,
            None => CaState::Untrusted,
        }
    }
}

#[derive(Debug, PartialEq)]
enum CaState {
    Signing,
    Trusted,
    Untrusted,
}

#[tokio::test(start_paused = true)]
async fn a_stalled_step_is_reported_until_the_peer_follows() {
    let mesh = Mesh::new();
    let old = mesh.rotate();
    sleep(STALL_TIME - SOME_POLLS).await;
    assert_eq!(mesh.finding("MG0511"), None);
    sleep(2 * SOME_POLLS).await;
    assert!(mesh.finding("MG0511").unwrap().ends_with("trust the new CA: stuck"));
    assert_eq!(mesh.state_of(&old), CaState::Signing, "no peer is left behind while the old CA is valid");

    mesh.set_members(vec![mesh.member("stuck")]);
    sleep(SOME_POLLS).await;
    assert_eq!(mesh.finding("MG0511"), None, "the next step has its own time");
    sleep(STALL_TIME).await;
    assert!(mesh.finding("MG0511").unwrap().ends_with("from the old CA: stuck"));
    assert_eq!(mesh.state_of(&old), CaState::Trusted);
}

#[tokio::test(start_paused = true)]
async fn each_stalled_step_goes_on_once_the_old_ca_has_expired() {
    let mesh = Mesh::with_ca_expired_for(HOUR);
    let old = mesh.rotate();
    sleep(STALL_TIME - SOME_POLLS).await;
    assert_eq!(mesh.state_of(&old), CaState::Signing);
    sleep(STALL_TIME).await;
    assert_eq!(mesh.state_of(&old), CaState::Trusted);
    sleep(2 * SOME_POLLS).await;
    assert_eq!(mesh.state_of(&old), CaState::Untrusted);
    assert_eq!(mesh.finding("MG0511"), None);
}

#[tokio::test(start_paused = true)]
async fn the_new_ca_signs_at_once_after_the_grace_period() {
    let mesh = Mesh::with_ca_expired_for(73 * HOUR);
    let old = mesh.rotate();
    sleep(SOME_POLLS).await;
    assert_eq!(mesh.state_of(&old), CaState::Trusted);
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_ends_the_term_does_not_count_as_a_stall() {
    let mesh = Mesh::new();
    mesh.rotate();
    sleep(SOME_POLLS).await;
    let stored = mesh.run.authorities().unwrap();
    fs::write(mesh.run.path().join("authorities.json"), "unreadable").unwrap();
    let term = mesh.terms.send_replace(None);
    sleep(STALL_TIME).await;

    mesh.run.keep(&stored).unwrap();
    mesh.terms.send_replace(term);
    sleep(SOME_POLLS).await;
    assert_eq!(mesh.finding("MG0511"), None);
    sleep(STALL_TIME).await;
    assert!(mesh.finding("MG0511").is_some());
}
