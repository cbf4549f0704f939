//! Lists and watches one collection.

use std::pin::pin;

use backon::{BackoffBuilder as _, ExponentialBackoff};
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::core::{ApiResource, DynamicResourceScope, PartialObjectMeta};
use kube::runtime::watcher;
use kube::{Api, Resource};
use meshgate_core::object::ObjectRef;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};

use super::errors::{is_expired, is_forbidden, is_not_found};
use super::listing::Listing;
use super::requests::{self, Change, Item, Page};
use super::{PAGE_TIMEOUT, Reader, WORKS_AFTER, explain, newer};
use crate::kubernetes::client::READ_BACKOFF;
use crate::kubernetes::kinds::{WatchPolicy, WatchedKind};
use crate::kubernetes::raw::Raw;
use crate::kubernetes::watch_scope::Collection;

/// Events to process before yielding to other tasks.
const YIELD_EVERY: usize = 32;

/// What one watch reads.
#[derive(Clone, Copy)]
pub(super) struct Watch<'a> {
    pub(super) watched: &'a WatchedKind,
    pub(super) resource: &'a ApiResource,
    pub(super) collection: &'a Collection,
}

/// Why a watch ended.
enum WatchEnd {
    /// A relist is needed.
    Relist,
    /// The API server has forgotten the version at which the watch would resume.
    Expired,
    /// The API server no longer serves the kind in this version.
    Gone,
    /// The API server denies access in the namespace of the watch.
    Denied(String),
    /// The list or the watch failed.
    Failed(String),
}

impl WatchEnd {
    fn of(error: &watcher::Error, collection: &Collection) -> Self {
        if is_not_found(error) {
            WatchEnd::Gone
        } else if collection.namespace.is_some() && is_forbidden(error) {
            WatchEnd::Denied(explain(error))
        } else if is_expired(error) {
            WatchEnd::Expired
        } else {
            WatchEnd::Failed(explain(error))
        }
    }

    fn timed_out() -> Self {
        WatchEnd::Failed(format!("the list did not respond within {PAGE_TIMEOUT:?}"))
    }
}

impl Reader<'_> {
    /// Keeps a collection up to date until the API server no longer serves its kind in this version.
    pub(super) async fn follow(&self, watch: Watch<'_>) {
        let mut backoff = READ_BACKOFF.build();
        loop {
            let ended = match watch.watched.keep {
                WatchPolicy::Referenced => self.list_and_watch::<PartialObjectMeta<Raw>>(watch, &mut backoff).await,
                _ => self.list_and_watch::<Raw>(watch, &mut backoff).await,
            };
            match ended {
                WatchEnd::Relist => {}
                // The API server is working, so the delay that grew while it was down no longer applies.
                WatchEnd::Expired => {
                    backoff = READ_BACKOFF.build();
                    self.pause(&mut backoff).await;
                }
                WatchEnd::Gone => return,
                WatchEnd::Denied(error) => self.denied_in_namespace(watch, error, &mut backoff).await,
                WatchEnd::Failed(error) => {
                    self.report_and_pause(watch.watched, watch.collection, error, &mut backoff).await
                }
            }
        }
    }

    /// Records a missing permission, or that the namespace is deleted, which takes its Role with it.
    async fn denied_in_namespace(&self, watch: Watch<'_>, error: String, backoff: &mut ExponentialBackoff) {
        let Watch { watched, collection, .. } = watch;
        if !self.is_required(watched, collection, &error) {
            return self.report_and_pause(watched, collection, error, backoff).await;
        }
        self.with(|state| state.mark_denied(collection));
        let round = self.cache.wanted().borrow().round;
        let namespaces = Api::<Namespace>::all(self.requests.clone());
        let namespace = namespaces.get_metadata_opt(collection.namespace.as_deref().unwrap_or_default()).await;
        let is_deleted = namespace.is_ok_and(|found| found.is_none_or(|it| it.metadata.deletion_timestamp.is_some()));
        self.with(|state| match is_deleted {
            true => state.mark_namespace_deleted(collection, round),
            false => state.mark_permission_missing(collection),
        });
        self.pause(backoff).await;
    }

    /// Lists and watches a collection until that fails or a relist is needed.
    async fn list_and_watch<K>(&self, watch: Watch<'_>, backoff: &mut ExponentialBackoff) -> WatchEnd
    where
        K: Item + Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>,
    {
        let Watch { watched, resource, collection } = watch;
        let mut wanted = self.cache.wanted();
        let round = wanted.borrow().round;
        let api: Api<K> = match &collection.namespace {
            Some(namespace) => Api::namespaced_with(self.watches.clone(), namespace, resource),
            None => Api::all_with(self.watches.clone(), resource),
        };
        self.with(|state| state.begin_list(collection));
        // A new round restarts only a list that has delivered nothing. A long one would otherwise never end.
        let first = tokio::select! {
            page = requests::page(&api, None) => match page {
                Ok(page) => page,
                Err(error) => return WatchEnd::of(&error, collection),
            },
            () = newer(&mut wanted, round) => return WatchEnd::Relist,
            () = sleep(PAGE_TIMEOUT) => return WatchEnd::timed_out(),
        };
        let mut pages = pin!(requests::pages(&api, first.next.clone()));
        let mut changes = pin!(requests::changes(&api, first.version.clone()));
        let mut outdated = pin!(self.outdated(watch, wanted, round));
        // `None` once the list is complete.
        let mut listing = Some(Listing::new(first.version.clone()));
        self.take_page(watch, first, &mut listing).await;
        let mut give_up = Instant::now() + PAGE_TIMEOUT;
        let mut works_at = None;
        for count in 1_usize.. {
            if let Some(complete) = listing.take_if(|listing| listing.is_complete()) {
                self.end_list(watch, round, &complete);
                *backoff = READ_BACKOFF.build();
            }
            if count.is_multiple_of(YIELD_EVERY) {
                yield_now().await;
            }
            // The watch goes before the pages, because the API server drops one that falls behind.
            tokio::select! {
                biased;
                () = &mut outdated, if listing.is_none() => return WatchEnd::Relist,
                () = sleep_until(works_at.unwrap_or(give_up)), if works_at.is_some() => {
                    works_at = None;
                    self.with(|state| state.set_read_error(collection, None));
                    *backoff = READ_BACKOFF.build();
                }
                () = sleep_until(give_up), if listing.is_some() => return WatchEnd::timed_out(),
                Some(change) = changes.next() => match change {
                    Ok(change) => if self.take_change(watch, change, &mut listing) {
                        give_up = Instant::now() + PAGE_TIMEOUT;
                    },
                    Err(error @ watcher::Error::NoResourceVersion) => return WatchEnd::of(&error, collection),
                    Err(error) => {
                        let end = WatchEnd::of(&error, collection);
                        let WatchEnd::Failed(error) = end else { return end };
                        self.report_and_pause(watched, collection, error, backoff).await;
                        works_at = Some(Instant::now() + WORKS_AFTER);
                    }
                },
                Some(page) = pages.next(), if listing.as_ref().is_some_and(|it| it.has_more) => match page {
                    Ok(page) => {
                        self.take_page(watch, page, &mut listing).await;
                        give_up = Instant::now() + PAGE_TIMEOUT;
                    }
                    Err(error) => return WatchEnd::of(&error, collection),
                },
            }
        }
        WatchEnd::Relist
    }

    async fn take_page(&self, watch: Watch<'_>, page: Page, listing: &mut Option<Listing>) {
        let Some(listing) = listing else { return };
        for (count, object) in (1_usize..).zip(page.objects) {
            if let Some(name) = object.name(watch.collection.kind)
                && listing.take_listed(&name, &object.version(), &page.version)
            {
                self.accept(watch, &name, object);
            }
            if count.is_multiple_of(YIELD_EVERY) {
                yield_now().await;
            }
        }
        listing.has_more = page.next.is_some();
    }

    /// Returns whether the list was waiting for this change.
    fn take_change(&self, watch: Watch<'_>, change: Change, listing: &mut Option<Listing>) -> bool {
        let Watch { watched, collection, .. } = watch;
        let Some(name) = change.object.name(collection.kind) else { return false };
        if change.is_deletion {
            self.with(|state| {
                match watched.keep {
                    WatchPolicy::Referenced => state.references.mark_deleted(&name),
                    _ => state.remove(&name),
                }
                state.watermarks.reached(collection, &change.object.version());
            });
        } else {
            self.accept(watch, &name, change.object);
        }
        listing.as_mut().is_some_and(|listing| listing.take_watched(&name))
    }

    fn end_list(&self, watch: Watch<'_>, round: u64, listing: &Listing) {
        let Watch { watched, collection, .. } = watch;
        self.with(|state| {
            // A later round may have been confirmed in the meantime.
            let round = round.max(state.round(collection));
            match watched.keep {
                WatchPolicy::Referenced => state.listed_names(collection, round, &listing.delivered),
                _ => state.listed(collection, round, &listing.delivered),
            }
        });
    }

    /// Processes the current version of an object.
    fn accept(&self, watch: Watch<'_>, name: &ObjectRef, raw: Raw) {
        let Watch { watched, resource, collection } = watch;
        let version = raw.version();
        if watched.keep == WatchPolicy::Referenced {
            self.with(|state| {
                state.references.mark_found(name);
                if !state.is_known(name, &version) {
                    state.references.refetch(name);
                }
            });
        } else {
            self.put(watched, resource, name, raw);
        }
        // Advance the watermark only after the object is stored.
        self.with(|state| state.watermarks.reached(collection, &version));
    }
}
