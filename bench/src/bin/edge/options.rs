//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use clap::builder::ArgPredicate;

use crate::proxies::ProxyKind;
use crate::scenario::Name;

/// Rounds of a quick run.
const QUICK_ROUNDS: usize = 3;

/// Compares meshgate's CPU time per request with that of nginx, haproxy or another meshgate binary.
#[derive(Debug, Parser)]
#[command(name = "bench/run", version, about)]
pub struct Options {
    /// Rounds per scenario (default: 5; with --quick: 3).
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1000))]
    rounds: Option<u16>,
    /// Scenarios to run (default: all; with --quick: h1-128 and tls).
    #[arg(long, value_delimiter = ',', value_enum)]
    scenario: Vec<Name>,
    /// Proxies to compare meshgate with (with --baseline, the default is none).
    #[arg(long, value_delimiter = ',', value_enum, default_value = "nginx,haproxy,control")]
    #[arg(default_value_if("baseline", ArgPredicate::IsPresent, "meshgate"))]
    pub peers: Vec<ProxyKind>,
    /// Run a few rounds of the most important scenarios.
    #[arg(long)]
    quick: bool,
    /// Write all samples to this file after every round.
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// The meshgate binary (default: the one next to this binary).
    #[arg(long, value_name = "PATH")]
    pub meshgate: Option<PathBuf>,
    /// A second meshgate binary to measure in the same rounds. Reports the ratio meshgate / baseline.
    #[arg(long, value_name = "FILE")]
    pub baseline: Option<PathBuf>,
    /// Core for the proxies.
    #[arg(long, value_name = "CORE", default_value_t = 0)]
    pub proxy_core: usize,
    /// Core for the load generator and the backend.
    #[arg(long, value_name = "CORE", default_value_t = 1)]
    pub load_core: usize,
    /// First node number n. meshgate uses the addresses 127.n.0.1 and 127.n.1.1, and further instances count up.
    #[arg(long, default_value_t = 240, value_parser = clap::value_parser!(u8).range(4..=254))]
    pub number: u8,
    /// Give up after this many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
    limit: u64,
}

impl Options {
    /// Rounds of each scenario.
    pub fn rounds(&self) -> usize {
        self.rounds.map_or(if self.quick { QUICK_ROUNDS } else { 5 }, usize::from)
    }

    /// Scenarios in the order in which they are named.
    pub fn scenarios(&self) -> &[Name] {
        match (self.scenario.as_slice(), self.quick) {
            ([], true) => &[Name::H1Small, Name::Tls],
            ([], false) => &Name::ALL,
            (named, _) => named,
        }
    }

    /// Timeout of the whole run.
    pub fn limit(&self) -> Duration {
        Duration::from_secs(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_sound() {
        Options::command().debug_assert();
        let quick = Options::parse_from(["run", "--quick"]);
        assert_eq!((quick.rounds(), quick.scenarios()), (3, [Name::H1Small, Name::Tls].as_slice()));
        let named = Options::parse_from(["run", "--scenario", "h1-128,routes", "--rounds", "2", "--peers", "nginx"]);
        assert_eq!((named.rounds(), named.scenarios()), (2, [Name::H1Small, Name::Routes].as_slice()));
        assert_eq!(named.peers, [ProxyKind::Nginx]);
        assert_eq!(Options::parse_from(["run"]).scenarios(), Name::ALL);
    }

    #[test]
    fn a_baseline_replaces_the_default_proxies() {
        assert_eq!(Options::parse_from(["run"]).peers, [ProxyKind::Nginx, ProxyKind::Haproxy, ProxyKind::Control]);
        assert_eq!(Options::parse_from(["run", "--baseline", "old"]).peers, [ProxyKind::Meshgate]);
        assert_eq!(Options::parse_from(["run", "--baseline", "old", "--peers", "nginx"]).peers, [ProxyKind::Nginx]);
    }
}
