//! Defines the scenarios, their cells (a proxy under a workload), and which cells are compared.

use clap::ValueEnum;

use crate::proxies::ProxyKind;

/// Hosts of the two sizes of scenario `routes`.
const FEW_HOSTS: u32 = 10;
pub const MANY_HOSTS: u32 = 10_000;

/// A scenario, as named on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Name {
    /// HTTP/1.1 keep-alive, responses of 128 bytes.
    #[value(name = "h1-128")]
    H1Small,
    /// HTTP/1.1 keep-alive, responses of 10 KiB.
    #[value(name = "h1-10k")]
    H1Large,
    /// TLS 1.3 keep-alive, responses of 128 bytes.
    Tls,
    /// A TLS 1.3 handshake and one request.
    Hs,
    /// HTTP/2 over TLS, 8 connections with 32 streams each.
    H2,
    /// 10,000 hosts against 10.
    Routes,
    /// Two threads against one.
    Threads,
    /// One acceptor thread against one socket per worker.
    Accept,
}

impl Name {
    /// All of them, in the order of measuring.
    pub const ALL: [Name; 8] =
        [Name::H1Small, Name::H1Large, Name::Tls, Name::Hs, Name::H2, Name::Routes, Name::Threads, Name::Accept];

    /// As on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Name::H1Small => "h1-128",
            Name::H1Large => "h1-10k",
            Name::Tls => "tls",
            Name::Hs => "hs",
            Name::H2 => "h2",
            Name::Routes => "routes",
            Name::Threads => "threads",
            Name::Accept => "accept",
        }
    }
}

/// How the load is generated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generator {
    /// The built-in clients, on keep-alive connections.
    KeepAlive,
    /// The built-in clients, with a new connection (and TLS handshake, if any) for each request.
    Handshakes,
    /// `h2load`.
    H2Load,
}

/// A proxy's configuration and the load that it receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Workload {
    /// The load generator.
    pub generator: Generator,
    /// Whether the proxy terminates TLS.
    pub tls: bool,
    /// Size of the response body in bytes.
    pub body: usize,
    /// Worker threads. With more than one, the proxy may also use the load generator's core.
    pub threads: usize,
    /// Number of hosts, each with two path prefixes. 0 means a single catch-all route.
    pub hosts: u32,
    /// Whether one thread accepts for all workers. Applies only to the bare proxy; meshgate always does this.
    pub one_acceptor: bool,
}

/// One proxy under one workload: a row of the result table.
#[derive(Clone, Debug)]
pub struct Cell {
    /// In the table's first column.
    pub label: String,
    /// The proxy.
    pub proxy: ProxyKind,
    /// Its workload.
    pub shape: Workload,
}

/// Two cells whose CPU time per request is compared within each round.
#[derive(Clone, Copy, Debug)]
pub struct Comparison {
    /// Index of the numerator's cell.
    pub cell: usize,
    /// Index of the denominator's cell.
    pub base: usize,
    /// The run fails if the median ratio exceeds this threshold.
    pub bar: Option<f64>,
}

/// A scenario, limited to the proxies that are installed.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Its name.
    pub name: Name,
    /// The cells measured in each round.
    pub cells: Vec<Cell>,
    /// The comparisons to report.
    pub compared: Vec<Comparison>,
    /// A caveat printed below the table.
    pub note: &'static str,
}

impl Scenario {
    /// Builds a scenario for these proxies.
    ///
    /// # Errors
    /// Returns the reason why the scenario must be skipped.
    pub fn new(name: Name, peers: &[ProxyKind]) -> Result<Scenario, &'static str> {
        let mut scenario = Scenario::named(name, peers)?;
        scenario.compare_with_baseline();
        Ok(scenario)
    }

    /// Compares each meshgate cell with the baseline's cell of the same workload, if there is one.
    fn compare_with_baseline(&mut self) {
        for (cell, own) in self.cells.iter().enumerate().filter(|(_, cell)| cell.proxy == ProxyKind::Meshgate) {
            let base =
                self.cells.iter().position(|other| other.proxy == ProxyKind::Baseline && other.shape == own.shape);
            self.compared.extend(base.map(|base| Comparison { cell, base, bar: None }));
        }
    }

    fn named(name: Name, peers: &[ProxyKind]) -> Result<Scenario, &'static str> {
        let plain = Workload {
            generator: Generator::KeepAlive,
            tls: false,
            body: 128,
            threads: 1,
            hosts: 0,
            one_acceptor: false,
        };
        let tls = Workload { tls: true, ..plain };
        let against = |shape, baseline, bar| Ok(Scenario::against(name, shape, peers, baseline, bar));
        match name {
            Name::H1Small => against(plain, ProxyKind::Nginx, Some(1.25)),
            Name::H1Large => against(Workload { body: 10 * 1024, ..plain }, ProxyKind::Nginx, Some(1.25)),
            Name::Tls => against(tls, ProxyKind::Nginx, Some(1.1)),
            Name::Hs => {
                let mut scenario = Scenario::against(
                    name,
                    Workload { generator: Generator::Handshakes, ..tls },
                    peers,
                    ProxyKind::Nginx,
                    None,
                );
                scenario.note = "the clients' handshakes limit the rate, so CPU time includes some idle wake-ups";
                Ok(scenario)
            }
            Name::H2 if !crate::h2load::is_installed() => Err("no h2load: apt-get install nghttp2-client (as root)"),
            Name::H2 => against(Workload { generator: Generator::H2Load, ..tls }, ProxyKind::Haproxy, Some(1.4)),
            Name::Routes => Ok(Scenario::routes(plain, peers)),
            Name::Threads => Ok(Scenario::threads(plain, peers)),
            Name::Accept if !peers.contains(&ProxyKind::Control) => {
                Err("it needs the bare proxy: add control to --peers")
            }
            Name::Accept => Ok(Scenario::accept(plain)),
        }
    }

    /// Runs all proxies under one workload and compares each with the proxy `baseline`.
    fn against(name: Name, shape: Workload, peers: &[ProxyKind], baseline: ProxyKind, bar: Option<f64>) -> Scenario {
        let cell = |peer: &ProxyKind| Cell { label: peer.as_str().to_owned(), proxy: *peer, shape };
        let cells: Vec<Cell> = peers.iter().map(cell).collect();
        let base = peers.iter().position(|peer| *peer == baseline);
        let compared = base.map_or(Vec::new(), |base| {
            let others = (0..cells.len()).filter(|index| *index != base);
            others
                .map(|cell| Comparison { cell, base, bar: bar.filter(|_| peers[cell] == ProxyKind::Meshgate) })
                .collect()
        });
        Scenario { name, cells, compared, note: "" }
    }

    fn routes(shape: Workload, peers: &[ProxyKind]) -> Scenario {
        let (mut cells, mut compared) = (Vec::new(), Vec::new());
        for peer in peers.iter().filter(|peer| peer.has_routes()) {
            for hosts in [FEW_HOSTS, MANY_HOSTS] {
                let label = format!("{} {hosts}", peer.as_str());
                cells.push(Cell { label, proxy: *peer, shape: Workload { hosts, ..shape } });
            }
            compared.push(Comparison { cell: cells.len() - 1, base: cells.len() - 2, bar: None });
        }
        Scenario { name: Name::Routes, cells, compared, note: "" }
    }

    fn threads(shape: Workload, peers: &[ProxyKind]) -> Scenario {
        let (mut cells, mut compared) = (Vec::new(), Vec::new());
        for peer in peers.iter().filter(|peer| matches!(peer, ProxyKind::Meshgate | ProxyKind::Baseline)) {
            for threads in [1, 2] {
                let label = format!("{} x{threads}", peer.as_str());
                cells.push(Cell { label, proxy: *peer, shape: Workload { threads, ..shape } });
            }
            compared.push(Comparison { cell: cells.len() - 1, base: cells.len() - 2, bar: None });
        }
        let note = "the second thread shares its core with the load generator and the backend, \
                so compare CPU per request, not req/s";
        Scenario { name: Name::Threads, cells, compared, note }
    }

    /// Uses the bare proxy, because meshgate has no such option: its single acceptor is part of how it closes and hands
    /// over sockets.
    fn accept(shape: Workload) -> Scenario {
        let cell = |one_acceptor, asks, label: &str| Cell {
            label: label.to_owned(),
            proxy: ProxyKind::Control,
            shape: Workload { threads: 2, one_acceptor, generator: asks, ..shape },
        };
        let cells = vec![
            cell(false, Generator::Handshakes, "socket per thread, connection per request"),
            cell(true, Generator::Handshakes, "one acceptor, connection per request"),
            cell(false, Generator::KeepAlive, "socket per thread, keep-alive"),
            cell(true, Generator::KeepAlive, "one acceptor, keep-alive"),
        ];
        let compared = [1, 3].map(|cell| Comparison { cell, base: cell - 1, bar: None }).to_vec();
        Scenario { name: Name::Accept, cells, compared, note: "" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_apply_to_meshgate_against_an_installed_proxy() {
        let all = [ProxyKind::Meshgate, ProxyKind::Nginx, ProxyKind::Haproxy, ProxyKind::Control];
        let bars = |name, peers: &[ProxyKind]| -> Vec<(String, String, f64)> {
            let scenario = Scenario::new(name, peers).unwrap();
            let label = |index: usize| scenario.cells[index].label.clone();
            let barred = scenario.compared.iter().filter_map(|one| Some((label(one.cell), label(one.base), one.bar?)));
            barred.collect()
        };
        assert_eq!(bars(Name::H1Small, &all), [("meshgate".to_owned(), "nginx".to_owned(), 1.25)]);
        assert_eq!(bars(Name::Tls, &all[..1]), []);
        assert_eq!(bars(Name::Routes, &all), []);
        assert_eq!(Scenario::new(Name::H1Small, &all).unwrap().compared.len(), 3);
        assert_eq!(Scenario::new(Name::Accept, &all).unwrap().compared.len(), 2);
        assert!(Scenario::new(Name::Accept, &all[..3]).is_err());
    }

    #[test]
    fn a_baseline_is_paired_with_meshgate_under_the_same_workload() {
        let pairs = |name| -> Vec<String> {
            let Scenario { cells, compared, .. } =
                Scenario::new(name, &[ProxyKind::Meshgate, ProxyKind::Baseline]).unwrap();
            compared.iter().map(|one| format!("{} / {}", cells[one.cell].label, cells[one.base].label)).collect()
        };
        assert_eq!(pairs(Name::Tls), ["meshgate / baseline"]);
        assert_eq!(pairs(Name::Routes)[2..], ["meshgate 10 / baseline 10", "meshgate 10000 / baseline 10000"]);
        assert_eq!(pairs(Name::Threads)[2..], ["meshgate x1 / baseline x1", "meshgate x2 / baseline x2"]);
    }
}
