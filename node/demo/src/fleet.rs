//! Supervises the three peer processes: starts, kills, restarts and stops them.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use meshgate_config::base_address;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::layout::Layout;

/// A node of the demo.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// Name, as EndpointSlices write it.
    pub name: &'static str,
    /// Number n: its base address is 127.n.0.1.
    pub number: u8,
}

impl Node {
    /// 127.n.0.1
    pub(crate) fn base(self) -> IpAddr {
        base_address(self.number)
    }

    /// A port on the base address.
    pub(crate) fn at(self, port: u16) -> SocketAddr {
        SocketAddr::new(self.base(), port)
    }
}

/// The nodes of the demo.
pub(crate) const NODES: [Node; 3] =
    [Node { name: "node-a", number: 1 }, Node { name: "node-b", number: 2 }, Node { name: "node-c", number: 3 }];

/// How long requests in flight may continue when the demo stops.
const GRACE: Duration = Duration::from_secs(1);
/// How long a peer may take to exit before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a crashed peer is restarted, so that a crash loop does not use a whole core and the screen can show
/// the crash.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// The length of a supervisor's command queue.
const COMMAND_QUEUE: usize = 4;
/// How much of the end of a log is shown.
const TAIL_BYTES: u64 = 4096;
const TAIL_LINES: usize = 12;

/// A command for a supervisor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeerCommand {
    /// Send SIGKILL. The peer stays down until [`PeerCommand::Start`].
    Kill,
    /// Send SIGTERM. The peer stays down until [`PeerCommand::Start`].
    Terminate,
    /// Restart the peer at once.
    Start,
}

/// A peer's process as its supervisor sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Process {
    /// `None` while the peer is down.
    pub pid: Option<u32>,
    /// When this process, or the last one, was started.
    pub started: Instant,
    /// The number of starts.
    pub starts: u32,
    /// How the last process exited, such as `signal 9` or `exit code 0`.
    pub ended: Option<String>,
}

/// A supervised peer.
#[derive(Debug)]
struct Peer {
    node: Node,
    orders: mpsc::Sender<PeerCommand>,
    process: watch::Receiver<Process>,
}

/// All peers. Their processes stop when this is dropped, and when the demo's process dies.
#[derive(Debug)]
pub(crate) struct Fleet {
    peers: Vec<Peer>,
    stop: CancellationToken,
    supervisors: JoinSet<()>,
}

impl Fleet {
    /// Starts a process for each node.
    ///
    /// # Errors
    /// The program cannot be started, or a log cannot be opened.
    pub(crate) fn start(binary: &Path, layout: &Layout) -> anyhow::Result<Self> {
        let stop = CancellationToken::new();
        let (mut peers, mut supervisors) = (Vec::new(), JoinSet::new());
        for node in NODES {
            let launch = Launch { binary: binary.to_owned(), config: layout.config_path(node), log: layout.log(node) };
            let running = launch.start().with_context(|| format!("cannot start {}", node.name))?;
            let (publish, process) =
                watch::channel(Process { pid: running.child.id(), started: Instant::now(), starts: 1, ended: None });
            let (orders, inbox) = mpsc::channel(COMMAND_QUEUE);
            supervisors.spawn(Supervisor { launch, publish, inbox, stop: stop.clone() }.run(running));
            peers.push(Peer { node, orders, process });
        }
        Ok(Fleet { peers, stop, supervisors })
    }

    fn peer(&self, node: Node) -> anyhow::Result<&Peer> {
        self.peers.iter().find(|peer| peer.node == node).with_context(|| format!("no peer {}", node.name))
    }

    /// The current state of a node's process.
    pub(crate) fn process(&self, node: Node) -> Option<Process> {
        self.peer(node).ok().map(|peer| peer.process.borrow().clone())
    }

    /// Sends a command, and waits until the process has exited or a new one is running.
    ///
    /// # Errors
    /// That takes longer than `limit`.
    pub(crate) async fn command(&self, node: Node, order: PeerCommand, limit: Duration) -> anyhow::Result<Process> {
        let peer = self.peer(node)?;
        let mut process = peer.process.clone();
        peer.orders.send(order).await.context("the supervisor has stopped")?;
        let wanted = order == PeerCommand::Start;
        let reached = process.wait_for(|process| process.pid.is_some() == wanted);
        let reached = tokio::time::timeout(limit, reached).await.with_context(|| {
            format!("{}: {} took longer than {limit:?}", node.name, if wanted { "starting" } else { "stopping" })
        })?;
        Ok(reached.context("the supervisor has stopped")?.clone())
    }

    /// Stops all peers with SIGTERM, and with SIGKILL after [`STOP_TIMEOUT`].
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while self.supervisors.join_next().await.is_some() {}
    }
}

/// How a peer is started.
#[derive(Debug)]
struct Launch {
    binary: PathBuf,
    config: PathBuf,
    log: PathBuf,
}

/// A running process.
#[derive(Debug)]
struct Running {
    child: Child,
    /// The peer exits when its standard input closes, which happens if the demo's process dies.
    alive: ChildStdin,
}

impl Launch {
    fn start(&self) -> anyhow::Result<Running> {
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("cannot open the log {}", self.log.display()))?;
        let mut child = Command::new(&self.binary)
            .arg("run")
            .arg("--config")
            .arg(&self.config)
            .arg("--with-parent")
            .stdin(Stdio::piped())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Only the demo gets the terminal's Ctrl-C. It then shuts its peers down gracefully.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        let alive = child.stdin.take().context("the peer has no standard input")?;
        Ok(Running { child, alive })
    }
}

/// Owns one peer's process.
struct Supervisor {
    launch: Launch,
    publish: watch::Sender<Process>,
    inbox: mpsc::Receiver<PeerCommand>,
    stop: CancellationToken,
}

impl Supervisor {
    async fn run(mut self, first: Running) {
        let mut running = Some(first);
        loop {
            let held = match running.take() {
                Some(mut process) => match self.watch(&mut process).await {
                    Some(held) => held,
                    None => return end(process).await,
                },
                // The restart failed, so try again.
                None => false,
            };
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = started(&mut self.inbox) => {}
                () = tokio::time::sleep(RESTART_PAUSE), if !held => {}
            }
            match self.launch.start() {
                Ok(process) => {
                    self.publish.send_modify(|state| {
                        state.pid = process.child.id();
                        state.started = Instant::now();
                        state.starts += 1;
                    });
                    running = Some(process);
                }
                Err(error) => self.publish.send_modify(|state| state.ended = Some(format!("{error:#}"))),
            }
        }
    }

    /// Waits for the process to exit. Returns true if a command caused that, so the peer must stay down. Returns `None`
    /// if the demo stops first.
    async fn watch(&mut self, process: &mut Running) -> Option<bool> {
        let mut held = false;
        loop {
            tokio::select! {
                status = process.child.wait() => {
                    let ended = status.map_or_else(|error| error.to_string(), describe_exit);
                    self.publish.send_modify(|state| {
                        state.pid = None;
                        state.ended = Some(ended);
                    });
                    return Some(held);
                }
                () = self.stop.cancelled() => return None,
                Some(order) = self.inbox.recv() => match order {
                    PeerCommand::Kill => {
                        held = true;
                        signal(&process.child, Signal::KILL);
                    }
                    PeerCommand::Terminate => {
                        held = true;
                        signal(&process.child, Signal::TERM);
                    }
                    PeerCommand::Start => {}
                }
            }
        }
    }
}

/// Waits for the next [`PeerCommand::Start`].
async fn started(inbox: &mut mpsc::Receiver<PeerCommand>) {
    loop {
        match inbox.recv().await {
            Some(PeerCommand::Start) => return,
            Some(_) => {}
            // The command channel is closed, so the demo is stopping.
            None => std::future::pending().await,
        }
    }
}

/// Stops a process in three steps: SIGTERM and closing its standard input, a second SIGTERM that aborts requests in
/// flight, and SIGKILL.
async fn end(mut process: Running) {
    signal(&process.child, Signal::TERM);
    drop(process.alive);
    if tokio::time::timeout(GRACE, process.child.wait()).await.is_ok() {
        return;
    }
    signal(&process.child, Signal::TERM);
    if tokio::time::timeout(STOP_TIMEOUT - GRACE, process.child.wait()).await.is_err() {
        // An error means that the process has just exited.
        let _ = process.child.kill().await;
    }
}

/// Sends a signal. The child has not been reaped, so its ID cannot belong to another process.
fn signal(child: &Child, signal: Signal) {
    if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
        // An error means that the process has just exited.
        let _ = kill_process(pid, signal);
    }
}

fn describe_exit(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}

/// The last lines of a log, for error messages.
///
/// # Errors
/// The log cannot be read.
pub(crate) fn tail(path: &Path) -> anyhow::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(TAIL_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    Ok(lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n"))
}

impl Fleet {
    /// Checks that no peer has exited.
    ///
    /// # Errors
    /// A peer has exited. The error includes the last lines of its log.
    pub(crate) fn all_alive(&self, layout: &Layout) -> anyhow::Result<()> {
        for peer in &self.peers {
            let process = peer.process.borrow().clone();
            if let Some(ended) = process.ended {
                let log = layout.log(peer.node);
                bail!(
                    "{} exited during startup ({ended}); last lines of its log:\n{}",
                    peer.node.name,
                    tail(&log).unwrap_or_else(|error| format!("(cannot read {}: {error:#})", log.display()))
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "fleet_tests.rs"]
mod tests;
