//! Runs one round: starts fresh proxies, then saturates them in turn and samples their CPU time.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use meshgate_bench::certificate::Certificate;
use meshgate_bench::child::Running;
use meshgate_bench::folder::Folder;
use meshgate_bench::process::{pin, resident_mib_of_all, run_ns};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::backend::Backend;
use crate::load::{Load, Plan};
use crate::options::Options;
use crate::proxies::{InstalledProxy, ProxyKind, Setup};
use crate::scenario::{Cell, Generator};
use crate::{backend, h2load};

/// Warm-up before the first measurement.
const WARM_UP: Duration = Duration::from_millis(400);
/// With many hosts, warm-up continues for this many requests per host, so that all but one in 20,000 rules have been
/// hit however slow the machine is. The cost of a rule's first request is not measured.
const WARM_UP_EACH: u64 = 20;
/// Upper bound of the warm-up.
const WARM_UP_LIMIT: Duration = Duration::from_secs(15);
/// Measurement slices per proxy in a round.
const SLICES: u32 = 8;
/// Ramp-up before each slice.
const RAMP: Duration = Duration::from_millis(20);
/// Length of a slice.
const SLICE: Duration = Duration::from_millis(200);
/// Length of the single slice when `h2load` generates the load.
const WINDOW: Duration = Duration::from_millis(1400);
/// Extra run time for `h2load`, whose clock is not synchronized with the window.
const RUN_OUT: Duration = Duration::from_millis(200);
/// Timeout for a proxy to start serving, which may include loading 10,000 routes.
const START: Duration = Duration::from_secs(60);
/// Pause after the first response, for startup work such as disk writes and the first election.
const SETTLE: Duration = Duration::from_millis(500);
/// The same with many hosts. A `--baseline` binary may also move its heap to huge pages in its first 3 s.
const SETTLE_HOSTS: Duration = Duration::from_millis(3000);
/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A proxy that uses less than this share of its core was waiting for the load generator.
const BUSY: f64 = 0.9;

/// The measurements of one cell in one round.
#[derive(Clone, Debug)]
pub struct Sample {
    /// CPU time per request, in microseconds.
    pub us: f64,
    /// Requests per second.
    pub rate: f64,
    /// Resident memory under load, in MiB.
    pub resident_mib: f64,
    /// The proxy's CPU time as a share of the time available to its threads.
    pub busy: f64,
    /// CPU time of load and backend as a share of their core.
    pub load_busy: f64,
    /// Backend connections opened per 1,000 requests.
    pub dials: f64,
    /// Requests that failed, and why the first did.
    pub errors: (u64, String),
}

impl Sample {
    /// Whether the load generator, not the proxy, limited the rate.
    pub fn is_limited(&self) -> bool {
        self.busy < BUSY
    }

    /// Formats the sample as one line.
    pub fn text(&self) -> String {
        let Sample { us, rate, resident_mib, busy, load_busy, dials, errors } = self;
        let limited = if self.is_limited() { ", generator-limited" } else { "" };
        let errors = if errors.0 > 0 { format!(", {} ERRORS: {}", errors.0, errors.1) } else { String::new() };
        let (busy, load_busy) = (busy * 100.0, load_busy * 100.0);
        format!(
            "{us:.2} us, {rate:.0}/s, {resident_mib:.0} MiB, busy {busy:.0} %, load {load_busy:.0} %, {dials:.1} dials/k{limited}{errors}"
        )
    }

    /// Formats the sample as JSON.
    pub fn json(&self) -> Value {
        json!({
            "us": self.us, "rate": self.rate, "resident_mib": self.resident_mib, "busy": self.busy,
            "load_busy": self.load_busy, "dials_per_1000": self.dials, "generator_limited": self.is_limited(), "errors": self.errors.0,
        })
    }
}

/// The setup that all cells share.
#[derive(Debug)]
pub struct Bench {
    present: Vec<InstalledProxy>,
    backend: Backend,
    certificate: Certificate,
    cores: [usize; 2],
    number: u8,
}

/// A running proxy and its load.
#[derive(Debug)]
struct RunningProxy {
    /// `None` before the warm-up, and when `h2load` generates the load.
    load: Option<Load>,
    running: Running,
    plan: Arc<Plan>,
    address: SocketAddr,
    folder: Folder,
    spent: Totals,
    errors: (u64, String),
}

/// Totals over all slices. CPU times are in nanoseconds.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    time: Duration,
    peer: u64,
    own: u64,
    responses: u64,
    dials: u64,
}

/// A reading of the CPU and request counters.
#[derive(Debug)]
struct Reading {
    at: Instant,
    peer: u64,
    own: u64,
    responses: u64,
    dials: u64,
}

impl Bench {
    /// Starts the backend and generates the certificate.
    ///
    /// # Errors
    /// Either of them fails.
    pub fn new(options: &Options, present: Vec<InstalledProxy>) -> anyhow::Result<Self> {
        let backend = backend::start(options.load_core)?;
        let cores = [options.proxy_core, options.load_core];
        Ok(Bench { present, backend, certificate: Certificate::new()?, cores, number: options.number })
    }

    /// The proxies that are installed.
    pub fn peers(&self) -> Vec<ProxyKind> {
        self.present.iter().map(|peer| peer.kind).collect()
    }

    /// Measures each cell once. All proxies run throughout, but only one at a time gets load, for [`SLICE`]. A temporary
    /// slowdown of the machine therefore affects all of them alike.
    ///
    /// # Errors
    /// A proxy does not start or does not respond. The error includes the end of its log.
    pub async fn measure(&self, cells: &[&Cell]) -> anyhow::Result<Vec<Sample>> {
        let mut stands = Vec::new();
        for (number, cell) in (self.number..).zip(cells) {
            stands.push(self.start_proxy(cell, number).await.with_context(|| cell.label.clone())?);
        }
        let many = cells.iter().any(|cell| cell.shape.hosts > 0);
        sleep(if many { SETTLE_HOSTS } else { SETTLE }).await;
        for (stand, cell) in stands.iter_mut().zip(cells).filter(|(_, cell)| cell.shape.generator != Generator::H2Load)
        {
            // Connect only now, because proxies close connections that stay idle before their first request.
            let load = stand.load.insert(Load::start(&stand.plan, &self.backend.runtime));
            load.set_running(true);
            let (began, enough) = (Instant::now(), WARM_UP_EACH * u64::from(cell.shape.hosts));
            sleep(WARM_UP).await;
            while load.responses() < enough && began.elapsed() < WARM_UP_LIMIT {
                sleep(WARM_UP).await;
            }
            load.set_running(false);
        }
        for turn in 0..SLICES {
            for stand in &mut stands {
                match &stand.load {
                    Some(load) => {
                        load.set_running(true);
                        sleep(RAMP).await;
                        let before = self.moment(&stand.running, load.responses())?;
                        sleep(SLICE).await;
                        stand.spent.add(&before, &self.moment(&stand.running, load.responses())?);
                        load.set_running(false);
                        stand.errors = load.errors();
                    }
                    // h2load warms up on every start, so it gets one long slice.
                    None if turn == 0 => self.by_h2load(stand).await?,
                    None => {}
                }
            }
        }
        stands.into_iter().zip(cells).map(|(stand, cell)| stand.sample(cell)).collect()
    }

    /// Starts a proxy and waits until it serves.
    async fn start_proxy(&self, cell: &Cell, number: u8) -> anyhow::Result<RunningProxy> {
        let [own, beside] = self.cores;
        let peer = self.present.iter().find(|peer| peer.kind == cell.proxy).context("the proxy is not installed")?;
        let folder = Folder::create(false)?;
        let (backend, certificate, shape) = (self.backend.address, &self.certificate, &cell.shape);
        let setup = Setup { folder: &folder, backend, certificate, shape, number };
        pin(if cell.shape.threads > 1 { &self.cores } else { &self.cores[..1] })?;
        let started = setup.start(peer);
        pin(&[beside])?;
        let (mut running, address) = started.with_context(|| format!("core {own}"))?;
        let plan = Arc::new(Plan::new(address, cell.shape)?);
        ready(&plan, &mut running).await?;
        Ok(RunningProxy {
            load: None,
            running,
            plan,
            address,
            folder,
            spent: Totals::default(),
            errors: Default::default(),
        })
    }

    fn moment(&self, peer: &Running, answers: u64) -> anyhow::Result<Reading> {
        let (own, dials) = (run_ns_of_self()?, self.backend.connections());
        Ok(Reading { at: Instant::now(), peer: run_ns(peer.pid())?, own, responses: answers, dials })
    }

    /// Measures CPU time over our own window and takes the rate from `h2load`, which inherits this thread's core.
    async fn by_h2load(&self, stand: &mut RunningProxy) -> anyhow::Result<()> {
        let log = stand.folder.path("logs/h2load");
        let mut load = h2load::start(stand.address, WARM_UP, WINDOW + RUN_OUT, log)?;
        sleep(WARM_UP + RUN_OUT / 2).await;
        let (before, load_before) = (self.moment(&stand.running, 0)?, run_ns(load.pid())?);
        sleep(WINDOW).await;
        let (mut after, load_after) = (self.moment(&stand.running, 0)?, run_ns(load.pid())?);
        after.own += load_after.saturating_sub(load_before);
        let begun = Instant::now();
        while load.ended()?.is_none() {
            ensure!(begun.elapsed() < START, "h2load did not exit");
            sleep(POLL_INTERVAL).await;
        }
        let (rate, failed) = h2load::parse(&load.output())?;
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a count of requests")]
        let answers = (rate * (after.at - before.at).as_secs_f64()) as u64;
        after.responses = answers;
        stand.spent.add(&before, &after);
        stand.errors = (failed, format!("h2load reports {failed} failed requests"));
        Ok(())
    }
}

impl Totals {
    fn add(&mut self, before: &Reading, after: &Reading) {
        self.time += after.at - before.at;
        self.peer += after.peer.saturating_sub(before.peer);
        self.own += after.own.saturating_sub(before.own);
        self.responses += after.responses.saturating_sub(before.responses);
        self.dials += after.dials.saturating_sub(before.dials);
    }
}

impl RunningProxy {
    #[allow(clippy::cast_precision_loss, reason = "nanoseconds and requests of seconds")]
    fn sample(mut self, cell: &Cell) -> anyhow::Result<Sample> {
        self.running.is_alive()?;
        let (Totals { time, peer, own, responses: answers, dials }, errors) = (self.spent, self.errors);
        ensure!(answers > 0, "{}: no response at all; {} errors: {}", cell.label, errors.0, errors.1);
        let (seconds, peer, own, answers) = (time.as_secs_f64(), peer as f64 / 1e9, own as f64 / 1e9, answers as f64);
        Ok(Sample {
            us: peer * 1e6 / answers,
            rate: answers / seconds,
            resident_mib: resident_mib_of_all(self.running.pid())?,
            busy: peer / seconds / cell.shape.threads as f64,
            load_busy: own / seconds,
            dials: dials as f64 * 1e3 / answers,
            errors,
        })
    }
}

/// Waits until a proxy serves the backend's response. Fails if the proxy exits.
async fn ready(plan: &Plan, running: &mut Running) -> anyhow::Result<()> {
    let begun = Instant::now();
    while let Err(error) = plan.probe().await {
        running.is_alive()?;
        if begun.elapsed() > START {
            bail!("the proxy is not serving after {START:?}: {error:#}; its log:\n{}", running.output());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// CPU time of this process (load generator and backend), without its children.
fn run_ns_of_self() -> anyhow::Result<u64> {
    let mut total = 0;
    for thread in std::fs::read_dir("/proc/self/task").context("cannot read /proc/self/task")?.flatten() {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).unwrap_or_default();
        total += text.split_whitespace().next().and_then(|ns| ns.parse::<u64>().ok()).unwrap_or_default();
    }
    Ok(total)
}
