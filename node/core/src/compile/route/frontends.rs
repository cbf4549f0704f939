//! Builds a frontend resource for each Service that has routes. The ports are counted incrementally, so a change to one
//! route does not visit the others.

use std::collections::{BTreeMap, BTreeSet};

use crate::resource::{Resource, Route};
use crate::snapshot::{Frontend, Key, Kind};

/// Route counts by frontend and port.
#[derive(Debug, Default)]
pub(crate) struct Frontends {
    ports: BTreeMap<Key, BTreeMap<u16, u32>>,
    /// Frontends that gained or lost a port.
    stale: BTreeSet<Key>,
}

impl Frontends {
    /// Returns whether no Service has routes.
    pub(crate) fn is_empty(&self) -> bool {
        self.ports.is_empty()
    }

    /// Records that a route changed from `old` to `new`.
    pub(crate) fn change(&mut self, old: Option<&Route>, new: Option<&Route>) {
        let (old, new) = (frontend_ports(old), frontend_ports(new));
        for (key, port) in old.difference(&new) {
            let Some(ports) = self.ports.get_mut(*key) else { continue };
            if let Some(count) = ports.get_mut(port).filter(|count| **count > 1) {
                *count -= 1;
                continue;
            }
            ports.remove(port);
            if ports.is_empty() {
                self.ports.remove(*key);
            }
            self.stale.insert((*key).clone());
        }
        for (key, port) in new.difference(&old) {
            let count = self.ports.entry((*key).clone()).or_default().entry(*port).or_default();
            *count += 1;
            if *count == 1 {
                self.stale.insert((*key).clone());
            }
        }
    }

    /// Returns the frontends that changed since the last call.
    pub(crate) fn take_changes(&mut self) -> Vec<(Key, Option<Resource>)> {
        let now = |key: Key| {
            let resource = self.ports.get(&key).map(|ports| Frontend::resource(ports.keys().copied()));
            (key, resource)
        };
        std::mem::take(&mut self.stale).into_iter().map(now).collect()
    }
}

/// Returns the frontends and ports that a route is attached to.
fn frontend_ports(route: Option<&Route>) -> BTreeSet<(&Key, u16)> {
    let attachments = route.into_iter().flat_map(|route| &route.attachments);
    let here = attachments.filter(|attachment| attachment.gateway.kind == Kind::Frontend);
    here.filter_map(|attachment| Some((&attachment.gateway, attachment.listener.parse().ok()?))).collect()
}
