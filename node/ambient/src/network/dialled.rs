//! Lists and ends the TCP connections that a pod has opened through the pod network.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use netlink_bindings::consts::NLM_F_ACK;
use netlink_bindings::inet_diag::{Msg, ReqV2, Sockid, TcpState};
use rustix::net::netlink::SOCK_DIAG;

use super::outbound::{ATTEMPTS, address_of, ends_of, read_sockets};
use crate::netlink::{exchange, message};

/// The type of the sock_diag(7) request that aborts a socket.
const SOCK_DESTROY: u16 = 21;

const FAMILIES: [i32; 2] = [libc::AF_INET, libc::AF_INET6];

/// Ends the connections from one of `addresses` to the destinations in `ended`, and returns the destinations of the others.
///
/// # Errors
/// The kernel cannot list the sockets, or cannot end one.
pub(crate) fn end_dialled(addresses: &[IpAddr], ended: &BTreeSet<SocketAddr>) -> io::Result<BTreeSet<SocketAddr>> {
    let mut staying = BTreeSet::new();
    for socket in dialled_from(addresses)? {
        let destination = ends_of(&socket).remote;
        if ended.contains(&destination) {
            abort(socket.family, socket.sockid)?;
        } else {
            staying.insert(destination);
        }
    }
    Ok(staying)
}

/// Whether the kernel has `CONFIG_INET_DIAG_DESTROY`.
pub(crate) fn can_end_connections() -> bool {
    // No connection has port 0, so this ends none.
    static CAN: LazyLock<bool> = LazyLock::new(|| abort(libc::AF_INET as u8, Sockid::new()).is_ok());
    *CAN
}

/// A listener on a connection's local port does not prove that the pod has accepted it, because a program can add one
/// later. So the listener decides only if the socket's counters are inconsistent in every reading.
fn dialled_from(addresses: &[IpAddr]) -> io::Result<Vec<Msg>> {
    let mut listening = BTreeSet::new();
    // By their cookies, and with whether the counters have ever been consistent.
    let mut candidates = BTreeMap::new();
    for attempt in 0..ATTEMPTS {
        let mut visit = |socket: &Msg, counted_syns: Option<i32>| {
            let state = TcpState::from_value(socket.state.into());
            // A socket that its program has closed has no inode, and still sends what it has queued.
            let is_open = (socket.inode != 0 || socket.wqueue > 0) && !matches!(state, Some(TcpState::SynSent));
            if matches!(state, Some(TcpState::Listen)) {
                listening.insert(socket.sockid.sport());
            } else if attempt == 0 && is_open && addresses.contains(&address_of(socket, socket.sockid.src)) {
                candidates.insert(socket.sockid.cookie, (socket.clone(), false));
            }
            match counted_syns {
                Some(0) => drop(candidates.remove(&socket.sockid.cookie)),
                Some(1) | None => drop(candidates.entry(socket.sockid.cookie).and_modify(|it| it.1 = true)),
                Some(_) => {}
            }
        };
        // A kernel without IPv6 fails only the second.
        let [of_ipv4, _] = FAMILIES.map(|family| read_sockets(family, &mut visit));
        of_ipv4?;
        if candidates.values().all(|(socket, _)| !listening.contains(&socket.sockid.sport())) {
            break;
        }
    }
    let is_dialled =
        |(socket, is_consistent): &(Msg, bool)| *is_consistent || !listening.contains(&socket.sockid.sport());
    Ok(candidates.into_values().filter(is_dialled).map(|(socket, _)| socket).collect())
}

/// The program gets `ECONNABORTED`, and the other end a reset.
fn abort(family: u8, sockid: Sockid) -> io::Result<()> {
    let request = ReqV2 { family, protocol: libc::IPPROTO_TCP as u8, sockid, ..ReqV2::new() };
    match exchange(Some(SOCK_DIAG), &message(SOCK_DESTROY, NLM_F_ACK as u16, request.as_slice())) {
        // It has closed meanwhile.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => Ok(()),
        outcome => outcome,
    }
}
