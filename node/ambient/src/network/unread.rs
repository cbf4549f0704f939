//! Tells whether a pod has sent datagrams that its peer has not read yet.

use super::connections::{address, socket_table};
use super::sockets::LISTENERS;

/// The bytes that wait for the peer. `None` if the pod's traffic is not captured.
pub(crate) fn unread_bytes() -> Option<u64> {
    let sockets = ["udp", "udp6"].map(socket_table).concat();
    let in_listeners = sockets.lines().filter_map(queued_in_listener).reduce(u64::saturating_add)?;
    Some(socket_table("netlink").lines().filter_map(queued_by_netfilter).fold(in_listeners, u64::saturating_add))
}

/// The bytes in the receive queue, if the line describes a listener.
fn queued_in_listener(line: &str) -> Option<u64> {
    let mut fields = line.split_whitespace();
    let local = address(fields.nth(1)?)?;
    let (_sending, received) = fields.nth(2)?.split_once(':')?;
    u64::from_str_radix(received, 16).ok().filter(|_| LISTENERS.contains(&local))
}

/// The same for a socket of netfilter, such as the packet queue in which a guest's first datagrams wait.
fn queued_by_netfilter(line: &str) -> Option<u64> {
    let mut fields = line.split_whitespace();
    let protocol: i32 = fields.nth(1)?.parse().ok()?;
    fields.nth(2)?.parse().ok().filter(|_| protocol == libc::NETLINK_NETFILTER)
}
