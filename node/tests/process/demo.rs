//! The demo with the user's own folder.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::peer::{declare, redirect};
use crate::support::eventually;

/// Interrupts the demo when dropped, so that it stops its peers.
struct Demo(std::process::Child);

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0), Signal::INT);
        let _ = self.0.wait();
    }
}

#[test]
#[ignore = "needs root, for a network namespace: the demo has fixed addresses"]
fn background_traffic_reaches_the_backends() {
    let folder = tempfile::tempdir().unwrap();
    let screen = folder.path().join("screen.log");
    // Only a terminal shows the counters, and `script` provides one.
    let mut command = Command::new("unshare");
    let run = format!("ip link set lo up && exec '{}' demo --traffic", env!("CARGO_BIN_EXE_meshgate"));
    command.args(["--net", "script", "--quiet", "--command", &run, "/dev/null"]).stdin(Stdio::piped());
    let _demo = Demo(command.stdout(File::create(&screen).unwrap()).spawn().unwrap());
    eventually(folder.path(), "the backends count requests", || {
        let text = fs::read_to_string(&screen).unwrap();
        let counts = text.split("echo backends served ").filter_map(|rest| rest.split(' ').next()?.parse::<u32>().ok());
        counts.max() > Some(20)
    });
}

#[test]
#[ignore = "needs root, for a network namespace: the demo has fixed addresses"]
fn the_screen_follows_the_folder() {
    let folder = tempfile::tempdir().unwrap();
    declare(folder.path(), "", &[]);
    let screen = folder.path().join("screen.log");
    let mut command = Command::new("unshare");
    command.args(["--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh", env!("CARGO_BIN_EXE_meshgate")]);
    command.args(["demo", "--dir"]).arg(folder.path().join("source"));
    let _demo = Demo(command.stdout(File::create(&screen).unwrap()).spawn().unwrap());
    let shows = |text: &str| fs::read_to_string(&screen).unwrap().contains(text);
    eventually(folder.path(), "the first route is shown", || shows("default/redirect"));

    declare(folder.path(), "{name: more, port: 18081, protocol: HTTP}", &[redirect("later")]);
    eventually(folder.path(), "the new route and port are shown", || shows("default/later") && shows(":18081"));
}
