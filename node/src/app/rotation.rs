//! Rotates the mesh's CA without downtime.
//!
//! Every process that holds the CA follows the stored rotation state ([`Authorities`]). The leader takes the next step
//! once all peers have completed the previous one.

use std::sync::Arc;
use std::time::Duration;

use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::bootstrap::{Bootstrap, KeptAt};
use meshgate_identity::{Authorities, Believes, MeshCa, RunDir, StepError};
use meshgate_replica::gossip::Members;
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;
use tracing::{debug, info, warn};

/// Poll interval of the stored state: in directory mode, and on Kubernetes.
const LOOK: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Where the rotation state is stored.
pub(super) enum Store {
    /// The run folder.
    Folder(RunDir),
    /// A Secret.
    Cluster(Bootstrap),
}

/// The stored CAs, the operator's rotation request, and the version that was read.
struct Read {
    authorities: Authorities,
    word: Option<String>,
    at: KeptAt,
}

impl Store {
    async fn read(&self, ca: &MeshCa) -> anyhow::Result<Read> {
        match self {
            Store::Folder(run) => {
                Ok(Read { authorities: run.authorities()?, word: run.rotation()?, at: KeptAt::default() })
            }
            Store::Cluster(api) => {
                let (authorities, word, at) = api.authorities(ca.mesh_id()).await?;
                Ok(Read { authorities, word, at })
            }
        }
    }

    async fn write(&self, authorities: &Authorities, at: KeptAt) -> anyhow::Result<()> {
        match self {
            Store::Folder(run) => Ok(run.keep(authorities)?),
            Store::Cluster(api) => api.keep(authorities, at).await,
        }
    }

    fn look(&self) -> Duration {
        match self {
            Store::Folder(_) => LOOK.0,
            Store::Cluster(_) => LOOK.1,
        }
    }
}

/// Follows and drives CA rotations.
pub(super) struct Rotation {
    pub ca: MeshCa,
    pub store: Store,
    pub leader: Option<LeaderHandle>,
    pub members: watch::Receiver<Arc<Members>>,
}

impl Rotation {
    /// Runs until the process drains.
    pub(super) async fn run(self, drain: Drain) {
        let mut waits = String::new();
        loop {
            tokio::select! {
                () = tokio::time::sleep(self.store.look()) => {}
                () = drain.reached(Phase::Draining) => return,
            }
            match self.look().await {
                Ok(now) => {
                    if now != waits && !now.is_empty() {
                        info!("rotating the mesh's CA: {now}");
                    }
                    waits = now;
                }
                // The current CA stays in use.
                Err(error) => debug!("cannot read or update the stored CA state: {error:#}"),
            }
        }
    }

    /// Applies the stored state and, on the leader, takes the next step. Returns what that step is waiting for, if
    /// anything.
    async fn look(&self) -> anyhow::Result<String> {
        let read = self.store.read(&self.ca).await?;
        if self.ca.follow(&read.authorities)? {
            info!(roots = ?self.ca.trust().roots(), "rotating the mesh's CA: updated the trusted roots");
        }
        if self.leader.as_ref().is_none_or(|leader| leader.term().is_none()) {
            return Ok(String::new());
        }
        let step = {
            let members = self.members.borrow();
            // Wait for dead gateways, whose nodes come back, but not for dead reconciler pods.
            let there = members.nodes().filter(|member| member.alive || member.facts.roles.gateway);
            let peers: Vec<_> = there
                .map(|member| {
                    let facts = &member.facts;
                    (facts.node.to_string(), Believes { roots: &facts.authorities, settled: facts.settled })
                })
                .collect();
            read.authorities.step(read.word.as_deref(), &peers)
        };
        match step {
            Ok(None) => {}
            Ok(Some((next, said))) => {
                self.store.write(&next, read.at).await?;
                info!("{said}");
                self.ca.follow(&next)?;
            }
            Err(waits @ StepError::Waits { .. }) => return Ok(waits.to_string()),
            Err(error) => warn!("cannot continue rotating the mesh's CA: {error}"),
        }
        Ok(String::new())
    }
}
