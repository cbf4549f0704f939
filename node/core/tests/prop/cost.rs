//! Bounds the memory that a change allocates, as a measure of its work. It must not grow with the cluster.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::hint::black_box;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;
use std::sync::Arc;

use meshgate_core::resource::{Resource, ResourceChange};
use meshgate_core::snapshot::{Key, Kind, MeshMode, SnapshotId};
use meshgate_core::table::Table;

use super::cluster::{endpoint, pod, restricted_route, service, slice};

/// The pods on each node, and in each Service.
const GROUP: u32 = 30;

thread_local! {
    static ALLOCATIONS: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: each method passes its arguments to the system's allocator unchanged.
#[expect(unsafe_code, reason = "an allocator has no safe interface")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // A scan may collect everything in one allocation, so each KiB counts as another.
        ALLOCATIONS.set(ALLOCATIONS.get() + 1 + layout.size() / 1024);
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's guarantees are the same.
        unsafe { System.dealloc(pointer, layout) }
    }
}

fn allocations(work: impl FnOnce()) -> usize {
    let before = ALLOCATIONS.get();
    work();
    ALLOCATIONS.get() - before
}

fn address(pod: u32) -> IpAddr {
    Ipv4Addr::from_bits((10 << 24) + pod).into()
}

fn key(kind: Kind, group: u32, name: u32) -> Key {
    Key::new(kind, &format!("team-{group}"), &format!("app-{name}"))
}

fn put(key: Key, resource: Resource) -> ResourceChange {
    (key, Some(Arc::new(resource)))
}

/// Each node has one pod of 30 Services.
fn node(pod: u32) -> String {
    format!("node-{}", pod / (GROUP * GROUP) * GROUP + pod % GROUP)
}

fn strict_pod(group: u32, number: u32) -> ResourceChange {
    let pod = pod(&node(number), vec![address(number)], "a", MeshMode::Strict);
    put(key(Kind::Workload, group, number), Resource::Pod(pod.into()))
}

fn slice_of(group: u32, name: u32, pods: impl Iterator<Item = u32>) -> ResourceChange {
    let endpoints = pods.map(|pod| endpoint(address(pod), &node(pod), Some(format!("app-{pod}"))));
    put(key(Kind::Endpoints, group, name), slice(key(Kind::Service, group, 0), endpoints.collect()))
}

fn members(group: u32) -> Range<u32> {
    group * GROUP..(group + 1) * GROUP
}

/// A cluster with node ports, in which every second Service has a route with a restriction.
fn cluster(pods: u32) -> Table {
    let mut changes = Vec::new();
    for group in 0..pods / GROUP {
        let service_key = key(Kind::Service, group, 0);
        if group % 2 == 0 {
            changes.push(put(key(Kind::HttpRoute, group, 0), restricted_route(&service_key, service_key.clone())));
        }
        changes.push(put(service_key, service(vec![address(1_000_000 + group)], 80, "a", Some(30_000))));
        changes.push(slice_of(group, 0, members(group)));
        changes.extend(members(group).map(|number| strict_pod(group, number)));
        let mut agent = pod(&format!("node-{group}"), Vec::new(), "agent", MeshMode::Off);
        agent.host_addresses = [Ipv4Addr::from_bits((172 << 24) + (16 << 16) + group).into()].into();
        changes.push(put(Key::new(Kind::Workload, "system", &group.to_string()), Resource::Pod(agent.into())));
    }
    Table::default().apply(SnapshotId::default(), &changes).0
}

/// Applies a change, and asks what a gateway with the ambient mesh asks of each new table.
#[inline(never)]
fn follow(table: &mut Table, change: ResourceChange) {
    let next = table.apply(SnapshotId::default(), &[change]).0;
    let pods = next.population();
    black_box((next.capture_plan(&[]), pods.on("node-0").count(), pods.enrolled_addresses_beyond("node-0")));
    black_box(next.pod_addresses_changed_since(&table.pod_baseline()).unwrap());
    *table = next;
}

#[test]
fn replacing_a_pod_costs_no_more_in_a_large_cluster() {
    let [small, large] = [1_000, 30_000].map(|pods| {
        let mut table = cluster(pods);
        assert!(table.has_restricted_services() && !table.capture_plan(&[]).excluded.is_empty());
        let changes = Vec::from_iter((pods / GROUP - 20..pods / GROUP).flat_map(|group| {
            let new = pods + group;
            let gone = (key(Kind::Workload, group, members(group).start), None);
            [strict_pod(group, new), slice_of(group, 0, members(group).skip(1).chain([new])), gone]
        }));
        allocations(|| changes.into_iter().for_each(|change| follow(&mut table, change)))
    });
    assert!(large * 100 <= small * 125, "{small} with 1,000 pods, {large} with 30,000");
}

#[test]
fn a_slice_of_a_large_service_allocates_little_for_the_other_slices() {
    let mut changes = vec![put(key(Kind::Service, 0, 0), service(Vec::new(), 80, "a", None))];
    changes.extend((0..30).map(|name| slice_of(0, name, name * 100..(name + 1) * 100)));
    let table = Table::default().apply(SnapshotId::default(), &changes).0;
    let change = [slice_of(0, 0, (1..100).chain([3_000]))];
    let count = allocations(|| drop(table.apply(SnapshotId::default(), &change)));
    assert!(count < 2_000, "{count} for 3,000 endpoints");
}
