//! Decides which ConfigMap holds each entry of the record of Nodes.
//!
//! The first ConfigMap is the only one that 0.3.0 reads. It has all existing Nodes, and as many of the newest removals as
//! fit. The oldest removals move to further ConfigMaps, and stay there until they lapse.

use std::collections::{BTreeMap, BTreeSet};

use meshgate_core::snapshot::RemovedNode;

/// The name of the first ConfigMap.
pub(super) const CONFIG_MAP: &str = "meshgate-nodes";

/// The number of ConfigMaps, all of which the reconcilers' Role names.
pub(super) const MAX_CONFIG_MAPS: usize = 17;

/// The size up to which a ConfigMap is filled. etcd accepts 1.5 MiB, which leaves room for the nodes that join.
const MAX_BYTES: usize = 1_000_000;

/// What an entry takes besides its key and value, mostly in `managedFields`.
const ENTRY_OVERHEAD: usize = 50;

/// How far the first ConfigMap is emptied when it is full, so that the others are seldom written.
const BYTES_AFTER_MOVE: usize = MAX_BYTES / 10 * 9;

/// The content of a ConfigMap: values by UID.
pub(super) type Entries = BTreeMap<String, String>;

/// The name of the ConfigMap at an index.
pub(super) fn name(index: usize) -> String {
    if index == 0 { CONFIG_MAP.to_owned() } else { format!("{CONFIG_MAP}-{index}") }
}

pub(super) fn removals(entries: &Entries) -> impl Iterator<Item = RemovedNode> {
    entries.iter().filter_map(|(uid, value)| {
        let (name, time) = value.split_once(' ')?;
        Some(RemovedNode::new(name, uid, time.parse().ok()?))
    })
}

/// The values of removals, by UID.
pub(super) fn entries(removed: &BTreeSet<RemovedNode>) -> Entries {
    removed.iter().map(|node| (node.uid.clone(), format!("{} {}", node.name, node.removed_at))).collect()
}

/// The content of the first ConfigMap, if the `others` have this content.
pub(super) fn first(present: &Entries, removed: &Entries, others: &[Entries]) -> Entries {
    let mut rest = BTreeMap::from_iter(removed);
    for (uid, value) in others.iter().flatten() {
        if rest.get(uid) == Some(&value) {
            rest.remove(uid);
        }
    }
    present.iter().chain(rest).map(|(uid, value)| (uid.clone(), value.clone())).collect()
}

/// The next content of the ConfigMaps after the first, which now have what is `stored`.
pub(super) fn others(present: &Entries, removed: &Entries, stored: &[Entries]) -> Vec<Entries> {
    let current = |map: &Entries| map.keys().filter_map(|uid| Some((uid.clone(), removed.get(uid)?.clone()))).collect();
    let mut maps: Vec<Entries> = stored.iter().map(current).collect();
    let first = first(present, removed, &maps);
    let mut first_bytes = bytes(&first);
    if first_bytes <= MAX_BYTES {
        return maps;
    }
    let mut oldest = Vec::from_iter(removals(&first));
    oldest.sort_by_key(|node| node.removed_at);
    let mut oldest = oldest.iter().filter_map(|node| first.get_key_value(&node.uid));
    for index in 0..MAX_CONFIG_MAPS - 1 {
        let mut used = maps.get(index).map_or(0, bytes);
        while used < MAX_BYTES && first_bytes > BYTES_AFTER_MOVE {
            let Some(entry @ (uid, value)) = oldest.next() else { return maps };
            maps.resize_with(maps.len().max(index + 1), Entries::new);
            maps[index].insert(uid.clone(), value.clone());
            used += entry_bytes(entry);
            first_bytes -= entry_bytes(entry);
        }
    }
    maps
}

fn bytes(entries: &Entries) -> usize {
    entries.iter().map(entry_bytes).sum()
}

fn entry_bytes((uid, value): (&String, &String)) -> usize {
    uid.len() + value.len() + ENTRY_OVERHEAD
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_name(number: u64) -> String {
        format!("ip-10-0-0-{number:06}.eu-central-1.compute.internal")
    }

    fn present(count: u64) -> Entries {
        (0..count).map(|number| (format!("p{number:035}"), node_name(number))).collect()
    }

    /// Nodes that were removed at these times.
    fn removed(times: std::ops::Range<u64>) -> Entries {
        entries(&times.map(|time| RemovedNode::new(&node_name(time), &format!("{time:036}"), time)).collect())
    }

    #[test]
    fn a_record_that_fits_one_config_map_has_the_format_of_0_3_0() {
        let present = Entries::from([("uid-a".to_owned(), "a".to_owned())]);
        let removed = entries(&[RemovedNode::new("b", "uid-b", 1_800_000_000)].into());
        assert_eq!(others(&present, &removed, &[]), []);
        let text = serde_json::to_string(&first(&present, &removed, &[])).unwrap();
        assert_eq!(text, r#"{"uid-a":"a","uid-b":"b 1800000000"}"#);
    }

    #[test]
    fn the_oldest_removals_move_and_none_is_lost() {
        let (present, removed) = (present(5000), removed(0..100_000));
        let others = others(&present, &removed, &[]);
        let first = first(&present, &removed, &others);
        assert!(others.iter().chain([&first]).all(|map| bytes(map) < 1 << 20));
        assert_eq!(others.iter().chain([&first]).map(Entries::len).sum::<usize>(), 105_000);
        assert!(present.keys().all(|uid| first.contains_key(uid)));
        let newest_moved = others.iter().flat_map(removals).map(|node| node.removed_at).max();
        assert!(newest_moved < removals(&first).map(|node| node.removed_at).min());
    }

    #[test]
    fn a_moved_removal_stays_in_its_config_map_until_it_lapses() {
        let stored = others(&present(10), &removed(0..20_000), &[]);
        assert_eq!(others(&present(10), &removed(0..20_100), &stored), stored);
        assert_eq!(others(&present(10), &removed(19_000..20_100), &stored), vec![Entries::new(); stored.len()]);
    }

    #[test]
    fn the_role_names_every_config_map() {
        let role = include_str!("../../../../../manifests/base/rbac.yaml");
        let words = BTreeSet::from_iter(role.split([' ', ',', '[', ']', '\n']));
        assert!((0..MAX_CONFIG_MAPS).all(|index| words.contains(&*name(index))));
    }
}
