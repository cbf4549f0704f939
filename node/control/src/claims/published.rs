//! Follows the leader's commits, to tell which gateways a new strict pod must wait for.

use std::collections::HashSet;
use std::sync::Arc;

use meshgate_core::replica::AddressHistory;
use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind, Sandbox, SnapshotId, Workload};
use meshgate_wire::{Snapshot, decode_resource};
use parking_lot::Mutex;

/// The history of pod addresses in the current session.
#[derive(Default)]
pub(crate) struct PublishedAddresses(Mutex<State>);

#[derive(Default)]
struct State {
    history: AddressHistory,
    snapshot: Snapshot,
    /// The namespaces that have had a Service with a UDP port. A gateway leaves datagrams for such a Service to kube-proxy
    /// unless it knows an enrolled pod that the Service may select, so it must know each new pod there.
    with_udp: HashSet<Arc<str>>,
}

impl PublishedAddresses {
    /// Starts over with the first commit of a session, which results in `snapshot`.
    pub(crate) fn begin(&self, head: SnapshotId, snapshot: &Snapshot) {
        let mut state = State { history: AddressHistory::new(head), snapshot: snapshot.clone(), ..State::default() };
        snapshot.iter().for_each(|(key, _)| state.record_surroundings(head, key));
        *self.0.lock() = state;
    }

    /// Records a later commit, which changes `keys` and results in `snapshot`.
    pub(crate) fn record(&self, head: SnapshotId, keys: &[Key], snapshot: &Snapshot) {
        let state = &mut *self.0.lock();
        let before = std::mem::replace(&mut state.snapshot, snapshot.clone());
        keys.iter().for_each(|key| state.record_surroundings(head, key));
        for key in keys.iter().filter(|key| key.kind == Kind::Workload) {
            let earlier = pod(&before, key);
            earlier.iter().for_each(|earlier| state.history.record_pod(head, earlier));
            if state.with_udp.contains(&key.namespace)
                && let Some(Workload { addresses, .. }) = pod(snapshot, key)
                && earlier.is_none_or(|earlier| earlier.addresses != addresses)
            {
                // Until this version, its addresses could get plain text as those of an unenrolled pod do.
                state.history.record_pod(head, &Workload { addresses, ..Workload::default() });
            }
        }
    }

    /// See [`LeaderHandle::oldest_safe_head`](crate::LeaderHandle::oldest_safe_head).
    pub(crate) fn oldest_safe_head(&self, node: &str, sandboxes: &[Sandbox]) -> Option<SnapshotId> {
        let State { history, snapshot, with_udp } = &*self.0.lock();
        let mut head = SnapshotId::default();
        for Sandbox { pod: key, addresses, .. } in sandboxes.iter().filter(|sandbox| sandbox.mode.is_enrolled()) {
            let is_published =
                || pod(snapshot, key).is_some_and(|pod| addresses.iter().all(|it| pod.addresses.contains(it)));
            if with_udp.contains(&key.namespace) && !is_published() {
                return None;
            }
            for address in addresses {
                head = head.max(history.safe_from(node, *address)?);
            }
        }
        Some(head)
    }
}

impl State {
    /// Records the current version of an address plan or a Service, and ignores other resources.
    fn record_surroundings(&mut self, head: SnapshotId, key: &Key) {
        if key.kind == Kind::ADDRESS_PLAN {
            match decode(&self.snapshot, key) {
                Some(Resource::AddressPlan(plan)) => self.history.record_plan(head, &key.name, Some(&plan)),
                _ => self.history.record_plan(head, &key.name, None),
            }
        } else if key.kind == Kind::Service
            && matches!(decode(&self.snapshot, key), Some(Resource::Service(service)) if !service.udp.is_empty())
        {
            self.with_udp.insert(Arc::clone(&key.namespace));
        }
    }
}

fn pod(snapshot: &Snapshot, key: &Key) -> Option<Workload> {
    let Resource::Pod(pod) = decode(snapshot, key)? else { return None };
    Some(Arc::unwrap_or_clone(pod).workload)
}

fn decode(snapshot: &Snapshot, key: &Key) -> Option<Resource> {
    decode_resource(key.kind, &snapshot.get(key)?.value).ok()
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use meshgate_core::resource::{AddressPlan, Service};
    use meshgate_core::snapshot::{MeshMode, ServicePort};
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

    /// The node `n1` has a range, and the namespace `dns` a Service with a UDP port. Each change is a commit from revision 2 on.
    fn after(changes: &[LeafChange]) -> PublishedAddresses {
        let (mut plan, mut service) = (AddressPlan::default(), Service::default());
        plan.ranges.push("10.0.0.0/24".parse().unwrap());
        let app = Default::default();
        service.udp.push(ServicePort { name: String::new(), port: 53, app, tls: None, proxy_protocol: false });
        let mut snapshot = Snapshot::from_changes(&[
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
        assert_eq!(published.oldest_safe_head("without-range", &fresh), None);
    }

    #[test]
    fn a_gateway_must_know_a_pod_to_which_kube_proxy_may_send_datagrams() {
        let new = [sandbox("dns", 5, MeshMode::Strict)];
        assert_eq!(after(&[]).oldest_safe_head("n1", &new), None);
        let later = publish(&sandbox("shop", 6, MeshMode::Strict));
        assert_eq!(after(&[publish(&new[0]), later]).oldest_safe_head("n1", &new), Some(id(2)));
    }
}
