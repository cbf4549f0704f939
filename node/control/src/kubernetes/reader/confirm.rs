//! Verifies that a watch is up to date by listing only metadata. This costs a fraction of a full list and needs no
//! translation.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::Resource as _;
use kube::api::ListParams;
use kube::core::{ApiResource, ListMeta, Request};
use meshgate_core::object::ObjectRef;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::follow::Watch;
use super::{PAGE_TIMEOUT, Reader, newer};
use crate::kubernetes::kinds::WatchPolicy;
use crate::kubernetes::raw::Raw;
use crate::kubernetes::watch_request::WatchRequest;
use crate::kubernetes::watch_scope::Collection;
use crate::kubernetes::watermarks::is_older;

/// Page size of metadata lists.
const PAGE: u32 = 2000;

/// How long a watch may lag behind the list, and how much longer for each object, because a relist takes longer too.
const BEHIND: Duration = Duration::from_millis(200);
const BEHIND_PER_OBJECT: Duration = Duration::from_micros(50);

/// How many times the watch is checked meanwhile.
const CHECKS: u32 = 20;

#[derive(Deserialize)]
struct Page {
    metadata: ListMeta,
    /// Null where there are none.
    items: Option<Vec<Item>>,
}

#[derive(Deserialize)]
struct Item {
    metadata: Named,
}

/// The only metadata fields that are decoded.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Named {
    name: String,
    #[serde(default)]
    namespace: String,
    resource_version: String,
}

impl Reader<'_> {
    /// Verifies the watch that began in `round` whenever a new round starts. Returns when that fails and a relist is
    /// needed.
    pub(super) async fn outdated(
        &self,
        Watch { watched, resource, collection }: Watch<'_>,
        mut wanted: watch::Receiver<WatchRequest>,
        mut round: u64,
    ) {
        loop {
            newer(&mut wanted, round).await;
            let asked = wanted.borrow_and_update().round;
            let listed = self.with(|state| state.round(collection) >= round) == Some(true);
            // Kinds that are fetched by name list only metadata anyway, so a relist costs no more.
            if !listed || watched.keep == WatchPolicy::Referenced {
                return;
            }
            if !self.is_current(collection, resource).await {
                info!("the watch of {collection} is behind; relisting");
                return;
            }
            self.with(|state| state.confirm(collection, asked));
            round = asked;
        }
    }

    /// Whether the watch has delivered everything that the API server now holds of a collection.
    async fn is_current(&self, collection: &Collection, resource: &ApiResource) -> bool {
        let before = self.with(|state| state.watermarks.of(collection)).flatten();
        let mut there = BTreeMap::new();
        let Some(first) = self.list_versions(collection, resource, None, &mut there).await else { return false };
        let at = first.resource_version.as_deref();
        // The version goes back when etcd is restored from a backup. The watch then waits for version numbers that will
        // be reused, and may have delivered changes that no longer exist.
        if before.is_some_and(|before| at.is_none_or(|at| is_older(at, &before))) {
            return false;
        }
        let mut next = first.continue_;
        while let Some(token) = next.filter(|token| !token.is_empty()) {
            // Some object of a large collection soon changes, which makes the rest of the list unnecessary.
            if self.with(|state| state.has_reached(collection, at)) == Some(true) {
                return true;
            }
            let Some(page) = self.list_versions(collection, resource, Some(token), &mut there).await else {
                return false;
            };
            next = page.continue_;
        }
        let max_lag = BEHIND + BEHIND_PER_OBJECT * u32::try_from(there.len()).unwrap_or(u32::MAX);
        let give_up = Instant::now() + max_lag;
        loop {
            match self.with(|state| state.has_caught_up(collection, at, &there)) {
                Some(false) if Instant::now() < give_up => sleep(max_lag / CHECKS).await,
                held => return held == Some(true),
            }
        }
    }

    /// Adds the version of every object on one page to `there`. Returns `None` if the request fails.
    async fn list_versions(
        &self,
        collection: &Collection,
        resource: &ApiResource,
        continue_token: Option<String>,
        there: &mut BTreeMap<ObjectRef, String>,
    ) -> Option<ListMeta> {
        let request = Request::new(Raw::url_path(resource, collection.namespace.as_deref()));
        let list = request.list_metadata(&ListParams { continue_token, ..ListParams::default().limit(PAGE) }).ok()?;
        let Page { metadata, items } = timeout(PAGE_TIMEOUT, self.requests.request(list)).await.ok()?.ok()?;
        for Item { metadata: Named { name, namespace, resource_version } } in items.into_iter().flatten() {
            there.insert(ObjectRef::new(collection.kind, &namespace, &name), resource_version);
        }
        Some(metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_nothing_is_a_list() {
        let page: Page = serde_json::from_str(r#"{"metadata": {"resourceVersion": "7"}, "items": null}"#).unwrap();
        assert!(page.items.is_none() && page.metadata.resource_version.as_deref() == Some("7"));
    }
}
