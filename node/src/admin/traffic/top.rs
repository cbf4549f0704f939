//! Merges the counts of all peers over a sliding window.

use std::collections::HashMap;
use std::time::Duration;

use meshgate_dataplane::proxy::watch::{Counts, GROUPINGS, MAX_GROUPS};
use meshgate_identity::NodeName;
use meshgate_proto::admin as pb;
use meshgate_proto::observe::{DetailedWatchResponse, Grouping, Row};
use tokio::sync::mpsc;

use super::local::REPORT_INTERVAL;
use super::view::{Coverage, View};

/// The window in seconds if the viewer names none, and the longest.
const DEFAULT_WINDOW: u32 = 10;
const MAX_WINDOW: u32 = 60;

/// The most memory that the histograms of one call may use.
const MAX_WINDOW_BYTES: usize = 32 * 1024 * 1024;

/// The most names in a row from a peer, and the most bytes in them together.
const MAX_NAMES: usize = 4;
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
    fn stats(&self, last: u64, seconds: f64) -> pb::TrafficStats {
        let mut sum = Counts::default();
        self.0.iter().filter(|(second, _)| *second <= last).for_each(|(_, counts)| sum.merge(counts));
        let [p50_ms, p95_ms, p99_ms] = [0.5, 0.95, 0.99].map(|share| sum.percentile_ms(share));
        let count = sum.count();
        pb::TrafficStats { count, errors: sum.errors(), rate: count as f64 / seconds, p50_ms, p95_ms, p99_ms }
    }
}

/// The view of one top.
pub(super) struct Top {
    window: u64,
    /// The number of the second that the next tick ends, from 0.
    current: u64,
    /// The second that each peer's latest report was counted in.
    latest: HashMap<NodeName, u64>,
    total: Series,
    /// Indexed by [`Grouping`].
    groups: [HashMap<Vec<String>, Series>; GROUPINGS],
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
    fn add_row(&mut self, second: u64, Row { grouping, names, counts }: Row) -> bool {
        let groups = usize::try_from(grouping).ok().and_then(|index| self.groups.get_mut(index));
        let (Some(groups), Some(counts)) = (groups, counts) else { return false };
        let fits = names.len() <= MAX_NAMES
            && names.iter().map(String::len).sum::<usize>() <= MAX_NAME_BYTES
            && self.bytes < MAX_WINDOW_BYTES
            && (groups.len() < MAX_GROUPS || groups.contains_key(&names));
        if fits {
            self.bytes += groups.entry(names).or_default().add(second, Counts::from(&counts));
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

    /// The rows of a grouping that had traffic, the busiest first.
    fn rows<T>(&self, grouping: Grouping, convert: fn(&[String], pb::TrafficStats) -> Option<T>) -> Vec<T> {
        let groups = self.groups.get(grouping as usize).into_iter().flatten();
        let rows = groups.map(|(names, series)| (names, series.stats(self.current, self.seconds())));
        let mut rows: Vec<_> = rows.filter(|(_, stats)| stats.count > 0).collect();
        rows.sort_unstable_by(|a, b| b.1.count.cmp(&a.1.count).then_with(|| a.0.cmp(b.0)));
        rows.into_iter().filter_map(|(names, stats)| convert(names, stats)).collect()
    }

    fn report(&self, (missing, nodes): Coverage) -> pb::TopResponse {
        pb::TopResponse {
            seconds: self.seconds(),
            total: Some(self.total.stats(self.current, self.seconds())),
            routes: self.rows(Grouping::Routes, route),
            rules: self.rows(Grouping::Rules, route),
            workloads: self.rows(Grouping::Workloads, call),
            calls: self.rows(Grouping::Calls, call),
            links: self.rows(Grouping::Links, call),
            missing,
            nodes,
            truncated: self.truncated.is_some(),
        }
    }
}

fn route(names: &[String], stats: pb::TrafficStats) -> Option<pb::RouteTraffic> {
    let [kind, namespace, name, rule @ ..] = names else { return None };
    let rule = rule.first().map_or(Ok(0), |rule| rule.parse::<u32>()).ok()?;
    let (kind, namespace, name) = (kind.clone(), namespace.clone(), name.clone());
    Some(pb::RouteTraffic { kind, namespace, name, rule, stats: Some(stats) })
}

fn call(names: &[String], stats: pb::TrafficStats) -> Option<pb::CallTraffic> {
    let (destination, source) = names.split_last()?;
    let source = source.first().cloned().unwrap_or_default();
    Some(pb::CallTraffic { source, destination: destination.clone(), stats: Some(stats) })
}

impl View for Top {
    type Response = pb::TopResponse;

    /// A little more than a second, so that the peers' first reports have arrived.
    const FIRST_TICK: Duration = Duration::from_millis(1_200);
    const TICK: Duration = REPORT_INTERVAL;
    const QUEUE: usize = 2;

    fn accept(&mut self, node: &NodeName, response: impl Into<DetailedWatchResponse>) {
        let response = response.into().base.unwrap_or_default();
        let mut second = self.latest.get(node).copied();
        if let Some(total) = &response.total {
            // If a peer reports just around the tick, two reports can arrive in one second. The later one is kept for
            // the next second, or else the rate would jump.
            let next = second.map_or(0, |second| second + 1).clamp(self.current, self.current + 1);
            self.latest.insert(node.clone(), next);
            self.total.add(next, Counts::from(total));
            second = Some(next);
        }
        let Some(second) = second else { return };
        let mut complete = !response.truncated;
        for row in response.rows {
            complete &= self.add_row(second, row);
        }
        if !complete {
            self.truncated = self.truncated.max(Some(second));
        }
    }

    fn tick(&mut self, coverage: Coverage, viewer: &mpsc::Sender<pb::TopResponse>) {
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
        responses.try_recv().unwrap()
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
