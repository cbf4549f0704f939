//! Counts the routes that name each listener, so that a new listener need not search all routes for its own.

use super::route::CompiledRoute;
use super::shared::SharedMap;
use crate::snapshot::Key;

/// The number of attachments by Gateway and listener name. The listener need not exist.
#[derive(Clone, Debug, Default)]
pub(super) struct AttachmentCounts(SharedMap<(Key, String), usize>);

impl AttachmentCounts {
    /// Records that a route changed.
    pub(super) fn replace(&mut self, before: Option<&CompiledRoute>, now: Option<&CompiledRoute>) {
        // Most edits keep the listeners.
        if listeners(before).eq(listeners(now)) {
            return;
        }
        for (route, by) in [(now, 1), (before, -1)] {
            for (gateway, listener) in listeners(route) {
                let key = (gateway.clone(), listener.to_owned());
                let count = self.0.get(&key).copied().unwrap_or(0).saturating_add_signed(by);
                self.0.set(key, (count > 0).then_some(count));
            }
        }
    }

    /// Whether any route is attached to a listener.
    pub(super) fn has(&self, gateway: &Key, listener: &str) -> bool {
        self.0.get(&(gateway.clone(), listener.to_owned())).is_some()
    }
}

fn listeners(route: Option<&CompiledRoute>) -> impl Iterator<Item = (&Key, &str)> {
    route.into_iter().flat_map(|route| &route.attachments).map(|to| (&to.gateway, to.listener.as_str()))
}
