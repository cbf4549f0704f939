//! Measures the CPU time of one edit on the leader and on a peer. Prints each stage and the total, next to the
//! cost of a start from scratch.

mod cpu;
mod manifests;
mod shared;
mod stages;
mod whole;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;

use crate::cpu::Line;
use crate::manifests::Size;

/// The allocator that meshgate uses.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures the CPU time of one edit.
#[derive(Debug, Parser)]
struct Options {
    #[command(flatten)]
    size: Size,
    /// Number of edits.
    #[arg(long, default_value_t = 200)]
    edits: u32,
    /// Fail if the median edit costs the leader or a peer more than this.
    #[arg(long, value_name = "MICROSECONDS")]
    limit: Option<u64>,
}

fn main() -> ExitCode {
    match run(&Options::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => {
            eprintln!("edit-cost: an edit costs more than the limit");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("edit-cost: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> anyhow::Result<bool> {
    let Options { size, edits, limit } = *options;
    let Size { routes, services, endpoints, one_host, ingress, .. } = size;
    // Use tmpfs if available, to keep the disk out of the measurement.
    let memory = std::path::Path::new("/dev/shm");
    let folder = if memory.is_dir() { tempfile::tempdir_in(memory)? } else { tempfile::tempdir()? };
    manifests::write(&folder.path().join("manifests"), size)?;
    let hosts = if one_host { "one host" } else { "a host each" };
    let kind = if ingress { "Ingresses with TLS" } else { "routes" };
    println!("{routes} {kind} ({hosts}), {services} Services, {} endpoints; {edits} edits", services * endpoints);
    println!("CPU, microseconds\n");

    let stages = stages::measure(folder.path(), size, edits)?;
    // The stages have freed their state by now, so that does not count towards the totals.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (leader, commits) = runtime.block_on(whole::leader(folder.path(), size, edits))?;
    let peer = runtime.block_on(whole::peer(folder.path(), &commits))?;
    print("LEADER", &stages.leader, &leader);
    print("PEER", &stages.peer, &peer);
    let limit = limit.map_or(Duration::MAX, Duration::from_micros);
    Ok(leader.percentile(50).max(peer.percentile(50)) <= limit)
}

fn print(heading: &str, stages: &[Line], whole: &Line) {
    println!("{heading:<28} {:>10} {:>8} {:>8} {:>8}", "SCRATCH", "P50", "P90", "P99");
    for line in stages.iter().chain([whole]) {
        let edit = [50, 90, 99].map(|percent| line.percentile(percent).as_micros());
        let [p50, p90, p99] = edit;
        println!("{:<28} {:>10} {p50:>8} {p90:>8} {p99:>8}", line.name, line.scratch.as_micros());
    }
    println!();
}
