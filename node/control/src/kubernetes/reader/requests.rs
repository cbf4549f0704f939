//! The requests that read a collection: the pages of a list, and a watch that is resumed whenever it ends.
//!
//! The watcher of `kube` begins to watch only after the list, and starts both again when etcd or the API server has
//! forgotten the list's version. A list that takes minutes would then never end.

use std::fmt::Debug;
use std::time::Duration;

use futures_util::stream::{BoxStream, unfold};
use futures_util::{Stream, StreamExt as _};
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::runtime::watcher::Error;
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tracing::debug;

use crate::kubernetes::client::WATCH_SECONDS;
use crate::kubernetes::raw::Raw;

/// Page size of lists.
const PAGE: u32 = 500;

/// The API server should have ended a watch that is silent for this long, so its connection is dead.
const WATCH_SILENCE: Duration = Duration::from_secs(WATCH_SECONDS as u64 + 5);

/// A whole object or only its metadata, as the API server sends it.
pub(super) trait Item: Resource + Into<Raw> + Clone + Debug + DeserializeOwned + Send + 'static {}

impl<K: Resource + Into<Raw> + Clone + Debug + DeserializeOwned + Send + 'static> Item for K {}

/// One page of a list.
pub(super) struct Page {
    pub(super) objects: Vec<Raw>,
    /// The version at which it was read. That of the first page, unless etcd has been compacted since.
    pub(super) version: String,
    /// The token for the next page; `None` on the last.
    pub(super) next: Option<String>,
}

/// Reads the first page, or the page of a `token`.
pub(super) async fn page<K: Item>(api: &Api<K>, token: Option<String>) -> Result<Page, Error> {
    let mut params = ListParams { continue_token: token, ..ListParams::default().limit(PAGE) };
    let mut listed = api.list(&params).await;
    if let Err(kube::Error::Api(status)) = &listed
        && status.code == 410
        && let Some(token) = status.metadata.as_ref().and_then(|it| it.continue_.clone()).filter(|it| !it.is_empty())
    {
        debug!("the version of a list of {} has expired; continuing at the current one", api.resource_url());
        params.continue_token = Some(token);
        listed = api.list(&params).await;
    }
    let list = listed.map_err(Error::InitialListFailed)?;
    Ok(Page {
        objects: list.items.into_iter().map(Into::into).collect(),
        version: list.metadata.resource_version.filter(|it| !it.is_empty()).ok_or(Error::NoResourceVersion)?,
        next: list.metadata.continue_.filter(|token| !token.is_empty()),
    })
}

/// The pages from that of `token` on. The stream ends after the last page, or after an error.
pub(super) fn pages<K: Item>(api: &Api<K>, token: Option<String>) -> impl Stream<Item = Result<Page, Error>> {
    unfold(token, move |token| async move {
        let page = page(api, Some(token?)).await;
        let next = page.as_ref().ok().and_then(|page| page.next.clone());
        Some((page, next))
    })
}

/// An event of a watch.
pub(super) struct Change {
    pub(super) object: Raw,
    pub(super) is_deletion: bool,
}

/// Every change after `version`, in order. The stream never ends: polling it after an error resumes the watch.
pub(super) fn changes<K: Item>(api: &Api<K>, version: String) -> impl Stream<Item = Result<Change, Error>> {
    unfold(ResumedWatch { api, version, events: None }, |mut watch| async move { Some((watch.next().await, watch)) })
}

struct ResumedWatch<'a, K> {
    api: &'a Api<K>,
    /// The version up to which all changes were delivered.
    version: String,
    events: Option<BoxStream<'static, kube::Result<WatchEvent<K>>>>,
}

impl<K: Item> ResumedWatch<'_, K> {
    async fn next(&mut self) -> Result<Change, Error> {
        loop {
            let Some(events) = &mut self.events else {
                let params = WatchParams::default().timeout(WATCH_SECONDS);
                let events = self.api.watch(&params, &self.version).await.map_err(Error::WatchStartFailed)?;
                self.events = Some(events.boxed());
                continue;
            };
            let Ok(Some(event)) = timeout(WATCH_SILENCE, events.next()).await else {
                self.events = None;
                continue;
            };
            let change = match event.map_err(Error::WatchFailed)? {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    Change { object: object.into(), is_deletion: false }
                }
                WatchEvent::Deleted(object) => Change { object: object.into(), is_deletion: true },
                WatchEvent::Bookmark(bookmark) => {
                    self.version = bookmark.metadata.resource_version;
                    continue;
                }
                WatchEvent::Error(status) => return Err(Error::WatchError(status.boxed())),
            };
            self.version = Some(change.object.version()).filter(|it| !it.is_empty()).ok_or(Error::NoResourceVersion)?;
            return Ok(change);
        }
    }
}
