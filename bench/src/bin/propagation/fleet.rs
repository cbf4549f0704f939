//! Runs the peers as child processes, and stops them on drop.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use meshgate_bench::child::Running;
use meshgate_bench::folder::Folder;
use serde_json::json;

use crate::namespaces;
use crate::options::Options;

/// Port of the admin API, the configuration's default.
const ADMIN_PORT: u16 = 15000;
/// Edge threads per peer. As in the demo, all peers share the machine.
const THREADS: usize = 2;

/// A peer's roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerRoles {
    /// Reconciler and gateway.
    Both,
    /// Reconciler only.
    Leads,
    /// Gateway only.
    Serves,
}

/// A node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node {
    /// Number n: its base address is 127.n.0.1.
    pub number: u8,
    /// Its roles.
    pub does: PeerRoles,
}

impl Node {
    /// The nodes that the options describe.
    pub fn all(options: &Options) -> Vec<Node> {
        let does = |index| match (options.separate, index) {
            (false, _) => PeerRoles::Both,
            (true, 0) => PeerRoles::Leads,
            (true, _) => PeerRoles::Serves,
        };
        (0..options.peers).map(|index| Node { number: options.first_number + index, does: does(index) }).collect()
    }

    /// Its name, as EndpointSlices write it.
    pub fn name(self) -> String {
        format!("bench-{}", self.number)
    }

    /// The address of its admin API.
    pub fn admin(self) -> SocketAddr {
        (Ipv4Addr::new(127, self.number, 0, 1), ADMIN_PORT).into()
    }
}

/// All peers. Dropping it stops them.
#[derive(Debug)]
pub struct Fleet(Vec<Running>);

impl Fleet {
    /// Starts a process for each node. With `apart`, each gets its own network namespace.
    ///
    /// # Errors
    /// The program can't be started.
    pub fn start(meshgate: &Path, apart: bool, folder: &Folder, nodes: &[Node]) -> anyhow::Result<Self> {
        let mut fleet = Fleet(Vec::new());
        for node in nodes {
            let name = node.name();
            let config = folder.path(&format!("{name}.yaml"));
            fs::write(&config, configuration(folder, *node, nodes)).context("cannot write a configuration")?;
            let log = folder.path("logs").join(format!("{name}.log"));
            let mut command = if apart { namespaces::command(meshgate) } else { Command::new(meshgate) };
            command.args(["run", "--with-parent", "--config"]).arg(&config);
            let mut running = Running::start(&name, &mut command, log)?;
            if apart {
                namespaces::join(node.number, &mut running)?;
            }
            fleet.0.push(running);
        }
        Ok(fleet)
    }

    /// Process ids, in the nodes' order.
    pub fn pids(&self) -> Vec<u32> {
        self.0.iter().map(Running::pid).collect()
    }

    /// Checks that all peers are still running.
    ///
    /// # Errors
    /// A peer has exited. The error includes the end of its log.
    pub fn all_alive(&mut self) -> anyhow::Result<()> {
        self.0.iter_mut().try_for_each(Running::is_alive)
    }
}

impl Drop for Fleet {
    /// Signals all peers first, so that they shut down in parallel.
    fn drop(&mut self) {
        self.0.iter_mut().for_each(Running::terminate);
    }
}

/// A peer's configuration. JSON is YAML.
fn configuration(folder: &Folder, node: Node, nodes: &[Node]) -> String {
    let seeds: Vec<u8> = nodes.iter().map(|other| other.number).filter(|number| *number != node.number).collect();
    let roles = match node.does {
        PeerRoles::Both => json!(["gateway", "reconciler"]),
        PeerRoles::Leads => json!(["reconciler"]),
        PeerRoles::Serves => json!(["gateway"]),
    };
    json!({
        "node": node.name(),
        "roles": roles,
        "number": node.number,
        "source": folder.path("source"),
        "run": folder.path("run"),
        "state": folder.path("state"),
        "seeds": seeds,
        "threads": THREADS,
        "drainSeconds": 1,
    })
    .to_string()
}
