//! A model of the start of strict pods, with the real table and the real [`AddressHistory`].
//!
//! Pods of both kinds come and go in ranges of a few addresses, so addresses are reused all the time. Ranges are withdrawn,
//! leaders change, and gateways lag, acknowledge late or stall for long. No gateway is told about a pod except by the leader.
//! The invariant: once a strict pod has started, no gateway's table lets a strict pod send plain text to its address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::replica::AddressHistory;
use meshgate_core::resource::{AddressPlan, Resource, ResourceChange};
use meshgate_core::snapshot::{Key, Kind, MeshMode, SnapshotId, Workload};
use meshgate_core::table::Table;

use crate::model::Rng;

const SEEDS: u64 = 100;
const STEPS: usize = 600;
const NODES: u64 = 3;
/// The addresses that a node hands out. The first two are outside the protection of its range.
const ADDRESSES: u64 = 12;
const GATEWAYS: usize = 4;

/// Which gateways a start waits for.
#[derive(Clone, Copy, PartialEq)]
enum Barrier {
    History,
    /// A wrong rule, which the model must expose: a range is enough, whatever pods the address had before.
    RangeAlone,
}

#[derive(Clone, Copy, PartialEq)]
enum Pod {
    Unenrolled,
    /// It waits until every gateway has acknowledged this version.
    Starting(SnapshotId),
    Running,
}

/// Positions in [`Model::tables`].
#[derive(Clone, Copy, Default)]
struct Gateway {
    applied: usize,
    acked: usize,
    stalled_until: usize,
}

#[derive(Default)]
struct Counts {
    starts: usize,
    /// Starts at which a gateway still lacked the pod.
    early_starts: usize,
    leaks: usize,
}

struct Model {
    /// Every version that was published.
    tables: Vec<Table>,
    history: AddressHistory,
    plans: BTreeMap<u64, AddressPlan>,
    /// What really runs, by node and number of the address.
    pods: BTreeMap<(u64, u64), Pod>,
    gateways: [Gateway; GATEWAYS],
}

fn address((node, number): (u64, u64)) -> IpAddr {
    IpAddr::from([10, 0, node as u8, number as u8])
}

/// The data plane's rule for a strict client, if it takes every unknown address outside the ranges for a machine's.
fn allows_plain_text(table: &Table, address: IpAddr) -> bool {
    let is_outside = |(_, pod): (&Key, &Workload)| pod.mesh.mode == MeshMode::Off;
    !table.is_contested(address) && table.workload(address).map_or(!table.is_in_cluster_range(address), is_outside)
}

impl Model {
    fn table(&self) -> &Table {
        self.tables.last().unwrap()
    }

    /// Publishes a pod or its removal, and a node's plan if that has changed.
    fn commit(&mut self, pod: Option<((u64, u64), Option<MeshMode>)>, plan_of: Option<u64>) {
        let head = SnapshotId { rev: self.table().head().rev + 1, ..self.table().head() };
        let mut changes: Vec<ResourceChange> = Vec::new();
        if let Some((place, mode)) = pod {
            if let Some((_, before)) = self.tables.last().unwrap().workload(address(place)) {
                self.history.record_pod(head, before);
            }
            let resource = |mode| {
                let mut pod =
                    Workload { addresses: vec![address(place)], node: format!("n{}", place.0), ..Workload::default() };
                pod.mesh.mode = mode;
                Arc::new(Resource::Pod(Arc::new(pod.into())))
            };
            changes.push((Key::new(Kind::Workload, "shop", &address(place).to_string()), mode.map(resource)));
        }
        if let Some(node) = plan_of {
            let (key, plan) =
                (Key::new(Kind::ADDRESS_PLAN, "", &format!("n{node}")), self.plans.entry(node).or_default());
            self.history.record_plan(head, &key.name, Some(plan));
            changes.push((key, Some(Arc::new(Resource::AddressPlan(Arc::new(plan.clone()))))));
        }
        self.tables.push(self.table().apply(head, &changes).0);
    }

    fn change_leader(&mut self) {
        let head = SnapshotId { epoch: self.table().head().epoch + 1, rev: self.table().head().rev + 1 };
        self.tables.push(self.table().apply(head, &[]).0);
        self.history = AddressHistory::new(head);
        for (node, plan) in &self.plans {
            self.history.record_plan(head, &format!("n{node}").into(), Some(plan));
        }
    }

    fn toggle_range(&mut self, node: u64) {
        let ranges = &mut self.plans.entry(node).or_default().ranges;
        if ranges.pop().is_none() {
            ranges.push(format!("10.0.{node}.0/24").parse().unwrap());
        }
        self.commit(None, Some(node));
    }

    /// Begins a strict pod's start. The address is contested if an unenrolled pod has ended there but is still published.
    fn report(&mut self, place: (u64, u64), barrier: Barrier) {
        if self.pods.contains_key(&place) {
            self.plans.entry(place.0).or_default().contested.push(address(place));
            self.commit(None, Some(place.0));
        } else {
            self.commit(Some((place, Some(MeshMode::Strict))), None);
        }
        let safe = self.history.safe_from(&format!("n{}", place.0), address(place));
        let safe = safe.map(|safe| if barrier == Barrier::History { safe } else { SnapshotId::default() });
        self.pods.insert(place, Pod::Starting(safe.unwrap_or(self.table().head())));
    }

    /// Publishes what really runs at an address.
    fn publish(&mut self, place: (u64, u64), mode: Option<MeshMode>) {
        let contested = &mut self.plans.entry(place.0).or_default().contested;
        let was_contested = contested.extract_if(.., |it| *it == address(place)).count() > 0;
        self.commit(Some((place, mode)), was_contested.then_some(place.0));
    }

    fn change_pod(&mut self, rng: &mut Rng, barrier: Barrier) {
        let place = (rng.below(NODES), rng.below(ADDRESSES));
        match (self.pods.get(&place), rng.chance(500)) {
            (None, true) => {
                self.pods.insert(place, Pod::Unenrolled);
                self.publish(place, Some(MeshMode::Off));
            }
            (None, false) => self.report(place, barrier),
            (Some(Pod::Unenrolled), true) if rng.chance(200) => self.report(place, barrier),
            (Some(Pod::Starting(_) | Pod::Running), true) => self.publish(place, Some(MeshMode::Strict)),
            (Some(_), _) => {
                self.pods.remove(&place);
                self.publish(place, None);
            }
        }
    }

    fn move_gateways(&mut self, rng: &mut Rng, step: usize) {
        let between = |rng: &mut Rng, low: usize, high: usize| low + rng.below((high - low + 1) as u64) as usize;
        for gateway in self.gateways.iter_mut().filter(|gateway| gateway.stalled_until <= step) {
            gateway.applied = between(rng, gateway.applied, self.tables.len() - 1);
            gateway.acked = between(rng, gateway.acked, gateway.applied);
            if rng.chance(5) {
                gateway.stalled_until = step + between(rng, 5, 60);
            }
        }
    }

    fn start_pods(&mut self, counts: &mut Counts) {
        let acked = self.gateways.iter().map(|gateway| self.tables[gateway.acked].head()).min();
        let held = self.gateways.map(|gateway| &self.tables[gateway.applied]);
        for (place, pod) in &mut self.pods {
            if matches!(pod, Pod::Starting(safe) if Some(*safe) <= acked) {
                *pod = Pod::Running;
                counts.starts += 1;
                counts.early_starts += usize::from(held.iter().any(|table| table.workload(address(*place)).is_none()));
            }
            if *pod == Pod::Running {
                counts.leaks += held.iter().filter(|table| allows_plain_text(table, address(*place))).count();
            }
        }
    }
}

fn simulate(barrier: Barrier) -> Counts {
    let mut counts = Counts::default();
    for seed in 0..SEEDS {
        let mut rng = Rng(seed);
        let (history, plans, pods, gateways) = Default::default();
        let mut model = Model { tables: vec![Table::default()], history, plans, pods, gateways };
        model.change_leader();
        (1..NODES).for_each(|node| model.toggle_range(node));
        for step in 0..STEPS {
            match rng.below(200) {
                0 => model.change_leader(),
                1 => model.toggle_range(rng.below(NODES)),
                _ => model.change_pod(&mut rng, barrier),
            }
            model.move_gateways(&mut rng, step);
            model.start_pods(&mut counts);
        }
    }
    counts
}

#[test]
fn strict_pods_start_without_lagging_gateways_and_no_plain_text_leaks() {
    let Counts { starts, early_starts, leaks } = simulate(Barrier::History);
    println!("{early_starts} of {starts} pods started while a gateway lacked them");
    assert_eq!(leaks, 0);
    assert!(early_starts > starts / 4, "only {early_starts} of {starts}");
}

#[test]
fn the_model_finds_the_leaks_of_a_barrier_that_ignores_earlier_pods() {
    assert!(simulate(Barrier::RangeAlone).leaks > 0);
}
