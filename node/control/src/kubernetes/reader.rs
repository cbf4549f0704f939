//! Watches the API server while this process is the leader or the standby.
//!
//! Each kind has one watch, or one in each listed namespace. For Secrets and ConfigMaps it covers only metadata, and
//! referenced ones are fetched by name.

mod by_name;
mod confirm;
mod errors;
mod follow;
mod listing;
mod requests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff};
use futures_util::future::{join_all, select_all};
use kube::Client;
use kube::core::ApiResource;
use meshgate_api::translation::translate;
use meshgate_config::Kubernetes;
use meshgate_core::intent::Severity;
use meshgate_core::object::{ObjectKind, ObjectRef};
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

pub(super) use self::errors::explain;
use self::follow::Watch;
use super::cache::{Cache, CacheState};
use super::client::{MAX_READ_DELAY, READ_BACKOFF};
use super::foreign_policies::{PolicyName, PolicySearch};
use super::kinds::{KINDS, WatchPolicy, WatchedKind};
use super::raw::Raw;
use super::source::KubeSource;
use super::view::ObservedObject;
use super::watch_request::WatchRequest;
use super::watch_scope::{Collection, WatchScope};
use super::{nodes, own_objects, ranges};
use crate::source::Nodes;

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

/// Everything that decides what the source reads.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SourceOptions {
    /// The features for which objects are read.
    pub features: WatchOptions,
    /// The policies of the pod network that do not keep pods out of the ambient mesh.
    pub accepted_policies: Vec<PolicyName>,
    /// The namespaces that are served, which must include meshgate's own. `None` stands for all.
    pub namespaces: Option<BTreeSet<String>>,
    /// A further key of the startup taint.
    pub startup_taint_key: Option<String>,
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
    start_source(
        requests,
        watches,
        SourceOptions { features: options, accepted_policies: accepted, ..SourceOptions::default() },
        drain,
    )
}

/// Like [`start_with`], with all options.
pub fn start_source(
    requests: Client,
    watches: Client,
    options: SourceOptions,
    drain: Drain,
) -> (KubeSource, impl Future<Output = ()> + Send) {
    let SourceOptions { features, accepted_policies, namespaces, startup_taint_key } = options;
    let scope = WatchScope::new(namespaces.as_ref(), features.ambient);
    let cache = Arc::new(Cache::new(ObjectKind::ALL, scope, features.mesh));
    let (names, nodes) = watch::channel(None);
    let search = features.foreign_policies.then(|| PolicySearch::new(accepted_policies));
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
    let whole_nodes = nodes::follow_whole(watches.clone(), cache.view(), startup_taint_key, cache.wanted());
    let reading = async move {
        tokio::select! {
            () = run(cache, names, search, requests, watches, drain) => {}
            () = whole_nodes => {}
            () = ranges, if features.ambient => {}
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
            self.with(|state| state.listed(&Collection::all(watched.kind), 0, &BTreeSet::new()));
        }
    }

    async fn read(&self, watched: &WatchedKind, mut wanted: watch::Receiver<WatchRequest>) {
        let mut backoff = READ_BACKOFF.build();
        let mut missing = 0;
        let all = Collection::all(watched.kind);
        let collections = self.cache.scope.split(&all);
        if collections.is_empty() {
            return;
        }
        loop {
            let round = wanted.borrow_and_update().round;
            let served = match timeout(PAGE_TIMEOUT, watched.served(self.requests)).await {
                Ok(Ok(served)) => served,
                Ok(Err(error)) => {
                    self.report_and_pause(watched, &all, explain(&error), &mut backoff).await;
                    continue;
                }
                Err(_) => {
                    self.report_and_pause(watched, &all, format!("no response within {PAGE_TIMEOUT:?}"), &mut backoff)
                        .await;
                    continue;
                }
            };
            let Some(resource) = served else {
                self.missing(watched, round, &mut missing, &mut wanted).await;
                continue;
            };
            missing = 0;
            let started = Instant::now();
            let mut watches = Vec::new();
            for collection in &collections {
                watches.push(Box::pin(self.follow(Watch { watched, resource: &resource, collection })));
            }
            drop(select_all(watches).await);
            if started.elapsed() >= WORKS_AFTER {
                backoff = READ_BACKOFF.build();
            }
            sleep(backoff.next().unwrap_or(MAX_READ_DELAY)).await;
        }
    }

    async fn report_and_pause(
        &self,
        watched: &WatchedKind,
        collection: &Collection,
        error: String,
        backoff: &mut ExponentialBackoff,
    ) {
        debug!(kind = watched.kind.name(), "{error}");
        if self.is_required(watched, collection, &error) {
            self.with(|state| state.set_read_error(collection, Some(&error)));
        } else {
            // Nothing is served from this kind, so nothing must wait for it, for example for want of a permission.
            let round = self.cache.wanted().borrow().round;
            self.with(|state| state.skip(collection, round, &error));
        }
        self.pause(backoff).await;
    }

    /// Whether the configuration is incomplete while a collection fails with `error`.
    fn is_required(&self, watched: &WatchedKind, collection: &Collection, error: &str) -> bool {
        let has_objects = self.with(|state| state.count(collection)) != Some(0);
        watched.kind.is_supported() && (has_objects || !watched.is_denied_and_optional(error))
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
        let all = Collection::all(watched.kind);
        *times = times.saturating_add(1);
        let given_up = self.with(|state| {
            let given_up = *times >= MISSING_TIMES || state.count(&all) == 0;
            if given_up {
                state.listed(&all, round, &BTreeSet::new());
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

    /// Translates and stores a complete object. Translation runs outside the lock.
    fn put(&self, watched: &WatchedKind, resource: &ApiResource, name: &ObjectRef, raw: Raw) {
        let version = raw.version();
        if self.with(|state| state.is_known(name, &version)) != Some(false) {
            return;
        }
        let scope = &self.cache.scope;
        let seen = match watched.keep {
            // The writers change and delete only what they see.
            _ if !scope.is_listed(name) => None,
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
            let mut read = if own { own_objects::read(value, scope.is_ambient) } else { translate(value, "") };
            if let Some(object) = read.object.as_mut().filter(|object| object.meta.object == *name) {
                // Shares the strings with the cache.
                object.meta.object = name.clone();
            }
            read.findings.extend(read.object.iter().flat_map(|object| scope.findings(object)));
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
