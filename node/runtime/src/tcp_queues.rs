//! What the kernel says about the bytes of a TCP socket.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _, RawFd};

use libc::c_int;

/// How often counters are read again because a packet has arrived meanwhile.
const ATTEMPTS: usize = 1000;

/// The kernel's `TCP_ESTABLISHED`.
pub(crate) const ESTABLISHED: u8 = 1;

/// The written bytes that the other end has not acknowledged. A FIN counts as one.
#[expect(unsafe_code, reason = "neither socket2 nor rustix has SIOCOUTQ")]
pub fn unacknowledged(socket: impl AsFd) -> u64 {
    let mut bytes: c_int = 0;
    // SAFETY: the borrow keeps the descriptor open, and the kernel writes one `int`.
    unsafe { libc::ioctl(socket.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    bytes.unsigned_abs().into()
}

/// The unread bytes, plus one if there was a FIN. `None` if a read would fail or wait. It takes the socket's error.
#[expect(unsafe_code, reason = "neither socket2 nor rustix has TCP_INQ")]
pub fn unread_with_fin(socket: impl AsFd) -> Option<u64> {
    #[repr(C)]
    struct Control {
        header: libc::cmsghdr,
        unread: c_int,
    }
    let descriptor = socket.as_fd().as_raw_fd();
    let on: c_int = 1;
    // SAFETY: zeroes are valid for both structs. The borrow keeps the descriptor open. The kernel reads `on`, and the only
    // buffer of the message is `control`, each with its true size.
    unsafe {
        libc::setsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_INQ, (&raw const on).cast(), size_of_val(&on) as _);
        let mut control: Control = std::mem::zeroed();
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_control = (&raw mut control).cast();
        message.msg_controllen = size_of::<Control>() as _;
        libc::recvmsg(descriptor, &raw mut message, libc::MSG_PEEK | libc::MSG_DONTWAIT);
        (control.header.cmsg_type == libc::TCP_CM_INQ).then_some(control.unread.unsigned_abs().into())
    }
}

/// How far a socket has been used.
pub(crate) struct Positions {
    /// The bytes that were ever written. A FIN counts as one, and so does the SYN of a socket that has dialled.
    pub written: u64,
    /// The bytes that were ever read.
    pub consumed: u64,
    /// Whether finding that out may have taken the socket's error.
    pub may_have_taken_error: bool,
}

/// Derives the positions from counters and queues, between two packets. The socket must keep urgent bytes in its stream.
pub(crate) fn positions(socket: impl AsFd + Copy) -> io::Result<Positions> {
    let mut may_have_taken_error = false;
    let mut before = totals(socket)?;
    for _ in 0..ATTEMPTS {
        let written = before.acknowledged + unacknowledged(socket);
        let unread = match before.state {
            _ if before.received == 0 => 0,
            ESTABLISHED => rustix::io::ioctl_fionread(socket)?,
            _ => {
                may_have_taken_error = true;
                unread_with_fin(socket).unwrap_or(0)
            }
        };
        let after = totals(socket)?;
        if (after.state, after.acknowledged, after.received) == (before.state, before.acknowledged, before.received) {
            return Ok(Positions { written, consumed: after.received.saturating_sub(unread), may_have_taken_error });
        }
        before = after;
    }
    Err(io::ErrorKind::ResourceBusy.into())
}

/// The counters of a socket.
#[derive(Clone, Copy)]
struct Totals {
    state: u8,
    acknowledged: u64,
    /// A FIN counts as one.
    received: u64,
}

fn totals(socket: impl AsFd) -> io::Result<Totals> {
    let info: libc::tcp_info = option(socket.as_fd().as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO)?;
    Ok(Totals { state: info.tcpi_state, acknowledged: info.tcpi_bytes_acked, received: info.tcpi_bytes_received })
}

/// The value of a socket option.
///
/// # Safety
/// Any bytes must be a valid value.
#[expect(unsafe_code, reason = "the kernel writes such values")]
pub(crate) unsafe trait OptionValue: Sized {
    /// The bytes that the kernel must know. The rest is 0 if it does not.
    const NEEDED: usize = size_of::<Self>();
}

// SAFETY: these three have only numbers.
#[expect(unsafe_code, reason = "see the trait")]
unsafe impl OptionValue for u32 {}
#[expect(unsafe_code, reason = "see the trait")]
unsafe impl OptionValue for u64 {}
#[expect(unsafe_code, reason = "see the trait")]
unsafe impl OptionValue for libc::tcp_info {
    const NEEDED: usize = std::mem::offset_of!(libc::tcp_info, tcpi_data_segs_in);
}

/// Reads a socket option. That changes nothing, so the descriptor may be any number.
#[expect(unsafe_code, reason = "rustix lacks these options")]
pub(crate) fn option<T: OptionValue>(descriptor: RawFd, level: c_int, name: c_int) -> io::Result<T> {
    let mut length = size_of::<T>() as libc::socklen_t;
    // SAFETY: any bytes are valid for `T`, and the kernel writes at most `length` of them.
    unsafe {
        let mut value: T = std::mem::zeroed();
        match libc::getsockopt(descriptor, level, name, (&raw mut value).cast(), &raw mut length) {
            0 if length as usize >= T::NEEDED => Ok(value),
            0 => Err(io::ErrorKind::Unsupported.into()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::time::Duration;

    use rustix::net::sockopt::set_socket_linger;

    use super::*;

    #[test]
    fn the_consumed_bytes_are_known_however_the_sender_ends() {
        for (sends_fin, resets) in [(false, false), (true, false), (false, true), (true, true)] {
            for reads in [0, 2, 5, 6] {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                let mut reader = listener.accept().unwrap().0;
                let base = positions(&sender).unwrap().written;
                sender.write_all(b"hello").unwrap();
                assert_eq!(positions(&sender).unwrap().written - base, 5);
                if sends_fin {
                    sender.shutdown(Shutdown::Write).unwrap();
                }
                set_socket_linger(&sender, Some(Duration::ZERO)).unwrap();
                let _open = (!resets).then_some(sender);
                reader.set_read_timeout(Some(Duration::from_millis(20))).unwrap();
                let read = (0..reads).filter(|_| reader.read(&mut [0]).is_ok_and(|length| length == 1)).count();
                assert_eq!(positions(&reader).unwrap().consumed, read as u64, "{sends_fin} {resets} {reads}");
            }
        }
    }
}
