//! Measures gossip in a large mesh, with the real code on a simulated clock and network. See `bench/README.md`.

#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout, reason = "a benchmark")]

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../tests/replica/gossip/simulation.rs"]
mod simulation;

use std::time::{Duration, Instant};

use meshgate_replica::gossip::LeaderClaim;
use simulation::{Nodes, name, zone};
use tokio::time::sleep;

const TIMEOUT: Duration = Duration::from_secs(180);
/// The share of the nodes that a rollout replaces at a time, and how many such steps are measured.
const ROLLOUT_STEP: usize = 20;
const ROLLOUT_STEPS: usize = 2;
/// The partitions of a larger mesh take too long to simulate.
const MAX_PARTITIONED: usize = 400;

#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() {
    let size = std::env::args().nth(1).and_then(|size| size.parse().ok()).filter(|size| (40..=4000).contains(size));
    let Some(size) = size else {
        eprintln!("usage: gossip MEMBERS, a number from 40 to 4000");
        std::process::exit(2);
    };
    println!("{size} members");
    let mut nodes = Nodes::start(size);
    show("all know all after", nodes.converge(TIMEOUT).await);
    let claim = LeaderClaim { epoch: 1, node: name(3), since_ms: 0 };
    nodes.get(3).cluster.publish(|metadata| metadata.leader = Some(claim.clone()));
    show("all know a new leader", nodes.until("a leader", TIMEOUT, |_, members| members.leader().is_some()).await);
    // chitchat forgets the members that it met at the start.
    sleep(Duration::from_secs(130)).await;
    rates("idle", &nodes, sleep(Duration::from_secs(20))).await;
    rates("constant edits", &nodes, nodes.edit(5)).await;
    nodes.kill(size);
    show("all notice a dead peer", nodes.converge(TIMEOUT).await);
    for batch in nodes.running().chunks(size / ROLLOUT_STEP).take(ROLLOUT_STEPS) {
        batch.iter().for_each(|node| nodes.restart(*node));
        show("5 % replaced, all agree", nodes.converge(TIMEOUT).await);
    }
    let restarts: u64 = nodes.running().into_iter().map(|node| nodes.get(node).cluster.metrics().restarts()).sum();
    println!("  {:<30}{restarts}", "restarts of gossip");
    if size <= MAX_PARTITIONED {
        partition(&nodes, "a zone", |node| zone(node) == 0).await;
        partition(&nodes, "two nodes", |node| node == 10 || node == 13).await;
    }
}

/// It lasts until the two sides have forgotten each other.
async fn partition(nodes: &Nodes, what: &str, is_cut_off: fn(usize) -> bool) {
    nodes.network.drop_if(move |from, to| is_cut_off(from) != is_cut_off(to));
    let (cut_off, others): (Vec<_>, Vec<_>) = nodes.running().into_iter().partition(|node| is_cut_off(*node));
    let side = |node| if is_cut_off(node) { cut_off.len() } else { others.len() };
    let notice = nodes.until("a partition", TIMEOUT, |node, members| members.alive().count() == side(node));
    show(&format!("{what} cut off, all agree"), notice.await);
    nodes.until("forget", TIMEOUT, |node, members| members.all().len() == side(node)).await;
    nodes.network.drop_if(|_, _| false);
    show("healed, all agree", nodes.converge(TIMEOUT).await);
}

fn show(label: &str, time: Duration) {
    println!("  {label:<30}{:.1} s", time.as_secs_f64());
}

/// The process has one thread and never waits, so its real time is its CPU time.
async fn rates(label: &str, nodes: &Nodes, work: impl Future) {
    let (real, simulated) = (Instant::now(), tokio::time::Instant::now());
    let sent = nodes.traffic(work).await;
    let cpu = real.elapsed().as_secs_f64() / simulated.elapsed().as_secs_f64() / nodes.running().len() as f64;
    println!(
        "  {label:<30}a peer sends {:.1} messages/s, {:.2} kB/s, {:.1} % across zones; CPU {:.2} ms/s",
        sent.messages,
        sent.bytes / 1e3,
        100.0 * sent.across_zones / sent.bytes,
        cpu * 1e3
    );
}
