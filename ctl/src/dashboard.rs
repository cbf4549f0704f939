//! `meshctl dashboard`: serves the web page on loopback, and opens it in a browser.

use std::io::{self, Write};
use std::process::Stdio;

use meshgate_dashboard::{Connector, Dashboard};
use tempfile::NamedTempFile;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tonic::transport::Channel;

use crate::connect::Mesh;
use crate::failure::{Failure, Outcome};
use crate::flags::Format;
use crate::screen::{Screen, note};

/// The program that opens a file in the user's browser.
const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// Flags of `meshctl dashboard`.
#[derive(clap::Args)]
pub struct Args {
    /// Port on 127.0.0.1 to serve the page on; by default any free port
    #[arg(long)]
    port: Option<u16>,
    /// Only print the address; do not open a browser
    #[arg(long)]
    no_open: bool,
}

/// Prints the page's address and serves it until interrupted.
pub async fn run(mesh: &Mesh, screen: &Screen, args: Args) -> Result<Outcome, Failure> {
    screen.refuse_names("dashboard")?;
    // Fail like every other command if no peer responds at all.
    mesh.channel().await?;
    let port = args.port.unwrap_or_default();
    let dashboard = Dashboard::bind(port)
        .await
        .map_err(|error| Failure::Usage(format!("cannot listen on 127.0.0.1:{port}: {error}; try another --port")))?;
    // With these handlers, the redirect file and kubectl's processes are cleaned up on exit.
    let listen = |kind| signal(kind).map_err(Failure::Local);
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let url = dashboard.url();
    match screen.format {
        Format::Json | Format::Yaml => screen.document(&serde_json::json!({ "url": url }))?,
        _ => screen.write(&format!("{url}\n"))?,
    }
    note("Serving the dashboard; Ctrl-C stops it. Keep the address private: its token gives access to traffic.");
    let opened = (!args.no_open).then(|| open_browser(&url));
    if let Some(Err(error)) = &opened {
        note(&format!("Cannot open a browser with {OPENER}: {error}. Open the address yourself."));
    }
    tokio::select! {
        never = dashboard.serve(Peers(mesh)) => match never {},
        _ = interrupt.recv() => Ok(Outcome::Success),
        _ = terminate.recv() => Ok(Outcome::Success),
    }
}

/// Opens a private file that redirects to `url`. Other users can read command lines, so the token stays out of them.
fn open_browser(url: &str) -> io::Result<NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("meshctl-dashboard-").suffix(".html").tempfile()?;
    writeln!(file, r#"<!doctype html><title>meshgate</title><meta http-equiv="refresh" content="0;url={url}">"#)?;
    let mut opener = Command::new(OPENER);
    // In its own process group, the browser survives the Ctrl-C that stops meshctl.
    opener.arg(file.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
    opener.spawn()?;
    Ok(file)
}

struct Peers<'a>(&'a Mesh);

impl Connector for Peers<'_> {
    async fn channel(&self) -> Result<Channel, String> {
        self.0.channel().await.map_err(|failure| failure.summary())
    }

    async fn socket_channel(&self) -> Result<Channel, String> {
        self.0.socket_channel().await.map_err(|failure| match &failure {
            Failure::Socket { advice, .. } => format!("{}; check: {advice}", failure.summary()),
            _ => failure.summary(),
        })
    }
}
