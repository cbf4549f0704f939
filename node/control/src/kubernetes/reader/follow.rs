//! Lists and watches one collection.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::pin::pin;

use backon::{BackoffBuilder as _, ExponentialBackoff};
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Namespace;
use kube::core::{ApiResource, DynamicResourceScope, PartialObjectMeta};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Resource};
use meshgate_core::object::ObjectRef;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep_until};

use super::errors::{is_expired, is_forbidden, is_not_found};
use super::{PAGE_TIMEOUT, Reader, WORKS_AFTER, explain};
use crate::kubernetes::client::{READ_BACKOFF, WATCH_SECONDS};
use crate::kubernetes::kinds::{WatchPolicy, WatchedKind};
use crate::kubernetes::raw::Raw;
use crate::kubernetes::watch_scope::Collection;

/// Page size of lists.
const PAGE: u32 = 500;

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
    /// The API server no longer serves the kind in this version.
    Gone,
    /// The API server denies access in the namespace of the watch.
    Denied(String),
    /// The list or the watch failed.
    Failed(String),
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
        K: Resource<DynamicType = ApiResource, Scope = DynamicResourceScope>,
        K: Into<Raw> + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let Watch { watched, resource, collection } = watch;
        let wanted = self.cache.wanted();
        let round = wanted.borrow().round;
        let config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(PAGE);
        let api: Api<K> = match &collection.namespace {
            Some(namespace) => Api::namespaced_with(self.watches.clone(), namespace, resource),
            None => Api::all_with(self.watches.clone(), resource),
        };
        let mut stream = pin!(watcher(api, config));
        // The objects listed so far; `None` once the list is complete.
        let mut listing = Some(BTreeSet::new());
        let mut works_at = None;
        let mut outdated = pin!(self.outdated(watch, wanted, round));
        for count in 1_usize.. {
            if count.is_multiple_of(YIELD_EVERY) {
                tokio::task::yield_now().await;
            }
            let give_up = Instant::now() + PAGE_TIMEOUT;
            let event = tokio::select! {
                event = stream.next() => event,
                () = &mut outdated => return WatchEnd::Relist,
                () = sleep_until(give_up), if listing.is_some() => {
                    return WatchEnd::Failed(format!("the list did not respond within {PAGE_TIMEOUT:?}"));
                }
                () = sleep_until(works_at.unwrap_or(give_up)), if works_at.is_some() => {
                    works_at = None;
                    self.with(|state| state.set_read_error(collection, None));
                    *backoff = READ_BACKOFF.build();
                    continue;
                }
            };
            match event {
                None => return WatchEnd::Failed("the watch ended".to_owned()),
                Some(Ok(event)) => {
                    let done = matches!(event, Event::InitDone);
                    self.take_in(watch, round, event, &mut listing);
                    if done {
                        *backoff = READ_BACKOFF.build();
                        works_at = None;
                    }
                }
                Some(Err(error)) if is_not_found(&error) => return WatchEnd::Gone,
                Some(Err(error)) if collection.namespace.is_some() && is_forbidden(&error) => {
                    return WatchEnd::Denied(explain(&error));
                }
                // The API server is working, so the delay that grew while it was down no longer applies.
                Some(Err(error)) if is_expired(&error) => {
                    *backoff = READ_BACKOFF.build();
                    self.pause(backoff).await;
                }
                Some(Err(error)) => {
                    self.report_and_pause(watched, collection, explain(&error), backoff).await;
                    works_at = Some(Instant::now() + WORKS_AFTER);
                }
            }
        }
        WatchEnd::Relist
    }

    fn take_in<K: Into<Raw>>(
        &self,
        watch: Watch<'_>,
        round: u64,
        event: Event<K>,
        listing: &mut Option<BTreeSet<ObjectRef>>,
    ) {
        let Watch { watched, collection, .. } = watch;
        let named = watched.keep == WatchPolicy::Referenced;
        match event {
            Event::Init => {
                *listing = Some(BTreeSet::new());
                self.with(|state| state.begin_list(collection));
            }
            Event::InitApply(object) => {
                let name = self.accept(watch, object.into());
                if let (Some(listed), Some(name)) = (listing, name) {
                    listed.insert(name);
                }
            }
            Event::InitDone => {
                let listed = listing.take().unwrap_or_default();
                self.with(|state| {
                    // A later round may have been confirmed in the meantime.
                    let round = round.max(state.round(collection));
                    match named {
                        true => state.listed_names(collection, round, &listed),
                        false => state.listed(collection, round, &listed),
                    }
                });
            }
            Event::Apply(object) => {
                self.accept(watch, object.into());
            }
            Event::Delete(object) => {
                let raw = object.into();
                let Some(name) = raw.name(collection.kind) else { return };
                self.with(|state| {
                    match named {
                        true => state.references.mark_deleted(&name),
                        false => state.remove(&name),
                    }
                    state.watermarks.reached(collection, &raw.version());
                });
            }
        }
    }

    /// Processes the current version of an object. Returns its name, if it has one.
    fn accept(&self, watch: Watch<'_>, raw: Raw) -> Option<ObjectRef> {
        let Watch { watched, resource, collection } = watch;
        let name = raw.name(collection.kind)?;
        let version = raw.version();
        if watched.keep == WatchPolicy::Referenced {
            self.with(|state| {
                state.references.mark_found(&name);
                if !state.is_known(&name, &version) {
                    state.references.refetch(&name);
                }
            });
        } else {
            self.put(watched, resource, &name, raw);
        }
        // Advance the watermark only after the object is stored.
        self.with(|state| state.watermarks.reached(collection, &version));
        Some(name)
    }
}
