//! Counts and logs upstream sockets that could not be opened for lack of a local resource. Files and ports belong to
//! the whole process, so the counters do too.

use std::net::SocketAddr;
use std::sync::LazyLock;

use meshgate_runtime::throttle::LogThrottle;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

static FAILURES: LazyLock<Family<[(&str, &str); 1], Counter>> = LazyLock::new(Family::default);

/// The `reason` label of each [`Shortage`].
const REASONS: [&str; 3] = ["no_descriptors", "no_tcp_ports", "no_udp_ports"];

/// One for each [`Shortage`].
static THROTTLES: [LogThrottle; 3] = [const { LogThrottle::new() }; 3];

/// The resource that ran out.
#[derive(Clone, Copy)]
pub(crate) enum Shortage {
    /// File descriptors outside the reserve.
    Files,
    /// TCP source ports towards one destination.
    TcpPorts,
    /// The peer's share of the node's UDP ports.
    UdpPorts,
}

impl Shortage {
    /// Records that no socket to `destination` could be opened.
    pub(crate) fn record(self, destination: SocketAddr) {
        let remedy = match self {
            Shortage::Files => "out of file descriptors; raise the hard limit of open files",
            Shortage::TcpPorts => {
                "no free source port for this destination; add pods, or widen net.ipv4.ip_local_port_range"
            }
            Shortage::UdpPorts => "too many UDP flows; widen net.ipv4.ip_local_port_range, or allow more open files",
        };
        FAILURES.get_or_create(&[("reason", REASONS[self as usize])]).inc();
        if let Some(suppressed) = THROTTLES[self as usize].allow() {
            tracing::warn!(%destination, suppressed, "cannot open an upstream socket: {remedy}");
        }
    }
}

/// Registers the counters, which start at 0.
pub(super) fn register(registry: &mut Registry) {
    for reason in REASONS {
        FAILURES.get_or_create_owned(&[("reason", reason)]);
    }
    // metrics.md#process: counter by reason
    let help = "Sockets to pods that could not be opened: `no_descriptors`, `no_tcp_ports` or `no_udp_ports`. Starts \
        at 0";
    registry.register("meshgate_upstream_socket_failures", help, FAILURES.clone());
}
