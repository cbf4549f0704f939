//! Output documents of `tap` and `top`, and the figures that `routes --stats` adds.

use jiff::Timestamp;
use meshgate_proto::admin as proto;
use serde::Serialize;

use super::some;
use crate::missing::Missing;
use crate::table::{Cell, Tint, plain};
use crate::{human, kinds};

/// The traffic of a time window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Stats {
    /// Finished requests, and connections and flows when they open or fail.
    pub count: u64,
    /// Of those: 5xx responses, aborted responses, and connections that failed.
    pub errors: u64,
    /// `count` for each second.
    pub rate: f64,
    /// The median duration of a request, or time to connect. Percentiles are estimated from a histogram.
    pub p50_ms: f64,
    /// The 95th percentile.
    pub p95_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
}

impl From<proto::TrafficStats> for Stats {
    fn from(stats: proto::TrafficStats) -> Self {
        let proto::TrafficStats { count, errors, rate, p50_ms, p95_ms, p99_ms } = stats;
        Self { count, errors, rate, p50_ms, p95_ms, p99_ms }
    }
}

impl Stats {
    /// The share of errors; 0 without traffic.
    pub fn error_percent(&self) -> f64 {
        self.percent(self.errors)
    }

    /// The share that `part` has of the traffic.
    pub fn percent(&self, part: u64) -> f64 {
        100.0 * part as f64 / self.count.max(1) as f64
    }

    /// The headers of [`Stats::cells`].
    pub fn columns(wide: bool) -> &'static [&'static str] {
        if wide { &["RPS", "ERRORS", "P50", "P95", "P99", "COUNT"] } else { &["RPS", "ERRORS", "P50", "P99"] }
    }

    /// The figures as table cells.
    pub fn cells(&self, wide: bool) -> Vec<Cell> {
        let if_any = |text: String| if self.count == 0 { String::new() } else { text };
        let latency = |ms| plain(if_any(human::millis(ms)));
        let tint = if self.errors > 0 { Tint::Bad } else { Tint::Plain };
        let errors = Cell::new(if_any(human::percent(self.error_percent())), tint);
        let mut cells = vec![plain(human::rate(self.rate)), errors, latency(self.p50_ms)];
        cells.extend(wide.then(|| latency(self.p95_ms)));
        cells.push(latency(self.p99_ms));
        cells.extend(wide.then(|| plain(self.count.to_string())));
        cells
    }
}

/// Output of `top`: one report.
#[derive(Debug, PartialEq, Serialize)]
pub struct Top {
    /// The time that the figures cover.
    pub seconds: f64,
    /// The number of peers that were counting.
    pub nodes: u32,
    /// All traffic, whatever `-n` says.
    pub total: Stats,
    /// How much of it meshgate refused; `null` if an older peer counted some of it.
    pub refused: Option<u64>,
    /// What had traffic, in the order of `--sort`.
    pub rows: Vec<TopRow>,
    /// A limit on rows was reached, so some traffic is only in `total`.
    pub truncated: bool,
    /// The peers that were not counting.
    pub missing: Vec<Missing>,
}

/// The traffic of a route, a workload or a pair of workloads. Objects are given as `kind/namespace/name`.
#[derive(Debug, PartialEq, Serialize)]
pub struct TopRow {
    /// With `top routes`: the route; `null` for traffic that matched none.
    pub route: Option<String>,
    /// With `top calls`: the caller's service account, or else the point of entry.
    pub source: Option<String>,
    /// With `top workloads` and `top calls`: the service account, or else the Service or outside host.
    pub destination: Option<String>,
    /// The figures.
    pub stats: Stats,
    /// How many meshgate itself refused, as with 401, 403 or 429; `null` if an older peer counted some of the traffic.
    pub refused: Option<u64>,
}

/// The number of refusals, if the outcomes cover all of the traffic.
fn refused(stats: Stats, outcomes: Option<&proto::TrafficOutcomes>) -> Option<u64> {
    outcomes.filter(|outcomes| outcomes.known >= stats.count).map(|outcomes| outcomes.refused)
}

impl From<proto::DetailedTopResponse> for Top {
    fn from(detailed: proto::DetailedTopResponse) -> Self {
        let report = detailed.base.unwrap_or_default();
        let of_calls = [detailed.workloads, detailed.calls].concat();
        let stats = |stats: Option<proto::TrafficStats>| stats.map(Stats::from).unwrap_or_default();
        let routes = report.routes.into_iter().enumerate().map(|(index, row)| TopRow {
            route: (!row.name.is_empty()).then(|| kinds::reference(&row.kind, &row.namespace, &row.name)),
            source: None,
            destination: None,
            stats: stats(row.stats),
            refused: refused(stats(row.stats), detailed.routes.get(index)),
        });
        let calls = report.workloads.into_iter().chain(report.calls).enumerate().map(|(index, row)| TopRow {
            route: None,
            source: some(row.source.replacen("gateway//", "ingressclass/", 1)),
            destination: some(row.destination),
            stats: stats(row.stats),
            refused: refused(stats(row.stats), of_calls.get(index)),
        });
        Self {
            seconds: report.seconds,
            nodes: report.nodes,
            total: stats(report.total),
            refused: refused(stats(report.total), detailed.total.as_ref()),
            rows: routes.chain(calls).collect(),
            truncated: report.truncated,
            missing: Missing::all(report.missing),
        }
    }
}

/// Output of `tap`: one request, connection or flow. Fields that the access log has too mean the same as there.
#[derive(Debug, PartialEq, Serialize)]
pub struct TapEvent {
    /// `ts` of the access log.
    pub time: Option<Timestamp>,
    /// `http`, `tcp`, `tls`, `udp`
    pub kind: String,
    /// `end`, or `open` when a connection or flow has reached its pod.
    pub phase: String,
    /// The node that accepted the traffic.
    pub node: String,
    /// `gateway`, or `source` for captured traffic.
    pub reporter: String,
    /// The Gateway, or for captured traffic the Service, as `namespace/name`.
    pub gateway: Option<String>,
    /// The route or Ingress, as `namespace/name`.
    pub route: Option<String>,
    /// Its kind.
    pub route_kind: Option<String>,
    /// Index of the rule, from 0.
    pub rule: Option<u32>,
    /// The chosen Service, as `namespace/name:port`.
    pub backend: Option<String>,
    /// The HTTP method; `null` if the request was too malformed to tell.
    pub method: Option<String>,
    /// The requested host, or a connection's server name.
    pub host: Option<String>,
    /// The path, without the query.
    pub path: Option<String>,
    /// `HTTP/1.1`, `TCP`, ...
    pub protocol: Option<String>,
    /// The HTTP status; `null` for a connection, or if the client left before there was one.
    pub status: Option<u32>,
    /// `ok`, or what went wrong.
    pub reason: String,
    /// The duration.
    pub dur_us: u64,
    /// The time to the response headers, or to reach the pod.
    pub ttfb_us: u64,
    /// Bytes from the client.
    pub req_bytes: u64,
    /// Bytes to the client.
    pub resp_bytes: u64,
    /// Attempts after the first.
    pub retries: u32,
    /// The client's address.
    pub src_ip: String,
    /// The client's pod.
    pub src_pod: Option<String>,
    /// That pod's service account.
    pub src_workload: Option<String>,
    /// The endpoint's address and port.
    pub dst: Option<String>,
    /// The endpoint's pod.
    pub dst_pod: Option<String>,
    /// That pod's service account.
    pub dst_workload: Option<String>,
    /// The endpoint's node.
    pub dst_node: Option<String>,
    /// `local`, `tunnel`, `direct`, `fallback`
    pub via: Option<String>,
    /// The policy that allowed or denied it.
    pub policy_name: Option<String>,
    /// The verdict of EgressPolicies on traffic that leaves the cluster: `allowed`, `audited` or `denied`. Other
    /// events lack this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub egress: Option<String>,
}

impl TapEvent {
    /// Joins the two messages of an event.
    pub fn new(event: proto::TapEvent, details: proto::TapEventDetails) -> Self {
        Self {
            time: Timestamp::from_microsecond((event.ts * 1e6).round() as i64).ok(),
            kind: event.kind,
            phase: event.phase,
            node: event.node,
            reporter: event.reporter,
            gateway: some(event.gateway),
            route: some(event.route),
            route_kind: some(event.route_kind),
            rule: event.rule,
            backend: some(event.backend),
            method: some(event.method),
            host: some(event.host),
            path: some(event.path),
            protocol: some(event.protocol),
            status: (event.status != 0).then_some(event.status),
            reason: event.reason,
            dur_us: event.dur_us,
            ttfb_us: event.ttfb_us,
            req_bytes: event.req_bytes,
            resp_bytes: event.resp_bytes,
            retries: event.retries,
            src_ip: event.src_ip,
            src_pod: some(event.src_pod),
            src_workload: some(event.src_workload),
            dst: some(event.dst),
            dst_pod: some(event.dst_pod),
            dst_workload: some(event.dst_workload),
            dst_node: some(event.dst_node),
            via: some(event.via),
            policy_name: some(details.policy_name),
            egress: some(details.egress),
        }
    }
}
