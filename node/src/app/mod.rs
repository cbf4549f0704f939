//! The composition root: builds every part of a peer, owns every channel between them, spawns
//! every long-lived task, and ends them in order.

mod adapters;
mod affinity_file;
mod availability;
mod build;
mod candidate;
mod capacity;
mod data_plane;
mod discovery;
mod enrollment;
mod forwarded_calls;
mod issuer;
mod key_sets;
mod live_report;
mod new_pods;
mod node_metadata;
mod ownership;
mod peer_directory;
mod pod_failures;
mod pod_report;
mod preflight;
mod published_state;
mod ready;
mod removal;
mod renew;
mod reopen;
mod rotation;
mod shutdown;
mod startup;
mod takeover;
mod views;
mod wiring;
mod workloads;

pub use ownership::own;
pub use preflight::check_start;
pub use startup::check_started;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context;
use meshgate_config::{Config, Role};
use meshgate_core::snapshot::OutboundExclusion;
use meshgate_core::traffic_filter::OutcomeFilter;
use meshgate_runtime::drain::{self, Drain, Phase};
use meshgate_runtime::memory::MemoryWatch;
use meshgate_runtime::watchdog::Watchdog;
use tokio::task::JoinSet;
use tracing::{error, info};

/// How long tasks may take to stop after [`Phase::Cut`].
const END_WITHIN: Duration = Duration::from_secs(5);

/// Threads of the control runtime: replication and election.
const CONTROL_THREADS: usize = 2;

/// How a peer's process relates to its surroundings.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct RunOptions {
    /// Stop at the end of standard input.
    pub with_parent: bool,
    /// Take over the sockets of a running process of the same node, and hand them to the next one.
    pub handover: bool,
    /// The file that [`check_started`] tests.
    pub startup_file: Option<PathBuf>,
    /// How long a process that has taken over from another must serve before that test passes.
    pub trial: Duration,
    /// Makes the global allocator return its free memory to the kernel. It is called near the memory limit.
    pub release_memory: Option<fn()>,
    /// The destinations that are not captured in enrolled pods.
    pub exclude_outbound: Vec<OutboundExclusion>,
    /// How long a relayed TCP connection waits for its tunnel to come back. `None` is the default of two minutes.
    pub resume_timeout: Option<Duration>,
    /// How many gateways follow this peer directly while it leads, and relay to the others. `None` is the default of 128.
    pub relays: Option<usize>,
    /// Let a crash reset the connections of enrolled pods, instead of giving the helper a copy of them.
    pub no_crash_protection: bool,
    /// The policies of the pod network that the ambient mesh may bypass.
    pub accepted_policies: Vec<meshgate_control::kubernetes::PolicyName>,
    /// The Secret from which a reconciler takes the mesh's CA.
    pub issuer_secret: Option<String>,
    /// The namespaces that a reconciler serves, which must include its own. `None` stands for all.
    pub watch_namespaces: Option<std::collections::BTreeSet<String>>,
    /// A further key of the startup taint.
    pub startup_taint_key: Option<String>,
    /// The most gateways with which there are metrics about every other peer. `None` is 100 on a cluster, and no limit
    /// in directory mode.
    pub full_metrics_max_nodes: Option<u32>,
    /// Whether the leader scales idle workloads to zero and back.
    pub scales_to_zero: bool,
    /// The traffic that the access log keeps. `None` stands for all.
    pub access_log_filter: Option<OutcomeFilter>,
}

/// Runs a peer until SIGTERM, SIGINT or, if `with_parent` is set, the end of standard input.
///
/// # Errors
/// A component failed to start, or failed while running.
pub fn run(config: Config, with_parent: bool) -> anyhow::Result<()> {
    run_with(config, RunOptions { with_parent, ..RunOptions::default() })
}

/// Like [`run`], with all options.
///
/// # Errors
/// A component failed to start, or failed while running.
pub fn run_with(config: Config, options: RunOptions) -> anyhow::Result<()> {
    let started = Instant::now();
    if options.handover {
        takeover::check(&config)?;
    }
    meshgate_runtime::telemetry::init_logs();
    // A reconciler has no work that it could shed.
    let memory = MemoryWatch::new(config.memory_limit_bytes).filter(|_| config.has(Role::Gateway));
    // The cgroup's limit bounds the connections even if shedding is turned off.
    let limit = memory.as_ref().map(MemoryWatch::limit).or_else(|| Some(MemoryWatch::new(None)?.limit()));
    meshgate_runtime::limits::init(limit);
    meshgate_runtime::spool::set_folder(config.state.clone());
    // An error means that a provider is installed already, which is then the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let control = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .thread_name("control")
        .enable_all()
        .build()
        .context("cannot create the control runtime")?;
    let result = control.block_on(peer(config, started, options, memory));
    control.shutdown_timeout(END_WITHIN);
    result
}

/// The long-lived tasks of the control runtime, by name.
struct Tasks {
    set: JoinSet<(&'static str, anyhow::Result<()>)>,
    /// Every runtime registers with this watchdog.
    watchdog: Watchdog,
}

impl Tasks {
    fn spawn(&mut self, name: &'static str, task: impl Future<Output = anyhow::Result<()>> + Send + 'static) {
        self.set.spawn(async move { (name, task.await) });
    }

    fn spawn_ok(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(name, async move {
            task.await;
            Ok(())
        });
    }

    /// Starts the control runtime's heartbeat for the watchdog.
    fn beat(&mut self, drain: Drain) {
        let pulse = self.watchdog.watch("control");
        self.spawn_ok("heartbeat", async move {
            tokio::select! {
                never = pulse.respond() => match never {},
                () = drain.reached(Phase::Cut) => {}
            }
        });
    }

    /// Waits until a task fails or panics. Tasks that finish successfully are ignored.
    async fn first_failure(&mut self) -> anyhow::Error {
        while let Some(ended) = self.set.join_next().await {
            match ended {
                Ok((name, Err(error))) => return error.context(name),
                Ok((name, Ok(()))) => tracing::debug!(task = name, "ended"),
                Err(panicked) => return anyhow::anyhow!("a task panicked: {panicked}"),
            }
        }
        std::future::pending().await
    }
}

async fn peer(
    config: Config,
    started: Instant,
    options: RunOptions,
    memory: Option<MemoryWatch>,
) -> anyhow::Result<()> {
    // Log rotation may signal a peer that is still starting, or that has no access log.
    reopen::ReopenSignals::listen().context("cannot handle SIGHUP and SIGUSR1")?;
    let (control, drain) = drain::channel();
    let (watchdog, watch) = Watchdog::new();
    // Never joined: it ends when nothing is left to watch.
    wiring::thread("watchdog", move || watch.run())?;
    if let Some(memory) = memory {
        let (release, drain) = (options.release_memory.unwrap_or(|| ()), drain.clone());
        // Never joined: it ends at its first sample after the drain.
        wiring::thread("memory", move || memory.run(release, || drain.phase() == Phase::Cut))?;
    }
    let mut tasks = Tasks { set: JoinSet::new(), watchdog };
    tasks.beat(drain.clone());
    let mut requested = std::pin::pin!(shutdown::requested(options.with_parent));
    let threads = tokio::select! {
        threads = build::build(&config, started, &options, &drain, &mut tasks) => threads?,
        // Startup can wait a long time for the API server or a reconciler.
        () = &mut requested => return Ok(()),
    };
    info!(node = config.node, base = %config.base(), "started in {} ms", started.elapsed().as_millis());
    let broken = tokio::select! {
        () = &mut requested => None,
        error = tasks.first_failure() => Some(error),
    };
    if let Some(error) = &broken {
        error!("a component failed; exiting so that the process can restart from its saved state: {error:#}");
    }
    let times = shutdown::DrainTimes::of(&config, broken.is_some());
    threads.lead.send_replace(times.lead);
    shutdown::drain(&control, times, threads.edge_done, || threads.tunnel.hosted(), &threads.handover).await;
    let joined = tokio::time::timeout(END_WITHIN, async { while tasks.set.join_next().await.is_some() {} }).await;
    if joined.is_err() {
        error!("some tasks did not stop within {END_WITHIN:?}");
    }
    for thread in threads.handles {
        // A thread that panicked has already printed its message.
        let _ = tokio::task::spawn_blocking(move || thread.join()).await;
    }
    broken.map_or(Ok(()), Err)
}
