//! Whether a watch has brought everything. To ask for versions alone costs a fraction of a list, and nothing is
//! translated.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::Resource as _;
use kube::api::ListParams;
use kube::core::{ApiResource, ListMeta, Request};
use meshgate_core::intent::{ObjectKind, ObjectRef};
use serde::Deserialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

use super::{PAGE_WITHIN, Reader, newer};
use crate::kubernetes::kinds::{Keep, Watched};
use crate::kubernetes::raw::Raw;
use crate::kubernetes::watch_request::Wanted;
use crate::kubernetes::watermarks::is_older;

/// How many versions one answer holds.
const PAGE: u32 = 2000;

/// How long a watch may take to bring what the API server has shown already, and how often it is looked.
const BEHIND: Duration = Duration::from_millis(200);
const LOOK: Duration = Duration::from_millis(10);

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

/// Of an object's metadata only this is decoded.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Named {
    name: String,
    #[serde(default)]
    namespace: String,
    resource_version: String,
}

impl Reader<'_> {
    /// Returns when everything is to be read anew, and the watch that was begun for `round` can't be shown to have
    /// brought it.
    pub(super) async fn outdated(
        &self,
        watched: &Watched,
        resource: &ApiResource,
        mut wanted: watch::Receiver<Wanted>,
        mut round: u64,
    ) {
        loop {
            newer(&mut wanted, round).await;
            let asked = wanted.borrow_and_update().round;
            let listed = self.with(|state| state.round(watched.kind) >= round) == Some(true);
            // Of what is read by name, a list has no more than this.
            if !listed || watched.keep == Keep::Referenced {
                return;
            }
            if !self.is_current(watched.kind, resource).await {
                info!("the watch of {} is behind; everything is listed anew", watched.kind.name());
                return;
            }
            self.with(|state| state.confirm(watched.kind, asked));
            round = asked;
        }
    }

    /// Has the watch of a kind brought what the API server holds now?
    async fn is_current(&self, kind: ObjectKind, resource: &ApiResource) -> bool {
        let before = self.with(|state| state.noted.of(kind));
        let Ok(Ok((at, there))) = timeout(PAGE_WITHIN, self.versions(kind, resource)).await else { return false };
        // An older etcd was restored: watches wait for versions that come again, and what they brought may never have
        // been.
        let went_back = |before: &str| at.as_deref().is_none_or(|at| is_older(at, before));
        if before.flatten().is_some_and(|before| went_back(&before)) {
            return false;
        }
        let give_up = Instant::now() + BEHIND;
        loop {
            match self.with(|state| state.holds(kind, at.as_deref(), &there)) {
                Some(false) if Instant::now() < give_up => sleep(LOOK).await,
                held => return held == Some(true),
            }
        }
    }

    /// The version of every object of a kind, and that of the whole list.
    async fn versions(
        &self,
        kind: ObjectKind,
        resource: &ApiResource,
    ) -> kube::Result<(Option<String>, BTreeMap<ObjectRef, String>)> {
        let request = Request::new(Raw::url_path(resource, None));
        let (mut page, mut there) = (ListParams::default().limit(PAGE), BTreeMap::new());
        loop {
            let list = request.list_metadata(&page).map_err(kube::Error::BuildRequest)?;
            let Page { metadata, items } = self.requests.request(list).await?;
            there.extend(items.into_iter().flatten().map(
                |Item { metadata: Named { name, namespace, resource_version } }| {
                    (ObjectRef::new(kind, &namespace, &name), resource_version)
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
