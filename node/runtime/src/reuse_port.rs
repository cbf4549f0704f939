//! Chooses among the sockets that share a port by `SO_REUSEPORT`.

use std::io;
use std::os::fd::{AsFd, AsRawFd as _};

/// Installs a classic BPF program for all sockets of this socket's port. It returns the position of a packet's socket, in
/// the order in which they were bound. If there is none at that position, the kernel chooses by a hash.
///
/// # Errors
/// The program is invalid, or the socket does not share its port.
#[expect(unsafe_code, reason = "neither socket2 nor rustix has this option")]
pub fn steer(socket: impl AsFd, instructions: &[libc::sock_filter]) -> io::Result<()> {
    let program = libc::sock_fprog { len: instructions.len() as u16, filter: instructions.as_ptr().cast_mut() };
    let (pointer, length) = ((&raw const program).cast(), size_of_val(&program) as libc::socklen_t);
    let (socket, option) = (socket.as_fd().as_raw_fd(), libc::SO_ATTACH_REUSEPORT_CBPF);
    // SAFETY: the borrow keeps the descriptor open, and the kernel only copies `program` and the instructions, which
    // both outlive the call.
    match unsafe { libc::setsockopt(socket, libc::SOL_SOCKET, option, pointer, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
