//! Encodes and commits nftables transactions on one table of the family `inet`.

use std::ffi::CStr;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use netlink_bindings::consts::NLM_F_ACK;
use netlink_bindings::nftables::{Chained, Nfgenmsg, Request, SetFlags};
use netlink_bindings::traits::Pusher;
use netlink_bindings::utils::{IterableChunks, find_attr};
use rustix::net::netlink::NETFILTER;

use super::attribute::Attribute::{Bytes, Nested, Number};
use super::attribute::push_attribute;
use super::expression::{End, NFT_OBJECT_CT_TIMEOUT, Rule, nfproto, octets};
use super::{dump, exchange};

/// The header of every message: the table's family is `NFPROTO_INET`.
pub(crate) const INET: &Nfgenmsg = &Nfgenmsg { nfgen_family: 1, version: 0, _res_id_be: 0 };

/// `NFNL_SUBSYS_NFTABLES`.
const SUBSYSTEM: u16 = 10;

/// `NFTA_SET_ELEM_TIMEOUT`.
const ELEMENT_TIMEOUT: u16 = 4;

/// Set elements in one message. Their list is one attribute, which must stay below 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 2_000;

/// A netfilter hook.
#[derive(Clone, Copy, Debug)]
pub enum Hook {
    /// Every packet that arrives.
    Prerouting = 0,
    /// Packets for local sockets.
    Input = 1,
    /// Packets that are routed through.
    Forward = 2,
    /// Packets from local sockets.
    Output = 3,
    /// Every packet that leaves, after its final routing decision.
    Postrouting = 4,
}

/// The definition of a set.
pub struct Set {
    /// The name that rules refer to.
    pub name: &'static CStr,
    /// Identifies the set within the transaction that creates it.
    id: u32,
    /// The data type by `nft`'s numbering, which it needs to list the set. A concatenation has 6 bits for each part.
    key_type: u32,
    /// In bytes. Each part of a concatenation is padded to a multiple of 4.
    key_length: u32,
    flags: u32,
    /// The most elements. `None` leaves that to the kernel.
    size: Option<u32>,
}

impl Set {
    /// A set of `ipv4_addr . inet_service`.
    pub const fn ipv4_and_port(name: &'static CStr, id: u32) -> Set {
        Set { name, id, key_type: (7 << 6) | 13, key_length: 8, flags: 0, size: None }
    }

    /// A set of `ipv6_addr . inet_service`.
    pub const fn ipv6_and_port(name: &'static CStr, id: u32) -> Set {
        Set { name, id, key_type: (8 << 6) | 13, key_length: 20, flags: 0, size: None }
    }

    /// A set of `nf_proto` whose elements have a timeout.
    pub const fn expiring_families(name: &'static CStr, id: u32) -> Set {
        Set { name, id, key_type: 2, key_length: 1, flags: SetFlags::Timeout as u32, size: None }
    }

    /// The same, for a set that rules fill.
    pub(crate) const fn recent_families(name: &'static CStr, id: u32) -> Set {
        Set { flags: SetFlags::Timeout as u32 | SetFlags::Eval as u32, ..Set::expiring_families(name, id) }
    }

    /// Such a set of conntrack IDs. `nft` has no name for their type, so it lists them as marks.
    pub(crate) const fn recent_flows(name: &'static CStr, id: u32) -> Set {
        Set { key_type: 19, key_length: 4, ..Set::recent_families(name, id) }
    }

    /// Such a set of `ipv4_addr . inet_proto . inet_service`.
    pub(crate) const fn recent_ipv4_callers(name: &'static CStr, id: u32, size: u32) -> Set {
        Set { key_type: (7 << 12) | (12 << 6) | 13, key_length: 12, size: Some(size), ..Set::recent_families(name, id) }
    }

    /// The same with `ipv6_addr`.
    pub(crate) const fn recent_ipv6_callers(name: &'static CStr, id: u32, size: u32) -> Set {
        Set { key_type: (8 << 12) | (12 << 6) | 13, key_length: 24, size: Some(size), ..Set::recent_families(name, id) }
    }
}

/// A set of addresses and TCP ports for each family.
pub(crate) struct DestinationSets {
    ipv4: Set,
    ipv6: Set,
}

impl DestinationSets {
    /// The sets take the IDs `first_id` and the next.
    pub(crate) const fn new(ipv4: &'static CStr, ipv6: &'static CStr, first_id: u32) -> DestinationSets {
        DestinationSets { ipv4: Set::ipv4_and_port(ipv4, first_id), ipv6: Set::ipv6_and_port(ipv6, first_id + 1) }
    }

    /// Adds the sets, with exactly these elements.
    pub(crate) fn replace(&self, batch: &mut Batch, destinations: &[SocketAddr]) {
        let (ipv4, ipv6): (Vec<_>, Vec<_>) = destinations.iter().copied().partition(SocketAddr::is_ipv4);
        for (set, elements) in [(&self.ipv4, ipv4), (&self.ipv6, ipv6)] {
            batch.add_set(set);
            batch.flush_set(set);
            batch.add_destinations(set, &elements);
        }
    }

    /// Matches the segments whose `end` is in the sets.
    pub(crate) fn matching(&self, end: End) -> [Rule; 2] {
        [
            Rule::new().tcp_end_in(end, Ipv4Addr::UNSPECIFIED.into(), self.ipv4.name),
            Rule::new().tcp_end_in(end, Ipv6Addr::UNSPECIFIED.into(), self.ipv6.name),
        ]
    }
}

/// A transaction that is being encoded. Adding a table, chain or set that exists changes nothing.
pub struct Batch {
    table: &'static CStr,
    messages: Chained<'static>,
}

/// Encodes the messages that `fill` adds as a batch, which the kernel applies completely or not at all.
pub fn transaction(table: &'static CStr, fill: impl FnOnce(&mut Batch)) -> Vec<u8> {
    let mut header = Nfgenmsg::new();
    header.set_res_id(SUBSYSTEM);
    let mut batch = Batch { table, messages: Chained::new(0) };
    batch.messages.request().op_batch_begin_do(&header);
    fill(&mut batch);
    batch.messages.request().op_batch_end_do(&header);
    let mut messages = batch.messages.finalize().into_chained().into_buf();
    keep_one_acknowledgement(&mut messages);
    messages
}

/// Clears `NLM_F_ACK` after the first message inside the batch. A few hundred acknowledgements would overflow the
/// receive buffer, and the kernel reports errors without the flag too.
fn keep_one_acknowledgement(messages: &mut [u8]) {
    let (mut start, mut index) = (0, 0);
    // `nlmsghdr` starts with the length, the type and the flags.
    while let Some([a, b, c, d, _, _, flags @ ..]) = messages.get_mut(start..).and_then(<[u8]>::first_chunk_mut::<8>) {
        if index > 1 {
            *flags = (u16::from_ne_bytes(*flags) & !(NLM_F_ACK as u16)).to_ne_bytes();
        }
        start += (u32::from_ne_bytes([*a, *b, *c, *d]) as usize).next_multiple_of(4);
        index += 1;
    }
}

/// Commits a transaction. Blocks while another program commits one.
///
/// # Errors
/// The kernel rejected it.
pub fn commit(transaction: &[u8]) -> io::Result<()> {
    exchange(Some(NETFILTER), transaction)
}

/// The sum of the packet counters in a chain's rules, or 0 if there is no such chain.
///
/// # Errors
/// The kernel rejected the request.
pub fn counted_packets(table: &CStr, chain: &CStr) -> io::Result<u64> {
    // `NFTA_RULE_EXPRESSIONS`, `NFTA_EXPR_NAME`, `NFTA_EXPR_DATA` and `NFTA_COUNTER_PACKETS`.
    let (expressions, name, data, packets) = (4, 1, 2, 2);
    let counted = |expression: &[u8]| {
        find_attr(expression, name).filter(|name| *name == c"counter".to_bytes_with_nul())?;
        Some(u64::from_be_bytes(*find_attr(find_attr(expression, data)?, packets)?.first_chunk()?))
    };
    let mut request = Request::new().op_getrule_dump(INET);
    request.encode().push_table(table).push_chain(chain);
    let mut sum = 0;
    dump(Some(NETFILTER), &request, |rule| {
        let list = rule.get(Nfgenmsg::len()..).and_then(|rule| find_attr(rule, expressions)).unwrap_or_default();
        sum += IterableChunks::new(list).filter_map(|(_, expression)| counted(expression)).sum::<u64>();
    })?;
    Ok(sum)
}

/// Whether a chain exists and has a rule.
pub(crate) fn has_rules(table: &CStr, chain: &CStr) -> io::Result<bool> {
    let mut request = Request::new().op_getrule_dump(INET);
    request.encode().push_table(table).push_chain(chain);
    let mut found = false;
    dump(Some(NETFILTER), &request, |_| found = true)?;
    Ok(found)
}

/// An element of a set with timeouts.
pub(crate) struct Element {
    pub key: Vec<u8>,
    pub expires_in: Duration,
}

/// Reads a set with timeouts.
pub(crate) fn elements(table: &CStr, set: &Set) -> io::Result<Vec<Element>> {
    const NFTA_SET_ELEM_LIST_ELEMENTS: u16 = 3;
    const NFTA_SET_ELEM_KEY: u16 = 1;
    const NFTA_SET_ELEM_EXPIRATION: u16 = 5;
    const NFTA_DATA_VALUE: u16 = 1;
    let parse = |element: &[u8]| {
        let key = find_attr(find_attr(element, NFTA_SET_ELEM_KEY)?, NFTA_DATA_VALUE)?.to_vec();
        let millis = u64::from_be_bytes(*find_attr(element, NFTA_SET_ELEM_EXPIRATION)?.first_chunk()?);
        Some(Element { key, expires_in: Duration::from_millis(millis) })
    };
    let mut request = Request::new().op_getsetelem_dump(INET);
    request.encode().push_table(table).push_set(set.name);
    let mut found = Vec::new();
    dump(Some(NETFILTER), &request, |reply| {
        let list = reply.get(Nfgenmsg::len()..).and_then(|reply| find_attr(reply, NFTA_SET_ELEM_LIST_ELEMENTS));
        found.extend(IterableChunks::new(list.unwrap_or_default()).filter_map(|(_, element)| parse(element)));
    })?;
    Ok(found)
}

impl Batch {
    /// Adds the table.
    pub fn add_table(&mut self) {
        self.messages.request().set_create().op_newtable_do(INET).encode().push_name(self.table);
    }

    /// Deletes the table, if there is one.
    pub fn delete_table(&mut self) {
        // Deleting a table that does not exist would fail the transaction.
        self.add_table();
        self.messages.request().op_deltable_do(INET).encode().push_name(self.table);
    }

    /// Deletes the rules of all chains.
    pub fn flush_rules(&mut self) {
        self.messages.request().op_delrule_do(INET).encode().push_table(self.table);
    }

    /// Adds a chain that other chains jump to.
    pub fn add_chain(&mut self, name: &CStr) {
        self.messages.request().set_create().op_newchain_do(INET).encode().push_table(self.table).push_name(name);
    }

    /// Adds a chain of the type `kind` that a hook calls.
    pub fn add_base_chain(&mut self, name: &CStr, kind: &CStr, hook: Hook, priority: i32) {
        let mut request = self.messages.request().set_create().op_newchain_do(INET);
        let chain = request.encode().push_table(self.table).push_name(name).push_type(kind);
        chain.nested_hook().push_num(hook as u32).push_priority(priority);
    }

    /// Appends a rule to a chain.
    pub fn add_rule(&mut self, chain: &CStr, rule: Rule) {
        let mut request = self.messages.request().set_create().set_append().op_newrule_do(INET);
        let mut expressions = request.encode().push_table(self.table).push_chain(chain).nested_expressions();
        expressions.as_vec_mut().extend(rule.encoded());
    }

    /// Adds a `ct timeout` object for TCP. The other states keep the namespace's timeouts.
    pub(crate) fn add_half_closed_timeout(&mut self, name: &CStr, timeout: Duration) {
        const NFTA_OBJ_TYPE: u16 = 3;
        const NFTA_OBJ_DATA: u16 = 4;
        const NFTA_CT_TIMEOUT_L4PROTO: u16 = 2;
        const NFTA_CT_TIMEOUT_DATA: u16 = 3;
        const CTA_TIMEOUT_TCP_FIN_WAIT: u16 = 4;
        const CTA_TIMEOUT_TCP_CLOSE_WAIT: u16 = 5;
        let states = [CTA_TIMEOUT_TCP_FIN_WAIT, CTA_TIMEOUT_TCP_CLOSE_WAIT];
        let timeouts = states.map(|state| Number(state, timeout.as_secs() as u32));
        let data =
            [Bytes(NFTA_CT_TIMEOUT_L4PROTO, &[libc::IPPROTO_TCP as u8]), Nested(NFTA_CT_TIMEOUT_DATA, &timeouts)];
        let mut request = self.messages.request().set_create().op_newobj_do(INET);
        let mut object = request.encode().push_table(self.table).push_name(name);
        Number(NFTA_OBJ_TYPE, NFT_OBJECT_CT_TIMEOUT).encode(object.as_vec_mut());
        Nested(NFTA_OBJ_DATA, &data).encode(object.as_vec_mut());
    }

    /// Adds a set.
    pub fn add_set(&mut self, set: &Set) {
        const NFTA_SET_DESC: u16 = 9;
        const NFTA_SET_DESC_SIZE: u16 = 1;
        let mut request = self.messages.request().set_create().op_newset_do(INET);
        let named = request.encode().push_table(self.table).push_name(set.name).push_id(set.id);
        let mut typed = named.push_flags(set.flags).push_key_type(set.key_type).push_key_len(set.key_length);
        if let Some(size) = set.size {
            Nested(NFTA_SET_DESC, &[Number(NFTA_SET_DESC_SIZE, size)]).encode(typed.as_vec_mut());
        }
    }

    /// Deletes all elements of a set.
    pub fn flush_set(&mut self, set: &Set) {
        self.messages.request().op_delsetelem_do(INET).encode().push_table(self.table).push_set(set.name);
    }

    /// Adds elements to a set of addresses and ports.
    pub fn add_destinations(&mut self, set: &Set, destinations: &[SocketAddr]) {
        for chunk in destinations.chunks(ELEMENTS_PER_MESSAGE) {
            let mut request = self.messages.request().set_create().op_newsetelem_do(INET);
            let mut list = request.encode().push_table(self.table).push_set(set.name).nested_elements();
            for destination in chunk {
                let mut key = octets(destination.ip());
                key.extend(destination.port().to_be_bytes());
                key.extend([0; 2]);
                list = list.nested_elem().nested_key().push_value(&key).end_nested().end_nested();
            }
        }
    }

    /// Adds the families of some addresses to a set. An element that is already there keeps its timeout.
    pub fn add_families(&mut self, set: &Set, of: impl IntoIterator<Item = IpAddr>, timeout_ms: u64) {
        let mut request = self.messages.request().set_create().op_newsetelem_do(INET);
        let mut list = request.encode().push_table(self.table).push_set(set.name).nested_elements();
        for address in of {
            let mut element = list.nested_elem().nested_key().push_value(&[nfproto(address)]).end_nested();
            // The crate's `push_timeout` writes host byte order, but the kernel reads network byte order.
            push_attribute(&mut element, ELEMENT_TIMEOUT, &timeout_ms.to_be_bytes());
            list = element.end_nested();
        }
    }
}
