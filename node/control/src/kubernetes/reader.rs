//! Watches the API server while this process is the leader or the standby.
//!
//! Each kind has one watch. For Secrets and ConfigMaps it covers only metadata, and referenced ones are fetched by
//! name.

mod by_name;
mod confirm;
mod errors;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use kube::core::{ApiResource, PartialObjectMeta};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource};
use meshgate_api::translation::translate;
use meshgate_config::Kubernetes;
use meshgate_core::intent::Severity;
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_runtime::drain::{Drain, Phase};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info};

pub(super) use self::errors::explain;
use self::errors::{is_expired, is_not_found};
use super::cache::{Cache, CacheState};
use super::client::{MAX_READ_DELAY, READ_BACKOFF, WATCH_SECONDS};
use super::foreign_policies::{PolicyName, PolicySearch};
use super::kinds::{KINDS, WatchPolicy, WatchedKind};
use super::raw::Raw;
use super::source::KubeSource;
use super::view::ObservedObject;
use super::watch_request::WatchRequest;
use super::{nodes, own_objects, ranges};
use crate::source::Nodes;

/// Page size of lists.
const PAGE: u32 = 500;

/// Timeout for one page of a list.
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Poll interval for a kind that the API server does not serve. If objects of the kind are cached, it must be missing
/// [`MISSING_TIMES`] times, [`MISSING_AGAIN`] apart, before they are dropped.
const MISSING_KIND_POLL: Duration = Duration::from_secs(5);
const MISSING_AGAIN: Duration = Duration::from_secs(1);
const MISSING_TIMES: u32 = 3;
/// Sentinel for the miss counter: the missing kind has been logged.
const LOGGED: u32 = 1 << 16;

/// A watch counts as recovered after this long without an error.
const WORKS_AFTER: Duration = Duration::from_secs(8);

/// Events to process before yielding to other tasks.
const YIELD_EVERY: usize = 32;

/// The features for which objects are read.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchOptions {
    /// Routes with a Service parent are handled.
    pub mesh: bool,
    /// The ambient mesh is enabled, so pods are always watched.
    pub ambient: bool,
    /// Look for policies of the pod network that the ambient mesh would bypass.
    pub foreign_policies: bool,
}

impl From<&Kubernetes> for WatchOptions {
    fn from(config: &Kubernetes) -> Self {
        let foreign_policies = config.ambient && !config.accept_bypassed_policies;
        WatchOptions { mesh: config.mesh, ambient: config.ambient, foreign_policies }
    }
}

/// Like [`start_with`], without the ambient mesh. Mesh routes are handled only if `mesh` is set.
pub fn start(
    requests: Client,
    watches: Client,
    mesh: bool,
    drain: Drain,
) -> (KubeSource, impl Future<Output = ()> + Send) {
    start_with(requests, watches, WatchOptions { mesh, ..WatchOptions::default() }, drain)
}

/// Creates the Kubernetes source. The returned future runs the watches while the source is open, and ends when the
/// process drains.
pub fn start_with(
    requests: Client,
    watches: Client,
    options: WatchOptions,
    drain: Drain,
) -> (KubeSource, impl Future<Output = ()> + Send) {
    start_accepting(requests, watches, options, Vec::new(), drain)
}

/// Like [`start_with`]. The `accepted` policies of the pod network do not keep pods out of the ambient mesh.
pub fn start_accepting(
    requests: Client,
    watches: Client,
    options: WatchOptions,
    accepted: Vec<PolicyName>,
    drain: Drain,
) -> (KubeSource, impl Future<Output = ()> + Send) {
    let cache = Cache::new(KINDS.iter().map(|watched| watched.kind).collect(), options.mesh);
    let cache = Arc::new(cache.with_ambient(options.ambient));
    let (names, nodes) = watch::channel(None);
    let search = options.foreign_policies.then(|| PolicySearch::new(accepted));
    let source = KubeSource {
        cache: Arc::clone(&cache),
        requests: requests.clone(),
        nodes,
        policy_checks: search.as_ref().map(PolicySearch::checks),
        ranges: Arc::default(),
        enrolled: Arc::default(),
        next: Arc::default(),
    };
    let ranges = ranges::follow(watches.clone(), Arc::clone(&cache), Arc::clone(&source.ranges));
    let whole_nodes = nodes::follow_whole(watches.clone(), cache.view(), cache.wanted());
    let reading = async move {
        tokio::select! {
            () = run(cache, names, search, requests, watches, drain) => {}
            () = whole_nodes => {}
            () = ranges, if options.ambient => {}
        }
    };
    (source, reading)
}

async fn run(
    cache: Arc<Cache>,
    nodes: watch::Sender<Nodes>,
    policies: Option<PolicySearch>,
    requests: Client,
    watches: Client,
    drain: Drain,
) {
    let mut wanted = cache.wanted();
    loop {
        let now = *wanted.borrow_and_update();
        let reader = Reader { cache: &cache, session: now.session, requests: &requests, watches: &watches };
        // Nodes are not watched between sessions.
        nodes.send_replace(None);
        if let Some(policies) = &policies {
            policies.forget();
        }
        let over = async {
            // The sender lives as long as the cache.
            while wanted.changed().await.is_ok() && wanted.borrow().session == now.session {}
        };
        tokio::select! {
            () = reader.run(cache.wanted(), &nodes, policies.as_ref()), if now.session != 0 => {}
            () = over => {}
            () = drain.reached(Phase::Draining) => return,
        }
    }
}

/// Why the watch of a kind ended.
enum WatchEnd {
    /// A relist is needed.
    Relist,
    /// The API server no longer serves the kind in this version.
    Gone,
    /// The list or the watch failed.
    Failed(String),
}

/// The watches of one session.
struct Reader<'a> {
    cache: &'a Cache,
    session: u64,
    requests: &'a Client,
    watches: &'a Client,
}

impl Reader<'_> {
    /// Never ends by itself.
    async fn run(
        &self,
        wanted: watch::Receiver<WatchRequest>,
        nodes: &watch::Sender<Nodes>,
        policies: Option<&PolicySearch>,
    ) {
        let kinds = join_all(KINDS.iter().map(|watched| self.read_wanted(watched, wanted.clone())));
        let policies = join_all(policies.map(|search| search.follow(self.requests, self.watches)));
        tokio::join!(kinds, self.fetch(), self.follow_nodes(wanted, nodes), policies);
    }

    /// Nodes are few, so they are relisted in every round instead of being verified.
    async fn follow_nodes(&self, mut wanted: watch::Receiver<WatchRequest>, nodes: &watch::Sender<Nodes>) {
        loop {
            let round = wanted.borrow_and_update().round;
            tokio::select! {
                () = nodes::follow(self.watches, nodes) => {}
                () = newer(&mut wanted, round) => {}
            }
        }
    }

    fn with<T>(&self, change: impl FnOnce(&mut CacheState) -> T) -> Option<T> {
        self.cache.with(self.session, change)
    }

    /// Watches a kind while it is needed.
    async fn read_wanted(&self, watched: &WatchedKind, wanted: watch::Receiver<WatchRequest>) {
        if watched.keep != WatchPolicy::Meshed {
            return self.read(watched, wanted).await;
        }
        let mut meshed = self.cache.meshed();
        // The sender lives as long as the cache.
        while meshed.wait_for(|meshed| *meshed).await.is_ok() {
            let over = async { meshed.wait_for(|meshed| !*meshed).await.is_ok() };
            tokio::select! {
                () = self.read(watched, wanted.clone()) => {}
                _ = over => {}
            }
            self.with(|state| state.listed(watched.kind, 0, &BTreeSet::new()));
        }
    }

    async fn read(&self, watched: &WatchedKind, mut wanted: watch::Receiver<WatchRequest>) {
        let mut backoff = READ_BACKOFF.build();
        let mut missing = 0;
        loop {
            let round = wanted.borrow_and_update().round;
            let served = match timeout(PAGE_TIMEOUT, watched.served(self.requests)).await {
                Ok(Ok(served)) => served,
                Ok(Err(error)) => {
                    self.report_and_pause(watched, explain(&error), &mut backoff).await;
                    continue;
                }
                Err(_) => {
                    self.report_and_pause(watched, format!("no response within {PAGE_TIMEOUT:?}"), &mut backoff).await;
                    continue;
                }
            };
            let Some(resource) = served else {
                self.missing(watched, round, &mut missing, &mut wanted).await;
                continue;
            };
            missing = 0;
            let ended = match watched.keep {
                WatchPolicy::Referenced => {
                    self.follow::<PartialObjectMeta<Raw>>(watched, &resource, &mut wanted, &mut backoff).await
                }
                _ => self.follow::<Raw>(watched, &resource, &mut wanted, &mut backoff).await,
            };
            match ended {
                WatchEnd::Relist => {}
                WatchEnd::Gone => sleep(backoff.next().unwrap_or(MAX_READ_DELAY)).await,
                WatchEnd::Failed(error) => self.report_and_pause(watched, error, &mut backoff).await,
            }
        }
    }

    async fn report_and_pause(&self, watched: &WatchedKind, error: String, backoff: &mut ExponentialBackoff) {
        debug!(kind = watched.kind.name(), "{error}");
        let has_objects = self.with(|state| state.count(watched.kind)) != Some(0);
        if watched.kind.is_supported() && (has_objects || !watched.is_denied_and_optional(&error)) {
            self.with(|state| state.set_read_error(watched.kind, Some(error)));
        } else {
            // Nothing is served from this kind, so nothing must wait for it, for example for want of a permission.
            let round = self.cache.wanted().borrow().round;
            self.with(|state| state.listed(watched.kind, round, &BTreeSet::new()));
        }
        self.pause(backoff).await;
    }

    /// Waits out the retry delay. Returns early if the API server is reachable again or a new round starts.
    async fn pause(&self, backoff: &mut ExponentialBackoff) {
        let mut wanted = self.cache.wanted();
        let before = (wanted.borrow().recoveries, wanted.borrow().round);
        tokio::select! {
            () = sleep(backoff.next().unwrap_or(MAX_READ_DELAY)) => {}
            // The sender lives as long as the cache.
            _ = wanted.wait_for(|wanted| (wanted.recoveries, wanted.round) != before) => {}
        }
    }

    /// Handles a kind whose CRD is not installed in a supported version. This is not an error, and the CRD may appear
    /// later.
    async fn missing(
        &self,
        watched: &WatchedKind,
        round: u64,
        times: &mut u32,
        wanted: &mut watch::Receiver<WatchRequest>,
    ) {
        let nothing = BTreeSet::new();
        *times = times.saturating_add(1);
        let given_up = self.with(|state| {
            let given_up = *times >= MISSING_TIMES || state.count(watched.kind) == 0;
            if given_up {
                state.listed(watched.kind, round, &nothing);
            }
            given_up
        });
        if given_up == Some(true) && *times < LOGGED {
            *times = LOGGED;
            let kind = watched.kind.name();
            match watched.kind {
                ObjectKind::GatewayClass => info!(
                    "the Gateway API CRDs are not installed; only Ingresses are served until they are \
                     (kubectl apply --server-side -k manifests/crds)"
                ),
                ObjectKind::ClusterTrustBundle => info!("{kind} is not enabled in the API server; will keep checking"),
                _ if !watched.kind.is_supported() => {}
                _ => info!("{kind} is not served by the API server: its CRD is not installed; will keep checking"),
            }
        }
        let pause = if given_up == Some(true) { MISSING_KIND_POLL } else { MISSING_AGAIN };
        tokio::select! {
            () = sleep(pause) => {}
            () = newer(wanted, round) => {}
        }
    }

    /// Lists and watches a kind until that fails or a relist is needed.
    async fn follow<K>(
        &self,
        watched: &WatchedKind,
        resource: &ApiResource,
        wanted: &mut watch::Receiver<WatchRequest>,
        backoff: &mut ExponentialBackoff,
    ) -> WatchEnd
    where
        K: Resource<DynamicType = ApiResource> + Into<Raw> + Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let round = wanted.borrow().round;
        let config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(PAGE);
        let mut stream = pin!(watcher(Api::<K>::all_with(self.watches.clone(), resource), config));
        // The objects listed so far; `None` once the list is complete.
        let mut listing = Some(BTreeSet::new());
        let mut works_at = None;
        let mut outdated = pin!(self.outdated(watched, resource, wanted.clone(), round));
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
                    self.with(|state| state.set_read_error(watched.kind, None));
                    *backoff = READ_BACKOFF.build();
                    continue;
                }
            };
            match event {
                None => return WatchEnd::Failed("the watch ended".to_owned()),
                Some(Ok(event)) => {
                    let done = matches!(event, Event::InitDone);
                    self.take_in(watched, resource, round, event, &mut listing);
                    if done {
                        *backoff = READ_BACKOFF.build();
                        works_at = None;
                    }
                }
                Some(Err(error)) if is_not_found(&error) => return WatchEnd::Gone,
                // The API server is working, so the delay that grew while it was down no longer applies.
                Some(Err(error)) if is_expired(&error) => {
                    *backoff = READ_BACKOFF.build();
                    self.pause(backoff).await;
                }
                Some(Err(error)) => {
                    self.report_and_pause(watched, explain(&error), backoff).await;
                    works_at = Some(Instant::now() + WORKS_AFTER);
                }
            }
        }
        WatchEnd::Relist
    }

    fn take_in<K: Into<Raw>>(
        &self,
        watched: &WatchedKind,
        resource: &ApiResource,
        round: u64,
        event: Event<K>,
        listing: &mut Option<BTreeSet<ObjectRef>>,
    ) {
        let named = watched.keep == WatchPolicy::Referenced;
        match event {
            Event::Init => {
                *listing = Some(BTreeSet::new());
                self.with(|state| state.begin_list(watched.kind));
            }
            Event::InitApply(object) => {
                let name = self.accept(watched, resource, object.into());
                if let (Some(listed), Some(name)) = (listing, name) {
                    listed.insert(name);
                }
            }
            Event::InitDone => {
                let listed = listing.take().unwrap_or_default();
                self.with(|state| {
                    // A later round may have been confirmed in the meantime.
                    let round = round.max(state.round(watched.kind));
                    match named {
                        true => state.listed_names(watched.kind, round, &listed),
                        false => state.listed(watched.kind, round, &listed),
                    }
                });
            }
            Event::Apply(object) => {
                self.accept(watched, resource, object.into());
            }
            Event::Delete(object) => {
                let raw = object.into();
                let Some(name) = raw.name(watched.kind) else { return };
                self.with(|state| {
                    match named {
                        true => state.references.mark_deleted(&name),
                        false => state.remove(&name),
                    }
                    state.watermarks.reached(watched.kind, &raw.version());
                });
            }
        }
    }

    /// Processes the current version of an object. Returns its name, if it has one.
    fn accept(&self, watched: &WatchedKind, resource: &ApiResource, raw: Raw) -> Option<ObjectRef> {
        let (name, version) = (raw.name(watched.kind)?, raw.version());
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
        self.with(|state| state.watermarks.reached(watched.kind, &version));
        Some(name)
    }

    /// Translates and stores a complete object. Translation runs outside the lock.
    fn put(&self, watched: &WatchedKind, resource: &ApiResource, name: &ObjectRef, raw: Raw) {
        let version = raw.version();
        if self.with(|state| state.is_known(name, &version)) != Some(false) {
            return;
        }
        let seen = match watched.keep {
            WatchPolicy::Status => Some(ObservedObject::new(&raw.value, false)),
            WatchPolicy::Own if raw.is_own() => Some(ObservedObject::new(&raw.value, true)),
            _ => None,
        };
        // Services that meshgate created lead to its own Gateways, so they are never backends.
        let own = watched.keep == WatchPolicy::Own && raw.is_own();
        let (value, digest) = raw.into_translatable(resource);
        let other = self.with(|state| {
            state.show(name, seen);
            state.differs(name, &version, digest)
        });
        if other == Some(true) {
            let is_ambient = || self.with(|state| state.is_ambient()) == Some(true);
            let mut read = if own { own_objects::read(value, is_ambient()) } else { translate(value, "") };
            let refused = read.name.is_some() && read.object.is_none();
            self.with(|state| {
                if refused {
                    let kept = if state.is_handed_out(name) {
                        "; the previous version stays in use"
                    } else {
                        "; the object is left out"
                    };
                    let errors = read.findings.iter_mut().filter(|finding| finding.severity == Severity::Error);
                    errors.for_each(|finding| finding.message.push_str(kept));
                }
                state.put(name, &version, digest, read);
            });
        }
    }
}

/// Waits until a round after `round` starts.
async fn newer(wanted: &mut watch::Receiver<WatchRequest>, round: u64) {
    if wanted.wait_for(|wanted| wanted.round > round).await.is_err() {
        std::future::pending().await
    }
}
