//! Merges the pages of a list with the watch that runs beside it, from the version of the first page.
//!
//! The watch delivers every later change, so the list contributes only the objects that have not changed since. That
//! also holds for pages that were read at a later version. No object goes back to an earlier state.

use std::collections::BTreeSet;

use meshgate_core::object::ObjectRef;

use crate::kubernetes::watermarks::is_older;

/// A list in progress.
pub(super) struct Listing {
    /// The version of the first page.
    version: String,
    /// The objects that a page or the watch has delivered, also as deleted.
    pub(super) delivered: BTreeSet<ObjectRef>,
    /// The objects that a page had in a later version, and that the watch has yet to deliver.
    awaited: BTreeSet<ObjectRef>,
    /// Whether there are further pages.
    pub(super) has_more: bool,
}

impl Listing {
    pub(super) fn new(version: String) -> Self {
        Listing { version, delivered: BTreeSet::new(), awaited: BTreeSet::new(), has_more: true }
    }

    /// Records an object of a page that was read at `page_version`. Returns whether to store it.
    pub(super) fn take_listed(&mut self, name: &ObjectRef, version: &str, page_version: &str) -> bool {
        if self.delivered.contains(name) {
            return false;
        }
        let is_later = page_version != self.version && is_older(&self.version, version);
        if is_later { &mut self.awaited } else { &mut self.delivered }.insert(name.clone());
        !is_later
    }

    /// Records an event of the watch. Returns whether the list was waiting for it.
    pub(super) fn take_watched(&mut self, name: &ObjectRef) -> bool {
        self.delivered.insert(name.clone());
        self.awaited.remove(name)
    }

    pub(super) fn is_complete(&self) -> bool {
        !self.has_more && self.awaited.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use meshgate_core::object::ObjectKind;

    use super::*;

    fn pod(name: &str) -> ObjectRef {
        ObjectRef::new(ObjectKind::Pod, "shop", name)
    }

    #[test]
    fn a_page_does_not_undo_what_the_watch_has_delivered() {
        let mut listing = Listing::new("10".to_owned());
        listing.take_watched(&pod("deleted"));
        assert!(!listing.take_listed(&pod("deleted"), "7", "10"));
        assert!(listing.take_listed(&pod("unchanged"), "7", "10"));
    }

    #[test]
    fn a_list_is_incomplete_until_the_watch_delivers_what_changed_before_a_later_page() {
        let mut listing = Listing::new("10".to_owned());
        assert!(listing.take_listed(&pod("unchanged"), "10", "120"));
        assert!(!listing.take_listed(&pod("changed"), "100", "120"));
        listing.has_more = false;
        assert!(!listing.take_watched(&pod("other")) && !listing.is_complete());
        assert!(listing.take_watched(&pod("changed")) && listing.is_complete());
    }
}
