//! Merges the counts of all peers over a sliding window.

use std::collections::HashMap;
use std::time::Duration;

use meshgate_dataplane::proxy::watch::{BACKEND_GROUPING, Counts, GROUPINGS, MAX_GROUPS};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::{self, DetailedWatchResponse, Grouping, Row};
use tokio::sync::mpsc;

use super::local::REPORT_INTERVAL;
use super::view::{Coverage, View};

/// The window in seconds if the viewer names none, and the longest.
const DEFAULT_WINDOW: u32 = 10;
const MAX_WINDOW: u32 = 60;

/// The most memory that the histograms of one call may use.
const MAX_WINDOW_BYTES: usize = 64 * 1024 * 1024;

/// The most names in a row from a peer, and the most bytes in them together.
const MAX_NAMES: usize = 5;
const MAX_NAME_BYTES: usize = 1_024;

/// The counts of one row, by the number of their second.
#[derive(Default)]
struct Series(Vec<(u64, Counts)>);

impl Series {
    /// Adds counts, and returns by how many bytes the series grew.
    fn add(&mut self, second: u64, counts: Counts) -> usize {
        let Some((_, known)) = self.0.iter_mut().rev().find(|(known, _)| *known == second) else {
            let bytes = counts.bytes();
            self.0.push((second, counts));
            return bytes;
        };
        let before = known.bytes();
        known.merge(&counts);
        known.bytes() - before
    }

    /// Forgets the seconds before `first`, and returns the bytes that are left.
    fn expire(&mut self, first: u64) -> usize {
        self.0.retain(|(second, _)| *second >= first);
        self.0.iter().map(|(_, counts)| counts.bytes()).sum()
    }

    /// The figures up to the second `last`, which cover `seconds`.
    fn stats(&self, last: u64, seconds: f64) -> Figures {
        let mut sum = Counts::default();
        self.0.iter().filter(|(second, _)| *second <= last).for_each(|(_, counts)| sum.merge(counts));
        let [p50_ms, p95_ms, p99_ms] = [0.5, 0.95, 0.99].map(|share| sum.percentile_ms(share));
        let count = sum.count();
        let stats =
            pb::TrafficStats { count, errors: sum.errors(), rate: count as f64 / seconds, p50_ms, p95_ms, p99_ms };
        Figures { stats, outcomes: sum.outcomes() }
    }
}

/// The sum of a series.
struct Figures {
    stats: pb::TrafficStats,
    outcomes: pb::TrafficOutcomes,
}

/// Joins what a peer has sent about one row. A peer of 0.2.0 sends no outcomes.
fn counts_of(message: &observe::Counts, outcomes: Option<&pb::TrafficOutcomes>) -> Counts {
    let mut counts = Counts::from(message);
    if let Some(outcomes) = outcomes {
        counts.add_outcomes(outcomes);
    }
    counts
}

/// The view of one top.
pub(super) struct Top {
    window: u64,
    /// The number of the second that the next tick ends, from 0.
    current: u64,
    /// The second that each peer's latest report was counted in.
    latest: HashMap<NodeName, u64>,
    total: Series,
    /// Indexed by [`Grouping`] and [`BACKEND_GROUPING`].
    groups: [HashMap<Vec<String>, Series>; GROUPINGS + 1],
    bytes: usize,
    /// The last second in which a row was left out.
    truncated: Option<u64>,
}

impl Top {
    /// Creates a view over `window` seconds, or says why that is invalid.
    pub(super) fn new(window: u32) -> Result<Self, String> {
        if window > MAX_WINDOW {
            return Err(format!("invalid window of {window} seconds: the longest is {MAX_WINDOW}"));
        }
        let window = u64::from(if window == 0 { DEFAULT_WINDOW } else { window });
        let (latest, total, groups) = Default::default();
        Ok(Top { window, current: 0, latest, total, groups, bytes: 0, truncated: None })
    }

    /// Returns false if the row had to be left out.
    fn add_row(
        &mut self,
        second: u64,
        Row { grouping, names, counts }: Row,
        outcomes: Option<&pb::TrafficOutcomes>,
    ) -> bool {
        let groups = usize::try_from(grouping).ok().and_then(|index| self.groups.get_mut(index));
        let (Some(groups), Some(counts)) = (groups, counts) else { return false };
        let fits = names.len() <= MAX_NAMES
            && names.iter().map(String::len).sum::<usize>() <= MAX_NAME_BYTES
            && self.bytes < MAX_WINDOW_BYTES
            && (groups.len() < MAX_GROUPS || groups.contains_key(&names));
        if fits {
            self.bytes += groups.entry(names).or_default().add(second, counts_of(&counts, outcomes));
        }
        fits
    }

    /// Forgets what has left the window.
    fn expire(&mut self) {
        let first = (self.current + 1).saturating_sub(self.window);
        let mut bytes = self.total.expire(first);
        for groups in &mut self.groups {
            groups.retain(|_, series| {
                bytes += series.expire(first);
                !series.0.is_empty()
            });
        }
        self.bytes = bytes;
        self.latest.retain(|_, second| *second >= first);
        self.truncated = self.truncated.filter(|second| *second >= first);
    }

    fn seconds(&self) -> f64 {
        (self.current + 1).min(self.window) as f64
    }

    /// The rows of a grouping that had traffic, the busiest first. Adds the outcomes of each to `outcomes`.
    fn rows<T>(
        &self,
        grouping: impl Into<i32>,
        convert: fn(&[String], &Figures) -> Option<T>,
        outcomes: &mut Vec<pb::TrafficOutcomes>,
    ) -> Vec<T> {
        let grouping: i32 = grouping.into();
        let groups = usize::try_from(grouping).ok().and_then(|index| self.groups.get(index)).into_iter().flatten();
        let rows = groups.map(|(names, series)| (names, series.stats(self.current, self.seconds())));
        let mut rows: Vec<_> = rows.filter(|(_, figures)| figures.stats.count > 0).collect();
        rows.sort_unstable_by(|a, b| b.1.stats.count.cmp(&a.1.stats.count).then_with(|| a.0.cmp(b.0)));
        rows.into_iter()
            .filter_map(|(names, figures)| convert(names, &figures).inspect(|_| outcomes.push(figures.outcomes)))
            .collect()
    }

    fn report(&self, (missing, nodes): Coverage) -> pb::DetailedTopResponse {
        let total = self.total.stats(self.current, self.seconds());
        let mut report = pb::DetailedTopResponse::default();
        report.total = Some(total.outcomes);
        report.backends = self.rows(BACKEND_GROUPING, backend, &mut Vec::new());
        report.base = Some(pb::TopResponse {
            seconds: self.seconds(),
            total: Some(total.stats),
            routes: self.rows(Grouping::Routes, route, &mut report.routes),
            rules: self.rows(Grouping::Rules, route, &mut report.rules),
            workloads: self.rows(Grouping::Workloads, call, &mut report.workloads),
            calls: self.rows(Grouping::Calls, call, &mut report.calls),
            links: self.rows(Grouping::Links, call, &mut Vec::new()),
            missing,
            nodes,
            truncated: self.truncated.is_some(),
        });
        report
    }
}

fn backend(names: &[String], figures: &Figures) -> Option<pb::BackendTraffic> {
    let (backend, rule) = names.split_last()?;
    let mut row = pb::BackendTraffic::default();
    row.rule = Some(route(rule, figures)?);
    row.backend.clone_from(backend);
    row.outcomes = Some(figures.outcomes);
    Some(row)
}

fn route(names: &[String], figures: &Figures) -> Option<pb::RouteTraffic> {
    let [kind, namespace, name, rule @ ..] = names else { return None };
    let rule = rule.first().map_or(Ok(0), |rule| rule.parse::<u32>()).ok()?;
    let (kind, namespace, name) = (kind.clone(), namespace.clone(), name.clone());
    Some(pb::RouteTraffic { kind, namespace, name, rule, stats: Some(figures.stats) })
}

fn call(names: &[String], figures: &Figures) -> Option<pb::CallTraffic> {
    let (destination, source) = names.split_last()?;
    let source = source.first().cloned().unwrap_or_default();
    Some(pb::CallTraffic { source, destination: destination.clone(), stats: Some(figures.stats) })
}

impl View for Top {
    type Response = pb::DetailedTopResponse;

    /// A little more than a second, so that the peers' first reports have arrived.
    const FIRST_TICK: Duration = Duration::from_millis(1_200);
    const TICK: Duration = REPORT_INTERVAL;
    const QUEUE: usize = 2;

    fn accept(&mut self, node: &NodeName, response: impl Into<DetailedWatchResponse>) {
        let detailed: DetailedWatchResponse = response.into();
        let response = detailed.base.unwrap_or_default();
        let mut second = self.latest.get(node).copied();
        if let Some(total) = &response.total {
            // If a peer reports just around the tick, two reports can arrive in one second. The later one is kept for
            // the next second, or else the rate would jump.
            let next = second.map_or(0, |second| second + 1).clamp(self.current, self.current + 1);
            self.latest.insert(node.clone(), next);
            self.total.add(next, counts_of(total, detailed.total.as_ref()));
            second = Some(next);
        }
        let Some(second) = second else { return };
        let mut complete = !response.truncated;
        for (index, row) in response.rows.into_iter().enumerate() {
            complete &= self.add_row(second, row, detailed.outcomes.get(index));
        }
        if !complete {
            self.truncated = self.truncated.max(Some(second));
        }
    }

    fn tick(&mut self, coverage: Coverage, viewer: &mpsc::Sender<pb::DetailedTopResponse>) {
        self.expire();
        if let Ok(permit) = viewer.try_reserve() {
            permit.send(self.report(coverage));
        }
        self.current += 1;
    }
}

#[cfg(test)]
mod tests {
    use meshgate_proto::observe::WatchResponse;

    use super::*;

    fn row(grouping: Grouping, names: &[&str], requests: u64) -> Row {
        let mut counts = Counts::default();
        (0..requests).for_each(|index| counts.observe(10_000_000, index == 0));
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        Row { grouping: grouping.into(), names, counts: Some((&counts).into()) }
    }

    /// One second of a peer with one route.
    fn report(name: &str, requests: u64) -> WatchResponse {
        let row = row(Grouping::Routes, &["HTTPRoute", "shop", name], requests);
        WatchResponse { total: row.counts.clone(), rows: vec![row], ..WatchResponse::default() }
    }

    fn tick(top: &mut Top) -> pb::TopResponse {
        let (viewer, mut responses) = mpsc::channel(1);
        top.tick(Coverage::default(), &viewer);
        responses.try_recv().unwrap().base.unwrap()
    }

    fn rates(response: &pb::TopResponse) -> Vec<(&str, f64)> {
        response.routes.iter().map(|route| (route.name.as_str(), route.stats.as_ref().unwrap().rate)).collect()
    }

    #[test]
    fn peers_are_summed_and_old_seconds_leave_the_window() {
        let mut top = Top::new(2).unwrap();
        top.accept(&"n1".into(), report("a", 4));
        top.accept(&"n2".into(), report("a", 2));
        let first = tick(&mut top);
        let total = first.total.as_ref().unwrap();
        assert_eq!((first.seconds, total.count, total.errors, rates(&first)), (1.0, 6, 2, vec![("a", 6.0)]));
        assert!((8.0..=12.5).contains(&total.p50_ms), "{total:?}");
        top.accept(&"n1".into(), report("b", 10));
        assert_eq!(rates(&tick(&mut top)), [("b", 5.0), ("a", 3.0)]);
        assert_eq!(rates(&tick(&mut top)), [("b", 5.0)]);
        assert!(tick(&mut top).routes.is_empty());
        assert_eq!((top.bytes, top.latest.len()), (0, 0));
    }

    #[test]
    fn reports_that_arrive_around_the_tick_give_a_steady_rate() {
        let mut top = Top::new(1).unwrap();
        for reports in [2, 0, 2, 1, 0, 2] {
            (0..reports).for_each(|_| top.accept(&"n1".into(), report("a", 5)));
            assert_eq!(rates(&tick(&mut top)), [("a", 5.0)]);
        }
    }

    #[test]
    fn later_parts_of_a_report_fill_the_other_groupings() {
        let mut top = Top::new(0).unwrap();
        top.accept(&"n1".into(), report("a", 1));
        let rows = vec![
            row(Grouping::Rules, &["HTTPRoute", "shop", "a", "3"], 1),
            row(Grouping::Workloads, &["to"], 1),
            row(Grouping::Links, &["n1", "n2"], 1),
        ];
        top.accept(&"n1".into(), WatchResponse { rows, ..WatchResponse::default() });
        let response = tick(&mut top);
        let ends = |call: &pb::CallTraffic| format!("{}>{}", call.source, call.destination);
        assert_eq!([ends(&response.workloads[0]), ends(&response.links[0])], [">to", "n1>n2"]);
        assert_eq!((response.rules[0].rule, response.calls.len(), response.truncated), (3, 0, false));
    }

    #[test]
    fn rows_beyond_the_limits_are_left_out_and_reported() {
        assert!(Top::new(MAX_WINDOW + 1).is_err());
        let long = "x".repeat(MAX_NAME_BYTES + 1);
        let many = (0..=MAX_GROUPS).map(|index| row(Grouping::Workloads, &[index.to_string().as_str()], 1)).collect();
        let unknown = Row { grouping: 99, ..row(Grouping::Workloads, &["a"], 1) };
        let cases = [(vec![row(Grouping::Workloads, &[long.as_str()], 1)], 0), (vec![unknown], 0), (many, MAX_GROUPS)];
        for (rows, kept) in cases {
            let mut top = Top::new(1).unwrap();
            top.accept(&"n1".into(), WatchResponse { rows, ..report("a", 1) });
            let response = tick(&mut top);
            assert_eq!((response.workloads.len(), response.truncated), (kept, true));
            assert!(!tick(&mut top).truncated);
        }
    }
}
