//! Finds the process's [bounded sockets](super::sockets), to resize their buffers or to close them when stalled.
//!
//! It tries every descriptor, so a connection pays nothing for being listed. The bound on unsent bytes marks a socket as
//! that of a proxied connection; those of gossip, replication and the tunnel's fallback have none.

use std::cmp::Reverse;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::time::Duration;

use super::sockets::{self, Bounds};
use crate::tcp_queues::{ESTABLISHED, OptionValue, option};

/// The kernel's `TCP_LISTEN`.
const LISTEN: u8 = 10;

/// A socket waits for a reader if it holds bytes, and none has moved for this long.
const WAITING: Duration = Duration::from_millis(100);

/// A socket whose other end has taken nothing for this long is stalled, and may be closed.
const STALLED: Duration = Duration::from_secs(10);

/// The same for one whose own bytes are not being read. Its reader may still be emptying the buffers in between.
const STALLED_FURTHER_ON: Duration = Duration::from_secs(45);

/// The start of the kernel's `SO_MEMINFO`, in bytes.
#[repr(C)]
struct SocketMemory {
    received: u32,
    receive_buffer: u32,
    _others: [u32; 3],
    queued: u32,
}

// SAFETY: it has only numbers.
#[expect(unsafe_code, reason = "the kernel writes it")]
unsafe impl OptionValue for SocketMemory {}

/// A socket as it was seen. Its owner may close it at any time.
pub(super) struct Socket {
    descriptor: RawFd,
    /// Unique, whereas the descriptor is reused.
    cookie: u64,
    unsent_bound: u32,
    info: libc::tcp_info,
    memory: SocketMemory,
}

/// Lists the sockets.
pub(super) fn all() -> impl Iterator<Item = Socket> {
    let descriptors = super::status_field("FDSize:").unwrap_or(0);
    (0..descriptors as RawFd).filter_map(Socket::inspect)
}

/// Resets the stalled sockets that hold the most, until they make up `bytes`. Returns their number.
pub(super) fn close_stalled(bytes: u64) -> u64 {
    let is_stalled = |socket: &Socket| socket.has_been_blocked(STALLED) || socket.has_been_full(STALLED_FURTHER_ON);
    let mut stalled: Vec<Socket> = all().filter(is_stalled).collect();
    // The owner of a blocked socket notices a reset at once, and frees the rest of the connection.
    stalled.sort_by_key(|socket| Reverse((socket.has_been_blocked(STALLED), socket.held())));
    let mut freed = 0;
    let mut closed = 0;
    for socket in stalled {
        if freed >= bytes {
            break;
        }
        if socket.reset() {
            freed += socket.held();
            closed += 1;
        }
    }
    closed
}

impl Socket {
    fn inspect(descriptor: RawFd) -> Option<Socket> {
        // First, so that `hold` fails if any of the rest is about a later socket.
        let cookie = cookie(descriptor)?;
        let unsent_bound = option(descriptor, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT).ok()?;
        [Bounds::LARGE.unsent, Bounds::SMALL.unsent].contains(&unsent_bound).then_some(())?;
        let info = sockets::tcp_info(descriptor)?;
        let memory = option(descriptor, libc::SOL_SOCKET, libc::SO_MEMINFO).ok()?;
        Some(Socket { descriptor, cookie, unsent_bound, info, memory })
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.has_been_blocked(WAITING) || self.has_been_full(WAITING)
    }

    fn has_been_blocked(&self, time: Duration) -> bool {
        self.info.tcpi_notsent_bytes > 0 && millis(self.info.tcpi_last_data_sent) >= time
    }

    /// A sender that has closed its side does not wait, and neither does a connection that moves the other way.
    fn has_been_full(&self, time: Duration) -> bool {
        let is_full = self.info.tcpi_state == ESTABLISHED && self.memory.received > self.memory.receive_buffer / 4;
        is_full && millis(self.info.tcpi_last_data_recv.min(self.info.tcpi_last_data_sent)) >= time
    }

    fn held(&self) -> u64 {
        u64::from(self.memory.received) + u64::from(self.memory.queued)
    }

    /// Makes the buffers as small as they can be now.
    pub(super) fn shrink(&self) {
        let Bounds { unsent, receive } = Bounds::SMALL;
        if self.info.tcpi_state == LISTEN {
            return self.resize_listener(Bounds::SMALL);
        }
        // The kernel would drop what exceeds the buffer, and the sender would then back off. So the buffer must still hold
        // what it has, and the largest window that may have been announced. With less than a segment, none would open.
        let needed = self.memory.received / 2 + self.info.tcpi_rcv_ssthresh.max(self.info.tcpi_rcv_mss);
        let receive = receive.max(needed);
        let shrinks = self.is_near() && receive <= Bounds::LARGE.receive / 2 && receive < self.receive_bound();
        if (shrinks || self.unsent_bound != unsent)
            && let Some(socket) = self.hold()
        {
            sockets::set_unsent(socket.as_fd(), unsent);
            if shrinks {
                sockets::set_receive(socket.as_fd(), receive);
            }
        }
    }

    /// Undoes [`Socket::shrink`], or the bounds of a socket that was opened with small buffers.
    pub(super) fn enlarge(&self) {
        let Bounds { unsent, receive } = Bounds::LARGE;
        if self.info.tcpi_state == LISTEN {
            return self.resize_listener(Bounds::LARGE);
        }
        let was_shrunk = self.unsent_bound != unsent;
        let grows = self.receive_bound() == Bounds::SMALL.receive
            || was_shrunk && self.is_near() && self.receive_bound() <= receive / 2;
        let Some(socket) = (was_shrunk || grows).then(|| self.hold()).flatten() else { return };
        sockets::set_unsent(socket.as_fd(), unsent);
        if grows {
            // The handshake has fixed the window's scale. Its upper bound does not follow the buffer.
            let receive = receive.min(u32::from(u16::MAX) << (self.info.tcpi_snd_rcv_wscale >> 4));
            sockets::set_receive(socket.as_fd(), receive);
            sockets::set_tcp_option(socket.as_fd(), libc::TCP_WINDOW_CLAMP, receive);
        }
    }

    fn resize_listener(&self, bounds: Bounds) {
        if let Some(socket) = self.hold() {
            bounds.set_before_handshake(socket.as_fd());
            if bounds == Bounds::LARGE {
                sockets::set_tcp_option(socket.as_fd(), libc::TCP_MAXSEG, 0);
            }
        }
    }

    fn is_near(&self) -> bool {
        sockets::has_short_round_trip(&self.info)
    }

    fn receive_bound(&self) -> u32 {
        self.memory.receive_buffer / 2
    }

    /// Frees the buffers and resets the connection. The socket's owner gets an error, as if the other end had done that.
    fn reset(&self) -> bool {
        self.hold().is_some_and(|socket| rustix::net::connect_unspec(socket).is_ok())
    }

    /// Returns a descriptor of its own for the socket, unless that has been closed.
    #[expect(unsafe_code, reason = "the descriptor belongs to another thread")]
    fn hold(&self) -> Option<OwnedFd> {
        // SAFETY: the call fails for a number that is not open, and otherwise returns a descriptor that nobody owns.
        let copy = unsafe {
            let copy = libc::fcntl(self.descriptor, libc::F_DUPFD_CLOEXEC, 0);
            (copy >= 0).then(|| OwnedFd::from_raw_fd(copy))
        };
        copy.filter(|copy| cookie(copy.as_raw_fd()) == Some(self.cookie))
    }
}

fn cookie(descriptor: RawFd) -> Option<u64> {
    option(descriptor, libc::SOL_SOCKET, libc::SO_COOKIE).ok()
}

fn millis(count: u32) -> Duration {
    Duration::from_millis(count.into())
}

#[cfg(test)]
mod tests {
    use std::io::{ErrorKind, Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    /// A socket of the peer, and the other end.
    fn connection() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let other = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (listener.accept().unwrap().0, other)
    }

    fn seen(socket: &TcpStream) -> Socket {
        all().find(|seen| seen.descriptor == socket.as_raw_fd()).unwrap()
    }

    /// Writes until nothing has moved for a while. Returns the number of bytes.
    fn fill(mut socket: &TcpStream) -> usize {
        socket.set_write_timeout(Some(3 * WAITING)).unwrap();
        std::iter::from_fn(|| socket.write(&[7; 4096]).ok()).sum()
    }

    #[test]
    fn only_bounded_sockets_are_found() {
        let (own, other) = connection();
        sockets::bound_accepted(&own);
        assert!(!seen(&own).is_waiting());
        assert!(all().all(|seen| seen.descriptor != other.as_raw_fd()));
    }

    #[test]
    fn a_reset_is_an_error_at_both_ends() {
        let (mut own, mut reader) = connection();
        sockets::bound_accepted(&own);
        fill(&own);
        let stalled = seen(&own);
        assert!(stalled.is_waiting() && !stalled.has_been_blocked(STALLED));
        assert!(stalled.info.tcpi_notsent_bytes < 2 * Bounds::LARGE.unsent);
        assert!(stalled.reset());
        assert_eq!(own.write(b"x").unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(own.read(&mut [0]).is_err(), "it never looks like a clean end");
        assert_eq!(reader.read_to_end(&mut Vec::new()).unwrap_err().kind(), ErrorKind::ConnectionReset);
    }

    #[test]
    fn a_later_socket_with_the_same_descriptor_is_left_alone() {
        let (own, _other) = connection();
        sockets::bound_accepted(&own);
        let (later, _other) = connection();
        assert!(!Socket { descriptor: later.as_raw_fd(), ..seen(&own) }.reset());
    }

    #[test]
    fn resizing_a_full_socket_loses_nothing() {
        let (mut own, sender) = connection();
        sockets::bound_accepted(&own);
        let sent = fill(&sender);
        assert!(seen(&own).is_waiting());
        seen(&own).shrink();
        assert_eq!(seen(&own).unsent_bound, Bounds::SMALL.unsent);
        seen(&own).enlarge();
        assert_eq!(seen(&own).unsent_bound, Bounds::LARGE.unsent);
        drop(sender);
        assert_eq!(own.read_to_end(&mut Vec::new()).unwrap(), sent);
    }
}
