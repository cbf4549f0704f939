//! A model of the start of strict pods, with the real table, [`AddressHistory`] and [`OutsideLists`].
//!
//! Pods of both kinds come and go in ranges of a few addresses, so addresses are reused all the time. Ranges are withdrawn,
//! leaders change, and gateways lag, acknowledge late or stall for long. No gateway is told about a pod except by the leader.
//! Gateways dial unknown addresses, and check them with the leader or with every node. Their lists arrive late or never.
//! The invariant: once a strict pod has started, no gateway lets a strict pod send plain text to its address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshgate_core::replica::{AddressHistory, OutsideList, OutsideLists};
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
const STEP: Duration = Duration::from_secs(1);

/// Which gateways a start waits for.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Barrier {
    History,
    /// A wrong rule, which the model must expose: a range is enough, whatever pods the address had before.
    RangeAlone,
    /// A wrong rule: the gateways' lists are ignored.
    WithoutLists,
    /// A wrong rule: a list counts although a gateway has asked the nodes since.
    WithOldLists,
}

#[derive(Clone, Copy, PartialEq)]
enum Pod {
    Unenrolled,
    /// It waits until each gateway has acknowledged its version.
    Starting([SnapshotId; GATEWAYS]),
    Running,
}

#[derive(Default)]
struct Gateway {
    /// Positions in [`Model::tables`].
    applied: usize,
    acked: usize,
    stalled_until: usize,
    /// The addresses that it takes for those of machines.
    outside: BTreeSet<IpAddr>,
    serial: u64,
    /// A list that is on its way to the leader, with the step at which it was made.
    delayed: Option<(usize, OutsideList)>,
}

#[derive(Default)]
struct Counts {
    starts: usize,
    /// Starts at which a gateway still lacked the pod.
    early_starts: usize,
    /// The part of them on nodes without a range.
    early_without_range: usize,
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
    lists: OutsideLists<usize>,
    now: Instant,
    /// When a gateway has last asked the nodes in place of the leader.
    asked_at: Instant,
}

fn address((node, number): (u64, u64)) -> IpAddr {
    IpAddr::from([10, 0, node as u8, number as u8])
}

/// The data plane's rule for a strict client.
fn allows_plain_text(table: &Table, outside: &BTreeSet<IpAddr>, address: IpAddr) -> bool {
    let is_unenrolled = |(_, pod): (&Key, &Workload)| pod.mesh.mode == MeshMode::Off;
    let is_machine = outside.contains(&address) && !table.is_in_cluster_range(address);
    !table.is_contested(address) && table.workload(address).map_or(is_machine, is_unenrolled)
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
        // A call to a leader does not reach its successor.
        self.gateways.iter_mut().for_each(|gateway| gateway.delayed = None);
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
        let (node, head) = (format!("n{}", place.0), self.table().head());
        let safe = self.history.safe_from(&node, address(place));
        let safe = safe.map(|safe| if barrier == Barrier::RangeAlone { SnapshotId::default() } else { safe });
        let unasked_for = if barrier == Barrier::WithOldLists { Duration::MAX } else { self.now - self.asked_at };
        let is_unused = |gateway: usize| {
            self.history.has_ranges(&node)
                || barrier == Barrier::WithoutLists
                || self.lists.excludes(head.epoch, &gateway, &[address(place)], unasked_for, self.now)
        };
        let versions = std::array::from_fn(|gateway| safe.filter(|_| is_unused(gateway)).unwrap_or(head));
        self.pods.insert(place, Pod::Starting(versions));
    }

    /// Lets a gateway dial an address, forget one, or send its list.
    fn use_address(&mut self, rng: &mut Rng, step: usize) {
        let (number, place) = (rng.below(GATEWAYS as u64) as usize, (rng.below(NODES), rng.below(ADDRESSES)));
        let (epoch, gateway) = (self.table().head().epoch, &mut self.gateways[number]);
        if rng.chance(10) {
            // A node responds with its enrolled pods. One that has a range is not asked.
            self.asked_at = self.now;
            let is_asked = !self.tables[gateway.applied].has_pod_range(&format!("n{}", place.0));
            if !is_asked || self.pods.get(&place).is_none_or(|pod| *pod == Pod::Unenrolled) {
                gateway.outside.insert(address(place));
            }
            return;
        }
        if let Some((_, list)) = gateway.delayed.take().filter(|(made, _)| step < made + 5) {
            self.lists.record(epoch, number, list, self.now);
        }
        if gateway.stalled_until > step {
            return;
        }
        gateway.outside.retain(|_| rng.chance(800));
        gateway.serial += 1;
        let list = |gateway: &Gateway| OutsideList::new(gateway.serial, Some(Vec::from_iter(gateway.outside.clone())));
        if rng.chance(500) {
            gateway.delayed = Some((step, list(gateway)));
        } else {
            gateway.outside.insert(address(place));
            self.lists.record(epoch, number, list(gateway), self.now);
            gateway.applied = self.tables.len() - 1;
        }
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
        let acked = self.gateways.each_ref().map(|gateway| self.tables[gateway.acked].head());
        let held = self.gateways.each_ref().map(|gateway| (&self.tables[gateway.applied], &gateway.outside));
        for (place, pod) in &mut self.pods {
            if matches!(pod, Pod::Starting(versions) if versions.iter().zip(&acked).all(|(needed, has)| needed <= has))
            {
                *pod = Pod::Running;
                counts.starts += 1;
                let is_early = held.iter().any(|(table, _)| table.workload(address(*place)).is_none());
                counts.early_starts += usize::from(is_early);
                counts.early_without_range +=
                    usize::from(is_early && !self.history.has_ranges(&format!("n{}", place.0)));
            }
            if *pod == Pod::Running {
                counts.leaks +=
                    held.iter().filter(|(table, outside)| allows_plain_text(table, outside, address(*place))).count();
            }
        }
    }
}

fn simulate(barrier: Barrier) -> Counts {
    let mut counts = Counts::default();
    for seed in 0..SEEDS {
        let mut rng = Rng(seed);
        let ((history, plans, pods, gateways, lists), now) = (Default::default(), Instant::now());
        let mut model =
            Model { tables: vec![Table::default()], history, plans, pods, gateways, lists, now, asked_at: now };
        model.change_leader();
        (1..NODES).for_each(|node| model.toggle_range(node));
        for step in 0..STEPS {
            match rng.below(200) {
                0 => model.change_leader(),
                1 => model.toggle_range(rng.below(NODES)),
                _ => model.change_pod(&mut rng, barrier),
            }
            model.now += STEP;
            model.use_address(&mut rng, step);
            model.move_gateways(&mut rng, step);
            model.start_pods(&mut counts);
        }
    }
    counts
}

#[test]
fn strict_pods_start_without_lagging_gateways_and_no_plain_text_leaks() {
    let Counts { starts, early_starts, early_without_range, leaks } = simulate(Barrier::History);
    println!(
        "{early_starts} of {starts} pods started while a gateway lacked them, {early_without_range} without a range"
    );
    assert_eq!(leaks, 0);
    assert!(early_starts > starts / 4, "only {early_starts} of {starts}");
    assert!(early_without_range > early_starts / 5, "only {early_without_range} of {early_starts}");
}

#[test]
fn the_model_finds_the_leaks_of_weaker_barriers() {
    for barrier in [Barrier::RangeAlone, Barrier::WithoutLists, Barrier::WithOldLists] {
        assert!(simulate(barrier).leaks > 0, "{barrier:?}");
    }
}
