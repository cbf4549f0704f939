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

/// How long a watch may lag behind the list, and how often to check.
const BEHIND: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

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
        let before = self.with(|state| state.watermarks.of(collection));
        let Ok(Ok((at, there))) = timeout(PAGE_TIMEOUT, self.versions(collection, resource)).await else {
            return false;
        };
        // The version goes back when etcd is restored from a backup. The watch then waits for version numbers that will
        // be reused, and may have delivered changes that no longer exist.
        let went_back = |before: &str| at.as_deref().is_none_or(|at| is_older(at, before));
        if before.flatten().is_some_and(|before| went_back(&before)) {
            return false;
        }
        let give_up = Instant::now() + BEHIND;
        loop {
            match self.with(|state| state.has_caught_up(collection, at.as_deref(), &there)) {
                Some(false) if Instant::now() < give_up => sleep(POLL_INTERVAL).await,
                held => return held == Some(true),
            }
        }
    }

    /// The version of every object of a collection, and that of the whole list.
    async fn versions(
        &self,
        collection: &Collection,
        resource: &ApiResource,
    ) -> kube::Result<(Option<String>, BTreeMap<ObjectRef, String>)> {
        let request = Request::new(Raw::url_path(resource, collection.namespace.as_deref()));
        let (mut page, mut there) = (ListParams::default().limit(PAGE), BTreeMap::new());
        loop {
            let list = request.list_metadata(&page).map_err(kube::Error::BuildRequest)?;
            let Page { metadata, items } = self.requests.request(list).await?;
            there.extend(items.into_iter().flatten().map(
                |Item { metadata: Named { name, namespace, resource_version } }| {
                    (ObjectRef::new(collection.kind, &namespace, &name), resource_version)
                },
            ));
            match metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => page = page.continue_token(&token),
                None => return Ok((metadata.resource_version, there)),
            }
        }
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
