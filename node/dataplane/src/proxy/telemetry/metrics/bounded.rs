//! Metric families with a bounded number of label sets. At the limit, series of deleted objects are removed.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;

use arc_swap::ArcSwap;
use meshgate_core::snapshot::{Key, Kind, SnapshotId};
use meshgate_core::table::Table;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::Registry;

/// The label value for series over the limit.
pub(crate) const OTHER: &str = "other";

/// The kinds that a `route` label may name.
const ROUTES: [Kind; 7] = [
    Kind::HttpRoute,
    Kind::GrpcRoute,
    Kind::Ingress,
    Kind::TlsRoute,
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::IMPLICIT_ROUTE,
];

/// A label set that names Kubernetes objects.
pub(crate) trait Labels: Clone + Eq + Hash {
    /// The label set to use instead when the limit is reached.
    fn overflow(&self) -> Self;

    /// The values of the gateway, route and backend labels.
    fn names(&self) -> [&str; 3];

    /// The values of the labels that name workloads, if the series is to be removed with the last pod of one.
    fn workloads(&self) -> [&str; 2] {
        [""; 2]
    }
}

/// Creates bounded families, and counts how often each is over its limit.
pub(crate) struct SeriesLimits {
    pub(super) table: Arc<ArcSwap<Table>>,
    overflow: Family<[(&'static str, String); 1], Counter>,
}

impl SeriesLimits {
    pub(crate) fn new(table: &Arc<ArcSwap<Table>>) -> Self {
        SeriesLimits { table: Arc::clone(table), overflow: Family::default() }
    }

    pub(crate) fn register_overflow(&self, registry: &mut Registry) {
        // metrics.md#process: counter by metric
        let help = "Times that a metric was at its limit of series, so that something was counted as `other`. Starts \
            at 0";
        registry.register("meshgate_series_overflow", help, self.overflow.clone());
    }

    /// The overflow counter of the metric that is exported under this name.
    pub(super) fn overflow(&self, metric: &str) -> Counter {
        self.overflow.get_or_create_owned(&[("metric", metric.to_owned())])
    }

    /// Creates and registers a family with at most `limit` label sets.
    pub(crate) fn family<L, M>(&self, registry: &mut Registry, name: &str, help: &str, limit: usize) -> Bounded<L, M>
    where
        L: Labels + EncodeLabelSet + Debug + Send + Sync + 'static,
        M: EncodeMetric + TypedMetric + Default + Debug + Send + Sync + 'static,
    {
        let family = Family::<L, M>::default();
        registry.register(name, help, family.clone());
        let suffix = if matches!(M::TYPE, MetricType::Counter) { "_total" } else { "" };
        let known = Mutex::new(LabelSets { labels: HashSet::new(), swept: SnapshotId::default() });
        let overflow = self.overflow(&format!("{name}{suffix}"));
        Bounded { family, known, table: Arc::clone(&self.table), limit, overflow }
    }
}

/// A family with at most `limit` label sets, plus the overflow sets.
pub(crate) struct Bounded<L, M> {
    family: Family<L, M>,
    known: Mutex<LabelSets<L>>,
    table: Arc<ArcSwap<Table>>,
    limit: usize,
    overflow: Counter,
}

struct LabelSets<L> {
    labels: HashSet<L>,
    /// The table revision of the last sweep.
    swept: SnapshotId,
}

impl<L: Labels, M: Clone + Default> Bounded<L, M> {
    pub(crate) fn get(&self, labels: &L) -> M {
        let mut known = self.known.lock();
        if known.labels.contains(labels) {
            return self.family.get_or_create_owned(labels);
        }
        if known.labels.len() >= self.limit {
            self.sweep(&mut known);
        }
        if known.labels.len() < self.limit {
            known.labels.insert(labels.clone());
            return self.family.get_or_create_owned(labels);
        }
        self.overflow.inc();
        self.family.get_or_create_owned(&labels.overflow())
    }

    /// Drops the label sets of objects that are no longer in the table. It scans all sets, so it runs at most once for
    /// each table.
    fn sweep(&self, known: &mut LabelSets<L>) {
        let table = self.table.load();
        if std::mem::replace(&mut known.swept, table.head()) == table.head() {
            return;
        }
        let pods = table.population();
        let accounts = LazyCell::new(|| {
            pods.iter().map(|(key, pod)| (&*key.namespace, pod.service_account.as_str())).collect::<HashSet<_>>()
        });
        known.labels.retain(|labels| {
            let mut workloads = labels.workloads().into_iter().filter_map(|name| name.split_once('/'));
            let stays = all_exist(&table, labels.names()) && workloads.all(|account| accounts.contains(&account));
            if !stays {
                self.family.remove(labels);
            }
            stays
        });
    }
}

/// Whether the table still has all named objects. A value without a namespace, such as `other`, names no object.
pub(super) fn all_exist(table: &Table, [gateway, route, backend]: [&str; 3]) -> bool {
    let there = |name: &str, kinds: &[Kind]| {
        let Some((namespace, name)) = name.split_once('/') else { return true };
        kinds.iter().any(|kind| table.knows(&Key::new(*kind, namespace, name)))
    };
    let service = backend.rsplit_once(':').map_or(backend, |(service, _)| service);
    there(gateway, &[Kind::Gateway, Kind::Service]) && there(route, &ROUTES) && there(service, &[Kind::Service])
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{Resource, Route};

    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
    struct Of {
        route: String,
    }

    impl Labels for Of {
        fn overflow(&self) -> Self {
            Of { route: OTHER.into() }
        }

        fn names(&self) -> [&str; 3] {
            ["", &self.route, "invalid"]
        }
    }

    #[test]
    fn what_is_gone_makes_room_and_what_is_there_goes_on_counting() {
        let key = |name: &str| Key::new(Kind::GrpcRoute, "n", name);
        let route =
            Route { generation: 1, created: None, attachments: vec![], rules: vec![], needs: vec![], policies: vec![] };
        let there = |name: &str| (key(name), Some(Arc::new(Resource::Route(route.clone()))));
        let table = Arc::new(ArcSwap::from_pointee(Table::default()));
        let bounded = SeriesLimits::new(&table).family::<Of, Counter>(&mut Registry::default(), "of", "Of", 2);
        let count = |name| {
            bounded.get(&Of { route: format!("n/{name}") }).inc();
        };
        let change = |rev, changes: &[_]| {
            let next = table.load().update(SnapshotId { epoch: 1, rev }, changes).0;
            table.store(Arc::new(next));
        };
        let counted = |name: &str| bounded.family.get(&Of { route: name.into() }).map(|counter| counter.get());
        change(1, &[there("a"), there("b"), there("c")]);
        ["a", "b", "b", "c"].into_iter().for_each(count);
        assert_eq!([counted("n/a"), counted("n/b"), counted("n/c"), counted(OTHER)], [Some(1), Some(2), None, Some(1)]);
        change(2, &[(key("a"), None)]);
        ["b", "c"].into_iter().for_each(count);
        assert_eq!([counted("n/a"), counted("n/b"), counted("n/c"), counted(OTHER)], [None, Some(3), Some(1), Some(1)]);
        assert_eq!(bounded.overflow.get(), 1);
    }
}
