//! The released types convert to the current ones and back without loss.

use std::sync::Arc;

use meshgate_core::snapshot::{Key, Kind, Resource, SnapshotId, TrustBundle};
use meshgate_core::table::Table;
use proptest::prelude::*;

use crate::any::{KINDS, some_object};
use crate::fixtures::*;
use crate::incremental::base;

proptest! {
    #[test]
    fn objects_and_their_resources_convert_both_ways(seeds in prop::collection::vec((0..KINDS, any::<u64>()), 1..30)) {
        let mut changes = base();
        for (kind, bits) in seeds {
            let object = some_object(kind, bits);
            prop_assert_eq!(object.to_current().to_released(), Some(object.clone()));
            changes.push(put(object));
        }
        let mut world = World::of([]);
        world.apply(changes);
        for resource in world.compiler.compiled_resources().values() {
            prop_assert_eq!(&resource.to_released().to_current(), resource);
        }
        for status in world.last.statuses.iter().filter_map(|(_, status)| status.as_deref()) {
            prop_assert_eq!(status.to_current().to_released(), Some(status.clone()));
        }
        // The compiler has added the targets that selectors match.
        for object in world.compiler.into_input().0.into_iter().filter_map(|(_, object)| object) {
            prop_assert_eq!(object.to_released().unwrap().to_current(), object);
        }
    }
}

#[test]
fn a_lent_trust_bundle_keeps_its_allocation_until_it_changes() {
    let key = |name| Key::new(Kind::TrustBundle, "shop", name);
    let with = |table: &Table, name, der: u8| {
        let bundle = Resource::TrustBundle(TrustBundle { certificates: vec![vec![der]], revocations: Vec::new() });
        table.update(SnapshotId::default(), &[(key(name), Some(Arc::new(bundle)))]).0
    };
    let first = with(&Table::default(), "secret/a", 1);
    let lent = first.shared_trust_bundle(&key("secret/a")).unwrap();
    let second = with(&first, "secret/b", 2);
    assert!(Arc::ptr_eq(lent, second.shared_trust_bundle(&key("secret/a")).unwrap()));
    assert_ne!(lent, with(&second, "secret/a", 3).shared_trust_bundle(&key("secret/a")).unwrap());
}

#[test]
fn every_known_kind_has_a_name() {
    for kind in (0..=u16::MAX).map(Kind::from_code).filter(|kind| kind.is_known()) {
        assert_ne!(kind.name(), "Unknown", "{kind:?}");
    }
}
