//! The command line.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};
use clap::Parser;

/// Measures how long an edited route takes until all peers serve it.
#[derive(Debug, Parser)]
#[command(version, about)]
pub struct Options {
    /// Numbers of HTTPRoutes to measure with.
    #[arg(long, value_delimiter = ',', default_value = "10,5000", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub routes: Vec<u32>,
    /// Number of edits timed by HTTP requests.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub edits: u32,
    /// Number of further edits timed by the admin API's `Wait` (default: same as --edits).
    #[arg(long)]
    pub waits: Option<u32>,
    /// Number of peers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=20))]
    pub peers: u8,
    /// Run the first peer as a reconciler only and the others as gateways only, as on a cluster.
    #[arg(long)]
    pub separate: bool,
    /// Put each peer in its own network namespace, joined by a bridge. Needs root.
    #[arg(long)]
    pub namespaces: bool,
    /// Number of Services, each with one EndpointSlice (default: one per five routes).
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub services: Option<u32>,
    /// Endpoints of each Service (default: one per peer).
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub endpoints: Option<u32>,
    /// First edit this many routes per second, and report the CPU use of each peer.
    #[arg(long, value_name = "EDITS", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub churn: Option<u32>,
    /// Duration of --churn.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    pub churn_seconds: u32,
    /// The meshgate binary (default: the one next to this binary).
    #[arg(long, value_name = "PATH")]
    pub meshgate: Option<PathBuf>,
    /// Write all samples to this file as JSON.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Seed of the pauses between edits (default: from the clock; it is printed).
    #[arg(long)]
    pub seed: Option<u64>,
    /// Shortest pause between two edits, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 20)]
    pub pause_min: u64,
    /// Longest pause between two edits, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 60)]
    pub pause_max: u64,
    /// Pause between two requests to the same peer while an edit is under way, in microseconds.
    #[arg(long, default_value_t = 200)]
    pub poll_us: u64,
    /// Number n of the first peer, which has the address 127.n.0.1. The demo uses 1 to 3.
    #[arg(long, default_value_t = 201, value_parser = clap::value_parser!(u8).range(1..=230))]
    pub first_number: u8,
    /// Give up after this many seconds.
    #[arg(long, default_value_t = 900)]
    pub limit: u64,
    /// Keep the folder with logs and manifests, and print its path.
    #[arg(long)]
    pub keep: bool,
}

impl Options {
    /// Timeout of the whole run.
    pub fn limit(&self) -> Duration {
        Duration::from_secs(self.limit)
    }

    /// The number of Services for this many routes.
    pub fn services(&self, routes: u32) -> u32 {
        self.services.unwrap_or(routes.div_ceil(5)).max(1)
    }

    /// Edits timed by `Wait`.
    pub fn waits(&self) -> u32 {
        self.waits.unwrap_or(self.edits)
    }

    /// Pauses between edits in milliseconds: the shortest and the longest.
    pub fn pause(&self) -> (u64, u64) {
        (self.pause_min, self.pause_max.max(self.pause_min))
    }

    /// Pause between two requests to the same peer.
    pub fn poll_pause(&self) -> Duration {
        Duration::from_micros(self.poll_us)
    }

    /// The given seed, or one taken from the clock.
    pub fn seed(&self) -> u64 {
        let by_clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos().into();
        self.seed.unwrap_or_else(by_clock)
    }

    /// The binary that runs peers.
    ///
    /// # Errors
    /// The binary does not exist.
    pub fn meshgate(&self) -> anyhow::Result<PathBuf> {
        let path = match &self.meshgate {
            Some(path) => path.clone(),
            None => std::env::current_exe().context("cannot locate this binary")?.with_file_name("meshgate"),
        };
        ensure!(
            path.is_file(),
            "{} does not exist: build it (cargo build --profile dist -p meshgate-node) or pass --meshgate PATH",
            path.display()
        );
        // A relative path would be looked up in PATH if it had no slash.
        std::path::absolute(&path).with_context(|| format!("no {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Options::command().debug_assert();
        let options = Options::parse_from(["propagation", "--routes", "10,5000", "--edits", "7", "--seed", "3"]);
        assert_eq!((options.routes.as_slice(), options.waits(), options.seed()), ([10, 5000].as_slice(), 7, 3));
        assert!(Options::try_parse_from(["propagation", "--routes", "0"]).is_err());
    }
}
