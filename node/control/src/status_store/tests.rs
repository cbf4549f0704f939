//! Tests of the status store.

use super::*;

#[test]
fn a_deleted_pod_is_forgotten_but_its_deletion_can_be_awaited() {
    let store = StatusStore::default();
    let [deleted, kept] = ["cart-1", "cart-2"].map(|name| ObjectRef::new(ObjectKind::Pod, "shop", name));
    for (rev, appeared, gone) in [(1, vec![deleted.clone(), kept.clone()], vec![]), (2, vec![], vec![deleted.clone()])]
    {
        let keys = appeared.iter().chain(&gone).filter_map(key_of).collect();
        let pass = PassResult::new(SnapshotId { epoch: 1, rev }, Instant::now());
        store.record_pass(PassResult { keys, appeared, gone, ..pass });
    }
    assert!(store.contents.read().changed.is_empty());
    assert_eq!([&deleted, &kept].map(|pod| store.reader().last_change_of(pod).unwrap().head.rev), [2, 1]);
    let pass = PassResult::new(SnapshotId { epoch: 1, rev: 2 }, Instant::now());
    store.record_pass(PassResult { appeared: vec![deleted.clone()], ..pass });
    assert_eq!(store.reader().last_change_of(&deleted).unwrap().head.rev, 2, "a pending pod has the name now");
}

#[test]
fn a_new_term_is_unchecked_unless_its_source_is_unreadable() {
    let store = StatusStore::default();
    store.begin(1, 0);
    assert!(!store.reader().has_checked(1));
    store.complain("folder", "permission denied");
    assert!(store.reader().has_checked(1));
    store.begin(2, 0);
    assert!(!store.reader().has_checked(2));
}
