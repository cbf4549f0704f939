//! The `meshgate` binary: a peer (`run`), or the demo of three of them (`demo`).

use std::net::IpAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use meshgate_config::{Config, Overrides};
use meshgate_demo;
use meshgate_node::app;
use rustix::process::DumpableBehavior;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A distributed sidecarless mesh gateway for Kubernetes.
#[derive(Parser)]
#[command(version, about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run one peer.
    Run {
        /// Configuration file (YAML).
        #[arg(long, env = "MESHGATE_CONFIG", value_name = "FILE")]
        config: PathBuf,
        /// Ends when standard input does: for a parent that holds its pipe.
        #[arg(long, hide = true)]
        with_parent: bool,
        /// Overrides `node` of the file.
        #[arg(long, env = "MESHGATE_NODE", value_name = "NAME")]
        node: Option<String>,
        /// Overrides `address` of the file; behind a comma, `moreAddresses`.
        #[arg(long, env = "MESHGATE_ADDRESS", value_name = "IP", value_delimiter = ',')]
        address: Vec<IpAddr>,
        /// Captures connections to Services, as `capture: {}` in the file does.
        #[arg(long, env = "MESHGATE_CAPTURE")]
        capture: bool,
        /// Captures as `capture: {failClosed: true}` does: without this process, captured Services can't be reached.
        #[arg(long, env = "MESHGATE_MESH_FAIL_CLOSED")]
        mesh_fail_closed: bool,
        /// Captures as `capture: {hostNetwork: true}` does: clients in the node's own network, too.
        #[arg(long, env = "MESHGATE_MESH_HOST_NETWORK")]
        mesh_host_network: bool,
    },
    /// Give folders to a user, so that a process without privileges can keep its state in them.
    #[command(hide = true)]
    Own {
        /// Id of the user and of its group.
        #[arg(long)]
        user: u32,
        /// Which folders; they become private (0700). What is in them follows.
        folders: Vec<PathBuf>,
    },
    /// Run three peers and their backends on this machine, without a cluster.
    Demo(meshgate_demo::Options),
}

fn main() -> ExitCode {
    // With transparent huge pages an idle peer takes 60 MB instead of 26. A failure here only costs memory.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    // Private keys are in memory: no core dump, and only root may look into it. Linux can always do it.
    let _ = rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let result = match Cli::parse().command {
        Command::Run { config, with_parent, node, address, capture, mesh_fail_closed, mesh_host_network } => {
            let overrides = Overrides {
                node,
                addresses: address,
                capture,
                fail_closed: mesh_fail_closed,
                host_network: mesh_host_network,
            };
            Config::load(&config, overrides)
                .and_then(|config| app::run(config, with_parent))
                .map(|()| ExitCode::SUCCESS)
        }
        Command::Own { user, folders } => app::own(user, &folders).map(|()| ExitCode::SUCCESS),
        Command::Demo(options) => meshgate_demo::run(options),
    };
    result.unwrap_or_else(|error| {
        eprintln!("meshgate: {error:#}");
        ExitCode::FAILURE
    })
}
