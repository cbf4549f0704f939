//! Encodes the capture rules as nftables transactions, without I/O. The design page on capture shows them as `nft`
//! lists them, and explains why TPROXY is not used.
//!
//! The rules redirect only while the set `alive` contains the address family, and that element has a timeout. If this
//! process dies or stalls, new connections therefore soon flow as they would without a mesh. Adding an element again
//! does not renew its timeout, so the set is flushed in the same transaction. Established connections keep the
//! translation that their first packet got.

use std::ffi::CStr;
use std::net::SocketAddr;

use meshgate_ambient::netlink::expression::Rule;
use meshgate_ambient::netlink::nftables::{Batch, Hook, Set, transaction};

/// The only nftables table that meshgate owns. Every version uses this name, so leftovers of a crash are replaced.
const TABLE: &CStr = c"meshgate";

/// The chains, each with its netfilter hook.
const PREROUTING: (&CStr, Hook) = (c"prerouting", Hook::Prerouting);
const OUTPUT: (&CStr, Hook) = (c"output", Hook::Output);

/// Runs before kube-proxy, which rejects connections to Services without endpoints at -110 and translates at -100.
const PRIORITY: i32 = -150;

/// Lifetime of the rules without a heartbeat, in milliseconds.
const LIFETIME_MS: u64 = 2_000;

const SERVICES4: Set = Set::ipv4_and_port(c"services4", 1);
const SERVICES6: Set = Set::ipv6_and_port(c"services6", 2);
const ALIVE: Set = Set::expiring_families(c"alive", 3);

fn services_of(entrance: SocketAddr) -> &'static Set {
    if entrance.is_ipv4() { &SERVICES4 } else { &SERVICES6 }
}

/// The settings that the rules are built from.
#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// The redirect targets, one per address family.
    pub entrances: Vec<SocketAddr>,
    /// Also capture clients in the node's own network namespace.
    pub host_network: bool,
    /// Drop new connections when the heartbeat stops.
    pub fail_closed: bool,
}

impl Rules {
    /// Encodes a transaction that replaces the whole table and sends a heartbeat.
    pub(super) fn replace_table(&self, services: &[SocketAddr]) -> Vec<u8> {
        transaction(TABLE, |batch| {
            batch.delete_table();
            batch.add_table();
            for entrance in &self.entrances {
                let same = Vec::from_iter(services.iter().copied().filter(|to| to.is_ipv4() == entrance.is_ipv4()));
                batch.add_set(services_of(*entrance));
                batch.add_destinations(services_of(*entrance), &same);
            }
            batch.add_set(&ALIVE);
            self.add_chain(batch, PREROUTING);
            if self.host_network {
                self.add_chain(batch, OUTPUT);
            }
            self.add_alive(batch);
        })
    }

    /// Encodes a heartbeat, which keeps the rules active for another [`LIFETIME_MS`].
    pub(super) fn heartbeat(&self) -> Vec<u8> {
        transaction(TABLE, |batch| {
            batch.flush_set(&ALIVE);
            self.add_alive(batch);
        })
    }

    /// Encodes a transaction that ends redirection at once.
    pub(super) fn stop() -> Vec<u8> {
        transaction(TABLE, |batch| batch.flush_set(&ALIVE))
    }

    fn add_chain(&self, batch: &mut Batch, (name, hook): (&CStr, Hook)) {
        batch.add_base_chain(name, c"nat", hook, PRIORITY);
        for &entrance in &self.entrances {
            let to_service = |rule: Rule| rule.destination_in(entrance.ip(), services_of(entrance).name);
            batch.add_rule(name, to_service(Rule::new().family_in(ALIVE.name)).dnat(entrance));
            if self.fail_closed {
                // Only the first packet of a connection traverses a NAT chain, so established connections survive.
                batch.add_rule(name, to_service(Rule::new()).drop_packet());
            }
        }
    }

    fn add_alive(&self, batch: &mut Batch) {
        batch.add_families(&ALIVE, self.entrances.iter().map(SocketAddr::ip), LIFETIME_MS);
    }
}

/// Encodes a transaction that deletes the table. It also succeeds if there is none.
pub(super) fn remove() -> Vec<u8> {
    transaction(TABLE, Batch::delete_table)
}
