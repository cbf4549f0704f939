//! Leader election on Kubernetes.
//!
//! A Lease elects the leader, and a ConfigMap stores the epoch. Both are written only by compare-and-swap on
//! `resourceVersion`. The election also tells the standby, the reconciler next in line, when to start watching, so that
//! it can take over without listing everything.
//!
//! The ConfigMap also lists the namespaces of the ambient mesh, so that a leader with an empty replica knows them.

mod encoding;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::PostParams;
use kube::{Api, Client};
use meshgate_core::replica::{KUBERNETES_TIMES, LeaseAction, LeaseRecord, LeaseTimes};
use meshgate_identity::{InstanceId, NodeName};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::throttle::LogThrottle;
use tokio::sync::watch;
use tracing::{info, warn};

use self::encoding::{lease, meta, record, stated_duration};
use super::source::KubeSource;
use crate::elect::{ElectionState, KnownEpochs, Term, publish};
use crate::older_versions::rollback::{Marker, format_epoch, parse_epoch};
use crate::source::Enrolled;

/// Names of the Lease and of the ConfigMap with the epoch, in meshgate's own namespace.
pub const LEASE: &str = "meshgate-leader";
/// See [`LEASE`].
pub const EPOCH: &str = "meshgate-epoch";

/// ConfigMap key for the process that opened the epoch.
const LEADER: &str = "leader";

/// ConfigMap key for the enrolled namespaces, one per line.
const ENROLLED: &str = "enrolled";

/// Annotation for an orderly handover. A leader that is shutting down sets it to [`SOON`], so that the standby verifies
/// its cache. On release it holds the leader's watermarks since then, by kind.
const HANDOVER: &str = "meshgate.dev/handover";
/// See [`HANDOVER`].
const SOON: &str = "soon";

/// How long other candidates leave a free Lease to the standby, beyond the time until its next poll.
const STANDBY_HEAD_START: Duration = Duration::from_millis(350);

/// Poll interval when the Lease may become free at any moment.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a process must be the standby, with the API server reachable, before it starts watching. A new leader is
/// busiest at first, and a recovering API server should have only one reader.
const STANDBY_DELAY: Duration = Duration::from_secs(10);

/// The leader knows the Lease's content until a write fails. After this many renewals it rereads it anyway, along with
/// the epoch, which may have been deleted.
const READ_EVERY: u32 = 20;

/// Timeout for releasing the Lease at shutdown.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// A candidate's configuration.
pub struct LeaseCandidate {
    /// A client for ordinary requests.
    pub client: Client,
    /// meshgate's own namespace.
    pub namespace: String,
    /// This node.
    pub node: NodeName,
    /// This process.
    pub instance: InstanceId,
    /// Epochs learned from the mesh.
    pub epochs: KnownEpochs,
    /// The source to read as leader or standby.
    pub source: KubeSource,
    /// Whether this process is the standby, which watches ahead of time and gets the first chance at the Lease.
    pub is_next: Box<dyn Fn() -> bool + Send + Sync>,
}

/// [`run_with`] the default timings.
pub async fn run(candidate: LeaseCandidate, terms: watch::Sender<Option<Term>>, drain: Drain) {
    run_with(KUBERNETES_TIMES, candidate, terms, drain).await;
}

/// Runs until the process drains; then releases the Lease, so that the next leader need not wait.
///
/// `terms` holds the current term while this process is the leader. This future is its only writer.
pub async fn run_with(times: LeaseTimes, candidate: LeaseCandidate, terms: watch::Sender<Option<Term>>, drain: Drain) {
    let LeaseCandidate { client, namespace, node, instance, epochs, source, is_next } = candidate;
    let mut election = LeaseElection {
        leases: Api::namespaced(client.clone(), &namespace),
        maps: Api::namespaced(client, &namespace),
        tenure: ElectionState::new(&node.0, &instance.to_string(), times, epochs),
        times,
        own: format!("{node}/{instance}"),
        known: None,
        unread: 0,
        enrolled: Enrolled::new(),
        marked: Marker::None,
        failures: LogThrottle::new(),
        troubled_since: None,
        source,
        is_next,
        free_since: None,
        next_since: None,
        not_next_since: None,
        handover: None,
        ahead: StandbyCache::Nothing,
    };
    let mut leaving = false;
    while drain.phase() < Phase::Draining {
        if drain.phase() >= Phase::Lead && !leaving {
            leaving = true;
            election.leave();
        }
        let (current, started) = (terms.borrow().clone(), Instant::now());
        // A process that is shutting down does not acquire the Lease.
        let term = if leaving && current.is_none() { None } else { election.step(current).await };
        let pause = match &term {
            // The time that a slow API server took counts as part of the pause.
            Some(_) => times.retry.saturating_sub(started.elapsed()).max(FAST_POLL_INTERVAL),
            None if election.may_be_free_soon() => FAST_POLL_INTERVAL,
            None => election.poll_interval(),
        };
        publish(&terms, term, &drain);
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = drain.reached(Phase::Lead), if !leaving => {}
            () = drain.reached(Phase::Draining) => {}
        }
    }
    terms.send_replace(None);
    match tokio::time::timeout(RELEASE_TIMEOUT, election.release()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => warn!("lease not released; the next leader must wait for it to expire: {error:#}"),
        Err(_) => warn!("lease not released within {RELEASE_TIMEOUT:?}; the next leader must wait for it to expire"),
    }
}

/// A value with the `resourceVersion` that a write must match; the version is `None` if the object does not exist.
#[derive(Clone, Debug)]
struct Versioned<T> {
    value: T,
    version: Option<String>,
}

/// The ConfigMap with the epoch.
#[derive(Clone, Debug, Default)]
struct StoredEpoch {
    epoch: u64,
    /// The marker that excludes older versions.
    marked: Marker,
    leader: String,
    enrolled: Enrolled,
}

/// How current the standby's cache is known to be.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StandbyCache {
    Nothing,
    /// Everything is watched. A watch can hang, so the cache may still be incomplete.
    Watched,
    /// Also verified after the leader announced its shutdown. The leader may still publish.
    VerifiedDuringHandover,
    /// Also verified after the last moment at which the leader could publish.
    VerifiedAfterTerm,
}

struct LeaseElection {
    leases: Api<Lease>,
    maps: Api<ConfigMap>,
    tenure: ElectionState,
    times: LeaseTimes,
    /// This process's identity in the Lease and the ConfigMap.
    own: String,
    /// The Lease as this process last wrote it.
    known: Option<Versioned<Option<LeaseRecord>>>,
    /// Renewals since the Lease was last read.
    unread: u32,
    /// The enrolled namespaces that this process last saw stored.
    enrolled: Enrolled,
    /// The epoch's marker at that time.
    marked: Marker,
    failures: LogThrottle,
    /// When requests to the API server began to fail.
    troubled_since: Option<Instant>,
    source: KubeSource,
    is_next: Box<dyn Fn() -> bool + Send + Sync>,
    /// When the Lease became available.
    free_since: Option<Instant>,
    /// When this process became the standby.
    next_since: Option<Instant>,
    /// When gossip stopped naming this process as the standby.
    not_next_since: Option<Instant>,
    /// The value of [`HANDOVER`] that was last read, or is to be written.
    handover: Option<String>,
    ahead: StandbyCache,
}

impl LeaseElection {
    /// Tries once to renew or acquire the Lease. Returns the term if this process is now the leader.
    async fn step(&mut self, current: Option<Term>) -> Option<Term> {
        let limit = self.times.renew_deadline;
        let attempt = tokio::time::timeout(limit, self.attempt(current.clone())).await;
        let attempt = attempt.unwrap_or_else(|_| Err(anyhow::anyhow!("no response within {limit:?}")));
        match attempt {
            Ok(term) => {
                if self.troubled_since.take().is_some() {
                    self.failures = LogThrottle::new();
                    info!("access to the lease has recovered");
                    self.source.notify_recovered();
                }
                term
            }
            Err(error) => {
                // A failed write may have been applied, so the Lease must be reread.
                self.known = None;
                if let Some(suppressed) = self.failures.allow() {
                    warn!(suppressed, "lease not renewed: {error:#}");
                }
                let since = *self.troubled_since.get_or_insert_with(Instant::now);
                if self.ahead != StandbyCache::Nothing && since.elapsed() >= limit {
                    (self.ahead, self.next_since) = (StandbyCache::Nothing, None);
                    self.source.forget();
                }
                current.filter(Term::holds)
            }
        }
    }

    async fn attempt(&mut self, current: Option<Term>) -> anyhow::Result<Option<Term>> {
        let started = Instant::now();
        let leading = self.tenure.rules.term(started).is_some();
        let is_stored = self.is_stored();
        let known = self.known.take().filter(|_| leading && is_stored && self.unread < READ_EVERY);
        let mut stored = None;
        let lease = match known {
            Some(known) => known,
            None => {
                self.unread = 0;
                if leading {
                    stored = Some(self.epoch().await?);
                }
                self.lease().await?
            }
        };
        self.unread += 1;
        let highest = stored.as_ref().map_or(0, |stored| stored.value.epoch);
        let attempt = self.tenure.decide(started, lease.value.clone(), highest);
        if !matches!(attempt, LeaseAction::Take(_)) {
            self.free_since = None;
        }
        match attempt {
            LeaseAction::Leave => {
                self.tenure.end();
                self.read_ahead(started);
            }
            LeaseAction::Take(record)
                if !lease.value.as_ref().is_some_and(same(&record)) && self.defers_to_standby(started) => {}
            LeaseAction::Renew(record) => {
                self.put_lease(lease, &record).await?;
                self.tenure.rules.written(started, record);
                if let (Some(stored), Some(epoch)) = (stored, self.tenure.rules.term(started)) {
                    self.update_stored(stored, epoch).await?;
                }
            }
            LeaseAction::Take(record) => {
                // End any earlier term, including its clones.
                self.tenure.end();
                let stored = match stored {
                    Some(stored) => stored,
                    None => self.epoch().await?,
                };
                let epoch = self.tenure.next_epoch(stored.value.epoch);
                // If the stored leader is this process, no other has led since.
                let others = stored.value.leader != self.own;
                let released = lease.value.as_ref().is_some_and(|record| record.node.is_empty());
                let after = self.handover.take().filter(|after| released && after != SOON);
                // The term counts from this write, not from the reads before it.
                let sent = Instant::now();
                self.put_lease(lease, &record).await?;
                self.tenure.rules.written(sent, record);
                self.source.enrolled.lock().clone_from(&stored.value.enrolled);
                self.tenure.inherit_marker(stored.value.marked);
                // If two candidates pick the same epoch, only one gets past this write.
                self.put_epoch(stored, epoch).await?;
                self.prepare_source(others, released, after);
                self.tenure.open(epoch);
            }
        }
        Ok(self.tenure.term(started, current))
    }

    /// Whether the ConfigMap, as last seen, has what the session has recorded.
    fn is_stored(&self) -> bool {
        self.enrolled == *self.source.enrolled.lock() && self.marked == self.tenure.needs_marker()
    }

    /// Brings the ConfigMap up to date during the term of `epoch`.
    async fn update_stored(&mut self, stored: Versioned<StoredEpoch>, epoch: u64) -> anyhow::Result<()> {
        if stored.value.epoch < epoch {
            warn!(epoch, "the stored epoch was deleted or lowered; restoring it");
            return self.put_epoch(stored, epoch).await;
        }
        self.enrolled.clone_from(&stored.value.enrolled);
        self.marked = stored.value.marked;
        // A failure must not cost the term. The next renewal tries again.
        if stored.value.epoch == epoch
            && !self.is_stored()
            && let Err(error) = self.put_epoch(stored, epoch).await
            && let Some(suppressed) = self.failures.allow()
        {
            warn!(suppressed, "ConfigMap {EPOCH} is not up to date: {error:#}");
        }
        Ok(())
    }

    /// Decides how far a new term can rely on the cache. `others` have led since this process last did, the Lease was
    /// `released`, and `after` holds the watermarks that its holder left.
    fn prepare_source(&mut self, others: bool, released: bool, after: Option<String>) {
        self.next_since = None;
        match (std::mem::replace(&mut self.ahead, StandbyCache::Nothing), after) {
            // If the Lease was released, the old leader was alive after all, so the cache must be verified again.
            (StandbyCache::VerifiedAfterTerm, _) if !released => {}
            (StandbyCache::VerifiedDuringHandover, Some(after)) => self.source.resume_after(after),
            (StandbyCache::Nothing, _) if !others => {}
            (StandbyCache::Nothing, _) => self.source.forget(),
            _ => self.source.read_again(),
        }
    }

    /// Interval at which non-leaders poll the Lease. A released Lease is taken within this time.
    fn poll_interval(&self) -> Duration {
        self.times.retry / 2
    }

    /// Whether to leave the free Lease to the standby a little longer.
    fn defers_to_standby(&mut self, now: Instant) -> bool {
        let since = *self.free_since.get_or_insert(now);
        now.saturating_duration_since(since) < self.poll_interval() + STANDBY_HEAD_START && !(self.is_next)()
    }

    /// Announces this process's shutdown, so that the standby can prepare.
    fn leave(&mut self) {
        self.source.reset_watermarks();
        self.handover = Some(SOON.to_owned());
    }

    /// Starts the watches if this process is the standby. Has the cache verified once the leader announces its shutdown
    /// or its term must have ended.
    fn read_ahead(&mut self, now: Instant) {
        // A leader that loses its term says so by gossip. It may then be the standby and lead again, so the cache is
        // not dropped at once.
        if (self.is_next)() {
            self.not_next_since = None;
            self.next_since.get_or_insert(now);
        } else {
            let since = *self.not_next_since.get_or_insert(now);
            if self.ahead == StandbyCache::Nothing || now.saturating_duration_since(since) >= STANDBY_DELAY {
                self.next_since = None;
            }
        }
        let ahead = match self.next_since {
            None => StandbyCache::Nothing,
            Some(_) if self.tenure.rules.is_silent(now) => StandbyCache::VerifiedAfterTerm,
            Some(_) if self.handover.is_some() => StandbyCache::VerifiedDuringHandover,
            Some(since) if now.saturating_duration_since(since) >= STANDBY_DELAY => StandbyCache::Watched,
            Some(_) => StandbyCache::Nothing,
        };
        match (std::mem::replace(&mut self.ahead, ahead), ahead) {
            // Do this every time, because an earlier session may only just have ended.
            (_, StandbyCache::Nothing) => self.source.forget(),
            (StandbyCache::Nothing, _) => self.source.read_ahead(),
            (_, StandbyCache::Watched) => {}
            (before, _) if before == ahead => {}
            _ => self.source.read_again(),
        }
    }

    /// Whether the holder of the Lease is shutting down or late to renew it.
    fn may_be_free_soon(&self) -> bool {
        let soon = self.handover.is_some() || self.tenure.rules.is_late(Instant::now());
        soon && self.ahead != StandbyCache::Nothing && self.troubled_since.is_none()
    }

    async fn lease(&mut self) -> anyhow::Result<Versioned<Option<LeaseRecord>>> {
        let lease = self.leases.get_opt(LEASE).await.context("cannot read the lease")?;
        if self.tenure.rules.term(Instant::now()).is_none() {
            let annotations = lease.as_ref().and_then(|lease| lease.metadata.annotations.as_ref());
            self.handover = annotations.and_then(|annotations| annotations.get(HANDOVER)).cloned();
        }
        if let Some(lease) = &lease {
            self.tenure.rules.holder_states(stated_duration(lease));
        }
        let version = lease.as_ref().and_then(|lease| lease.metadata.resource_version.clone());
        let value =
            lease.as_ref().map(record).map(|record| if self.outlives(&record) { released(record) } else { record });
        Ok(Versioned { value, version })
    }

    /// Whether the record belongs to an earlier process of this pod, which must be dead because a pod runs one at a
    /// time. This applies only to the standby; if that is another reconciler, it has a warm cache and should take over.
    fn outlives(&self, record: &LeaseRecord) -> bool {
        let earlier = |(node, instance): (&str, &str)| record.node == node && record.instance != instance;
        self.own.split_once('/').is_some_and(earlier) && (self.is_next)()
    }

    async fn put_lease(&mut self, over: Versioned<Option<LeaseRecord>>, record: &LeaseRecord) -> anyhow::Result<()> {
        let acquired = over.value.is_none_or(|over| over.transitions != record.transitions);
        let lease = lease(record, self.times.lease, over.version.clone(), acquired, self.handover.clone());
        let written = match over.version {
            Some(_) => self.leases.replace(LEASE, &PostParams::default(), &lease).await,
            None => self.leases.create(&PostParams::default(), &lease).await,
        };
        let written = written.context("cannot write the lease")?;
        self.known = Some(Versioned { value: Some(record.clone()), version: written.metadata.resource_version });
        Ok(())
    }

    /// The highest epoch that any leader of this mesh took; 0 before the first.
    async fn epoch(&self) -> anyhow::Result<Versioned<StoredEpoch>> {
        let Some(map) = self.maps.get_opt(EPOCH).await.context("cannot read the epoch")? else {
            return Ok(Versioned { value: StoredEpoch::default(), version: None });
        };
        let field = |name| map.data.as_ref().and_then(|data| data.get(name)).map(String::as_str).unwrap_or_default();
        let text = field("epoch");
        let Some((epoch, marked)) = parse_epoch(text) else {
            // Guessing would break the fence.
            bail!("ConfigMap {EPOCH}: data.epoch: {text:?} is not a number; delete the ConfigMap to have it recreated");
        };
        let enrolled = field(ENROLLED).split_whitespace().map(Arc::from).collect();
        let value = StoredEpoch { epoch, marked, leader: field(LEADER).to_owned(), enrolled };
        Ok(Versioned { value, version: map.metadata.resource_version })
    }

    async fn put_epoch(&mut self, over: Versioned<StoredEpoch>, epoch: u64) -> anyhow::Result<()> {
        let metadata = meta(EPOCH, over.version.clone(), BTreeMap::new());
        let marked = self.tenure.needs_marker();
        let data = [("epoch", &*format_epoch(epoch, marked)), (LEADER, &self.own)]
            .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let enrolled = self.source.enrolled.lock().clone();
        let lines: String = enrolled.iter().flat_map(|name| [&**name, "\n"]).collect();
        let listed = (!lines.is_empty()).then(|| (ENROLLED.to_owned(), lines));
        let data = Some(data.into_iter().chain(listed).collect());
        let map = ConfigMap { metadata, data, ..ConfigMap::default() };
        let stored = match over.version {
            Some(_) => self.maps.replace(EPOCH, &PostParams::default(), &map).await,
            None => self.maps.create(&PostParams::default(), &map).await,
        };
        stored.context("cannot store the epoch")?;
        (self.enrolled, self.marked) = (enrolled, marked);
        Ok(())
    }

    async fn release(mut self) -> anyhow::Result<()> {
        self.tenure.end();
        let announced = self.handover.is_some();
        let lease = match self.known.take() {
            Some(known) => known,
            None => self.lease().await?,
        };
        // Nothing is published after this point, so the watermarks are final.
        self.handover = announced.then(|| self.source.watermarks());
        match self.tenure.rules.release(lease.value.clone()) {
            Some(record) => self.put_lease(lease, &record).await,
            None => Ok(()),
        }
    }
}

fn released(record: LeaseRecord) -> LeaseRecord {
    LeaseRecord { node: String::new(), instance: String::new(), ..record }
}

/// A predicate for records held by the same process as `one`.
fn same(one: &LeaseRecord) -> impl Fn(&LeaseRecord) -> bool {
    |other| (&one.node, &one.instance) == (&other.node, &other.instance)
}
