//! The watchdog ends a real process when one of its runtimes stalls, but not one that resumes after SIGSTOP.
#![cfg(debug_assertions)] // Release builds cannot simulate a stall.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use meshgate_runtime::watchdog::EXIT_STALLED;
use rustix::process::{Pid, Signal, kill_process};

/// From the standstill to the end.
const BOUND: Duration = Duration::from_secs(6);
/// No node of this number is anywhere else in the tests.
const FIRST_NUMBER: u8 = 210;

fn start(folder: &Path, number: u8, stall: &str) -> Child {
    let path = |name: &str| folder.join(name).display().to_string();
    std::fs::create_dir_all(folder.join("source")).unwrap();
    let config = serde_json::json!({
        "node": "n", "number": number, "threads": 1,
        "source": path("source"), "run": path("run"), "state": path("state"),
    });
    std::fs::write(folder.join("config.yaml"), config.to_string()).unwrap();
    Command::new(env!("CARGO_BIN_EXE_meshgate"))
        .args(["run", "--with-parent", "--config"])
        .arg(folder.join("config.yaml"))
        .env("MESHGATE_STALL", stall)
        .env("RUST_LOG", "info")
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Starts a process that is to stall; its exit code, what it said then, and how long it took.
fn stalled(number: u8, runtime: &str) -> (Option<i32>, String, Duration) {
    let folder = tempfile::tempdir().unwrap();
    let mut child = start(folder.path(), number, runtime);
    let (mut last, mut since) = (String::new(), None);
    for line in BufReader::new(child.stderr.take().unwrap()).lines() {
        last = line.unwrap();
        if last.contains("on purpose") {
            since = Some(Instant::now());
        }
    }
    // Its log ends when it does.
    let took = since.expect("it stalls").elapsed();
    (child.wait().unwrap().code(), last, took)
}

#[test]
fn a_runtime_that_stands_still_ends_the_process() {
    let runtimes = ["control", "tunnel", "admin", "edge-0", "edge-accept"];
    let numbers = FIRST_NUMBER + 1..;
    let threads: Vec<_> =
        numbers.zip(runtimes).map(|(number, runtime)| thread::spawn(move || stalled(number, runtime))).collect();
    for (runtime, thread) in runtimes.into_iter().zip(threads) {
        let (code, last, took) = thread.join().unwrap();
        assert_eq!(code, Some(EXIT_STALLED), "{runtime}: {last}");
        assert!(last.contains(&format!("runtime {runtime} has stalled")), "{last}");
        assert!(took <= BOUND, "{runtime}: {took:?}");
    }
}

#[test]
fn a_process_that_was_stopped_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let mut child = start(folder.path(), FIRST_NUMBER, "");
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
    while !log.next().unwrap().unwrap().contains("started in") {}
    let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    // What is tested is that this time does not count.
    thread::sleep(BOUND);
    kill_process(pid, Signal::CONT).unwrap();
    thread::sleep(Duration::from_secs(1));
    assert_eq!(child.try_wait().unwrap(), None);
    kill_process(pid, Signal::TERM).unwrap();
    for line in log {
        assert!(!line.as_ref().unwrap().contains("has stalled"), "{line:?}");
    }
    assert_eq!(child.wait().unwrap().code(), Some(0));
}
