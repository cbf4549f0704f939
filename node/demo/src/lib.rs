//! The demo: three peers as three processes on this machine, with echo backends and the examples.
//!
//! `meshgate demo` shows what is running and which requests to try, then a live status. With `--check` it sends the
//! requests itself and reports each result. With `--dir` it serves the user's own manifests.

#![deny(unreachable_pub)]

mod admin;
mod certificate;
mod check;
mod client;
mod dashboard;
mod echo;
mod environment;
mod examples;
mod fleet;
mod layout;
mod listeners;
mod live;
mod manifest;
pub mod pod;
mod preflight;
mod provider;
mod screen;
mod suggestions;
mod traffic;
mod via;
mod view;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use environment::Environment;
use meshgate_dashboard::Dashboard;
use tokio::signal::unix::{Signal, SignalKind, signal};

use layout::Layout;
use screen::Screen;

/// Threads for the echo backends, the requests and the screen.
const THREADS: usize = 2;
/// How long tasks may take to finish after everything has been stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// What the demo serves, and whether it checks itself.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Run automatic checks of routing, live edits and failover, then exit with 0 if all pass or 1 if not.
    #[arg(long, conflicts_with = "dir")]
    pub check: bool,
    /// Serve the Kubernetes manifests in this directory instead of the examples.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Flags of `meshgate demo`.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    options: Options,
    /// Send requests in the background, so that the dashboard has figures.
    #[arg(long, conflicts_with_all = ["check", "dir"])]
    traffic: bool,
}

/// Runs the demo until it is interrupted, or until the checks have finished.
///
/// # Errors
/// The demo cannot start. Processes and files are cleaned up in any case.
pub fn run(options: Options) -> anyhow::Result<ExitCode> {
    run_with(Flags { options, traffic: false })
}

/// Like [`run`], with all flags of the command line.
///
/// # Errors
/// The demo cannot start.
pub fn run_with(flags: Flags) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(THREADS)
        .enable_all()
        .build()
        .context("cannot start a runtime")?;
    let result = runtime.block_on(session(&flags));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

async fn session(flags: &Flags) -> anyhow::Result<ExitCode> {
    // Install the handlers first, so that Ctrl-C always cleans up.
    let mut signals = Signals::new()?;
    let layout = Layout::create(flags.options.dir.as_deref())?;
    let mut stage = Environment::default();
    let outcome = tokio::select! {
        outcome = start_and_run(flags, &layout, &mut stage) => outcome,
        () = signals.next() => Ok(!flags.options.check),
    };
    stage.stop().await;
    let closed = layout.close();
    let passed = outcome?;
    closed?;
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Starts everything, then shows the live screen or runs the checks. Returns false if a check failed.
async fn start_and_run(flags: &Flags, layout: &Layout, stage: &mut Environment) -> anyhow::Result<bool> {
    let mut screen = Screen::stdout();
    screen.print(&["meshgate demo: starting node-a, node-b and node-c ...".to_owned()])?;
    let access = stage.start(layout).await?;
    let server = Dashboard::bind(0).await.context("cannot bind a port for the dashboard")?;
    let url = server.url();
    let run = async {
        if flags.options.check {
            check::run(layout, stage, &access, &url, &mut screen).await
        } else {
            live::run(layout, stage, &access, &url, &mut screen).await.map(|()| true)
        }
    };
    tokio::select! {
        passed = run => passed,
        never = traffic::run(&access.listeners), if flags.traffic => match never {},
        never = server.serve(dashboard::Peers(&access.admins)) => match never {},
    }
}

/// The signals that stop the demo.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    fn new() -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(Signals {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.hangup.recv() => {}
        }
    }
}
