//! `demo --check`: sends requests to the demo and reports whether each check passes.

mod context;
mod dashboard;
mod edits;
mod failover;
mod policies;
mod probe;
mod report;
mod routing;
mod standby;

use std::io::Write;
use std::time::{Duration, Instant};

use context::{CheckContext, format_duration};

use super::fleet::NODES;
use super::layout::Layout;
use super::screen::Screen;
use crate::environment::{Access, Environment, log_end};
use report::Report;

/// The longest wait for any one condition.
const LIMIT: Duration = Duration::from_secs(8);

/// Runs all checks. Returns true if all pass.
///
/// # Errors
/// The report cannot be written.
pub(crate) async fn run<W: Write>(
    layout: &Layout,
    stage: &Environment,
    access: &Access,
    dashboard_url: &str,
    screen: &mut Screen<W>,
) -> anyhow::Result<bool> {
    let start = Instant::now();
    let bench = CheckContext::new(layout, stage, access)?;
    let mut report = Report::new(screen);
    routing::check(&bench, &mut report).await?;
    policies::check(&bench, &mut report).await?;
    edits::check(&bench, &mut report).await?;
    failover::check(&bench, &mut report).await?;
    // Last, so that it also runs against peers that were restarted.
    dashboard::check(dashboard_url, &mut report).await?;
    let passed = report.finish(&format_duration(start.elapsed()))?;
    if !passed {
        let logs = NODES.map(|node| format!("last lines of the log of {}:\n{}", node.name, log_end(&layout.log(node))));
        screen.print(&logs)?;
    }
    Ok(passed)
}
