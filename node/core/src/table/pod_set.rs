//! The published pods by name and by node, and their differences between two tables.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::Table;
use super::address_claims::AddressClaims;
use super::shared::SharedMap;
use crate::resource::Pod;
use crate::snapshot::{Key, Workload};

/// The pods of one node. They usually fit in one leaf, which takes the least memory.
type NodePods = SharedMap<Key, Arc<Pod>, 128>;

/// The indexes of all pods.
#[derive(Clone, Debug, Default)]
pub(super) struct Pods {
    by_key: SharedMap<Key, Arc<Pod>>,
    by_node: SharedMap<Arc<str>, NodePods>,
    /// For IPv4 and for IPv6, the number of addresses that each node's enrolled pods have.
    enrolled_addresses: [SharedMap<Arc<str>, u32>; 2],
}

impl Pods {
    pub(super) fn get(&self, key: &Key) -> Option<(&Key, &Workload)> {
        self.by_key.get_key_value(key).map(|(key, pod)| (key, &pod.workload))
    }

    /// Adds, replaces or removes a pod. Returns its previous version.
    pub(super) fn put(&mut self, key: &Key, pod: Option<&Arc<Pod>>) -> Option<Arc<Pod>> {
        let before = self.by_key.set(key.clone(), pod.cloned());
        if let Some(before) = &before {
            self.put_on_node(key, &before.workload, None);
        }
        if let Some(pod) = pod {
            self.put_on_node(key, &pod.workload, Some(pod));
        }
        before
    }

    /// Adds a pod to the indexes of its node, or removes it if `pod` is `None`.
    fn put_on_node(&mut self, key: &Key, workload: &Workload, pod: Option<&Arc<Pod>>) {
        let (node, mut pods) = match self.by_node.get_key_value(workload.node.as_str()) {
            Some((node, pods)) => (Arc::clone(node), pods.clone()),
            None => (workload.node.as_str().into(), NodePods::default()),
        };
        pods.set(key.clone(), pod.cloned());
        for address in enrolled_addresses(workload) {
            let of_family = &mut self.enrolled_addresses[usize::from(address.is_ipv6())];
            of_family.add_count(Arc::clone(&node), if pod.is_some() { 1 } else { -1 });
        }
        self.by_node.set(node, (!pods.is_empty()).then_some(pods));
    }
}

fn enrolled_addresses(pod: &Workload) -> impl Iterator<Item = IpAddr> {
    pod.addresses.iter().copied().filter(|_| pod.mesh.mode.is_enrolled())
}

/// All pods that a table knows. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PodSet(Pods);

impl PodSet {
    /// Whether both are the same version, that is, no pod changed between the tables that they came from.
    pub fn same(&self, other: &PodSet) -> bool {
        self.0.by_key.same(&other.0.by_key)
    }

    /// The pods that a later set lacks, or has at other addresses. The cost is proportional to the changes between the two.
    pub fn missing_from(&self, later: &PodSet) -> Vec<PodRecord> {
        self.changed_in(later, |one, other| one.addresses == other.addresses)
    }

    /// The pods that a later set lacks, or has in another mesh mode. The cost is proportional to the changes between the two.
    pub fn with_other_mode_in(&self, later: &PodSet) -> Vec<PodRecord> {
        self.changed_in(later, |one, other| one.mesh.mode == other.mesh.mode)
    }

    fn changed_in(&self, later: &PodSet, is_same: impl Fn(&Workload, &Workload) -> bool) -> Vec<PodRecord> {
        let changed = self.0.by_key.diff(&later.0.by_key, |one, other| is_same(&one.workload, &other.workload));
        changed.into_iter().map(|(key, pod)| PodRecord { key: key.clone(), resource: Arc::clone(pod) }).collect()
    }

    /// The pods on a node, with their keys. No other pod is visited.
    pub fn on<'p>(&'p self, node: &'p str) -> impl Iterator<Item = (&'p Key, &'p Workload)> {
        self.0.by_node.get(node).into_iter().flat_map(SharedMap::iter).map(|(key, pod)| (key, &pod.workload))
    }

    /// In each IP family, the address of one enrolled pod on another node, if there is any. The choice rarely changes.
    pub fn enrolled_addresses_beyond(&self, node: &str) -> Vec<IpAddr> {
        let of_family = |is_ipv6: bool| {
            let mut nodes = self.0.enrolled_addresses[usize::from(is_ipv6)].iter().map(|(name, _)| &**name);
            let pods = self.on(nodes.find(|other| *other != node)?);
            pods.flat_map(|(_, pod)| enrolled_addresses(pod)).filter(|address| address.is_ipv6() == is_ipv6).min()
        };
        [false, true].into_iter().filter_map(of_family).collect()
    }

    /// All pods, with their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Workload)> {
        self.0.by_key.iter().map(|(key, pod)| (key, &pod.workload))
    }
}

/// A pod as a table had it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PodRecord {
    key: Key,
    resource: Arc<Pod>,
}

impl PodRecord {
    /// The pod's namespace and name.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// What the leader published about it.
    pub fn workload(&self) -> Option<&Workload> {
        Some(&self.resource.workload)
    }
}

/// Remembers a table for [`Table::pod_addresses_changed_since`]. It keeps only that table's pods in memory.
#[derive(Clone, Debug)]
pub struct PodBaseline {
    config_stamp: Arc<()>,
    pods: SharedMap<Key, Arc<Pod>>,
    restricted: AddressClaims<(Key, u16), SocketAddr>,
}

impl Table {
    /// All published pods.
    pub fn population(&self) -> PodSet {
        PodSet(self.mesh.workloads.clone())
    }

    /// A copy of this table that has a removed pod again, also in place of a successor with its name.
    /// The addresses that other pods have taken stay theirs.
    pub fn with_pod(&self, pod: &PodRecord) -> Table {
        let mut restored = Pod::clone(&pod.resource);
        restored.workload.addresses.retain(|address| self.workload(*address).is_none());
        let mut table = self.clone();
        table.mesh.put(&pod.key, Some(&Arc::new(restored)));
        table
    }

    /// What a later table can be compared with.
    pub fn pod_baseline(&self) -> PodBaseline {
        PodBaseline {
            config_stamp: Arc::clone(&self.mesh.config_stamp),
            pods: self.mesh.workloads.by_key.clone(),
            restricted: self.restricted_pods.by_address.clone(),
        }
    }

    /// The earlier and the current addresses of the pods that have changed, or that other routes protect now. For a
    /// destination that is a published pod, policies and routes decide as before unless the client or the destination has
    /// one of these addresses. Returns `None` if more than pods and endpoints may have changed.
    pub fn pod_addresses_changed_since(&self, baseline: &PodBaseline) -> Option<BTreeSet<IpAddr>> {
        if !Arc::ptr_eq(&baseline.config_stamp, &self.mesh.config_stamp) {
            return None;
        }
        let pods = &self.mesh.workloads.by_key;
        let changed = baseline.pods.diff(pods, Arc::ptr_eq).into_iter().chain(pods.diff(&baseline.pods, Arc::ptr_eq));
        let restricted = self.restricted_pods.by_address.changed_since(&baseline.restricted).map(|port| port.ip());
        Some(changed.flat_map(|(_, pod)| pod.workload.addresses.iter().copied()).chain(restricted).collect())
    }
}
