//! The packet and conntrack marks inside a pod. The upper half is `mg` in ASCII. The kernel clears a packet's mark when
//! it leaves the namespace, so none of them meets the marks of kube-proxy or the pod network.

/// On the packets of the peer's sockets that connect to the pod's servers, and on their connections.
pub(super) const INBOUND: u32 = 0x6d67_0001;

/// On the connections and flows that the pod opened and the peer took, and on the peer's UDP replies to them.
pub(super) const CAPTURED: u32 = 0x6d67_0002;

/// On the packets of the peer's sockets that leave by the pod network, and on their connections.
pub(super) const PLAIN: u32 = 0x6d67_0003;

/// On packets that are routed to `lo` whatever their destination.
pub(super) const DIVERT: u32 = 0x6d67_0004;

/// On connections and flows that came in from the pod network.
pub(super) const OUTSIDE: u32 = 0x6d67_0005;

/// On connections and flows that left in plain text because capture had expired.
pub(super) const FALLBACK: u32 = 0x6d67_0006;
