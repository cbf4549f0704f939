//! Topology-aware routing: the endpoints that a peer prefers, given its node and zone.
//!
//! The rule is kube-proxy's, applied to the hints of the ready endpoints. If all have node hints and one names this
//! node, those for this node are preferred. Otherwise, if all have zone hints and one names this zone, those for this
//! zone are. Otherwise all are. An endpoint without hints gets the ones that the EndpointSlice controller would assign
//! for the Service's `trafficDistribution`: its own node and zone.
//!
//! Unlike in kube-proxy, the other endpoints remain as fallbacks for when the preferred ones fail.

use std::net::SocketAddr;
use std::sync::Arc;

use super::pods::SliceEndpoint;
use crate::resource::Service;
use crate::snapshot::TrafficDistribution;

/// The location of a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Locality {
    /// Its node.
    pub node: Option<Arc<str>>,
    /// Its zone. If unset, it is taken from the Node's label or the endpoints on the node.
    pub zone: Option<Arc<str>>,
}

/// A Service's topology preference.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TopologyPreference {
    distribution: TrafficDistribution,
    /// `internalTrafficPolicy: Local`. The field covers in-cluster traffic, which Gateway traffic is not, so here it is
    /// only a preference: use the endpoints on this node if there are any.
    local: bool,
}

/// An endpoint of a Service port: its address and its pod.
type PortEndpoint<'m, 'r> = &'m (SocketAddr, &'r SliceEndpoint);

impl TopologyPreference {
    pub(super) fn of(service: &Service) -> Self {
        TopologyPreference { distribution: service.distribution, local: service.internal_local }
    }

    /// Splits endpoints into those preferred at `place` and the others. Without a preference, all are preferred.
    pub(super) fn split<'m, 'r>(
        self,
        place: &Locality,
        endpoints: impl Iterator<Item = PortEndpoint<'m, 'r>>,
    ) -> (Vec<PortEndpoint<'m, 'r>>, Vec<PortEndpoint<'m, 'r>>) {
        let all: Vec<_> = endpoints.collect();
        let here =
            |endpoint: &SliceEndpoint| endpoint.node.is_some() && endpoint.node.as_deref() == place.node.as_deref();
        let node = |endpoint: &SliceEndpoint| hint(place.node.as_deref(), &self.nodes(endpoint));
        let zone = |endpoint: &SliceEndpoint| hint(place.zone.as_deref(), &self.zones(endpoint));
        let split = |wanted: &dyn Fn(&SliceEndpoint) -> bool| all.iter().copied().partition(|(_, one)| wanted(one));
        if self.local && all.iter().any(|(_, endpoint)| here(endpoint)) {
            return split(&here);
        }
        for hinted in [&node as &dyn Fn(&SliceEndpoint) -> Option<bool>, &zone] {
            let all_have = all.iter().all(|(_, endpoint)| hinted(endpoint).is_some());
            if all_have && all.iter().any(|(_, endpoint)| hinted(endpoint) == Some(true)) {
                return split(&|endpoint| hinted(endpoint) == Some(true));
            }
        }
        (all, Vec::new())
    }

    fn nodes<'e>(&self, endpoint: &'e SliceEndpoint) -> Vec<&'e str> {
        let by_own = self.distribution == TrafficDistribution::PreferSameNode;
        named(endpoint.for_nodes(), endpoint.node.as_deref().filter(|_| by_own))
    }

    fn zones<'e>(&self, endpoint: &'e SliceEndpoint) -> Vec<&'e str> {
        let by_own = self.distribution != TrafficDistribution::Any;
        named(endpoint.for_zones(), endpoint.zone.as_deref().filter(|_| by_own))
    }
}

/// The hints or, if there are none, the endpoint's own node or zone.
fn named<'e>(hints: &'e [String], own: Option<&'e str>) -> Vec<&'e str> {
    if hints.is_empty() { own.into_iter().collect() } else { hints.iter().map(String::as_str).collect() }
}

/// Whether a hint is for `place`; `None` without a hint.
fn hint(place: Option<&str>, hints: &[&str]) -> Option<bool> {
    (!hints.is_empty()).then(|| place.is_some_and(|place| hints.contains(&place)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::Endpoint;

    /// Node, zone, hinted nodes, hinted zones.
    fn endpoint(node: &str, zone: &str, for_nodes: &[&str], for_zones: &[&str]) -> SliceEndpoint {
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let all = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        let endpoint = Endpoint {
            address: [10, 0, 0, 1].into(),
            node: some(node),
            zone: some(zone),
            pod: None,
            ready: true,
            serving: true,
            terminating: false,
            for_zones: all(for_zones),
            for_nodes: all(for_nodes),
            ready_since: None,
        };
        SliceEndpoint::of(&endpoint, |name| name.as_deref().map(Arc::from))
    }

    /// Indices of the preferred endpoints, as seen from node n1 in zone z1.
    fn preferred(wish: TopologyPreference, endpoints: &[SliceEndpoint]) -> Vec<u16> {
        let place = Locality { node: Some("n1".into()), zone: Some("z1".into()) };
        let listed: Vec<(SocketAddr, &SliceEndpoint)> =
            endpoints.iter().zip(0u16..).map(|(one, n)| (SocketAddr::new(one.address, n), one)).collect();
        let (near, far) = wish.split(&place, listed.iter());
        assert_eq!(near.len() + far.len(), endpoints.len());
        near.iter().map(|(address, _)| address.port()).collect()
    }

    const ANY: TopologyPreference = TopologyPreference { distribution: TrafficDistribution::Any, local: false };
    const ZONE: TopologyPreference =
        TopologyPreference { distribution: TrafficDistribution::PreferSameZone, local: false };
    const NODE: TopologyPreference =
        TopologyPreference { distribution: TrafficDistribution::PreferSameNode, local: false };

    #[test]
    fn hints_decide_only_where_all_have_them_and_one_is_for_here() {
        let near = endpoint("n1", "z1", &[], &["z1"]);
        let far = endpoint("n2", "z2", &[], &["z2"]);
        let lent = endpoint("n3", "z2", &[], &["z1", "z2"]);
        let bare = endpoint("n4", "z1", &[], &[]);
        assert_eq!(preferred(ANY, &[near.clone(), far.clone(), lent]), [0, 2]);
        assert_eq!(preferred(ANY, &[near.clone(), far.clone(), bare]), [0, 1, 2]);
        assert_eq!(preferred(ANY, &[far.clone(), far.clone()]), [0, 1]);
        let node = endpoint("n1", "z1", &["n1"], &["z1"]);
        let other = endpoint("n2", "z1", &["n2"], &["z1"]);
        assert_eq!(preferred(ANY, &[node, other.clone()]), [0]);
        let third = endpoint("n3", "z2", &["n3"], &["z2"]);
        assert_eq!(preferred(ANY, &[other, third]), [0], "no node of ours: by zone");
    }

    #[test]
    fn a_distribution_stands_in_for_hints() {
        let all = [endpoint("n2", "z1", &[], &[]), endpoint("n1", "z1", &[], &[]), endpoint("n3", "z2", &[], &[])];
        assert_eq!(preferred(ANY, &all), [0, 1, 2]);
        assert_eq!(preferred(ZONE, &all), [0, 1]);
        assert_eq!(preferred(NODE, &all), [1]);
        assert_eq!(preferred(NODE, &[all[0].clone(), all[2].clone()]), [0]);
        assert_eq!(preferred(ZONE, &[all[0].clone(), endpoint("n1", "", &[], &[])]), [0, 1], "one has no zone");
    }

    #[test]
    fn a_local_policy_prefers_the_own_node() {
        let local = TopologyPreference { local: true, ..ZONE };
        let all = [endpoint("n2", "z1", &[], &[]), endpoint("n1", "z1", &[], &[]), endpoint("n3", "z2", &[], &[])];
        assert_eq!(preferred(local, &all), [1]);
        assert_eq!(preferred(local, &[all[0].clone(), all[2].clone()]), [0]);
    }
}
