//! Rotates the mesh's CA without downtime.
//!
//! Every process that holds the CA follows the stored rotation state ([`Authorities`]). The leader takes the next step
//! once all peers have completed the previous one.

use std::sync::Arc;
use std::time::Duration;

use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::bootstrap::{AuthoritiesVersion, Bootstrap};
use meshgate_control::kubernetes::issuer::IssuerState;
use meshgate_core::intent::Severity;
use meshgate_identity::{Authorities, MeshCa, OutsideIssuer, RunDir, StepError, TrustReport};
use meshgate_replica::gossip::Members;
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::timer;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::Tasks;
use super::build::Base;
use super::enrollment::Issuer;
use super::issuer::{IssuerMonitor, set_condition};

/// Poll interval of the stored state: in directory mode, and on Kubernetes.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// A step that takes longer has stalled. The kubelet needs a minute or two to update a mounted ConfigMap.
const STALL_TIME: Duration = Duration::from_secs(600);

/// Code of the finding about a stalled rotation.
const ROTATION_STALLED: &str = "MG0511";

/// Where the rotation state is stored.
pub(super) enum RotationStore {
    /// The run folder.
    Folder(RunDir),
    /// A Secret.
    Cluster(Bootstrap),
}

/// The stored CAs, the operator's rotation request, and the version that was read.
struct RotationState {
    authorities: Authorities,
    request: Option<String>,
    at: AuthoritiesVersion,
}

impl RotationStore {
    async fn read(&self, ca: &MeshCa) -> anyhow::Result<RotationState> {
        match self {
            RotationStore::Folder(run) => Ok(RotationState {
                authorities: run.authorities()?,
                request: run.rotation()?,
                at: AuthoritiesVersion::default(),
            }),
            RotationStore::Cluster(api) => {
                let (authorities, word, at) = api.authorities(ca.mesh_id()).await?;
                Ok(RotationState { authorities, request: word, at })
            }
        }
    }

    async fn write(&self, authorities: &Authorities, at: AuthoritiesVersion) -> anyhow::Result<()> {
        match self {
            RotationStore::Folder(run) => Ok(run.keep(authorities)?),
            RotationStore::Cluster(api) => api.keep(authorities, at).await,
        }
    }

    fn poll_interval(&self) -> Duration {
        match self {
            RotationStore::Folder(_) => POLL_INTERVALS.0,
            RotationStore::Cluster(_) => POLL_INTERVALS.1,
        }
    }
}

impl Base<'_> {
    /// Starts following CA rotations, if this process holds the CA.
    pub(super) fn follow_authorities(
        &self,
        leader: Option<LeaderHandle>,
        members: watch::Receiver<Arc<Members>>,
        tasks: &mut Tasks,
    ) {
        let store = match &self.member.issuer {
            Issuer::Shared(run) => RotationStore::Folder(run.clone()),
            Issuer::Cluster(_, api) => RotationStore::Cluster(api.clone()),
            Issuer::Reconciler(_) => return,
        };
        if let Some(ca) = self.ca() {
            let issuer = match (&store, &self.options.issuer_secret) {
                (RotationStore::Cluster(api), Some(_)) => Some(IssuerMonitor::new(api.clone(), &ca, &self.telemetry)),
                _ => None,
            };
            let rotation =
                Rotation { ca, store, issuer, is_condition_removed: false, waiting_since: None, leader, members };
            tasks.spawn_ok("authorities", rotation.run(self.drain.clone()));
        }
    }
}

/// Follows and drives CA rotations.
pub(super) struct Rotation {
    pub ca: MeshCa,
    pub store: RotationStore,
    /// `None` if the mesh generates its CAs.
    issuer: Option<IssuerMonitor>,
    is_condition_removed: bool,
    /// When the current step first had to wait.
    waiting_since: Option<Instant>,
    pub leader: Option<LeaderHandle>,
    pub members: watch::Receiver<Arc<Members>>,
}

impl Rotation {
    /// Runs until the process drains.
    pub(super) async fn run(mut self, drain: Drain) {
        let mut waits = String::new();
        loop {
            tokio::select! {
                () = timer::next_tick(self.store.poll_interval()) => {}
                () = drain.reached(Phase::Draining) => return,
            }
            // Not left to the poll, which fails during an outage of the API server. No peer can follow a step then.
            if !self.is_leader() {
                self.report_stall("");
            }
            match self.poll().await {
                Ok(now) => {
                    if now != waits && !now.is_empty() {
                        info!("rotating the mesh's CA: {now}");
                    }
                    self.report_stall(&now);
                    waits = now;
                }
                // The current CA stays in use.
                Err(error) => debug!("cannot read or update the stored CA state: {error:#}"),
            }
        }
    }

    fn is_leader(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.term().is_some())
    }

    fn has_stalled(&self) -> bool {
        self.waiting_since.is_some_and(|since| since.elapsed() >= STALL_TIME)
    }

    /// `waits` says what the current step waits for, if anything.
    fn report_stall(&mut self, waits: &str) {
        self.waiting_since = (!waits.is_empty()).then(|| self.waiting_since.unwrap_or_else(Instant::now));
        if let Some(leader) = &self.leader {
            let message = self.has_stalled().then(|| format!("the rotation of the mesh's CA has stalled: {waits}"));
            leader.book().set_trust_finding(ROTATION_STALLED, Severity::Error, message);
        }
    }

    /// Reports how far a valid issuer is adopted, or removes the condition of one that is no longer configured.
    async fn update_condition(&mut self, authorities: &Authorities, issuer: Option<&OutsideIssuer>) {
        let RotationStore::Cluster(api) = &self.store else { return };
        if let Some(issuer) = issuer {
            let state = if authorities.has_adopted(issuer) { IssuerState::InUse } else { IssuerState::Rotating };
            set_condition(api, Some(state)).await;
        } else if self.issuer.is_none() && !self.is_condition_removed {
            self.is_condition_removed = set_condition(api, None).await;
        }
    }

    /// Applies the stored state and, on the leader, takes the next step. Returns what that step is waiting for, if
    /// anything.
    async fn poll(&mut self) -> anyhow::Result<String> {
        let issuer = match &self.issuer {
            Some(monitor) => monitor.read(&self.ca, self.leader.as_ref()).await?,
            None => None,
        };
        let read = self.store.read(&self.ca).await?;
        if self.ca.follow(&read.authorities)? {
            info!(roots = ?self.ca.trust().roots(), "rotating the mesh's CA: updated the trusted roots");
        }
        if !self.is_leader() {
            return Ok(String::new());
        }
        self.update_condition(&read.authorities, issuer.as_ref()).await;
        match self.next_step(&read, issuer.as_ref()) {
            Ok(None) => {}
            Ok(Some((next, said))) => {
                if let Err(error) = self.store.write(&next, read.at).await {
                    return Ok(format!("cannot store the next step: {error:#}"));
                }
                info!("{said}");
                self.ca.follow(&next)?;
            }
            Err(waits @ StepError::Waits { .. }) => return Ok(waits.to_string()),
            Err(error) => meshgate_runtime::warn_throttled!("cannot continue rotating the mesh's CA: {error}"),
        }
        Ok(String::new())
    }

    fn next_step(
        &self,
        state: &RotationState,
        issuer: Option<&OutsideIssuer>,
    ) -> Result<Option<(Authorities, &'static str)>, StepError> {
        let step = |peers: &[(String, TrustReport<'_>)]| {
            if self.issuer.is_some() {
                state.authorities.step_towards(issuer, state.request.as_deref(), peers)
            } else {
                state.authorities.step(state.request.as_deref(), peers)
            }
        };
        let members = self.members.borrow().clone();
        // Wait for dead gateways, whose nodes come back, but not for dead reconciler pods.
        let awaited = members.nodes().filter(|member| member.alive || member.facts.roles.gateway);
        let peers = Vec::from_iter(awaited.map(|member| {
            let metadata = &member.facts;
            (metadata.node.to_string(), TrustReport { roots: &metadata.authorities, settled: metadata.settled })
        }));
        match step(&peers) {
            Err(waits @ StepError::Waits { .. }) if state.authorities.should_stop_waiting(self.has_stalled()) => {
                warn!("rotating the mesh's CA: the old CA has expired; no longer {waits}");
                step(&[])
            }
            result => result,
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
