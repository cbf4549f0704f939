//! The interactive demo: prints the overview once, then updates the live status until Ctrl-C.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use anyhow::Context;

use super::fleet::{Fleet, NODES};
use super::layout::Layout;
use super::screen::{Overview, Screen};
use super::view::poll_status;
use crate::environment::{Access, Environment};
use crate::suggestions;

/// How often the peers are polled.
const REFRESH: Duration = Duration::from_millis(500);

/// Shows the demo. Returns only when standard output is closed.
///
/// # Errors
/// Writing to the screen fails.
pub async fn run<W: Write>(
    layout: &Layout,
    stage: &Environment,
    access: &Access,
    screen: &mut Screen<W>,
) -> anyhow::Result<()> {
    let fleet = stage.fleet.as_ref().context("no peers are running")?;
    let (mut tries, mut routes) = (Vec::new(), Vec::new());
    if layout.own_source() {
        tries = suggestions::all(&access.listeners, &layout.certificate());
    } else if let Some(first) = access.admins.first() {
        routes = first.routes().await?;
    }
    let backends = stage.echoes.as_ref().map(|echoes| echoes.backends().to_vec()).unwrap_or_default();
    let scene = Overview::new(layout, access.listeners.clone(), backends, tries, routes);
    let mut starts = [1; NODES.len()];
    let mut shown = screen.print(&scene.lines());
    while shown.is_ok() {
        let view = poll_status(&access.admins, fleet, stage.echoes.as_ref()).await;
        shown = screen.print(&restarts(fleet, &mut starts)).and_then(|()| screen.draw(&view));
        tokio::time::sleep(REFRESH).await;
    }
    ignore_closed(shown)
}

/// One line for each peer that was restarted since the last poll.
fn restarts(fleet: &Fleet, known: &mut [u32; NODES.len()]) -> Vec<String> {
    let mut lines = Vec::new();
    for (node, known) in NODES.iter().zip(known) {
        let Some(process) = fleet.process(*node) else { continue };
        if let (true, Some(pid)) = (process.starts > *known, process.pid) {
            *known = process.starts;
            let ended = process.ended.unwrap_or_default();
            lines.push(format!("  {} exited ({ended}) and was restarted, pid {pid}", node.name));
        }
    }
    lines
}

/// A closed pipe, as with `| head`, stops the demo without an error.
fn ignore_closed(shown: io::Result<()>) -> anyhow::Result<()> {
    match shown {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
        _ => Ok(()),
    }
}
