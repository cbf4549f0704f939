//! Bounds the kernel's buffers of the TCP sockets of proxied connections, which cgroup v2 counts as memory.
//!
//! Only the unsent part of a send buffer is bounded, so the bytes on their way to a distant reader are not. A receive
//! buffer is also the sender's window, so it is bounded only if the sender is near. All this is best effort.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, RawFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use libc::c_int;
use rustix::net::sockopt::set_socket_recv_buffer_size;

use super::buffers;
use crate::tcp_queues::option;

/// The bytes that a socket may hold unsent, with large buffers.
const LARGE_UNSENT: u32 = 256 * 1024;
/// The same with small ones.
const SMALL_UNSENT: u32 = 8 * 1024;
/// The bytes that a near sender may send ahead, with large buffers. The kernel allows twice the memory for them.
const LARGE_RECEIVE: u32 = 256 * 1024;
/// The same with small ones.
const SMALL_RECEIVE: u32 = 16 * 1024;
/// The largest segment with small buffers. A window of only one or two of loopback's segments would stall.
const SMALL_SEGMENT: u32 = 4 * 1024;
/// The longest round trip to a near sender.
const NEAR: Duration = Duration::from_micros(500);

/// The hashes of addresses that were found to be near. A window that a socket has announced cannot be taken back, so
/// its size must be known before the handshake.
static NEAR_ADDRESSES: [AtomicU64; 1024] = [const { AtomicU64::new(0) }; 1024];

/// The bounds of one socket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Bounds {
    pub unsent: u32,
    pub receive: u32,
}

impl Bounds {
    pub(super) const LARGE: Bounds = Bounds { unsent: LARGE_UNSENT, receive: LARGE_RECEIVE };
    pub(super) const SMALL: Bounds = Bounds { unsent: SMALL_UNSENT, receive: SMALL_RECEIVE };

    fn current() -> Bounds {
        if buffers::are_small() { Bounds::SMALL } else { Bounds::LARGE }
    }

    pub(super) fn set_before_handshake(self, socket: BorrowedFd<'_>) {
        set_unsent(socket, self.unsent);
        set_receive(socket, self.receive);
        if self == Bounds::SMALL {
            set_tcp_option(socket, libc::TCP_MAXSEG, SMALL_SEGMENT);
        }
    }
}

/// Bounds a client's connection. The client may be distant.
pub fn bound_accepted(socket: impl AsFd) {
    set_unsent(socket.as_fd(), Bounds::current().unsent);
}

/// Bounds all connections of a listener whose clients are on this node.
pub fn bound_local_listener(socket: impl AsFd) {
    Bounds::current().set_before_handshake(socket.as_fd());
}

/// Bounds a socket that is about to connect.
pub fn bound_dialling(socket: impl AsFd, to: IpAddr) {
    let bounds = Bounds::current();
    if is_near(to) {
        bounds.set_before_handshake(socket.as_fd());
    } else {
        set_unsent(socket.as_fd(), bounds.unsent);
    }
}

/// Learns from a handshake whether later connections to the address can have a bounded receive buffer.
pub fn measure_distance(socket: impl AsFd, to: IpAddr) {
    let known = KnownAddress::of(to);
    let is_near = tcp_info(socket.as_fd().as_raw_fd()).is_some_and(|info| has_short_round_trip(&info));
    if is_near != known.is_near() {
        known.slot.store(if is_near { known.hash } else { 0 }, Ordering::Relaxed);
    }
}

/// Whether the last connection to the address has shown it to be near.
pub fn is_near(address: IpAddr) -> bool {
    KnownAddress::of(address).is_near()
}

struct KnownAddress {
    slot: &'static AtomicU64,
    hash: u64,
}

impl KnownAddress {
    fn of(address: IpAddr) -> Self {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(address);
        KnownAddress { slot: &NEAR_ADDRESSES[hash as usize % NEAR_ADDRESSES.len()], hash }
    }

    fn is_near(&self) -> bool {
        self.slot.load(Ordering::Relaxed) == self.hash
    }
}

pub(super) fn tcp_info(socket: RawFd) -> Option<libc::tcp_info> {
    option(socket, libc::IPPROTO_TCP, libc::TCP_INFO).ok()
}

pub(super) fn has_short_round_trip(info: &libc::tcp_info) -> bool {
    Duration::from_micros(info.tcpi_min_rtt.into()) <= NEAR
}

pub(super) fn set_unsent(socket: BorrowedFd<'_>, bytes: u32) {
    set_tcp_option(socket, libc::TCP_NOTSENT_LOWAT, bytes);
}

pub(super) fn set_receive(socket: BorrowedFd<'_>, bytes: u32) {
    let _ = set_socket_recv_buffer_size(socket, bytes as usize);
}

#[expect(unsafe_code, reason = "rustix lacks these options")]
pub(super) fn set_tcp_option(socket: BorrowedFd<'_>, name: c_int, value: u32) {
    let length = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the borrow keeps the descriptor open, and the kernel only reads the `length` bytes of `value`.
    unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, name, (&raw const value).cast(), length) };
}
