//! The watchdog ends a real process when one of its runtimes stalls, but not one that resumes after SIGSTOP.
#![cfg(debug_assertions)] // Release builds cannot simulate a stall.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::thread;
use std::time::{Duration, Instant};

use meshgate_runtime::watchdog::EXIT_STALLED;
use meshgate_testkit::cpu::reserve_cores;
use meshgate_testkit::peer::{self, Running};
use rustix::process::Signal;

use crate::support::MESHGATE;

/// From the standstill to the end.
const BOUND: Duration = Duration::from_secs(6);
const FIRST_NUMBER: u8 = 190;

fn start(folder: &Path, number: u8, stall: &str) -> Running {
    peer::reserve(number);
    std::fs::create_dir_all(folder.join("source")).unwrap();
    let config = folder.join("config.yaml");
    std::fs::write(&config, peer::directory_config(folder, number, "state")).unwrap();
    let mut command = peer::command(&[], MESHGATE, &config);
    Running::start(command.env("MESHGATE_STALL", stall).env("RUST_LOG", "info"), Stdio::piped())
}

/// Starts a process that is to stall. Returns its exit code, its log, and how long it took.
fn stalled(number: u8, runtime: &str) -> (Option<i32>, String, Duration) {
    let folder = tempfile::tempdir().unwrap();
    let mut child = start(folder.path(), number, runtime);
    let (mut log, mut since) = (String::new(), None);
    for line in BufReader::new(child.take_log()).lines() {
        let line = line.unwrap();
        log.extend([line.as_str(), "\n"]);
        if line.contains("on purpose") {
            since = Some(Instant::now());
        }
    }
    // Its log ends when it does.
    let took = since.unwrap_or_else(|| panic!("{runtime} did not stall: {log}")).elapsed();
    (child.wait().code(), log, took)
}

#[test]
fn a_runtime_that_stands_still_ends_the_process() {
    let _cores = reserve_cores(2);
    let runtimes = ["control", "tunnel", "gossip", "admin", "edge-0", "edge-accept"];
    let numbers = (FIRST_NUMBER + 1..).take(runtimes.len()).inspect(|number| peer::reserve(*number));
    let threads: Vec<_> =
        numbers.zip(runtimes).map(|(number, runtime)| thread::spawn(move || stalled(number, runtime))).collect();
    for (runtime, thread) in runtimes.into_iter().zip(threads) {
        let (code, log, took) = thread.join().unwrap();
        assert_eq!(code, Some(EXIT_STALLED), "{runtime}: {log}");
        assert!(log.contains(&format!("runtime {runtime} has stalled")), "{log}");
        assert!(took <= BOUND, "{runtime}: {took:?}");
    }
}

#[test]
fn a_process_that_was_stopped_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let mut child = start(folder.path(), FIRST_NUMBER, "");
    let mut log = BufReader::new(child.take_log()).lines();
    while !log.next().unwrap().unwrap().contains("started in") {}
    child.signal(Signal::STOP);
    // What is tested is that this time does not count.
    thread::sleep(BOUND);
    child.signal(Signal::CONT);
    thread::sleep(Duration::from_secs(1));
    assert_eq!(child.exit_status(), None);
    child.signal(Signal::TERM);
    for line in log {
        assert!(!line.as_ref().unwrap().contains("has stalled"), "{line:?}");
    }
    assert_eq!(child.wait().code(), Some(0));
}
