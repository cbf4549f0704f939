//! Encodes the capture rules as nftables transactions, without I/O. The design page on capture shows them as `nft`
//! lists them, and explains why TPROXY is not used.
//!
//! The rules redirect only while the set `alive` contains the address family, and that element has a timeout. If this
//! process dies or stalls, new connections therefore soon flow as they would without a mesh. Adding an element again
//! does not renew its timeout, so the set is flushed in the same transaction. Established connections keep the
//! translation that their first packet got.

use std::ffi::CStr;
use std::net::SocketAddr;

use netlink_bindings::nftables::{Chained, Nfgenmsg, PushRuleAttrs, SetFlags};

use super::expression::{Rule, nfproto, octets, push_attribute};

/// The only nftables table that meshgate owns. Every version uses this name, so leftovers of a crash are replaced.
const TABLE: &CStr = c"meshgate";

/// The header of every message: the table's family is `NFPROTO_INET`.
const INET: &Nfgenmsg = &Nfgenmsg { nfgen_family: 1, version: 0, _res_id_be: 0 };

/// `NFNL_SUBSYS_NFTABLES`.
const SUBSYSTEM: u16 = 10;

/// The chains, each with its netfilter hook.
const PREROUTING: (&CStr, u32) = (c"prerouting", 0);
const OUTPUT: (&CStr, u32) = (c"output", 3);

/// Runs before kube-proxy, which rejects connections to Services without endpoints at -110 and translates at -100.
const PRIORITY: i32 = -150;

/// Lifetime of the rules without a heartbeat, in milliseconds.
const LIFETIME_MS: u64 = 2_000;

/// `NFTA_SET_ELEM_TIMEOUT`.
const ELEMENT_TIMEOUT: u16 = 4;

/// Set elements in one message. Their list is one attribute, which must stay below 64 KiB.
const ELEMENTS_PER_MESSAGE: usize = 2_000;

/// The definition of a set.
struct Set {
    name: &'static CStr,
    /// Identifies the set within the transaction that creates it.
    id: u32,
    /// The data type by `nft`'s numbering, which it needs to list the set. A concatenation has 6 bits for each part.
    key_type: u32,
    /// In bytes. Each part of a concatenation is padded to a multiple of 4.
    key_length: u32,
    flags: u32,
}

/// `ipv4_addr . inet_service`.
const SERVICES4: Set = Set { name: c"services4", id: 1, key_type: (7 << 6) | 13, key_length: 8, flags: 0 };
/// `ipv6_addr . inet_service`.
const SERVICES6: Set = Set { name: c"services6", id: 2, key_type: (8 << 6) | 13, key_length: 20, flags: 0 };
/// `nf_proto`.
const ALIVE: Set = Set { name: c"alive", id: 3, key_type: 2, key_length: 1, flags: SetFlags::Timeout as u32 };

fn services_of(entrance: SocketAddr) -> &'static Set {
    if entrance.is_ipv4() { &SERVICES4 } else { &SERVICES6 }
}

/// The settings that the rules are built from.
#[derive(Clone, Debug)]
pub struct Rules {
    /// The redirect targets, one per address family.
    pub entrances: Vec<SocketAddr>,
    /// Also capture clients in the node's own network namespace.
    pub host_network: bool,
    /// Drop new connections when the heartbeat stops.
    pub fail_closed: bool,
}

impl Rules {
    /// Encodes a transaction that replaces the whole table and sends a heartbeat.
    pub fn replace_table(&self, services: &[SocketAddr]) -> Vec<u8> {
        transaction(|batch| {
            delete_table(batch);
            add_table(batch);
            for entrance in &self.entrances {
                let same = Vec::from_iter(services.iter().copied().filter(|to| to.is_ipv4() == entrance.is_ipv4()));
                add_set(batch, services_of(*entrance));
                same.chunks(ELEMENTS_PER_MESSAGE).for_each(|chunk| add_services(batch, services_of(*entrance), chunk));
            }
            add_set(batch, &ALIVE);
            self.add_chain(batch, PREROUTING);
            if self.host_network {
                self.add_chain(batch, OUTPUT);
            }
            self.add_alive(batch);
        })
    }

    /// Encodes a heartbeat, which keeps the rules active for another [`LIFETIME_MS`].
    pub fn heartbeat(&self) -> Vec<u8> {
        transaction(|batch| {
            flush_alive(batch);
            self.add_alive(batch);
        })
    }

    /// Encodes a transaction that ends redirection at once.
    pub fn stop() -> Vec<u8> {
        transaction(flush_alive)
    }

    fn add_chain(&self, batch: &mut Chained<'_>, (name, hook): (&CStr, u32)) {
        batch
            .request()
            .set_create()
            .op_newchain_do(INET)
            .encode()
            .push_table(TABLE)
            .push_name(name)
            .push_type(c"nat")
            .nested_hook()
            .push_num(hook)
            .push_priority(PRIORITY);
        for &entrance in &self.entrances {
            let services = services_of(entrance).name;
            add_rule(batch, name, |rule| {
                rule.family_in(ALIVE.name).destination_in(entrance.ip(), services).dnat(entrance);
            });
            if self.fail_closed {
                // Only the first packet of a connection traverses a NAT chain, so established connections survive.
                add_rule(batch, name, |rule| rule.destination_in(entrance.ip(), services).drop_packet());
            }
        }
    }

    fn add_alive(&self, batch: &mut Chained<'_>) {
        let mut request = batch.request().set_create().op_newsetelem_do(INET);
        let mut list = request.encode().push_table(TABLE).push_set(ALIVE.name).nested_elements();
        for entrance in &self.entrances {
            let mut element = list.nested_elem().nested_key().push_value(&[nfproto(entrance.ip())]).end_nested();
            // The crate's `push_timeout` writes host byte order, but the kernel reads network byte order.
            push_attribute(&mut element, ELEMENT_TIMEOUT, &LIFETIME_MS.to_be_bytes());
            list = element.end_nested();
        }
    }
}

/// Encodes a transaction that deletes the table. It also succeeds if there is none.
pub fn remove() -> Vec<u8> {
    transaction(delete_table)
}

/// Encodes the messages that `fill` adds as a batch, which the kernel applies completely or not at all.
fn transaction(fill: impl FnOnce(&mut Chained<'static>)) -> Vec<u8> {
    let mut header = Nfgenmsg::new();
    header.set_res_id(SUBSYSTEM);
    let mut batch = Chained::new(0);
    batch.request().op_batch_begin_do(&header);
    fill(&mut batch);
    batch.request().op_batch_end_do(&header);
    batch.finalize().into_chained().into_buf()
}

fn add_table(batch: &mut Chained<'_>) {
    batch.request().set_create().op_newtable_do(INET).encode().push_name(TABLE);
}

fn delete_table(batch: &mut Chained<'_>) {
    // Deleting a table that does not exist would fail the transaction.
    add_table(batch);
    batch.request().op_deltable_do(INET).encode().push_name(TABLE);
}

fn add_set(batch: &mut Chained<'_>, set: &Set) {
    let mut request = batch.request().set_create().op_newset_do(INET);
    let named = request.encode().push_table(TABLE).push_name(set.name).push_id(set.id);
    named.push_flags(set.flags).push_key_type(set.key_type).push_key_len(set.key_length);
}

fn add_services(batch: &mut Chained<'_>, set: &Set, services: &[SocketAddr]) {
    let mut request = batch.request().set_create().op_newsetelem_do(INET);
    let mut list = request.encode().push_table(TABLE).push_set(set.name).nested_elements();
    for service in services {
        let mut key = octets(service.ip());
        key.extend(service.port().to_be_bytes());
        key.extend([0; 2]);
        list = list.nested_elem().nested_key().push_value(&key).end_nested().end_nested();
    }
}

/// A deletion that names no elements deletes all of them.
fn flush_alive(batch: &mut Chained<'_>) {
    batch.request().op_delsetelem_do(INET).encode().push_table(TABLE).push_set(ALIVE.name);
}

fn add_rule(batch: &mut Chained<'_>, chain: &CStr, fill: impl FnOnce(Rule<PushRuleAttrs<&mut Vec<u8>>>)) {
    let mut request = batch.request().set_create().set_append().op_newrule_do(INET);
    fill(Rule(request.encode().push_table(TABLE).push_chain(chain).nested_expressions()));
}
