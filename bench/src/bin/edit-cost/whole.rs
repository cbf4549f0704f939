//! Measures the total cost of an edit: the real reconciler on a watched directory, then the real replica with its state
//! folder. Each runs alone in this process.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use meshgate_control::elect::Term;
use meshgate_control::source::SourceConfig;
use meshgate_control::{ReconcileConfig, ReplicaView};
use meshgate_core::compile::Settings;
use meshgate_core::snapshot::SnapshotId;
use meshgate_identity::{EpochSigner, InstanceId, KeyStore, LeaderKey, MeshVerifier, NodeName, RunDir};
use meshgate_proto::replication as pb;
use meshgate_replica::replicate::{
    self, BoxedIo, Dialer, ForwardError, ForwardHandler, KeyEnsurer, KeyLookup, LiveReport, ReplicaConfig,
};
use meshgate_runtime::drain::{self, Phase};
use meshgate_wire::{Commit, Snapshot};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, watch};

use crate::cpu::{self, Line};
use crate::manifests::{self, Size};

/// Time allowed for the background work that an edit triggers.
const SETTLE: Duration = Duration::from_millis(15);
/// Timeout for a commit, including the first.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A term that outlasts the measurement.
const TERM: Duration = Duration::from_secs(3600);

/// A stand-in for the leader's replica that applies every published commit.
#[derive(Default)]
struct Published(Mutex<(SnapshotId, Snapshot)>);

impl Published {
    fn take(&self, commit: &Commit) {
        let mut held = self.0.lock();
        *held = (commit.head.id(), held.1.apply(&commit.changes));
    }
}

impl ReplicaView for Published {
    fn held(&self) -> (SnapshotId, Snapshot) {
        self.0.lock().clone()
    }

    fn head(&self) -> SnapshotId {
        self.0.lock().0
    }

    fn newest(&self) -> SnapshotId {
        self.head()
    }
}

/// A stub for the dependencies of a replica that has no other peers.
struct NoPeers;

impl Dialer for NoPeers {
    fn dial(&self, _: &NodeName, _: std::net::SocketAddr) -> BoxFuture<'static, std::io::Result<BoxedIo>> {
        Box::pin(async { Err(std::io::ErrorKind::NotConnected.into()) })
    }
}

#[async_trait]
impl KeyEnsurer for NoPeers {
    async fn ensure(&self, hashes: &[[u8; 32]], _: Option<&NodeName>) -> Vec<[u8; 32]> {
        hashes.to_vec()
    }

    fn release(&self, _: &BTreeSet<[u8; 32]>) {}
}

impl KeyLookup for NoPeers {
    fn lookup(&self, _: &NodeName, _: &[u8; 32]) -> Option<Bytes> {
        None
    }
}

impl ForwardHandler for NoPeers {
    fn forward(&self, _: &NodeName, _: &str, _: Bytes) -> BoxFuture<'static, Result<Bytes, ForwardError>> {
        Box::pin(async { Err(ForwardError::Unavailable("alone".to_owned())) })
    }
}

/// Returns the process's CPU time during `work` and the background work that it triggers. With `others_only`, this
/// thread's share is excluded.
async fn cost<T>(others_only: bool, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<(T, Duration)> {
    let (process, own) = (cpu::process(), cpu::thread());
    let result = work.await?;
    tokio::time::sleep(SETTLE).await;
    let mine = if others_only { cpu::thread().saturating_sub(own) } else { Duration::ZERO };
    Ok((result, cpu::process().saturating_sub(process).saturating_sub(mine)))
}

/// Runs the reconciler on the manifests. Returns the cost of each edit and the encoded commits.
///
/// # Errors
/// A file can't be written, or nothing is published.
pub async fn leader(folder: &Path, size: Size, edits: u32) -> anyhow::Result<(Line, Vec<Bytes>)> {
    let run = RunDir::open(folder.join("run"))?;
    let (published, manifests) = (Arc::new(Published::default()), folder.join("manifests"));
    let (control, drain) = drain::channel();
    let (commits, mut made) = mpsc::channel(16);
    let config = ReconcileConfig {
        settings: Settings::default(),
        mesh_id: run.mesh_id().to_owned(),
        source: SourceConfig::Directory { path: manifests.clone(), last_good: folder.join("last-good") },
        replica: published.clone(),
        keys: Arc::new(KeyStore::in_folder(folder.join("keys"))?),
        signer: Arc::new(move |epoch| {
            let key = LeaderKey::issue(&run, &"n0".into(), epoch)?;
            Ok(Box::new(EpochSigner(key, run.trust().clone())) as Box<_>)
        }),
        commits,
    };
    let (terms, receiver) = watch::channel(Some(Term::fixed(1, TERM)));
    let (handle, running) = meshgate_control::start(config, receiver, drain.clone());
    let running = tokio::spawn(running);
    let mut next = async || {
        let commit: Commit = tokio::time::timeout(TIMEOUT, made.recv()).await?.context("the session ended")?;
        published.take(&commit);
        anyhow::Ok(Bytes::from(commit.to_proto().encode_to_vec()))
    };
    let mut line = Line::new("source to signed head");
    let (first, scratch) = cost(true, next()).await?;
    line.scratch = scratch;
    let mut all = vec![first];
    for number in 1..=edits {
        let edit = async {
            // The stage measurements have already made the first `edits` edits.
            manifests::edit(&manifests, size, edits + number)?;
            next().await
        };
        let (bytes, time) = cost(true, edit).await?;
        line.add(time);
        all.push(bytes);
    }
    control.advance(Phase::Cut);
    drop((handle, terms));
    running.await??;
    Ok((line, all))
}

/// Feeds commits to a replica. Returns the cost of each, from the message to the disk.
///
/// # Errors
/// A commit is refused.
pub async fn peer(folder: &Path, commits: &[Bytes]) -> anyhow::Result<Line> {
    let run = RunDir::open(folder.join("run"))?;
    let alone = Arc::new(NoPeers);
    let config = ReplicaConfig {
        node: "n0".into(),
        place: Default::default(),
        instance: InstanceId(1),
        mesh_id: run.mesh_id().to_owned(),
        state_dir: folder.join("state"),
        marker_dir: folder.join("run/applying"),
        verifier: Arc::new(MeshVerifier::new(run.trust().clone())),
        key_ensurer: alone.clone(),
        key_lookup: alone.clone(),
        forward: alone.clone(),
        dialer: alone,
        view: watch::channel(Arc::default()).1,
        live: watch::channel(LiveReport::always()).1,
    };
    let (control, drain) = drain::channel();
    let (mut handles, tasks) = replicate::start(config, &mut Default::default());
    let running = tokio::spawn(tasks.replica.run(drain.clone()));
    let mut line = Line::new("message to table and disk");
    for (number, bytes) in commits.iter().enumerate() {
        let apply = async {
            let commit = Commit::from_proto(pb::Delta::decode(bytes.clone())?)?;
            let head = commit.head.id();
            handles.commits.send(commit).await?;
            let there =
                handles.applied.wait_for(|applied| applied.as_ref().is_some_and(|applied| applied.id() == head));
            tokio::time::timeout(TIMEOUT, there).await??;
            anyhow::Ok(())
        };
        let ((), time) = cost(false, apply).await?;
        match number {
            0 => {
                line.scratch = time;
            }
            _ => line.add(time),
        }
    }
    control.advance(Phase::Cut);
    running.await?;
    Ok(line)
}
