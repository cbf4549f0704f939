//! The command line and its subcommands. Each subcommand defines its own flags in its own file.

use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

const AFTER_HELP: &str = "\
Exit codes:
  0  success
  1  a problem was found (rejected, divergent, not found, ...)
  2  usage error
  3  no peer could be reached, or it could not complete the request
  4  timeout

meshctl is read-only. It queries a peer's admin API, not the Kubernetes API server.

Without --server, meshctl uses unix:/run/meshgate/admin.sock if that socket exists, and otherwise
tries 127.0.0.1:15000 and the demo's peers. If none responds, it connects to a meshgate pod through
`kubectl port-forward`. With --context or --kubeconfig it uses kubectl straight away.
If the API server is down, run meshctl on a node with --server 127.0.0.1:15000.";

/// Inspect a running meshgate mesh.
#[derive(Parser)]
#[command(name = "meshctl", version, after_help = AFTER_HELP, disable_help_subcommand = true)]
pub struct Cli {
    /// The global flags.
    #[command(flatten)]
    pub global: Global,
    /// The subcommand to run.
    #[command(subcommand)]
    pub verb: Verb,
}

/// Flags that every subcommand accepts.
#[derive(Args)]
pub struct Global {
    /// Admin address of a peer, as host:port or unix:PATH; several are tried in turn until one responds
    #[arg(long = "server", value_name = "ADDR", env = "MESHCTL_SERVER", value_delimiter = ',', global = true)]
    pub servers: Vec<String>,
    /// Kubeconfig context to use for `kubectl port-forward`
    #[arg(long, value_name = "NAME", global = true, conflicts_with = "servers")]
    pub context: Option<String>,
    /// Kubeconfig file to use for `kubectl port-forward`
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "servers")]
    pub kubeconfig: Option<String>,
    /// Namespace that meshgate runs in
    #[arg(long, value_name = "NAMESPACE", default_value = "meshgate-system", global = true)]
    pub system_namespace: String,
    /// Timeout for connecting to a peer [default: 3s]; for `wait`, the total time to wait [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, global = true)]
    pub timeout: Option<Duration>,
    /// Output format
    #[arg(short = 'o', long = "output", value_enum, default_value_t = Format::Table, global = true)]
    pub format: Format,
    /// Do not print table headers
    #[arg(long, global = true)]
    pub no_headers: bool,
    /// When to use colors
    #[arg(long, value_enum, default_value_t = Color::Auto, global = true)]
    pub color: Color,
}

/// The subcommands.
#[derive(Subcommand)]
pub enum Verb {
    /// List the routes that a peer serves
    Routes(crate::routes::Args),
    /// Show which route would serve a request, and why the others would not
    Explain(crate::explain::Args),
    /// List the peers with their state, configuration revision and tunnel health
    Peers,
    /// Verify the leader's signature and check that all peers serve the same configuration
    Verify,
    /// Show the current leader and when it was elected
    Leader,
    /// Wait until an object, or the whole configuration, is live on every peer
    Wait(crate::wait::Args),
    /// List configuration errors and warnings (findings)
    #[command(visible_alias = "check")]
    Analyze(crate::analyze::Args),
    /// Show a summary of one peer
    Status,
    /// Print the versions of meshctl and of the peers
    Version(crate::version::Args),
}

/// Output formats, as in kubectl.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Aligned columns
    Table,
    /// Aligned columns, with additional detail
    Wide,
    /// One JSON document; fields are added, never renamed or removed
    Json,
    /// The same document as YAML
    Yaml,
    /// Object names only, as kind/namespace/name, one per line
    Name,
}

/// When to use colors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// Parses durations such as `30s`, `1m30s` and `500ms`.
fn parse_duration(text: &str) -> Result<Duration, String> {
    let help = || format!("`{text}` is not a duration; try 30s, 500ms or 1m30s");
    let duration: jiff::SignedDuration = text.parse().map_err(|_| help())?;
    Duration::try_from(duration).map_err(|_| help())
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

    #[test]
    fn durations() {
        assert_eq!(parse_duration("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert!(parse_duration("-1s").is_err());
        assert!(parse_duration("soon").is_err());
    }
}
