//! Reads who calls a permissive pod in plain text: from the sets that its rules fill, and from its open sockets.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use meshgate_core::snapshot::Transport;
use serde::{Deserialize, Serialize};

use super::connections::accepted_in_plain_text;
use super::rules::TABLE;
use super::rules::callers::{IPV4, IPV6, OVERFLOW, RECORD, RETENTION, STARTED, STARTED_TIMEOUT};
use crate::netlink::nftables::{Element, elements, has_rules};

/// The most callers of one pod, including those that only its sockets show.
const MAX_LISTED: usize = 4_096;

/// The plain-text callers of one pod.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct PlaintextCallers {
    /// One for each address, transport and port.
    pub callers: Vec<PlaintextCaller>,
    /// The seconds since a caller was last left out for lack of space.
    pub overflow_age: Option<u64>,
    /// The seconds since the pod began to record callers.
    pub recorded_for: u64,
}

/// An address that has called one port of a pod in plain text.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PlaintextCaller {
    /// The address as the pod sees it.
    pub address: IpAddr,
    /// TCP or UDP.
    pub transport: Transport,
    /// The pod's port.
    pub port: u16,
    /// The seconds since its last SYN or datagram; 0 while it has a connection.
    pub age: u64,
    /// Its open TCP connections.
    pub connections: u32,
    /// Whether the address is that of the pod's node.
    pub is_own_node: bool,
}

/// The callers of the pod that has `addresses`, on a node that has `node_addresses`.
pub(crate) fn plaintext_callers(addresses: &[IpAddr], node_addresses: &[IpAddr]) -> io::Result<PlaintextCallers> {
    if !has_rules(TABLE, RECORD)? {
        return Err(io::Error::other(
            "the pod's rules do not record callers; the kernel may lack dynamic nftables sets",
        ));
    }
    let caller = |Call { address, transport, port }, age| PlaintextCaller {
        address,
        transport,
        port,
        age,
        connections: 0,
        is_own_node: node_addresses.contains(&address),
    };
    let mut callers = BTreeMap::new();
    for element in elements(TABLE, &IPV4)?.iter().chain(&elements(TABLE, &IPV6)?) {
        let call = Call::parse(&element.key).ok_or(io::ErrorKind::InvalidData)?;
        callers.insert(call, caller(call, age(element)));
    }
    for ends in accepted_in_plain_text(addresses)? {
        let call = Call { address: ends.remote.ip(), transport: Transport::Tcp, port: ends.local_port };
        let connected = callers.entry(call).or_insert_with(|| caller(call, 0));
        connected.age = 0;
        connected.connections += 1;
    }
    let overflow_age =
        if callers.len() > MAX_LISTED { Some(0) } else { elements(TABLE, &OVERFLOW)?.iter().map(age).min() };
    let started = elements(TABLE, &STARTED)?;
    let recorded_for = started.first().map_or(0, |it| STARTED_TIMEOUT.saturating_sub(it.expires_in).as_secs());
    Ok(PlaintextCallers { callers: callers.into_values().take(MAX_LISTED).collect(), overflow_age, recorded_for })
}

fn age(element: &Element) -> u64 {
    RETENTION.saturating_sub(element.expires_in).as_secs()
}

/// The key of a set's element.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    address: IpAddr,
    transport: Transport,
    port: u16,
}

impl Call {
    /// Each part is padded to four bytes.
    fn parse(key: &[u8]) -> Option<Call> {
        let (address, &[protocol, _, _, _, high, low, _, _]) = key.split_last_chunk::<8>()?;
        let address = match <[u8; 4]>::try_from(address) {
            Ok(ipv4) => IpAddr::from(ipv4),
            Err(_) => IpAddr::from(<[u8; 16]>::try_from(address).ok()?),
        };
        let transport = if i32::from(protocol) == libc::IPPROTO_UDP { Transport::Udp } else { Transport::Tcp };
        Some(Call { address, transport, port: u16::from_be_bytes([high, low]) })
    }
}
