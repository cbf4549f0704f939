//! Starts a gateway beside an earlier process of the same node, and decides when it takes over.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use meshgate_ambient::peer::CapturedPods;
use meshgate_config::{Config, Role};
use meshgate_runtime::drain::{Drain, Phase};
use meshgate_runtime::handover::{Coordinator, Handover};
use meshgate_runtime::throttle::LogThrottle;
use tracing::{info, warn};

use super::ready::Ready;
use super::startup::StartupFile;
use super::{RunOptions, Tasks};
use crate::admin::Readiness;

/// How long the startup probe is held back beside a process that cannot hand over its sockets.
///
/// Kubernetes stops the old pod only after the new one is ready, so the probe has to pass eventually. It then moves on
/// to the next node at once. Waiting longer than the old pod's grace period (40 s) keeps that to one node at a time.
const STARTUP_DELAY_WITHOUT_HANDOVER: Duration = Duration::from_secs(45);
/// How long a takeover waits for private keys. The running process may lack them too.
const KEY_WAIT: Duration = Duration::from_secs(5);
/// How long a takeover waits for the queues of pods with an EgressPolicy. The helper may be down for longer.
const QUEUE_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a takeover may take before the log says what it is waiting for.
const LOG_AFTER: Duration = Duration::from_secs(10);

/// The folder in which the processes of this node find each other.
pub(super) fn folder(config: &Config) -> PathBuf {
    config.run.join("handover").join(&config.node)
}

/// Rejects a configuration that cannot hand over.
pub(super) fn check(config: &Config) -> anyhow::Result<()> {
    anyhow::ensure!(
        !config.has(Role::Reconciler),
        "--handover needs `roles: [gateway]`: run the reconciler as a process of its own"
    );
    Ok(())
}

/// The start of a process, from joining its predecessors to passing the startup probe.
pub(super) struct Takeover {
    pub handover: Handover,
    coordinator: Option<Coordinator>,
    startup: StartupFile,
    /// How long this process serves before the probe passes. Kubernetes keeps the predecessor until then.
    trial: Duration,
}

impl Takeover {
    /// Joins the other processes of this node, if the options enable that.
    pub(super) async fn join(config: &Config, options: &RunOptions) -> anyhow::Result<Takeover> {
        let startup = StartupFile::create(options.startup_file.as_deref())?;
        if !options.handover {
            return Ok(Takeover { handover: Handover::default(), coordinator: None, startup, trial: Duration::ZERO });
        }
        let (handover, coordinator) = inherit(config, &startup).await?;
        let trial = if handover.is_active() { Duration::ZERO } else { options.trial };
        Ok(Takeover { handover, coordinator: Some(coordinator), startup, trial })
    }

    /// Takes over once this process is ready, and then passes the startup probe.
    pub(super) fn start(self, tasks: &mut Tasks, readiness: Arc<Ready>, pods: CapturedPods, drain: Drain) {
        let Takeover { handover, coordinator, startup, trial } = self;
        if let Some(coordinator) = coordinator {
            let is_ready = ready(Arc::clone(&readiness), pods.clone(), handover.clone());
            tasks.spawn_ok("handover", coordinator.run(is_ready, drain.clone()));
        }
        // The task owns the lock, so the probe fails again once the shutdown begins.
        tasks.spawn("startup probe", async move {
            let passing = async {
                handover.active().await;
                ready(readiness, pods, handover).await;
                if !trial.is_zero() {
                    info!("serving; the startup probe passes after a trial of {} s", trial.as_secs());
                    tokio::time::sleep(trial).await;
                }
                startup.pass()?;
                std::future::pending().await
            };
            tokio::select! {
                failed = passing => failed,
                () = drain.reached(Phase::Lead) => Ok(()),
            }
        });
    }
}

/// Returns once every fixed port is either inherited or free.
async fn inherit(config: &Config, startup: &StartupFile) -> anyhow::Result<(Handover, Coordinator)> {
    let folder = folder(config);
    let (handover, coordinator) = Handover::join(&folder, rand::random())
        .await
        .with_context(|| format!("run: cannot use {} to hand over sockets", folder.display()))?;
    let tunnel = config.at(config.ports.tunnel);
    let udp_taken = || !handover.has_inherited::<UdpSocket>(tunnel) && in_use(UdpSocket::bind(tunnel));
    let tcp_taken = |at: SocketAddr| !handover.has_inherited::<TcpListener>(at) && in_use(TcpListener::bind(at));
    if udp_taken() {
        warn!(
            "cannot listen on {tunnel} (tunnel): another program has the port, or a version of meshgate that cannot \
             hand over its sockets; waiting for it to exit"
        );
        let ports = [tunnel, config.at(config.ports.sync), config.at(config.ports.metrics), config.admin()];
        let since = Instant::now();
        while udp_taken() || ports.into_iter().any(tcp_taken) {
            if since.elapsed() >= STARTUP_DELAY_WITHOUT_HANDOVER {
                startup.pass()?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    if !handover.is_active() {
        info!("another process serves this node; taking over its sockets once this one is ready");
    }
    Ok((handover, coordinator))
}

fn in_use<T>(bound: io::Result<T>) -> bool {
    bound.is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

async fn ready(readiness: Arc<Ready>, pods: CapturedPods, handover: Handover) {
    let (since, throttle) = (Instant::now(), LogThrottle::new());
    // A passive process has no gossip, so the readiness check cannot tell that it is behind.
    let behind = || {
        let lacks_key = !readiness.live.borrow().missing_keys.is_empty() && since.elapsed() < KEY_WAIT;
        let behind = !handover.is_active() && (handover.is_behind() || lacks_key);
        behind.then(|| "the running process has a newer configuration".to_owned())
    };
    let lacks_queues = || {
        let lacks_queues = !handover.is_active() && pods.lacks_queues() && since.elapsed() < QUEUE_WAIT;
        lacks_queues
            .then(|| "the helper has not passed on the DNS responses of the pods with an EgressPolicy".to_owned())
    };
    while let Some(reason) = behind().or_else(|| readiness.not_ready()).or_else(lacks_queues) {
        // An active process gives its reason on /readyz.
        if !handover.is_active() && since.elapsed() >= LOG_AFTER && throttle.allow().is_some() {
            warn!("not taking over yet: {reason}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
