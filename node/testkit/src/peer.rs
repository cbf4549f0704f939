//! Starts `meshgate` processes.
//!
//! A peer in directory mode has the loopback addresses `127.NUMBER.*.*`, so tests that run in parallel need different
//! node numbers.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::poll::{Poller, TIMEOUT};

/// Reserves a node number for the calling test. Two tests with one number then fail in every run, and not only when
/// they overlap.
pub fn reserve(number: u8) {
    static OWNERS: Mutex<BTreeMap<u8, String>> = Mutex::new(BTreeMap::new());
    let thread = std::thread::current();
    // The test's own thread has its path as its name.
    let Some(test) = thread.name().filter(|name| name.contains("::")) else { return };
    let owner = OWNERS.lock().unwrap().entry(number).or_insert_with(|| test.to_owned()).clone();
    assert_eq!(owner, test, "two tests use node number {number}");
}

/// The configuration of node `n<number>`, with one thread, on the folders `source`, `run` and `<state>` in `folder`.
pub fn directory_config(folder: &Path, number: u8, state: &str) -> String {
    let root = folder.display();
    format!(
        "node: n{number}\nnumber: {number}\nsource: {root}/source\nrun: {root}/run\n\
         state: {root}/{state}\nthreads: 1\n"
    )
}

/// The command for a peer that ends with the test. `wrapper` is empty, or starts `program`, as `prlimit` does.
pub fn command(wrapper: &[&str], program: &str, config: &Path) -> Command {
    let words = [wrapper, &[program, "run", "--with-parent", "--config"]].concat();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).arg(config).stdin(Stdio::piped());
    command
}

/// Opens a log that several processes write.
pub fn shared_log(path: &Path) -> File {
    File::options().create(true).append(true).open(path).unwrap()
}

/// A process that is killed on drop.
pub struct Running(Child);

impl Running {
    /// Starts `command`, with its standard error going to `log`.
    pub fn start(command: &mut Command, log: impl Into<Stdio>) -> Self {
        Running(command.stderr(log).spawn().unwrap())
    }

    /// Takes the log of a process that was started with a pipe for it.
    pub fn take_log(&mut self) -> ChildStderr {
        self.0.stderr.take().unwrap()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    /// `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().unwrap()
    }

    /// Closes the standard input, and waits for the exit.
    pub fn wait(mut self) -> ExitStatus {
        self.0.wait().unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until `condition` is true, and returns how long that took. A failure shows the `.log` files in `folder`.
pub fn eventually(folder: &Path, what: &str, mut condition: impl FnMut() -> bool) -> Duration {
    let poller = Poller::new(TIMEOUT);
    while !condition() {
        poller.pause_blocking(|| format!("{what}\n{}", logs(folder)));
    }
    poller.elapsed()
}

fn logs(folder: &Path) -> String {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let logs = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    logs.map(|path| fs::read_to_string(path).unwrap()).collect::<Vec<_>>().join("\n---\n")
}
