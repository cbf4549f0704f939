//! Fetches Secrets and ConfigMaps by name, while another object references them.

use std::collections::BTreeSet;
use std::time::Duration;

use backon::BackoffBuilder as _;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kube::Api;
use kube::core::ApiResource;
use meshgate_api::translation::Translated;
use meshgate_core::object::{ObjectRef, ObjectRejection};
use meshgate_runtime::throttle::LogThrottle;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{Reader, explain};
use crate::kubernetes::client::READ_BACKOFF;
use crate::kubernetes::kinds::{KINDS, WatchedKind, is_name};
use crate::kubernetes::raw::Raw;
use crate::kubernetes::watch_scope::Collection;

/// One missing permission can deny thousands of objects.
static DENIALS: LogThrottle = LogThrottle::new();

/// Timeout for fetching one object.
const GET_WITHIN: Duration = Duration::from_secs(10);

/// How many denials count as final, and the retry interval after that. An authorizer can fail briefly, which must not
/// take certificates away from listeners.
const DENIED_TIMES: u32 = 6;
const DENIED_AGAIN: Duration = Duration::from_secs(10);

impl Reader<'_> {
    /// Fetches referenced objects, and drops those that are no longer referenced.
    pub(super) async fn fetch(&self) {
        let (mut running, mut denied) = (FuturesUnordered::new(), FuturesUnordered::new());
        // The targets in `denied`, to avoid duplicates.
        let mut resting = BTreeSet::new();
        loop {
            let next = self.with(|state| {
                for unused in state.references.take_unused() {
                    state.remove(&unused);
                }
                state.references.next()
            });
            if let Some(Some(target)) = next {
                running.push(self.get(target));
                continue;
            }
            tokio::select! {
                Some(again) = running.next(), if !running.is_empty() => {
                    denied.extend(again.filter(|target| resting.insert(target.clone())).map(later));
                }
                Some(target) = denied.next(), if !denied.is_empty() => {
                    resting.remove(&target);
                    self.with(|state| state.references.refetch(&target));
                }
                () = self.cache.fetch.notified() => {}
            }
        }
    }

    /// Fetches one object. Returns it if access was denied and it must be retried later.
    async fn get(&self, target: ObjectRef) -> Option<ObjectRef> {
        let watched = KINDS.iter().find(|watched| watched.kind == target.kind)?;
        let Some(collection) = self.cache.scope.collection_of(&target) else {
            // It counts as missing, even if a role would allow the request.
            self.with(|state| state.references.fetched(&target));
            return None;
        };
        let resource = watched.resource("v1");
        let api: Api<Raw> = Api::namespaced_with(self.requests.clone(), &target.namespace, &resource);
        let mut backoff = READ_BACKOFF.build();
        let known = self.with(|state| state.is_refused(&target)) == Some(true);
        let mut times = if known { DENIED_TIMES } else { 1 };
        let failed = loop {
            let answer = match is_name(&target.namespace) && is_name(&target.name) {
                true => timeout(GET_WITHIN, api.get_opt(&target.name)).await,
                // No object has such a name, and the request would go to a different API path.
                false => Ok(Ok(None)),
            };
            match answer {
                Ok(Ok(raw)) => {
                    self.got(watched, &resource, &collection, &target, raw);
                    return None;
                }
                Ok(Err(kube::Error::Api(status))) if (400..500).contains(&status.code) && status.code != 429 => {
                    if times == DENIED_TIMES {
                        self.denied(&collection, &target, &status.message);
                        return Some(target);
                    }
                    times += 1;
                    self.pause(&mut backoff).await;
                }
                Ok(Err(error)) => break explain(&error),
                Err(_) => break format!("no response within {GET_WITHIN:?}"),
            }
        };
        self.with(|state| state.set_read_error(&collection, Some(&failed)));
        self.pause(&mut backoff).await;
        self.with(|state| state.references.failed(&target));
        None
    }

    /// Handles denied access. The previous version stays in use, unless the object was deleted.
    fn denied(&self, collection: &Collection, target: &ObjectRef, why: &str) {
        let mut read = Translated::default();
        read.name = Some(target.clone());
        read.refusal = Some(ObjectRejection::new(0, format!("it can't be read: {why}")));
        let is_new = self.with(|state| {
            let is_new = !state.is_refused(target);
            match state.references.is_lost(target) {
                true => state.remove(target),
                false => state.put(target, "", [0; 32], read),
            }
            state.set_read_error(collection, None);
            state.references.fetched(target);
            is_new
        });
        if is_new == Some(true)
            && let Some(suppressed) = DENIALS.allow()
        {
            warn!(suppressed, "cannot read {target}; retrying every {DENIED_AGAIN:?}: {why}");
        }
    }

    fn got(
        &self,
        watched: &WatchedKind,
        resource: &ApiResource,
        collection: &Collection,
        target: &ObjectRef,
        raw: Option<Raw>,
    ) {
        let raw = raw.filter(|raw| raw.name(target.kind).as_ref() == Some(target));
        let wanted = self.with(|state| state.references.has(target));
        match raw {
            Some(raw) if wanted == Some(true) => self.put(watched, resource, target, raw),
            _ => {
                self.with(|state| state.remove(target));
            }
        }
        self.with(|state| {
            state.set_read_error(collection, None);
            state.references.fetched(target);
        });
    }
}

async fn later(target: ObjectRef) -> ObjectRef {
    sleep(DENIED_AGAIN).await;
    target
}
