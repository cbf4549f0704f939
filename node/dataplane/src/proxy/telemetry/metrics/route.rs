//! Responses, errors, bytes and time to first byte of each route.
//!
//! Every route has counters of its own, which outlive edits of the route. The limits apply when they are scraped: the
//! scrape shares the available series evenly among namespaces, and moves the counts of the remaining routes to `other`.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, LazyLock, OnceLock};

use arc_swap::ArcSwap;
use http::StatusCode;
use meshgate_core::snapshot::Key;
use meshgate_core::table::Table;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::registry::Registry;

use super::bounded::{SeriesLimits, all_exist};
use super::{MeasuredRequest, OTHER, short};
use crate::proxy::telemetry::latency::Buckets;
use crate::proxy::telemetry::mesh_metrics::gateway_name;

/// The most pairs of a Gateway and a route that have their own series.
const MAX_ROUTES: usize = 10_000;

/// The most of those that have their own histogram, whose series cost more.
const MAX_HISTOGRAMS: usize = 400;

/// The most values of a route's `code` label, apart from `other`.
const MAX_CODES: usize = 16;

/// Stands for the status of a request whose client left before the response.
const NO_STATUS: u16 = 1;

/// The statuses whose series start at 0 with a route's first response.
const ERROR_CODES: [u16; 4] = [500, 502, 503, 504];

/// A slot has its status above this many bits of count. It is 0 while it is free.
const COUNT_BITS: u32 = 54;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

/// Without scrapes, unused counters are removed once their number has doubled and grown by this much.
const SWEEP_SLACK: usize = 1_024;

/// The label values of a route. Routes of different kinds that have the same name share them.
#[derive(Debug, PartialEq, Eq, Hash)]
struct RouteId {
    gateway: String,
    /// Empty for requests that matched no route.
    route: String,
}

impl RouteId {
    fn new(gateway: &Key, route: Option<&Key>) -> Self {
        RouteId { gateway: gateway_name(gateway), route: route.map(short).unwrap_or_default() }
    }

    fn labels(&self) -> [(&str, &str); 2] {
        [("gateway", &self.gateway), ("route", &self.route)]
    }

    fn exists(&self, table: &Table) -> bool {
        all_exist(table, [&self.gateway, &self.route, ""])
    }

    fn namespace(&self) -> &str {
        self.route.split_once('/').map_or("", |(namespace, _)| namespace)
    }
}

/// The counters of one route. A request with a usual status touches the first cache line and the histogram.
#[derive(Debug, Default)]
#[repr(C, align(64))]
pub(super) struct RouteCounters {
    request_bytes: AtomicU64,
    response_bytes: AtomicU64,
    errors: AtomicU64,
    /// The responses of each status, in the order in which the statuses first occurred.
    slots: [AtomicU64; MAX_CODES],
    /// Responses whose status found no free slot.
    other_codes: AtomicU64,
    first_byte: FirstByte,
}

/// What scrapes know of a route.
#[derive(Default)]
struct RouteSeries {
    /// Made for the first request, because a node of a large cluster serves few of the routes.
    counters: OnceLock<Arc<RouteCounters>>,
    /// Whether the last scrape gave the counters their own series.
    has_series: AtomicBool,
    /// Whether the last scrape gave the route its own histogram.
    has_histogram: AtomicBool,
    /// Whether a scrape has shown the series of errors.
    has_shown_errors: AtomicBool,
}

impl RouteSeries {
    fn used_counters(&self) -> &Arc<RouteCounters> {
        self.counters.get_or_init(|| Arc::new(RouteCounters::new()))
    }

    /// All 0 before the first request. Nothing may be added to them.
    fn counters(&self) -> &RouteCounters {
        static UNUSED: LazyLock<RouteCounters> = LazyLock::new(RouteCounters::new);
        self.counters.get().map_or(&UNUSED, Arc::as_ref)
    }

    /// The errors, or 0 for the first sample of the series: `increase()` ignores the value with which a series appears.
    fn errors_to_show(&self) -> u64 {
        if self.has_shown_errors.swap(true, Relaxed) { self.counters().errors.load(Relaxed) } else { 0 }
    }
}

/// Aligned, so that the sum shares a cache line with the buckets of fast responses.
#[derive(Debug, Default)]
#[repr(align(64))]
struct FirstByte(Buckets);

impl RouteCounters {
    /// Reserves slots for the statuses that unusual ones must not displace.
    fn new() -> Self {
        let counters = RouteCounters::default();
        for status in [200].into_iter().chain(ERROR_CODES).chain([NO_STATUS]) {
            counters.add_responses(status, 0);
        }
        counters
    }

    pub(super) fn count(&self, end: &MeasuredRequest) {
        self.add_responses(end.status.map_or(NO_STATUS, |status| status.as_u16()), 1);
        if end.failed || end.status.is_some_and(|status| status.is_server_error()) {
            self.errors.fetch_add(1, Relaxed);
        }
        for (total, bytes) in [(&self.request_bytes, end.request_bytes), (&self.response_bytes, end.response_bytes)] {
            if bytes > 0 {
                total.fetch_add(bytes, Relaxed);
            }
        }
        if end.status.is_some() {
            self.first_byte.0.observe(end.first_byte);
        }
    }

    fn add_responses(&self, status: u16, count: u64) {
        let tag = u64::from(status) << COUNT_BITS;
        let takes = |slot: &&AtomicU64| {
            let value = match slot.load(Relaxed) {
                0 => slot.compare_exchange(0, tag, Relaxed, Relaxed).err().unwrap_or(tag),
                value => value,
            };
            value & !COUNT_MASK == tag
        };
        self.slots.iter().find(takes).unwrap_or(&self.other_codes).fetch_add(count, Relaxed);
    }

    /// The statuses that have a slot, with their counts.
    fn responses(&self) -> impl Iterator<Item = (u16, u64)> {
        self.slots.iter().map(|slot| slot.load(Relaxed)).take_while(|value| *value != 0).map(unpack)
    }

    fn is_active(&self) -> bool {
        self.responses().any(|(_, count)| count > 0) || self.other_codes.load(Relaxed) > 0
    }

    /// Adds all counts but the histogram's to `other`, and resets them.
    fn move_to(&self, other: &RouteCounters) {
        for (status, count) in self.slots.iter().map(|slot| unpack(slot.fetch_and(!COUNT_MASK, Relaxed))) {
            if count > 0 {
                other.add_responses(status, count);
            }
        }
        for (from, to) in self.totals().into_iter().zip(other.totals()) {
            to.fetch_add(from.swap(0, Relaxed), Relaxed);
        }
    }

    fn totals(&self) -> [&AtomicU64; 4] {
        [&self.request_bytes, &self.response_bytes, &self.errors, &self.other_codes]
    }
}

/// The status and the count of a slot.
fn unpack(slot: u64) -> (u16, u64) {
    ((slot >> COUNT_BITS) as u16, slot & COUNT_MASK)
}

type Route = (Arc<RouteId>, Arc<RouteSeries>);

/// The counters of all routes.
pub(super) struct RouteMetrics {
    table: Arc<ArcSwap<Table>>,
    known: Mutex<CountersByRoute>,
    other: Route,
    counter_overflow: Counter,
    histogram_overflow: Counter,
}

/// Counters are never removed while a rule caches them, because its requests would then be lost.
#[derive(Default)]
struct CountersByRoute {
    counters: HashMap<Arc<RouteId>, Arc<RouteSeries>>,
    /// The number of entries after the last removal.
    swept: usize,
}

impl CountersByRoute {
    fn retain(&mut self, keep: impl Fn(&RouteId) -> bool) {
        let is_cached = |counters: &Arc<RouteCounters>| Arc::strong_count(counters) > 1;
        self.counters.retain(|id, series| series.counters.get().is_some_and(is_cached) || keep(id));
        self.swept = self.counters.len();
    }
}

impl RouteMetrics {
    pub(super) fn register(registry: &mut Registry, limits: &SeriesLimits) -> Arc<Self> {
        let other = RouteId { gateway: OTHER.into(), route: OTHER.into() };
        let metrics = Arc::new(RouteMetrics {
            table: Arc::clone(&limits.table),
            known: Mutex::default(),
            other: (Arc::new(other), Arc::default()),
            counter_overflow: limits.overflow("meshgate_http_responses_total"),
            histogram_overflow: limits.overflow("meshgate_http_first_byte_seconds"),
        });
        registry.register_collector(Box::new(Arc::clone(&metrics)));
        metrics
    }

    /// The counters of a route, or of a Gateway's requests that match none.
    pub(super) fn counters(&self, gateway: &Key, route: Option<&Key>) -> Arc<RouteCounters> {
        let id = Arc::new(RouteId::new(gateway, route));
        let mut known = self.known.lock();
        if known.counters.len() >= 2 * known.swept + SWEEP_SLACK {
            let table = self.table.load();
            known.retain(|id| id.exists(&table));
        }
        Arc::clone(known.counters.entry(id).or_default().used_counters())
    }

    /// The routes of the current table. The lock is held only briefly, because a rule's first request needs it.
    fn current(&self) -> Vec<Route> {
        let table = self.table.load_full();
        let http = table.attached_routes().filter(|(_, route)| !route.kind.is_layer4());
        let attached: HashSet<Arc<RouteId>> =
            http.map(|(gateway, route)| Arc::new(RouteId::new(gateway, Some(route)))).collect();
        let mut known = self.known.lock();
        let is_current = |id: &RouteId| attached.contains(id) || id.route.is_empty() && id.exists(&table);
        known.retain(is_current);
        for id in &attached {
            known.counters.entry(Arc::clone(id)).or_default();
        }
        known.swept = known.counters.len();
        let mut routes = Vec::from_iter(known.counters.iter().map(|(id, of)| (Arc::clone(id), Arc::clone(of))));
        drop(known);
        routes.retain(|(id, _)| is_current(id));
        routes
    }

    /// Returns the routes that get series of counters, and those that get a histogram. The rest is added to `other`.
    fn limit<'r>(&'r self, routes: &'r [Route]) -> (Vec<&'r Route>, Vec<&'r Route>) {
        let (other, exported_before) = (self.other.1.used_counters(), RouteCounters::default());
        let (mut counted, excess) = share(routes.iter().collect(), MAX_ROUTES, |series| &series.has_series);
        let active = counted.iter().copied().filter(|(_, series)| series.counters().is_active());
        let (mut timed, untimed) = share(active.collect(), MAX_HISTOGRAMS, |series| &series.has_histogram);
        // A route that has just lost its series must not add its whole history to `other`.
        let target =
            |had_series: &AtomicBool| if had_series.swap(false, Relaxed) { &exported_before } else { &**other };
        for (_, series) in &excess {
            self.counter_overflow.inc_by(series.counters().is_active().into());
            series.has_shown_errors.store(false, Relaxed);
            series.counters().move_to(target(&series.has_series));
        }
        for (_, series) in untimed.iter().chain(&excess) {
            let moved = series.counters().first_byte.0.move_to(&target(&series.has_histogram).first_byte.0);
            self.histogram_overflow.inc_by((moved > 0).into());
        }
        counted.extend((!excess.is_empty() || other.is_active()).then_some(&self.other));
        timed.extend((!other.first_byte.0.is_empty()).then_some(&self.other));
        (counted, timed)
    }
}

/// Splits `routes` into at most `limit` chosen ones, for which it sets `flag`, and the rest. Namespaces take turns, so
/// only those with the most routes lose any. Within a namespace, the routes that were chosen before come first.
fn share(
    mut routes: Vec<&Route>,
    limit: usize,
    flag: impl Fn(&RouteSeries) -> &AtomicBool,
) -> (Vec<&Route>, Vec<&Route>) {
    if routes.len() > limit {
        routes.sort_by_key(|(_, series)| !flag(series).load(Relaxed));
        let mut turns: HashMap<&str, usize> = HashMap::new();
        let mut ranked = Vec::with_capacity(routes.len());
        for route in routes {
            let turn = turns.entry(route.0.namespace()).or_default();
            *turn += 1;
            ranked.push((*turn, route));
        }
        ranked.sort_by_key(|(turn, _)| *turn);
        routes = ranked.into_iter().map(|(_, route)| route).collect();
    }
    let rest = routes.split_off(limit.min(routes.len()));
    routes.iter().for_each(|(_, series)| flag(series).store(true, Relaxed));
    (routes, rest)
}

impl fmt::Debug for RouteMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RouteMetrics").finish_non_exhaustive()
    }
}

impl Collector for RouteMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let routes = self.current();
        let (counted, timed) = self.limit(&routes);
        let active = Vec::from_iter(counted.iter().copied().filter(|(_, series)| series.counters().is_active()));
        let mut total = |name: &str, help: &str, routes: &[&Route], of: fn(&RouteSeries) -> u64| {
            if routes.is_empty() {
                return Ok(());
            }
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Counter)?;
            routes
                .iter()
                .try_for_each(|(id, series)| ConstCounter::new(of(series)).encode(family.encode_family(&id.labels())?))
        };
        // metrics.md#http-routes: counter by gateway, route
        let help = "Responses with a 5xx status, and responses that the backend or meshgate aborted. Starts at 0";
        total("meshgate_http_errors", help, &counted, RouteSeries::errors_to_show)?;
        // metrics.md#http-routes: counter by gateway, route
        let help = "Bytes of request bodies, added when a request ends";
        total("meshgate_http_request_bytes", help, &active, |of| of.counters().request_bytes.load(Relaxed))?;
        // metrics.md#http-routes: counter by gateway, route
        let help = "Bytes of response bodies, added when a request ends";
        total("meshgate_http_response_bytes", help, &active, |of| of.counters().response_bytes.load(Relaxed))?;
        if !active.is_empty() {
            // metrics.md#http-routes: counter by gateway, route, code
            let help = "Finished requests by exact status, or `none` if the client left before the response. 500, \
                502, 503 and 504 start at 0 with the route's first response";
            let mut family = encoder.encode_descriptor("meshgate_http_responses", help, None, MetricType::Counter)?;
            active.iter().try_for_each(|route| encode_responses(&mut family, route))?;
        }
        if !timed.is_empty() {
            // metrics.md#http-routes: histogram by gateway, route
            let help = "Time from the request headers to the response headers";
            let mut family =
                encoder.encode_descriptor("meshgate_http_first_byte_seconds", help, None, MetricType::Histogram)?;
            for (id, series) in timed {
                series.counters().first_byte.0.encode(family.encode_family(&id.labels())?)?;
            }
        }
        Ok(())
    }
}

fn encode_responses(family: &mut MetricEncoder<'_>, (id, series): &Route) -> fmt::Result {
    let counters = series.counters();
    let mut encode = |code: &str, count: u64| {
        let [gateway, route] = id.labels();
        ConstCounter::new(count).encode(family.encode_family(&[gateway, route, ("code", code)])?)
    };
    for (status, count) in counters.responses().filter(|(status, count)| *count > 0 || ERROR_CODES.contains(status)) {
        encode(StatusCode::from_u16(status).as_ref().map_or("none", StatusCode::as_str), count)?;
    }
    match counters.other_codes.load(Relaxed) {
        0 => Ok(()),
        count => encode(OTHER, count),
    }
}

#[cfg(test)]
mod tests;
