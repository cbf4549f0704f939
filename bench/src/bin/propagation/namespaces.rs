//! Gives each peer its own network namespace, joined by a bridge in this program's namespace. Traffic then crosses
//! links with queues and frames instead of the loopback device. The addresses stay 127.n.*, routed to the link.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use meshgate_bench::child::Running;

/// Environment variable that marks the re-executed process.
const INSIDE: &str = "PROPAGATION_INSIDE";
/// Joins the peers' links.
const BRIDGE: &str = "mesh";
/// Number in this program's own address: no peer has it.
const OWN: u8 = 250;
/// Timeout for a child to enter its namespace.
const ENTERS: Duration = Duration::from_secs(5);

/// Re-executes this program in a new network namespace, where this function returns. The namespace disappears with its
/// last process.
///
/// # Errors
/// Not root, or a tool is missing.
pub fn enter() -> anyhow::Result<()> {
    if std::env::var_os(INSIDE).is_some() {
        return shell(None, &format!("ip link add {BRIDGE} type bridge\n{}", addresses(OWN, BRIDGE)));
    }
    ensure!(rustix::process::geteuid().is_root(), "--namespaces makes network namespaces: run it as root");
    let program = std::env::current_exe().context("cannot locate this binary")?;
    let mut command = Command::new("unshare");
    command.args(["--net", "--"]).arg(program).args(std::env::args_os().skip(1)).env(INSIDE, "1");
    Err(command.exec()).context("cannot run unshare (util-linux)")
}

/// Wraps a program so that it starts in its own namespace, once [`join`] has connected that.
pub fn command(program: &Path) -> Command {
    let mut command = Command::new("unshare");
    // The rest of its input stays the program's.
    command.args(["--net", "--", "sh", "-c", "read -r _ && exec \"$0\" \"$@\""]).arg(program);
    command
}

/// Connects the namespace of peer `number` and lets the program start.
///
/// # Errors
/// The kernel refuses, or `ip` or `nsenter` is missing.
pub fn join(number: u8, process: &mut Running) -> anyhow::Result<()> {
    let pid = process.pid();
    let namespace = |of: &str| std::fs::read_link(format!("/proc/{of}/ns/net"));
    let (own, begun) = (namespace("self")?, Instant::now());
    while namespace(&pid.to_string())? == own {
        process.is_alive()?;
        ensure!(begun.elapsed() < ENTERS, "unshare did not enter a new namespace in time");
        std::thread::sleep(Duration::from_millis(1));
    }
    let link = format!("peer{number}");
    shell(
        None,
        &format!("ip link add {link} type veth peer name eth0 netns {pid}\nip link set {link} master {BRIDGE} up"),
    )?;
    shell(Some(pid), &addresses(number, "eth0"))?;
    process.say("go on")
}

/// Commands that assign the addresses of node `number` and route all others over `link`.
fn addresses(number: u8, link: &str) -> String {
    format!(
        "ip link set lo up
echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet
ip route del local 127.0.0.0/8 dev lo table local
ip route add local 127.0.0.0/16 dev lo table local
ip route add local 127.{number}.0.0/16 dev lo table local
ip link set {link} up
ip route add 127.0.0.0/8 dev {link} src 127.{number}.0.1"
    )
}

/// Runs commands, in the namespace of a process if one is given.
fn shell(within: Option<u32>, commands: &str) -> anyhow::Result<()> {
    let mut command = Command::new(if within.is_some() { "nsenter" } else { "sh" });
    if let Some(pid) = within {
        command.args(["--target", &pid.to_string(), "--net", "--", "sh"]);
    }
    let output = command.args(["-ec", commands]).output().context("cannot run sh or nsenter (util-linux)")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "network namespaces can't be connected: {}", said.trim());
    Ok(())
}
