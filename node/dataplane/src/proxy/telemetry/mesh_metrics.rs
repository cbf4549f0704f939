//! Metrics of pod-to-pod requests, labelled with the service accounts of both pods. The peers on the source node and on
//! the destination node each count a request.

use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;

use http::StatusCode;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_core::table::Table;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;

use super::latency::Latency;
use super::metrics::{self, Bounded, OTHER, SeriesLimits};

/// The most label sets of each counter. Further ones are counted as `other`.
const MAX_SERIES: usize = 2_000;

/// The most label sets of the histogram, whose series cost more.
const MAX_DURATIONS: usize = 400;

/// The peer that counts a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// The peer on the source pod's node.
    Source,
    /// The peer on the destination pod's node.
    Destination,
}

/// Labels of requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    reporter: &'static str,
    source: String,
    destination: String,
    service: String,
    code_class: &'static str,
}

/// Labels of durations.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DurationLabels {
    reporter: &'static str,
    source: String,
    destination: String,
    service: String,
}

/// Labels of bytes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByteLabels {
    reporter: &'static str,
    source: String,
    destination: String,
    service: String,
    direction: &'static str,
}

macro_rules! bounded {
    ($($labels:ident),*) => {$(
        impl metrics::Labels for $labels {
            fn overflow(&self) -> Self {
                $labels { source: OTHER.into(), destination: OTHER.into(), service: OTHER.into(), ..self.clone() }
            }

            fn names(&self) -> [&str; 3] {
                ["", "", &self.service]
            }
        }
    )*};
}

bounded!(RequestLabels, DurationLabels, ByteLabels);

/// The metric families of mesh requests.
pub struct CallerMetrics {
    requests: Bounded<RequestLabels, Counter>,
    durations: Bounded<DurationLabels, Latency>,
    bytes: Bounded<ByteLabels, Counter>,
}

/// The measurements of a finished request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MeshRequest {
    /// The response status, or `None` if there was no response.
    pub status: Option<StatusCode>,
    /// Nanoseconds from the request head to the end of the response.
    pub duration: u64,
    /// Bytes of the request body.
    pub sent: u64,
    /// Bytes of the response body.
    pub received: u64,
}

/// The counters of one source and destination, for each [`Side`].
#[derive(Debug)]
pub(crate) struct Pair {
    /// `namespace/service-account`, or `node/NAME` for a client in a node's own network.
    source: String,
    destination: String,
    /// `namespace/name` of the Service.
    service: String,
    counters: [Counters; 2],
}

#[derive(Debug, Default)]
struct Counters {
    /// Indexed by the first digit of the status, or 0 if there was no response.
    requests: [OnceLock<Counter>; 6],
    duration: OnceLock<Latency>,
    sent: OnceLock<Counter>,
    received: OnceLock<Counter>,
}

/// The Gateway as `namespace/name`. For a captured connection, the Service that the client dialled.
pub(crate) fn gateway_name(gateway: &Key) -> String {
    match gateway.kind {
        // A frontend's name already is the Service's `namespace/name`.
        Kind::Frontend => gateway.name.to_string(),
        _ => format!("{}/{}", gateway.namespace, gateway.name),
    }
}

/// The namespace and service account of the pod with this address.
pub(crate) fn account(table: &Table, address: IpAddr) -> Option<(&str, &str)> {
    table.workload(address).map(|(pod, workload)| (&*pod.namespace, workload.service_account.as_str()))
}

/// The service account of the pod with this address, as `namespace/name`.
pub(crate) fn account_of(table: &Table, address: IpAddr) -> Option<String> {
    account(table, address).map(|(namespace, name)| format!("{namespace}/{name}"))
}

impl CallerMetrics {
    /// Creates and registers the metrics.
    pub(crate) fn new(registry: &mut Registry, limits: &SeriesLimits) -> Self {
        // metrics.md#traffic-between-pods: counter by reporter, source, destination, service, code_class
        let help = "Finished HTTP requests from pods to Services";
        let requests = limits.family(registry, "meshgate_mesh_requests", help, MAX_SERIES);
        // metrics.md#traffic-between-pods: histogram by reporter, source, destination, service
        let help = "Time from the headers of a pod's request to a Service to the end of the response";
        let durations = limits.family(registry, "meshgate_mesh_request_duration_seconds", help, MAX_DURATIONS);
        // metrics.md#traffic-between-pods: counter by reporter, source, destination, service, direction
        let help = "Bytes of request bodies (`sent`) and response bodies (`received`) between pods and Services";
        let bytes = limits.family(registry, "meshgate_mesh_bytes", help, MAX_SERIES);
        CallerMetrics { requests, durations, bytes }
    }
}

impl Pair {
    /// Counters for requests from `source` to `destination` through `service`.
    pub(crate) fn new(source: String, destination: String, service: String) -> Self {
        Pair { source, destination, service, counters: Default::default() }
    }

    /// The destination workload.
    pub(crate) fn destination(&self) -> &str {
        &self.destination
    }

    /// Counters for requests from a remote pod to a pod of this node. Returns `None` unless both are known.
    pub(crate) fn hosted(table: &Table, node: &str, caller: IpAddr, called: SocketAddr) -> Option<Pair> {
        let (source, destination) = (account_of(table, caller)?, account_of(table, called.ip())?);
        let service = table.listed_by(node, called, caller).map(gateway_name).unwrap_or_default();
        Some(Pair::new(source, destination, service))
    }

    /// Records a finished request.
    pub(crate) fn finished(&self, metrics: &CallerMetrics, side: Side, call: &MeshRequest) {
        const CLASSES: [&str; 6] = ["none", "1xx", "2xx", "3xx", "4xx", "5xx"];
        let (reporter, counters) = match (side, &self.counters) {
            (Side::Source, [counters, _]) => ("source", counters),
            (Side::Destination, [_, counters]) => ("destination", counters),
        };
        let names = || (self.source.clone(), self.destination.clone(), self.service.clone());
        let class = call.status.map_or(0, |status| usize::from(status.as_u16() / 100).min(5));
        if let (Some(counter), Some(code_class)) = (counters.requests.get(class), CLASSES.get(class)) {
            let labels = || {
                let (source, destination, service) = names();
                RequestLabels { reporter, source, destination, service, code_class }
            };
            counter.get_or_init(|| metrics.requests.get(&labels())).inc();
        }
        let labels = || {
            let (source, destination, service) = names();
            DurationLabels { reporter, source, destination, service }
        };
        counters.duration.get_or_init(|| metrics.durations.get(&labels())).observe(call.duration);
        let ways = [("sent", &counters.sent, call.sent), ("received", &counters.received, call.received)];
        for (direction, counter, bytes) in ways.into_iter().filter(|(.., bytes)| *bytes > 0) {
            let labels = || {
                let (source, destination, service) = names();
                ByteLabels { reporter, source, destination, service, direction }
            };
            counter.get_or_init(|| metrics.bytes.get(&labels())).inc_by(bytes);
        }
    }
}
