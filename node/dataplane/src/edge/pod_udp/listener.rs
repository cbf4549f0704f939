//! Reads datagrams with their original destination from a pod's transparent UDP listener.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use meshgate_ambient::network::FlowEnds;
use meshgate_runtime::ip_fields::IpFields;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::edge::sockets::UDP_RECEIVE_BUFFER;

/// The size of the larger socket address.
const ADDRESS: usize = size_of::<libc::sockaddr_in6>();

/// The size of a control message's header. It ends with the level and the type.
const HEADER: usize = size_of::<libc::cmsghdr>();

/// Registers a copy of a nonblocking listener with this thread's runtime.
pub(super) fn watch(listener: &std::net::UdpSocket) -> io::Result<UdpSocket> {
    // The kernel caps this at `net.core.rmem_max`, which the helper may have exceeded.
    let socket = SockRef::from(listener);
    if socket.recv_buffer_size()? < UDP_RECEIVE_BUFFER {
        socket.set_recv_buffer_size(UDP_RECEIVE_BUFFER)?;
    }
    UdpSocket::from_std(listener.try_clone()?)
}

/// A datagram that a pod has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Received<'a> {
    pub ends: FlowEnds,
    pub ip: IpFields,
    pub payload: &'a [u8],
}

/// Reads one datagram into `buffer` without waiting. Returns `None` if the kernel has not reported its ends.
pub(super) fn receive<'a>(listener: &UdpSocket, buffer: &'a mut [u8]) -> io::Result<Option<Received<'a>>> {
    let mut sender = [0; ADDRESS];
    let mut control = [0; 3 * (HEADER + ADDRESS)];
    let mut read = || recvmsg(listener, buffer, &mut sender, &mut control);
    let mut was_ready = false;
    let result = listener.try_io(Interest::READABLE, || {
        was_ready = true;
        read()
    });
    // The runtime may not have seen yet what a pod sent just before its end.
    let length = if was_ready { result } else { read() }?;
    Ok(parse(buffer.get(..length).unwrap_or_default(), &sender, &control))
}

/// Fills the three buffers with a datagram, its sender and its control messages. Returns the datagram's length.
#[expect(unsafe_code, reason = "neither socket2 nor rustix returns the original destination")]
fn recvmsg(socket: &UdpSocket, payload: &mut [u8], sender: &mut [u8], control: &mut [u8]) -> io::Result<usize> {
    let mut part = libc::iovec { iov_base: payload.as_mut_ptr().cast(), iov_len: payload.len() };
    // SAFETY: all zeros is a valid `msghdr`. Each pointer in it comes with the length of its buffer, which is borrowed
    // exclusively for the call, and the kernel writes plain bytes within those lengths.
    let length = unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        (message.msg_iov, message.msg_iovlen) = (&raw mut part, 1);
        (message.msg_name, message.msg_namelen) = (sender.as_mut_ptr().cast(), sender.len() as _);
        (message.msg_control, message.msg_controllen) = (control.as_mut_ptr().cast(), control.len() as _);
        libc::recvmsg(socket.as_raw_fd(), &raw mut message, 0)
    };
    usize::try_from(length).map_err(|_| io::Error::last_os_error())
}

fn parse<'a>(payload: &'a [u8], sender: &[u8], mut control: &[u8]) -> Option<Received<'a>> {
    let mut ip = IpFields::default();
    let mut destination = None;
    while let Some(length) = field(control, 0).map(usize::from_ne_bytes)
        && let Some(data) = control.get(HEADER..length)
    {
        let number = |offset| field(control, offset).map(libc::c_int::from_ne_bytes);
        match (number(HEADER - 8)?, number(HEADER - 4)?) {
            (libc::SOL_IP, libc::IP_ORIGDSTADDR) | (libc::SOL_IPV6, libc::IPV6_ORIGDSTADDR) => {
                destination = address(data)
            }
            (libc::SOL_IP, libc::IP_TTL) | (libc::SOL_IPV6, libc::IPV6_HOPLIMIT) => ip.ttl = number(HEADER)? as u8,
            (libc::SOL_IP, libc::IP_TOS) => ip.tos = *data.first()?,
            (libc::SOL_IPV6, libc::IPV6_TCLASS) => ip.tos = number(HEADER)? as u8,
            _ => {}
        }
        control = control.get(length.next_multiple_of(size_of::<usize>())..).unwrap_or_default();
    }
    Some(Received { ends: FlowEnds::new(address(sender)?, destination?), ip, payload })
}

/// Parses a `sockaddr_in` or `sockaddr_in6`.
fn address(bytes: &[u8]) -> Option<SocketAddr> {
    let ip = match libc::c_int::from(u16::from_ne_bytes(field(bytes, 0)?)) {
        libc::AF_INET => IpAddr::from(field::<4>(bytes, 4)?),
        libc::AF_INET6 => IpAddr::from(field::<16>(bytes, 8)?),
        _ => return None,
    };
    Some(SocketAddr::new(ip, u16::from_be_bytes(field(bytes, 2)?)))
}

fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(unsafe_code, reason = "neither socket2 nor rustix has these options")]
    fn report_destinations(socket: &std::net::UdpSocket, (level, option): (libc::c_int, libc::c_int)) {
        let on: libc::c_int = 1;
        // SAFETY: the kernel only reads the 4 bytes of `on`.
        assert_eq!(unsafe { libc::setsockopt(socket.as_raw_fd(), level, option, (&raw const on).cast(), 4) }, 0);
    }

    #[tokio::test]
    async fn a_datagram_comes_with_its_sender_and_destination() {
        for (local, option) in [
            ("127.0.0.1:0", Some((libc::SOL_IP, libc::IP_RECVORIGDSTADDR))),
            ("[::1]:0", Some((libc::SOL_IPV6, libc::IPV6_RECVORIGDSTADDR))),
            ("127.0.0.1:0", None),
        ] {
            let [bound, client] = [local; 2].map(|local| std::net::UdpSocket::bind(local).unwrap());
            bound.set_nonblocking(true).unwrap();
            if let Some(option) = option {
                report_destinations(&bound, option);
            }
            let (listener, mut buffer) = (watch(&bound).unwrap(), vec![0; 65_535]);
            let ends = FlowEnds::new(client.local_addr().unwrap(), bound.local_addr().unwrap());
            for size in [0, 60_000] {
                let sent = vec![7; size];
                client.send_to(&sent, ends.remote).unwrap();
                listener.readable().await.unwrap();
                assert_eq!(
                    receive(&listener, &mut buffer).unwrap(),
                    option.map(|_| Received { ends, ip: IpFields::default(), payload: &sent })
                );
                assert_eq!(receive(&listener, &mut buffer).unwrap_err().kind(), io::ErrorKind::WouldBlock);
            }
        }
    }
}
