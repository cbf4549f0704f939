//! Ends a long-running subcommand on a signal in an orderly way, so that it restores the terminal and stops kubectl.

use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{Failure, Outcome};

/// Runs `work` until it ends, or until SIGINT or SIGTERM, which count as success.
pub async fn until_interrupted(work: impl Future<Output = Result<Outcome, Failure>>) -> Result<Outcome, Failure> {
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Failure::Local)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Failure::Local)?;
    tokio::select! {
        result = work => result,
        _ = interrupt.recv() => Ok(Outcome::Success),
        _ = terminate.recv() => Ok(Outcome::Success),
    }
}
