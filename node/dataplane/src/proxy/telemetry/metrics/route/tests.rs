//! The limits of the route metrics. `tests/edge/route_metrics.rs` covers them with real requests.

use http::Version;
use meshgate_core::snapshot::{self, Attachment, Kind, Resource, SnapshotId};

use super::*;
use crate::proxy::telemetry::metrics::{OK, RequestOutcome};

struct Scraped {
    registry: Registry,
    metrics: Arc<RouteMetrics>,
    /// Holds counters as the rules of a table do.
    cached: Mutex<Vec<Arc<RouteCounters>>>,
}

fn gateway() -> Key {
    Key::new(Kind::Gateway, "n", "g")
}

fn routes(namespace: &str, count: usize) -> Vec<Key> {
    (0..count).map(|number| Key::new(Kind::HttpRoute, namespace, &format!("r{number}"))).collect()
}

impl Scraped {
    fn new() -> Self {
        let mut registry = Registry::default();
        let limits = SeriesLimits::new(&Arc::default());
        let metrics = RouteMetrics::register(&mut registry, &limits);
        limits.register_overflow(&mut registry);
        Scraped { registry, metrics, cached: Mutex::default() }
    }

    fn set(&self, keys: &[Key], present: bool) {
        let attachments = vec![Attachment { gateway: gateway(), listener: "http".into(), hosts: vec![] }];
        let route = snapshot::Route {
            generation: 1,
            created: None,
            attachments,
            rules: vec![],
            needs: vec![],
            policies: vec![],
        };
        let route = present.then(|| Arc::new(Resource::Route(route)));
        let changes = Vec::from_iter(keys.iter().map(|key| (key.clone(), route.clone())));
        let table = &self.metrics.table;
        table.store(Arc::new(table.load().update(SnapshotId::default(), &changes).0));
    }

    fn respond(&self, route: &Key, status: u16) {
        let counters = self.metrics.counters(&gateway(), Some(route));
        let outcome = RequestOutcome {
            status: StatusCode::from_u16(status).ok(),
            version: Version::HTTP_11,
            reason: OK,
            failed: false,
            duration: 1,
            own: 1,
            via: None,
            backend: None,
        };
        counters.count(&outcome.into());
        self.cached.lock().push(counters);
    }

    fn text(&self) -> String {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &self.registry).unwrap();
        text
    }
}

/// The number and the sum of the series of `meshgate_{name}` whose line contains `part`.
fn series(text: &str, name: &str, part: &str) -> (usize, u64) {
    let start = format!("meshgate_{name}{{");
    let lines = text.lines().filter(|line| line.starts_with(&start) && line.contains(part));
    let values = Vec::from_iter(lines.map(|line| line.rsplit_once(' ').unwrap().1.parse::<u64>().unwrap()));
    (values.len(), values.iter().sum())
}

#[test]
fn unusual_statuses_displace_neither_usual_ones_nor_those_of_other_routes() {
    let (scraped, keys) = (Scraped::new(), routes("n", 2));
    scraped.set(&keys, true);
    (600..1000).chain([200, 503, 0]).for_each(|status| scraped.respond(&keys[0], status));
    scraped.respond(&keys[1], 999);
    let text = scraped.text();
    let responses = |part| series(&text, "http_responses_total", part);
    assert_eq!(responses("n/r0"), (MAX_CODES + 1, 403));
    for part in [r#"r0",code="200""#, r#"r0",code="503""#, r#"r0",code="none""#, r#"r1",code="999""#] {
        assert_eq!(responses(part), (1, 1), "{part}");
    }
}

#[test]
fn errors_before_the_first_scrape_show_as_an_increase() {
    let (scraped, keys) = (Scraped::new(), routes("n", 1));
    scraped.set(&keys, true);
    [500, 503, 404].into_iter().for_each(|status| scraped.respond(&keys[0], status));
    assert_eq!([(); 3].map(|()| series(&scraped.text(), "http_errors_total", "")), [(1, 0), (1, 2), (1, 2)]);
}

#[test]
fn five_thousand_active_routes_keep_their_counters_and_no_observation_is_lost() {
    let (scraped, keys) = (Scraped::new(), routes("n", 5_000));
    scraped.set(&keys, true);
    assert_eq!(series(&scraped.text(), "http_errors_total", "n/r"), (5_000, 0));
    for round in 1..=2 {
        keys.iter().for_each(|route| scraped.respond(route, 502));
        let text = scraped.text();
        assert_eq!(series(&text, "http_errors_total", "n/r"), (5_000, round * 5_000));
        assert_eq!(series(&text, "http_responses_total", r#"code="502""#), (5_000, round * 5_000));
        assert_eq!(series(&text, "http_first_byte_seconds_count", ""), (MAX_HISTOGRAMS + 1, round * 5_000));
        assert_eq!(series(&text, "series_overflow_total", "http_responses_total"), (1, 0));
    }
}

#[test]
fn only_the_namespace_with_the_most_routes_loses_series() {
    let (scraped, large, small) = (Scraped::new(), routes("large", MAX_ROUTES), routes("small", 10));
    scraped.set(&large, true);
    large.iter().for_each(|route| scraped.respond(route, 500));
    assert_eq!(series(&scraped.text(), "http_errors_total", "other"), (0, 0));

    scraped.set(&small, true);
    small.iter().for_each(|route| scraped.respond(route, 200));
    let text = scraped.text();
    assert_eq!(series(&text, "http_errors_total", "small/"), (10, 0));
    assert_eq!(series(&text, "http_first_byte_seconds_count", "small/"), (10, 10));
    assert_eq!(series(&text, "http_errors_total", "other"), (1, 0), "old errors are not counted again");

    large.iter().for_each(|route| scraped.respond(route, 500));
    let text = scraped.text();
    assert_eq!(series(&text, "http_errors_total", "large/"), (MAX_ROUTES - 10, 2 * (MAX_ROUTES as u64 - 10)));
    assert_eq!(series(&text, "http_errors_total", "other"), (1, 10));
    assert!(series(&text, "series_overflow_total", "http_responses_total").1 >= 10);
}

#[test]
fn counters_of_deleted_routes_are_freed_without_a_scrape() {
    let scraped = Scraped::new();
    routes("gone", 10 * SWEEP_SLACK).iter().for_each(|route| drop(scraped.metrics.counters(&gateway(), Some(route))));
    assert!(scraped.metrics.known.lock().counters.len() <= SWEEP_SLACK);
}
