//! Measures the CPU time per request of meshgate, nginx, haproxy and a bare hyper proxy. The proxies take turns at
//! saturation on the same core and are compared within each round. See `bench/README.md`.

mod backend;
mod h2load;
mod load;
mod manifests;
mod measure;
mod options;
mod proxies;
mod report;
mod scenario;

use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Parser;
use meshgate_bench::process::{machine, pin};
use tokio::signal::unix::{SignalKind, signal};

use crate::measure::Bench;
use crate::options::Options;
use crate::report::Results;
use crate::scenario::{Cell, Scenario};

fn main() -> ExitCode {
    let options = Options::parse();
    match start(&options) {
        Ok(failures) if failures.is_empty() => ExitCode::SUCCESS,
        Ok(failures) => {
            eprintln!("bench/run: failed:\n  {}", failures.join("\n  "));
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("bench/run: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the benchmark on this thread. A signal or timeout drops it, which stops the proxies and removes their folders.
fn start(options: &Options) -> anyhow::Result<Vec<String>> {
    pin(&[options.load_core])?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            done = tokio::time::timeout(options.limit(), run(options)) => {
                done.with_context(|| format!("timed out after {:?}", options.limit()))?
            }
            _ = tokio::signal::ctrl_c() => bail!("interrupted"),
            _ = terminate.recv() => bail!("terminated"),
        }
    })
}

async fn run(options: &Options) -> anyhow::Result<Vec<String>> {
    let (present, absent) = proxies::find(options)?;
    let mut results = Results::new(options, proxies::versions(&present), absent);
    println!("{}\n{}", machine(), results.heading());
    let bench = Bench::new(options, present)?;
    for &name in options.scenarios() {
        match Scenario::new(name, &bench.peers()) {
            Ok(scenario) => measure_all(&bench, &scenario, options, &mut results).await?,
            Err(reason) => println!("\n{}: skipped: {reason}", name.as_str()),
        }
    }
    Ok(results.failures())
}

/// Runs all rounds of a scenario, reversing the order of the proxies every second round.
async fn measure_all(
    bench: &Bench,
    scenario: &Scenario,
    options: &Options,
    results: &mut Results,
) -> anyhow::Result<()> {
    results.begin(scenario);
    for round in 0..options.rounds() {
        let mut order: Vec<usize> = (0..scenario.cells.len()).collect();
        if round % 2 == 1 {
            order.reverse();
        }
        let named = format!("{}, round {}", scenario.name.as_str(), round + 1);
        let cells: Vec<&Cell> = order.iter().map(|index| &scenario.cells[*index]).collect();
        let samples = bench.measure(&cells).await.with_context(|| named.clone())?;
        for ((index, cell), sample) in order.into_iter().zip(cells).zip(samples) {
            eprintln!("{named}: {}: {}", cell.label, sample.text());
            results.add(index, sample);
        }
        results.write()?;
    }
    println!("{}", results.table());
    Ok(())
}
