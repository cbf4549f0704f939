//! The command line and its subcommands. Each subcommand defines its own flags in its own file.

use clap::{Parser, Subcommand};

use crate::flags::Global;

const AFTER_HELP: &str = "\
Exit codes:
  0  success
  1  a problem was found (rejected, divergent, not found, ...)
  2  usage error
  3  no peer could be reached, it could not complete the request, or a check could not run
  4  timeout

meshctl changes nothing, except that `log-level` changes what peers log. It queries a peer's
admin API; only `migrate`, `doctor` and `bug-report` read the Kubernetes API.

Without --server, meshctl tries unix:/run/meshgate/admin.sock, 127.0.0.1:15000 and the demo's peers.
If none responds, it connects to a meshgate pod through `kubectl port-forward`, or for live traffic
through `kubectl exec`. With --context or --kubeconfig it uses kubectl straight away.
If the API server is down, run meshctl on a node with --server 127.0.0.1:15000.";

/// Inspect a running meshgate mesh.
#[derive(Parser)]
#[command(name = "meshctl", version = meshgate_version::description(), after_help = AFTER_HELP)]
pub struct Cli {
    /// The global flags.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand to run.
    #[command(subcommand)]
    pub verb: Verb,
}

/// The subcommands.
#[derive(Subcommand)]
pub enum Verb {
    /// List the routes that a peer serves
    Routes(crate::routes::Args),
    /// List the Gateways and their listeners, and whether every node has bound them
    Gateways(crate::gateways::Args),
    /// List the endpoints of the backends, with their load and ejections
    Endpoints(crate::endpoints::Args),
    /// List the certificates of all peers, starting with the one that expires first
    Certs(crate::certs::Args),
    /// List the policies, their targets, and whether they are in effect
    Policies(crate::policies::Args),
    /// Show one object, with its state and findings
    Describe(crate::describe::Args),
    /// Stream the requests and connections of all nodes as they happen
    Tap(crate::tap::Args),
    /// Show a live table of rate, errors and latency, by route or workload
    Top(crate::top::Args),
    /// Open a read-only web page of routes, traffic, nodes and edits
    Dashboard(crate::dashboard::Args),
    /// Show the status that a request would get, and which route would serve it; or what a finding code means
    Explain(crate::explain::Args),
    /// Compare two configurations by what happens to requests
    Diff(crate::diff::Args),
    /// List the peers with their state, configuration revision and tunnel health
    Peers(crate::listing::Watch),
    /// List the pods of the ambient mesh, whether they are captured, and how much they encrypt
    Mesh(crate::mesh::Args),
    /// Suggest AuthorizationPolicies or EgressPolicies from observed traffic
    Policy(crate::policy::Args),
    /// Verify the leader's signature and check that all peers serve the same configuration
    Verify,
    /// Show the current leader and when it was elected
    Leader,
    /// Wait until an object, or the whole configuration, is live on every reachable peer
    Wait(crate::wait::Args),
    /// List configuration errors and warnings (findings)
    #[command(visible_alias = "check")]
    Analyze(crate::analyze::Args),
    /// Check an installation end to end, and say what to do about each failure
    Doctor(crate::doctor::Args),
    /// Write an archive of the installation's state and logs, without keys or passwords
    BugReport(crate::bug_report::Args),
    /// Report what a move from ingress-nginx or to the Gateway API takes, and write the manifests for it
    Migrate(crate::migrate::Args),
    /// Show the peers' log level, or change it for a while
    LogLevel(crate::log_level::Args),
    /// Show a summary of one peer
    Status,
    /// Print the versions of meshctl and of the peers
    Version(crate::version::Args),
    /// Print a completion script for bash, zsh or fish
    Completion(crate::completion::Args),
    /// Copy standard input and output to the admin socket; run in a pod by `kubectl exec`
    #[command(hide = true)]
    Relay,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn check_is_analyze() {
        assert!(matches!(Cli::parse_from(["meshctl", "check"]).verb, Verb::Analyze(_)));
    }
}
