//! The `meshgate` binary: runs a peer (`run`), the ambient mesh's helper (`helper`) or a local demo (`demo`).

mod allocator;

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use meshgate_config::{Config, ExtendedConfig, GatewayAddresses, Overrides, Role};
use meshgate_control::kubernetes::{PolicyName, addresses, client, daemonset, release_specs};
use meshgate_core::traffic_filter::OutcomeFilter;
use meshgate_node::app;
use meshgate_runtime::socket_buffers;
use meshgate_version::{Build, OPTIMIZE_ADVICE};
use rustix::process::DumpableBehavior;
use semver::{Prerelease, Version};

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// A distributed sidecarless mesh gateway for Kubernetes.
#[derive(Parser)]
#[command(name = "meshgate", version = meshgate_version::description(), about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one peer.
    Run(Box<Run>),
    /// Validate a configuration without starting a peer. It takes the flags of `run`.
    Check(Box<Run>),
    /// Succeed if the peer with this startup file has started. For a startup probe.
    Started {
        /// The peer's `--startup-file`.
        #[arg(long, env = "MESHGATE_STARTUP_FILE", value_name = "FILE")]
        startup_file: PathBuf,
    },
    /// Run the privileged helper that captures traffic inside this node's enrolled pods.
    Helper(meshgate_ambient::helper::Options),
    /// Serve one call of the container runtime, as the CNI plugin that the helper installs.
    #[command(hide = true)]
    Cni,
    /// Change the owner of folders, so that an unprivileged process can keep its state in them.
    #[command(hide = true)]
    Own {
        /// User ID, also used as the group ID.
        #[arg(long)]
        user: u32,
        /// Folders to change recursively. Each is set to mode 0700.
        folders: Vec<PathBuf>,
    },
    /// Make this node accept traffic for address ranges, so that Gateways can listen on their addresses.
    #[command(hide = true)]
    LocalRoute {
        /// IPv4 or IPv6 ranges, such as 10.97.1.0/24.
        #[arg(required = true, value_name = "RANGE")]
        ranges: Vec<String>,
    },
    /// Raise this node's limits on socket buffers to what the tunnel asks for.
    #[command(hide = true)]
    RaiseSocketBuffers,
    /// Delete the Services of Gateways and Ingress classes, after an uninstall.
    #[command(hide = true)]
    RemoveServices {
        /// The reconcilers' Deployment. Nothing is deleted while it exists.
        #[arg(long, value_name = "NAMESPACE/NAME")]
        deployment: String,
        /// The Services that stay.
        #[arg(long, env = "MESHGATE_KEEP_SERVICES", value_name = "NAMESPACE/NAME", value_delimiter = ',')]
        keep: Vec<String>,
        /// Delete Services only in these namespaces.
        #[arg(long, value_name = "NAMESPACE", value_delimiter = ',')]
        namespaces: Option<Vec<String>>,
    },
    /// Make the changes to custom resources that Helm has left out of an upgrade or a rollback.
    #[command(hide = true)]
    ApplyValues {
        /// The objects as the chart rendered them.
        #[arg(required = true, value_name = "JSON")]
        manifests: Vec<String>,
    },
    /// Run three peers and their backends on this machine, without a cluster.
    Demo(meshgate_demo::Flags),
    /// Respond to each request with a description of it, as a pod of the guides' sample application.
    Echo(meshgate_demo::pod::Options),
}

#[derive(clap::Args)]
struct Run {
    /// Path to the configuration file (YAML).
    #[arg(long, env = "MESHGATE_CONFIG", value_name = "FILE")]
    config: PathBuf,
    /// Exit when standard input closes, for a parent process that holds the pipe.
    #[arg(long, hide = true)]
    with_parent: bool,
    /// Node name. Overrides `node` in the configuration file.
    #[arg(long, env = "MESHGATE_NODE", value_name = "NAME")]
    node: Option<String>,
    /// Comma-separated node addresses. The first overrides `address` in the configuration file, the rest
    /// `moreAddresses`.
    #[arg(long, env = "MESHGATE_ADDRESS", value_name = "IP", value_delimiter = ',')]
    address: Vec<IpAddr>,
    /// Capture pods' connections to Services. Same as `capture: {}` in the configuration file.
    #[arg(long, env = "MESHGATE_CAPTURE")]
    capture: bool,
    /// Capture, and block captured Services while this process is down. Same as `capture: {failClosed: true}`.
    #[arg(long, env = "MESHGATE_MESH_FAIL_CLOSED")]
    mesh_fail_closed: bool,
    /// Capture, including clients in the host network. Same as `capture: {hostNetwork: true}`.
    #[arg(long, env = "MESHGATE_MESH_HOST_NETWORK")]
    mesh_host_network: bool,
    /// Carry the traffic of enrolled pods. Same as `ambient: {}` in the configuration file.
    #[arg(long, env = "MESHGATE_AMBIENT")]
    ambient: bool,
    /// Let labels enroll pods in the ambient mesh. Same as `kubernetes: {ambient: true}`.
    #[arg(long, env = "MESHGATE_ENROLLMENT")]
    enrollment: bool,
    /// Enroll pods although that bypasses policies of the pod network. Same as
    /// `kubernetes: {acceptBypassedPolicies: true}`.
    #[arg(long, env = "MESHGATE_ACCEPT_BYPASSED_POLICIES")]
    accept_bypassed_policies: bool,
    /// Enroll pods although that bypasses these policies of the pod network. Comma-separated, each as RESOURCE.GROUP/NAME or
    /// RESOURCE.GROUP/NAMESPACE/NAME.
    #[arg(long, env = "MESHGATE_ACCEPTED_POLICIES", value_name = "POLICY", value_delimiter = ',')]
    accepted_policies: Vec<PolicyName>,
    /// Let the leader scale idle workloads to zero and back. Same as `kubernetes: {scaleToZero: true}`.
    #[arg(long, env = "MESHGATE_SCALE_TO_ZERO")]
    scale_to_zero: bool,
    /// How Gateways get addresses, such as `{mode: host}`. Overrides `kubernetes.gatewayAddresses` in the configuration
    /// file.
    #[arg(long, env = "MESHGATE_GATEWAY_ADDRESSES", value_name = "YAML")]
    gateway_addresses: Option<GatewayAddresses>,
    /// Take over the sockets of a running gateway of the same node, and hand them to the next one.
    #[arg(long, env = "MESHGATE_HANDOVER")]
    handover: bool,
    /// A file through which `meshgate started` sees that this process has started.
    #[arg(long, env = "MESHGATE_STARTUP_FILE", value_name = "FILE")]
    startup_file: Option<PathBuf>,
    /// After taking over from another process, serve this long before `meshgate started` succeeds.
    #[arg(long, env = "MESHGATE_TRIAL_SECONDS", value_name = "SECONDS", default_value_t = 0)]
    trial_seconds: u32,
    /// How long a relayed TCP connection waits for its tunnel to come back. The default is 120.
    /// With 0 it ends with its tunnel.
    #[arg(long, env = "MESHGATE_RESUME_SECONDS", value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(..=3600))]
    resume_seconds: Option<u64>,
    /// How many gateways get changes from the leader, and pass them on to the other gateways. The default is 128.
    /// With 0 all get them from the leader. Only reconcilers use it.
    #[arg(long, env = "MESHGATE_RELAYS", value_name = "COUNT")]
    relays: Option<u16>,
    /// Let a crash reset the connections of enrolled pods. That saves the cost of protecting them.
    #[arg(long, env = "MESHGATE_NO_CRASH_PROTECTION")]
    no_crash_protection: bool,
    /// Keep only the lines of the access log that this filter matches, such as `level=error or duration>1s or
    /// share=1%`.
    #[arg(long, env = "MESHGATE_ACCESS_LOG_FILTER", value_name = "FILTER")]
    access_log_filter: Option<String>,
    /// Refuse to start if this program is older. Releases before 0.3.0 refuse the flag itself.
    #[arg(long, value_name = "VERSION")]
    min_version: Option<Version>,
}

impl Run {
    fn run(self) -> anyhow::Result<()> {
        let (config, options) = self.load()?;
        start_log();
        app::run_with(config, options)
    }

    fn check(self) -> anyhow::Result<()> {
        let path = self.config.display().to_string();
        let (config, options) = self.load()?;
        install_crypto();
        app::check_start(&config, &options).with_context(|| format!("configuration {path}"))?;
        println!("configuration {path} is valid");
        if let Some(source) = config.source.as_ref().filter(|_| config.has(Role::Reconciler)) {
            println!("Its manifests were not checked. For that, run: meshctl analyze -f {}", source.display());
        }
        Ok(())
    }

    fn load(self) -> anyhow::Result<(Config, app::RunOptions)> {
        self.min_version.as_ref().map_or(Ok(()), check_version)?;
        let overrides = Overrides {
            node: self.node,
            addresses: self.address,
            capture: self.capture,
            fail_closed: self.mesh_fail_closed,
            host_network: self.mesh_host_network,
            ambient: self.ambient,
            enrollment: self.enrollment,
            accept_bypassed_policies: self.accept_bypassed_policies,
        };
        let mut loaded = ExtendedConfig::load(&self.config, overrides)?;
        if let Some(addresses) = self.gateway_addresses {
            let needs_cluster =
                "--gateway-addresses (MESHGATE_GATEWAY_ADDRESSES) needs `kubernetes` in the configuration";
            loaded.config.kubernetes.as_mut().context(needs_cluster)?.gateway_addresses = addresses;
        }
        let mut options = app::RunOptions::default();
        options.with_parent = self.with_parent;
        options.handover = self.handover;
        options.startup_file = self.startup_file;
        options.trial = std::time::Duration::from_secs(self.trial_seconds.into());
        options.resume_timeout = self.resume_seconds.map(std::time::Duration::from_secs);
        options.relays = self.relays.map(usize::from);
        options.no_crash_protection = self.no_crash_protection;
        options.accepted_policies = self.accepted_policies;
        options.release_memory = Some(|| allocator::mi_collect(true));
        options.exclude_outbound = loaded.exclude_outbound;
        options.issuer_secret = loaded.issuer_secret;
        options.watch_namespaces = loaded.watch_namespaces;
        options.startup_taint_key = loaded.startup_taint_key;
        options.scales_to_zero = loaded.scales_to_zero || self.scale_to_zero;
        options.full_metrics_max_nodes = loaded.full_metrics_max_nodes;
        let filter =
            self.access_log_filter.filter(|text| !text.trim().is_empty()).map(|text| text.parse::<OutcomeFilter>());
        options.access_log_filter = filter
            .transpose()
            .map_err(|why| anyhow::anyhow!("--access-log-filter (MESHGATE_ACCESS_LOG_FILTER): {why}"))?;
        Ok((loaded.config, options))
    }
}

/// Prepares TLS for a client of the API server or of a trace collector.
fn install_crypto() {
    // An error means that a provider is installed already.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

fn run_helper(options: &meshgate_ambient::helper::Options) -> anyhow::Result<()> {
    start_log();
    install_crypto();
    let node = std::env::var("NODE_NAME").ok();
    meshgate_ambient::helper::run(options, |namespace, name| daemonset::has_left(namespace, name, node.as_deref()))
}

/// Runs one of the chart's Jobs.
fn run_job(job: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<ExitCode> {
    install_crypto();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(job)?;
    Ok(ExitCode::SUCCESS)
}

async fn apply_values(manifests: &[String]) -> anyhow::Result<()> {
    let client = client::in_pod()?;
    for manifest in manifests {
        if let Some(object) = release_specs::apply(client.clone(), manifest).await? {
            println!("patched {object}");
        }
    }
    Ok(())
}

async fn remove_services(deployment: &str, keep: &[String], served: Option<&[String]>) -> anyhow::Result<()> {
    let (namespace, name) = deployment.split_once('/').context("--deployment: expected NAMESPACE/NAME")?;
    match addresses::remove_services_in(client::in_pod()?, namespace, name, keep, served).await? {
        Some(deleted) => deleted.iter().for_each(|service| println!("deleted Service {service}")),
        None => println!("Deployment {deployment} still exists, so its Services stay"),
    }
    Ok(())
}

/// Starts the log with a line that identifies this build.
fn start_log() {
    meshgate_runtime::telemetry::init_logs();
    let build = Build::current();
    tracing::info!(version = build.version, commit = build.commit, profile = build.profile, "meshgate is starting");
    if build.is_unoptimized() {
        tracing::warn!("this program is not optimized, and needs several times the CPU. {OPTIMIZE_ADVICE}");
    }
}

/// A release candidate counts as its release.
fn check_version(min: &Version) -> anyhow::Result<()> {
    let own = Version { pre: Prerelease::EMPTY, ..Build::current().version.parse()? };
    anyhow::ensure!(own >= *min, "--min-version: this is meshgate {own}, but {min} or later is required");
    Ok(())
}

fn main() -> ExitCode {
    // With transparent huge pages an idle peer takes 60 MB instead of 26. A failure here only costs memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    // Private keys are in memory, so disable core dumps and let only root inspect the process. This cannot fail on
    // Linux.
    let _ = rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let result = match Cli::parse().command {
        Command::Run(run) => run.run().map(|()| ExitCode::SUCCESS),
        Command::Check(run) => run.check().map(|()| ExitCode::SUCCESS),
        Command::Started { startup_file } => app::check_started(&startup_file).map(|()| ExitCode::SUCCESS),
        Command::Helper(options) => run_helper(&options).map(|()| ExitCode::SUCCESS),
        Command::RemoveServices { deployment, keep, namespaces } => {
            run_job(remove_services(&deployment, &keep, namespaces.as_deref()))
        }
        Command::ApplyValues { manifests } => run_job(apply_values(&manifests)),
        Command::RaiseSocketBuffers => socket_buffers::raise().map(|()| ExitCode::SUCCESS).map_err(Into::into),
        Command::Cni => Ok(meshgate_ambient::cni::run()),
        Command::Own { user, folders } => app::own(user, &folders).map(|()| ExitCode::SUCCESS),
        Command::LocalRoute { ranges } => {
            meshgate_dataplane::capture::add_local_routes(&ranges).map(|()| ExitCode::SUCCESS)
        }
        Command::Demo(flags) => meshgate_demo::run_with(flags),
        Command::Echo(options) => meshgate_demo::pod::run(options).map(|()| ExitCode::SUCCESS),
    };
    result.unwrap_or_else(|error| {
        eprintln!("meshgate: {error:#}");
        ExitCode::FAILURE
    })
}
