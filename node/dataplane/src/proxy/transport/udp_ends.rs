//! Keeps two UDP flows from entering a pod with the same addresses and ports.
//!
//! A client may use one socket for a Service and for the pod behind it. The kernel would let both flows' sockets have the
//! client's port, and give all replies to one of them. So the second flow gets another port, as it would under NAT.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use parking_lot::Mutex;

static CLAIMED: Mutex<BTreeSet<(SocketAddr, SocketAddr)>> = Mutex::new(BTreeSet::new());

/// Reserves a source and a destination until dropped.
pub(super) struct UdpEnds((SocketAddr, SocketAddr));

impl UdpEnds {
    /// Returns `None` if another flow has these ends.
    pub(super) fn claim(from: SocketAddr, to: SocketAddr) -> Option<UdpEnds> {
        let is_new = CLAIMED.lock().insert((from, to));
        is_new.then(|| UdpEnds((from, to)))
    }
}

impl Drop for UdpEnds {
    fn drop(&mut self) {
        CLAIMED.lock().remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_belong_to_one_flow_at_a_time() {
        let [from, to, other] = ["10.0.0.2:4000", "10.0.0.3:53", "10.0.0.3:54"].map(|end| end.parse().unwrap());
        let first = UdpEnds::claim(from, to).unwrap();
        assert!((0..2).all(|_| UdpEnds::claim(from, to).is_none()));
        assert!(UdpEnds::claim(from, other).is_some());
        drop(first);
        assert!(UdpEnds::claim(from, to).is_some());
    }
}
