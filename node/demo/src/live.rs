//! The interactive demo: prints the overview, then updates it and the live status until Ctrl-C.

use std::io::{self, ErrorKind, Write};
use std::time::Duration;

use anyhow::Context;

use super::fleet::{Fleet, NODES};
use super::layout::Layout;
use super::screen::{Overview, Screen};
use super::view::{View, poll_status};
use crate::environment::{Access, Environment};
use crate::listeners::Listeners;
use crate::suggestions;

/// How often the peers are polled.
const REFRESH: Duration = Duration::from_millis(500);

/// Shows the demo. Returns only when standard output is closed.
///
/// # Errors
/// Writing to the screen fails.
pub(crate) async fn run<W: Write>(
    layout: &Layout,
    stage: &Environment,
    access: &Access,
    dashboard_url: &str,
    screen: &mut Screen<W>,
) -> anyhow::Result<()> {
    let fleet = stage.fleet.as_ref().context("no peers are running")?;
    let mut current = overview(layout, stage, access, access.listeners.clone()).await?;
    let mut shown_for = None;
    let mut starts = [1; NODES.len()];
    let first =
        if screen.is_terminal() { summarize(&current, layout, dashboard_url)? } else { current.lines(dashboard_url) };
    let mut shown = screen.print(&first);
    while shown.is_ok() {
        let view = poll_status(&access.admins, fleet, stage.echoes.as_ref()).await;
        let mut lines = restarts(fleet, &mut starts);
        // A port can be bound later than its revision is applied.
        let state: Vec<_> =
            view.rows.iter().flat_map(|row| &row.status).map(|it| (it.head, it.bound.clone())).collect();
        if shown_for.as_ref() != Some(&state)
            && let Some(listeners) = agreed_listeners(&view)
            && let Ok(now) = overview(layout, stage, access, listeners).await
        {
            if now.served_lines() != current.served_lines() {
                lines.extend([String::new(), "The manifests have changed.".to_owned()]);
                if screen.is_terminal() {
                    lines.extend(summarize(&now, layout, dashboard_url)?);
                } else {
                    lines.extend(now.served_lines().into_iter().chain([String::new()]));
                }
            }
            (current, shown_for) = (now, Some(state));
        }
        shown = screen.print(&lines).and_then(|()| screen.draw(&view));
        tokio::time::sleep(REFRESH).await;
    }
    ignore_closed(shown)
}

/// Saves the whole overview, and returns a summary that names the file.
fn summarize(overview: &Overview, layout: &Layout, dashboard_url: &str) -> anyhow::Result<Vec<String>> {
    let path = layout.root().join("overview.txt");
    // Other users may be able to read the file, so it does not get the dashboard's token.
    let text = overview.lines("(see the demo's terminal)").join("\n");
    std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    Ok(overview.summary(dashboard_url, &path))
}

async fn overview(
    layout: &Layout,
    stage: &Environment,
    access: &Access,
    listeners: Listeners,
) -> anyhow::Result<Overview> {
    let (mut tries, mut routes) = (Vec::new(), Vec::new());
    if layout.own_source() {
        tries = suggestions::all(&listeners, &layout.certificate(), layout.source());
    } else if let Some(first) = access.admins.first() {
        routes = first.routes().await?;
    }
    let backends = stage.echoes.as_ref().map(|echoes| echoes.backends().to_vec()).unwrap_or_default();
    Ok(Overview::new(layout, listeners, backends, tries, routes))
}

/// The peers' listeners, if all peers are ready and serve the same revision. A restart must not look like an edit.
fn agreed_listeners(view: &View) -> Option<Listeners> {
    let head = view.rows.first()?.status.as_ref()?.head;
    let bound = view.rows.iter().map(|row| {
        let status = row.status.as_ref().filter(|status| status.ready && status.head == head)?;
        Some((row.node, status.bound.clone()))
    });
    bound.collect::<Option<_>>().map(Listeners::new)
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
