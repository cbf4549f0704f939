//! The cluster's address ranges, and the resources that tell peers about them and about contested addresses.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use meshgate_core::resource::{AddressPlan, Resource};
use meshgate_core::sanitize::Cidr;
use meshgate_core::snapshot::{Key, Kind};
use meshgate_wire::{Snapshot, decode_resource};

use crate::publish::PendingChange;

/// The ranges from which addresses are assigned. A part is `None` until it has been read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterRanges {
    /// The `podCIDRs` of the nodes that have any.
    pub pods: Option<Arc<BTreeMap<String, Vec<Cidr>>>>,
    pub services: Option<Vec<Cidr>>,
}

/// The [`Kind::ADDRESS_PLAN`] resources, by name.
#[derive(Default)]
pub(super) struct Plan(BTreeMap<String, AddressPlan>);

impl Plan {
    pub(super) fn new(ranges: &ClusterRanges, contested: &BTreeMap<IpAddr, String>) -> Plan {
        let mut plan = Plan::default();
        for (node, ranges) in ranges.pods.as_deref().into_iter().flatten() {
            plan.0.entry(node.clone()).or_default().ranges.clone_from(ranges);
        }
        for range in ranges.services.iter().flatten() {
            plan.0.entry(String::new()).or_default().ranges.push(*range);
        }
        for (address, node) in contested {
            plan.0.entry(node.clone()).or_default().contested.push(*address);
        }
        plan
    }

    pub(super) fn published(snapshot: &Snapshot) -> Plan {
        let resources = snapshot.iter().filter(|(key, _)| key.kind == Kind::ADDRESS_PLAN).map(|(key, leaf)| {
            let plan = match decode_resource(key.kind, &leaf.value) {
                Ok(Resource::AddressPlan(plan)) => Arc::unwrap_or_clone(plan),
                _ => AddressPlan::default(),
            };
            (key.name.to_string(), plan)
        });
        Plan(resources.collect())
    }

    pub(super) fn ranges(&self) -> ClusterRanges {
        let with_ranges = self.0.iter().filter(|(_, it)| !it.ranges.is_empty());
        let mut all = BTreeMap::from_iter(with_ranges.map(|(name, it)| (name.clone(), it.ranges.clone())));
        ClusterRanges { services: all.remove(""), pods: Some(Arc::new(all)) }
    }

    /// The contested addresses, each with its node.
    pub(super) fn contested(&self) -> BTreeMap<IpAddr, String> {
        self.0.iter().flat_map(|(node, it)| it.contested.iter().map(|address| (*address, node.clone()))).collect()
    }

    /// Returns the resources that differ.
    pub(super) fn replace(&mut self, now: Plan) -> Vec<PendingChange> {
        let before = std::mem::replace(self, now).0;
        let key = |name: &str| Key::new(Kind::ADDRESS_PLAN, "", name);
        let resource = |it: &AddressPlan| Resource::AddressPlan(Arc::new(it.clone()));
        let gone = before.keys().filter(|name| !self.0.contains_key(*name)).map(|name| (key(name), None));
        let changed = self.0.iter().filter(|(name, it)| before.get(*name) != Some(it));
        gone.chain(changed.map(|(name, it)| (key(name), Some(resource(it))))).collect()
    }
}
