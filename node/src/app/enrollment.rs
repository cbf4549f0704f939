//! Obtains this process's identity in the mesh: from the run folder (directory mode), from the CA's Secret (reconcilers
//! on Kubernetes), or by joining (gateways on Kubernetes).

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use meshgate_config::{Config, Kubernetes, Role};
use meshgate_control::SealingKeySource;
use meshgate_control::kubernetes::bootstrap::Bootstrap;
use meshgate_identity::{InstanceId, IssuerError, MeshCa, NodeCredentials, NodeIdentity, NodeName, RunDir, TrustFile};
use tracing::{info, warn};

use super::renew::{Joiner, Renewal};
use super::{RunOptions, issuer};

/// The retry interval while waiting, and the interval of the log message about it.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A process's identity in the mesh, and how it finds and keeps its membership.
pub(super) struct Enrollment {
    pub identity: NodeIdentity,
    /// The key for QUIC stateless resets. It survives restarts.
    pub reset_secret: [u8; 32],
    /// The gossip seeds.
    pub seeds: Vec<SocketAddr>,
    pub issuer: Issuer,
}

/// Where certificates come from.
pub(super) enum Issuer {
    /// The run folder that all processes of this machine share.
    Shared(RunDir),
    /// The CA in the cluster's Secret.
    Cluster(MeshCa, Bootstrap),
    /// A reconciler's join server.
    Reconciler(Box<Renewal>),
}

impl Issuer {
    /// Where sealing keys come from, if this process holds the CA.
    pub(super) fn key_source(&self) -> Option<SealingKeySource> {
        match self {
            Issuer::Shared(run) => Some(SealingKeySource::in_folder(run)),
            Issuer::Cluster(ca, api) => Some(SealingKeySource::in_cluster(ca, api.clone())),
            Issuer::Reconciler(_) => None,
        }
    }
}

impl Enrollment {
    /// Waits until the process has an identity, and logs what it is waiting for.
    pub(super) async fn enter(config: &Config, options: &RunOptions) -> anyhow::Result<Self> {
        let node = NodeName::from(config.node.as_str());
        let member = match &config.kubernetes {
            None => Self::of_run_folder(config, node),
            Some(kubernetes) if config.has(Role::Reconciler) => {
                let api = Bootstrap::connect(kubernetes).await?.with_issuer(options.issuer_secret.clone());
                Self::of_cluster(config, api, node).await
            }
            Some(kubernetes) => Self::by_joining(config, kubernetes, node).await,
        }?;
        if let Err(error) = member.identity.trust().removed().load(&config.run) {
            warn!("cannot read the saved list of removed nodes; waiting for the snapshot's: {error}");
        }
        Ok(member)
    }

    fn of_run_folder(config: &Config, node: NodeName) -> anyhow::Result<Self> {
        let run = RunDir::open(&config.run)?;
        let identity = NodeIdentity::issue(&run, node.clone(), InstanceId::random())?;
        let reset_secret = run.reset_secret(&node);
        let seeds = super::wiring::seeds(config);
        Ok(Enrollment { identity, reset_secret, seeds, issuer: Issuer::Shared(run) })
    }

    async fn of_cluster(config: &Config, api: Bootstrap, node: NodeName) -> anyhow::Result<Self> {
        let mut patience = RetryLog::default();
        let ca = loop {
            match api.mesh_ca().await {
                Ok(ca) => break ca,
                Err(error) if error.is::<IssuerError>() => issuer::wait_for_first(config, &api).await?,
                Err(error) => patience.wait(&format!("waiting for the API server: {error:#}")).await,
            }
        };
        // A new pod has no snapshot, and must not get its first one from a removed node.
        while let Err(error) = api.load_removed(ca.trust().removed()).await {
            patience.wait(&format!("waiting for the API server: {error:#}")).await;
        }
        let identity = NodeIdentity::issue(&ca, node.clone(), InstanceId::random())?;
        let reset_secret = ca.reset_secret(&node);
        // The ConfigMap has the addresses of existing peers. A new mesh has none.
        let trust = api.trust().await.unwrap_or_default().filter(|trust| trust.mesh_id == ca.mesh_id());
        let own = config.at(config.ports.tunnel);
        let mut seeds = read_seeds(config, ca.mesh_id());
        seeds.extend(trust.into_iter().flat_map(|trust| trust.seeds).filter(|seed| *seed != own));
        Ok(Enrollment { identity, reset_secret, seeds, issuer: Issuer::Cluster(ca, api) })
    }

    async fn by_joining(config: &Config, kubernetes: &Kubernetes, node: NodeName) -> anyhow::Result<Self> {
        let instance = InstanceId::random();
        let kept = NodeCredentials::read(&config.run).or_else(|error| match error.is_unusable_content() {
            true => {
                warn!("the saved join credentials are unusable; joining again: {error}");
                Ok(None)
            }
            false => Err(error),
        })?;
        let kept = kept.filter(|kept| kept.node() == node);
        let token = std::fs::read_to_string(&kubernetes.token).unwrap_or_default();
        let joiner = Joiner::new(config, kubernetes, instance);
        let mut patience = RetryLog::default();
        let (joined, mut seeds) = loop {
            let trust = TrustFile::read(&kubernetes.trust).unwrap_or_else(|error| {
                meshgate_runtime::warn_throttled!("cannot read the mounted trust ConfigMap: {error}");
                None
            });
            match (&kept, trust) {
                // Reuse the saved identity, unless the service account differs because meshgate was reinstalled.
                (Some(kept), None) if kept.is_by_account_of(&token) => break (kept.clone(), Vec::new()),
                // Reuse it only if the mesh did not rotate its CA while this node was down.
                (Some(kept), Some(trust)) if kept.is_known_to(&trust) => break (kept.clone(), trust.seeds),
                (_, Some(trust)) => match joiner.join(&trust, None, &[]).await {
                    Ok((joined, mut seeds)) => {
                        seeds.extend(trust.seeds);
                        break (joined, seeds);
                    }
                    Err(error) => patience.wait(&format!("not joined yet: {error}")).await,
                },
                (_, None) => {
                    let why = format!(
                        "waiting for the ConfigMap meshgate-trust to be mounted at {}: the first reconciler \
                         creates it, and the kubelet needs up to a minute to mount it",
                        kubernetes.trust.display()
                    );
                    patience.wait(&why).await;
                }
            }
        };
        let identity = NodeIdentity::joined(&joined, instance).context("invalid join credentials")?;
        seeds.extend(read_seeds(config, joined.mesh_id()));
        let reset_secret = joined.reset_secret();
        let issuer = Issuer::Reconciler(Box::new(Renewal::new(identity.clone(), joiner, joined)));
        Ok(Enrollment { identity, reset_secret, seeds, issuer })
    }

    pub(super) fn mesh_id(&self) -> &str {
        self.identity.trust().mesh_id()
    }
}

/// Sleeps between retries, and logs the reason at a limited rate.
#[derive(Default)]
struct RetryLog(Option<Instant>);

impl RetryLog {
    async fn wait(&mut self, what: &str) {
        if self.0.is_none_or(|said| said.elapsed() >= LOG_INTERVAL) {
            info!("{what}");
            self.0 = Some(Instant::now());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// This node's state folder for a mesh.
pub(super) fn state_dir(config: &Config, mesh_id: &str) -> PathBuf {
    config.state.join(mesh_id).join(&config.node)
}

/// The file that stores the last known peer addresses.
pub(super) fn seeds_file(config: &Config, mesh_id: &str) -> PathBuf {
    state_dir(config, mesh_id).join("seeds")
}

fn read_seeds(config: &Config, mesh_id: &str) -> Vec<SocketAddr> {
    // The file is missing on the first start and after the disk was wiped.
    let text = std::fs::read_to_string(seeds_file(config, mesh_id)).unwrap_or_default();
    meshgate_identity::addresses(&text)
}
