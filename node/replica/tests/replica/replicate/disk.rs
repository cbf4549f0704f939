//! Tests of the state folder: the state survives a restart, and disk failures do not stop serving.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use meshgate_core::snapshot::{HttpMatch, Key, Kind, PathMatch, Resource, Route, Rule, SnapshotId};
use meshgate_replica::replicate::Origin;
use meshgate_testkit::poll::{Poller, within};
use meshgate_wire::{LeafChange, encode};
use tempfile::tempdir;

use super::harness::{Leader, Peer, WAIT, put};

fn files(dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with(prefix))
        .collect();
    files.sort();
    files
}

fn truncate(path: &Path, by: u64) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    file.set_len(file.metadata().unwrap().len() - by).unwrap();
}

async fn commit(peer: &Peer, history: &mut Leader, rounds: usize, size: usize) {
    for round in 0..rounds {
        peer.handles.commits.send(history.commit(vec![put(&format!("s{}", round % 7), size)])).await.unwrap();
        peer.reaches(history.id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_serves_from_disk() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    commit(&peer, &mut history, 30, 100).await;
    peer.stop().await;
    let peer = Peer::start("a", dir.path()).await;
    let applied = peer.handles.applied.borrow().clone().unwrap();
    assert_eq!((applied.id(), applied.origin), (history.id, Origin::Disk));
    assert_eq!(applied.snapshot.roots(), history.snapshot.roots());
    peer.shows("meshgate_config_bootstrap_total{source=\"disk\"} 1").await;
    // And goes on from there.
    commit(&peer, &mut history, 3, 100).await;
    peer.stop().await;
    let peer = Peer::start("a", dir.path()).await;
    assert_eq!(peer.head(), history.id);
    assert_eq!(files(&dir.path().join("applying/a"), "suspects"), Vec::<PathBuf>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_log_loses_only_its_tail() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    commit(&peer, &mut history, 5, 100).await;
    let before = history.id;
    let state = history.snapshot.clone();
    commit(&peer, &mut history, 1, 100).await;
    peer.stop().await;
    truncate(files(&dir.path().join("a"), "log-").last().unwrap(), 1);
    let peer = Peer::start("a", dir.path()).await;
    assert_eq!(peer.head(), before);
    peer.shows("meshgate_config_rejected_total{reason=\"disk\"} 1").await;
    let mut other = Leader { id: before, snapshot: state, ..Leader::new(2) };
    commit(&peer, &mut other, 2, 100).await;
    peer.stop().await;
    let peer = Peer::start("a", dir.path()).await;
    assert_eq!(peer.head(), other.id);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_base_falls_back_to_the_generation_before() {
    let dir = tempdir().unwrap();
    let folder = dir.path().join("a");
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    // The test needs two compactions, each of a log over 4 MiB. A writer that lags puts several commits in one base.
    let deadline = Poller::new(WAIT);
    commit(&peer, &mut history, 12, 1_000_000).await;
    while files(&folder, "base-").len() < 3 {
        commit(&peer, &mut history, 1, 1_000_000).await;
        deadline.pause(|| "two compactions".to_owned()).await;
    }
    peer.stop().await;
    let bases = files(&folder, "base-");
    assert!(bases.len() >= 3, "{bases:?}");
    truncate(bases.last().unwrap(), 1);
    let peer = Peer::start("a", dir.path()).await;
    let fallen_back = peer.head();
    peer.shows("meshgate_config_rejected_total{reason=\"disk\"} 1").await;
    assert!(fallen_back > SnapshotId { epoch: 1, rev: 4 } && fallen_back <= history.id, "{fallen_back}");
    peer.stop().await;
    // A new generation was written from what was found.
    assert!(files(&folder, "base-").last() > bases.last());
    assert!(files(&folder, "base-").len() <= 3);
    let peer = Peer::start("a", dir.path()).await;
    assert_eq!(peer.head(), fallen_back);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_flipped_byte_of_any_file_is_counted_and_never_served() {
    let dir = tempdir().unwrap();
    let folder = dir.path().join("a");
    let mut history = Leader::new(1);
    for name in ["fence", "log-", "base-"] {
        let peer = Peer::start("a", dir.path()).await;
        commit(&peer, &mut history, 2, 100).await;
        peer.stop().await;
        let file = files(&folder, name).pop().unwrap();
        let mut content = fs::read(&file).unwrap();
        let middle = content.len() / 2;
        content[middle] ^= 1;
        fs::write(&file, content).unwrap();
        let peer = Peer::start("a", dir.path()).await;
        peer.shows("meshgate_config_rejected_total{reason=\"disk\"} 1").await;
        // What is missing comes from another peer; here the same commits again.
        let held = peer.handles.applied.borrow().clone();
        let (id, snapshot) = held.map(|held| (held.id(), held.snapshot.clone())).unwrap_or_default();
        history = Leader { id, snapshot, ..Leader::new(history.epoch + 1) };
        commit(&peer, &mut history, 1, 100).await;
        peer.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_held_back_goes_on_serving_its_previous_version_after_a_restart() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    let good = super::https([7; 32], true).pop().unwrap();
    let bad = LeafChange { value: Some(Bytes::from_static(&[0xff])), ..good.clone() };
    let worse = LeafChange { value: Some(Bytes::from_static(&[0xff, 0xff])), ..good.clone() };
    for change in [good.clone(), bad, worse] {
        peer.handles.commits.send(history.commit(vec![change])).await.unwrap();
        peer.reaches(history.id).await;
    }
    peer.stop().await;
    let binds = |peer: &Peer| peer.handles.table.load().binds().len();
    for _ in 0..2 {
        let peer = Peer::start("a", dir.path()).await;
        assert_eq!((peer.head(), binds(&peer)), (history.id, 1));
        assert_eq!(peer.handles.applied.borrow().as_ref().unwrap().held.len(), 1);
        peer.stop().await;
    }
    // Once it is gone, so is the old version.
    let peer = Peer::start("a", dir.path()).await;
    let gone = LeafChange { value: None, ..good };
    peer.handles.commits.send(history.commit(vec![gone])).await.unwrap();
    peer.reaches(history.id).await;
    assert_eq!(binds(&peer), 0);
    peer.stop().await;
    assert_eq!(binds(&Peer::start("a", dir.path()).await), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_changes_leave_what_serves_for_a_resource_that_is_held_back() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    let key = Key::new(Kind::HttpRoute, "shop", "cart");
    let route = |expression: &str| {
        let path = PathMatch::Regex(expression.to_owned());
        let matches = vec![HttpMatch { path, method: None, headers: vec![], query: vec![] }];
        let (filters, backends, timeouts) = Default::default();
        let (name, host, retry, session) = Default::default();
        let rule = Rule { name, matches, host, filters, backends, timeouts, retry, session, broken: false };
        let route = Route {
            generation: 1,
            created: None,
            attachments: vec![],
            rules: vec![rule],
            needs: vec![],
            policies: vec![],
        };
        LeafChange { key: key.clone(), value: Some(encode(&Resource::Route(route))) }
    };
    for change in [route("/cart.*"), route("/cart("), put("other", 1), put("other", 2)] {
        peer.handles.commits.send(history.commit(vec![change])).await.unwrap();
        peer.reaches(history.id).await;
        assert!(peer.handles.table.load().knows(&key));
    }
    peer.stop().await;
    let peer = Peer::start("a", dir.path()).await;
    assert_eq!((peer.head(), peer.handles.table.load().knows(&key)), (history.id, true));
    assert_eq!(peer.handles.applied.borrow().as_ref().unwrap().held.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_usable_folder_applying_goes_on() {
    let dir = tempdir().unwrap();
    // A file where the folder should be: nothing can be written, whoever runs the test.
    fs::write(dir.path().join("a"), "").unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    commit(&peer, &mut history, 5, 100).await;
    assert_eq!(peer.handles.table.load().head(), history.id);
    assert!(peer.handles.persist_failed.borrow().is_some());
    peer.shows("meshgate_config_persist_failed 1").await;
    // The folder becomes usable: the alarm ends by itself, and nothing is lost.
    fs::remove_file(dir.path().join("a")).unwrap();
    let mut failed = peer.handles.persist_failed.clone();
    tokio::time::timeout(WAIT, failed.wait_for(Option::is_none)).await.unwrap().unwrap();
    peer.stop().await;
    let peer = Peer::start("a", dir.path()).await;
    assert_eq!(peer.head(), history.id);
    assert_eq!(*peer.handles.fence.borrow(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_folder_that_is_taken_away_is_made_again() {
    let dir = tempdir().unwrap();
    let peer = Peer::start("a", dir.path()).await;
    let mut history = Leader::new(1);
    commit(&peer, &mut history, 5, 100).await;
    // Before its first write, the writer would make the folder again without an alarm.
    within("the writer has opened its log", WAIT, || !files(&dir.path().join("a"), "log-").is_empty()).await;
    fs::rename(dir.path().join("a"), dir.path().join("away")).unwrap();
    commit(&peer, &mut history, 1, 100).await;
    let mut failed = peer.handles.persist_failed.clone();
    for alarm in [true, false] {
        tokio::time::timeout(WAIT, failed.wait_for(|failed| failed.is_some() == alarm)).await.unwrap().unwrap();
    }
    peer.stop().await;
    assert_eq!(Peer::start("a", dir.path()).await.head(), history.id);
}
