//! Counts and logs the limits that end a client's connection or stream without a response that could name them.

use std::net::SocketAddr;

use meshgate_runtime::throttle::LogThrottle;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// A limit that ends a client's connection or stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientLimit {
    /// HTTP/2 frames that belong to no request.
    ControlFrames,
    /// Requests that were aborted at once.
    AbortedRequests,
    /// Streams that have failed in a connection's life.
    StreamErrors,
    /// Empty DATA frames that do not end their stream.
    SmallDataFrames,
    /// An HTTP/2 head that is too large even to be read and refused.
    HeaderBlock,
    /// An enrolled pod's share of connections and streams.
    PodShare,
    /// The share of streams of a client's address or of its Gateway.
    StreamShare,
    /// The time until a connection's first bytes, or until the head of an HTTP/3 request.
    FirstBytesTimeout,
    /// The time until a PING is acknowledged.
    PingTimeout,
    /// The time for which a response or a WebSocket may make no progress.
    StallTimeout,
    /// The time for which the rest of a refused HTTP/3 upload is discarded.
    DiscardTimeout,
}

/// The values of the label and log field `limit`.
const NAMES: [(ClientLimit, &str); 11] = [
    (ClientLimit::ControlFrames, "control_frames"),
    (ClientLimit::AbortedRequests, "aborted_requests"),
    (ClientLimit::StreamErrors, "stream_errors"),
    (ClientLimit::SmallDataFrames, "small_data_frames"),
    (ClientLimit::HeaderBlock, "header_block"),
    (ClientLimit::PodShare, "pod_share"),
    (ClientLimit::StreamShare, "stream_share"),
    (ClientLimit::FirstBytesTimeout, "first_bytes_timeout"),
    (ClientLimit::PingTimeout, "ping_timeout"),
    (ClientLimit::StallTimeout, "stall_timeout"),
    (ClientLimit::DiscardTimeout, "discard_timeout"),
];

impl ClientLimit {
    /// The value of the label `limit`, which is also the reason of the requests that end with their connection.
    pub(crate) fn name(self) -> &'static str {
        NAMES.iter().find(|(limit, _)| *limit == self).map_or("", |(_, name)| name)
    }
}

/// Each limit has its own throttle, so that a frequent one does not hide a rare one.
pub(crate) struct ClientLimits([Series; NAMES.len()]);

struct Series {
    limit: ClientLimit,
    counter: Counter,
    throttle: LogThrottle,
}

impl ClientLimits {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let family = Family::<[(&'static str, &'static str); 1], Counter>::default();
        // metrics.md#client-connections: counter by limit
        let help = "Client connections and streams that were ended for a limit that no response names. Starts at 0";
        registry.register("meshgate_client_limits_reached", help, family.clone());
        ClientLimits(NAMES.map(|(limit, name)| Series {
            limit,
            counter: family.get_or_create_owned(&[("limit", name)]),
            throttle: LogThrottle::new(),
        }))
    }

    /// Counts and logs that a limit has ended a connection or stream.
    pub(crate) fn record(&self, limit: ClientLimit, client: SocketAddr) {
        let Some(series) = self.0.iter().find(|series| series.limit == limit) else { return };
        series.counter.inc();
        if let Some(suppressed) = series.throttle.allow() {
            tracing::info!(limit = limit.name(), %client, suppressed, "ended a client's connection or stream at a limit");
        }
    }
}
