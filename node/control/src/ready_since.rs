//! Records when each endpoint became ready, for slow start. EndpointSlices do not have that time.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{SystemTime, UNIX_EPOCH};

use meshgate_core::resource::Resource;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::{Snapshot, decode_resource};

use crate::publish::PendingChange;

/// An address and its pod, because a new pod may get the address of an old one.
type EndpointId = (IpAddr, Option<String>);

/// The current time in Unix seconds.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Sets `ready_since` of the ready endpoints in `resources`. One that is already ready in `published` keeps its time,
/// even if it moves between slices. In the first snapshot of a mesh, no endpoint counts as new.
pub(super) fn stamp(resources: &mut [PendingChange], published: &Snapshot, now: u64) {
    if published.is_empty() {
        return;
    }
    let mut known: HashMap<Key, HashMap<EndpointId, Option<u64>>> = HashMap::new();
    for (key, _) in resources.iter().filter(|(key, _)| key.kind == Kind::Endpoints) {
        if let Some(Ok(Resource::Endpoints(slice))) =
            published.get(key).map(|leaf| decode_resource(key.kind, &leaf.value))
        {
            let ready = slice.endpoints.into_iter().filter(|endpoint| endpoint.ready);
            let times = ready.map(|endpoint| ((endpoint.address, endpoint.pod), endpoint.ready_since));
            known.entry(slice.service).or_default().extend(times);
        }
    }
    for (_, resource) in resources {
        let Some(Resource::Endpoints(slice)) = resource else { continue };
        let known = known.get(&slice.service);
        for endpoint in slice.endpoints.iter_mut().filter(|endpoint| endpoint.ready) {
            let before = known.and_then(|known| known.get(&(endpoint.address, endpoint.pod.clone())));
            endpoint.ready_since = before.copied().unwrap_or(Some(now));
        }
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::snapshot::{Endpoint, EndpointSlice};
    use meshgate_wire::{LeafChange, encode_resource};

    use super::*;

    /// Publishes slices, each with its pods and their readiness. Returns the times of all their endpoints.
    fn publish(published: &mut Snapshot, slices: &[(&str, &[(u8, bool)])], now: u64) -> Vec<Option<u64>> {
        let endpoint = |&(pod, ready): &(u8, bool)| Endpoint {
            address: IpAddr::from([10, 0, 0, pod]),
            node: None,
            zone: None,
            pod: Some(format!("cart-{pod}")),
            ready,
            serving: ready,
            terminating: false,
            for_zones: Vec::new(),
            for_nodes: Vec::new(),
            ready_since: None,
        };
        let slice = |(name, pods): &(&str, &[(u8, bool)])| {
            let (service, endpoints) = (Key::new(Kind::Service, "shop", "cart"), pods.iter().map(endpoint).collect());
            let slice = EndpointSlice { service, ports: Vec::new(), udp: Vec::new(), endpoints };
            (Key::new(Kind::Endpoints, "shop", name), Some(Resource::Endpoints(slice)))
        };
        let mut resources: Vec<_> = slices.iter().map(slice).collect();
        stamp(&mut resources, published, now);
        let mut times = Vec::new();
        for (key, resource) in resources {
            *published = published.apply(&[LeafChange { key, value: resource.as_ref().map(encode_resource) }]);
            if let Some(Resource::Endpoints(slice)) = resource {
                times.extend(slice.endpoints.iter().map(|endpoint| endpoint.ready_since));
            }
        }
        times
    }

    #[test]
    fn an_endpoint_keeps_the_time_at_which_it_became_ready() {
        let published = &mut Snapshot::default();
        assert_eq!(publish(published, &[("a", &[(1, true), (2, false)])], 10), [None, None]);
        assert_eq!(publish(published, &[("a", &[(1, true), (2, true)])], 20), [None, Some(20)]);
        assert_eq!(publish(published, &[("a", &[(1, false), (2, true)])], 30), [None, Some(20)]);
        assert_eq!(publish(published, &[("a", &[(1, true)]), ("b", &[(2, true)])], 40), [Some(40), Some(20)]);
    }
}
