//! Compares the cost of the QUIC tunnel with HTTP/2 over TLS. The transports take turns carrying the same requests to
//! the same backend, in one process. See `bench/README.md`.

mod backend;
mod transport;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::ensure;
use bytes::Bytes;
use clap::Parser;
use futures_util::future::try_join_all;
use meshgate_bench::process;

use transport::{Nodes, Transport};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures the tunnel between nodes against HTTP/2 over TLS.
#[derive(Parser)]
struct Options {
    /// Number of rounds; each measures every transport once
    #[arg(long, default_value_t = 5, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    rounds: usize,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Concurrent requests
    #[arg(long, default_value_t = 64)]
    streams: usize,
    /// Exit with 1 if the median ratio of CPU time per 1 KiB request, QUIC to HTTP/2 over TLS, exceeds this
    #[arg(long, default_value_t = 0.6)]
    bar: f64,
}

/// The measurements of one transport in one round.
#[derive(Clone, Copy, Debug)]
struct Round {
    /// CPU time of a 1 KiB request and its response, at both ends, in microseconds.
    request_us: f64,
    /// Requests per second.
    rate: f64,
    /// Median latency with one request at a time, in microseconds.
    latency_us: f64,
    /// CPU time of a gigabyte, both ends, in seconds.
    gigabyte_s: f64,
    /// Gigabytes per second on one stream.
    speed: f64,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run(&options))
}

async fn run(options: &Options) -> anyhow::Result<ExitCode> {
    println!("{}", process::machine());
    let nodes = Nodes::start().await?;
    let ways = nodes.transports().await?;
    let mut rounds: Vec<Vec<Round>> = vec![Vec::new(); ways.len()];
    for number in 0..options.rounds {
        let mut order: Vec<usize> = (0..ways.len()).collect();
        if number % 2 == 1 {
            order.reverse();
        }
        for index in order {
            rounds[index].push(round(&ways[index], options).await?);
        }
    }
    println!(
        "{:<20} {:>12} {:>10} {:>12} {:>10} {:>8}",
        "", "CPU/request", "requests/s", "latency p50", "CPU/GB", "GB/s"
    );
    for (way, rounds) in ways.iter().zip(&rounds) {
        let of = |value: fn(&Round) -> f64| median(rounds.iter().map(value).collect());
        println!(
            "{:<20} {:>9.1} us {:>10.0} {:>9.0} us {:>8.2} s {:>8.2}",
            way.name(),
            of(|round| round.request_us),
            of(|round| round.rate),
            of(|round| round.latency_us),
            of(|round| round.gigabyte_s),
            of(|round| round.speed),
        );
    }
    let shares = |way: usize, of: fn(&Round) -> f64| -> Vec<f64> {
        rounds[0].iter().zip(&rounds[way]).map(|(quic, h2)| of(quic) / of(h2)).collect()
    };
    let requests = shares(1, |round| round.request_us);
    let smallest = requests.iter().copied().fold(f64::INFINITY, f64::min);
    let largest = requests.iter().copied().fold(0.0, f64::max);
    let ratio = median(requests);
    println!(
        "QUIC / HTTP/2 over TLS, median CPU: {ratio:.2} [{smallest:.2}-{largest:.2}] per request (threshold {}), {:.2} per GB",
        options.bar,
        median(shares(1, |round| round.gigabyte_s)),
    );
    println!("QUIC / HTTP/2 unshared, median CPU: {:.2} per request", median(shares(2, |round| round.request_us)));
    // Last, because it leaves the tunnel with more connections.
    beside_a_stalled_reader(&nodes, &ways[0], options).await?;
    Ok(if ratio > options.bar { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints the p99 latency of 999 streams, with and without one more stream whose reader has stalled.
async fn beside_a_stalled_reader(nodes: &Nodes, tunnel: &Transport, options: &Options) -> anyhow::Result<()> {
    const OTHERS: usize = 999;
    let (limit, body) = (Duration::from_secs_f64(options.seconds), Bytes::from(vec![7; 1024]));
    requests(tunnel, OTHERS, limit, &body).await?;
    let mut p99_ms = [Vec::new(), Vec::new()];
    for number in 0..options.rounds {
        for stalls in [number % 2 == 0, number % 2 == 1] {
            let _stalled = if stalls { Some(nodes.unread().await?) } else { None };
            let mut took = requests(tunnel, OTHERS, limit, &body).await?;
            took.sort_unstable();
            p99_ms[usize::from(stalls)].push(took[took.len() * 99 / 100].as_secs_f64() * 1e3);
        }
    }
    let [alone, beside] = p99_ms.map(|mut rounds| {
        rounds.sort_by(f64::total_cmp);
        format!("{:.1} ms ({:.1} to {:.1})", rounds[rounds.len() / 2], rounds[0], rounds[rounds.len() - 1])
    });
    println!("p99 of {OTHERS} streams: {alone}; beside a stalled reader {beside}");
    Ok(())
}

async fn round(way: &Transport, options: &Options) -> anyhow::Result<Round> {
    let limit = Duration::from_secs_f64(options.seconds);
    let body = Bytes::from(vec![7; 1024]);
    // Warm up, which also opens the connections.
    requests(way, options.streams, limit / 5, &body).await?;
    let (before, begun) = (process::run_ns(std::process::id())?, Instant::now());
    let answered = requests(way, options.streams, limit, &body).await?.len();
    let (spent, took) = (process::run_ns(std::process::id())? - before, begun.elapsed());
    let mut alone = requests(way, 1, limit / 2, &body).await?;
    alone.sort_unstable();
    let before = process::run_ns(std::process::id())?;
    let (begun, mut bytes) = (Instant::now(), 0);
    while begun.elapsed() < limit {
        bytes += way.request("/bulk", Bytes::new()).await?;
    }
    let (spent_in_bulk, took_in_bulk) = (process::run_ns(std::process::id())? - before, begun.elapsed());
    #[allow(clippy::cast_precision_loss, reason = "counts of a benchmark")]
    Ok(Round {
        request_us: spent as f64 / 1e3 / answered as f64,
        rate: answered as f64 / took.as_secs_f64(),
        latency_us: alone[alone.len() / 2].as_secs_f64() * 1e6,
        gigabyte_s: spent_in_bulk as f64 / bytes as f64,
        speed: bytes as f64 / 1e9 / took_in_bulk.as_secs_f64(),
    })
}

/// Sends requests on `streams` concurrent streams for `limit`. Returns each request's latency.
async fn requests(way: &Transport, streams: usize, limit: Duration, body: &Bytes) -> anyhow::Result<Vec<Duration>> {
    let end = Instant::now() + limit;
    let stream = async || {
        let mut took = Vec::new();
        while took.is_empty() || Instant::now() < end {
            let begun = Instant::now();
            let read = way.request("/echo", body.clone()).await?;
            ensure!(read == body.len() as u64, "{} bytes came back over {}", read, way.name());
            took.push(begun.elapsed());
        }
        anyhow::Ok(took)
    };
    Ok(try_join_all((0..streams).map(|_| stream())).await?.concat())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    (values[(values.len() - 1) / 2] + values[values.len() / 2]) / 2.0
}
