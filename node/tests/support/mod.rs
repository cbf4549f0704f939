//! Binds the test kit to this package's `meshgate` binary.

#![allow(dead_code, unused_imports, reason = "each test binary uses a part")]

use std::fs;
use std::path::Path;
use std::process::ExitStatus;

pub use meshgate_testkit::http::{connect, exchange, get, pod};
pub use meshgate_testkit::peer::eventually;
use meshgate_testkit::peer::{self, Running};
pub use meshgate_testkit::poll::TIMEOUT;

pub const MESHGATE: &str = env!("CARGO_BIN_EXE_meshgate");

/// A peer in directory mode, killed on drop.
pub struct Process(Running);

impl Process {
    /// Starts node `n<number>` on the folders below `folder`, with `config` as further lines of its configuration.
    pub fn start(folder: &Path, number: u8, config: &str) -> Process {
        Process::start_with(folder, number, config, &[])
    }

    /// Like `start`, with further arguments.
    pub fn start_with(folder: &Path, number: u8, config: &str, arguments: &[&str]) -> Process {
        peer::reserve(number);
        let path = folder.join(format!("{number}.yaml"));
        fs::write(&path, peer::directory_config(folder, number, "state") + config).unwrap();
        let log = peer::shared_log(&folder.join(format!("{number}.log")));
        Process(Running::start(peer::command(&[], MESHGATE, &path).args(arguments), log))
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        self.0.signal(signal);
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.exit_status()
    }

    pub fn kill(self) {
        drop(self);
    }
}
