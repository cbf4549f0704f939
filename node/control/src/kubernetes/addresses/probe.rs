//! Probes a Gateway's new address before it is reported in the status.
//!
//! A load balancer assigns an address before every node can route it. A connection that comes too early can hang for
//! minutes, because conntrack keeps the retransmissions of its SYN untranslated.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use meshgate_core::snapshot::{Key, Transport};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Address, PublishedGateway};

/// Timeout of one connection attempt, and the pause before the next.
const CONNECT: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_millis(20);

/// After this long, an address is reported even if it is unreachable. It may work for others, for example because of a
/// network policy or a load balancer that is reachable only from outside.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The least age of a Service's address. A probe shows only that this node's kube-proxy knows it. The others write
/// their rules at most once a second.
const KUBE_PROXY_SYNC: Duration = Duration::from_millis(1500);

/// Maximum concurrent probes. Further addresses are not connected to.
const PARALLEL: usize = 64;

/// What must happen before an address is reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// Nothing, for example because it predates this term.
    Nothing,
    /// It accepts a connection.
    Connection,
    /// That, and every node's kube-proxy has had time to learn it.
    KubeProxy,
}

/// The addresses that may be reported, and those being probed.
#[derive(Default)]
pub(super) struct Probes {
    proven: BTreeMap<Key, Vec<Address>>,
    probing: BTreeMap<Key, Vec<Address>>,
    flights: FuturesUnordered<BoxFuture<'static, (Key, Vec<Address>)>>,
}

impl Probes {
    /// Whether a Gateway's addresses may be reported; if not, starts a probe.
    pub(super) fn is_reachable(
        &mut self,
        key: &Key,
        gateway: &PublishedGateway,
        addresses: &[Address],
        wait: Wait,
    ) -> bool {
        if self.proven.get(key).is_some_and(|proven| proven == addresses) {
            return true;
        }
        let tcp = gateway.ports.iter().find(|(_, transport)| *transport == Transport::Tcp);
        let ips = addresses.iter().filter_map(|address| match address {
            Address::Ip(ip) | Address::Cluster(ip) => Some(*ip),
            Address::Hostname(_) => None,
        });
        let targets: Vec<SocketAddr> =
            tcp.map(|(port, _)| ips.map(|ip: IpAddr| SocketAddr::new(ip, *port)).collect()).unwrap_or_default();
        if wait == Wait::Nothing || targets.is_empty() {
            self.proven.insert(key.clone(), addresses.to_vec());
            return true;
        }
        if self.probing.get(key).is_none_or(|asked| asked != addresses) {
            self.probing.insert(key.clone(), addresses.to_vec());
            let (key, addresses) = (key.clone(), addresses.to_vec());
            let targets = if self.flights.len() < PARALLEL { targets } else { Vec::new() };
            let synced = Instant::now() + KUBE_PROXY_SYNC;
            self.flights.push(Box::pin(async move {
                until_reachable(targets).await;
                if wait == Wait::KubeProxy {
                    sleep_until(synced).await;
                }
                (key, addresses)
            }));
        }
        false
    }

    /// Those of a Gateway's addresses that an earlier probe has covered.
    pub(super) fn proven_among(&self, key: &Key, mut addresses: Vec<Address>) -> Vec<Address> {
        addresses.retain(|address| self.proven.get(key).is_some_and(|proven| proven.contains(address)));
        addresses
    }

    /// Waits for the next probe to finish. Never returns if none is running.
    pub(super) async fn next(&mut self) {
        match self.flights.next().await {
            Some((key, addresses)) => {
                if self.probing.get(&key).is_some_and(|asked| *asked == addresses) {
                    self.probing.remove(&key);
                }
                self.proven.insert(key, addresses);
            }
            None => std::future::pending().await,
        }
    }

    /// Forgets Gateways that are gone.
    pub(super) fn keep(&mut self, there: impl Fn(&Key) -> bool) {
        self.proven.retain(|key, _| there(key));
        self.probing.retain(|key, _| there(key));
    }
}

/// Retries until each address has accepted a connection, for at most [`PROBE_TIMEOUT`].
async fn until_reachable(targets: Vec<SocketAddr>) {
    let end = Instant::now() + PROBE_TIMEOUT;
    for target in targets {
        while Instant::now() < end && !matches!(timeout(CONNECT, TcpStream::connect(target)).await, Ok(Ok(_))) {
            sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{GatewayAddress, Kind, SnapshotId};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_address_is_told_once_it_answers_or_after_a_while() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let key = Key::new(Kind::Gateway, "n", "g");
        let gateway = |port, transport| PublishedGateway {
            address: GatewayAddress::Loopback(1),
            ports: vec![(port, transport)],
            since: SnapshotId::default(),
        };
        let here = [Address::Ip([127, 0, 0, 1].into())];
        let mut probes = Probes::default();
        assert!(
            !probes.is_reachable(&key, &gateway(port, Transport::Tcp), &here, Wait::Connection),
            "it was not asked yet"
        );
        timeout(PROBE_TIMEOUT / 2, probes.next()).await.expect("it answers");
        assert!(probes.is_reachable(&key, &gateway(port, Transport::Tcp), &here, Wait::Connection));

        // The Service's address works on this node, but another node's kube-proxy may be a second behind.
        let (service, begun) = (Key::new(Kind::Gateway, "n", "s"), Instant::now());
        assert!(!probes.is_reachable(&service, &gateway(port, Transport::Tcp), &here, Wait::KubeProxy));
        probes.next().await;
        assert!(begun.elapsed() > Duration::from_secs(1));
        assert!(probes.is_reachable(&service, &gateway(port, Transport::Tcp), &here, Wait::KubeProxy));

        // Nothing listens there: the address is still reported, after the timeout.
        let there = [Address::Ip([127, 0, 0, 77].into())];
        assert!(!probes.is_reachable(&key, &gateway(port, Transport::Tcp), &there, Wait::Connection));
        let begun = Instant::now();
        timeout(PROBE_TIMEOUT * 2, probes.next()).await.expect("patience has an end");
        assert!(begun.elapsed() >= PROBE_TIMEOUT / 2);
        assert!(probes.is_reachable(&key, &gateway(port, Transport::Tcp), &there, Wait::Connection));

        // No probe for UDP, or for an address that an earlier leader reported.
        let other = Key::new(Kind::Gateway, "n", "h");
        assert!(probes.is_reachable(&other, &gateway(port, Transport::Udp), &here, Wait::Connection));
        assert!(probes.is_reachable(&other, &gateway(port, Transport::Tcp), &there, Wait::Nothing));
        probes.keep(|_| false);
        assert!(probes.proven.is_empty() && probes.probing.is_empty());
    }
}
