//! Tracks which Gateways route to each Service; these are the ancestors in a BackendTLSPolicy's status. The index is
//! updated incrementally, so computing a status does not visit every route.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::resource::Route;
use crate::snapshot::{Backend, BackendTarget, Filter, Key, Kind};

/// Gateways by Service.
#[derive(Debug, Default)]
pub(crate) struct ServiceAncestors {
    /// How many routes lead from each Gateway to a Service.
    counts: HashMap<Key, BTreeMap<Key, u32>>,
    /// Services whose Gateways changed since the last [`ServiceAncestors::take_changes`].
    changed: BTreeSet<Key>,
}

impl ServiceAncestors {
    /// Records that a route changed from `old` to `new`. Returns the number of pairs visited.
    pub(crate) fn update(&mut self, old: Option<&Route>, new: Option<&Route>) -> usize {
        // Most edits change neither.
        if old.zip(new).is_some_and(|(old, new)| services(old).eq(services(new)) && gateways(old).eq(gateways(new))) {
            return 1;
        }
        let (old, new) = (pairs(old), pairs(new));
        for (service, gateway) in old.difference(&new) {
            let Some(gateways) = self.counts.get_mut(*service) else { continue };
            if let Some(count) = gateways.get_mut(*gateway).filter(|count| **count > 1) {
                *count -= 1;
                continue;
            }
            gateways.remove(*gateway);
            if gateways.is_empty() {
                self.counts.remove(*service);
            }
            self.changed.insert((*service).clone());
        }
        for (service, gateway) in new.difference(&old) {
            let gateways = self.counts.entry((*service).clone()).or_default();
            let count = gateways.entry((*gateway).clone()).or_default();
            *count += 1;
            if *count == 1 {
                self.changed.insert((*service).clone());
            }
        }
        old.len().max(new.len())
    }

    /// Returns the Gateways that route to a Service.
    pub(crate) fn of(&self, service: &Key) -> impl Iterator<Item = &Key> {
        self.counts.get(service).into_iter().flat_map(BTreeMap::keys)
    }

    /// Returns the Services whose Gateways changed since the last call.
    pub(crate) fn take_changes(&mut self) -> BTreeSet<Key> {
        std::mem::take(&mut self.changed)
    }
}

/// Returns every pair of a route's backend Services and parent Gateways.
fn pairs(route: Option<&Route>) -> BTreeSet<(&Key, &Key)> {
    let Some(route) = route else { return BTreeSet::new() };
    let (services, gateways) = (BTreeSet::from_iter(services(route)), BTreeSet::from_iter(gateways(route)));
    services.into_iter().flat_map(|service| gateways.iter().map(move |gateway| (service, *gateway))).collect()
}

pub(crate) fn services(route: &Route) -> impl Iterator<Item = &Key> {
    let targets = route.rules.iter().flat_map(|rule| {
        let filters = rule.backends.iter().flat_map(|backend: &Backend| &backend.filters).chain(&rule.filters);
        filters.filter_map(Filter::target).chain(rule.backends.iter().map(|backend| &backend.target))
    });
    targets.chain(&route.pickers).filter_map(|target| match target {
        BackendTarget::Service { service, .. } => Some(service),
        BackendTarget::External(target) => target.service.as_ref(),
        BackendTarget::Invalid { .. } => None,
    })
}

fn gateways(route: &Route) -> impl Iterator<Item = &Key> {
    route.attachments.iter().map(|attachment| &attachment.gateway).filter(|gateway| gateway.kind == Kind::Gateway)
}
