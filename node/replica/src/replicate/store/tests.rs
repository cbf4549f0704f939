//! Tests of the state folder: the small files, loading, and the alarm.

use std::collections::BTreeSet;

use meshgate_core::snapshot::{Digest, Key, Kind, SnapshotHeader, SnapshotId};
use meshgate_wire::{Ed25519Signer, LeafChange};

use super::small_files;
use super::*;

fn pair(name: &str) -> ResourceFingerprint {
    (Key::new(Kind::Service, "shop", name), Digest([7; 32]))
}

#[test]
fn the_fence_is_read_back_and_half_of_it_is_none() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(small_files::read_fence(dir.path()), 0);
    small_files::write_fence(dir.path(), 7).unwrap();
    assert_eq!(small_files::read_fence(dir.path()), 7);
    let path = dir.path().join("fence");
    let mut content = std::fs::read(&path).unwrap();
    content[7] ^= 1;
    std::fs::write(&path, content).unwrap();
    assert_eq!(small_files::read_fence(dir.path()), 0);
}

#[test]
fn the_quarantine_is_not_for_another_executable() {
    let dir = tempfile::tempdir().unwrap();
    small_files::write_quarantine(dir.path(), &BTreeSet::from([pair("b")])).unwrap();
    assert_eq!(small_files::read_quarantine(dir.path()), BTreeSet::from([pair("b")]));
    let mut content = small_files::read(&dir.path().join("quarantine")).unwrap().unwrap();
    content[0] ^= 1;
    small_files::replace(dir.path(), "quarantine", &content, false).unwrap();
    assert_eq!(small_files::read_quarantine(dir.path()), BTreeSet::new());
}

/// A verifier that trusts one key.
struct SingleKeyVerifier(Vec<u8>);

impl LeaderVerifier for SingleKeyVerifier {
    fn leader_key(&self, _: &[u8], _: &str) -> Result<meshgate_wire::LeaderKey, String> {
        Ok(meshgate_wire::LeaderKey { epoch: 3, public_key: self.0.clone(), node: "a".to_owned() })
    }
}

fn signer(seed: [u8; 32]) -> Ed25519Signer {
    // RFC 8410's wrapping of an ed25519 seed.
    let mut key = vec![0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];
    key.extend(seed);
    Ed25519Signer::from_pkcs8(&key, Bytes::from_static(b"certificate")).unwrap()
}

/// Stores one more Service, in revision `rev` of epoch 3.
async fn store_one(store: &Store, before: &Snapshot, rev: u64, name: &str, signer: &Ed25519Signer) -> Snapshot {
    let changes = vec![LeafChange { key: pair(name).0, value: Some(Bytes::from_static(b"value")) }];
    let snapshot = before.apply(&changes);
    let (routes_root, endpoints_root) = snapshot.roots();
    let id = |rev| SnapshotId { epoch: 3, rev };
    let head = SnapshotHeader { mesh_id: "mesh-1".to_owned(), id: id(rev), routes_root, endpoints_root };
    let base = if rev == 1 { SnapshotId::default() } else { id(rev - 1) };
    let commit = Commit { head: meshgate_wire::sign(&head, signer).unwrap(), base, changes };
    store.append(Arc::new(commit), snapshot.clone());
    store.close().await;
    snapshot
}

#[tokio::test]
async fn what_is_under_a_head_that_is_believed_need_not_be_by_anybody_who_is() {
    let (dir, old, new) = (tempfile::tempdir().unwrap(), signer([1; 32]), signer([2; 32]));
    let (store, _) = Store::open(dir.path(), "mesh-1", &NoLeader, &Handover::default());
    let first = store_one(&store, &Snapshot::default(), 1, "a", &old).await;
    let verifier = SingleKeyVerifier(new.public_key().to_vec());
    assert!(
        Store::open(dir.path(), "mesh-1", &verifier, &Handover::default()).1.state.is_none(),
        "all of it is by the old one"
    );
    let second = store_one(&store, &first, 2, "b", &new).await;
    let (_, loaded) = Store::open(dir.path(), "mesh-1", &verifier, &Handover::default());
    assert_eq!(loaded.state.unwrap().1.roots(), second.roots());
    assert_eq!(loaded.damaged, 0);
}

#[tokio::test]
async fn a_folder_of_version_1_is_read() {
    use crate::golden::frozen;
    let mut seed = [0; 32];
    seed.iter_mut().zip(1..).for_each(|(byte, n)| *byte = n);
    let signer = signer(seed);
    let verifier = SingleKeyVerifier(signer.public_key().to_vec());
    let (written, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (store, _) = Store::open(written.path(), "mesh-1", &verifier, &Handover::default());
    store.set_last_good(LastGoodVersions::from([(pair("a").0, Bytes::from_static(b"old"))]));
    store.fence(4).await;
    let first = store_one(&store, &Snapshot::default(), 1, "a", &signer).await;
    let snapshot = store_one(&store, &first, 2, "b", &signer).await;
    for name in ["fence", "serving", "base-00000000000000000001", "log-00000000000000000001"] {
        let now = std::fs::read(written.path().join(name)).unwrap();
        std::fs::write(dir.path().join(name), frozen("state", name, &now)).unwrap();
    }
    let (_, loaded) = Store::open(dir.path(), "mesh-1", &verifier, &Handover::default());
    let (head, found) = loaded.state.unwrap();
    assert_eq!((head.id().rev, found.roots(), loaded.fence), (2, snapshot.roots(), 4));
    assert_eq!(loaded.last_good[&pair("a").0], "old");
    assert_eq!(loaded.damaged, 0);
}

struct NoLeader;

impl LeaderVerifier for NoLeader {
    fn leader_key(&self, _: &[u8], _: &str) -> Result<meshgate_wire::LeaderKey, String> {
        Err("nobody leads".to_owned())
    }
}

#[tokio::test]
async fn the_alarm_of_a_late_fence_ends_with_the_next_write() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(dir.path(), "mesh", &NoLeader, &Handover::default());
    store.shared.report(Some("epoch 2 is not on disk".to_owned()));
    store.fence(3).await;
    assert_eq!(*store.failed().borrow(), None);
    assert_eq!(small_files::read_fence(dir.path()), 3);
}

#[tokio::test]
async fn a_fence_that_found_no_room_in_the_queue_is_written_with_the_next() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(dir.path(), "mesh", &NoLeader, &Handover::default());
    store.shared.fence.store(9, Ordering::Release);
    store.fence(8).await;
    assert_eq!(small_files::read_fence(dir.path()), 9);
}

#[tokio::test]
async fn a_dead_thread_raises_the_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, _) = Store::open(dir.path(), "mesh", &NoLeader, &Handover::default());
    let alarm = AlarmOnPanic(Arc::clone(&store.shared));
    let died = std::thread::spawn(move || {
        let _alarm = alarm;
        panic!("on purpose");
    });
    assert!(died.join().is_err());
    assert_eq!(store.failed().borrow().as_deref(), Some(DEAD));
    store.shared.report(None);
    store.queue = sync_channel(1).0;
    store.fence(3).await;
    assert!(store.failed().borrow().is_some());
}

#[tokio::test]
#[allow(clippy::await_holding_lock, reason = "the lock stands for a disk that hangs")]
async fn a_write_that_hangs_raises_the_alarm_until_one_is_in_time() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(dir.path(), "mesh", &NoLeader, &Handover::default());
    let mut failed = store.failed();
    // After this the writer thread is running and idle.
    store.fence(1).await;
    {
        // Holding this lock blocks the thread when it reads the state for a new base.
        let _held = store.shared.latest.lock();
        assert!(store.queue.send(Command::Close(oneshot::channel().0)).is_ok());
        let alarm = tokio::time::timeout(Duration::from_secs(30), failed.wait_for(Option::is_some));
        tokio::select! {
            () = store.watch_writes() => {}
            raised = alarm => drop(raised),
        }
        assert!(failed.borrow().as_deref().is_some_and(|why| why.contains("slow")), "{failed:?}");
    }
    tokio::time::timeout(Duration::from_secs(10), failed.wait_for(Option::is_none)).await.unwrap().unwrap();
}
