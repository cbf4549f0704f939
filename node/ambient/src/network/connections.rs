//! Lists where a pod's open TCP connections go.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};

use super::outbound::{Ends, Outbound};
use super::sockets::PORT;
use crate::cni::plugin::teardown::{socket_address, socket_table};

/// States in `/proc/net/tcp`.
const ESTABLISHED: &str = "01";
const SYN_SENT: &str = "02";
const TIME_WAIT: &str = "06";
const LISTEN: &str = "0A";

/// The most destinations that are listed.
const MAX_DESTINATIONS: usize = 10_000;

struct Entry {
    local: SocketAddr,
    remote: SocketAddr,
    state: State,
    /// Neither end has begun to close it.
    is_established: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Listening,
    Connecting,
    Connected,
    /// Only the kernel's record of it is left.
    Closed,
}

/// The remote ends of a pod's connections.
#[derive(Default)]
pub(super) struct Connections {
    /// Of those that are open.
    pub all: Vec<SocketAddr>,
    /// Of those that the pod has opened.
    pub dialled: Vec<SocketAddr>,
    /// Of the open plain connections that the pod has accepted, or whose direction is unknown.
    pub accepted: Vec<SocketAddr>,
    /// Whether the pod's programs have any TCP socket.
    pub has_sockets: bool,
    /// The pod may not be strict yet, and so may accept further plain connections before the rules are written.
    pub is_incomplete: bool,
}

/// `outbound` has the connections that an earlier call found to be the pod's own, and is brought up to date.
pub(super) fn list(outbound: &mut Outbound) -> Connections {
    let entries = entries();
    let in_state = |state| entries.iter().filter(move |it| it.state == state);
    let listening = BTreeSet::from_iter(in_state(State::Listening).map(|it| it.local.port()));
    let is_served = |entry: &Entry| listening.contains(&entry.local.port());
    outbound.update(in_state(State::Connected).filter(|it| !is_served(it)).map(ends).collect());
    let inbound = in_state(State::Connected).filter(|it| !outbound.contains(&ends(it)));
    let clients = remote_ends(inbound.clone());
    let inside = local_ends(&entries);
    let accepted = remote_ends(inbound.filter(|it| !inside.contains(&it.remote)));
    let is_dialled = |entry: &&Entry| match entry.state {
        State::Listening => false,
        State::Connecting => true,
        State::Connected => outbound.contains(&ends(entry)),
        State::Closed => !is_served(entry),
    };
    // The rules know a connection only by its remote end, so one that has both directions is ended.
    let dialled = entries.iter().filter(is_dialled).filter(|it| clients.binary_search(&it.remote).is_err());
    let all = remote_ends(in_state(State::Connecting).chain(in_state(State::Connected)));
    let has_sockets = entries.iter().any(|it| it.local.port() != PORT);
    Connections {
        all,
        dialled: remote_ends(dialled),
        accepted,
        has_sockets,
        is_incomplete: has_sockets && !outbound.has_written_strict,
    }
}

/// The open connections that the pod's servers have accepted at `addresses`, other than from the peer.
pub(super) fn accepted_in_plain_text(addresses: &[IpAddr]) -> io::Result<BTreeSet<Ends>> {
    let read = || {
        let entries = entries();
        // An enrolled pod has at least the peer's listener.
        if entries.is_empty() {
            return Err(io::Error::other("cannot read the pod's sockets from /proc"));
        }
        let listening =
            BTreeSet::from_iter(entries.iter().filter(|it| it.state == State::Listening).map(|it| it.local.port()));
        let inside = local_ends(&entries);
        let served =
            entries.iter().filter(|it| addresses.contains(&it.local.ip()) && listening.contains(&it.local.port()));
        Ok(BTreeSet::from_iter(served.filter(|it| it.is_established && !inside.contains(&it.remote)).map(ends)))
    };
    let first = read()?;
    // A reading is not atomic, so it can have only one socket of a connection that opens or closes meanwhile.
    Ok(if first.is_empty() { first } else { &first & &read()? })
}

fn entries() -> Vec<Entry> {
    ["tcp", "tcp6"].map(socket_table).iter().flat_map(|table| table.lines()).filter_map(parse).collect()
}

fn ends(entry: &Entry) -> Ends {
    Ends { local_port: entry.local.port(), remote: entry.remote }
}

/// The addresses of the pod's sockets. Both sockets of a meshed connection are in the pod, so its remote end is among them.
fn local_ends(entries: &[Entry]) -> BTreeSet<SocketAddr> {
    entries.iter().filter(|it| it.state != State::Closed).map(|it| it.local).collect()
}

fn remote_ends<'e>(entries: impl Iterator<Item = &'e Entry>) -> Vec<SocketAddr> {
    BTreeSet::from_iter(entries.map(|it| it.remote)).into_iter().take(MAX_DESTINATIONS).collect()
}

fn parse(line: &str) -> Option<Entry> {
    let mut fields = line.split_whitespace().skip(1);
    let local = socket_address(fields.next()?)?;
    let remote = socket_address(fields.next()?)?;
    let code = fields.next()?;
    let state = match code {
        LISTEN => State::Listening,
        SYN_SENT => State::Connecting,
        TIME_WAIT => State::Closed,
        _ => State::Connected,
    };
    Some(Entry { local, remote, state, is_established: code == ESTABLISHED })
}
