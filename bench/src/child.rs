//! Runs a program under test in its own process group, and stops it on drop.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use std::os::unix::process::CommandExt as _;

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// Time between SIGTERM and SIGKILL.
const STOP: Duration = Duration::from_secs(3);
/// Poll interval while waiting for the process to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Lines from the end of the log that an error includes.
const TAIL_LINES: usize = 12;

/// A running program. Dropping it sends SIGTERM, then SIGKILL to its process group.
#[derive(Debug)]
pub struct Running {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Running {
    /// Starts the program with its output in the file `log`. Its standard input closes when this process exits.
    ///
    /// # Errors
    /// It can't be started.
    pub fn start(name: &str, command: &mut Command, log: PathBuf) -> anyhow::Result<Self> {
        let output = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let child = command
            .stdin(Stdio::piped())
            .stdout(output.try_clone()?)
            .stderr(output)
            // Ctrl-C must reach only the benchmark, which then stops its children.
            .process_group(0)
            .spawn()
            .with_context(|| format!("cannot start {}", command.get_program().display()))?;
        Ok(Running { name: name.to_owned(), child, log })
    }

    /// Process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to its standard input.
    ///
    /// # Errors
    /// The program has closed its input.
    pub fn say(&mut self, line: &str) -> anyhow::Result<()> {
        let input = self.child.stdin.as_mut().with_context(|| format!("{} is shutting down", self.name))?;
        writeln!(input, "{line}").with_context(|| format!("cannot write to the standard input of {}", self.name))
    }

    /// Returns the program's output so far.
    pub fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns `None` while the program runs, then whether it exited successfully.
    ///
    /// # Errors
    /// The exit status cannot be read.
    pub fn ended(&mut self) -> anyhow::Result<Option<bool>> {
        let status = self.child.try_wait().with_context(|| format!("cannot read the exit status of {}", self.name))?;
        Ok(status.map(|status| status.success()))
    }

    /// Checks that the program is still running.
    ///
    /// # Errors
    /// It has exited. The error includes the end of its log.
    pub fn is_alive(&mut self) -> anyhow::Result<()> {
        let Some(status) =
            self.child.try_wait().with_context(|| format!("cannot read the exit status of {}", self.name))?
        else {
            return Ok(());
        };
        let log = self.output();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n");
        bail!("{} exited ({status}); the end of its log:\n{tail}", self.name)
    }

    /// Sends SIGTERM without waiting.
    pub fn terminate(&mut self) {
        // Not reaped yet, so the id can't belong to another process; an error means that it has just ended.
        if let (Ok(None), Some(pid)) = (self.child.try_wait(), self.group()) {
            let _ = kill_process(pid, Signal::TERM);
        }
        drop(self.child.stdin.take());
    }

    fn group(&self) -> Option<Pid> {
        Pid::from_raw(self.child.id().cast_signed())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.terminate();
        let deadline = Instant::now() + STOP;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }
        // Kill the whole group, so that no grandchild survives.
        if let (Ok(None), Some(group)) = (self.child.try_wait(), self.group()) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        // Fails only if the child was already reaped.
        let _ = self.child.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_gone_when_dropped_and_says_why_it_ended() {
        let folder = tempfile::tempdir().unwrap();
        let mut running = Running::start("sleep", Command::new("sleep").arg("60"), folder.path().join("log")).unwrap();
        running.is_alive().unwrap();
        let proc = PathBuf::from(format!("/proc/{}", running.pid()));
        assert!(proc.exists());
        drop(running);
        assert!(!proc.exists());
        let mut failing = Command::new("sh");
        failing.args(["-c", "echo because; exit 3"]);
        let mut running = Running::start("sh", &mut failing, folder.path().join("log")).unwrap();
        let deadline = Instant::now() + STOP;
        while running.ended().unwrap().is_none() {
            assert!(Instant::now() < deadline);
            std::thread::sleep(POLL_INTERVAL);
        }
        let error = running.is_alive().unwrap_err().to_string();
        assert!(error.contains("because"), "{error}");
    }
}
