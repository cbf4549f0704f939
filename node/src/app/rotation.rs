//! Changes the mesh's CA while everything runs. Whoever holds it follows what is kept of it; who leads takes the
//! next step when all peers have followed ([`Authorities`]).

use std::sync::Arc;
use std::time::Duration;

use meshgate_control::LeaderHandle;
use meshgate_control::kubernetes::bootstrap::{Bootstrap, KeptAt};
use meshgate_identity::{Authorities, Believes, MeshCa, RunDir, StepError};
use meshgate_replica::gossip::Members;
use meshgate_runtime::drain::{Drain, Phase};
use tokio::sync::watch;
use tracing::{debug, info, warn};

/// How often what is kept is looked at: in a folder, and in a cluster.
const LOOK: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Where the authorities are kept.
pub(super) enum Store {
    /// The run folder.
    Folder(RunDir),
    /// A Secret.
    Cluster(Bootstrap),
}

/// What is kept, what the operator asks for, and which version that was read from.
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

/// Follows the mesh's authorities.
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
                        info!("the change of the mesh's CA {now}");
                    }
                    waits = now;
                }
                // Nothing changes, and everything goes on.
                Err(error) => debug!("the mesh's CA, as it is kept, can't be read: {error:#}"),
            }
        }
    }

    /// Follows, and takes a step where this process leads; returns what that waits for.
    async fn look(&self) -> anyhow::Result<String> {
        let read = self.store.read(&self.ca).await?;
        if self.ca.follow(&read.authorities)? {
            info!(roots = ?self.ca.trust().roots(), "the mesh's CA changes");
        }
        if self.leader.as_ref().is_none_or(|leader| leader.term().is_none()) {
            return Ok(String::new());
        }
        let step = {
            let members = self.members.borrow();
            // A node that is away comes back; a reconciler's pod does not.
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
            Err(error) => warn!("the change of the mesh's CA can't go on: {error}"),
        }
        Ok(String::new())
    }
}
