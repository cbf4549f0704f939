//! Tests of the finding about peers that do not enforce removals.

use meshgate_replica::gossip::Member;
use tokio::time::sleep;

use super::*;
use crate::app::rotation::tests::Mesh;

#[tokio::test(start_paused = true)]
async fn older_peers_are_reported_from_a_removal_until_they_are_gone() {
    let mesh = Mesh::new();
    let removed = RemovedNodes::default();
    let removals = Removals {
        removed: removed.clone(),
        run: mesh.run.path().to_owned(),
        leader: Some(mesh.leader.clone()),
        members: mesh.members.subscribe(),
    };
    let applied = watch::Sender::new(None);
    tokio::spawn(removals.follow(applied.subscribe(), mesh.drain.clone()));
    let next_finding = async || {
        sleep(2 * CHECK_INTERVAL).await;
        mesh.finding("MG0510")
    };
    // A node has two instances during a handover.
    mesh.set_members(["a", "a", "b"].map(|node| mesh.member(node)).into());
    assert_eq!(next_finding().await, None, "no node was removed");

    removed.add_deleted("gone", "1");
    let message = next_finding().await.unwrap();
    assert!(message.ends_with("such as: a, b"), "{message}");

    mesh.set_members(vec![Member { alive: false, ..mesh.member("a") }]);
    assert_eq!(next_finding().await, None);
}
