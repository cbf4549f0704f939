//! Measures a mesh of one size: first edits timed by requests, then edits timed by `Wait`.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, ensure};

use crate::admin::{Admin, all_live, listener};
use crate::fleet::{Fleet, Node};
use crate::manifests::{self, PROBE_FILE, probe};
use crate::options::Options;
use crate::poll::{PollResult, Poller};
use crate::statistics::Samples;
use meshgate_bench::folder::Folder;
use meshgate_bench::process::{cpu_ms, resident_mib};
use meshgate_bench::random::Random;

/// How long the peers' idle CPU use is measured.
const IDLE: Duration = Duration::from_secs(2);
/// Number of faults that are printed. All are counted.
const SHOWN: usize = 5;

/// The measurements of one peer.
#[derive(Debug, Default)]
pub struct PeerOutcome {
    /// Its node.
    pub node: String,
    /// Whether it was the leader.
    pub leads: bool,
    /// Whether it carries traffic.
    pub serves: bool,
    /// From the edit to the first request that saw it, in milliseconds.
    pub live: Samples,
    /// Resident memory at the end, in MiB.
    pub resident_mib: f64,
    /// CPU time per edit, in milliseconds, including the polling requests and background work.
    pub cpu_ms_per_edit: f64,
    /// CPU time per second without edits, in milliseconds.
    pub idle_cpu_ms_per_second: f64,
    /// Cores used during `--churn`.
    pub churn_cores: Option<f64>,
}

/// The measurements for one number of routes.
#[derive(Debug, Default)]
pub struct Outcome {
    /// HTTPRoutes.
    pub routes: u32,
    /// From the start of the processes until all are ready and have converged, in milliseconds.
    pub start_ms: f64,
    /// From the edit until requests see it on all peers.
    pub live: Samples,
    /// When these edits were made, Unix time in microseconds: to find them in the peers' logs.
    pub edited_at_us: Vec<u64>,
    /// Time between two requests to a peer: the resolution of the above.
    pub request_interval_ms: f64,
    /// The duration that `Wait` reports, from the leader's read to the last acknowledgement.
    pub wait_took: Samples,
    /// From the edit to the response of a `Wait` that is called right after it.
    pub wait_answer: Samples,
    /// The peers.
    pub peers: Vec<PeerOutcome>,
    fault_count: usize,
    shown: Vec<String>,
}

impl Outcome {
    fn fault(&mut self, fault: String) {
        self.fault_count += 1;
        if self.shown.len() < SHOWN {
            self.shown.push(fault);
        }
    }

    /// The number of wrong responses.
    pub fn fault_count(&self) -> usize {
        self.fault_count
    }

    /// Descriptions of the first wrong responses.
    pub fn faults(&self) -> Vec<String> {
        let hidden = self.fault_count - self.shown.len();
        let more = (hidden > 0).then(|| format!("and {hidden} more"));
        self.shown.iter().cloned().chain(more).map(|fault| format!("{} routes: {fault}", self.routes)).collect()
    }
}

/// Runs the measurement with `routes` routes.
///
/// # Errors
/// The mesh does not come up, or an edit is never served.
pub async fn measure(options: &Options, meshgate: &Path, routes: u32, random: &mut Random) -> anyhow::Result<Outcome> {
    // Dropped last: the peers write into it.
    let folder = Folder::create(options.keep)?;
    let nodes = Node::all(options);
    manifests::write(&folder, &nodes, routes, options)?;
    let begun = Instant::now();
    let mut fleet = Fleet::start(meshgate, options.namespaces, &folder, &nodes)?;
    let admins = nodes.iter().map(|node| Admin::new(*node)).collect::<anyhow::Result<Vec<_>>>()?;
    let statuses = all_live(&admins, &mut fleet).await?;
    let mut outcome = Outcome { routes, start_ms: ms(begun.elapsed()), ..Outcome::default() };
    let mut pollers = Vec::new();
    for (status, admin) in statuses.iter().zip(&admins) {
        let (node, leads, serves) = (status.node.clone(), status.is_leader, admin.serves());
        if serves {
            pollers.push(Poller::start(listener(status)?, options.poll_pause())?);
        }
        outcome.peers.push(PeerOutcome { node, leads, serves, ..PeerOutcome::default() });
    }
    let mut bench = Bench { folder: &folder, random, pause: options.pause(), pollers, counter: 0, outcome };
    bench.idle(&fleet.pids()).await?;
    // Churn comes first, so that the later edits prove that all of it was applied.
    if let Some(rate) = options.churn {
        bench.churn((rate, options.churn_seconds), options.services(routes), &fleet.pids()).await?;
    }
    bench.edits(options.edits, &fleet.pids()).await?;
    bench.waits(options.waits(), &admins).await?;
    fleet.all_alive()?;
    Ok(bench.outcome)
}

struct Bench<'a> {
    folder: &'a Folder,
    random: &'a mut Random,
    pause: (u64, u64),
    pollers: Vec<Poller>,
    counter: u64,
    outcome: Outcome,
}

impl Bench<'_> {
    /// Measures the peers' idle CPU use.
    async fn idle(&mut self, pids: &[u32]) -> anyhow::Result<()> {
        // The first request of each connection is not measured.
        for poller in &self.pollers {
            poller.order(0)?;
        }
        self.seen().await?;
        let before = cpu(pids)?;
        tokio::time::sleep(IDLE).await;
        for ((peer, before), after) in self.outcome.peers.iter_mut().zip(before).zip(cpu(pids)?) {
            peer.idle_cpu_ms_per_second = (after - before) / IDLE.as_secs_f64();
        }
        Ok(())
    }

    async fn pause(&mut self) {
        tokio::time::sleep(Duration::from_millis(self.random.between(self.pause.0, self.pause.1))).await;
    }

    async fn seen(&mut self) -> anyhow::Result<Vec<PollResult>> {
        let mut all = Vec::new();
        for poller in &mut self.pollers {
            all.push(poller.seen().await?);
        }
        for fault in all.iter().flat_map(|seen| &seen.faults) {
            self.outcome.fault(fault.clone());
        }
        ensure!(!all.iter().any(|seen| seen.gave_up), "edit {} is not served: {:?}", self.counter, self.outcome.shown);
        Ok(all)
    }

    /// Times edits by polling with requests.
    async fn edits(&mut self, edits: u32, pids: &[u32]) -> anyhow::Result<()> {
        let before = cpu(pids)?;
        let (mut requests, mut polled) = (0, Duration::ZERO);
        for _ in 0..edits {
            self.pause().await;
            self.counter += 1;
            let staged = self.folder.stage(PROBE_FILE, &probe(self.counter))?;
            let begun = Instant::now();
            for poller in &self.pollers {
                poller.order(self.counter)?;
            }
            self.outcome.edited_at_us.push(now_us());
            let renamed = Instant::now();
            staged.rename()?;
            let all = self.seen().await?;
            let mut slowest = Duration::ZERO;
            let serving = self.outcome.peers.iter_mut().filter(|peer| peer.serves);
            for (peer, seen) in serving.zip(&all) {
                let took = seen.at.saturating_duration_since(renamed);
                peer.live.add(ms(took));
                slowest = slowest.max(took);
                requests += seen.requests;
                polled += seen.at.saturating_duration_since(begun);
            }
            self.outcome.live.add(ms(slowest));
        }
        self.outcome.request_interval_ms = ms(polled) / f64::from(requests.max(1));
        let costs = before.into_iter().zip(cpu(pids)?).zip(pids);
        for (peer, ((before, after), pid)) in self.outcome.peers.iter_mut().zip(costs) {
            peer.cpu_ms_per_edit = (after - before) / f64::from(edits);
            peer.resident_mib = resident_mib(*pid)?;
        }
        Ok(())
    }

    /// Times edits with `Wait`, called on each peer in turn. An edit that it reports as live must be served.
    async fn waits(&mut self, waits: u32, admins: &[Admin]) -> anyhow::Result<()> {
        for (_, admin) in (0..waits).zip(admins.iter().cycle()) {
            self.pause().await;
            self.counter += 1;
            let staged = self.folder.stage(PROBE_FILE, &probe(self.counter))?;
            let renamed = Instant::now();
            staged.rename()?;
            let answer = admin.wait().await?;
            let answered = renamed.elapsed();
            for poller in &self.pollers {
                poller.order(self.counter)?;
            }
            let early = self.seen().await?.iter().filter(|seen| seen.requests > 1).count();
            let whole = answer.live as usize == self.pollers.len();
            if answer.result == "live" && whole && early == 0 {
                self.outcome.wait_took.add(answer.took_ms);
                self.outcome.wait_answer.add(ms(answered));
            } else {
                let (result, live) = (answer.result, answer.live);
                self.outcome.fault(format!("Wait returned {result} on {live} peers; {early} did not serve it then"));
            }
        }
        Ok(())
    }

    /// Edits one route after another, `rate` per second.
    async fn churn(&mut self, (rate, seconds): (u32, u32), services: u32, pids: &[u32]) -> anyhow::Result<()> {
        let others = self.outcome.routes.saturating_sub(1).max(1);
        let before = cpu(pids)?;
        let begun = Instant::now();
        for edit in 0..rate * seconds {
            tokio::time::sleep_until((begun + Duration::from_secs(1) * edit / rate).into()).await;
            let index = edit % others;
            let text = manifests::route(index, index % services, edit + 1);
            self.folder.stage(&manifests::route_file(index), &text)?.rename()?;
        }
        let took = ms(begun.elapsed());
        for ((peer, before), after) in self.outcome.peers.iter_mut().zip(before).zip(cpu(pids)?) {
            peer.churn_cores = Some((after - before) / took);
        }
        Ok(())
    }
}

fn cpu(pids: &[u32]) -> anyhow::Result<Vec<f64>> {
    pids.iter().map(|pid| cpu_ms(*pid)).collect::<anyhow::Result<_>>().context("CPU time of the peers")
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}
