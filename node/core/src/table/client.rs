//! What the table knows about a request's client: whether it is a trusted proxy, which pod it is, and which Service a
//! name leads it to. The proxy and `meshctl explain` share the rules about trusted proxies.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};

use super::Table;
use crate::admission::GatewayPlan;
use crate::intent::ServiceHost;
use crate::resource::{GatewayOptions, Resource};
use crate::sanitize::{Cidr, forwarded_address};
use crate::snapshot::{Key, Kind, Tracing, TrafficSettings, Workload};

const FORWARDED_FOR: &str = "x-forwarded-for";

/// The address of a pod that does not exist. It is reserved for documentation (RFC 5737).
const ASSUMED_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Returns the ranges of trusted proxies if the client is in one. A Gateway's own ranges override the peer's.
pub fn trusted_ranges(gateway: Option<&Arc<[Cidr]>>, peer: &Arc<[Cidr]>, client: IpAddr) -> Option<Arc<[Cidr]>> {
    let ranges = gateway.unwrap_or(peer);
    ranges.iter().any(|range| range.contains(client)).then(|| Arc::clone(ranges))
}

/// Whether a trusted proxy reports that its client uses TLS; `None` if it reports no scheme.
pub fn forwarded_tls(headers: &HeaderMap) -> Option<bool> {
    let first = headers.get("x-forwarded-proto")?.as_bytes().split(|byte| *byte == b',').next()?.trim_ascii();
    // Some proxies report the scheme after a WebSocket upgrade.
    Some(first.eq_ignore_ascii_case(b"https") || first.eq_ignore_ascii_case(b"wss"))
}

impl Table {
    /// The traffic settings for a route's requests. Only an IngressClass has any, so other routes need no lookup.
    pub fn traffic(&self, gateway: &Key, route: &Key) -> Option<&TrafficSettings> {
        if route.kind == Kind::Ingress { self.gateway_traffic(gateway) } else { None }
    }

    /// The traffic settings of a Gateway, which also apply to the requests that match no route.
    pub fn gateway_traffic(&self, gateway: &Key) -> Option<&TrafficSettings> {
        self.parameters(gateway)?.traffic.as_deref()
    }

    /// The options of a Gateway, if it has any.
    pub fn gateway_options(&self, gateway: &Key) -> Option<&Arc<GatewayOptions>> {
        self.gateway_options.get(gateway)
    }

    /// The tracing settings of a Gateway, if it has any.
    #[inline]
    pub fn gateway_tracing(&self, gateway: &Key) -> Option<&Arc<Tracing>> {
        self.gateway_tracing.get(gateway)
    }

    /// Whether a Gateway has `generateRequestID`.
    pub fn generates_request_id(&self, gateway: &Key) -> bool {
        self.gateway_options.get(gateway).is_some_and(|it| it.generates_request_id)
    }

    /// Leaves only the client in a trusted proxy's `X-Forwarded-For`, if the Gateway has `trustedHops`.
    pub fn apply_trusted_hops(&self, gateway: &Key, headers: &mut HeaderMap) {
        let Some(hops) = self.gateway_options.get(gateway).and_then(|it| it.trusted_hops) else { return };
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        // With fewer entries or an unreadable one, the proxy's own address must not count: a list may allow it.
        let Some(entry) = entries.take(hops as usize).last() else { return };
        let client = str::from_utf8(entry.trim_ascii()).ok().and_then(forwarded_address);
        if let Ok(client) = HeaderValue::try_from(client.unwrap_or(Ipv4Addr::UNSPECIFIED.into()).to_string()) {
            headers.insert(FORWARDED_FOR, client);
        }
    }

    /// The Gateway's steps for a route's requests.
    pub fn gateway_plan(&self, gateway: &Key, route: &Key) -> Option<&GatewayPlan> {
        if GatewayPlan::applies_to(route.kind) { self.gateways.get(gateway)?.plan.as_deref() } else { None }
    }

    /// The first pod by name that runs as a service account and has an address of its own, with that address.
    pub fn pod_of_account(&self, namespace: &str, account: &str) -> Option<(Key, IpAddr)> {
        let pods = self.population();
        let runs_as = |(key, pod): &(&Key, &Workload)| *key.namespace == *namespace && pod.service_account == account;
        pods.iter().filter(runs_as).filter_map(|(key, pod)| Some((key.clone(), *pod.addresses.first()?))).min()
    }

    /// A copy of the table with one more pod, which runs as a service account and has no labels, and the pod's address.
    pub fn with_assumed_pod(&self, namespace: &str, account: &str) -> (Table, IpAddr) {
        let (addresses, service_account) = (vec![ASSUMED_ADDRESS], account.to_owned());
        // The newest pod owns an address.
        let mut pod = Workload { addresses, service_account, created: Some(i64::MAX), ..Workload::default() };
        pod.mesh.mode = self.starting_mode(namespace, "");
        let resource = Resource::Pod(Arc::new(pod.into()));
        let change = (Key::new(Kind::Workload, namespace, "(assumed)"), Some(Arc::new(resource)));
        (self.apply(self.head, &[change]).0, ASSUMED_ADDRESS)
    }

    /// The Service whose cluster IP or DNS name is `host`. `clients` is the namespace of the client's pod; only pods
    /// resolve the short names `NAME` and `NAME.NAMESPACE`.
    pub(super) fn service_named(&self, host: &str, port: u16, clients: Option<&str>) -> Option<Key> {
        if let Ok(address) = host.trim_matches(['[', ']']).parse() {
            return self.service_at(SocketAddr::new(address, port)).map(|(service, _)| service);
        }
        let ServiceHost { name, namespace, .. } =
            ServiceHost::parse(host).filter(|host| host.domain.is_some() || clients.is_some())?;
        let namespace = namespace.or(clients)?;
        Some(Key::new(Kind::Service, namespace, name)).filter(|service| self.knows(service))
    }
}

/// The port that the client most likely dialled. If a proxy in front changed the scheme, that is the scheme's default
/// port, not the listener's.
#[inline]
pub fn public_port(listener_port: u16, has_tls: bool, is_secure: bool) -> u16 {
    match (has_tls, is_secure) {
        (false, true) => 443,
        (true, false) => 80,
        _ => listener_port,
    }
}
