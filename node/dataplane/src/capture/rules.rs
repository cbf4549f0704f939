//! Renders the capture rules as input for `nft -f -`, without I/O. Each text is one transaction.
//!
//! The rules redirect only while the set `alive` contains the address family, and that element has a timeout. If this
//! process dies or stalls, new connections therefore soon flow as they would without a mesh. Adding an element again
//! does not renew its timeout, so the set is flushed in the same transaction. Established connections keep the
//! translation that their first packet got. The design page on capture explains why TPROXY is not used.

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};

/// The only nftables table that meshgate owns. Every version uses this name, so leftovers of a crash are replaced.
const TABLE: &str = "inet meshgate";

/// Runs before kube-proxy, which rejects connections to Services without endpoints at -110 and translates at -100.
const PRIORITY: i32 = -150;

/// Lifetime of the rules without a heartbeat, in seconds.
const LIFETIME_SECS: u32 = 2;

/// The settings that the rules are rendered from.
#[derive(Clone, Debug)]
pub struct Rules {
    /// The redirect targets, one per address family.
    pub entrances: Vec<SocketAddr>,
    /// Also capture clients in the node's own network namespace.
    pub host_network: bool,
    /// Drop new connections when the heartbeat stops.
    pub fail_closed: bool,
}

/// The nftables keywords and names for an address family.
struct Family {
    /// The `nfproto` value.
    name: &'static str,
    /// The keyword for header matches and for `dnat`.
    header: &'static str,
    set: &'static str,
    kind: &'static str,
}

const IPV4: Family = Family { name: "ipv4", header: "ip", set: "services4", kind: "ipv4_addr" };
const IPV6: Family = Family { name: "ipv6", header: "ip6", set: "services6", kind: "ipv6_addr" };

fn family(address: IpAddr) -> &'static Family {
    if address.is_ipv4() { &IPV4 } else { &IPV6 }
}

impl Rules {
    /// Renders a transaction that replaces the whole table and sends a heartbeat.
    pub fn replace_table(&self, services: &[SocketAddr]) -> String {
        let mut text = format!("{}table {TABLE} {{\n", remove());
        for entrance in &self.entrances {
            let Family { set, kind, .. } = family(entrance.ip());
            let _ = write!(text, "set {set} {{ type {kind} . inet_service; ");
            let same = services.iter().filter(|service| service.is_ipv4() == entrance.is_ipv4());
            let elements: Vec<String> = same.map(|to| format!("{} . {}", to.ip(), to.port())).collect();
            if !elements.is_empty() {
                let _ = write!(text, "elements = {{ {} }} ", elements.join(", "));
            }
            text.push_str("}\n");
        }
        text.push_str("set alive { type nf_proto; flags timeout; }\n");
        let hooks = if self.host_network { &["prerouting", "output"][..] } else { &["prerouting"] };
        for hook in hooks {
            let _ = writeln!(text, "chain {hook} {{ type nat hook {hook} priority {PRIORITY};");
            self.entrances.iter().for_each(|entrance| self.write_redirect(*entrance, &mut text));
            text.push_str("}\n");
        }
        text.push_str("}\n");
        text + &self.heartbeat()
    }

    fn write_redirect(&self, entrance: SocketAddr, text: &mut String) {
        let Family { header, set, .. } = family(entrance.ip());
        let captured = format!("{header} daddr . tcp dport @{set}");
        let _ = writeln!(text, "meta nfproto @alive {captured} dnat {header} to {entrance}");
        if self.fail_closed {
            // Only the first packet of a connection traverses a NAT chain, so established connections survive.
            let _ = writeln!(text, "{captured} drop");
        }
    }

    /// Renders a heartbeat, which keeps the rules active for another [`LIFETIME_SECS`] seconds.
    pub fn heartbeat(&self) -> String {
        let alive =
            self.entrances.iter().map(|entrance| format!("{} timeout {LIFETIME_SECS}s", family(entrance.ip()).name));
        let alive = alive.collect::<Vec<_>>().join(", ");
        format!("{}add element {TABLE} alive {{ {alive} }}\n", Rules::stop())
    }

    /// Renders a transaction that ends redirection at once.
    pub fn stop() -> String {
        format!("flush set {TABLE} alive\n")
    }
}

/// Renders a transaction that deletes the table. It also succeeds if there is none.
pub fn remove() -> String {
    format!("add table {TABLE}\ndelete table {TABLE}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_transaction_replaces_everything_and_beats() {
        let entrances = vec!["169.254.77.1:15001".parse().unwrap(), "[fd00::1]:15001".parse().unwrap()];
        let mut rules = Rules { entrances, host_network: false, fail_closed: false };
        let services = ["10.96.0.10:80".parse().unwrap(), "10.96.0.10:81".parse().unwrap()];
        let text = rules.replace_table(&services);
        assert_eq!(
            text,
            "add table inet meshgate\n\
             delete table inet meshgate\n\
             table inet meshgate {\n\
             set services4 { type ipv4_addr . inet_service; elements = { 10.96.0.10 . 80, 10.96.0.10 . 81 } }\n\
             set services6 { type ipv6_addr . inet_service; }\n\
             set alive { type nf_proto; flags timeout; }\n\
             chain prerouting { type nat hook prerouting priority -150;\n\
             meta nfproto @alive ip daddr . tcp dport @services4 dnat ip to 169.254.77.1:15001\n\
             meta nfproto @alive ip6 daddr . tcp dport @services6 dnat ip6 to [fd00::1]:15001\n\
             }\n\
             }\n\
             flush set inet meshgate alive\n\
             add element inet meshgate alive { ipv4 timeout 2s, ipv6 timeout 2s }\n"
        );
        (rules.host_network, rules.fail_closed) = (true, true);
        let text = rules.replace_table(&services);
        assert!(text.contains("chain output { type nat hook output"), "{text}");
        assert_eq!(text.matches("ip daddr . tcp dport @services4 drop\n").count(), 2, "{text}");
    }
}
