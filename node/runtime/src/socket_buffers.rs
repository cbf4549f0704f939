//! The kernel's limits on the buffers of UDP sockets. The default of 208 KiB overflows in one burst on a fast link.

use std::{fs, io};

use rustix::net::sockopt::{
    set_socket_recv_buffer_size, set_socket_send_buffer_size, socket_recv_buffer_size, socket_send_buffer_size,
};
use rustix::net::{AddressFamily, SocketType};

/// The size that the tunnel asks for in each direction.
pub const WANTED: usize = 4 * 1024 * 1024;

/// The lower of `net.core.rmem_max` and `net.core.wmem_max`, but at most [`WANTED`]. Containers may not see those settings.
///
/// # Errors
/// No socket can be opened.
pub fn granted() -> io::Result<usize> {
    let socket = rustix::net::socket(AddressFamily::UNIX, SocketType::DGRAM, None)?;
    set_socket_recv_buffer_size(&socket, WANTED)?;
    set_socket_send_buffer_size(&socket, WANTED)?;
    // Linux reports twice what it has granted.
    Ok(socket_recv_buffer_size(&socket)?.min(socket_send_buffer_size(&socket)?) / 2)
}

/// Raises both limits to [`WANTED`], unless they are higher.
///
/// # Errors
/// This process is not root in the node's own network, with a writable `/proc/sys`. The message names the setting.
pub fn raise() -> io::Result<()> {
    for name in ["rmem_max", "wmem_max"] {
        raise_in(&format!("/proc/sys/net/core/{name}"))
            .map_err(|error| io::Error::new(error.kind(), format!("cannot raise net.core.{name}: {error}")))?;
    }
    Ok(())
}

fn raise_in(file: &str) -> io::Result<()> {
    let present: usize = fs::read_to_string(file)?.trim().parse().map_err(io::Error::other)?;
    if present < WANTED { fs::write(file, WANTED.to_string()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_raised_but_never_lowered() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (before, after) in [("212992\n", "4194304"), ("7500000\n", "7500000\n")] {
            fs::write(&file, before).unwrap();
            raise_in(file.path().to_str().unwrap()).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), after);
        }
    }
}
