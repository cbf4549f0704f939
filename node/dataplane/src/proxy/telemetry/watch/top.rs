//! Counts for top. Each thread counts into its own map, keyed by addresses and indexes. A session swaps those maps out
//! and turns their keys into names, so all sessions share one count and a request formats nothing.

use std::fmt::Write as _;
use std::hash::BuildHasher as _;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{BackendTarget, Key};
use meshgate_core::table::{OwnedMatch, Table};
use meshgate_proto::observe::Grouping;
use meshgate_proto::{admin, observe};
use parking_lot::Mutex;

use super::counts::Counts;
use super::interest::{MAX_SESSIONS, SharedInterest, TOP};
use super::observation::{Observation, backend_of, service_of};
use crate::proxy::origin::is_captured;
use crate::proxy::telemetry::mesh_metrics::account;
use crate::proxy::telemetry::metrics::backend_name;

type HashMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// The most rows that one thread counts between two collections. Further traffic is only in the total.
pub(super) const MAX_THREAD_ROWS: usize = 50_000;

/// The most rows of one grouping in a report.
pub const MAX_GROUPS: usize = 10_000;

/// The number of values of [`Grouping`].
pub const GROUPINGS: usize = 5;

/// The grouping by rule and backend, which the frozen [`Grouping`] lacks.
pub const BACKEND_GROUPING: i32 = 5;

/// One thread's counts.
pub(super) struct Shard {
    pub(super) node: Arc<str>,
    pub(super) table: Arc<ArcSwap<Table>>,
    /// A collection holds the lock only to swap the value.
    rows: Mutex<Rows>,
}

#[derive(Default)]
struct Rows {
    by_key: HashMap<RowKey, Row>,
    overflow: Counts,
}

#[derive(PartialEq, Eq, Hash)]
struct RowKey {
    /// The rule's memory address, or 0. The row keeps the rule alive, so the address is not reused.
    rule: usize,
    backend: Option<usize>,
    /// A hash of the Gateway's key, which saves copying the key for a lookup.
    gateway: u64,
    /// Only addresses in the cluster are kept, so that outside clients and servers do not get a row each.
    source: Option<IpAddr>,
    endpoint: Option<IpAddr>,
}

struct Row {
    gateway: Key,
    rule: Option<OwnedMatch>,
    endpoint_node: Option<Arc<str>>,
    counts: Counts,
}

impl Shard {
    pub(super) fn count(&self, seen: &Observation<'_>, nanos: u64, table: &Table) {
        let is_pod = |address: &IpAddr| table.workload(*address).is_some();
        let endpoint = seen.endpoint.map(|endpoint| endpoint.ip());
        let mut rows = self.rows.lock();
        let Rows { by_key, overflow } = &mut *rows;
        let key = RowKey {
            rule: seen.rule.map_or(0, |rule| std::ptr::from_ref(rule.matched().action).addr()),
            backend: seen.backend,
            gateway: by_key.hasher().hash_one(seen.gateway),
            source: Some(seen.client).filter(is_pod),
            endpoint: endpoint.filter(|address| seen.endpoint_node.is_some() || is_pod(address)),
        };
        if by_key.len() >= MAX_THREAD_ROWS && !by_key.contains_key(&key) {
            overflow.add_outcomes(&seen.outcomes());
            return overflow.observe(nanos, seen.failed);
        }
        let row = by_key.entry(key).or_insert_with(|| Row {
            gateway: seen.gateway.clone(),
            rule: seen.rule.map(|rule| rule.matched().owned()),
            endpoint_node: seen.endpoint_node.cloned(),
            counts: Counts::default(),
        });
        row.counts.observe(nanos, seen.failed);
        row.counts.add_outcomes(&seen.outcomes());
    }
}

/// The names of a row. The buffers are reused for the next one.
#[derive(Default)]
struct Names {
    /// Kind, namespace, name, rule and backend. The first three are empty without a route.
    rule: [String; 5],
    /// Source and destination. The latter is empty if the proxy replied before it chose a backend.
    call: [String; 2],
    /// This node and the endpoint's, which may be empty.
    link: [String; 2],
}

/// Replaces the text with `parts`, joined by slashes.
fn set(text: &mut String, parts: &[&str]) {
    text.clear();
    for (index, part) in parts.iter().enumerate() {
        if index > 0 {
            text.push('/');
        }
        text.push_str(part);
    }
}

impl Names {
    fn resolve(&mut self, key: &RowKey, row: &Row, node: &str, table: &Table) {
        let Names { rule: [kind, namespace, name, number, chosen], call: [source, destination], link: [from, to] } =
            self;
        let matched = row.rule.as_ref().map(OwnedMatch::matched);
        let route = matched.as_ref().map(|matched| matched.route);
        set(kind, &[route.map_or("", |route| route.kind.name())]);
        set(namespace, &[route.map_or("", |route| &route.namespace)]);
        set(name, &[route.map_or("", |route| &route.name)]);
        number.clear();
        // Writing to a string cannot fail.
        let _ = write!(number, "{}", matched.map_or(0, |matched| matched.rule()));

        let gateway = &row.gateway;
        match key.source.and_then(|address| account(table, address)) {
            Some((namespace, account)) => set(source, &["serviceaccount", namespace, account]),
            None if is_captured(gateway) => set(source, &["node", node]),
            None if gateway.namespace.is_empty() => set(source, &["ingressclass", &gateway.name]),
            None => set(source, &["gateway", &gateway.namespace, &gateway.name]),
        }
        let pod = key.endpoint.and_then(|address| table.workload(address));
        let backend = backend_of(row.rule.as_ref(), key.backend);
        *chosen = backend.map(backend_name).unwrap_or_default();
        match (pod, backend.map(|backend| &backend.target), service_of(gateway, backend)) {
            (Some((pod, workload)), ..) => {
                set(destination, &["serviceaccount", &pod.namespace, &workload.service_account]);
            }
            (_, Some(BackendTarget::External(target)), _) => set(destination, &[&target.host]),
            (_, _, Some(service)) => set(destination, &["service", &service.namespace, &service.name]),
            // An enrolled pod dialled an address, which all such traffic names with the same empty key.
            _ if gateway.name.is_empty() => set(destination, &["outside"]),
            _ => destination.clear(),
        }
        set(from, &[node]);
        set(to, &[row.endpoint_node.as_deref().or(pod.map(|(_, pod)| pod.node.as_str())).unwrap_or_default()]);
    }

    /// The row's names in a grouping, or `None` if it has no place there.
    fn within(&self, grouping: i32) -> Option<&[String]> {
        if grouping == BACKEND_GROUPING {
            return (!self.rule[4].is_empty()).then_some(&self.rule[..]);
        }
        match Grouping::try_from(grouping).ok()? {
            Grouping::Routes => Some(&self.rule[..3]),
            Grouping::Rules => Some(&self.rule[..4]),
            Grouping::Workloads | Grouping::Calls if self.call[1].is_empty() => None,
            Grouping::Workloads => Some(&self.call[1..]),
            Grouping::Calls => Some(&self.call[..]),
            Grouping::Links => (!self.link[1].is_empty()).then_some(&self.link[..]),
        }
    }
}

/// What was collected for a session since its last report.
#[derive(Default)]
struct Pending {
    total: Counts,
    groups: Vec<(i32, HashMap<Vec<String>, Counts>)>,
    truncated: bool,
}

impl Pending {
    fn add(&mut self, names: &Names, counts: &Counts) {
        self.total.merge(counts);
        for (grouping, groups) in &mut self.groups {
            let Some(names) = names.within(*grouping) else { continue };
            if let Some(group) = groups.get_mut(names) {
                group.merge(counts);
            } else if groups.len() < MAX_GROUPS {
                groups.insert(names.to_vec(), counts.clone());
            } else {
                self.truncated = true;
            }
        }
    }
}

/// The threads' counts and the open top sessions of a peer. Requests never take this lock.
#[derive(Default)]
pub(super) struct Tops(Mutex<State>);

#[derive(Default)]
struct State {
    shards: Vec<Weak<Shard>>,
    /// Empty rows whose capacity the next swap reuses.
    spare: Rows,
    sessions: HashMap<u64, Pending>,
    last_id: u64,
}

impl State {
    /// Moves the counts of all threads to all sessions.
    fn collect(&mut self) {
        let mut names = Names::default();
        for shard in self.shards.iter().filter_map(Weak::upgrade) {
            std::mem::swap(&mut *shard.rows.lock(), &mut self.spare);
            let (table, overflow) = (shard.table.load_full(), std::mem::take(&mut self.spare.overflow));
            for (key, row) in self.spare.by_key.drain() {
                names.resolve(&key, &row, &shard.node, &table);
                self.sessions.values_mut().for_each(|pending| pending.add(&names, &row.counts));
            }
            for pending in self.sessions.values_mut() {
                pending.total.merge(&overflow);
                pending.truncated |= overflow.count() > 0;
            }
        }
    }
}

impl Tops {
    pub(super) fn add_shard(&self, node: &Arc<str>, table: &Arc<ArcSwap<Table>>) -> Arc<Shard> {
        let shard = Arc::new(Shard { node: Arc::clone(node), table: Arc::clone(table), rows: Mutex::default() });
        self.0.lock().shards.push(Arc::downgrade(&shard));
        shard
    }

    pub(super) fn open(
        self: &Arc<Self>,
        interest: &Arc<SharedInterest>,
        request: &admin::TopRequest,
        backends: bool,
    ) -> Option<TopSession> {
        let mut state = self.0.lock();
        if state.sessions.len() >= MAX_SESSIONS {
            return None;
        }
        // Earlier traffic belongs only to earlier sessions.
        state.collect();
        let wanted: [(Grouping, bool); GROUPINGS] = [
            (Grouping::Routes, request.routes),
            (Grouping::Rules, request.rules),
            (Grouping::Workloads, request.workloads),
            (Grouping::Calls, request.calls),
            (Grouping::Links, request.links),
        ];
        let wanted = wanted.into_iter().filter(|(_, wanted)| *wanted);
        let wanted = wanted.map(|(grouping, _)| i32::from(grouping)).chain(backends.then_some(BACKEND_GROUPING));
        let groups = wanted.map(|grouping| (grouping, HashMap::default())).collect();
        state.last_id += 1;
        let id = state.last_id;
        state.sessions.insert(id, Pending { groups, ..Pending::default() });
        interest.set(TOP, true);
        Some(TopSession { tops: Arc::clone(self), interest: Arc::clone(interest), id })
    }
}

/// An open top session. Counting stops when the last one is dropped.
pub struct TopSession {
    tops: Arc<Tops>,
    interest: Arc<SharedInterest>,
    id: u64,
}

impl TopSession {
    /// Takes the counts since the last call.
    pub fn take(&mut self) -> observe::WatchResponse {
        self.take_detailed().base.unwrap_or_default()
    }

    /// Like [`TopSession::take`], with the outcomes.
    pub fn take_detailed(&mut self) -> observe::DetailedWatchResponse {
        let mut state = self.tops.0.lock();
        state.collect();
        let mut detailed = observe::DetailedWatchResponse::default();
        let Some(pending) = state.sessions.get_mut(&self.id) else { return detailed };
        detailed.total = Some(pending.total.outcomes());
        let report = detailed.base.get_or_insert_default();
        report.total = Some((&std::mem::take(&mut pending.total)).into());
        report.truncated = std::mem::take(&mut pending.truncated);
        for (grouping, groups) in &mut pending.groups {
            let grouping = *grouping;
            for (names, counts) in groups.drain() {
                report.rows.push(observe::Row { grouping, names, counts: Some((&counts).into()) });
                detailed.outcomes.push(counts.outcomes());
            }
        }
        detailed
    }
}

impl Drop for TopSession {
    fn drop(&mut self) {
        let mut state = self.tops.0.lock();
        state.sessions.remove(&self.id);
        if state.sessions.is_empty() {
            self.interest.set(TOP, false);
            state.spare = Rows::default();
            for shard in state.shards.iter().filter_map(Weak::upgrade) {
                // Freed after the lock is released.
                let _rows = std::mem::take(&mut *shard.rows.lock());
            }
        }
    }
}
