//! Follows the leader's commits, to tell which gateways a new strict pod must wait for.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::replica::AddressHistory;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, Sandbox, SnapshotId, Workload};
use meshgate_wire::{Snapshot, decode_resource};
use parking_lot::Mutex;

use super::uncaptured::{Uncaptured, exempt_addresses, listed_addresses};

/// The history of pod addresses in the current session.
#[derive(Default)]
pub(crate) struct PublishedAddresses(Mutex<State>);

#[derive(Default)]
struct State {
    history: AddressHistory,
    uncaptured: Uncaptured,
    snapshot: Snapshot,
    /// The namespaces that have had a Service with a UDP port. A gateway leaves datagrams for such a Service to kube-proxy
    /// unless it knows an enrolled pod that the Service may select, so it must know each new pod there.
    with_udp: HashSet<Arc<str>>,
}

/// What makes a gateway harmless to a node's new pods, although it lacks them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Harmless {
    /// The oldest version that it may hold.
    pub from: SnapshotId,
    /// The pods' addresses that no range protects. The gateway must not be using them as those of machines.
    pub unless_using: Vec<IpAddr>,
}

impl PublishedAddresses {
    /// Starts over with the first commit of a session, which results in `snapshot`.
    pub(crate) fn begin(&self, head: SnapshotId, snapshot: &Snapshot) {
        let mut state = State { history: AddressHistory::new(head), snapshot: snapshot.clone(), ..State::default() };
        snapshot.iter().for_each(|(key, _)| state.add(head, key, decode(snapshot, key).as_ref()));
        *self.0.lock() = state;
    }

    /// Records a later commit, which changes `keys` and results in `snapshot`.
    pub(crate) fn record(&self, head: SnapshotId, keys: &[Key], snapshot: &Snapshot) {
        let state = &mut *self.0.lock();
        let before = std::mem::replace(&mut state.snapshot, snapshot.clone());
        // All are added first, so that an address that moves between two resources keeps its count.
        let added = Vec::from_iter(keys.iter().map(|key| {
            let now = decode(snapshot, key);
            state.add(head, key, now.as_ref());
            now.as_ref().and_then(pod).map(|pod| pod.addresses.clone())
        }));
        for (key, addresses) in keys.iter().zip(added) {
            let earlier = decode(&before, key);
            earlier.iter().for_each(|earlier| state.remove(head, earlier));
            let is_new = |now: &Vec<IpAddr>| earlier.as_ref().and_then(pod).is_none_or(|pod| pod.addresses != *now);
            if let Some(addresses) = addresses.filter(|now| is_new(now) && state.must_be_known(key, now)) {
                state.history.record_exposed(head, &addresses);
            }
        }
    }

    /// See [`LeaderHandle::harmless`](crate::LeaderHandle::harmless).
    pub(crate) fn harmless(&self, node: &str, sandboxes: &[Sandbox]) -> Option<Harmless> {
        let state = self.0.lock();
        let mut harmless = Harmless::default();
        for Sandbox { pod: key, addresses, .. } in sandboxes.iter().filter(|sandbox| sandbox.mode.is_enrolled()) {
            let has_addresses = |pod: &Workload| addresses.iter().all(|address| pod.addresses.contains(address));
            let is_published = || decode(&state.snapshot, key).as_ref().and_then(pod).is_some_and(has_addresses);
            if state.must_be_known(key, addresses) && !is_published() {
                return None;
            }
            for &address in addresses {
                let from = state.history.safe_from(node, address)?.max(state.uncaptured.captured_since(address)?);
                harmless.from = harmless.from.max(from);
            }
            harmless.unless_using.extend(addresses.iter().filter(|_| !state.history.has_ranges(node)));
        }
        (!harmless.unless_using.iter().any(|address| state.uncaptured.listed.contains(*address))).then_some(harmless)
    }
}

impl State {
    /// Takes in the current version of a resource.
    fn add(&mut self, head: SnapshotId, key: &Key, resource: Option<&Resource>) {
        match resource {
            Some(Resource::AddressPlan(plan)) => self.history.record_plan(head, &key.name, Some(plan)),
            Some(Resource::Service(service)) if !service.udp.is_empty() => {
                self.with_udp.insert(Arc::clone(&key.namespace));
            }
            Some(Resource::Pod(pod)) => self.uncaptured.add_pod(head, &pod.workload.addresses),
            None if key.kind == Kind::ADDRESS_PLAN => self.history.record_plan(head, &key.name, None),
            _ => {}
        }
        if let Some(resource) = resource {
            self.uncaptured.exempt.add(exempt_addresses(resource));
            self.uncaptured.listed.add(listed_addresses(resource));
        }
    }

    /// Takes out the `earlier` version of a resource, whose current one is already added.
    fn remove(&mut self, head: SnapshotId, earlier: &Resource) {
        if let Some(pod) = pod(earlier) {
            self.history.record_pod(head, pod);
            self.uncaptured.remove_pod(&pod.addresses);
        }
        self.history.record_exposed(head, &self.uncaptured.exempt.remove(exempt_addresses(earlier)));
        self.history.record_unlisted(head, &self.uncaptured.listed.remove(listed_addresses(earlier)));
    }

    /// Whether only a gateway that has this very pod sends it no plain text.
    fn must_be_known(&self, pod: &Key, addresses: &[IpAddr]) -> bool {
        self.with_udp.contains(&pod.namespace)
            || addresses.iter().any(|address| self.uncaptured.exempt.contains(*address))
    }
}

fn pod(resource: &Resource) -> Option<&Workload> {
    let Resource::Pod(pod) = resource else { return None };
    Some(&pod.workload)
}

/// A resource of a kind that has addresses.
fn decode(snapshot: &Snapshot, key: &Key) -> Option<Resource> {
    let has_addresses = matches!(key.kind, Kind::ADDRESS_PLAN | Kind::Service | Kind::Endpoints | Kind::Workload);
    decode_resource(key.kind, &snapshot.get(key).filter(|_| has_addresses)?.value).ok()
}

#[cfg(test)]
mod tests {
    use meshgate_core::resource::{AddressPlan, Service};
    use meshgate_core::snapshot::{Endpoint, EndpointSlice, MeshMode, ServicePort};
    use meshgate_wire::{LeafChange, encode_resource};

    use super::*;

    fn id(rev: u64) -> SnapshotId {
        SnapshotId { epoch: 1, rev }
    }

    fn change(key: Key, resource: Option<Resource>) -> LeafChange {
        LeafChange { key, value: resource.as_ref().map(encode_resource) }
    }

    fn sandbox(namespace: &str, host: u8, mode: MeshMode) -> Sandbox {
        Sandbox::new(Key::new(Kind::Workload, namespace, "pod"), None, vec![IpAddr::from([10, 0, 0, host])], mode)
    }

    fn publish(sandbox: &Sandbox) -> LeafChange {
        let mut pod = Workload { addresses: sandbox.addresses.clone(), node: "n1".to_owned(), ..Workload::default() };
        pod.mesh.mode = sandbox.mode;
        change(sandbox.pod.clone(), Some(Resource::Pod(Arc::new(pod.into()))))
    }

    impl PublishedAddresses {
        fn oldest_safe_head(&self, node: &str, sandboxes: &[Sandbox]) -> Option<SnapshotId> {
            self.harmless(node, sandboxes).map(|harmless| harmless.from)
        }
    }

    /// The node `n1` has a range and a pod, and the namespace `dns` a Service with a UDP port. Each change is a commit from revision 2 on.
    fn after(changes: &[LeafChange]) -> PublishedAddresses {
        let (mut plan, mut service) = (AddressPlan::default(), Service::default());
        plan.ranges.push("10.0.0.0/24".parse().unwrap());
        let app = Default::default();
        service.udp.push(ServicePort { name: String::new(), port: 53, app, tls: None, proxy_protocol: false });
        let mut snapshot = Snapshot::from_changes(&[
            publish(&sandbox("first", 2, MeshMode::Strict)),
            change(Key::new(Kind::ADDRESS_PLAN, "", "n1"), Some(Resource::AddressPlan(plan.into()))),
            change(Key::new(Kind::Service, "dns", "resolver"), Some(Resource::Service(service.into()))),
        ]);
        let published = PublishedAddresses::default();
        published.begin(id(1), &snapshot);
        for (rev, change) in (2..).zip(changes) {
            snapshot = snapshot.apply(std::slice::from_ref(change));
            published.record(id(rev), std::slice::from_ref(&change.key), &snapshot);
        }
        published
    }

    #[test]
    fn a_gateway_must_know_that_an_unenrolled_pod_has_left_the_address() {
        let earlier = sandbox("legacy", 5, MeshMode::Off);
        let [reusing, fresh] = [5, 6].map(|host| [sandbox("shop", host, MeshMode::Strict)]);
        let published = after(&[publish(&earlier), change(earlier.pod.clone(), None), publish(&fresh[0])]);
        assert_eq!(published.oldest_safe_head("n1", &reusing), Some(id(3)));
        assert_eq!(published.oldest_safe_head("n1", &fresh), Some(id(1)));
    }

    #[test]
    fn a_gateway_must_know_a_pod_to_which_kube_proxy_may_send_datagrams() {
        let new = [sandbox("dns", 5, MeshMode::Strict)];
        assert_eq!(after(&[]).oldest_safe_head("n1", &new), None);
        let later = publish(&sandbox("shop", 6, MeshMode::Strict));
        assert_eq!(after(&[publish(&new[0]), later]).oldest_safe_head("n1", &new), Some(id(2)));
    }

    #[test]
    fn a_gateway_must_know_a_pod_in_the_block_to_capture_it() {
        let [first, new] =
            [("first", 2), ("shop", 5)].map(|(namespace, host)| sandbox(namespace, host, MeshMode::Strict));
        let changes = [change(first.pod, None), publish(&new)];
        let new = [new];
        assert_eq!(after(&changes[..1]).oldest_safe_head("n1", &new), None);
        assert_eq!(after(&changes).oldest_safe_head("n1", &new), Some(id(3)));
    }

    /// Changes that add and then remove a slice with this address.
    fn list_and_unlist(address: IpAddr, udp: Vec<(String, u16)>) -> [LeafChange; 2] {
        let endpoints = vec![Endpoint {
            address,
            node: None,
            zone: None,
            pod: None,
            ready: true,
            serving: true,
            terminating: false,
            for_zones: Vec::new(),
            for_nodes: Vec::new(),
            ready_since: None,
        }];
        let service = Key::new(Kind::Service, "dns", "resolver");
        let slice = Resource::Endpoints(EndpointSlice { service, ports: Vec::new(), udp, endpoints });
        [Some(slice), None].map(|it| change(Key::new(Kind::Endpoints, "dns", "resolver"), it))
    }

    #[test]
    fn without_a_range_a_gateway_must_know_that_an_address_is_no_endpoint_any_more() {
        let new = [sandbox("shop", 5, MeshMode::Strict)];
        let changes = list_and_unlist(new[0].addresses[0], Vec::new());
        let without_range = |from| Some(Harmless { from, unless_using: new[0].addresses.clone() });
        assert_eq!(after(&[]).harmless("n2", &new), without_range(id(1)));
        assert_eq!(after(&changes[..1]).harmless("n2", &new), None);
        assert_eq!(after(&changes).harmless("n2", &new), without_range(id(3)));
        assert_eq!(after(&changes).harmless("n1", &new), Some(Harmless { from: id(1), unless_using: Vec::new() }));
    }

    #[test]
    fn a_gateway_must_know_that_an_address_is_no_dns_server_any_more() {
        let new = [sandbox("shop", 5, MeshMode::Strict)];
        let [listed, unlisted] = list_and_unlist(new[0].addresses[0], vec![(String::new(), 53)]);
        assert_eq!(after(std::slice::from_ref(&listed)).oldest_safe_head("n1", &new), None);
        assert_eq!(after(&[listed.clone(), publish(&new[0])]).oldest_safe_head("n1", &new), Some(id(3)));
        assert_eq!(after(&[listed, unlisted, publish(&new[0])]).oldest_safe_head("n1", &new), Some(id(3)));
    }
}
